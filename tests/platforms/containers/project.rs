//! A running compose project with its own name. Its containers and volumes are removed on drop.

use std::path::PathBuf;
use std::time::Duration;

use tests::{BackgroundProcess, ProcessOutput, Program, eventually, print_uncaptured};

pub(crate) struct ComposeProject {
    name: &'static str,
    files: Vec<PathBuf>,
}

/// Builds a `podman` command with these whitespace-separated arguments.
pub(crate) fn podman(words: &str) -> Program {
    Program::new("podman").split_args(words)
}

impl ComposeProject {
    /// Starts these compose files of `deploy/docker`, and waits until the brokers respond.
    pub(crate) fn up(name: &'static str, files: &[&str]) -> Self {
        let folder = std::fs::canonicalize("../deploy/docker").unwrap();
        let secret = folder.join("secret");
        if !secret.exists() {
            std::fs::write(&secret, "a secret of this test only\n").unwrap();
        }
        let project = Self { name, files: files.iter().map(|file| folder.join(file)).collect() };
        project.compose("up --detach").assert_success();
        project.wait_until_ready();
        project
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// The container name of a compose service.
    pub(crate) fn container(&self, service: &str) -> String {
        // Only the service `broker` sets `container_name`. The others get compose's default name.
        if service == "broker" { service.to_owned() } else { format!("{}_{service}_1", self.name) }
    }

    /// Runs a Kafka tool in a service's container, as a health check does, and returns its stdout.
    pub(crate) fn run_tool(&self, service: &str, tool: &str, arguments: &str) -> String {
        self.exec(service, tool, arguments).run_successfully()
    }

    /// Starts a console producer in a service's container. Each line of its stdin becomes a record.
    pub(crate) fn start_producer(&self, service: &str, arguments: &str) -> BackgroundProcess {
        self.exec(service, "kafka-console-producer.sh", arguments).start()
    }

    fn exec(&self, service: &str, tool: &str, arguments: &str) -> Program {
        let cluster = "--bootstrap-server localhost:9092";
        let program = podman("exec -i").argument(self.container(service)).argument(tool);
        program.split_args(cluster).split_args(arguments)
    }

    /// Stops every container gracefully and starts it again.
    pub(crate) fn restart(&self) {
        self.compose("stop").assert_success();
        self.compose("start").assert_success();
        self.wait_until_ready();
    }

    /// Waits until the broker of every container responds.
    pub(crate) fn wait_until_ready(&self) {
        for container in self.brokers() {
            eventually("a broker that answers", || {
                let ask = podman("exec").argument(&container);
                let asked = ask
                    .split_args("kafka-broker-api-versions.sh --bootstrap-server localhost:9092")
                    .run();
                asked.status.success().then_some(())
            });
        }
    }

    fn brokers(&self) -> Vec<String> {
        let filter = format!("label=io.podman.compose.project={}", self.name);
        let all =
            podman("ps --all --format {{.Names}} --filter").argument(filter).run_successfully();
        let is_broker = |name: &&str| name.contains("broker") || name.contains("_kafka-");
        all.lines().filter(is_broker).map(str::to_owned).collect()
    }

    fn compose(&self, words: &str) -> ProcessOutput {
        let mut compose = Program::new("podman-compose").split_args("-p").argument(self.name);
        for file in &self.files {
            compose = compose.argument("-f").argument(file);
        }
        compose.split_args(words).timeout(Duration::from_secs(300)).run()
    }
}

impl Drop for ComposeProject {
    fn drop(&mut self) {
        let logs = Vec::from_iter(self.brokers().into_iter().map(read_log));
        // Ignore cleanup errors. Any leftover containers show up in the next test run.
        let _ = self.compose("down --volumes");
        check_or_print(&logs);
    }
}

pub(crate) fn read_log(container: String) -> (String, String) {
    let log = podman("logs").argument(&container).run();
    (container, log.stdout + &log.stderr)
}

/// Checks the logs, or prints them if the test has already failed.
pub(crate) fn check_or_print(logs: &[(String, String)]) {
    match std::thread::panicking() {
        true => logs.iter().for_each(|(name, log)| print_uncaptured(format!("--- {name}\n{log}"))),
        false => tests::assert_no_errors_or_loops(logs, &[]),
    }
}

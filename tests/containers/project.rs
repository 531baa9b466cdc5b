//! One compose file that runs, under a name of its own; gone with everything when it is dropped.

use std::path::PathBuf;
use std::time::Duration;

use tests::{Background, Finished, Program, eventually, report};

pub(crate) struct Project {
    name: &'static str,
    files: Vec<PathBuf>,
}

/// `podman WORDS`
pub(crate) fn podman(words: &str) -> Program {
    Program::new("podman").words(words)
}

impl Project {
    /// Starts what the files in `deploy/docker` describe, and waits until brokers answer.
    pub(crate) fn up(name: &'static str, files: &[&str]) -> Self {
        let folder = std::fs::canonicalize("../deploy/docker").unwrap();
        let secret = folder.join("secret");
        if !secret.exists() {
            std::fs::write(&secret, "a secret of this test only\n").unwrap();
        }
        let project = Self { name, files: files.iter().map(|file| folder.join(file)).collect() };
        project.compose("up --detach").success();
        project.ready();
        project
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// What the container of a service is called.
    pub(crate) fn container(&self, service: &str) -> String {
        // `container_name` of the one file that has it.
        if service == "broker" { service.to_owned() } else { format!("{}_{service}_1", self.name) }
    }

    /// Runs one of Kafka's tools in a service's container, as a health check does; its stdout.
    pub(crate) fn tool(&self, service: &str, tool: &str, arguments: &str) -> String {
        self.exec(service, tool, arguments).success()
    }

    /// Lines that are written to it become records.
    pub(crate) fn producer(&self, service: &str, arguments: &str) -> Background {
        self.exec(service, "kafka-console-producer.sh", arguments).start()
    }

    fn exec(&self, service: &str, tool: &str, arguments: &str) -> Program {
        let cluster = "--bootstrap-server localhost:9092";
        let program = podman("exec -i").argument(self.container(service)).argument(tool);
        program.words(cluster).words(arguments)
    }

    /// Stops every container in order and starts it again.
    pub(crate) fn restart(&self) {
        self.compose("stop").success();
        self.compose("start").success();
        self.ready();
    }

    /// Waits until every container that runs a broker answers.
    pub(crate) fn ready(&self) {
        for container in self.brokers() {
            eventually("a broker that answers", || {
                let ask = podman("exec").argument(&container);
                let asked = ask
                    .words("kafka-broker-api-versions.sh --bootstrap-server localhost:9092")
                    .run();
                asked.status.success().then_some(())
            });
        }
    }

    fn brokers(&self) -> Vec<String> {
        let filter = format!("label=io.podman.compose.project={}", self.name);
        let all = podman("ps --all --format {{.Names}} --filter").argument(filter).success();
        let is_broker = |name: &&str| name.contains("broker") || name.contains("_kafka-");
        all.lines().filter(is_broker).map(str::to_owned).collect()
    }

    fn compose(&self, words: &str) -> Finished {
        let mut compose = Program::new("podman-compose").words("-p").argument(self.name);
        for file in &self.files {
            compose = compose.argument("-f").argument(file);
        }
        compose.words(words).limit(Duration::from_secs(300)).run()
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for container in self.brokers() {
                let log = podman("logs --tail 40").argument(&container).run();
                report(format!("--- {container}\n{}{}", log.stdout, log.stderr));
            }
        }
        // What is left shows in the next run.
        let _ = self.compose("down --volumes");
    }
}

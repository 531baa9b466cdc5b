//! A cluster of three brokers and three controllers, for one test in one mode.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::modes::test_name;
use crate::program::scaled;
use crate::{
    Mode, Program, QUICK_JVM, eventually, http, kafka_tool, kcat, logs, print_uncaptured, python,
};

/// A setting that disables the initial group rebalance delay, which is not needed because tests
/// start all members at once.
const QUICK: [&str; 1] = ["group.initial.rebalance.delay.ms=0"];

/// Timeout settings long enough that a slow test machine causes no fencing or election. They do not
/// slow down failover tests, because a killed server is detected without waiting for a timeout.
const LONG_TIMEOUTS: [&str; 3] = [
    "broker.session.timeout.ms=18000",
    "zookeeper.session.timeout.ms=18000",
    "controller.quorum.election.timeout.ms=3000",
];

/// A marker to pass among a test cluster's settings. It keeps the short default timeouts of `janus
/// up`, for tests that wait for a session or election timeout.
pub const SHORT_TIMEOUTS: &str = "short timeouts";

/// A setting for tests that inject ZooKeeper faults: three servers instead of one.
pub const FULL_ENSEMBLE: &str = "--zookeepers 3";

/// A running cluster. When it is dropped, its logs are checked, and it is stopped and removed. Its data
/// stays when the test has failed and `JANUS_TEST_KEEP` is set.
#[derive(Debug)]
pub struct Cluster {
    pub mode: Mode,
    /// `HOST:PORT,...` of its brokers.
    pub bootstrap: String,
    folder: TempDir,
    expected_errors: RefCell<Vec<&'static str>>,
}

/// Runs a test on a new cluster in each of [its modes](Mode::of_this_test), then checks the server logs.
///
/// `settings` are `key=value` for every server that knows the key, or flags of `janus up`.
pub fn with_cluster(settings: &[&str], test: impl Fn(&Cluster)) {
    for mode in Mode::of_this_test() {
        with_cluster_in(mode, settings, &test);
    }
}

/// Like [`with_cluster`], in one mode.
pub fn with_cluster_in(mode: Mode, settings: &[&str], test: impl FnOnce(&Cluster)) {
    run_and_check_logs(Instant::now(), Cluster::start(mode, settings), test);
}

/// Like [`with_cluster`], but the cluster is created and started by the programs in `release`.
pub fn with_cluster_of_release(release: &Path, settings: &[&str], test: impl Fn(&Cluster)) {
    for mode in Mode::of_this_test() {
        run_and_check_logs(Instant::now(), Cluster::start_release(release, mode, settings), &test);
    }
}

/// Runs a test in every mode on a cluster started from the data of an earlier version, in
/// `tests/fixtures`. That data was captured after killing all servers at once.
pub fn with_fixture_cluster(version: &str, test: impl Fn(&Cluster)) {
    for mode in Mode::of_this_test() {
        run_and_check_logs(Instant::now(), Cluster::start_from_fixture(mode, version), &test);
    }
}

fn run_and_check_logs(begin: Instant, cluster: Cluster, test: impl FnOnce(&Cluster)) {
    let mode = cluster.mode;
    let outcome = catch_unwind(AssertUnwindSafe(move || test(&cluster)));
    if let Err(failure) = outcome {
        // Repeat the failure after the server logs, so that it is at the end of the output.
        let message = failure.downcast_ref::<String>().map(String::as_str);
        let message = message.or(failure.downcast_ref::<&str>().copied()).unwrap_or_default();
        eprintln!("--- the failure\n{message}");
        resume_unwind(failure);
    }
    let name = test_name();
    print_uncaptured(format!("  {name} in {mode} mode: {:.1} s", begin.elapsed().as_secs_f64()));
}

/// The base port of the next test cluster. Concurrent tests use different port ranges, which also
/// differ from those of `janus up --port 0`, so that a cluster finds its ports free after a
/// restart.
fn next_port() -> u16 {
    static CLUSTERS: AtomicU16 = AtomicU16::new(0);
    let slot = std::env::var("NEXTEST_TEST_GLOBAL_SLOT").map_or(0, |it| it.parse().unwrap());
    // Alternate between two port blocks per test: no test runs more than two clusters at once.
    10_050 + (slot * 2 + CLUSTERS.fetch_add(1, Ordering::Relaxed) % 2) % 20 * 1000
}

impl Cluster {
    /// Starts a cluster directly, without [`with_cluster`], for a test of one mode.
    pub fn start(mode: Mode, settings: &[&str]) -> Self {
        Self::start_release(&binaries(), mode, settings)
    }

    fn start_release(release: &Path, mode: Mode, settings: &[&str]) -> Self {
        let ensemble = match mode {
            Mode::Raft => "",
            Mode::ZooKeeper if settings.contains(&FULL_ENSEMBLE) => FULL_ENSEMBLE,
            Mode::ZooKeeper => "--zookeepers 1",
        };
        let applies = |default: &&&str| {
            let key = default.split('=').next();
            !settings.iter().any(|it| *it == SHORT_TIMEOUTS || it.split('=').next() == key)
        };
        let settings = QUICK.iter().chain(LONG_TIMEOUTS.iter().filter(applies)).chain(settings);
        let settings = settings.filter(|it| ![FULL_ENSEMBLE, SHORT_TIMEOUTS].contains(it));
        let flag = |it: &&str| {
            if it.starts_with("--") { format!(" {it}") } else { format!(" --set {it}") }
        };
        let settings: String = settings.map(flag).collect();
        Self::in_temp_dir(mode)
            .up(release, &format!("--port {} --mode {mode} {ensemble}{settings}", next_port()))
    }

    /// Starts an earlier version's cluster from `tests/fixtures`. The fixture has its own ports,
    /// and `@DATA@` is the placeholder for its directory. It may await a migration.
    fn start_from_fixture(mode: Mode, version: &str) -> Self {
        let mut cluster = Self::in_temp_dir(mode);
        let data = cluster.data_dir();
        std::fs::create_dir(&data).unwrap();
        let archive = format!("fixtures/{version}-{mode}.tar.gz");
        Program::new("tar")
            .split_args("--extract --gzip --file")
            .argument(archive)
            .argument("--directory")
            .argument(&data)
            .run_successfully();
        for server in std::fs::read_dir(&data).unwrap() {
            for name in ["server.properties", "zoo.cfg"] {
                let path = server.as_ref().unwrap().path().join(name);
                if let Ok(text) = std::fs::read_to_string(&path) {
                    let mut text = text.replace("@DATA@", &data.display().to_string());
                    if name == "server.properties" {
                        // Disable retention: the fixture's records are older than the default
                        // limit.
                        text += "\nlog.retention.ms=-1\n";
                        for setting in LONG_TIMEOUTS {
                            // Override the setting and comment out its old value, because a
                            // duplicate key is a config error.
                            let key = setting.split('=').next().unwrap();
                            text = text.replace(&format!("\n{key}="), &format!("\n{setting}\n#"));
                        }
                    }
                    std::fs::write(path, text).unwrap();
                }
            }
        }
        let up = cluster.janus("up --detach").run();
        assert!(up.status.success() || up.stderr.contains("janus features finalize"), "{up}");
        cluster.bootstrap = cluster.status()["bootstrap"].as_str().unwrap().to_owned();
        cluster
    }

    fn in_temp_dir(mode: Mode) -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { mode, bootstrap: String::new(), folder, expected_errors: RefCell::default() }
    }

    fn up(mut self, release: &Path, words: &str) -> Self {
        let up = self
            .janus_of_release(release, &format!("up --detach -o json {words}"))
            .run_successfully();
        let up: Value = serde_json::from_str(&up).unwrap();
        self.bootstrap = up["bootstrap"].as_str().unwrap().to_owned();
        self
    }

    /// Allows errors that contain this text in the server logs.
    pub fn allow_logged_error(&self, text: &'static str) {
        self.expected_errors.borrow_mut().push(text);
    }

    pub fn scratch_dir(&self) -> &Path {
        self.folder.path()
    }

    pub fn data_dir(&self) -> PathBuf {
        self.scratch_dir().join("data")
    }

    pub fn log_dir(&self, broker: i64) -> PathBuf {
        self.data_dir().join(format!("broker-{broker}")).join("data")
    }

    /// Builds a `janus` command for this cluster: `janus --data DIR WORDS`.
    pub fn janus(&self, words: &str) -> Program {
        self.janus_of_release(&binaries(), words)
    }

    /// Like [`Self::janus`], with the binary in `release`, which starts that release's servers.
    pub fn janus_of_release(&self, release: &Path, words: &str) -> Program {
        janus_of_release(release, "--data").argument(self.data_dir()).split_args(words)
    }

    /// Runs `janus WORDS -o json`, which must succeed, and parses its output.
    pub fn janus_json(&self, words: &str) -> Value {
        let text = self.janus(words).split_args("-o json").run_successfully();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("janus {words}: {error}: {text}"))
    }

    /// Builds a `kcat` command for this cluster: `kcat -b BOOTSTRAP WORDS`.
    pub fn kcat(&self, words: &str) -> Program {
        kcat(&format!("-b {} {words}", self.bootstrap))
    }

    /// Builds the command for an Apache Kafka tool: `SCRIPT --bootstrap-server BOOTSTRAP WORDS`.
    pub fn kafka_tool(&self, script: &str, words: &str) -> Program {
        kafka_tool(script, &format!("--bootstrap-server {} {words}", self.bootstrap))
    }

    /// Builds the command for a script in `tests/clients/python`: `SCRIPT BOOTSTRAP WORDS`.
    pub fn python(&self, script: &str, words: &str) -> Program {
        python(&format!("clients/python/{script}"), &format!("{} {words}", self.bootstrap))
    }

    /// Creates a topic with three replicas.
    pub fn create_topic(&self, name: &str, partitions: i32, configs: &[&str]) {
        let configs: String = configs.iter().map(|config| format!(" --config {config}")).collect();
        self.janus_json(&format!(
            "topics create {name} --partitions {partitions} --replication-factor 3{configs}"
        ));
        self.wait_for_metadata();
    }

    /// The metrics of the server with this metrics listener.
    pub fn scrape(&self, address: &str) -> String {
        let secret = grpc::auth::Secret::read(&self.data_dir().join("secret")).unwrap();
        let login = format!("Bearer {}", secret.metrics_token());
        http(address, "GET", "/metrics", &[("Authorization", &login)], "").1
    }

    /// Waits until all running brokers have applied the same metadata. After an admin request, any
    /// of them then shows its effect.
    pub fn wait_for_metadata(&self) {
        eventually("all running brokers have the same metadata", || {
            let status = self.status();
            let running =
                status["brokers"].as_array()?.iter().filter(|it| it["state"] == "running");
            let offsets = running.map(|broker| {
                let page = self.scrape(broker["metrics"].as_str()?);
                page.lines().find_map(|it| it.strip_prefix("janus_metadata_offset ")?.parse().ok())
            });
            (offsets.collect::<Option<BTreeSet<u64>>>()?.len() == 1).then_some(())
        });
    }

    /// The output of `janus status -o json`, even if the cluster is unhealthy.
    pub fn status(&self) -> Value {
        let status = self.janus("status -o json").run();
        let parsed = serde_json::from_str(&status.stdout);
        let parsed: Value = parsed.unwrap_or_else(|error| panic!("{error}: {status}"));
        let failing = parsed["health"] == "failing";
        assert_eq!(status.status.code(), Some(i32::from(failing)), "{status}");
        parsed
    }

    /// Polls the status until it satisfies `wanted`.
    pub fn wait_for_status(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || Some(self.status()).filter(|status| wanted(status)))
    }

    /// Waits until every broker runs, every replica is in sync, and a controller is active.
    pub fn wait_until_in_sync(&self) -> Value {
        self.wait_for_status("all replicas are in sync", |status| {
            let brokers = status["brokers"].as_array().unwrap();
            brokers.iter().all(|broker| broker["state"] == "running")
                && !status["controller"].is_null()
                && status["under_replicated"] == 0
                && status["offline"] == 0
        })
    }

    /// Sends SIGKILL to the target's servers, and returns the ID of the first.
    pub fn kill(&self, target: &str) -> i64 {
        let killed = self.janus_json(&format!("kill {target}"));
        killed["servers"][0]["id"].as_i64().unwrap()
    }

    /// The leader of a partition, once there is one.
    pub fn wait_for_leader(&self, topic: &str, partition: usize) -> i64 {
        eventually("a leader", || {
            // Retry on failure: a new topic may not have reached the responding broker yet.
            let described = self.janus(&format!("topics describe {topic} -o json")).run();
            let described: Value = serde_json::from_str(&described.stdout).ok()?;
            described[0]["partitions"][partition]["leader"].as_i64()
        })
    }

    /// The active controller, once there is one.
    pub fn wait_for_active_controller(&self) -> i64 {
        eventually("a controller is active", || self.status()["controller"]["id"].as_i64())
    }

    /// Builds the `janus-broker` command that `janus start` would run for this broker.
    pub fn broker_program(&self, broker: i64) -> Program {
        let properties = self.data_dir().join(format!("broker-{broker}")).join("server.properties");
        Program::new(binaries().join("janus-broker")).argument(properties)
    }

    /// The name and log of each server.
    pub fn logs(&self) -> Vec<(String, String)> {
        let Ok(folders) = std::fs::read_dir(self.data_dir()) else { return Vec::new() };
        let mut logs: Vec<(String, String)> = folders
            .filter_map(|folder| {
                let folder = folder.ok()?;
                let log = std::fs::read(folder.path().join("server.log")).ok()?;
                let name = folder.file_name().to_string_lossy().into_owned();
                Some((name, String::from_utf8_lossy(&log).into_owned()))
            })
            .collect();
        logs.sort();
        logs
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let logs = self.logs();
        if std::thread::panicking() {
            eprintln!("the test failed in {} mode", self.mode);
            logs::show_tails(&logs);
        }
        let keep = std::thread::panicking() && std::env::var_os("JANUS_TEST_KEEP").is_some();
        if keep {
            self.folder.disable_cleanup(true);
            eprintln!("what is left of it: {}", self.scratch_dir().display());
        }
        if !keep {
            // Kill the servers instead of stopping them: their logs have been read, and a
            // graceful shutdown takes seconds. Ignore the exit status, because the command fails if
            // no server is running.
            self.janus("kill all").run();
        }
        let down = self.janus(if keep { "down" } else { "down --wipe --yes" }).run();
        if !down.status.success() {
            eprintln!("{down}");
        }
        if !std::thread::panicking() {
            logs::assert_no_errors_or_loops(&logs, &self.expected_errors.borrow());
        }
    }
}

/// The directory of the binaries under test.
pub fn binaries() -> PathBuf {
    let folder = std::env::var_os("JANUS_BIN_DIR");
    folder
        .expect("JANUS_BIN_DIR names the folder of the binaries under test; run `make e2e`")
        .into()
}

/// The directory of the unoptimized programs, which `make demo` builds.
pub fn demo_binaries() -> PathBuf {
    std::env::var_os("JANUS_DEMO_BIN_DIR").expect("make sets JANUS_DEMO_BIN_DIR").into()
}

/// `janus WORDS`, isolated from the caller's environment.
pub fn janus(words: &str) -> Program {
    janus_of_release(&binaries(), words)
}

/// The same with the programs in the directory `release`.
pub fn janus_of_release(release: &Path, words: &str) -> Program {
    let mut program =
        Program::new(release.join("janus")).env("JANUS_BIN_DIR", release.to_str().unwrap());
    for variable in ["JANUS_DATA", "JANUS_BOOTSTRAP", "RUST_LOG"] {
        program = program.env(variable, "");
    }
    let timeout = scaled(Duration::from_mins(1)).as_secs().to_string();
    program = program.env("JANUS_TIMEOUT", &timeout);
    // The ZooKeeper servers that `janus` starts inherit these JVM options.
    program.env("JAVA_TOOL_OPTIONS", QUICK_JVM).split_args(words)
}

//! Three controller processes with a raft quorum: killed, stopped, and started again.

#[path = "../core/tests/controller/support/mod.rs"]
mod support;

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Process, ExitStatus};
use std::time::Duration;

use config::directory::{self, ClusterId};
use grpc::DescribeQuorumRequest;
use grpc::auth::Credentials;
use grpc::client::{ControllerClient, connect};
use metadata::{ClusterImage, Uuid};
use support::{CLUSTER, TestBroker, WAIT_TIMEOUT, create_topic_command};
use tokio::time::{sleep, timeout};

const IDS: [i32; 3] = [101, 102, 103];
/// The interval for polling the controller processes.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

struct Cluster {
    root: tempfile::TempDir,
    endpoints: Vec<String>,
    processes: Vec<Option<Child>>,
}

impl Cluster {
    fn format() -> Self {
        let root = tempfile::tempdir().unwrap();
        // Hold all listeners open at the same time, so that each controller gets a different free
        // port.
        let listeners = IDS.map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
        let endpoints: Vec<String> =
            listeners.iter().map(|it| it.local_addr().unwrap().to_string()).collect();
        let voters: Vec<String> = std::iter::zip(IDS, &endpoints)
            .map(|(id, endpoint)| format!("{id}@{endpoint}"))
            .collect();
        for (id, endpoint) in std::iter::zip(IDS, &endpoints) {
            let data = root.path().join(id.to_string());
            let cluster = ClusterId::parse(CLUSTER).unwrap();
            directory::format(&data, cluster, id, Uuid::new_v4()).unwrap();
            let properties = format!(
                "node.id={id}\nlisteners=CONTROLLER://{endpoint}\nlog.dirs={}\n\
                 controller.quorum.voters={}\nbroker.session.timeout.ms=600000\n\
                 controller.quorum.election.timeout.ms=5000\n",
                data.display(),
                voters.join(",")
            );
            fs::write(root.path().join(format!("{id}.properties")), properties).unwrap();
        }
        Self { root, endpoints, processes: IDS.map(|_| None).into() }
    }

    fn path(&self, id: i32, extension: &str) -> PathBuf {
        self.root.path().join(format!("{id}.{extension}"))
    }

    fn start(&mut self, index: usize) {
        let id = IDS[index];
        let log = File::options().create(true).append(true).open(self.path(id, "log")).unwrap();
        let process = Process::new(env!("CARGO_BIN_EXE_janus-controller"))
            .arg(self.path(id, "properties"))
            .stderr(log)
            .spawn()
            .unwrap();
        self.processes[index] = Some(process);
    }

    fn kill(&mut self, index: usize) {
        let mut process = self.processes[index].take().unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Sends SIGTERM, and returns the exit status.
    async fn stop(&mut self, index: usize) -> ExitStatus {
        let mut process = self.processes[index].take().unwrap();
        let id = process.id().to_string();
        assert!(Process::new("kill").args(["-TERM", &id]).status().unwrap().success());
        let ended = async {
            loop {
                if let Some(status) = process.try_wait().unwrap() {
                    return status;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(WAIT_TIMEOUT, ended).await.expect("the process ends")
    }

    /// Waits for an active controller, and returns its index and a client for it.
    async fn wait_for_active(&self) -> (usize, ControllerClient) {
        let search = async {
            loop {
                for (index, endpoint) in self.endpoints.iter().enumerate() {
                    if self.processes[index].is_none() {
                        continue;
                    }
                    let Ok(mut client) = connect(endpoint, WAIT_TIMEOUT, Credentials::none()).await
                    else {
                        continue;
                    };
                    let request =
                        DescribeQuorumRequest { cluster_id: CLUSTER.into(), ..Default::default() };
                    let Ok(reply) = client.describe_quorum(request).await else { continue };
                    let reply = reply.into_inner();
                    if reply.active_id == reply.answered_by {
                        assert_eq!((reply.mode.as_str(), reply.active_id), ("raft", IDS[index]));
                        return (index, client);
                    }
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(WAIT_TIMEOUT, search).await.expect("a controller is elected")
    }

    /// Connects the broker to the active controller, retrying as needed. Returns the controller's
    /// index, and whether it sent a full image.
    async fn reconnect(&self, broker: &mut TestBroker) -> (usize, bool) {
        let connect = async {
            loop {
                let (index, client) = self.wait_for_active().await;
                broker.client = client;
                broker.open_metadata_stream().await;
                if let Some(update) = broker.apply_next_update().await {
                    return (index, update.full);
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(WAIT_TIMEOUT, connect).await.expect("the controller serves")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            process.kill().ok();
            process.wait().ok();
        }
        for id in IDS {
            let log = fs::read_to_string(self.path(id, "log")).unwrap_or_default();
            let found = telemetry::check_log(log.as_bytes(), &[] as &[&str]).unwrap();
            match std::thread::panicking() {
                true => eprintln!("--- controller {id}\n{log}"),
                false => assert!(found.is_empty(), "controller {id}: {found:#?}"),
            }
        }
    }
}

fn has_topics(image: &ClusterImage, topics: &[&str]) -> bool {
    topics.iter().all(|topic| image.topics.contains_key(*topic))
}

#[tokio::test]
async fn acknowledged_changes_survive_controller_kills() {
    let mut cluster = Cluster::format();
    (0..3).for_each(|index| cluster.start(index));
    let (active, client) = cluster.wait_for_active().await;
    let mut broker = TestBroker::new(client, 1).await;
    broker.register_and_unfence().await;
    broker.submit(create_topic_command("first", vec![1])).await.unwrap();
    broker
        .wait_for_image(|image| has_topics(image, &["first"]) && image.controllers.len() == 3)
        .await;

    // The active controller is killed.
    cluster.kill(active);
    let (next, full) = cluster.reconnect(&mut broker).await;
    assert_ne!(next, active);
    assert!(!full, "nothing has changed but the controller");
    assert!(has_topics(&broker.image, &["first"]));
    assert!(!broker.send_heartbeat(false, false).await.fenced);
    broker.submit(create_topic_command("second", vec![1])).await.unwrap();
    broker.wait_for_image(|image| has_topics(image, &["second"])).await;

    // The killed controller restarts, and the new active one shuts down gracefully.
    cluster.start(active);
    let status = cluster.stop(next).await;
    assert_eq!((status.code(), status.signal()), (Some(0), None));
    cluster.reconnect(&mut broker).await;
    broker.submit(create_topic_command("third", vec![1])).await.unwrap();
    broker.wait_for_image(|image| has_topics(image, &["first", "second", "third"])).await;

    // Kill all controllers at once.
    cluster.start(next);
    (0..3).for_each(|index| cluster.kill(index));
    (0..3).for_each(|index| cluster.start(index));
    cluster.reconnect(&mut broker).await;
    assert!(has_topics(&broker.image, &["first", "second", "third"]));
    assert!(!broker.send_heartbeat(false, false).await.fenced);
}

#[tokio::test]
async fn a_standby_detects_a_killed_leader_before_the_election_timeout() {
    let mut cluster = Cluster::format();
    (0..3).for_each(|index| cluster.start(index));
    let (active, client) = cluster.wait_for_active().await;
    let mut broker = TestBroker::new(client, 1).await;
    broker.register_and_unfence().await;
    broker.wait_for_image(|image| image.controllers.len() == 3).await;

    cluster.kill(active);
    cluster.reconnect(&mut broker).await;
    let logs = IDS.map(|id| fs::read_to_string(cluster.path(id, "log")).unwrap());
    assert!(logs.iter().any(|it| it.contains("has exited; starting an election immediately")));
}

fn run_to_failure(properties: &Path, overrides: &[&str]) -> (Option<i32>, String) {
    let mut process = Process::new(env!("CARGO_BIN_EXE_janus-controller"));
    process.arg(properties).args(overrides.iter().flat_map(|it| ["--override", it]));
    let output = process.output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_failed_start_reports_the_reason() {
    let cluster = Cluster::format();
    let properties = cluster.path(101, "properties");
    let expect = |overrides: &[&str], expected: &str| {
        let (code, error) = run_to_failure(&properties, overrides);
        assert_eq!(code, Some(2), "{error}");
        assert!(error.contains(expected), "{error}");
    };
    expect(&["listeners=CONTROLLER://0.0.0.0:0"], "set janus.cluster.secret.file");
    expect(&["janus.cluster.secret.file=/nonexistent"], "cannot read the cluster secret");
    expect(&["node.id=102"], "belongs to node 101");
    let empty = cluster.root.path().join("empty");
    let missing = format!("metadata.log.dir={}", empty.display());
    // The disk may be mounted later, so the service manager should try again.
    assert_eq!(run_to_failure(&properties, &[&missing]).0, Some(1));
    fs::create_dir_all(empty.join("other")).unwrap();
    expect(&[&missing], "janus format");
    expect(&["controller.quorum.voters=101"], "is not in the form ID@HOST:PORT");
    expect(&["janus.peer.address.map=a"], "is not in the form ID=HOST:PORT");
    expect(&["broker.heartbeat.interval.ms=0"], "must be greater than");
    expect(&["controller.quorum.election.timeout.ms=1"], "election timeout");
    expect(&["listeners=PLAINTEXT://127.0.0.1:0"], "no listener is named CONTROLLER");
    expect(&["zookeeper.connect=127.0.0.1:port"], "is not in the form");
    let path = cluster.root.path().join("101");
    let lock = directory::lock_and_open(&path, 101, None).unwrap();
    expect(&[], "is in use by another process");
    drop(lock);
    assert_eq!(run_to_failure(Path::new("/nonexistent"), &[]).0, Some(2));
}

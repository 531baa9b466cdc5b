//! `janus adopt` on the directory of a stopped Kafka 4.3 (`tests/fixtures/create-kraft`).
//! `make run NAME=adoption-kraft` runs Kafka itself.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;

use tempfile::TempDir;
use tests::{BackgroundProcess, Program, binaries, eventually, janus};

const FIXTURE: &str = "fixtures/kraft";

/// The files of one combined broker and controller.
struct Node {
    root: TempDir,
    broker: String,
    controller: String,
}

impl Node {
    fn new() -> Self {
        let sockets = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [broker, controller] = sockets.map(|it| it.local_addr().unwrap().to_string());
        let node = Self { root: tempfile::tempdir().unwrap(), broker, controller };
        Program::new("cp")
            .split_args("-r")
            .argument(FIXTURE)
            .argument(node.path("data"))
            .run_successfully();
        let properties = format!(
            "process.roles=broker,controller\nnode.id=1\nlog.dirs={}\n\
             listeners=PLAINTEXT://{},CONTROLLER://{}\ncontroller.listener.names=CONTROLLER\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:ANONYMOUS\n",
            node.path("data").display(),
            node.broker,
            node.controller
        );
        fs::write(node.path("kafka.properties"), properties).unwrap();
        deployment::secure::write_private(&node.path("secret"), &"0123456789abcdef".repeat(2))
            .unwrap();
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn adopt_command(&self, words: &str) -> Program {
        janus(&format!("adopt {words} --config")).argument(self.path("kafka.properties"))
    }

    fn prepare_command(&self, id: i32) -> Program {
        let (root, address) = (self.root.path().display(), &self.controller);
        self.adopt_command(&format!(
            "prepare --controllers {id}@{address} --controller {id} --controller-dir {root}/controller \
             --out {root}/etc --secret-file {root}/secret --set janus.metrics.listener=127.0.0.1:0"
        ))
    }

    fn server_program(&self, role: &str) -> Program {
        Program::new(binaries().join(format!("janus-{role}")))
            .argument(self.path(&format!("etc/{role}.properties")))
    }

    fn janus(&self, words: &str) -> Program {
        janus(&format!("--bootstrap {} {words}", self.broker))
    }

    fn assert_unchanged(&self) {
        Program::new("diff")
            .split_args("-r -x .lock")
            .argument(FIXTURE)
            .argument(self.path("data"))
            .run_successfully();
    }
}

#[track_caller]
fn assert_blocked(command: Program, reason: &str) {
    let finished = command.run();
    assert!(finished.status.code() == Some(1) && finished.stdout.contains(reason), "{finished}");
}

fn stop_and_assert_clean(server: BackgroundProcess) {
    server.terminate();
    let (status, lines) = server.close_stdin_and_wait();
    assert!(status.success() && !lines.iter().any(|it| it.contains(" ERROR ")), "{lines:#?}");
}

#[test]
fn a_kraft_node_keeps_its_data_and_cannot_return_once_it_has_served() {
    let node = Node::new();
    node.prepare_command(101).run_successfully();
    node.prepare_command(101).run_successfully();
    for expected in ["a\nb\nc\nd\n", "a\nb\nc\nd\nd\n"] {
        let servers = ["broker", "controller"].map(|role| node.server_program(role).start());
        eventually("the cluster is healthy", || {
            node.janus("status").run().status.success().then_some(())
        });
        node.janus("produce kept").input("d\n").run_successfully();
        let count = expected.lines().count();
        assert_eq!(
            node.janus(&format!("consume kept --from-beginning --max {count}")).run_successfully(),
            expected
        );
        for kind in ["topics", "users", "acls", "quotas"] {
            let listed = node.janus(&format!("{kind} list")).run_successfully();
            assert!(listed.contains("kept") && !listed.contains("removed"), "{listed}");
        }
        servers.into_iter().for_each(stop_and_assert_clean);
    }
    assert_blocked(node.adopt_command("undo"), "a Janus broker has started");
    assert_blocked(node.prepare_command(101), "a Janus broker has started");

    // Delete the metadata store: the controller must not fall back to the outdated metadata from
    // Kafka.
    fs::remove_dir_all(node.path("controller/metadata")).unwrap();
    fs::remove_file(node.path("controller/metadata.checkpoint")).unwrap();
    node.server_program("controller")
        .start()
        .wait_for_line("rejection", |it| it.contains("rejected as empty"));
}

#[test]
fn a_kraft_node_returns_unchanged_until_a_broker_starts() {
    let node = Node::new();
    node.prepare_command(101).run_successfully();
    let mut controller = node.server_program("controller").start();
    controller.wait_for_line("import", |it| it.contains("Adopted Kafka's metadata"));
    assert_blocked(node.adopt_command("undo"), "in use");
    stop_and_assert_clean(controller);
    node.adopt_command("undo").run_successfully();
    node.adopt_command("undo").run_successfully();
    node.assert_unchanged();
    assert!(node.server_program("controller").run().expect_failure(2).contains("not formatted"));
    assert!(node.server_program("broker").run().expect_failure(2).contains("janus adopt"));
    assert_blocked(node.prepare_command(101), "an earlier attempt");
}

#[test]
fn logs_that_disagree_with_the_metadata_block_an_adoption() {
    let node = Node::new();
    let (log, elsewhere) = (node.path("data/kept-0"), node.path("kept-0"));
    fs::rename(&log, &elsewhere).unwrap();
    assert_blocked(
        node.prepare_command(101),
        "log.dirs lacks replicas of this broker (1 partition",
    );
    fs::rename(&elsewhere, &log).unwrap();

    let identity = log.join("partition.metadata");
    let original = fs::read(&identity).unwrap();
    fs::write(&identity, "version: 0\ntopic_id: 5L6g3nShT-eMCtK--X86sw").unwrap();
    assert_blocked(node.prepare_command(101), "the metadata does not know");
    fs::write(&identity, original).unwrap();
    node.assert_unchanged();
}

#[test]
fn a_failed_adoption_from_kraft_leaves_the_node_to_kafka() {
    let node = Node::new();
    fs::write(node.path("etc"), "").unwrap();
    assert!(node.prepare_command(101).run().expect_failure(1).contains("cannot write"));
    node.assert_unchanged();

    let text = "version=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qk\nnode.id=1\n";
    fs::write(node.path("data/meta.properties"), text).unwrap();
    let rejected = node.adopt_command("plan").run();
    assert!(rejected.stderr.contains("give the stopped cluster a new ID"), "{rejected}");
}

#[test]
fn a_blocked_adoption_from_kraft_changes_nothing() {
    let node = Node::new();
    let plan = node.adopt_command("plan").run_successfully();
    for expected in ["until the first Janus broker starts", "with 1 topic"] {
        assert!(plan.contains(expected), "{plan}");
    }
    assert_blocked(node.prepare_command(1), "the ID of a broker");
    assert_blocked(
        node.prepare_command(101).split_args("--controllers 102@127.0.0.1:1"),
        "Kafka's voters [1]",
    );
    assert_blocked(
        node.prepare_command(101).split_args("--set authorizer.class.name="),
        "has ACLs",
    );
    let segment = node.path("data/__cluster_metadata-0/00000000000000000000.log");
    let bytes = fs::read(&segment).unwrap();
    fs::write(&segment, &bytes[..bytes.len() - 1]).unwrap();
    assert_blocked(node.prepare_command(101), "ends within the batch");
    fs::write(&segment, bytes).unwrap();
    node.assert_unchanged();
    assert!(!node.path("etc").exists() && !node.path("controller").exists());
}

//! Examples that can be checked without a cluster.

use tests::Program;
use tests::manual::{code_blocks, read};

#[test]
fn the_example_experiment_is_valid() {
    let blocks = code_blocks("docs/lab/file-format.md", "toml");
    let experiment = lab::experiment::Experiment::parse("example", &blocks[0]).unwrap();
    assert_eq!(experiment.faults.len(), 1);
}

/// The deployment guide tells operators to replace the sample host names first.
#[test]
fn an_added_broker_advertises_its_own_host_name() {
    let commands = code_blocks("docs/operations/deployment.md", "sh").concat();
    let edit = commands.lines().find(|it| it.starts_with("sed") && it.contains("node.id")).unwrap();
    for mode in ["raft", "zookeeper"] {
        let sample = read(&format!("deploy/{mode}/machine-1/broker.properties"));
        let edited = Program::new("sh")
            .words("-euc")
            .argument(edit.trim_end_matches('\\'))
            .variable("N", "4")
            .variable("BROKER_HOST", "delta.test")
            .input(sample.replace("machine-1.example", "alpha.test"))
            .success();
        for expected in [
            "\nnode.id=4\n",
            "\nadvertised.listeners=PLAINTEXT://delta.test:9092,REPLICATION://delta.test:9094\n",
            "\ncontroller.quorum.bootstrap.servers=alpha.test:9093,",
        ] {
            assert!(edited.contains(expected), "{edited}");
        }
    }
}

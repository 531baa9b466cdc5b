//! Tests the `deploy/docker` image in real containers, with its own compose file in both modes and
//! with files written for Kafka's images. `make run NAME=containers` builds the images and runs this as
//! root.

mod project;
mod single;
mod testcontainers;

use std::time::Duration;

use project::{ComposeProject, podman};
use tests::{Program, eventually, print_uncaptured};

const TOPIC: &str = "--topic orders";
/// The number of records that the test produces in the run during which it kills a container.
const RECORDS: u32 = 1500;
/// The interval between two produced records.
const PACE: Duration = Duration::from_millis(4);

/// Checks that a three-broker cluster survives a container kill under load, and a full restart.
fn assert_survives_kill_and_restart(project: &ComposeProject, brokers: [&str; 3]) {
    let [first, ..] = brokers;
    let create = "--create --if-not-exists --partitions 3 --replication-factor 3 \
                  --config min.insync.replicas=2 --config message.timestamp.type=LogAppendTime";
    project.run_tool(first, "kafka-topics.sh", &format!("{create} {TOPIC}"));
    let in_sync = |count: usize| {
        eventually("replicas in sync", || {
            let said = project.run_tool(first, "kafka-topics.sh", &format!("--describe {TOPIC}"));
            let isr = |line: &str| line.split("Isr: ").nth(1).map(|isr| isr.split(',').count());
            let lines: Vec<usize> = said.lines().filter_map(isr).collect();
            (!lines.is_empty() && lines.iter().all(|it| *it == count)).then_some(())
        });
    };
    in_sync(3);

    let victim = brokers[2];
    let mut producer = project.start_producer(first, TOPIC);
    for number in 0..RECORDS {
        producer.write_stdin(format!("{number}\n").as_bytes());
        if number == RECORDS / 3 {
            podman("kill").argument(project.container(victim)).run_successfully();
        }
        std::thread::sleep(PACE);
    }
    let (status, said) = producer.close_stdin_and_wait();
    assert!(status.success(), "{said:?}");
    let read = || {
        let arguments =
            format!("{TOPIC} --from-beginning --timeout-ms 3000 --property print.timestamp=true");
        let said = project.run_tool(first, "kafka-console-consumer.sh", &arguments);
        let pair = |line: &str| {
            let (time, value) = line.split_once('\t')?;
            Some((
                time.strip_prefix("CreateTime:")?.parse::<i64>().ok()?,
                value.parse::<u32>().ok()?,
            ))
        };
        let mut records: Vec<(i64, u32)> = said.lines().filter_map(pair).collect();
        records.sort_unstable();
        records
    };
    let records = read();
    let mut values: Vec<u32> = records.iter().map(|it| it.1).collect();
    values.sort_unstable();
    assert_eq!(values, (0..RECORDS).collect::<Vec<_>>(), "each record once");
    let gap = records.windows(2).map(|pair| pair[1].0 - pair[0].0).max().unwrap_or_default();
    print_uncaptured(format!(
        "  {}: {victim} killed, no write for {gap} ms, 0 of {RECORDS} lost",
        project.name()
    ));

    podman("start").argument(project.container(victim)).run_successfully();
    in_sync(3);
    project.restart();
    in_sync(3);
    assert_eq!(read(), records, "a restart keeps the data");
}

#[test]
fn janus_compose_file_works_in_raft_mode() {
    let project = ComposeProject::up("raft", &["compose.yaml"]);
    assert_survives_kill_and_restart(&project, ["broker-1", "broker-2", "broker-3"]);
}

#[test]
fn janus_compose_file_works_in_zookeeper_mode() {
    let project = ComposeProject::up("zookeeper", &["compose.yaml", "zookeeper.yaml"]);
    assert_survives_kill_and_restart(&project, ["broker-1", "broker-2", "broker-3"]);
}

#[test]
fn bitnami_compose_file_works() {
    let project = ComposeProject::up("bitnami", &["examples/bitnami.yaml"]);
    let job = project.container("make-topics");
    eventually("the job's end", || {
        let said = podman("logs").argument(&job).run_successfully();
        said.contains("Created topic orders.").then_some(())
    });
    assert_survives_kill_and_restart(&project, ["kafka-0", "kafka-1", "kafka-2"]);
}

#[test]
fn confluent_compose_file_works_on_zookeeper() {
    let project = ComposeProject::up("confluent", &["examples/confluent-zookeeper.yaml"]);
    assert_survives_kill_and_restart(&project, ["kafka-1", "kafka-2", "kafka-3"]);
}

#[test]
fn compose_file_with_a_dynamic_quorum_works() {
    let project = ComposeProject::up("dynamic", &["examples/dynamic-quorum.yaml"]);
    assert_survives_kill_and_restart(&project, ["kafka-1", "kafka-2", "kafka-3"]);
}

#[test]
fn apache_compose_file_works() {
    let project = ComposeProject::up("apache", &["examples/apache.yaml"]);
    let tool = |tool: &str, arguments: &str| project.run_tool("broker", tool, arguments);
    tool("kafka-topics.sh", &format!("--create --partitions 1 --replication-factor 1 {TOPIC}"));
    let mut producer = project.start_producer("broker", TOPIC);
    producer.write_stdin(b"hello\n");
    assert!(producer.close_stdin_and_wait().0.success());
    let read = format!("{TOPIC} --from-beginning --max-messages 1 --group readers");
    assert_eq!(tool("kafka-console-consumer.sh", &read), "hello\n");
    let lag = tool("kafka-consumer-groups.sh", "--describe --group readers");
    assert!(lag.contains("orders          0          1               1               0 "), "{lag}");
    let config = "--entity-type topics --entity-name orders";
    tool("kafka-configs.sh", &format!("--alter {config} --add-config retention.ms=100000"));
    let configs = tool("kafka-configs.sh", &format!("--describe {config}"));
    assert!(configs.contains("  retention.ms=100000 "), "{configs}");
    let versions = tool("kafka-broker-api-versions.sh", "");
    assert!(
        versions.starts_with("broker:9092 (id: 1 ") && versions.contains("\tFetch(1): "),
        "{versions}"
    );

    // Check that third-party clients work from outside the containers.
    let listed =
        Program::new("kcat").split_args("-b localhost:29092 -L -t orders").run_successfully();
    assert!(listed.contains("topic \"orders\" with 1 partitions"), "{listed}");

    podman("kill").argument(project.container("broker")).run_successfully();
    podman("start").argument(project.container("broker")).run_successfully();
    project.wait_until_ready();
    assert_eq!(
        tool("kafka-console-consumer.sh", &format!("{TOPIC} --from-beginning --max-messages 1")),
        "hello\n"
    );

    let stopped = podman("stop").argument(project.container("broker")).run();
    stopped.assert_success();
    let status =
        podman("inspect --format {{.State.ExitCode}}").argument(project.container("broker"));
    assert_eq!(status.run_successfully().trim(), "0", "both programs stop in order");
}

#[test]
fn a_volume_with_kafka_metadata_is_rejected_with_its_path() {
    let volume = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(volume.path().join("data/__cluster_metadata-0")).unwrap();
    let refused = podman("run --rm --user 0 --volume")
        .argument(format!("{}:/bitnami/kafka", volume.path().display()))
        .argument("janus")
        .run()
        .expect_failure(2);
    assert!(
        refused.contains("/bitnami/kafka/data contains the metadata of an Apache Kafka"),
        "{refused}"
    );
}

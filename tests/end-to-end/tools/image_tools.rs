//! Runs the same command lines with Apache Kafka's tools and with the image's replacements, each on
//! its own cluster, and compares exit statuses and output. Later lines show the effect of earlier ones.

use std::os::unix::fs::symlink;

use tests::{Cluster, Mode, Program, binaries, kafka_tool};

/// The tool without `kafka-`, and its arguments. A producer gets [`INPUT`].
const LINES: &str = "
topics --create --topic orders --partitions 1 --replication-factor 3 --config retention.ms=3600000
topics --create --topic orders
topics --create --topic orders --if-not-exists
topics -create -topic=orders-2 -partitions 2
topics --create --topic bad --config retention.ms=soon
topics --create --topic wide --replication-factor 4
topics --create
topics --list
topics --list --topic absent
topics --list --topic orders
topics --list --topic ord.*
topics --list --topic absent,orders-2
topics --list --partitions 3
topics --list --describe
topics --describe --topic orders
topics --describe --topic absent
topics --describe --topic absent --if-exists
topics --describe --under-replicated-partitions
topics --describe --unavailable-partitions
topics --alter --topic orders-2 --partitions 3
topics --alter --topic orders-2 --partitions 1
topics --alter --topic absent --partitions 3 --if-exists
topics --alter --topic orders-2 --config retention.ms=1
topics --describe --topic orders-2
topics --delete --topic absent
topics --delete --topic absent --if-exists
topics --delete --topic orders-.*
topics --list
configs --alter --entity-type topics --entity-name orders --add-config segment.ms=900000,cleanup.policy=[delete]
configs --alter --topic orders --delete-config retention.ms,cleanup.policy
configs --alter --topic orders --add-config no.such.key=1
configs --alter --topic orders
configs --describe --topic orders
configs --alter --entity-type brokers --entity-default --add-config log.retention.ms=999999999
topics --describe --topic orders
console-producer -topic orders
console-producer --topic orders --property parse.key=true --property key.separator=:
console-consumer --topic orders --from-beginning --max-messages 4
console-consumer --topic orders --partition 0 --offset 2 --max-messages 2 --property print.key=true
console-consumer --topic orders --offset 2 --timeout-ms 1000
console-consumer --topic orders --partition 0 --group billing --timeout-ms 1000
console-consumer --topic orders --group billing --from-beginning --max-messages 4
consumer-groups --list
consumer-groups --describe --group billing
consumer-groups --reset-offsets --group billing --topic orders --to-earliest --dry-run
consumer-groups --describe --group billing
consumer-groups --reset-offsets --group billing --topic orders --shift-by -1 --execute
consumer-groups --describe --group billing
consumer-groups --delete --group billing
consumer-groups --list
topics --list --exclude-internal
topics --list
";
/// Kafka's tools report success for these, although they fail or ignore an option.
const REJECTED_ONLY_BY_THE_IMAGE: &str = "
configs --describe --topic absent
consumer-groups --delete --group absent
consumer-groups --list --to-earliest
";
const INPUT: &str = "a:1\nb:2\n";

/// The exit status of each line and, if it succeeds, its output.
fn transcript(is_kafka: bool, tool: impl Fn(&Cluster, &str) -> Program) -> Vec<String> {
    let cluster = Cluster::start(Mode::Raft, &[]);
    let run = |line: &str| {
        let (name, words) = line.split_once(' ').unwrap();
        let program = tool(&cluster, &format!("kafka-{name}"));
        let program =
            program.split_args(&format!("--bootstrap-server {} {words}", cluster.bootstrap));
        let finished = program.input(if name == "console-producer" { INPUT } else { "" }).run();
        cluster.wait_for_metadata();
        let output =
            if finished.status.success() { normalized(&finished.stdout) } else { String::new() };
        format!("{line}: {:?}\n{output}", finished.status.code())
    };
    let transcript = LINES.trim().lines().map(run).collect();
    for line in REJECTED_ONLY_BY_THE_IMAGE.trim().lines() {
        assert_eq!(run(line).contains(": Some(0)"), is_kafka, "{line}");
    }
    transcript
}

/// Drops padding, notices about deprecated options, what the cluster chooses at random, and the
/// columns that `docs/operations/docker.md` lists as missing.
fn normalized(output: &str) -> String {
    let line = |line: &str| {
        let line = ["\tElr:", "\tConfigs:", " synonyms="]
            .iter()
            .fold(line, |line, it| line.split(it).next().unwrap());
        let mut words = Vec::from_iter(line.split_whitespace());
        for at in 1..words.len() {
            if ["TopicId:", "Leader:", "Replicas:", "Isr:"].contains(&words[at - 1]) {
                words[at] = "*";
            }
        }
        words.join(" ") + "\n"
    };
    output
        .lines()
        .filter(|it| {
            !it.trim().is_empty()
                && !it.contains("deprecated")
                && !it.starts_with("console-consumer-")
        })
        .map(line)
        .collect()
}

#[test]
#[ignore = "slow"]
fn soak_the_tools_of_the_image_do_what_kafkas_do() {
    let expected = transcript(true, |_, name| kafka_tool(name, ""));
    let found = transcript(false, |cluster, name| {
        let link = cluster.scratch_dir().join(name);
        symlink(binaries().join("kafka-tools"), &link).ok();
        Program::new(link).env("PATH", binaries().to_str().unwrap())
    });
    let differences = expected.iter().zip(&found).filter(|(kafka, image)| kafka != image);
    let differences: String =
        differences.map(|(kafka, image)| format!("Kafka: {kafka}image: {image}\n")).collect();
    assert!(differences.is_empty(), "{differences}");
}

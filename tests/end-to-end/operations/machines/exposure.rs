//! What a default deployment shows to a stranger: on its ports, and to another user of its machines.

use tests::{Machines, Mode, Program, host, kafka_tool, python, with_secured_machines_in};

const MARKER: &str = "tangerine";

#[test]
fn a_deployment_in_raft_mode_names_nothing_without_a_login() {
    with_secured_machines_in(Mode::Raft, assert_hides_markers);
}

#[test]
fn a_deployment_in_zookeeper_mode_names_nothing_without_a_login() {
    with_secured_machines_in(Mode::ZooKeeper, assert_hides_markers);
}

fn assert_hides_markers(machines: &Machines) {
    machines.wait_until_in_sync();
    let topic = format!("{MARKER}-topic");
    for (words, input) in [
        // With one replica, `/can-stop` has a partition to name.
        (format!("topics create {topic} --partitions 3 --replication-factor 1"), ""),
        (format!("users create {MARKER}-user"), "password"),
        (format!("acls add --user {MARKER}-user --consumer --topic {topic} --group {MARKER}"), ""),
        (format!("quotas set --user {MARKER}-user consumer_byte_rate=1000000"), ""),
        (format!("produce {topic}"), "tangerine-record\n"),
    ] {
        machines.janus(&words).input(input).run_successfully();
    }
    let words = format!(
        "--bootstrap-server {} --topic {topic} --group {MARKER}-group --from-beginning \
         --max-messages 1 --command-config",
        machines.bootstrap
    );
    let login = machines.deployment_dir().join("client.properties");
    let read = kafka_tool("kafka-console-consumer", &words).argument(login).run_successfully();
    assert!(read.contains("tangerine-record"), "{read}");

    for number in 1..=3 {
        let deployment = machines.deployment_dir();
        let words = format!("{MARKER} {} {} {number}", deployment.display(), host(number));
        python("scenarios/security/exposure.py", &words).run_successfully();
        let search = format!("grep -rls {MARKER} /var/lib/janus /var/lib/zookeeper /etc/janus");
        let found = |program: Program| program.run().stdout;
        assert_ne!(found(machines.shell(number, &search)), "");
        assert_eq!(found(machines.shell(number, &format!("runuser -u nobody -- {search}"))), "");
    }
}

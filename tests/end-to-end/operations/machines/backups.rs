//! Backs up a secured deployment under load, destroys its machines, and restores it on new ones with
//! the commands of the manual.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use lab::load::LoadOptions;
use serde_json::{Value, json};
use tests::manual::{Example, examples};
use tests::{Machines, Mode, Program, binaries, eventually, with_secured_machines_in};

use crate::support::load::{assert_no_violations, run_under_load, wait_for_acknowledgements};

const ALL: [usize; 3] = [1, 2, 3];
const KEYS: usize = 200;

fn steps(heading: &str) -> Vec<Example> {
    let mut steps = examples("docs/operations/backup.md");
    steps.extend(examples("docs/operations/restore.md"));
    steps.retain(|it| it.heading == heading);
    steps
}

fn script_for(number: usize, step: &Example) -> String {
    format!("BACKUP={} PART=broker-{number}\n{}", Machines::SHARED_DIR, step.commands)
}

fn run_step(machines: &Machines, step: &Example) {
    if step.is_for_machine {
        return ALL.iter().for_each(|it| machines.run_admin_script(*it, &script_for(*it, step)));
    }
    let file = |name| machines.deployment_dir().join(name).display().to_string();
    step.run_and_check_output(|| {
        Program::new("bash")
            .env("PATH", &format!("{}:{}", binaries().display(), std::env::var("PATH").unwrap()))
            .env("BACKUP", machines.shared_dir().to_str().unwrap())
            .env("JANUS_BOOTSTRAP", &machines.bootstrap)
            .env("JANUS_SECRET_FILE", &file("secret"))
            .env("JANUS_COMMAND_CONFIG", &file("client.properties"))
    });
}

fn json(machines: &Machines, words: &str) -> Value {
    serde_json::from_str(&machines.janus(&format!("-o json {words}")).run_successfully()).unwrap()
}

/// The committed records of a topic, each as a line with its partition and offset.
fn read(machines: &Machines, topic: &str) -> BTreeSet<String> {
    let consume = machines.janus(&format!("-o json consume {topic} --from-beginning --until-end"));
    consume.run_successfully().lines().map(Into::into).collect()
}

/// Gives every key of the compacted topic a new value.
fn write_state(machines: &Machines, generation: usize) {
    let lines: String = (0..KEYS).map(|key| format!("{key}={generation:0500}\n")).collect();
    machines.janus("produce state --key-separator =").input(lines).run_successfully();
}

fn compacted_offset(machines: &Machines, number: usize) -> String {
    let path = machines.root(number).join("var/lib/janus/broker/state-0/janus-compacted-offset");
    fs::read_to_string(path).unwrap_or_default()
}

#[test]
#[ignore = "slow"]
fn soak_a_deployment_in_raft_mode_is_restored_on_new_machines() {
    with_secured_machines_in(Mode::Raft, back_up_destroy_and_restore);
}

#[test]
#[ignore = "slow"]
fn soak_a_deployment_in_zookeeper_mode_is_restored_on_new_machines() {
    with_secured_machines_in(Mode::ZooKeeper, back_up_destroy_and_restore);
}

fn back_up_destroy_and_restore(machines: &Machines) {
    let janus = |words: &str| machines.janus(words).run_successfully();
    janus("status --wait");
    janus("config set broker default log.cleaner.backoff.ms=200");
    janus(
        "topics create state --partitions 1 --config cleanup.policy=compact --config segment.ms=100 \
         --config min.cleanable.dirty.ratio=0.01",
    );
    for (topic, factor, brokers) in [("moving", 2, "2,1"), ("single", 1, "1")] {
        janus(&format!(
            "topics create {topic} --partitions 1 --replication-factor {factor} --config min.insync.replicas=1"
        ));
        janus(&format!("topics move {topic} --to {brokers}"));
    }
    let produce = |topic: &str, count: usize| {
        let lines: String = (0..count).map(|it| format!("{it:01000}\n")).collect();
        machines.janus(&format!("produce {topic}")).input(lines).run_successfully();
    };
    let options = LoadOptions {
        transaction_interval: Some(Duration::from_millis(300)),
        group_members: 2,
        ..LoadOptions::new(&machines.bootstrap, "orders")
    };
    let (backing_up, mut acknowledged) = (steps("Backing up"), BTreeMap::new());
    let report = run_under_load(options, |load| {
        produce("moving", 3000);
        produce("single", 5);
        (1..=2).for_each(|generation| write_state(machines, generation));
        wait_for_acknowledgements(load);
        acknowledged.extend(["orders", "moving", "single"].map(|it| (it, read(machines, it))));

        load.start_phase("the backup");
        let start = |number| machines.shell(number, &script_for(number, &backing_up[0])).start();
        assert!(start(1).close_stdin_and_wait().0.success());
        // This offset is beyond the only copy of its partition.
        produce("single", 5);
        janus("groups reset-offsets billing --topic single --to latest --execute");
        let moving = machines.janus("topics move moving --to 3,2 --throttle 300kB").start();
        let arriving = machines.root(3).join("var/lib/janus/broker/moving-0");
        eventually("the replica is moving", || arriving.exists().then_some(()));
        let compacted = compacted_offset(machines, 3);
        let second = start(2);
        machines.kill_unit(2, "janus-broker");
        let mut generations = 3..;
        eventually("the log is compacted", || {
            write_state(machines, generations.next().unwrap());
            (compacted_offset(machines, 3) != compacted).then_some(())
        });
        machines.start_unit(2, "janus-broker");
        for process in [start(3), second, moving] {
            let (status, output) = process.close_stdin_and_wait();
            assert!(status.success(), "{output:?}");
        }
        run_step(machines, &backing_up[1]);
        wait_for_acknowledgements(load);
    });
    assert_no_violations(&report);

    let access = ["acls list", "users list"].map(|it| json(machines, it));
    machines.replace_all_with_bare_machines();
    steps("Restoring a cluster").iter().for_each(|step| run_step(machines, step));

    assert_eq!(json(machines, "mode status")["mode"], machines.mode.to_string());
    assert_eq!(["acls list", "users list"].map(|it| json(machines, it)), access);
    for (topic, records) in &acknowledged {
        assert!(!records.is_empty());
        assert_eq!(records.difference(&read(machines, topic)).count(), 0, "lost in {topic}");
    }
    let state = janus("consume state --from-beginning --until-end --format %k=%v");
    let state = BTreeMap::from_iter(state.lines().map(|it| it.split_once('=').unwrap()));
    assert_eq!(state.values().filter(|it| it.parse::<usize>().unwrap() >= 2).count(), KEYS);

    // An open transaction would hide the new records from a consumer of committed ones.
    let partitions = LoadOptions::new(&machines.bootstrap, "orders").partitions;
    for partition in 0..partitions {
        let producer = machines.janus(&format!("produce orders --partition {partition}"));
        producer.input("after the restore\n").run_successfully();
    }
    let new = read(machines, "orders").into_iter().filter(|it| it.contains("after the restore"));
    assert_eq!(new.count(), partitions as usize);
    assert_eq!(json(machines, "transactions list --hanging"), json!([]));
    produce("single", 1);
    assert_eq!(json(machines, "groups describe billing")["lag"], 1);
}

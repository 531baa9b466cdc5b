//! With no setting beyond addresses and directories, no acknowledged record and no committed offset
//! is lost when all machines lose power, or when one of three disks is lost.

mod disk;
mod setup;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use tests::{Program, eventually, print_uncaptured, python, with_bare_machines};

use self::setup::{CLUSTER_ID, Setup, Way};

const TOPIC: &str = "orders";
const PARTITIONS: usize = 3;
/// How often the writer commits its offsets before each fault.
const COMMITS: usize = 20;

/// What `acknowledgements.py` has printed.
#[derive(Default)]
struct Contents {
    records: BTreeSet<String>,
    /// The committed offset of each partition.
    offsets: BTreeMap<String, i64>,
}

impl Contents {
    fn add(&mut self, line: &str) {
        match Vec::from_iter(line.split(' '))[..] {
            ["record", _, _, _] => drop(self.records.insert(line.to_owned())),
            ["offset", partition, offset] => {
                self.offsets.insert(partition.to_owned(), offset.parse().unwrap());
            }
            _ => {}
        }
    }

    /// Adds what the cluster acknowledges until `fault` has happened.
    fn write_during(&mut self, setup: &Setup<'_>, fault: impl FnOnce()) {
        let mut writer = client(setup, "write").start();
        for _ in 0..COMMITS {
            writer.wait_for_line("commit", |line| line.starts_with("offset 0 "));
        }
        fault();
        writer.kill();
        writer.close_stdin_and_wait().1.iter().for_each(|line| self.add(line));
    }

    fn assert_stored(&self, setup: &Setup<'_>, fault: &str) {
        let output = eventually(&format!("the topic can be read after {fault}"), || {
            Some(client(setup, "read").run()).filter(|it| it.status.success())
        });
        let mut stored = Self::default();
        output.stdout.lines().for_each(|line| stored.add(line));
        let (lost, all) = (self.records.difference(&stored.records).count(), self.records.len());
        assert_eq!(lost, 0, "{fault} lost {lost} of {all} acknowledged records");
        assert_eq!(self.offsets.len(), PARTITIONS);
        for (partition, offset) in &self.offsets {
            let found = stored.offsets[partition];
            assert!(found >= *offset, "{fault} turned the committed offset {offset} into {found}");
        }
        print_uncaptured(format!("  {all} records and their offsets survived {fault}"));
    }
}

fn client(setup: &Setup<'_>, action: &str) -> Program {
    let words = format!("{} {TOPIC} {PARTITIONS} {action}", setup.bootstrap);
    python("clients/python/acknowledgements.py", &words)
}

/// Cuts the power of a cluster of `size` machines, and then loses each of `lost_disks` in turn.
fn nothing_is_lost(way: Way, size: usize, lost_disks: &[usize]) {
    with_bare_machines(|machines| {
        let setup = Setup::start(machines, way, size);
        setup.janus(&format!("topics create {TOPIC} --partitions {PARTITIONS}")).run_successfully();
        let mut acknowledged = Contents::default();

        acknowledged.write_during(&setup, || disk::cut_power(&setup.disks));
        setup.numbers().for_each(|number| setup.reap(number));
        setup.disks.iter().for_each(disk::Disk::remount);
        setup.start_stopped_servers();
        acknowledged.assert_stored(&setup, "the power failure");

        for &number in lost_disks {
            acknowledged.write_during(&setup, || setup.disks[number - 1].kill_users());
            setup.reap(number);
            acknowledged.assert_stored(&setup, &format!("the loss of disk {number}"));
            setup.replace_log_directory(number);
            setup.start_stopped_servers();
            acknowledged.assert_stored(&setup, &format!("the replacement of disk {number}"));
        }
    });
}

#[test]
fn one_broker_from_files_loses_nothing() {
    nothing_is_lost(Way::Files, 1, &[]);
}

#[test]
fn three_brokers_from_files_lose_nothing() {
    nothing_is_lost(Way::Files, 3, &[1]);
}

#[test]
#[ignore = "slow"]
fn soak_three_brokers_from_files_lose_nothing() {
    nothing_is_lost(Way::Files, 3, &[1, 2, 3]);
}

#[test]
#[ignore = "slow"]
fn soak_one_local_broker_loses_nothing() {
    nothing_is_lost(Way::Up, 1, &[]);
}

#[test]
#[ignore = "slow"]
fn soak_three_local_brokers_lose_nothing() {
    nothing_is_lost(Way::Up, 3, &[1, 2, 3]);
}

#[test]
#[ignore = "slow"]
fn soak_one_broker_with_zookeeper_loses_nothing() {
    nothing_is_lost(Way::UpWithZooKeeper, 1, &[]);
}

#[test]
#[ignore = "slow"]
fn soak_three_brokers_with_zookeeper_lose_nothing() {
    nothing_is_lost(Way::UpWithZooKeeper, 3, &[1, 2, 3]);
}

#[test]
#[ignore = "slow"]
fn soak_one_upgraded_broker_loses_nothing() {
    nothing_is_lost(Way::Upgraded, 1, &[]);
}

#[test]
#[ignore = "slow"]
fn soak_three_upgraded_brokers_lose_nothing() {
    nothing_is_lost(Way::Upgraded, 3, &[1]);
}

#[test]
#[ignore = "slow"]
fn soak_one_deployed_broker_loses_nothing() {
    nothing_is_lost(Way::Deploy, 1, &[]);
}

#[test]
#[ignore = "slow"]
fn soak_three_deployed_brokers_lose_nothing() {
    nothing_is_lost(Way::Deploy, 3, &[1, 2, 3]);
}

#[test]
#[ignore = "slow"]
fn soak_one_container_loses_nothing() {
    nothing_is_lost(Way::Image, 1, &[]);
}

#[test]
#[ignore = "slow"]
fn soak_three_containers_lose_nothing() {
    nothing_is_lost(Way::Image, 3, &[1, 2, 3]);
}

#[test]
fn only_a_server_with_data_in_tmp_starts_without_log_dirs() {
    with_bare_machines(|machines| {
        let run = |command: &str| machines.shell(1, command).env("JANUS_SECRET_FILE", "").run();
        let format =
            |file| run(&format!("janus format --config /srv/{file} --cluster-id {CLUSTER_ID}"));
        let default = machines.root(1).join("tmp/kafka-logs");
        // The machine shows the files of the host.
        fs::remove_dir_all(&default).ok();
        let quorum = "controller.quorum.voters=101@127.0.0.1:9093\n";
        let broker = format!("node.id=1\nlisteners=PLAINTEXT://127.0.0.1:9092\n{quorum}");
        let controller = format!("node.id=101\nlisteners=CONTROLLER://127.0.0.1:9093\n{quorum}");
        let metadata = "metadata.log.dir=/srv/metadata\n";
        machines.write_file(1, "/srv/broker", &broker);
        machines.write_file(1, "/srv/controller", &controller);
        machines.write_file(1, "/srv/split", &format!("{broker}{metadata}process.roles=broker"));
        for output in [
            format("broker"),
            format("controller"),
            format("split"),
            run("janus-broker /srv/broker"),
            run("janus-broker /srv/split"),
            run("janus-controller /srv/controller"),
        ] {
            let error = output.expect_failure(2);
            assert!(error.contains("log.dirs is not set"), "{error}");
        }
        machines.write_file(1, "/srv/controller", &format!("{controller}{metadata}"));
        format("controller").assert_success();
        assert!(!default.exists());

        machines.write_file(1, "/srv/chosen", &format!("{broker}log.dirs=/tmp/kafka-logs"));
        format("chosen").assert_success();
        for role in ["controller", "broker"] {
            let unit = format!("janus-{role}");
            machines.write_unit(1, &unit, &format!("/usr/local/bin/{unit} /srv/{role}"));
            machines.start_unit(1, &unit);
        }
        let create = "janus --bootstrap 127.0.0.1:9092 topics create kept";
        eventually("the broker serves", || run(create).status.success().then_some(()));
        eventually("the log exists", || default.join("kept-0").exists().then_some(()));
    });
}

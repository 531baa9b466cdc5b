//! Backs up a local cluster while it runs, and restores it after all its data is lost.

pub(crate) mod on_s3;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use serde_json::Value;
use tests::{
    Cluster, Mode, Program, SHORT_TIMEOUTS, eventually, print_uncaptured, with_cluster,
    with_cluster_in,
};

pub(crate) const MACHINES: [i64; 3] = [1, 2, 3];

pub(crate) fn backup_dir(cluster: &Cluster) -> PathBuf {
    cluster.scratch_dir().join("backup")
}

/// Runs a command for broker N and controller 100 + N.
pub(crate) fn on_machine(cluster: &Cluster, number: i64, command: &str) -> Program {
    let file = |server: String| cluster.data_dir().join(server).join("server.properties");
    let program = cluster.janus(&format!("-o json {command}")).argument(backup_dir(cluster));
    let program = program.split_args("--broker").argument(file(format!("broker-{number}")));
    program.split_args("--controller").argument(file(format!("controller-10{number}")))
}

pub(crate) fn back_up(cluster: &Cluster, number: i64) -> Value {
    serde_json::from_str(&on_machine(cluster, number, "backup --to").run_successfully()).unwrap()
}

pub(crate) fn lose_servers(cluster: &Cluster) {
    cluster.janus("down").run_successfully();
    for number in MACHINES {
        for server in [format!("broker-{number}"), format!("controller-10{number}")] {
            fs::remove_dir_all(cluster.data_dir().join(server).join("data")).unwrap();
        }
    }
}

pub(crate) fn lose_ensemble(cluster: &Cluster) {
    for number in MACHINES {
        fs::remove_dir_all(cluster.data_dir().join(format!("zookeeper-{number}/data/version-2")))
            .ok();
    }
}

pub(crate) fn restore(cluster: &Cluster) {
    for number in MACHINES {
        on_machine(cluster, number, "restore --from").run_successfully();
    }
}

pub(crate) fn produce(cluster: &Cluster, topic: &str, values: std::ops::Range<u32>) -> String {
    let lines: String = values.map(|it| format!("{it:01000}\n")).collect();
    let producer = cluster.kcat(&format!("-P -t {topic} -X enable.idempotence=true"));
    producer.input(lines.clone()).run_successfully();
    lines
}

pub(crate) fn consume(cluster: &Cluster, topic: &str) -> String {
    cluster.kcat(&format!("-C -t {topic} -o beginning -e -q")).run_successfully()
}

#[test]
fn a_cluster_is_restored_from_parts_of_different_ages() {
    with_cluster(&[SHORT_TIMEOUTS, "offsets.topic.num.partitions=2"], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        cluster.janus_json("topics create single --partitions 1 --replication-factor 1");
        cluster.janus_json("topics move single --to 1");
        let commit = "groups reset-offsets billing --topic single --to latest --execute";
        let (mut orders, single) =
            (produce(cluster, "orders", 0..900), produce(cluster, "single", 0..5));
        cluster.janus_json(commit);
        let mut open = cluster.kcat("-P -t orders -X transactional.id=open -X linger.ms=0").start();
        eventually("a transaction is open", || {
            open.write_stdin(format!("{:05000}\n", 0).as_bytes());
            let all = "-C -t orders -o 900 -e -q -X isolation.level=read_uncommitted";
            (!cluster.kcat(all).run_successfully().is_empty()).then_some(())
        });
        cluster.wait_until_in_sync();

        let first = back_up(cluster, 1);
        let second = back_up(cluster, 1);
        assert!(second["copied_bytes"].as_u64() < first["copied_bytes"].as_u64().map(|it| it / 20));
        let mode = backup_dir(cluster).join("broker-1").metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        produce(cluster, "single", 5..9);
        cluster.janus_json(commit);
        orders += &produce(cluster, "orders", 900..910);
        back_up(cluster, 2);
        back_up(cluster, 3);
        open.kill();
        produce(cluster, "orders", 910..920);

        let error = on_machine(cluster, 1, "restore --from").run().expect_failure(1);
        assert!(error.contains("is in use by another process"), "{error}");
        lose_servers(cluster);
        lose_ensemble(cluster);
        let (part, away) =
            (backup_dir(cluster).join("broker-1"), cluster.scratch_dir().join("away"));
        fs::rename(&part, &away).unwrap();
        let error = on_machine(cluster, 2, "restore --from").run().expect_failure(1);
        assert!(error.contains("single-0 is missing"), "{error}");
        assert!(error.contains("--accept-data-loss"), "{error}");
        assert!(!cluster.log_dir(2).exists());
        fs::rename(&away, &part).unwrap();
        restore(cluster);
        cluster.janus("up --detach").run_successfully();

        cluster.wait_until_in_sync();
        assert_eq!(cluster.janus_json("mode status")["mode"], cluster.mode.to_string());
        orders += &produce(cluster, "orders", 1000..1010);
        assert!(consume(cluster, "orders") == orders, "other records than were acknowledged");
        assert_eq!(consume(cluster, "single"), single);
        produce(cluster, "single", 100..101);
        assert_eq!(cluster.janus_json("groups describe billing")["lag"], 1);
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_restore_ends_in_the_mode_that_the_cluster_had_switched_to() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        let mut orders = produce(cluster, "orders", 0..10);
        let other = if cluster.mode == Mode::Raft { Mode::ZooKeeper } else { Mode::Raft };
        // The later restores are from backups of a restored cluster, in the same directory.
        for (mode, values) in [(other, 10..20), (other, 20..30), (cluster.mode, 30..40)] {
            if cluster.janus_json("mode status")["mode"] != mode.to_string() {
                cluster.janus_json(&format!("mode switch --to {mode}"));
            }
            cluster.wait_until_in_sync();
            MACHINES.iter().for_each(|it| drop(back_up(cluster, *it)));
            lose_servers(cluster);
            lose_ensemble(cluster);
            restore(cluster);
            cluster.janus("up --detach").run_successfully();
            cluster.wait_until_in_sync();
            assert_eq!(cluster.janus_json("mode status")["mode"], mode.to_string());
            orders += &produce(cluster, "orders", values);
            assert_eq!(consume(cluster, "orders"), orders);
        }
    });
}

#[test]
#[ignore = "slow"]
fn soak_restored_controllers_reject_the_ensemble_of_the_lost_cluster() {
    with_cluster_in(Mode::ZooKeeper, &[SHORT_TIMEOUTS], |cluster| {
        cluster.allow_logged_error("metadata store rejected");
        cluster.create_topic("orders", 1, &[]);
        let orders = produce(cluster, "orders", 0..10);
        MACHINES.iter().for_each(|it| drop(back_up(cluster, *it)));
        // The second time, the ensemble has served a restore of the same backup.
        for reason in ["it has other metadata than the backup", "it was in use before"] {
            cluster.janus_json("topics delete orders --yes");
            lose_servers(cluster);
            restore(cluster);
            cluster.janus("start --no-wait all").run_successfully();
            eventually(reason, || cluster.logs().iter().find(|it| it.1.contains(reason)).map(drop));
            cluster.janus("down").run_successfully();
            lose_ensemble(cluster);
            cluster.janus("up --detach").run_successfully();
            cluster.wait_until_in_sync();
            assert_eq!(consume(cluster, "orders"), orders);
        }
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_cluster_is_restored_without_one_of_its_machines() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        cluster.janus_json("topics create single --partitions 1 --replication-factor 1");
        cluster.janus_json("topics move single --to 1");
        let records = ["orders", "single"].map(|it| produce(cluster, it, 0..10));
        MACHINES.iter().for_each(|it| drop(back_up(cluster, *it)));
        lose_servers(cluster);
        lose_ensemble(cluster);
        if cluster.mode == Mode::ZooKeeper {
            cluster.janus("start --no-wait zookeeper 1").run_successfully();
        }
        for number in [2, 3] {
            on_machine(cluster, number, "restore --without 1,101 --from").run_successfully();
            for server in [format!("controller 10{number}"), format!("broker {number}")] {
                cluster.janus(&format!("start --no-wait {server}")).run_successfully();
            }
        }
        ["orders", "single"].iter().for_each(|it| assert_ne!(cluster.wait_for_leader(it, 0), 1));
        assert_eq!(["orders", "single"].map(|it| consume(cluster, it)), records);
        produce(cluster, "orders", 10..20);

        let is_reported = || {
            let status = cluster.janus("status -o json").run().stdout;
            status.contains("topic orders has partitions with fewer than 3 replicas")
        };
        assert!(is_reported());
        cluster.janus_json("topics move orders --replication-factor 2");
        assert!(!is_reported());
    });
}

/// Runs a command, and returns its highest resident size in KiB.
fn peak_memory(program: Program) -> u64 {
    let (process, mut peak) = (program.start(), None);
    let read = || {
        let status = fs::read_to_string(format!("/proc/{}/status", process.pid())).ok()?;
        let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"))?;
        line.trim_end_matches("kB").trim().parse::<u64>().ok()
    };
    while let Some(size) = read() {
        peak = Some(size);
        std::thread::yield_now();
    }
    assert!(process.close_stdin_and_wait().0.success());
    peak.unwrap()
}

#[test]
#[ignore = "slow"]
fn soak_an_interrupted_backup_spoils_no_earlier_one_and_memory_is_constant() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        let orders = produce(cluster, "orders", 0..20_000);
        let small = peak_memory(on_machine(cluster, 1, "backup --to"));
        [2, 3].iter().for_each(|it| drop(back_up(cluster, *it)));
        let before_growth = jiff::Timestamp::now();
        (1..20).for_each(|it| drop(produce(cluster, "orders", it * 20_000..(it + 1) * 20_000)));

        let interrupted = on_machine(cluster, 1, "backup --to").start();
        let incoming = backup_dir(cluster).join("broker-1/objects/incoming");
        while !incoming.metadata().is_ok_and(|it| it.len() > 1 << 20) {
            assert!(!interrupted.output_so_far().contains("copied_bytes"), "it ended too early");
            std::thread::yield_now();
        }
        interrupted.kill();
        assert!(!interrupted.close_stdin_and_wait().0.success());
        let verify =
            || cluster.janus_json(&format!("backup --verify {}", backup_dir(cluster).display()));
        assert!(verify()["log_bytes"].as_u64() < Some(25_000_000));

        let large = peak_memory(on_machine(cluster, 1, "backup --to"));
        assert!(verify()["log_bytes"].as_u64() > Some(400_000_000));
        lose_servers(cluster);
        let restoring = peak_memory(on_machine(cluster, 1, "restore --from"));
        print_uncaptured(format!(
            "  peak KiB: backup of 20 MB {small}, of 400 MB {large}, restore of 400 MB {restoring}"
        ));
        assert!(large < small + (16 << 10) && restoring < small + (32 << 10));

        fs::remove_dir_all(cluster.log_dir(1)).unwrap();
        lose_ensemble(cluster);
        for number in MACHINES {
            let command = format!("restore --before {before_growth} --from");
            on_machine(cluster, number, &command).run_successfully();
        }
        cluster.janus("up --detach").run_successfully();
        cluster.wait_until_in_sync();
        assert!(consume(cluster, "orders") == orders, "other records than in the first backup");
    });
}

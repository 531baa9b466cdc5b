//! Restores from backups with corrupt and missing files.

use std::collections::BTreeSet;

use super::*;
use crate::objects::{Checksum, Object};

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// The file of a piece of `topic` in the broker's newest run.
fn piece(cluster: &Fixture, broker: i32, topic: Uuid, index: usize) -> PathBuf {
    let part = cluster.part(broker);
    let (_, logs) = part.read_run(part.newest_run(None).unwrap().unwrap()).unwrap();
    let log = logs.iter().find(|it| it.topic_id == topic).unwrap();
    part.objects.path(log.objects().nth(index).unwrap())
}

fn with_records(directory: &Path) -> Vec<(BatchHeader, Bytes)> {
    let mut batches = batches_in(directory);
    batches.retain(|it| it.0.records_count > 0);
    batches
}

/// The kind and the offset of each restored batch of `orders`.
fn kinds(data: &Path) -> Vec<String> {
    let kinds = batches_in(&data.join("orders-0")).into_iter().map(|(header, batch)| {
        let kind = match header.is_control().then(|| records::ControlRecord::of_batch(&batch)) {
            Some(Some(records::ControlRecord::Commit { .. })) => "commit",
            Some(_) => "abort",
            None if header.records_count == 0 => "empty",
            None => "data",
        };
        format!("{kind} {}", header.base_offset)
    });
    kinds.collect()
}

/// Three rounds, in which the logs grow between any two runs. Only part 3 has `scratch`.
fn three_rounds() -> Fixture {
    let mut cluster = Fixture::with_scratch();
    for round in 0..3 {
        for broker in 1..=3 {
            fill(&mut cluster.orders, 1, 4 * usize::from(broker != 2));
            append(cluster.scratch.as_mut().unwrap(), 1, None, None, &[round; 900]);
            commit_offset(&mut cluster.offsets, None, "readers", 1);
            cluster.back_up(broker, &[ORDERS, OFFSETS, SCRATCH][..if broker == 3 { 3 } else { 2 }]);
        }
    }
    cluster
}

/// One run of the intact backup.
struct Saved {
    manifest_file: PathBuf,
    manifest: Manifest,
    logs: Vec<LogCopy>,
}

#[test]
fn every_partition_with_an_intact_copy_is_restored_whole_and_every_other_is_named() {
    let cluster = three_rounds();
    let mut runs = Vec::new();
    for broker in 1..=3 {
        let manifests = cluster.files(broker).into_iter().filter(|it| it.extension().is_some());
        for (manifest_file, run) in manifests.zip(cluster.part(broker).runs().unwrap()) {
            let (manifest, logs) = cluster.part(broker).read_run(run).unwrap();
            runs.push(Saved { manifest_file, manifest, logs });
        }
    }
    let files = (1..=3).flat_map(|it| cluster.files(it));
    let files = Vec::from_iter(files.map(|it| (fs::read(&it).unwrap(), it)));
    let seeds = if std::env::var_os("JANUS_SOAK").is_some() { 5_000 } else { 120 };
    let mut outcomes = BTreeSet::new();
    for seed in 0..seeds {
        let random = |index: usize| Checksum::of(format!("{seed} {index}").as_bytes()).0;
        let (share, mut damaged) = ([4, 30, 90, 200][seed % 4], BTreeSet::new());
        for (index, (bytes, path)) in files.iter().enumerate() {
            let [chance, kind, at, ..] = random(index);
            let (mut bytes, at) = (bytes.clone(), usize::from(at) * (bytes.len() - 2) / 256);
            match (chance < share).then_some(kind % 4) {
                Some(0) => bytes[at] ^= 1 << (kind >> 5),
                Some(1) => bytes.truncate(at),
                Some(2) => bytes.push(b'x'),
                _ => {}
            }
            fs::write(path, bytes).unwrap();
            if chance < share && damaged.insert(path) && kind % 4 == 3 {
                fs::remove_file(path).unwrap();
            }
        }
        let is_intact = |object: &Object| {
            let mut paths = (1..=3).map(|it| cluster.part(it).objects.path(object));
            paths.any(|it| it.exists() && !damaged.contains(&it))
        };
        let broker = |it: &Saved| it.manifest.broker.clone().unwrap();
        let readable = runs.iter().filter(|it| !damaged.contains(&it.manifest_file));
        let readable = Vec::from_iter(readable.filter(|it| is_intact(&broker(it).logs)));
        fs::remove_dir_all(cluster.root.path().join("data-1")).ok();
        let restored = cluster.restore_accepting(1, true);
        if !readable.iter().any(|it| is_intact(&broker(it).metadata)) {
            assert!(restored.is_err(), "seed {seed}");
            outcomes.insert("no metadata");
            continue;
        }
        let (data, summary) = restored.unwrap_or_else(|it| panic!("seed {seed}: {it}"));
        for (name, id) in [("orders-0", ORDERS), ("scratch-0", SCRATCH)] {
            let listed = readable.iter().flat_map(|it| &it.logs).filter(|it| it.topic_id == id);
            let intact = listed.clone().filter(|it| it.objects().all(is_intact));
            let (best, intact) =
                (listed.map(|it| it.end_offset).max(), intact.map(|it| it.end_offset).max());
            let (found, original) =
                (with_records(&data.join(name)), batches_in(cluster.log(id).directory()));
            let problem = summary.problems.iter().find(|it| it.partition.as_deref() == Some(name));
            assert_eq!(
                open_log(&data.join(name)).log_end_offset(),
                best.unwrap_or(0),
                "seed {seed}"
            );
            match intact {
                Some(end) => {
                    assert!(found.starts_with(&original[..end as usize]), "seed {seed}: {name}");
                    assert!(found.iter().all(|it| original.contains(it)), "seed {seed}: {name}");
                    assert!(intact == best || problem.is_some(), "seed {seed}: {name}");
                    outcomes.insert(if intact == best { "whole" } else { "old" });
                }
                None => {
                    assert!(found.iter().all(|it| original.contains(it)), "seed {seed}: {name}");
                    assert!(problem.is_some_and(|it| it.loses_data), "seed {seed}: {name}");
                    outcomes.insert(if best.is_some() { "damaged" } else { "missing" });
                }
            }
        }
    }
    assert_eq!(Vec::from_iter(outcomes), ["damaged", "missing", "no metadata", "old", "whole"]);
}

#[test]
fn only_a_copy_from_an_earlier_round_needs_the_operators_consent() {
    let cluster = three_rounds();
    let last = |broker, topic| {
        let part = cluster.part(broker);
        let (_, logs) = part.read_run(part.newest_run(None).unwrap().unwrap()).unwrap();
        let log = logs.into_iter().find(|it| it.topic_id == topic).unwrap();
        part.objects.path(log.objects().last().unwrap())
    };
    flip(&last(3, ORDERS));
    let (data, summary) = cluster.restore_accepting(1, false).unwrap();
    assert_eq!(with_records(&data.join("orders-0")).len(), 20);
    assert_eq!(summary.complete_until, cluster.part(2).runs().unwrap()[2].to_string());

    flip(&last(3, SCRATCH));
    let error = cluster.restore(2).unwrap_err();
    assert!(matches!(&error, Error::DataLoss { what } if what == "scratch-0"), "{error}");
    assert!(!cluster.root.path().join("data-2").exists());
}

#[test]
fn a_machine_reads_only_its_own_partitions() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 3);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    flip(&piece(&cluster, 1, ORDERS, 0));
    let config = cluster.root.path().join("controller.properties");
    fs::write(&config, format!("node.id=101\nlog.dirs={}.d\n", config.display())).unwrap();
    let (set, servers) =
        (cluster.open().unwrap(), Servers::new(None, Some(config.into())).unwrap());
    let summary = RestorePlan::new(&set, &servers, &|_, _| ()).unwrap().selection.summary();
    assert_eq!((summary.warnings, summary.problems), (vec![], vec![]));
}

#[test]
fn a_lost_abort_marker_does_not_let_the_next_commit_reveal_its_records() {
    let mut cluster = Fixture::new();
    append(&mut cluster.orders, 1, Some(70), None, b"aborted");
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    end_transaction(&mut cluster.orders, 70, false);
    fill(&mut cluster.orders, 1, 2);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    append(&mut cluster.orders, 1, Some(70), None, b"committed");
    end_transaction(&mut cluster.orders, 70, true);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    cluster.prune(1, 1);
    flip(&piece(&cluster, 1, ORDERS, 1));

    let (data, summary) = cluster.restore_accepting(1, true).unwrap();
    let named = summary.problems[0].to_string();
    assert!(named.starts_with("orders-0 is damaged: no copy is intact; offsets [1, 4) are lost"));
    assert_eq!(kinds(&data), ["data 0", "abort 1", "empty 2", "data 4", "commit 5"]);
}

#[test]
fn the_next_run_replaces_a_file_that_has_become_corrupt() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 15);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    for index in 0..cluster.files(1).len() {
        flip(&cluster.files(1)[index]);
        cluster.verify().unwrap_err();
        cluster.back_up(1, &[ORDERS, OFFSETS]);
        cluster.verify().unwrap();
        cluster.prune(1, 1);
    }
}

#[test]
fn a_lost_piece_without_room_for_the_markers_costs_no_intact_one() {
    let mut cluster = Fixture::new();
    [70, 71].into_iter().for_each(|it| append(&mut cluster.orders, 1, Some(it), None, b"open"));
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    fill(&mut cluster.orders, 1, 1);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    [70, 71].into_iter().for_each(|it| end_transaction(&mut cluster.orders, it, true));
    fill(&mut cluster.orders, 1, 1);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    cluster.prune(1, 1);
    flip(&piece(&cluster, 1, ORDERS, 1));
    let data = cluster.restore_accepting(1, true).unwrap().0;
    assert_eq!(kinds(&data), ["data 0", "data 1", "abort 2", "commit 3", "abort 4", "data 5"]);
}

#[test]
fn the_intact_pieces_of_a_corrupt_copy_continue_an_old_one() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 1);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    fill(&mut cluster.orders, 1, 34);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    flip(&piece(&cluster, 1, ORDERS, 2));
    let (data, summary) = cluster.restore_accepting(1, true).unwrap();
    assert!(summary.problems[0].detail.contains("offsets [10, 20) are lost"), "{summary:?}");
    let mut expected = batches_in(cluster.orders.directory());
    expected.drain(10..20);
    assert_eq!(with_records(&data.join("orders-0")), expected);
}

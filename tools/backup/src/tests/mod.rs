//! Backs up real logs without a broker, and restores them.

mod damage;
mod expiration;
mod pruning;
mod remote;

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use config::directory::{self, ClusterId, DirectoryError, RESTORE_MARKER};
use kafka::messages::{OffsetCommitKey, OffsetCommitValue};
use kafka::{Data, OffsetsKey};
use metadata::backup::{LogCut, MetadataCut, SegmentCut};
use metadata::contract::partition;
use metadata::{
    Cluster, ClusterImage, ControllerEpoch, Lineage, OFFSETS_TOPIC, Partition, Position, Record,
    ReplicaStates, TermStart, Topic, codec,
};
use partition_log::{Log, LogConfig, RecoveryOptions, RemovalReason, SharedLogResources};
use records::{BatchBuilder, BatchHeader, BatchReader, Marker, RecordIter};
use tempfile::TempDir;
use uuid::Uuid;

use crate::copy::{CopyError, LogCopier};
use crate::location::list;
use crate::manifest::{LogCopy, Manifest, SavedBroker, VERSION};
use crate::pace::Pace;
use crate::part::Part;
use crate::run::open_copier;
use crate::{BackupSet, Error, Location, RestorePlan, Selection, Servers, Summary};

const CLUSTER: &str = "5L6g3nShT-eMCtK--X86sw";
const ORDERS: Uuid = Uuid::from_u128(1);
const OFFSETS: Uuid = Uuid::from_u128(2);
const SCRATCH: Uuid = Uuid::from_u128(3);

fn open_log(path: &Path) -> Log {
    let config = LogConfig { segment_bytes: 4000, ..LogConfig::KAFKA };
    Log::open(path, config, SharedLogResources::new(0, 16), RecoveryOptions::default(), 0).unwrap()
}

fn append(log: &mut Log, epoch: i32, producer: Option<i64>, key: Option<&[u8]>, value: &[u8]) {
    let mut batch = BatchBuilder::new(log.log_end_offset());
    batch.partition_leader_epoch = epoch;
    if let Some(id) = producer {
        (batch.producer_id, batch.producer_epoch, batch.base_sequence) = (id, 0, 0);
        batch.is_transactional = true;
    }
    batch.push_next(1, key, Some(value));
    log.append_as_follower(batch.build().unwrap(), 0).unwrap();
}

fn fill(log: &mut Log, epoch: i32, records: usize) {
    (0..records).for_each(|_| append(log, epoch, None, None, &[7; 300]));
}

fn commit_offset(log: &mut Log, producer: Option<i64>, group: &str, offset: i64) {
    let key = OffsetCommitKey { group: group.into(), topic: "orders".into(), partition: 0 };
    let value = OffsetCommitValue { offset, leader_epoch: 1, ..Default::default() };
    let key = OffsetsKey::OffsetCommit(key).to_bytes().unwrap();
    append(log, 1, producer, Some(&key), &value.to_versioned(3).unwrap());
}

fn end_transaction(log: &mut Log, producer_id: i64, commit: bool) {
    let marker = Marker {
        producer_id,
        producer_epoch: 0,
        coordinator_epoch: 0,
        commit,
        transaction_version: 0,
    };
    log.append_marker(&marker, 1, 0).unwrap();
}

fn cut(log: &Log) -> LogCut {
    let segments = log.segment_files().unwrap().into_iter().map(|it| SegmentCut {
        base_offset: it.base_offset,
        path: it.path,
        inode: it.inode,
        bytes: it.bytes,
    });
    LogCut {
        start_offset: log.local_start_offset(),
        end_offset: log.log_end_offset(),
        last_epoch: log.last_epoch().unwrap_or(-1),
        segments: segments.collect(),
    }
}

fn batches_in(directory: &Path) -> Vec<(BatchHeader, Bytes)> {
    let segments =
        list(directory).unwrap().into_iter().filter(|it| it.extension() == Some("log".as_ref()));
    segments
        .flat_map(|it| BatchReader::new(fs::File::open(it).unwrap()))
        .map(Result::unwrap)
        .collect()
}

/// A cluster whose partitions are assigned to brokers 1 and 2.
struct Fixture {
    root: TempDir,
    location: Location,
    orders: Log,
    offsets: Log,
    scratch: Option<Log>,
    unclean_epoch: Option<i32>,
    time_ms: i64,
    /// The nonces of the controller terms.
    terms: Vec<u128>,
}

impl Fixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let [orders, offsets] = ["orders", "offsets"].map(|it| open_log(&root.path().join(it)));
        Self {
            location: root.path().join("backup").into(),
            root,
            orders,
            offsets,
            scratch: None,
            unclean_epoch: None,
            time_ms: 1_800_000_000_000,
            terms: vec![1],
        }
    }

    fn with_scratch() -> Self {
        let cluster = Self::new();
        Self { scratch: Some(open_log(&cluster.root.path().join("scratch"))), ..cluster }
    }

    fn part(&self, broker: i32) -> Part {
        Part::at(self.location.join(format!("broker-{broker}")))
    }

    fn manifest(&self) -> Manifest {
        Manifest {
            version: VERSION,
            cluster_id: CLUSTER.into(),
            started_ms: self.time_ms,
            files: Vec::new(),
            omitted_files: Vec::new(),
            broker: None,
            rechecked: None,
            is_reduced: false,
        }
    }

    fn copier(&self, broker: i32) -> LogCopier {
        let (part, id) = (self.part(broker), ClusterId::parse(CLUSTER).unwrap());
        if self.location.remote.is_none() {
            part.create_and_lock().unwrap();
        }
        open_copier(&part, id, Pace::new(None), &mut self.manifest(), &mut Vec::new()).unwrap()
    }

    fn records(&self) -> Vec<Record> {
        let lineage = self.terms.iter().fold(None, |earlier: Option<Lineage>, nonce| {
            let (epoch, nonce) = (ControllerEpoch::default(), Uuid::from_u128(*nonce));
            let term = TermStart { epoch, nonce, offset: 0, fingerprint: 0 };
            Some(Lineage { bootstrap_id: ORDERS, ..Lineage::with_new_term(earlier.as_ref(), term) })
        });
        let mut records = vec![
            Record::Cluster(Cluster { id: CLUSTER.into() }),
            Record::Lineage(lineage.unwrap()),
        ];
        let scratch = self.scratch.as_ref().map(|_| ("scratch", SCRATCH));
        for (name, id) in [("orders", ORDERS), (OFFSETS_TOPIC, OFFSETS)].into_iter().chain(scratch)
        {
            let states = ReplicaStates { unclean_epoch: self.unclean_epoch, ..Default::default() };
            records.push(Partition { states: states.into(), ..partition(name, 0, &[1, 2]) }.into());
            records.push(Record::Topic(Topic { name: name.into(), id, partitions: 1 }));
        }
        records
    }

    fn log(&self, id: Uuid) -> &Log {
        match id {
            ORDERS => &self.orders,
            OFFSETS => &self.offsets,
            _ => self.scratch.as_ref().unwrap(),
        }
    }

    /// Saves the logs of `topics` in the broker's part, and returns how many bytes of them it copied.
    fn back_up(&mut self, broker: i32, topics: &[Uuid]) -> u64 {
        let mut copier = self.copier(broker);
        let logs: Vec<LogCopy> =
            topics.iter().map(|id| copier.copy((*id, 0), &cut(self.log(*id))).unwrap()).collect();
        let copied = copier.objects.bytes_added;
        let saved = SavedBroker {
            sealed_users: None,
            cut: MetadataCut {
                position: Position::default(),
                bootstrap_id: None,
                voters: Vec::new(),
            },
            metadata: copier.objects.add_bytes(&codec::encode_records(&self.records())).unwrap(),
            logs: copier.objects.add_bytes(&serde_json::to_vec(&logs).unwrap()).unwrap(),
            retention: None,
        };
        self.time_ms += 1000;
        let manifest = Manifest { broker: Some(saved), ..self.manifest() };
        self.part(broker).write_manifest(&manifest).unwrap();
        copied
    }

    /// Returns the partitions whose last copies stay.
    fn prune(&self, broker: i32, keep: usize) -> Vec<String> {
        let (image, mut copier) =
            (ClusterImage::from_records(&self.records()), self.copier(broker));
        let kept = crate::prune::prune(&self.part(broker), keep, &image, &mut copier.objects);
        kept.unwrap().iter().map(ToString::to_string).collect()
    }

    fn open(&self) -> Result<BackupSet, Error> {
        BackupSet::open(&self.location, None, None)
    }

    fn verify(&self) -> Result<Summary, Error> {
        let set = self.open()?;
        let (selection, verdict) = Selection::verify(&set, &|_, _| ())?;
        verdict.map(|()| selection.summary())
    }

    /// The broker's configuration, and its log directory.
    fn machine(&self, broker: i32, settings: &str) -> (Servers, PathBuf) {
        let data = self.root.path().join(format!("data-{broker}"));
        let config = data.with_extension("properties");
        let text = format!("node.id={broker}\nlog.dirs={}\n{settings}", data.display());
        fs::write(&config, text).unwrap();
        (Servers::new(Some(config.into()), None).unwrap(), data)
    }

    /// Returns the log directory.
    fn restore(&self, broker: i32) -> Result<PathBuf, Error> {
        self.restore_accepting(broker, false).map(|it| it.0)
    }

    fn restore_accepting(&self, broker: i32, loss: bool) -> Result<(PathBuf, Summary), Error> {
        let (set, (servers, data)) = (self.open()?, self.machine(broker, ""));
        let plan = RestorePlan::new(&set, &servers, &|_, _| ())?;
        if !loss {
            plan.selection.check_nothing_is_lost()?;
        }
        plan.execute(true, &|_, _| ()).map(|_| (data, plan.selection.summary()))
    }

    /// The manifests and objects of a part.
    fn files(&self, broker: i32) -> Vec<PathBuf> {
        let part = self.part(broker);
        let directories = part.objects.0.directories().unwrap();
        let objects = directories.iter().flat_map(|it| it.entries().unwrap());
        let manifests = list(&part.path).unwrap().into_iter().filter(|it| it.extension().is_some());
        objects.chain(manifests).collect()
    }
}

#[test]
fn a_later_backup_copies_only_what_was_appended_or_rewritten() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 35);
    let size = cluster.orders.size_bytes();
    assert_eq!(cluster.back_up(1, &[ORDERS, OFFSETS]), size);
    assert_eq!(cluster.back_up(1, &[ORDERS, OFFSETS]), 0);
    fill(&mut cluster.orders, 1, 2);
    assert_eq!(cluster.back_up(1, &[ORDERS, OFFSETS]), 2 * size / 35);

    // The new records have the same offsets and sizes as those that they replace.
    cluster.orders.truncate_to(36, RemovalReason::FailedAppend).unwrap();
    fill(&mut cluster.orders, 2, 1);
    assert_eq!(cluster.back_up(1, &[ORDERS, OFFSETS]), 2 * size / 35);
    assert!(cluster.prune(1, 1).is_empty());
    assert_eq!(cluster.part(1).runs().unwrap().len(), 1);
    let restored = cluster.restore(1).unwrap();
    assert_eq!(batches_in(&restored.join("orders-0")), batches_in(cluster.orders.directory()));
}

#[test]
fn a_log_that_changes_after_its_cut_or_is_corrupt_is_not_copied() {
    let changes: [fn(&mut Log, &Path); 4] = [
        |log, _| assert_eq!(log.truncate_to(3, RemovalReason::FailedAppend).unwrap(), 3),
        |log, _| {
            log.truncate_to(3, RemovalReason::FailedAppend).unwrap();
            fill(log, 2, 2);
        },
        |_, file| {
            let bytes = fs::read(file).unwrap();
            util::atomic_file::write(file, &bytes).unwrap();
        },
        |_, file| {
            let mut bytes = fs::read(file).unwrap();
            bytes[500] ^= 1;
            fs::write(file, bytes).unwrap();
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        let mut cluster = Fixture::new();
        fill(&mut cluster.orders, 1, 5);
        let before = cut(&cluster.orders);
        change(&mut cluster.orders, &before.segments[0].path);
        let copied = cluster.copier(1).copy((ORDERS, 0), &before);
        assert!(matches!(copied, Err(CopyError::Source(_))), "change {index}: {copied:?}");
    }
}

#[test]
fn every_replica_gets_the_most_complete_copy_with_its_segments_and_start_offset() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 25);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    fill(&mut cluster.orders, 2, 10);
    cluster.orders.advance_log_start_offset(13, RemovalReason::DeleteRecords).unwrap();
    cluster.back_up(2, &[ORDERS]);
    for broker in [1, 2] {
        let restored = open_log(&cluster.restore(broker).unwrap().join("orders-0"));
        assert_eq!(batches_in(restored.directory()), batches_in(cluster.orders.directory()));
        assert_eq!(restored.segment_count(), cluster.orders.segment_count());
        assert_eq!((restored.local_start_offset(), restored.topic_id()), (13, Some(ORDERS)));
    }
}

#[test]
fn a_restore_aborts_open_transactions_and_moves_offsets_back_to_the_log_end() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 9);
    append(&mut cluster.orders, 1, Some(70), None, b"open");
    let offsets = &mut cluster.offsets;
    commit_offset(offsets, None, "within", 10);
    commit_offset(offsets, None, "beyond", 11);
    commit_offset(offsets, None, "was-reset", 50);
    commit_offset(offsets, None, "was-reset", 2);
    commit_offset(offsets, Some(71), "committed", 30);
    end_transaction(offsets, 71, true);
    commit_offset(offsets, None, "aborted", 40);
    commit_offset(offsets, Some(72), "aborted", 5);
    end_transaction(offsets, 72, false);
    commit_offset(offsets, Some(73), "open", 60);
    cluster.back_up(1, &[ORDERS, OFFSETS]);

    let restored = cluster.restore(1).unwrap();
    let orders = open_log(&restored.join("orders-0"));
    assert_eq!((orders.log_end_offset(), orders.last_stable_offset(11)), (11, 11));
    let offsets = restored.join(format!("{OFFSETS_TOPIC}-0"));
    let added = batches_in(&offsets).split_off(cluster.offsets.log_end_offset() as usize);
    assert_eq!((added[0].0.is_control(), added[0].0.producer_id), (true, 73));
    let corrections = added[1..].iter().map(|(_, batch)| {
        let record = RecordIter::new(batch, 1 << 20).unwrap().next().unwrap().unwrap();
        let Ok(OffsetsKey::OffsetCommit(key)) = OffsetsKey::from_bytes(record.key.unwrap()) else {
            panic!("not an offset");
        };
        let value = OffsetCommitValue::from_versioned(record.value.unwrap()).unwrap();
        format!("{} {} {}", key.group, value.offset, value.leader_epoch)
    });
    assert_eq!(Vec::from_iter(corrections), ["aborted 10 -1", "beyond 10 -1", "committed 10 -1"]);
}

#[test]
fn a_partition_that_the_last_runs_lack_fails_the_verification_and_is_restored_from_an_earlier_one()
{
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 3);
    cluster.back_up(1, &[OFFSETS]);
    cluster.back_up(2, &[ORDERS]);
    // The replica moves from broker 2 to broker 1 between their runs.
    cluster.back_up(1, &[OFFSETS]);
    cluster.back_up(2, &[]);
    let error = cluster.verify().unwrap_err().to_string();
    assert!(error.contains("no part has an in-sync copy of orders-0"), "{error}");
    let (data, summary) = cluster.restore_accepting(1, false).unwrap();
    assert_eq!(batches_in(&data.join("orders-0")), batches_in(cluster.orders.directory()));
    assert!(summary.problems[0].to_string().starts_with("orders-0 is old"), "{summary:?}");
    assert_eq!(summary.complete_until, cluster.part(2).runs().unwrap()[0].to_string());
}

#[test]
fn records_that_retention_has_deleted_do_not_return_from_an_earlier_run() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 3);
    cluster.back_up(2, &[ORDERS, OFFSETS]);
    fill(&mut cluster.orders, 1, 2);
    cluster.orders.truncate_fully_and_start_at(5, RemovalReason::LeaderLogStart).unwrap();
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    let restored = open_log(&cluster.restore(1).unwrap().join("orders-0"));
    assert_eq!((restored.local_start_offset(), restored.log_end_offset()), (5, 5));
}

#[test]
fn a_part_from_another_restore_of_the_same_backup_is_ignored() {
    let mut cluster = Fixture::new();
    cluster.terms = vec![1, 2, 3];
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    cluster.terms = vec![4];
    cluster.back_up(2, &[OFFSETS]);
    assert!(matches!(cluster.verify(), Err(Error::Incomplete { .. })));
    cluster.terms = vec![4, 5];
    cluster.back_up(3, &[ORDERS]);
    let summary = cluster.verify().unwrap();
    assert_eq!(Vec::from_iter(summary.parts.keys()), ["broker-2", "broker-3"]);
}

#[test]
fn a_change_to_any_file_of_a_backup_is_found_before_a_restore_writes() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 15);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    let files = cluster.files(1);
    assert_eq!(files.len(), 5, "two segments, the metadata, the list of logs and the manifest");
    for file in files {
        let intact = fs::read(&file).unwrap();
        let mut flipped = intact.clone();
        flipped[intact.len() / 2] ^= 1;
        for changed in [&flipped[..], &intact[..intact.len() - 2], &[]] {
            fs::write(&file, changed).unwrap();
            let error = cluster.verify().unwrap_err().to_string();
            assert!(error.starts_with(&format!("{} is corrupt", file.display())), "{error}");
            cluster.restore(1).unwrap_err();
            assert!(!cluster.root.path().join("data-1").exists());
        }
        fs::write(&file, intact).unwrap();
    }
    cluster.restore(1).unwrap();
}

#[test]
fn a_restore_replaces_only_what_an_unfinished_restore_left() {
    let mut cluster = Fixture::new();
    fill(&mut cluster.orders, 1, 3);
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    let data = cluster.restore(1).unwrap();
    assert!(matches!(cluster.restore(1), Err(Error::HasData { .. })));

    fs::write(data.join(RESTORE_MARKER), "").unwrap();
    let started = directory::lock_and_open(&data, 1, None);
    assert!(matches!(started, Err(DirectoryError::UnfinishedRestore { .. })), "{started:?}");
    cluster.restore(1).unwrap();
    assert_eq!(batches_in(&data.join("orders-0")).len(), 3);
    directory::lock_and_open(&data, 1, None).unwrap();
}

#[test]
fn a_controller_can_be_inside_the_log_directory_of_a_broker() {
    let mut cluster = Fixture::new();
    cluster.back_up(1, &[ORDERS, OFFSETS]);
    let data = cluster.root.path().join("data");
    let [broker, controller] =
        [(1, data.clone()), (101, data.join("controller"))].map(|(id, path)| {
            let config = cluster.root.path().join(format!("{id}.properties"));
            fs::write(&config, format!("node.id={id}\nlog.dirs={}\n", path.display())).unwrap();
            Some(config.into())
        });
    let (set, servers) = (cluster.open().unwrap(), Servers::new(broker, controller).unwrap());
    RestorePlan::new(&set, &servers, &|_, _| ()).unwrap().execute(true, &|_, _| ()).unwrap();
    assert!(data.join("controller/restored-metadata").exists() && data.join("orders-0").exists());
}

//! Tests how a broker treats its logs when the metadata or its directories change unexpectedly.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use metadata::contract::partition;
use metadata::{ClusterImage, DeletionCause, DeletionProof, Record, Topic, Uuid};
use partition_log::Shared;
use records::BatchBuilder;
use strays::Reason;
use tempfile::tempdir;
use tokio::sync::{mpsc, watch};

use super::stray_store::names_in;
use super::*;
use crate::peer::PeerOptions;

const ID: Uuid = Uuid::from_u128(7);

/// The replicas of broker 1. Dropping the value simulates a process kill.
struct Broker {
    replicas: Replicas,
    image: ClusterImage,
}

impl Broker {
    /// `log_dirs` are numbers, which serve as names and as ids.
    async fn start(root: &Path, log_dirs: &[u128], image: ClusterImage) -> Self {
        let directories = log_dirs.iter().map(|number| {
            let path = root.join(number.to_string());
            fs::create_dir_all(&path).unwrap();
            LogDirectory::read(path, Uuid::from_u128(*number)).unwrap()
        });
        let options = ReplicasOptions {
            me: 1,
            settings: Arc::default(),
            directories: directories.collect(),
            last_store: None,
            shared: Shared::new(0, 100),
            disks: Arc::new(Disks::new(Vec::new())),
            metrics: Arc::default(),
        };
        // No broker has an address, so the fetchers connect to none.
        let peer = PeerOptions {
            me: 1,
            cluster_id: "test".into(),
            inter_broker_listener: String::new(),
            security: Arc::default(),
            addresses: Default::default(),
        };
        let fetchers = Fetchers::new(FetcherOptions {
            me: 1,
            peer,
            images: Default::default(),
            broker_epoch: watch::channel(1).1,
            wait_max_ms: 0,
            min_bytes: 1,
            partition_bytes_max: 1,
            response_bytes_max: 1,
        });
        let replicas =
            Replicas::new(options, fetchers, mpsc::channel(1).0, mpsc::unbounded_channel().0);
        let mut broker = Self { replicas, image: ClusterImage::default() };
        broker.connect(image).await;
        broker.replicas.recovered(&broker.image);
        broker
    }

    /// Applies `image` as the first metadata update from a newly connected controller.
    async fn connect(&mut self, image: ClusterImage) {
        self.update(image, false).await;
    }

    /// Applies `image` as a further metadata update from the same controller.
    async fn decide(&mut self, image: ClusterImage) {
        self.update(image, true).await;
    }

    async fn update(&mut self, image: ClusterImage, incremental: bool) {
        let records = self.image.delta(&image);
        let evidence =
            Evidence { continues: incremental.then_some(&self.image), deletion_proofs: &[] };
        self.replicas.learn(&image, &records, &evidence);
        self.replicas.apply(&image, &records).await;
        self.image = image;
    }

    /// A follower with ten committed records in epoch 0.
    async fn filled(root: &Path, log_dirs: &[u128]) -> Self {
        let mut broker = Self::start(root, log_dirs, ClusterImage::default()).await;
        broker.decide(orders(0)).await;
        broker.replicate(0, 10);
        broker
    }

    fn replicate(&self, leader_epoch: i32, up_to: i64) {
        for offset in self.partition().offsets().unwrap().log_end_offset..up_to {
            let mut batch = BatchBuilder::new(offset);
            batch.partition_leader_epoch = leader_epoch;
            batch.push_next(0, None, Some(b"record"));
            self.partition()
                .append_fetched(leader_epoch, vec![batch.build().unwrap()], offset + 1, 0, 0)
                .unwrap();
        }
    }

    fn partition(&self) -> Arc<Partition> {
        self.replicas.find(ID, 0).unwrap()
    }

    /// High watermark and log end offset.
    fn ends(&self) -> (i64, i64) {
        let offsets = self.partition().offsets().unwrap();
        (offsets.high_watermark, offsets.log_end_offset)
    }

    fn strays(&self) -> Vec<(Reason, i64, i64)> {
        self.replicas
            .strays()
            .iter()
            .map(|it| (it.reason, it.start_offset, it.end_offset))
            .collect()
    }

    fn stray_path(&self) -> PathBuf {
        let stray = &self.replicas.strays()[0];
        Path::new(&stray.log_dir).join(&stray.name)
    }
}

fn image(id: Uuid, state: metadata::Partition) -> ClusterImage {
    let topic = Topic { name: state.id.topic.clone(), id, partitions: 1 };
    ClusterImage::from_records(&[Record::from(state), Record::Topic(topic)])
}

fn state(replicas: &[i32], leader_epoch: i32) -> metadata::Partition {
    metadata::Partition { leader_epoch, ..partition("orders", 0, replicas) }
}

/// Broker 2 leads, and broker 1 is in the ISR.
fn orders(leader_epoch: i32) -> ClusterImage {
    image(ID, state(&[2, 1], leader_epoch))
}

fn with(mut image: ClusterImage, cause: DeletionCause) -> ClusterImage {
    image.apply(&Record::DeletionProof(DeletionProof { sequence: 0, topic_id: ID, cause }));
    image
}

#[tokio::test]
async fn a_log_that_the_metadata_lacks_returns_with_its_topic_id() {
    let foreign = image(Uuid::max(), state(&[2, 1], 0));
    for wrong in [ClusterImage::default(), foreign, image(ID, state(&[2, 3], 5))] {
        let root = tempdir().unwrap();
        let mut broker = Broker::filled(root.path(), &[1]).await;
        broker.connect(wrong.clone()).await;
        assert_eq!(broker.strays(), [(Reason::Unassigned, 0, 10)]);
        broker.connect(orders(0)).await;
        assert_eq!(broker.ends(), (10, 10));

        broker.replicate(0, 20);
        drop(broker);
        Broker::start(root.path(), &[1], wrong).await;
        assert_eq!(Broker::start(root.path(), &[1], orders(0)).await.ends(), (20, 20));
    }
}

#[tokio::test]
async fn a_decision_or_a_tombstone_deletes_logs_and_strays() {
    let moved = DeletionCause::Reassigned { partition: 0, broker: 1, leader_epoch: 1 };
    for (after, cause) in [
        (ClusterImage::default(), DeletionCause::TopicDeleted),
        (image(ID, state(&[2, 3], 1)), moved),
    ] {
        for way in ["witnessed", "at startup", "late"] {
            let root = tempdir().unwrap();
            let mut broker = Broker::filled(root.path(), &[1]).await;
            match way {
                "witnessed" => broker.decide(after.clone()).await,
                "at startup" => {
                    broker = Broker::start(root.path(), &[1], with(after.clone(), cause)).await
                }
                _ => {
                    broker.connect(after.clone()).await;
                    broker.decide(with(after.clone(), cause)).await;
                }
            }
            assert_eq!(broker.strays(), [], "{way}");
            assert!(!root.path().join("1/orders-0").exists(), "{way}");
        }
    }
}

#[tokio::test]
async fn a_stray_with_the_longest_name_returns_without_a_valid_description() {
    for description in ["", "{", "[]", "\0"] {
        let root = tempdir().unwrap();
        let long = image(ID, partition(&"x".repeat(249), 0, &[2, 1]));
        let mut broker = Broker::start(root.path(), &[1], ClusterImage::default()).await;
        broker.decide(long.clone()).await;
        broker.replicate(0, 10);
        broker.connect(ClusterImage::default()).await;
        fs::write(broker.stray_path().join("janus-stray.json"), description).unwrap();
        assert_eq!(Broker::start(root.path(), &[1], long).await.ends().1, 10);
    }
}

#[tokio::test]
async fn a_directory_that_was_left_out_does_not_displace_a_newer_log() {
    let root = tempdir().unwrap();
    Broker::filled(root.path(), &[1, 2]).await;
    for _ in 0..2 {
        assert_eq!(Broker::start(root.path(), &[2], orders(1)).await.replicas.offline().len(), 1);
    }
    let out_of_sync = image(ID, metadata::Partition { isr: [2][..].into(), ..state(&[2, 1], 1) });
    Broker::start(root.path(), &[2], out_of_sync).await.replicate(1, 20);
    let broker = Broker::start(root.path(), &[1, 2], orders(1)).await;
    assert_eq!((broker.ends(), broker.strays()), ((20, 20), vec![(Reason::Superseded, 0, 10)]));
}

#[tokio::test]
async fn a_log_that_is_lost_before_its_first_checkpoint_stays_offline() {
    let root = tempdir().unwrap();
    Broker::filled(root.path(), &[1]).await;
    fs::remove_dir_all(root.path().join("1/orders-0")).unwrap();
    assert_eq!(Broker::start(root.path(), &[1], orders(1)).await.replicas.offline().len(), 1);
}

#[tokio::test]
async fn a_leader_without_its_segments_does_not_move_the_log_start() {
    let root = tempdir().unwrap();
    Broker::filled(root.path(), &[1]).await.replicas.close(1);
    fs::remove_file(root.path().join("1/orders-0/00000000000000000000.log")).unwrap();
    let broker = Broker::start(root.path(), &[1], image(ID, state(&[1, 2], 1))).await;
    let offsets = broker.partition().offsets().unwrap();
    assert_eq!((offsets.log_start_offset, offsets.log_end_offset), (0, 10));
}

#[tokio::test]
async fn a_follower_halts_after_a_kill_and_its_log_survives_a_reassignment() {
    let root = tempdir().unwrap();
    Broker::filled(root.path(), &[1]).await;
    let broker = Broker::start(root.path(), &[1], orders(1)).await;
    let partition = broker.partition();
    assert!(matches!(partition.truncate_diverging(1, 0, 9, 0), Err(ReplicaError::Halted)));
    assert!(matches!(partition.fetch_position(1), Err(ReplicaError::Halted)));
    partition.hold_halted().unwrap();
    let moved = DeletionCause::Reassigned { partition: 0, broker: 1, leader_epoch: 2 };
    let broker = Broker::start(root.path(), &[1], with(image(ID, state(&[2, 3], 2)), moved)).await;
    assert_eq!(broker.strays(), [(Reason::Unassigned, 0, 10)]);
}

#[tokio::test]
async fn a_tail_above_the_known_high_watermark_is_kept_until_it_expires() {
    let root = tempdir().unwrap();
    Broker::filled(root.path(), &[1]).await;
    fs::write(root.path().join("1/janus-high-watermarks"), [0xff; 100]).unwrap();
    let log = root.path().join("1/orders-0");
    let before = fs::read(log.join("00000000000000000000.log")).unwrap();
    let broker = Broker::start(root.path(), &[1], orders(1)).await;
    broker.partition().truncate_diverging(1, 0, 5, 0).unwrap();
    let copy = log.join(names_in(&log).iter().find(|it| it.ends_with(".truncated")).unwrap());
    assert_eq!(fs::read(&copy).unwrap(), before[before.len() / 2..]);
    assert_eq!(broker.strays(), []);

    let broker = Broker::start(root.path(), &[1], orders(1)).await;
    for (days, exists) in [(6, true), (8, false)] {
        let now_ms = crate::clock::now_ms() + days * 86_400_000;
        broker.partition().retain(now_ms).unwrap().unwrap().unlink().unwrap();
        assert_eq!(copy.exists(), exists);
    }
}

#[tokio::test]
async fn restoring_a_stray_keeps_what_it_displaces() {
    for cut in [0, 4] {
        let root = tempdir().unwrap();
        let mut broker = Broker::filled(root.path(), &[1]).await;
        broker.decide(orders(1)).await;
        broker.partition().truncate_diverging(1, 0, cut, 0).unwrap_err();
        broker.replicas.resume((ID, 0)).unwrap();
        assert_eq!(
            (broker.ends(), broker.strays()),
            ((cut, cut), vec![(Reason::Truncated, cut, 10)])
        );
        broker.replicate(1, 7);

        let stray = broker.replicas.strays()[0].id();
        let staged = broker.replicas.stage_replacement((ID, 0), Some(stray)).unwrap();
        let elected =
            metadata::Partition { recovering: true, isr: [1][..].into(), ..state(&[1, 2], 2) };
        broker.decide(image(ID, elected)).await;
        broker.replicas.check_replacement(&staged).unwrap();
        let reason = if cut == 0 { Reason::Superseded } else { Reason::Truncated };
        assert_eq!((broker.ends(), broker.strays()), ((10, 10), vec![(reason, cut, 7)]));
    }
}

#[tokio::test]
async fn a_follower_halts_if_the_leader_has_other_records_in_the_same_epoch() {
    let root = tempdir().unwrap();
    let mut broker = Broker::filled(root.path(), &[1]).await;
    let (partition, recovered) = (broker.partition(), metadata::recovery::EPOCHS_SKIPPED);
    broker.connect(orders(recovered)).await;
    assert_eq!(partition.record_before_recovery(1), None);
    assert_eq!(partition.record_before_recovery(recovered), Some((9, 0)));
    let compare = |offset, value: &[u8]| {
        let mut batch = BatchBuilder::new(offset);
        batch.partition_leader_epoch = 0;
        batch.push_next(0, None, Some(value));
        partition.truncate_fork(recovered, &batch.build().unwrap())
    };
    assert!(!compare(9, b"record").unwrap());
    assert!(!compare(10, b"after a gap").unwrap());
    assert!(matches!(compare(9, b"forked"), Err(ReplicaError::Halted)));
    broker.replicas.resume((ID, 0)).unwrap();
    assert_eq!(broker.strays(), [(Reason::Truncated, 0, 10)]);
}

#[tokio::test]
async fn a_torn_topic_id_is_completed_unless_the_log_was_never_synced() {
    let other_topic = "version: 0\ntopic_id: BBB";
    for (text, is_synced, end_offset) in [
        ("vers", true, Some(10)),
        ("version: 0\ntopic_id: AAA\0\0", true, Some(10)),
        ("\0\0\0", false, Some(0)),
        (other_topic, true, None),
    ] {
        let root = tempdir().unwrap();
        let broker = Broker::filled(root.path(), &[1]).await;
        if is_synced {
            broker.replicas.close(1);
        }
        fs::write(root.path().join("1/orders-0/partition.metadata"), text).unwrap();
        let broker = Broker::start(root.path(), &[1], orders(0)).await;
        assert_eq!(broker.replicas.find(ID, 0).ok().map(|_| broker.ends().1), end_offset, "{text}");
        assert_eq!(broker.strays().len(), usize::from(!is_synced));
    }
}

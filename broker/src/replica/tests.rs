//! Tests how a broker treats its logs when the metadata or its directories change unexpectedly.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use metadata::contract::partition;
use metadata::{ClusterImage, DeletionCause, DeletionProof, Record, Topic, Uuid};
use partition_log::{DiskSpace, Host, SharedLogResources, StorageError};
use records::BatchBuilder;
use strays::{Stray, StrayReason};
use tempfile::tempdir;
use tokio::sync::{mpsc, watch};

use super::space::MetadataForSpaceDecision;
use super::*;
use crate::logs::{Directories, LogDirectory, LogManager, LogManagerOptions, MoveError};
use crate::peer::PeerOptions;

const ID: Uuid = Uuid::from_u128(7);

thread_local! {
    /// The free bytes that every simulated disk reports. Each disk's total size is 10,000 bytes.
    static FREE_BYTES: Cell<u64> = const { Cell::new(9_000) };
}

const HOST: Host = Host {
    disk_space: |_| Ok(DiskSpace { total_bytes: 10_000, free_bytes: FREE_BYTES.get() }),
    ..Host::REAL
};

/// For broker 1. Each number in `log_dirs` is both a directory's name and its id.
pub(crate) fn new_replica_manager(root: &Path, log_dirs: &[u128]) -> ReplicaManager {
    let directories = log_dirs.iter().map(|number| {
        let path = root.join(number.to_string());
        fs::create_dir_all(&path).unwrap();
        LogDirectory::read(path, Uuid::from_u128(*number), None).unwrap()
    });
    let logs = LogManager::new(
        LogManagerOptions {
            me: 1,
            last_store: None,
            shared: SharedLogResources::new(0, 100),
            threads_per_directory: 1,
        },
        Directories::new(directories.collect(), Vec::new(), HOST, 0),
    );
    let options = ReplicaManagerOptions {
        other_clocks: Default::default(),
        me: 1,
        settings: Arc::default(),
        metrics: Arc::default(),
        tier_store: None,
    };
    // No broker has an address, so the fetchers connect to none.
    let peer = PeerOptions {
        me: 1,
        cluster_id: "test".into(),
        inter_broker_listener: String::new(),
        security: Arc::default(),
        addresses: Default::default(),
    };
    let fetchers = FetcherOptions {
        me: 1,
        peer,
        images: Default::default(),
        broker_epoch: watch::channel(1).1,
        wait_max_ms: 0,
        min_bytes: 1,
        partition_bytes_max: 1,
        response_bytes_max: 1,
    };
    ReplicaManager::new(options, logs, fetchers, mpsc::channel(1).0, mpsc::unbounded_channel().0)
}

/// The replica manager of the broker under test (broker 1). Dropping the value simulates a process
/// kill.
struct Broker {
    replicas: ReplicaManager,
    image: ClusterImage,
}

impl Broker {
    async fn start(root: &Path, log_dirs: &[u128], image: ClusterImage) -> Self {
        let replicas = new_replica_manager(root, log_dirs);
        let mut broker = Self { replicas, image: ClusterImage::default() };
        broker.apply_first_update(image).await;
        broker.replicas.complete_recovery(&broker.image);
        broker
    }

    /// Applies `image` as the first metadata update from a newly connected controller.
    async fn apply_first_update(&mut self, image: ClusterImage) {
        self.update(image, false).await;
    }

    /// Applies `image` as a further metadata update from the same controller.
    async fn apply_incremental_update(&mut self, image: ClusterImage) {
        self.update(image, true).await;
    }

    async fn update(&mut self, image: ClusterImage, incremental: bool) {
        let records = self.image.delta(&image);
        self.replicas.logs().disposer().record_evidence(&image, &records, incremental);
        self.replicas.apply_metadata_update(&image, &records).await;
        self.image = image;
    }

    /// Starts the test broker as a follower with ten committed records in leader epoch 0.
    async fn start_with_records(root: &Path, log_dirs: &[u128]) -> Self {
        let mut broker = Self::start(root, log_dirs, ClusterImage::default()).await;
        broker.apply_incremental_update(in_sync_image(0)).await;
        broker.replicate(0, 10);
        broker
    }

    fn replicate(&self, leader_epoch: i32, up_to: i64) {
        for offset in self.partition().offsets().unwrap().log_end_offset..up_to {
            let mut batch = BatchBuilder::new(offset);
            batch.partition_leader_epoch = leader_epoch;
            batch.push_next(0, None, Some(b"record"));
            self.partition()
                .append_fetched(
                    leader_epoch,
                    (batch.build().unwrap(), &[]),
                    true,
                    committed_to(offset + 1),
                    0,
                )
                .unwrap();
        }
    }

    /// Reports the size of the leader's log, as if the next periodic check were due.
    async fn receive_leader_size(&mut self, bytes: u64) {
        self.replicas
            .logs()
            .re_replications()
            .set_leader_sizes(vec![((ID, 0), Some(bytes))], i64::MAX / 2);
        self.apply_incremental_update(self.image.clone()).await;
    }

    /// Reports a write that failed for lack of space.
    fn report_disk_full(&self, directory: usize) {
        let path = self.replicas.logs().directories()[directory].path.join("file");
        let source = io::ErrorKind::StorageFull.into();
        self.replicas.disks().handle_write_error(&StorageError {
            operation: "write to",
            path,
            source,
        });
    }

    fn commands(&self) -> StrayCommands<'_> {
        StrayCommands(&self.replicas)
    }

    fn partition(&self) -> Arc<Partition> {
        self.replicas.find(ID, 0).unwrap()
    }

    fn high_watermark_and_log_end(&self) -> (i64, i64) {
        let offsets = self.partition().offsets().unwrap();
        (offsets.high_watermark, offsets.log_end_offset)
    }

    /// The strays, and then the retired logs.
    fn displaced(&self) -> [Vec<Stray>; 2] {
        self.replicas.logs().strays().strays_and_retired(&self.image).into()
    }

    fn strays(&self) -> Vec<(StrayReason, i64, i64)> {
        self.displaced()[0].iter().map(|it| (it.reason, it.start_offset, it.end_offset)).collect()
    }

    fn retired(&self) -> Vec<(StrayReason, i64, i64)> {
        self.displaced()[1].iter().map(|it| (it.reason, it.start_offset, it.end_offset)).collect()
    }

    fn stray_path(&self) -> PathBuf {
        let stray = &self.displaced().concat()[0];
        Path::new(&stray.log_dir).join(&stray.name)
    }
}

fn image(id: Uuid, state: metadata::Partition) -> ClusterImage {
    let topic = Topic { name: state.id.topic.clone(), id, partitions: 1 };
    ClusterImage::from_records(&[Record::from(state), Record::Topic(topic)])
}

fn partition_state(replicas: &[i32], leader_epoch: i32) -> metadata::Partition {
    metadata::Partition { leader_epoch, ..partition("orders", 0, replicas) }
}

/// Builds a metadata image in which broker 2 leads the `orders` partition, and broker 1 is in the
/// ISR.
fn in_sync_image(leader_epoch: i32) -> ClusterImage {
    image(ID, partition_state(&[2, 1], leader_epoch))
}

/// Builds a metadata image in which broker 2 leads the `orders` partition, and broker 1 is outside
/// the ISR.
fn out_of_sync_image(leader_epoch: i32) -> ClusterImage {
    image(ID, metadata::Partition { isr: [2][..].into(), ..partition_state(&[2, 1], leader_epoch) })
}

fn with_deletion_proof(mut image: ClusterImage, cause: DeletionCause) -> ClusterImage {
    image.apply(&Record::DeletionProof(DeletionProof { sequence: 0, topic_id: ID, cause }));
    image
}

/// The report of a leader that has deleted nothing.
fn committed_to(high_watermark: i64) -> LeaderLogStart {
    LeaderLogStart { high_watermark, ..Default::default() }
}

#[tokio::test]
async fn a_stray_is_served_again_when_its_topic_id_is_assigned_again() {
    let foreign = image(Uuid::max(), partition_state(&[2, 1], 0));
    for wrong in [ClusterImage::default(), foreign, image(ID, partition_state(&[2, 3], 5))] {
        let root = tempdir().unwrap();
        let mut broker = Broker::start_with_records(root.path(), &[1]).await;
        broker.apply_first_update(wrong.clone()).await;
        let kept = [broker.strays(), broker.retired()].concat();
        assert_eq!(kept, [(StrayReason::Unassigned, 0, 10)]);
        broker.apply_first_update(in_sync_image(0)).await;
        assert_eq!(broker.high_watermark_and_log_end(), (10, 10));

        broker.replicate(0, 20);
        drop(broker);
        Broker::start(root.path(), &[1], wrong).await;
        assert_eq!(
            Broker::start(root.path(), &[1], in_sync_image(0)).await.high_watermark_and_log_end(),
            (20, 20)
        );
    }
}

#[tokio::test]
async fn a_deleted_topic_is_deleted_and_a_reassigned_replica_is_retired() {
    let moved = DeletionCause::Reassigned { partition: 0, broker: 1, leader_epoch: 1 };
    for (after, cause) in [
        (ClusterImage::default(), DeletionCause::TopicDeleted),
        (image(ID, partition_state(&[2, 3], 1)), moved),
    ] {
        for way in ["witnessed", "at startup", "late"] {
            let root = tempdir().unwrap();
            let mut broker = Broker::start_with_records(root.path(), &[1]).await;
            match way {
                "witnessed" => {
                    broker.apply_incremental_update(with_deletion_proof(after.clone(), cause)).await
                }
                "at startup" => {
                    broker =
                        Broker::start(root.path(), &[1], with_deletion_proof(after.clone(), cause))
                            .await
                }
                _ => {
                    broker.apply_first_update(after.clone()).await;
                    broker
                        .apply_incremental_update(with_deletion_proof(after.clone(), cause))
                        .await;
                }
            }
            assert_eq!(broker.strays(), [], "{way}");
            let retired = (cause == moved).then_some((StrayReason::Unassigned, 0, 10));
            assert_eq!(broker.retired(), Vec::from_iter(retired), "{way}");
            assert!(!root.path().join("1/orders-0").exists(), "{way}");
        }
    }
}

#[tokio::test]
async fn a_stray_with_the_longest_name_is_restored_without_a_valid_description() {
    for description in ["", "{", "[]", "\0"] {
        let root = tempdir().unwrap();
        let long = image(ID, partition(&"x".repeat(249), 0, &[2, 1]));
        let mut broker = Broker::start(root.path(), &[1], ClusterImage::default()).await;
        broker.apply_incremental_update(long.clone()).await;
        broker.replicate(0, 10);
        broker.apply_first_update(ClusterImage::default()).await;
        fs::write(broker.stray_path().join("janus-stray.json"), description).unwrap();
        assert_eq!(Broker::start(root.path(), &[1], long).await.high_watermark_and_log_end().1, 10);
    }
}

#[tokio::test]
async fn a_directory_unused_in_the_last_run_does_not_displace_a_newer_log() {
    let root = tempdir().unwrap();
    Broker::start_with_records(root.path(), &[1, 2]).await;
    for _ in 0..2 {
        assert_eq!(
            Broker::start(root.path(), &[2], in_sync_image(1)).await.replicas.offline().len(),
            1
        );
    }
    let mut broker = Broker::start(root.path(), &[2], out_of_sync_image(1)).await;
    broker.receive_leader_size(2_000).await;
    broker.replicate(1, 20);
    drop(broker);
    let broker = Broker::start(root.path(), &[1, 2], in_sync_image(1)).await;
    assert_eq!(
        (broker.high_watermark_and_log_end(), broker.strays()),
        ((20, 20), vec![(StrayReason::Superseded, 0, 10)])
    );
}

#[tokio::test]
async fn a_log_that_is_lost_before_its_first_checkpoint_stays_offline() {
    let root = tempdir().unwrap();
    Broker::start_with_records(root.path(), &[1]).await;
    fs::remove_dir_all(root.path().join("1/orders-0")).unwrap();
    assert_eq!(
        Broker::start(root.path(), &[1], in_sync_image(1)).await.replicas.offline().len(),
        1
    );
}

#[tokio::test]
async fn a_leader_without_its_segments_does_not_move_the_log_start() {
    let root = tempdir().unwrap();
    Broker::start_with_records(root.path(), &[1]).await.replicas.close(1);
    fs::remove_file(root.path().join("1/orders-0/00000000000000000000.log")).unwrap();
    let broker = Broker::start(root.path(), &[1], image(ID, partition_state(&[1, 2], 1))).await;
    let offsets = broker.partition().offsets().unwrap();
    assert_eq!((offsets.log_start_offset, offsets.log_end_offset), (0, 10));
}

#[tokio::test]
async fn a_follower_halts_after_a_kill_and_its_log_survives_a_reassignment() {
    let root = tempdir().unwrap();
    Broker::start_with_records(root.path(), &[1]).await;
    let broker = Broker::start(root.path(), &[1], in_sync_image(1)).await;
    let partition = broker.partition();
    assert!(matches!(
        partition.truncate_diverging_or_halt(1, 0, 9, LeaderLogStart::default()),
        Err(ReplicaError::Halted)
    ));
    assert!(matches!(partition.request_flush_and_get_fetch_position(1), Err(ReplicaError::Halted)));
    let moved = DeletionCause::Reassigned { partition: 0, broker: 1, leader_epoch: 2 };
    let broker = Broker::start(
        root.path(),
        &[1],
        with_deletion_proof(image(ID, partition_state(&[2, 3], 2)), moved),
    )
    .await;
    assert_eq!(broker.retired(), [(StrayReason::Unassigned, 0, 10)]);
}

#[tokio::test]
async fn a_tail_above_the_known_high_watermark_is_retired() {
    let root = tempdir().unwrap();
    Broker::start_with_records(root.path(), &[1]).await;
    fs::write(root.path().join("1/janus-high-watermarks"), [0xff; 100]).unwrap();
    let log = root.path().join("1/orders-0");
    let before = fs::read(log.join("00000000000000000000.log")).unwrap();
    let broker = Broker::start(root.path(), &[1], in_sync_image(1)).await;
    broker.partition().truncate_diverging_or_halt(1, 0, 5, LeaderLogStart::default()).unwrap();
    for broker in [broker, Broker::start(root.path(), &[1], in_sync_image(1)).await] {
        let copy = fs::read(broker.stray_path().join("00000000000000000005.log"));
        assert_eq!(copy.unwrap(), before[before.len() / 2..]);
        assert_eq!(broker.strays(), []);
        assert_eq!(broker.retired(), [(StrayReason::Truncated, 5, 10)]);
    }
}

#[tokio::test]
async fn restoring_a_stray_keeps_the_replaced_records() {
    for cut in [0, 4] {
        let root = tempdir().unwrap();
        let mut broker = Broker::start_with_records(root.path(), &[1]).await;
        broker.apply_incremental_update(in_sync_image(1)).await;
        broker
            .partition()
            .truncate_diverging_or_halt(1, 0, cut, LeaderLogStart::default())
            .unwrap_err();
        broker.commands().resume_halted_follower((ID, 0)).unwrap();
        assert_eq!(
            (broker.high_watermark_and_log_end(), broker.strays()),
            ((cut, cut), vec![(StrayReason::Truncated, cut, 10)])
        );
        broker.replicate(1, 7);

        let stray = broker.displaced()[0][0].id();
        let staged = broker
            .commands()
            .stage_restore(&ClusterImage::default(), (ID, 0), Some(stray))
            .unwrap();
        let elected = metadata::Partition {
            recovering: true,
            isr: [1][..].into(),
            ..partition_state(&[1, 2], 2)
        };
        broker.apply_incremental_update(image(ID, elected)).await;
        broker.commands().check_restored(&staged).unwrap();
        let reason = if cut == 0 { StrayReason::Superseded } else { StrayReason::Truncated };
        assert_eq!(
            (broker.high_watermark_and_log_end(), broker.strays()),
            ((10, 10), vec![(reason, cut, 7)])
        );
    }
}

#[tokio::test]
async fn a_follower_halts_if_the_leader_has_other_records_in_the_same_epoch() {
    let root = tempdir().unwrap();
    let mut broker = Broker::start_with_records(root.path(), &[1]).await;
    let (partition, recovered) = (broker.partition(), metadata::recovery::EPOCHS_SKIPPED);
    broker.apply_first_update(in_sync_image(recovered)).await;
    assert_eq!(partition.last_record_before_metadata_recovery(1), None);
    assert_eq!(partition.last_record_before_metadata_recovery(recovered), Some((9, 0)));
    let compare = |offset, value: &[u8]| {
        let mut batch = BatchBuilder::new(offset);
        batch.partition_leader_epoch = 0;
        batch.push_next(0, None, Some(value));
        partition.truncate_if_last_batch_conflicts(recovered, &batch.build().unwrap())
    };
    assert!(!compare(9, b"record").unwrap());
    assert!(!compare(10, b"after a gap").unwrap());
    assert!(matches!(compare(9, b"forked"), Err(ReplicaError::Halted)));
    broker.commands().resume_halted_follower((ID, 0)).unwrap();
    assert_eq!(broker.strays(), [(StrayReason::Truncated, 0, 10)]);
}

#[tokio::test]
async fn a_follower_retires_forked_records_above_its_high_watermark() {
    let root = tempdir().unwrap();
    let mut broker = Broker::start_with_records(root.path(), &[1]).await;
    let batch = |value: &[u8]| {
        let mut batch = BatchBuilder::new(10);
        batch.partition_leader_epoch = 1;
        batch.push_next(0, None, Some(value));
        batch.build().unwrap()
    };
    broker.apply_incremental_update(in_sync_image(1)).await;
    broker
        .partition()
        .append_fetched(1, (batch(b"record"), &[]), true, committed_to(10), 0)
        .unwrap();

    let recovered = 1 + metadata::recovery::EPOCHS_SKIPPED;
    broker.apply_first_update(out_of_sync_image(recovered)).await;
    let partition = broker.partition();
    assert!(partition.truncate_if_last_batch_conflicts(recovered, &batch(b"forked")).unwrap());
    assert_eq!(broker.retired(), [(StrayReason::Truncated, 10, 11)]);
}

#[tokio::test]
async fn a_torn_topic_id_file_is_repaired_unless_the_log_was_never_synced() {
    let other_topic = "version: 0\ntopic_id: BBB";
    for (text, is_synced, end_offset) in [
        ("vers", true, Some(10)),
        ("version: 0\ntopic_id: AAA\0\0", true, Some(10)),
        ("\0\0\0", false, Some(0)),
        (other_topic, true, None),
    ] {
        let root = tempdir().unwrap();
        let broker = Broker::start_with_records(root.path(), &[1]).await;
        if is_synced {
            broker.replicas.close(1);
        }
        fs::write(root.path().join("1/orders-0/partition.metadata"), text).unwrap();
        let broker = Broker::start(root.path(), &[1], in_sync_image(0)).await;
        assert_eq!(
            broker.replicas.find(ID, 0).ok().map(|_| broker.high_watermark_and_log_end().1),
            end_offset,
            "{text}"
        );
        assert_eq!(broker.strays().len(), usize::from(!is_synced));
    }
}

#[tokio::test]
async fn a_lost_log_is_replaced_only_for_the_leader_of_an_unclean_election() {
    for (leader, is_replaced) in [(None, false), (Some(1), true)] {
        let root = tempdir().unwrap();
        Broker::start_with_records(root.path(), &[1]).await;
        fs::remove_dir_all(root.path().join("1/orders-0")).unwrap();
        let recovering =
            metadata::Partition { recovering: true, leader, ..partition_state(&[1], 1) };
        let broker = Broker::start(root.path(), &[1], image(ID, recovering)).await;
        assert_eq!(broker.replicas.find(ID, 0).is_ok(), is_replaced);
    }
}

#[tokio::test]
async fn the_replica_of_a_missing_directory_is_copied_only_if_it_fits() {
    let root = tempdir().unwrap();
    let (log, marker) = (root.path().join("2/orders-0"), "janus-repair-copy");
    Broker::start_with_records(root.path(), &[1, 2]).await;
    Broker::start(root.path(), &[2], out_of_sync_image(1)).await;
    // Restart again, so that `janus-log-dirs` no longer lists the missing directory.
    let mut broker = Broker::start(root.path(), &[2], out_of_sync_image(1)).await;
    broker.receive_leader_size(8_001).await;
    let error = broker.replicas.offline().remove(0).error;
    assert!(error.contains("needs 8.0 kB") && error.contains("can spare only 8.0 kB"), "{error}");
    assert!(!log.exists());

    broker.receive_leader_size(8_000).await;
    broker.replicate(1, 10);
    assert!(log.join(marker).exists());
    broker
        .apply_incremental_update(image(
            ID,
            metadata::Partition { partition_epoch: 1, ..partition_state(&[2, 1], 1) },
        ))
        .await;
    assert!(!log.join(marker).exists());
}

#[tokio::test]
async fn the_replica_of_a_replaced_disk_is_copied_at_once() {
    let root = tempdir().unwrap();
    Broker::start_with_records(root.path(), &[1, 2]).await;
    assert_eq!(
        Broker::start(root.path(), &[3, 2], out_of_sync_image(1))
            .await
            .high_watermark_and_log_end(),
        (0, 0)
    );
}

#[tokio::test]
async fn a_copy_on_a_full_disk_is_deleted_once_its_leader_cannot_add_it_to_the_isr() {
    let root = tempdir().unwrap();
    Broker::start_with_records(root.path(), &[1, 2]).await;
    let mut broker = Broker::start(root.path(), &[2], out_of_sync_image(1)).await;
    broker.receive_leader_size(1_000).await;
    broker.replicate(1, 5);
    broker.report_disk_full(0);
    let view =
        MetadataForSpaceDecision { image: Arc::new(broker.image.clone()), is_confirmed: false };
    assert!(
        broker.replicas.abort_re_replications(0, &view, 1).await.is_empty(),
        "it has caught up"
    );
    let mut read_only = metadata::Partition { isr: [2][..].into(), ..partition_state(&[2, 1], 1) };
    read_only.states = read_only.states.with_replica_state(1, metadata::ReplicaState::ReadOnly);
    for (is_confirmed, limit) in [(false, None), (true, Some(i64::MAX))] {
        let view = MetadataForSpaceDecision {
            image: Arc::new(image(ID, read_only.clone())),
            is_confirmed,
        };
        assert_eq!(view.droppable_below_offset(1, &broker.partition()), limit);
    }

    broker.partition().append_fetched(1, Default::default(), true, committed_to(10), 0).unwrap();
    let in_sync =
        MetadataForSpaceDecision { image: Arc::new(in_sync_image(1)), is_confirmed: true };
    assert!(broker.replicas.abort_re_replications(0, &in_sync, 1).await.is_empty());
    assert_eq!(broker.replicas.abort_re_replications(0, &view, 1).await.len(), 1);
    assert!(!root.path().join("2/orders-0").exists());
    assert!(broker.replicas.offline()[0].error.contains("ran out of space"));
    let broker = Broker::start(root.path(), &[2], out_of_sync_image(1)).await;
    assert_eq!(broker.replicas.offline().len(), 1);
}

#[tokio::test]
async fn a_full_directory_gets_no_new_replicas_and_does_not_affect_the_others() {
    let root = tempdir().unwrap();
    let mut broker = Broker::start(root.path(), &[1, 2], ClusterImage::default()).await;
    broker.report_disk_full(0);
    broker.apply_incremental_update(in_sync_image(0)).await;
    broker.replicate(0, 10);
    assert!(root.path().join("2/orders-0").is_dir());
    assert!(matches!(
        broker.replicas.log_dir_moves().request_move((ID, 0), 0),
        Err(MoveError::Full)
    ));
}

#[tokio::test]
async fn a_follower_stays_halted_while_its_records_do_not_fit_into_a_stray() {
    let root = tempdir().unwrap();
    let mut broker = Broker::start_with_records(root.path(), &[1]).await;
    broker.apply_incremental_update(in_sync_image(1)).await;
    broker.partition().truncate_diverging_or_halt(1, 0, 4, LeaderLogStart::default()).unwrap_err();
    FREE_BYTES.set(100);
    let error = broker.commands().resume_halted_follower((ID, 0)).unwrap_err().to_string();
    assert!(error.contains("can spare only 100 B"), "{error}");
    assert_eq!((broker.high_watermark_and_log_end(), broker.strays()), ((10, 10), Vec::new()));
    FREE_BYTES.set(9_000);
    broker.commands().resume_halted_follower((ID, 0)).unwrap();
}

#[tokio::test]
async fn the_replica_of_a_failed_directory_is_copied_once_the_controller_has_it_as_offline() {
    let root = tempdir().unwrap();
    let mut broker = Broker::start_with_records(root.path(), &[1, 2]).await;
    broker.replicas.disks().fail_directory_at(&root.path().join("1/orders-0"), &"I/O error");
    // This metadata image may be outdated, so the replica must not be re-replicated until the
    // controller has marked it as offline.
    broker.apply_incremental_update(out_of_sync_image(1)).await;
    broker.receive_leader_size(1_000).await;
    assert!(broker.replicas.offline()[0].error.contains("has failed"));

    broker.replicas.logs().directories().confirm_offline((ID, 0));
    broker.apply_incremental_update(out_of_sync_image(2)).await;
    broker.receive_leader_size(1_000).await;
    broker.replicate(2, 4);
    broker.replicas.close(7);
    let is_clean = |name: &str| root.path().join(name).join(".kafka_cleanshutdown").exists();
    assert_eq!((is_clean("1"), is_clean("2")), (false, true));
    let broker = Broker::start(root.path(), &[1, 2], out_of_sync_image(2)).await;
    assert_eq!(
        (broker.high_watermark_and_log_end().1, broker.strays()[0].0),
        (4, StrayReason::Superseded)
    );
}

/// A follower with ten recent records, whose leader has deleted them all and ordered `ordered`.
async fn follower_of_emptied_leader(root: &Path, ordered: i64) -> Broker {
    let mut broker = Broker::start(root, &[1], ClusterImage::default()).await;
    broker.apply_incremental_update(in_sync_image(0)).await;
    for offset in 0..10 {
        let mut batch = BatchBuilder::new(offset);
        batch.partition_leader_epoch = 0;
        batch.push_next(crate::clock::now_ms(), None, Some(b"record"));
        let (batch, start) = (batch.build().unwrap(), LeaderLogStart::default());
        broker.partition().append_fetched(0, (batch, &[]), true, start, 0).unwrap();
    }
    let start = LeaderLogStart { offset: 10, ordered, high_watermark: 10 };
    let reported = broker.partition().append_fetched(0, Default::default(), true, start, 0);
    // DeleteRecords must wait for the records that the follower only hides.
    let reported = reported.unwrap();
    assert_eq!((reported.offset, start.required_of(reported)), (ordered, ordered));
    broker
}

#[tokio::test]
async fn a_follower_keeps_what_only_its_leader_has_deleted_and_serves_it_as_the_leader() {
    for ordered in [0, 4, 10] {
        let root = tempdir().unwrap();
        let mut broker = follower_of_emptied_leader(root.path(), ordered).await;
        let partition = broker.partition();
        let deleted = partition.enforce_retention(crate::clock::now_ms(), false).unwrap().unwrap();
        assert_eq!(deleted.segments, usize::from(ordered == 10));

        let leading = metadata::Partition { leader: Some(1), ..partition_state(&[1, 2], 1) };
        broker.apply_incremental_update(image(ID, leading)).await;
        assert_eq!(partition.offsets().unwrap().log_start_offset, ordered);
        assert_eq!(partition.log_start_for_followers().unwrap().ordered, ordered);
    }
}

#[tokio::test]
async fn a_follower_frees_its_space_when_its_own_retention_agrees() {
    let root = tempdir().unwrap();
    let partition = follower_of_emptied_leader(root.path(), 0).await.partition();
    let in_eight_days = crate::clock::now_ms() + 8 * 24 * 60 * 60 * 1000;
    assert_eq!(partition.enforce_retention(in_eight_days, false).unwrap().unwrap().segments, 1);
    assert_eq!(partition.metrics_snapshot().unwrap().size_bytes, 0);
}

#[tokio::test]
async fn a_follower_that_cannot_continue_retires_its_unexpired_records() {
    for (ordered, retired) in [(0, vec![(0, 10)]), (4, vec![(4, 10)]), (20, vec![])] {
        let root = tempdir().unwrap();
        let broker = follower_of_emptied_leader(root.path(), 0).await;
        let (partition, start) =
            (broker.partition(), LeaderLogStart { offset: 20, ordered, high_watermark: 20 });
        FREE_BYTES.set(0);
        partition.reset_log_or_halt(0, start).unwrap();
        assert_eq!(broker.high_watermark_and_log_end(), (20, 20));
        assert_eq!(partition.log_start_for_followers().unwrap().ordered, ordered);
        assert_eq!(Vec::from_iter(broker.retired().iter().map(|it| (it.1, it.2))), retired);
    }
}

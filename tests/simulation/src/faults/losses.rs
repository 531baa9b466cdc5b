//! Decides which partitions have lost more than `docs/concepts/guarantees.md` allows.
//!
//! Up to `min.insync.replicas` - 1 brokers may lose data before a partition's ISR is full again. A
//! partition that loses more is *exposed*: the checker no longer requires its committed records to
//! be readable. All guarantees apply again to records that are committed after the cluster has
//! recovered. A power failure loses no data of a topic that syncs every record, as all do by default.

use std::collections::{BTreeMap, BTreeSet};

use metadata::{ClusterImage, Partition, Uuid};

use crate::history::{ClientOperation, FLUSH_AT_MIN_ISR, FaultKind, History};
use crate::judge::{LogId, min_isr, now};
use crate::kernel::{SECOND, Time};

/// How long after the first failure the other replicas must have flushed.
const SAFE_GAP: Time = SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// The process exited without losing any written data.
    Crash,
    /// The replica has its records, but may be unable to read some of them.
    Unreadable,
    /// A power failure, in which the broker lost its unsynced data.
    Power,
    Disk,
}

struct LossEvent {
    broker: i32,
    loss: LossKind,
    at: Time,
    /// The broker's incarnation id at the time of the failure. A registration with a different id
    /// shows that the broker has restarted.
    incarnation: Option<Uuid>,
}

/// The failures of each partition's replicas since its ISR was last full.
#[derive(Default)]
pub struct LossTracker(BTreeMap<LogId, Vec<LossEvent>>);

impl LossTracker {
    /// Records a replica failure of kind `loss` for every partition on `broker`, which is stopping.
    pub fn record(&mut self, image: &ClusterImage, broker: i32, loss: LossKind) {
        // A broker with a damaged file may keep running.
        let incarnation = image.brokers.get(&broker).map(|it| it.incarnation);
        let incarnation = incarnation.filter(|_| loss != LossKind::Unreadable);
        for partition in image.partitions_on(broker) {
            if let Some(topic) = image.topics.get(&partition.id.topic) {
                let event = LossEvent { broker, loss, at: now(), incarnation };
                self.0.entry((topic.id, partition.id.partition)).or_default().push(event);
            }
        }
    }

    /// Whether the replica on `broker` has at most crashed since its ISR was last full. With
    /// `is_synced`, a power failure counts as a crash.
    pub fn has_lost_nothing(&self, log: LogId, broker: i32, is_synced: bool) -> bool {
        let is_harmless = |loss| loss == LossKind::Crash || loss == LossKind::Power && is_synced;
        let mut events = self.0.get(&log).into_iter().flatten();
        events.all(|it| it.broker != broker || is_harmless(it.loss))
    }

    /// Stops tracking partitions that have recovered, and returns those that have lost more data
    /// than the durability guarantee covers. `unreadable` lists the brokers whose replica of a
    /// partition is corrupt or in a missing directory.
    pub fn find_excessive_losses(
        &mut self,
        history: &History,
        image: &ClusterImage,
        ever_in_sync: impl Fn(LogId) -> BTreeSet<i32>,
        unreadable: impl Fn(LogId) -> Vec<i32>,
    ) -> Vec<LogId> {
        let mut exposed = Vec::new();
        self.0.retain(|id, events| {
            let partition = image.topic_names.get(&id.0).and_then(|it| image.partition(it, id.1));
            let Some(partition) = partition else { return false };
            let is_back = |event: &LossEvent| {
                event.incarnation.is_none()
                    || image.brokers.get(&event.broker).map(|it| it.incarnation)
                        != event.incarnation
            };
            for broker in unreadable(*id).into_iter().filter(|it| partition.replicas.contains(it)) {
                if !events.iter().any(|it| (it.broker, it.loss) == (broker, LossKind::Unreadable)) {
                    events.push(LossEvent {
                        broker,
                        loss: LossKind::Unreadable,
                        at: now(),
                        incarnation: None,
                    });
                }
            }
            if exceeds_failure_model(history, image, partition, events)
                || have_all_lost_their_disks(&ever_in_sync(*id), events)
            {
                exposed.push(*id);
            }
            let is_complete =
                partition.leader.is_some() && partition.isr.len() == partition.replicas.len();
            !(is_complete && events.iter().all(is_back))
        });
        exposed
    }
}

/// A partition that is created while brokers are down starts with a smaller ISR, so that fewer than
/// `min.insync.replicas` disks may be all that it has.
fn have_all_lost_their_disks(brokers: &BTreeSet<i32>, events: &[LossEvent]) -> bool {
    let has_lost_disk =
        |id: &i32| events.iter().any(|it| (it.broker, it.loss) == (*id, LossKind::Disk));
    !brokers.is_empty() && brokers.iter().all(has_lost_disk)
}

/// Whether brokers sync once a replica has failed, and nothing in the history delays that.
fn syncs_after_first_failure(history: &History) -> bool {
    history.setting(FLUSH_AT_MIN_ISR) == Some("true")
        && !history.operations().any(|it| matches!(it, ClientOperation::Move { .. }))
        && history.faults.iter().all(|it| {
            matches!(it.what, FaultKind::PowerCut(_) | FaultKind::Kill(_) | FaultKind::Settle)
        })
}

fn exceeds_failure_model(
    history: &History,
    image: &ClusterImage,
    partition: &Partition,
    events: &[LossEvent],
) -> bool {
    let topic = &partition.id.topic;
    let has_crashed =
        |broker| events.iter().any(|it| (it.broker, it.loss) == (broker, LossKind::Crash));
    let is_last_after_move = |broker| {
        *partition.replicas == [broker]
            && history.topic(topic).is_some_and(|it| history.replication_factor(it) > 1)
    };
    let min_isr = min_isr(history, image, partition);
    // Whether the controller compares replica logs before an election. If not, it cannot tell a
    // crashed broker from one that has lost data.
    let compares_logs = history.setting("janus.unclean.recovery.timeout.ms") != Some("0")
        && !history.allows_unclean_election(topic);
    let had_time_to_sync = |broker| {
        let failed_at = events.iter().find(|it| it.broker == broker).map(|it| it.at);
        compares_logs
            && partition.replicas.len() == min_isr + 1
            && syncs_after_first_failure(history)
            && failed_at >= events.first().map(|it| it.at + SAFE_GAP)
    };
    let loses_records = |event: &LossEvent| match event.loss {
        LossKind::Crash => false,
        // Recovery truncates a corrupt last batch, and this topic then elects without a comparison.
        // Or a reassignment has removed every replica from which the batch could be repaired.
        LossKind::Unreadable => {
            has_crashed(event.broker)
                && (history.allows_unclean_election(topic) || is_last_after_move(event.broker))
        }
        LossKind::Power => !history.syncs_every_record(topic) && !had_time_to_sync(event.broker),
        LossKind::Disk => true,
    };
    if !events.iter().any(loses_records) {
        return false;
    }
    let counts = |event: &&LossEvent| {
        loses_records(event) || event.loss == LossKind::Unreadable || !compares_logs
    };
    let brokers: BTreeSet<i32> = events.iter().filter(counts).map(|it| it.broker).collect();

    let moving = partition.adding_replicas.len().max(partition.removing_replicas.len());
    brokers.len() >= min_isr.min(partition.replicas.len() - moving)
}

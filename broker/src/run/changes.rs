//! Reports the leader and ISR changes of a metadata update to the flight recorder.

use metadata::{ClusterImage, Partition, Record};
use recorder::{Event, LeaderState, MetadataPosition, record};

use crate::broker::Broker;
use crate::clock::monotonic_ms;

/// The maximum number of partitions per metadata update that get their own flight recorder events.
/// With up to four events each, this many fit into the recorder's ring buffer.
const PARTITIONS_MAX: usize = 256;

/// Writes the leader and ISR changes of a metadata update to the flight recorder, before the update
/// is applied. Returns the event to write after applying it, or `None` if the update changes no
/// partition.
pub(super) fn record_leader_and_isr_changes(
    broker: &Broker,
    known: &ClusterImage,
    records: &[Record],
    position: MetadataPosition,
) -> Option<Event> {
    let (mut partitions, mut leading, mut traced) = (0, 0, 0);
    for record in records {
        if let Record::Broker(after) = record {
            record_own_fencing(broker, known, after);
            record_fenced_peer(broker, known, after);
        }
        let Record::Partition(after) = record else { continue };
        partitions += 1;
        if after.leader == Some(broker.options.id) {
            leading += 1;
            if traced < PARTITIONS_MAX
                && record_partition_change(broker, known, after, position).is_some()
            {
                traced += 1;
            }
        }
    }
    let omitted = leading - traced;
    (partitions > 0).then_some(Event::MetadataApplied { position, partitions, leading, omitted })
}

fn record_own_fencing(broker: &Broker, known: &ClusterImage, after: &metadata::Broker) {
    let was_fenced = known.brokers.get(&after.id).map(|it| it.fenced);
    if after.id == broker.options.id && was_fenced != Some(after.fenced) {
        record(Event::FencingLearned { is_fenced: after.fenced });
    }
}

/// Under load, a broker's last fetch shows when it failed more exactly than its last heartbeat.
fn record_fenced_peer(broker: &Broker, known: &ClusterImage, after: &metadata::Broker) {
    let is_new = after.fenced && known.brokers.get(&after.id).is_some_and(|it| !it.fenced);
    if let Some(fetched_ms) = broker.contacts.last_fetch_ms(after.id).filter(|_| is_new) {
        let silent_ms = (monotonic_ms() - fetched_ms).max(0).unsigned_abs();
        record(Event::PeerFenced { broker: after.id, silent_ms });
    }
}

/// Writes one partition's leader or ISR change to the flight recorder. Skips partitions whose log
/// has always been empty, so that many unused partitions do not crowd out the active ones.
fn record_partition_change(
    broker: &Broker,
    known: &ClusterImage,
    after: &Partition,
    position: MetadataPosition,
) -> Option<()> {
    let topic = known.topics.get(&after.id.topic)?;
    let replica = broker.replicas.find(topic.id, after.id.partition).ok()?;
    replica.offsets().ok().filter(|it| it.log_end_offset > 0)?;
    let min_isr = replica.min_isr().of(after);
    let [before, after] = [known.partitions.get(&after.id)?, after].map(|it| LeaderState {
        leader: it.leader,
        leader_epoch: it.leader_epoch,
        isr: it.isr.to_vec(),
    });
    if before.leader != after.leader || before.isr != after.isr {
        let may_unblock = after.may_unblock_produce(&before, min_isr);
        let partition = replica.flight_recorder_id();
        record(Event::PartitionChanged { partition, position, before, after, min_isr });
        if may_unblock {
            replica.begin_first_commit_trace();
        }
    }
    Some(())
}

//! Checks that a partition has a leader whenever its running replicas suffice, while faults last.

use std::collections::BTreeSet;

use metadata::{BrokerId, ClusterImage, Partition};

use super::{ELECTION_MAX, FaultInjector, RECONNECT_MAX, SILENCE_MAX, node_of};
use crate::cluster::{Cluster, id_of};
use crate::history::{FaultKind, Machine};
use crate::judge::{CheckerEvidence, now};
use crate::kernel::{MILLISECOND, SECOND, Time};

/// How long a broker may take to repeat the report of its logs.
const REPORT_MAX: Time = 2_500 * MILLISECOND;
/// The default of `janus.unclean.recovery.timeout.ms`.
const RECOVERY_TIMEOUT: Time = 15 * SECOND;

#[derive(Default)]
pub struct AvailabilityChecker {
    faults: Vec<FaultKind>,
    /// When the active faults last changed.
    since: Time,
}

impl AvailabilityChecker {
    pub fn check(
        &mut self,
        faults: &FaultInjector,
        cluster: &Cluster,
        evidence: &mut CheckerEvidence,
    ) {
        let (active, history) = (faults.active_faults(), &faults.storage.history);
        if active != self.faults {
            (self.faults, self.since) = (active, now());
        }
        let timeout = history.setting("janus.unclean.recovery.timeout.ms");
        let timeout = timeout
            .and_then(|it| it.parse().ok())
            .map_or(RECOVERY_TIMEOUT, |it: Time| it * MILLISECOND);
        let since = self.since.max(cluster.metadata.switched_at());
        let limit = ELECTION_MAX + RECONNECT_MAX + SILENCE_MAX + timeout + REPORT_MAX;
        // Only a history with overlapping faults counts the losses of each replica.
        if now() < since + limit || !history.overlap || evidence.store_tampered {
            return;
        }
        let (Some(absent), image) = (self.absent_brokers(cluster), cluster.metadata.image()) else {
            return;
        };
        for partition in image.leaderless.iter().filter_map(|id| image.partitions.get(id)) {
            let complete = complete_replicas(faults, &image, partition, evidence)
                .find(|it| !absent.contains(it));
            if let Some(broker) = complete {
                let what = format!(
                    "{} has no leader while brokers {absent:?} are absent, although broker {broker} \
                     has every committed record",
                    partition.id
                );
                return evidence.report_violation("unavailable", &partition.id.topic, what);
            }
        }
    }

    /// The brokers that the faults keep out. `None` if a fault may also hinder the other servers.
    fn absent_brokers(&self, cluster: &Cluster) -> Option<BTreeSet<BrokerId>> {
        let broker_of = |fault: &FaultKind| match fault {
            FaultKind::Kill(it @ Machine::Broker(_))
            | FaultKind::PowerCut(it @ Machine::Broker(_))
            | FaultKind::Freeze(it @ Machine::Broker(_))
            | FaultKind::StallRecovery(it) => Some(id_of(node_of(*it, &cluster.layout))),
            _ => None,
        };
        self.faults.iter().map(broker_of).collect()
    }
}

/// The replicas that had all committed records, have lost none since, and can know that.
fn complete_replicas(
    faults: &FaultInjector,
    image: &ClusterImage,
    partition: &Partition,
    evidence: &CheckerEvidence,
) -> impl Iterator<Item = BrokerId> {
    let log = image.topics.get(&partition.id.topic).map(|it| (it.id, partition.id.partition));
    let log = log.filter(|it| !evidence.exposure.is_exempt(*it));
    let is_synced = faults.storage.history.syncs_all_topics();
    let is_intact = move |id: &BrokerId| {
        log.is_some_and(|it| faults.storage.losses.has_lost_nothing(it, *id, is_synced))
            && !faults.bad_disks.contains(id)
    };
    partition.isr.iter().copied().chain(partition.former_isr()).filter(is_intact)
}

//! Which group member owns which partition. No partition may have two owners in one group.

use std::collections::{BTreeMap, BTreeSet};

use super::transactions::LogId;
use super::{CheckerEvidence, now};
use crate::kernel::Time;

#[derive(Default)]
pub struct PartitionOwnership {
    /// Each member's partitions and its earliest possible eviction time, by client number.
    members: BTreeMap<u32, (BTreeSet<LogId>, Time)>,
    /// When a member last started or stopped.
    pub changed: Time,
}

impl PartitionOwnership {
    pub fn owner(&self, partition: LogId) -> Option<u32> {
        let mut members = self.members.iter();
        members
            .find(|(_, (owned, until))| owned.contains(&partition) && now() < *until)
            .map(|(client, _)| *client)
    }
}

impl CheckerEvidence {
    pub fn ownership_entry(&mut self, group: &str) -> &mut PartitionOwnership {
        self.groups.entry(group.to_owned()).or_default()
    }

    /// Records that group member `client` owns exactly `partitions`, until time `until` at the
    /// latest.
    pub fn record_ownership(
        &mut self,
        group: &str,
        client: u32,
        partitions: BTreeSet<LogId>,
        until: Time,
    ) {
        // Clear the recorded partition owners after data loss, because the group coordinator may
        // have loaded a stale or recreated `__consumer_offsets`.
        if self.is_recovering_from_loss() {
            return self.ownership_entry(group).members.clear();
        }
        let ownership = self.ownership_entry(group);
        ownership.members.remove(&client);
        let conflict = partitions.iter().find_map(|it| Some((it.1, ownership.owner(*it)?)));
        ownership.members.insert(client, (partitions, until));
        if let Some((partition, owner)) = conflict {
            let what = format!(
                "group {group} assigned partition {partition} to client {client} while client {owner} owns it"
            );
            self.report_violation("owners", format!("group {group}"), what);
        }
    }
}

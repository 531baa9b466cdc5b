//! Sets and removes the replication throttles of a reassignment, with the keys of
//! `kafka-reassign-partitions`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

use anyhow::Result;

use crate::placement::Placement;
use crate::{Change, Client, ClientError, PartitionName, Resource};

const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const LEADERS: &str = "leader.replication.throttled.replicas";
const FOLLOWERS: &str = "follower.replication.throttled.replicas";

impl Client {
    /// Sets replication throttles for these reassignments on every running broker.
    pub(crate) async fn throttle(&mut self, moves: &[Placement], bytes_per_s: u64) -> Result<()> {
        let topics = BTreeSet::from_iter(moves.iter().map(|it| it.topic.clone()));
        let layout = self.fetch_replica_layout(Some(&Vec::from_iter(topics))).await?;
        let current: BTreeMap<PartitionName, &Placement> =
            layout.partitions.iter().map(|it| (it.name(), it)).collect();
        let mut entries: BTreeMap<&str, [BTreeSet<String>; 2]> = BTreeMap::new();
        let mut brokers = BTreeSet::new();
        for it in moves {
            let Some(current) = current.get(&it.name()) else { continue };
            let (leaving, adding) = (layout.leaving.get(&it.name()), layout.adding.get(&it.name()));
            let [leaders, followers] = entries.entry(&it.topic).or_default();
            for id in
                current.replicas.iter().chain(&it.replicas).chain(leaving.into_iter().flatten())
            {
                let is_new = !current.replicas.contains(id)
                    && !leaving.is_some_and(|it| it.contains(id))
                    || adding.is_some_and(|it| it.contains(id));
                let entry = format!("{}:{id}", it.partition);
                followers.extend(is_new.then(|| entry.clone()));
                leaders.insert(entry);
                brokers.insert(*id);
            }
        }
        let rates = RATES.map(|key| Change::Set(key.into(), bytes_per_s.to_string()));
        for id in brokers.into_iter().filter(|id| !layout.brokers.is_down(*id)) {
            self.alter_rates(id, &rates).await?;
        }
        for (topic, added) in entries {
            self.edit_throttled_replicas(topic, |side, list| {
                list.extend(added[side].iter().cloned())
            })
            .await?;
        }
        Ok(())
    }

    /// Removes partitions from the lists of throttled replicas. Returns whether any was listed.
    pub(crate) async fn unthrottle(&mut self, partitions: &[PartitionName]) -> Result<bool> {
        let mut prefixes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (topic, partition) in partitions {
            prefixes.entry(topic).or_default().push(format!("{partition}:"));
        }
        let mut was_listed = false;
        for (topic, prefixes) in prefixes {
            let is_other = |entry: &String| !prefixes.iter().any(|it| entry.starts_with(it));
            was_listed |=
                self.edit_throttled_replicas(topic, |_, list| list.retain(is_other)).await?;
        }
        Ok(was_listed)
    }

    /// Removes the throttle rates from all running brokers, unless a reassignment is in progress.
    pub(crate) async fn remove_throttle_rates_if_idle(&mut self) -> Result<()> {
        if self.reassignments(None).await?.next().is_some() {
            return Ok(());
        }
        self.metadata(Some(&[])).await?;
        for id in self.broker_ids().collect::<Vec<_>>() {
            self.alter_rates(id, &RATES.map(|it| Change::Unset(it.into()))).await?;
        }
        Ok(())
    }

    /// Changes a broker's throttle rates. Skips a stopped broker that is still in the metadata.
    async fn alter_rates(&mut self, broker: i32, changes: &[Change]) -> Result<()> {
        let Err(error) = self.alter_configs(&Resource::broker(broker), changes).await else {
            return Ok(());
        };
        match error.downcast_ref() {
            Some(ClientError::Unreachable { source, .. })
                if source.kind() == ErrorKind::ConnectionRefused =>
            {
                Ok(())
            }
            _ => Err(error),
        }
    }

    /// Edits a topic's lists of throttled replicas, except those set to `*`. `edit` receives 0 for
    /// the leader list and 1 for the follower list. Returns whether either changed.
    async fn edit_throttled_replicas(
        &mut self,
        topic: &str,
        edit: impl Fn(usize, &mut BTreeSet<String>),
    ) -> Result<bool> {
        let resource = Resource::topic(topic);
        let configs = self.describe_configs(&resource).await?;
        let mut changes = Vec::new();
        for (side, key) in [LEADERS, FOLLOWERS].into_iter().enumerate() {
            let value =
                configs.iter().find(|it| &*it.name == key).and_then(|it| it.value.as_deref());
            let entries = value.unwrap_or_default().split(',').map(str::trim);
            let before: BTreeSet<String> =
                entries.filter(|it| !it.is_empty()).map(Into::into).collect();
            let mut after = before.clone();
            edit(side, &mut after);
            if after != before && !before.contains("*") {
                changes.push(match after.is_empty() {
                    true => Change::Unset(key.into()),
                    false => Change::Set(key.into(), Vec::from_iter(after).join(",")),
                });
            }
        }
        if !changes.is_empty() {
            self.alter_configs(&resource, &changes).await?;
        }
        Ok(!changes.is_empty())
    }
}

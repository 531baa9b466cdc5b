//! Sets and removes the replication throttles of a reassignment. `planner::throttles` decides which
//! keys change.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

use anyhow::Result;

use crate::placement::Placement;
use crate::placement::throttles::{self, Changes, Entry, Ownership, Values};
use crate::{Change, Client, ClientError, PartitionName, Resource};

/// The `ConfigSource` of a topic's own value, and of a broker's own dynamic value.
const OWN_SOURCES: [i8; 2] = [1, 2];

impl Client {
    pub(crate) fn throttle_ownership(&self) -> Ownership {
        if self.is_janus() { Ownership::Recorded } else { Ownership::Assumed }
    }

    /// Sets replication throttles for these reassignments on every running broker.
    pub(crate) async fn throttle(
        &mut self,
        moves: &[Placement],
        bytes_per_s: u64,
        ownership: Ownership,
    ) -> Result<()> {
        let topics = Vec::from_iter(BTreeSet::from_iter(moves.iter().map(|it| it.topic.clone())));
        let (layout, _) = self.fetch_layout_of_existing(Some(&topics)).await?;
        let mut entries: BTreeMap<&str, [BTreeSet<Entry>; 2]> = BTreeMap::new();
        let mut brokers = BTreeSet::new();
        for it in moves {
            let Some(index) = layout.index_of(&it.topic, it.partition) else { continue };
            let current = &layout.partitions[index].replicas;
            let (leaving, adding) = (layout.leaving.get(&it.name()), layout.adding.get(&it.name()));
            let [leaders, followers] = entries.entry(&it.topic).or_default();
            for id in current.iter().chain(&it.replicas).chain(leaving.into_iter().flatten()) {
                let is_new = !current.contains(id) && !leaving.is_some_and(|it| it.contains(id))
                    || adding.is_some_and(|it| it.contains_key(id));
                followers.extend(is_new.then_some((it.partition, *id)));
                leaders.insert((it.partition, *id));
                brokers.insert(*id);
            }
        }
        // Add the entries first, because the controller removes rates that no entry uses.
        for (topic, new) in entries {
            self.edit_topic(topic, |it| throttles::add_entries(it, &new, ownership)).await?;
        }
        for id in brokers.into_iter().filter(|id| !layout.brokers.is_down(*id)) {
            self.edit_rates(id, |it| throttles::set_rates(it, bytes_per_s, ownership)).await?;
        }
        Ok(())
    }

    /// Removes Janus's throttles of these partitions. Returns whether they had any.
    pub(crate) async fn unthrottle(
        &mut self,
        partitions: &[PartitionName],
        ownership: Ownership,
    ) -> Result<bool> {
        let mut by_topic: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        for (topic, partition) in partitions {
            by_topic.entry(topic).or_default().insert(*partition);
        }
        let mut was_listed = false;
        for (topic, ended) in by_topic {
            let has_ended = |it| ended.contains(&it);
            let remove = |it: &Values| throttles::remove_entries(it, has_ended, ownership);
            was_listed |= self.edit_topic(topic, remove).await?;
        }
        Ok(was_listed)
    }

    /// Removes Janus's rates from all running brokers, unless a reassignment is in progress.
    pub(crate) async fn restore_rates_if_idle(&mut self, ownership: Ownership) -> Result<()> {
        if self.reassignments(None).await?.next().is_some() {
            return Ok(());
        }
        self.metadata(Some(&[])).await?;
        for id in self.broker_ids().collect::<Vec<_>>() {
            self.edit_rates(id, |it| throttles::restore_rates(it, ownership)).await?;
        }
        Ok(())
    }

    /// Changes a broker's throttle rates. Skips a broker that has stopped.
    async fn edit_rates(&mut self, broker: i32, edit: impl Fn(&Values) -> Changes) -> Result<()> {
        let mut wait = self.wait_policy.start();
        while self.broker_ids().any(|id| id == broker) {
            let Err(error) = self.edit_own_configs(&Resource::broker(broker), &edit).await else {
                break;
            };
            if let Some(ClientError::Unreachable { source, .. }) = error.downcast_ref()
                && source.kind() == ErrorKind::ConnectionRefused
            {
                break;
            }
            self.back_off_if_retriable(&mut wait, error).await?;
        }
        Ok(())
    }

    /// Changes a topic's throttled replicas. Skips a topic that has been deleted.
    async fn edit_topic(&mut self, topic: &str, edit: impl Fn(&Values) -> Changes) -> Result<bool> {
        let edited = self.edit_own_configs(&Resource::topic(topic), edit).await;
        if edited.is_err() {
            self.wait_for_propagation(&[topic.to_owned()]).await;
            let (layout, _) = self.fetch_layout_of_existing(Some(&[topic.to_owned()])).await?;
            if layout.partitions.is_empty() {
                return Ok(false);
            }
        }
        edited
    }

    /// Applies the changes that `edit` derives from a resource's own values. Returns whether there
    /// were any.
    async fn edit_own_configs(
        &mut self,
        resource: &Resource,
        edit: impl Fn(&Values) -> Changes,
    ) -> Result<bool> {
        let configs = self.describe_configs(resource).await?.into_iter();
        let own = configs.filter(|it| OWN_SOURCES.contains(&it.config_source));
        let values = own.filter_map(|it| Some((it.name.to_string(), it.value?.to_string())));
        let changes = edit(&values.collect()).into_iter().map(|(key, value)| match value {
            Some(value) => Change::Set(key.into(), value),
            None => Change::Unset(key.into()),
        });
        let changes = Vec::from_iter(changes);
        if !changes.is_empty() {
            self.alter_configs(resource, &changes).await?;
        }
        Ok(!changes.is_empty())
    }
}

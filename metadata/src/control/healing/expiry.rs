//! Removes the dynamic configs that a tool set for the time of its work, and left behind: the pause
//! of a rolling restart, and the throttles of moves that have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use planner::throttles::{self, ADDED_ENTRIES, Changes, LISTS, Ownership, REPLACED_RATES, Values};

use super::PAUSE;
use super::options::cluster_wide;
use crate::control::{AlterConfigs, ConfigOperation};
use crate::{ClusterImage, Command, ConfigResource, TopicPartition};

/// How long a throttle may exist without its move, because a tool sets the throttle first.
const THROTTLE_GRACE: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub struct ConfigExpiry {
    /// The configs as of the last step.
    configs: OrdMap<ConfigResource, Arc<Values>>,
    /// Those of `configs` in which Janus has recorded a throttle.
    throttled: BTreeMap<ConfigResource, Arc<Values>>,
    /// The value of [`PAUSE`], and since when it has been set.
    pause: Option<(u64, Duration)>,
    /// Since when each partition has had Janus's throttles, but no move.
    unused_entries: BTreeMap<TopicPartition, Duration>,
    /// Since when brokers have had Janus's rates, but no partition its throttles.
    unused_rates_since: Option<Duration>,
}

impl ConfigExpiry {
    /// Returns the commands that remove what has expired. The caller must run them against `image`.
    pub fn step(&mut self, image: &ClusterImage, now: Duration) -> Vec<Command> {
        let mut commands = Vec::from_iter(self.end_pause(image, now));
        self.track_throttled(image);
        let before = std::mem::take(&mut self.unused_entries);
        let (mut has_entries, mut with_rates) = (false, Vec::new());
        for (resource, values) in &self.throttled {
            if values.contains_key(REPLACED_RATES) {
                with_rates.push((resource, values));
            }
            let ConfigResource::Topic(topic) = resource else { continue };
            let mut expired = BTreeSet::new();
            for (partition, _) in throttles::entries(values, ADDED_ENTRIES) {
                has_entries = true;
                let id = TopicPartition::new(topic.clone(), partition);
                if !is_moving(image, &id) {
                    let since = before.get(&id).copied().unwrap_or(now);
                    expired.extend((now - since >= THROTTLE_GRACE).then_some(partition));
                    self.unused_entries.insert(id, since);
                }
            }
            if !expired.is_empty() {
                let has_ended = |it| expired.contains(&it);
                let changes = throttles::remove_entries(values, has_ended, Ownership::Recorded);
                commands.extend(alter_configs(resource.clone(), changes));
            }
        }
        // A list that is `*` gets no entries, so a move may use the rates without any.
        let is_used = |id| image.partitions_on(id).any(|it| it.is_reassigning());
        let has_wildcard = || {
            let mut lists = image.configs.values().flat_map(|it| LISTS.map(|key| it.get(key)));
            lists.any(|it| it.is_some_and(|it| it == "*"))
        };
        if has_entries
            || with_rates.is_empty()
            || has_wildcard() && image.brokers.keys().copied().any(is_used)
        {
            self.unused_rates_since = None;
        } else if now - *self.unused_rates_since.get_or_insert(now) >= THROTTLE_GRACE {
            commands.extend(with_rates.into_iter().filter_map(|(resource, values)| {
                let changes = throttles::restore_rates(values, Ownership::Recorded);
                alter_configs(resource.clone(), changes)
            }));
        }
        commands
    }

    /// Reads only the configs that have changed, because this runs on the controller's event loop.
    fn track_throttled(&mut self, image: &ClusterImage) {
        for change in self.configs.diff(&image.configs) {
            match change {
                DiffItem::Add(resource, values)
                | DiffItem::Update { new: (resource, values), .. }
                    if values.contains_key(ADDED_ENTRIES)
                        || values.contains_key(REPLACED_RATES) =>
                {
                    self.throttled.insert(resource.clone(), values.clone())
                }
                DiffItem::Add(resource, _)
                | DiffItem::Update { new: (resource, _), .. }
                | DiffItem::Remove(resource, _) => self.throttled.remove(resource),
            };
        }
        self.configs = image.configs.clone();
    }

    fn end_pause(&mut self, image: &ClusterImage, now: Duration) -> Option<Command> {
        let known = self.pause.take();
        let pause_ms = cluster_wide(image, PAUSE)?;
        let since = known.filter(|it| it.0 == pause_ms).map_or(now, |it| it.1);
        self.pause = Some((pause_ms, since));
        if now - since < Duration::from_millis(pause_ms) {
            return None;
        }
        alter_configs(ConfigResource::BrokerDefault, vec![(PAUSE, None)])
    }
}

fn is_moving(image: &ClusterImage, id: &TopicPartition) -> bool {
    image.partitions.get(id).is_some_and(|it| it.is_reassigning())
}

/// The topics that list a throttled replica of a partition that is not moving, and that
/// [`ConfigExpiry`] will not clean up because Janus did not add the entry.
pub fn leftover_throttles(image: &ClusterImage) -> impl Iterator<Item = &Arc<str>> {
    image.configs.iter().filter_map(|(resource, values)| {
        let ConfigResource::Topic(topic) = resource else { return None };
        let own = BTreeSet::from_iter(throttles::entries(values, ADDED_ENTRIES));
        let mut listed = LISTS.iter().flat_map(|key| throttles::entries(values, key));
        let is_left = |entry: throttles::Entry| {
            !own.contains(&entry) && !is_moving(image, &TopicPartition::new(topic.clone(), entry.0))
        };
        listed.any(is_left).then_some(topic)
    })
}

pub(super) fn alter_configs(resource: ConfigResource, changes: Changes) -> Option<Command> {
    let operations = Vec::from_iter(changes.into_iter().map(|(key, value)| {
        (key.to_owned(), value.map_or(ConfigOperation::Delete, ConfigOperation::Set))
    }));
    (!operations.is_empty()).then_some(Command::AlterConfigs(AlterConfigs {
        resource,
        replace: false,
        operations,
        validate_only: false,
    }))
}

//! The cluster's defaults for retention and cleanup, which every broker applies in place of its own.
//!
//! Brokers report their files' values in heartbeats, and the controller stores them with the result
//! under [`DELETION_DEFAULTS`]. While no file sets one, nothing is stored.
//!
//! - Only values that someone has set count, and the one that keeps most applies.
//! - If cleanup policies differ, the previous one stays. Without one, nothing is cleaned.
//! - Once topics exist, the first value of a key must be in every file to keep less than the built-in
//!   default, on which the other brokers have run. A later value must be in two files for that.
//! - The value of a removed broker counts until every file has the key.
//!
//! A dynamic default overrides the result. Dynamic values of single brokers are combined in the same
//! way, but by each broker, because they are in the metadata.

use std::collections::{BTreeMap, BTreeSet};

use config::deletion::{self, CLEANUP_POLICY, KEYS, NO_CLEANUP, Values, built_in, keeping_most};
use config::{DynamicSettings, Settings};
use mutants::Mutant;
use serde::{Deserialize, Serialize};
use util::words;

use crate::{BrokerId, ClusterImage, Config, ConfigResource, Record};

/// The cluster-wide key that stores the values, as JSON. Clients do not see it.
pub const DELETION_DEFAULTS: &str = "janus.deletion.defaults";

/// What each broker's file sets.
pub type Files = BTreeMap<BrokerId, Values>;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Published {
    /// Without the brokers that set nothing.
    files: Files,
    /// The values that are in force because removed brokers had set them.
    inherited: Values,
    /// The keys that are not here have their built-in values.
    values: Values,
}

impl Published {
    fn read(image: &ClusterImage) -> Option<Self> {
        let text = image.configs.get(&ConfigResource::BrokerDefault)?.get(DELETION_DEFAULTS)?;
        serde_json::from_str(text).ok()
    }

    fn value(&self, key: &'static str) -> String {
        self.values.get(key).cloned().unwrap_or_else(|| built_in(key))
    }

    /// The value for a broker whose file sets `own`. Until the controller has counted that, the
    /// broker deletes only what both values delete.
    fn value_for(&self, key: &'static str, broker: BrokerId, own: Option<&String>) -> String {
        let value = self.value(key);
        if self.files.get(&broker).and_then(|it| it.get(key)) == own {
            return value;
        }
        let own = own.cloned().unwrap_or_else(|| built_in(key));
        keeping_most(key, [&*value, &*own]).unwrap_or(NO_CLEANUP).to_owned()
    }
}

fn values_of<'a>(files: &'a Files, key: &str) -> BTreeMap<BrokerId, &'a str> {
    files.iter().filter_map(|(id, values)| Some((*id, &**values.get(key)?))).collect()
}

/// The value of `key` that removed brokers leave behind once the brokers' files are `files`.
fn inherit(image: &ClusterImage, key: &str, before: &Published, files: &Files) -> Option<String> {
    let (old, new) = (values_of(&before.files, key), values_of(files, key));
    let is_of_removed = |value: &&String| {
        old.iter().any(|(id, it)| *it == *value && !image.brokers.contains_key(id))
    };
    let value = before.values.get(key).filter(is_of_removed).or(before.inherited.get(key))?;
    // If the files had the value too, a user can change it there.
    let is_in_a_file =
        before.inherited.get(key) != Some(value) && new.values().any(|it| it == value);
    (new.len() < image.brokers.len() && !is_in_a_file).then(|| value.clone())
}

/// The cluster's value of `key`, for the files and the inherited values of `after`.
fn choose(
    image: &ClusterImage,
    key: &'static str,
    before: &Published,
    after: &Published,
) -> Option<String> {
    let (set, default) = (values_of(&after.files, key), built_in(key));
    let candidates = set.values().copied().chain(after.inherited.get(key).map(String::as_str));
    candidates.clone().next()?;
    let most = keeping_most(key, candidates);
    // Without topics nothing can be lost, so the order in which brokers start does not matter.
    if image.topics.is_empty() {
        return Some(most.unwrap_or(NO_CLEANUP).to_owned());
    }
    let previous = before.values.get(key).map(String::as_str).filter(|it| *it != NO_CLEANUP);
    let files_needed = if previous.is_some() { 2 } else { usize::MAX };
    let chosen = match most {
        Some(value) if set.len() >= files_needed.min(image.brokers.len()) => value,
        Some(value) if keeping_most(key, [&*default, value]) == Some(value) => value,
        Some(value) if key != CLEANUP_POLICY => {
            let least = std::cmp::min_by_key(previous?, &*default, |it| deletion::rank(key, it));
            keeping_most(key, [value, least])?
        }
        _ => previous.unwrap_or(NO_CLEANUP),
    };
    Some(chosen.to_owned())
}

/// The record that counts the `reported` files and forgets those of removed brokers, if that
/// changes anything.
pub fn publish(image: &ClusterImage, reported: &Files) -> Option<Record> {
    let before = Published::read(image).unwrap_or_default();
    let mut files = before.files.clone();
    files.extend(reported.clone());
    files.retain(|id, values| !values.is_empty() && image.brokers.contains_key(id));
    if files.is_empty() && before == Published::default() {
        return None;
    }
    let for_each_key = |value: &dyn Fn(&'static str) -> Option<String>| {
        Values::from_iter(KEYS.into_iter().filter_map(|key| Some((key.into(), value(key)?))))
    };
    let inherited = for_each_key(&|key| inherit(image, key, &before, &files));
    let mut after = Published { files, inherited, values: Values::new() };
    after.values = for_each_key(&|key| choose(image, key, &before, &after));
    if after == before {
        return None;
    }
    let resource = ConfigResource::BrokerDefault;
    let mut values = image.config_values(&resource);
    values.remove(DELETION_DEFAULTS);
    if after != Published::default() {
        let text = serde_json::to_string(&after).expect("plain data is valid JSON");
        values.insert(DELETION_DEFAULTS.to_owned(), text);
    }
    Some(Record::Config(Config { resource, values }))
}

fn dynamic_deletion_values(image: &ClusterImage, resource: &ConfigResource) -> Values {
    let normalize = |values: &BTreeMap<String, String>| {
        deletion::normalize(|key| values.get(key).filter(|_| KEYS.contains(&key)).map(|it| &**it))
    };
    image.configs.get(resource).map(|it| normalize(it)).unwrap_or_default()
}

/// The dynamic values of each registered broker.
fn per_broker_values(image: &ClusterImage) -> Files {
    let of = |id: &BrokerId| (*id, dynamic_deletion_values(image, &ConfigResource::Broker(*id)));
    image.brokers.keys().map(of).collect()
}

/// Whether a broker that joins can change the values, because others have dynamic ones.
pub fn depend_on_brokers(image: &ClusterImage) -> bool {
    !per_broker_values(image).values().all(Values::is_empty)
}

/// What applies if the brokers without a dynamic value of their own have `base`. If nobody has set
/// that, it counts only against a single broker.
fn with_per_broker_values<'a>(
    key: &str,
    (base, is_set): (&'a str, bool),
    per_broker: &'a Files,
) -> &'a str {
    let values = values_of(per_broker, key);
    let counts_base =
        values.len() < per_broker.len() && (is_set || values.len() < 2) || values.is_empty();
    keeping_most(key, values.into_values().chain(counts_base.then_some(base))).unwrap_or(NO_CLEANUP)
}

/// The cluster's value of a limit that is not dynamic. `None` if the broker's own one applies.
pub fn static_limit(image: &ClusterImage, key: &'static str) -> Option<i64> {
    Published::read(image)?.value(key).parse().ok()
}

/// The settings that broker `me` applies: those of its file, the dynamic ones, and the cluster's.
pub fn broker_settings(file: &Settings, image: &ClusterImage, me: BrokerId) -> DynamicSettings {
    let defaults = image.config_values(&ConfigResource::BrokerDefault);
    let mut own = image.config_values(&ConfigResource::Broker(me));
    // All leaders must apply the value that the controller publishes, which counts this one.
    own.remove("min.insync.replicas");
    let (published, per_broker) = (Published::read(image), per_broker_values(image));
    if published.is_none() && per_broker.values().all(Values::is_empty)
        || mutants::active(Mutant::KeepOwnDefaults)
    {
        return file.with_dynamic(&defaults, &own);
    }
    let cluster_wide = dynamic_deletion_values(image, &ConfigResource::BrokerDefault);
    let (in_file, mut settings) = (deletion::normalize_settings(file), file.clone());
    for key in KEYS {
        let from_file = in_file.get(key).cloned().unwrap_or_else(|| built_in(key));
        let base = match (cluster_wide.get(key), &published) {
            (Some(value), _) => value.clone(),
            (None, Some(published)) => published.value_for(key, me, in_file.get(key)),
            (None, None) => from_file.clone(),
        };
        if base != from_file && !cluster_wide.contains_key(key) {
            settings.use_cluster_default(key, &base);
        }
        let is_in_files = published.as_ref().map_or(&in_file, |it| &it.values).contains_key(key);
        let is_set = is_in_files || cluster_wide.contains_key(key);
        let value = with_per_broker_values(key, (&base, is_set), &per_broker);
        if value != base || own.contains_key(key) {
            own.insert(key.to_owned(), value.to_owned());
        }
    }
    settings.with_dynamic(&defaults, &own)
}

/// Describes each key for which some broker has another value than the one in force.
pub fn describe_differences(image: &ClusterImage) -> Vec<String> {
    let (published, per_broker) =
        (Published::read(image).unwrap_or_default(), per_broker_values(image));
    let cluster_wide = dynamic_deletion_values(image, &ConfigResource::BrokerDefault);
    let describe = |key: &'static str| {
        let base = cluster_wide.get(key).cloned().unwrap_or_else(|| published.value(key));
        let is_set = published.values.contains_key(key) || cluster_wide.contains_key(key);
        let in_force = with_per_broker_values(key, (&base, is_set), &per_broker);
        let mut brokers: BTreeMap<Option<&String>, Vec<BrokerId>> = BTreeMap::new();
        for (id, dynamic) in &per_broker {
            let in_file = published.files.get(id).and_then(|it| it.get(key));
            let value = dynamic.get(key).or(cluster_wide.get(key)).or(in_file);
            brokers.entry(value).or_default().push(*id);
        }
        let default = built_in(key);
        let values = BTreeSet::from_iter(brokers.keys().map(|it| &**it.unwrap_or(&default)));
        let shown = |value: &str| if value.is_empty() { "empty".into() } else { value.to_owned() };
        let groups = brokers.iter().rev().map(|(value, ids)| {
            format!("{} on {}", value.map_or("unset".into(), |it| shown(it)), words::brokers(ids))
        });
        values.iter().any(|it| *it != in_force).then(|| {
            let groups = Vec::from_iter(groups).join(", and ");
            let is_inherited = published.inherited.get(key).is_some_and(|it| it == in_force);
            let origin = if is_inherited { ", which a removed broker had set" } else { "" };
            format!("{key} is {groups}; the value in force is {}{origin}", shown(in_force))
        })
    };
    KEYS.into_iter().filter_map(describe).collect()
}

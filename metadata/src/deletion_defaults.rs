//! The cluster's defaults for retention and cleanup, which every broker applies in place of its own.
//!
//! Brokers report their files' values in heartbeats, and the controller stores them with the result
//! under [`DELETION_DEFAULTS`]. While no file sets one, nothing is stored.
//!
//! - Only values that someone has set count, and the one that keeps most applies.
//! - If cleanup policies differ, the previous one stays. Without one, nothing is cleaned.
//! - Once topics exist, one of several brokers cannot make the cluster keep less than the built-in
//!   default does. That takes the key in a second file.
//! - A value outlives the last broker that has set it.
//!
//! A dynamic default overrides the result. A dynamic value of one broker counts like any other
//! broker's value.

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
        match own.filter(|own| self.files.get(&broker).and_then(|it| it.get(key)) != Some(own)) {
            Some(own) => keeping_most(key, [&*value, own]).unwrap_or(NO_CLEANUP).to_owned(),
            None => value,
        }
    }
}

fn values_of<'a>(files: &'a Files, key: &str) -> BTreeMap<BrokerId, &'a str> {
    files.iter().filter_map(|(id, values)| Some((*id, &**values.get(key)?))).collect()
}

/// The cluster's value of `key` once the brokers' files are `files`.
fn choose(
    image: &ClusterImage,
    key: &'static str,
    before: &Published,
    files: &Files,
) -> Option<String> {
    let (old, new) = (values_of(&before.files, key), values_of(files, key));
    let previous = before.values.get(key).map(String::as_str);
    if old == new || new.is_empty() && !old.keys().any(|id| image.brokers.contains_key(id)) {
        return previous.map(str::to_owned);
    }
    let first = *new.keys().next()?;
    // Without topics nothing can be lost, so the order in which brokers start does not matter.
    let previous = previous.filter(|_| !image.topics.is_empty());
    let is_alone = new.len() == 1 && image.brokers.len() > 1 && !image.topics.is_empty();
    let (most, default) = (keeping_most(key, new.into_values()), built_in(key));
    let chosen = match most {
        Some(value) if !is_alone => value,
        Some(value) if key != CLEANUP_POLICY => {
            let mut floor = previous.unwrap_or(&default);
            if old.contains_key(&first) {
                floor = std::cmp::min_by_key(floor, &*default, |it| deletion::rank(key, it));
            }
            keeping_most(key, [value, floor])?
        }
        Some(value) if value == default && previous.is_none() => value,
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
    if files == before.files {
        return None;
    }
    let value = |key| Some((String::from(key), choose(image, key, &before, &files)?));
    let after = Published { values: KEYS.into_iter().filter_map(value).collect(), files };
    let resource = ConfigResource::BrokerDefault;
    let mut values = dynamic_values(image, &resource);
    values.remove(DELETION_DEFAULTS);
    if after != Published::default() {
        let text = serde_json::to_string(&after).expect("plain data is valid JSON");
        values.insert(DELETION_DEFAULTS.to_owned(), text);
    }
    Some(Record::Config(Config { resource, values }))
}

fn dynamic_values(image: &ClusterImage, resource: &ConfigResource) -> BTreeMap<String, String> {
    image.configs.get(resource).map(|it| (**it).clone()).unwrap_or_default()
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

/// What applies if the brokers without a dynamic value of their own have `base`.
fn with_per_broker_values<'a>(key: &str, base: &'a str, per_broker: &'a Files) -> &'a str {
    let values = per_broker.values().map(|it| it.get(key).map_or(base, String::as_str));
    keeping_most(key, values).unwrap_or(base)
}

/// The cluster's value of a limit that is not dynamic. `None` if the broker's own one applies.
pub fn static_limit(image: &ClusterImage, key: &'static str) -> Option<i64> {
    Published::read(image)?.value(key).parse().ok()
}

/// The settings that broker `me` applies: those of its file, the dynamic ones, and the cluster's.
pub fn broker_settings(file: &Settings, image: &ClusterImage, me: BrokerId) -> DynamicSettings {
    let defaults = dynamic_values(image, &ConfigResource::BrokerDefault);
    let mut own = dynamic_values(image, &ConfigResource::Broker(me));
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
        let value = with_per_broker_values(key, &base, &per_broker);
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
        let in_force = with_per_broker_values(key, &base, &per_broker);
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
            format!("{key} is {groups}; the value in force is {}", shown(in_force))
        })
    };
    KEYS.into_iter().filter_map(describe).collect()
}

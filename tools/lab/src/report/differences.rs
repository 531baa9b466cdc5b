//! Finds the test conditions, such as the replication factor, that differ between the systems under
//! test. If any differ, they may explain a difference in the results.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::data::SystemReport;

/// A test condition, such as the replication factor, that differs between the compared systems.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionDifference {
    /// The condition's display name, such as `Replication factor`.
    pub condition: String,
    /// The test condition's value for each system, in order. `null` if it is not set or not known.
    pub values: Vec<Option<String>>,
}

pub(super) fn find_differences<'a>(
    systems: impl IntoIterator<Item = &'a SystemReport>,
) -> Vec<ConditionDifference> {
    let all: Vec<BTreeMap<String, String>> = systems.into_iter().map(flatten_conditions).collect();
    let names: BTreeSet<&String> = all.iter().flat_map(BTreeMap::keys).collect();
    let rows = names.into_iter().map(|name| ConditionDifference {
        condition: name.clone(),
        values: all.iter().map(|it| it.get(name).cloned()).collect(),
    });
    rows.filter(|row| row.values.iter().any(|value| *value != row.values[0])).collect()
}

fn flatten_conditions(system: &SystemReport) -> BTreeMap<String, String> {
    let mut all: BTreeMap<String, String> = BTreeMap::new();
    let mut add = |name: &str, value: String| {
        all.entry(name.into()).and_modify(|it| *it += &format!("; {value}")).or_insert(value);
    };
    let setup = &system.setup;
    for (name, count) in [
        ("Brokers", setup.brokers),
        ("Controllers", setup.controllers),
        ("Partitions", setup.partitions),
        ("Replication factor", setup.replication_factor),
    ] {
        count.into_iter().for_each(|it| add(name, it.to_string()));
    }
    setup.topic_config.iter().for_each(|(key, it)| add(&format!("Topic {key}"), it.clone()));
    let Some(conditions) = &system.conditions else { return all };
    conditions.faults.iter().for_each(|it| add("Faults", it.clone()));
    for timeout in &conditions.timeouts {
        add(&format!("{} timeout", timeout.purpose), format!("{} ms", timeout.ms));
    }
    conditions
        .workload
        .iter()
        .for_each(|(key, it)| add(&format!("Workload {key}"), it.to_string()));
    add("TLS and SASL", conditions.secure.to_string());
    for (owner, settings) in [
        ("Server", &conditions.servers),
        ("Producer", &conditions.producer),
        ("Consumer", &conditions.consumer),
    ] {
        settings.iter().for_each(|(key, it)| add(&format!("{owner} {key}"), it.clone()));
    }
    all
}

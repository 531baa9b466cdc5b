//! Publishes the cluster-wide `min.insync.replicas`, so that the controller and all leaders apply one
//! value.
//!
//! It is the value that a user has set dynamically, or else the highest in any server's file. Without
//! either there is none, and [`crate::MinIsr`] has the default. The candidates are stored next to the
//! result, under [`MIN_ISR_SOURCES`], so a stopped server's value survives a controller failover.
//!
//! A published value that does not follow from the candidates was stored by Kafka or by release 0.5.0,
//! and perhaps nobody chose it. It counts like a file's value, except that 1 counts as unset. Those
//! servers also need a published value to agree, so below `janus.version` 7 there always is one.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::state::{CommandContext, MIN_INSYNC_REPLICAS};
use super::{AlterConfigs, Server, configs};
use crate::features::RELEASE_0_6;
use crate::{BrokerId, ClusterImage, ConfigResource, Record};

/// The cluster-wide key with the candidates, such as `broker 1=2,user=3`. Clients do not see it.
pub(super) const MIN_ISR_SOURCES: &str = "janus.min.insync.replicas.sources";
const USER: &str = "user";
const INHERITED: &str = "inherited";

type Values = BTreeMap<String, String>;

/// What a registered server's file sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeclareSettings {
    pub server: Server,
    pub incarnation: Uuid,
    pub min_insync_replicas: Option<i32>,
}

/// The candidates by [`USER`], [`INHERITED`] or the name of a server.
struct Sources(BTreeMap<String, i32>);

impl Sources {
    fn read(values: &Values) -> Self {
        let entries = values.get(MIN_ISR_SOURCES).into_iter().flat_map(|it| it.split(','));
        let parse = |entry: &str| {
            let (source, value) = entry.split_once('=')?;
            Some((source.to_owned(), value.parse().ok()?))
        };
        let mut sources = Self(entries.filter_map(parse).collect());
        let published = number(values);
        if published != sources.winner() {
            sources.set(USER, None);
            sources.set(INHERITED, published.filter(|it| *it > 1));
        }
        sources
    }

    fn winner(&self) -> Option<i32> {
        self.0.get(USER).or_else(|| self.0.values().max()).copied()
    }

    fn set(&mut self, source: &str, value: Option<i32>) {
        match value {
            Some(value) => self.0.insert(source.to_owned(), value),
            None => self.0.remove(source),
        };
    }

    fn forget_unregistered(&mut self, image: &ClusterImage) {
        let servers = Vec::from_iter(Server::registered(image).map(|it| it.to_string()));
        self.0.retain(|it, _| it == USER || it == INHERITED || servers.contains(it));
    }

    fn write(&self, image: &ClusterImage, values: &mut Values) {
        let published = self.winner().or((image.janus_version() < RELEASE_0_6).then_some(1));
        let entries = self.0.iter().map(|(source, value)| format!("{source}={value}"));
        let list = Vec::from_iter(entries).join(",");
        for (key, value) in [
            (MIN_INSYNC_REPLICAS, published.map(|it| it.to_string())),
            (MIN_ISR_SOURCES, Some(list).filter(|it| !it.is_empty())),
        ] {
            match value {
                Some(value) => values.insert(key.to_owned(), value),
                None => values.remove(key),
            };
        }
    }
}

fn number(values: &Values) -> Option<i32> {
    values.get(MIN_INSYNC_REPLICAS)?.trim().parse().ok()
}

/// The cluster-wide configs without a value that comes from the servers' files.
pub fn without_derived_configs(mut values: Values) -> Values {
    let Sources(sources) = Sources::read(&values);
    values.retain(|key, _| !configs::is_internal_config(key) && key != MIN_INSYNC_REPLICAS);
    let chosen = sources.get(USER).or(sources.get(INHERITED));
    values.extend(chosen.map(|it| (MIN_INSYNC_REPLICAS.to_owned(), it.to_string())));
    values
}

/// Names the files' values if they differ, or if some files lower the default for all brokers.
pub fn describe_min_isr_difference(image: &ClusterImage) -> Option<String> {
    let sources = Sources::read(image.configs.get(&ConfigResource::BrokerDefault)?);
    let in_force = sources.winner().filter(|_| !sources.0.contains_key(USER))?;
    let is_unset = |id: &BrokerId| !sources.0.contains_key(&Server::Broker(*id).to_string());
    // Brokers of the previous release do not report their files.
    let lowers_default =
        in_force == 1 && image.janus_version() >= RELEASE_0_6 && image.brokers.keys().any(is_unset);
    let files = sources.0.iter().filter(|it| it.0 != INHERITED);
    let differ = files.clone().map(|it| it.1).min() != files.clone().map(|it| it.1).max();
    let values = Vec::from_iter(files.map(|(server, value)| format!("{value} on {server}")));
    (differ || lowers_default).then(|| {
        format!(
            "{MIN_INSYNC_REPLICAS} is {}, and unset on any other server; the value in force is \
             {in_force}",
            values.join(", ")
        )
    })
}

/// Records a server's value, unless its registration was rejected.
pub(super) fn declare(state: CommandContext<'_>, request: &DeclareSettings) -> Vec<Record> {
    if request.server.incarnation(state.image) != Some(request.incarnation) {
        return Vec::new();
    }
    // Only Kafka can have stored a value for one broker. It takes the place of that broker's file.
    let stored = match request.server {
        Server::Broker(id) => state.image.configs.get(&ConfigResource::Broker(id)),
        Server::Controller(_) => None,
    };
    let value = stored.and_then(|it| number(it)).or(request.min_insync_replicas);
    publish(state, |it| it.set(&request.server.to_string(), value))
}

/// Appends what follows from `records` that remove a server or finalize a level.
pub(super) fn with_consequences(
    state: CommandContext<'_>,
    mut records: Vec<Record>,
) -> Vec<Record> {
    if !records.is_empty() && state.image.cluster_id.is_some() && !state.image.needs_migration() {
        let mut image = state.image.clone();
        records.iter().for_each(|it| image.apply(it));
        let next = CommandContext { image: &image, ..state };
        records.extend(publish(next, |it| it.forget_unregistered(&image)));
    }
    records
}

/// Corrects `after`, the result of a user's change to the cluster-wide configs `before`.
pub(super) fn apply_users_change(
    image: &ClusterImage,
    request: &AlterConfigs,
    before: &Values,
    after: &mut Values,
) {
    let mut sources = Sources::read(before);
    if request.replace || request.operations.iter().any(|it| it.0 == MIN_INSYNC_REPLICAS) {
        sources.set(USER, number(after));
        sources.set(INHERITED, None);
        sources.forget_unregistered(image);
    }
    sources.write(image, after);
}

fn publish(state: CommandContext<'_>, edit: impl FnOnce(&mut Sources)) -> Vec<Record> {
    let resource = ConfigResource::BrokerDefault;
    let before = state.image.config_values(&resource);
    let (mut sources, mut after) = (Sources::read(&before), before.clone());
    edit(&mut sources);
    sources.write(state.image, &mut after);
    match after == before {
        true => Vec::new(),
        false => configs::replace_values(state, &resource, after),
    }
}

//! `janus metadata diff`: compares the metadata of two clusters, or of one cluster at two times.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::LazyLock;

use anyhow::Result;
use clap::Args;
use metadata::{ClientQuota, ClusterImage, Record, ResourceAcls, UserCredential};
use serde::Serialize;
use serde_json::{Value, json};
use util::text;

use super::export;
use crate::AlreadyReported;
use crate::arguments::GlobalOptions;
use crate::commands::voters::Controllers;
use crate::output::Table;

/// Compare an export with another one, or with the running cluster; exit status 1 means that they differ
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus metadata diff yesterday.json")]
pub(crate) struct MetadataDiffCommand {
    before: PathBuf,
    /// Metadata export to compare with [default: the running cluster]
    after: Option<PathBuf>,
}

/// A metadata entity that differs between two snapshots. Its value is `null` in a snapshot that
/// lacks it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Difference {
    kind: &'static str,
    name: String,
    before: Value,
    after: Value,
}

impl MetadataDiffCommand {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (_, before) = export::read(&self.before)?;
        let after = match &self.after {
            Some(path) => export::read(path)?.1,
            None => super::fetch(&Controllers::find_waiting_for_active(common).await?).await?.image,
        };
        let differences = differences(&before, &after);
        let equal = differences.is_empty();
        let document = json!({ "equal": equal, "differences": differences });
        common.output().print_json_or_table(&document, || table(&differences))?;
        if equal { Ok(()) } else { Err(AlreadyReported.into()) }
    }
}

pub(super) fn table(differences: &[Difference]) -> Table {
    let mut table = Table::new(["what", "name", "difference"]);
    for it in differences {
        table.add_row([it.kind.to_owned(), it.name.clone(), it.summary()]);
    }
    table
}

/// Compares all entities, except the records that describe the metadata store.
pub(super) fn differences(before: &ClusterImage, after: &ClusterImage) -> Vec<Difference> {
    let (mut before, mut after) = (entities(before), entities(after));
    let keys: BTreeSet<_> = before.keys().chain(after.keys()).cloned().collect();
    let differences = keys.into_iter().map(|key| {
        let side = |side: &mut BTreeMap<_, _>| side.remove(&key).unwrap_or(Value::Null);
        let (before, after) = (side(&mut before), side(&mut after));
        Difference { kind: key.0, name: key.1, before, after }
    });
    differences.filter(|it| it.before != it.after).collect()
}

fn entities(image: &ClusterImage) -> BTreeMap<(&'static str, String), Value> {
    // Skip the `Lineage` record, which lists the recent controller terms, because it changes at
    // every controller election.
    let records =
        export::exportable_records(image).filter(|record| !matches!(record, Record::Lineage(_)));
    records.map(|record| (entity_key(&record), entity_value(&record))).collect()
}

impl Difference {
    /// The change that applying `record` makes to the metadata image `before`.
    pub(super) fn of(before: &ClusterImage, record: &Record) -> Self {
        let (kind, name) = entity_key(record);
        let before =
            current_record(before, record).map_or(Value::Null, |record| entity_value(&record));
        Self { kind, name, before, after: entity_value(record) }
    }

    /// A readable summary, such as `leader: 1 -> 2`.
    fn summary(&self) -> String {
        match (&self.before, &self.after) {
            (Value::Null, after) => format!("new: {after}"),
            (_, Value::Null) => "gone".into(),
            (Value::Object(before), Value::Object(after)) => {
                let fields: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
                let changed = fields.into_iter().filter(|it| before.get(*it) != after.get(*it));
                let side = |side: Option<&Value>| side.map_or("nothing".into(), Value::to_string);
                let words = changed.map(|field| {
                    format!("{field}: {} -> {}", side(before.get(field)), side(after.get(field)))
                });
                words.collect::<Vec<_>>().join(", ")
            }
            (before, after) => format!("{before} -> {after}"),
        }
    }
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\t{}\t{}", self.kind, text::escape(&self.name), self.summary())
    }
}

/// The kind and name of the entity, such as a topic, that a metadata record describes.
fn entity_key(record: &Record) -> (&'static str, String) {
    match record {
        Record::Cluster(_) => ("cluster", String::new()),
        Record::Broker(it) => ("broker", it.id.to_string()),
        Record::BrokerRemoved(id) => ("broker", id.to_string()),
        Record::Controller(it) => ("controller", it.id.to_string()),
        Record::ControllerRemoved(id) => ("controller", id.to_string()),
        Record::Topic(it) => ("topic", it.name.to_string()),
        Record::TopicRemoved(name) => ("topic", name.to_string()),
        Record::Partition(it) => ("partition", it.id.to_string()),
        Record::Config(it) => ("configuration", it.resource.to_string()),
        Record::Mirror(it) => ("mirror", it.topic.to_string()),
        Record::FormerMirror(it) => ("former mirror", it.mirrored_name().to_string()),
        Record::FormerMirrorRemoved(name) => ("former mirror", name.to_string()),
        Record::Tier(it) => ("tier", it.id.to_string()),
        Record::TierRemoved(name) => ("tier", name.id.to_string()),
        Record::Bucket(_) => ("bucket", String::new()),
        Record::ProducerIds(_) => ("producer ids", String::new()),
        Record::Feature(it) => ("feature", it.name.clone()),
        Record::FeatureLevels(_) => ("feature levels", String::new()),
        Record::Lineage(_) => ("lineage", String::new()),
        Record::DeletionProof(it) => ("tombstone", it.sequence.to_string()),
        Record::DeletionProofRemoved(sequence) => ("tombstone", sequence.to_string()),
        Record::Mode(_) => ("mode", String::new()),
        Record::LastBrokerEpoch(_) => ("last broker epoch", String::new()),
        Record::Copied(_) => ("copied", String::new()),
        Record::Acls(it) => ("acls", it.pattern.to_string()),
        Record::UserCredential(it) => ("credential", format!("{} {}", it.user, it.mechanism)),
        Record::ClientQuota(it) => ("quota", it.entity.to_string()),
    }
}

/// The JSON value that `record` gives its entity (such as a topic), or `null` if the record removes
/// the entity.
fn entity_value(record: &Record) -> Value {
    match record {
        Record::BrokerRemoved(_)
        | Record::ControllerRemoved(_)
        | Record::TopicRemoved(_)
        | Record::FormerMirrorRemoved(_)
        | Record::TierRemoved(_)
        | Record::DeletionProofRemoved(_) => Value::Null,
        Record::Config(it) if it.values.is_empty() => Value::Null,
        Record::Config(it) => json!(it.values),
        Record::Acls(it) if it.entries.is_empty() => Value::Null,
        Record::Acls(it) => json!(it.entries),
        Record::ClientQuota(it) if it.values.is_empty() => Value::Null,
        Record::ClientQuota(it) => json!(it.values),
        Record::UserCredential(it) => it.credential.as_ref().map_or(Value::Null, |credential| {
            // Show passwords as hashes with a random per-process key, so that the diff reveals a
            // change without helping to guess the password.
            static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
            let keys = format!("[hidden {:016x}]", KEY.hash_one(credential.encode()));
            json!({ "iterations": credential.iterations, "keys": keys })
        }),
        record => match serde_json::to_value(record) {
            // Unwrap the enum variant name that serde adds, because the diff already shows the kind
            // of entity.
            Ok(Value::Object(variant)) => {
                variant.into_iter().next().map_or(Value::Null, |(_, value)| value)
            }
            other => other.expect("a record is JSON"),
        },
    }
}

/// Looks up the current record in `image` for the entity (such as a topic) that `record` changes.
fn current_record(image: &ClusterImage, record: &Record) -> Option<Record> {
    let broker = |id| Some(Record::Broker((**image.brokers.get(id)?).clone()));
    let controller = |id| Some(Record::Controller((**image.controllers.get(id)?).clone()));
    let topic = |name| Some(Record::Topic((**image.topics.get(name)?).clone()));
    let former = |name: &_| Some(Record::FormerMirror((**image.former_mirrors.get(name)?).clone()));
    match record {
        Record::FormerMirror(it) => former(&it.mirrored_name()),
        Record::FormerMirrorRemoved(name) => former(name),
        Record::Tier(it) => image.tiers.get(&it.id).cloned().map(Record::Tier),
        Record::TierRemoved(name) => image.tiers.get(&name.id).cloned().map(Record::Tier),
        Record::Bucket(_) => image.bucket.as_deref().copied().map(Record::Bucket),
        Record::Broker(it) => broker(&it.id),
        Record::BrokerRemoved(id) => broker(id),
        Record::Controller(it) => controller(&it.id),
        Record::ControllerRemoved(id) => controller(id),
        Record::Topic(it) => topic(&it.name),
        Record::TopicRemoved(name) => topic(name),
        Record::Partition(it) => image.partitions.get(&it.id).cloned().map(Record::Partition),
        Record::Config(it) => {
            let values = (**image.configs.get(&it.resource)?).clone();
            Some(Record::Config(metadata::Config { resource: it.resource.clone(), values }))
        }
        Record::Mirror(it) => Some(Record::Mirror((**image.mirrors.get(&it.topic)?).clone())),
        Record::Feature(it) => Some(Record::Feature((**image.features.get(&it.name)?).clone())),
        Record::ProducerIds(_) => {
            image.producer_ids.as_deref().map(|it| Record::ProducerIds(it.clone()))
        }
        Record::Mode(_) => image.mode.as_deref().map(|it| Record::Mode(it.clone())),
        Record::LastBrokerEpoch(_) => {
            image.last_broker_epoch.as_deref().map(|it| Record::LastBrokerEpoch(*it))
        }
        Record::Copied(_) => image.copied.map(Record::Copied),
        Record::FeatureLevels(_) => {
            image.feature_levels.as_deref().cloned().map(Record::FeatureLevels)
        }
        Record::Lineage(_) => image.lineage.as_deref().cloned().map(Record::Lineage),
        Record::DeletionProof(metadata::DeletionProof { sequence, .. })
        | Record::DeletionProofRemoved(sequence) => {
            image.deletion_proofs.get(sequence).map(|it| Record::DeletionProof(**it))
        }
        Record::Acls(ResourceAcls { pattern, .. }) => {
            let entries = image.acls.get(pattern).to_vec();
            Some(Record::Acls(ResourceAcls { pattern: pattern.clone(), entries }))
        }
        Record::UserCredential(it) => {
            let credential = image.credentials.get(&(it.user.clone(), it.mechanism)).cloned();
            Some(Record::UserCredential(UserCredential { credential, ..it.clone() }))
        }
        Record::ClientQuota(ClientQuota { entity, .. }) => {
            let values = (**image.quotas.get(entity)?).clone();
            Some(Record::ClientQuota(ClientQuota { entity: entity.clone(), values }))
        }
        Record::Cluster(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use metadata::Partition;
    use metadata::contract::partition;

    use super::*;

    #[test]
    fn a_difference_names_what_changed() {
        let old = partition("orders", 0, &[1, 2]);
        let moved = Record::from(Partition { leader: Some(2), leader_epoch: 1, ..old.clone() });
        let before = ClusterImage::from_records(&[Record::Partition(old.into())]);
        let mut after = before.clone();
        after.apply(&moved);
        after.apply(&Record::from(partition("orders", 1, &[2, 1])));
        assert_eq!(differences(&before, &before), []);
        let found = differences(&before, &after);
        let words = "partition\torders-0\tleader: 1 -> 2, leader_epoch: 0 -> 1";
        assert_eq!((found.len(), found[0].to_string().as_str()), (2, words));
        assert_eq!(Difference::of(&before, &moved), found[0]);
        let removed = Difference::of(&after, &Record::BrokerRemoved(1));
        assert_eq!((removed.before, removed.after), (Value::Null, Value::Null));
    }
}

//! Topics and partitions that exist on brokers but not in the metadata copy chosen for a recovery:
//! which of them are restored, and with what assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use metadata::deletion_proof::deleted_topics;
use metadata::log_report::{LogReports, LogState};
use metadata::recovery::RestoreTopic;
use metadata::{BrokerId, ClusterImage, ConfigResource, Uuid, restored_topic_configs};
use serde::Serialize;

use crate::survey::SurvivingMetadata;
use metadata_copy::{ImageCopy, Origin};

/// An upper bound on partition indexes, which come from directory names. No topic has this many
/// partitions.
const PARTITIONS_MAX: i32 = 100_000;

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RestoredTopic {
    pub topic: Arc<str>,
    pub partitions: usize,
    /// The metadata copy that supplies the topic's configuration. With `None`, the topic gets
    /// unlimited retention.
    pub configuration_from: Option<String>,
    #[serde(skip)]
    pub(crate) request: RestoreTopic,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct OmittedTopic {
    pub topic: Arc<str>,
    /// Why the topic is omitted, and how to restore it.
    pub reason: String,
}

/// A topic whose latest config change a recovery may undo. `copy` names the metadata copy that has
/// the change but was not chosen for the recovery.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct OmittedConfig {
    pub topic: Arc<str>,
    pub copy: String,
    pub values: BTreeMap<String, String>,
}

/// The partition logs that the brokers reported for one topic id.
#[derive(Default)]
struct TopicLogs {
    name: Arc<str>,
    holders: BTreeMap<i32, Vec<BrokerId>>,
    /// Whether any broker holds a log of this topic as an assigned replica, even an offline or
    /// unopened one. False if all the logs are strays.
    in_use: bool,
}

pub(crate) fn find_restored_and_omitted_topics(
    survey: &SurvivingMetadata,
    source: &ImageCopy,
    replaces_store: bool,
) -> (Vec<RestoredTopic>, Vec<OmittedTopic>) {
    let (image, reports) = (&source.image, survey.log_reports());
    let on_disk = logs_by_topic(&reports);
    let deleted = deleted_topics(image);
    let was_recovered =
        survey.quorum.hints().any(|it| (1..=it.generation).contains(&it.lost_before));
    let (mut restored, mut omitted) = (Vec::<RestoredTopic>::new(), Vec::new());
    for (id, logs) in on_disk.iter().filter(|(id, _)| !deleted.contains(id)) {
        let known = image.topic_by_id(id);
        if known.is_some_and(|topic| logs.holders.keys().all(|index| *index < topic.partitions)) {
            continue;
        }
        let name = known.map_or(&logs.name, |topic| &topic.name);
        let copies_with_topic =
            || survey.non_empty_copies().filter(|it| it.image.topic_names.contains_key(id));
        let definition = copies_with_topic()
            .max_by_key(|it| (it.image.topic_by_id(id).map(|it| it.partitions), it.position));
        // Infer whether the topic was deleted, because its logs on disk do not show that it still
        // exists. A broker that was down keeps a deleted topic's logs, and below feature level 2
        // the metadata keeps no record of deletions.
        let seems_deleted = match definition {
            _ if known.is_some() => false,
            Some(_) => copies_with_topic().all(|it| {
                it.origin != Origin::Export
                    && it.origin != Origin::Superseded
                    && it.position.epoch.generation + 1 >= source.position.epoch.generation
                    && source.descends_from(it)
            }),
            None => !logs.in_use && !was_recovered && source.origin != Origin::Logs,
        };
        // The metadata may list this topic name with a different topic id. That entry is obsolete
        // if no broker has logs for that id, which means that the topic was deleted and created
        // again.
        let is_obsolete = |other: &Uuid| {
            let mut replicas = image.partitions_of(name).flat_map(|it| &it.replicas);
            replaces_store
                && !on_disk.contains_key(other)
                && replicas.all(|it| reports.contains_key(it))
        };
        let is_taken =
            image.topics.get(name).is_some_and(|it| it.id != *id && !is_obsolete(&it.id))
                || restored.iter().any(|it| collide(&it.topic, name))
                || image.topics.keys().any(|it| it != name && collide(it, name));
        let reason = if is_taken {
            format!(
                "another topic has its name now; run `janus strays restore {name} --as NAME`, or delete that topic and run this command again"
            )
        } else if seems_deleted {
            format!("it seems to have been deleted; if not, run `janus strays restore {name}`")
        } else {
            let request = restore_request(name, *id, logs, definition.map(|it| &*it.image));
            let (partitions, configuration_from) =
                (request.replicas.len(), definition.map(ImageCopy::name));
            restored.push(RestoredTopic {
                topic: name.clone(),
                partitions,
                configuration_from,
                request,
            });
            continue;
        };
        omitted.push(OmittedTopic { topic: name.clone(), reason });
    }
    let mut listed = deleted;
    for copy in survey
        .non_empty_copies()
        .filter(|it| it.origin == Origin::Export || !source.descends_from(it))
    {
        for (id, name) in &copy.image.topic_names {
            if !image.topic_names.contains_key(id)
                && !on_disk.contains_key(id)
                && listed.insert(*id)
            {
                let reason = format!(
                    "copy {0} has it, but no responding broker has its logs; `--use {0}` recovers that copy",
                    copy.name()
                );
                omitted.push(OmittedTopic { topic: name.clone(), reason });
            }
        }
    }
    omitted.extend(find_resurrected_topics(survey, image));
    (restored, omitted)
}

/// Finds deleted topics that an earlier recovery restored from outdated metadata. They stay
/// offline, because the brokers have already removed their logs.
fn find_resurrected_topics(survey: &SurvivingMetadata, image: &ClusterImage) -> Vec<OmittedTopic> {
    let deleted: BTreeSet<Uuid> =
        survey.non_empty_copies().flat_map(|it| deleted_topics(&it.image)).collect();
    let offline = image.awaiting_log_ends().filter(|(id, _)| deleted.contains(id));
    let names: BTreeSet<&Arc<str>> = offline.map(|(_, it)| &it.id.topic).collect();
    let omit = |name: &Arc<str>| OmittedTopic {
        topic: name.clone(),
        reason: format!(
            "it was deleted after the recovered copy was made; run `janus topics delete {name}` and then this command again, or keep what is left with --accept-data-loss"
        ),
    };
    names.into_iter().map(omit).collect()
}

pub(crate) fn omitted_configs(
    survey: &SurvivingMetadata,
    source: &ImageCopy,
) -> Vec<OmittedConfig> {
    let (mut omitted, mut listed) = (Vec::new(), BTreeSet::new());
    for copy in survey.possibly_newer_copies(source) {
        for (id, name) in &copy.image.topic_names {
            let values = configs_of(&copy.image, name);
            if source.image.topic_names.contains_key(id)
                && values != configs_of(&source.image, name)
                && listed.insert((id, values.clone()))
            {
                omitted.push(OmittedConfig { topic: name.clone(), copy: copy.name(), values });
            }
        }
    }
    omitted
}

/// Whether two topic names collide. As in Kafka, `.` and `_` count as the same character.
fn collide(one: &str, other: &str) -> bool {
    let unify = |byte| if byte == b'.' { b'_' } else { byte };
    one.bytes().map(unify).eq(other.bytes().map(unify))
}

fn configs_of(image: &ClusterImage, topic: &Arc<str>) -> BTreeMap<String, String> {
    let configs = image.configs.get(&ConfigResource::Topic(topic.clone()));
    configs.map(|it| (**it).clone()).unwrap_or_default()
}

fn logs_by_topic(reports: &LogReports) -> BTreeMap<Uuid, TopicLogs> {
    let mut topics: BTreeMap<Uuid, TopicLogs> = BTreeMap::new();
    for (broker, report) in reports {
        for ((id, index), log) in &report.logs {
            if (0..PARTITIONS_MAX).contains(index) {
                let logs = topics.entry(*id).or_default();
                logs.name = log.topic.clone();
                logs.holders.entry(*index).or_default().push(*broker);
                logs.in_use |= !matches!(log.state, LogState::Stray(_));
            }
        }
    }
    topics
}

fn restore_request(
    name: &Arc<str>,
    id: Uuid,
    logs: &TopicLogs,
    definition: Option<&ClusterImage>,
) -> RestoreTopic {
    let defined = definition.and_then(|it| it.topic_by_id(&id)).map_or(0, |it| it.partitions);
    let count = logs.holders.keys().map(|index| index + 1).fold(defined, i32::max);
    let widest = logs.holders.values().max_by_key(|it| it.len());
    let replicas = |index| match definition.and_then(|it| it.partition(name, index)) {
        Some(partition) => partition.replicas.to_vec(),
        None => logs.holders.get(&index).or(widest).cloned().unwrap_or_default(),
    };
    let configs = match definition {
        Some(image) => configs_of(image, name),
        None => restored_topic_configs(name),
    };
    RestoreTopic {
        name: name.clone(),
        id,
        replicas: (0..count).map(replicas).collect(),
        configs,
        epoch: 0,
    }
}

//! Computes the ordered steps by which a metadata update changes this broker's replicas. This is a
//! pure function; the `replicas` module executes the steps.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka::PartitionId;
use metadata::{
    BrokerId, ClusterImage, ConfigResource, Record, Topic, TopicPartition, deletion_defaults,
};

use super::hosted::OfflineReplica;

pub(super) struct ReplicasBeforeUpdate<'a> {
    pub(super) me: BrokerId,
    /// Whether this is the first metadata update since the broker started.
    pub(super) is_startup: bool,
    pub(super) offline: Vec<OfflineReplica>,
    pub(super) is_open: &'a dyn Fn(PartitionId) -> bool,
    /// The open replicas of every topic with this name.
    pub(super) open_of_topic: &'a dyn Fn(&str) -> Vec<PartitionId>,
    /// Whether the size of the leader's log is known for a replica. A lost log is re-replicated
    /// only after that size is checked against the free disk space.
    pub(super) has_copy_size: &'a dyn Fn(PartitionId) -> bool,
}

/// The key of a replica assigned to this broker, and its partition's state in the new metadata.
pub(super) type AssignedReplica<'a> = (PartitionId, &'a metadata::Partition);

/// The topics whose configuration may have changed.
#[derive(Debug)]
pub(super) enum ReconfiguredTopics {
    All,
    Named(BTreeSet<Arc<str>>),
}

/// The steps of an update, declared in the order in which they run.
#[derive(Debug)]
pub(super) enum MetadataUpdateStep<'a> {
    /// Disposes of offline replicas that are no longer assigned to this broker.
    RemoveOffline(Vec<(PartitionId, TopicPartition)>),
    ConfigureThrottles,
    ConfigureBroker,
    /// Closes replicas and disposes of their logs. This step runs before `Open`, because a new log
    /// may need an old log's directory name, or may take over its records under a new topic name.
    Remove(Vec<PartitionId>),
    Open(Vec<AssignedReplica<'a>>),
    /// Applies topic configurations, but does not lower `min.insync.replicas` yet. It runs before
    /// leader and ISR changes, so that a shrunken ISR is checked against a raised minimum.
    ConfigureTopics(ReconfiguredTopics),
    /// Applies the changed tiers. It runs before the roles, because a new leader checks its log
    /// against its tier.
    ApplyTiers(Vec<PartitionId>),
    /// Makes each replica a leader or follower, except those whose log did not open.
    ApplyRoles(Vec<AssignedReplica<'a>>),
    /// Applies a lowered `min.insync.replicas`. This step runs after the role changes, so that a
    /// broker that loses leadership in the same update never commits records under the lower
    /// minimum.
    LowerMinIsr,
    AssignFetchers,
    DeleteProvenStrays,
}

/// The partitions, topics and configurations that a metadata update touches.
#[derive(Default)]
struct MetadataChanges {
    partitions: Vec<TopicPartition>,
    removed_topics: Vec<Arc<str>>,
    tiers: Vec<PartitionId>,
    reconfigured_topics: BTreeSet<Arc<str>>,
    is_broker_reconfigured: bool,
}

impl MetadataChanges {
    fn of(image: &ClusterImage, records: &[Record]) -> Self {
        let mut changes = Self::default();
        for record in records {
            match record {
                Record::Partition(partition) => changes.partitions.push(partition.id.clone()),
                Record::Topic(topic) => {
                    let partitions = image.partitions_of(&topic.name);
                    changes.partitions.extend(partitions.map(|it| it.id.clone()));
                }
                Record::TopicRemoved(name) => {
                    // Mark the deleted topic as reconfigured, so that its replication throttles do
                    // not apply to a new topic of the same name.
                    changes.reconfigured_topics.insert(name.clone());
                    changes.removed_topics.push(name.clone());
                }
                Record::BrokerRemoved(_) => changes.is_broker_reconfigured = true,
                Record::Broker(_) => {
                    changes.is_broker_reconfigured |= deletion_defaults::depend_on_brokers(image);
                }
                Record::Mirror(mirror) => {
                    changes.reconfigured_topics.insert(mirror.topic.clone());
                }
                Record::Tier(tier) => changes.tiers.push((tier.topic_id, tier.partition)),
                Record::TierRemoved(name) => changes.tiers.push((name.topic_id, name.partition)),
                Record::Config(config) => match &config.resource {
                    ConfigResource::Topic(name) => {
                        changes.reconfigured_topics.insert(name.clone());
                    }
                    // The retention of another broker counts too.
                    ConfigResource::BrokerDefault | ConfigResource::Broker(_) => {
                        changes.is_broker_reconfigured = true;
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        changes
    }
}

/// Plans the steps that bring the replicas in line with `image`. It considers only what `records`
/// changed, and the offline replicas, whose logs may open without a metadata change.
pub(super) fn plan_metadata_update<'a>(
    local: ReplicasBeforeUpdate<'_>,
    image: &'a ClusterImage,
    records: &[Record],
) -> Vec<MetadataUpdateStep<'a>> {
    let ReplicasBeforeUpdate { me, is_startup, offline, is_open, open_of_topic, has_copy_size } =
        local;
    let is_assigned = |(topic_id, partition): PartitionId, name: &Arc<str>| {
        image.topics.get(name).is_some_and(|topic| topic.id == topic_id)
            && image.partition(name, partition).is_some_and(|it| it.replicas.contains(&me))
    };
    let MetadataChanges {
        mut partitions,
        removed_topics,
        tiers,
        reconfigured_topics,
        is_broker_reconfigured,
    } = MetadataChanges::of(image, records);
    let mut gone_offline = Vec::new();
    for OfflineReplica { key, id, is_deferred } in offline {
        if !is_assigned(key, &id.topic) {
            gone_offline.push((key, id));
        } else if !is_deferred || has_copy_size(key) {
            partitions.push(id);
        }
    }
    let mut deleted: BTreeSet<PartitionId> = BTreeSet::new();
    for name in &removed_topics {
        deleted.extend(open_of_topic(name).into_iter().filter(|key| !is_assigned(*key, name)));
    }
    partitions.sort_unstable();
    partitions.dedup();
    let (mut roles, mut wanted, mut moved_away) = (Vec::new(), Vec::new(), Vec::new());
    for (key, state) in look_up_partitions(image, &partitions) {
        // Treat a replica that is removed in this update as not open, so that it is opened again.
        // That happens when a recovery of lost metadata gives an existing topic id a new name.
        match (state.replicas.contains(&me), is_open(key) && !deleted.contains(&key)) {
            (true, true) => roles.push((key, state)),
            (true, false) => wanted.push((key, state)),
            (false, true) => moved_away.push(key),
            (false, false) => {}
        }
    }
    moved_away.sort_unstable();
    roles.extend_from_slice(&wanted);
    let topics = match is_broker_reconfigured {
        true => Some(ReconfiguredTopics::All),
        false => (!reconfigured_topics.is_empty())
            .then_some(ReconfiguredTopics::Named(reconfigured_topics)),
    };
    let (has_configs, has_roles) = (topics.is_some(), !roles.is_empty());
    let steps = [
        (!gone_offline.is_empty()).then_some(MetadataUpdateStep::RemoveOffline(gone_offline)),
        (has_configs || is_startup).then_some(MetadataUpdateStep::ConfigureThrottles),
        (is_broker_reconfigured || is_startup).then_some(MetadataUpdateStep::ConfigureBroker),
        (!deleted.is_empty()).then(|| MetadataUpdateStep::Remove(deleted.into_iter().collect())),
        (!moved_away.is_empty()).then_some(MetadataUpdateStep::Remove(moved_away)),
        (!wanted.is_empty()).then_some(MetadataUpdateStep::Open(wanted)),
        topics.map(MetadataUpdateStep::ConfigureTopics),
        (!tiers.is_empty()).then_some(MetadataUpdateStep::ApplyTiers(tiers)),
        has_roles.then_some(MetadataUpdateStep::ApplyRoles(roles)),
        has_configs.then_some(MetadataUpdateStep::LowerMinIsr),
        has_roles.then_some(MetadataUpdateStep::AssignFetchers),
        Some(MetadataUpdateStep::DeleteProvenStrays),
    ];
    steps.into_iter().flatten().collect()
}

/// Looks up the metadata of `ids`, which are sorted by topic. Skips a partition if it or its topic
/// is missing from `image`.
fn look_up_partitions<'a>(
    image: &'a ClusterImage,
    ids: &[TopicPartition],
) -> Vec<AssignedReplica<'a>> {
    let mut topic: Option<&Arc<Topic>> = None;
    let mut found = Vec::with_capacity(ids.len());
    for id in ids {
        topic = topic.filter(|it| it.name == id.topic).or_else(|| image.topics.get(&id.topic));
        if let Some((topic, state)) = topic.zip(image.partitions.get(id)) {
            found.push(((topic.id, id.partition), &**state));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use metadata::contract::partition;
    use metadata::{Config, Uuid};

    use super::*;

    /// The name, the id and the replicas of a topic with one partition.
    type TopicSpec = (&'static str, u128, &'static [BrokerId]);

    fn image(topics: &[TopicSpec]) -> ClusterImage {
        let mut image = ClusterImage::default();
        for &(name, id, replicas) in topics {
            image.apply(&Record::from(partition(name, 0, replicas)));
            let topic = Topic { name: name.into(), id: Uuid::from_u128(id), partitions: 1 };
            image.apply(&Record::Topic(topic));
        }
        image
    }

    /// The replicas of broker 1 before an update, each identified by its topic id.
    #[derive(Default)]
    struct Broker {
        is_startup: bool,
        open: Vec<(&'static str, u128)>,
        /// The offline replicas: topic name, topic id, and whether it waits to be re-replicated.
        offline: Vec<(&'static str, u128, bool)>,
        sized: Vec<u128>,
    }

    impl Broker {
        fn plan(&self, image: &ClusterImage, records: &[Record]) -> String {
            let key = |id: u128| (Uuid::from_u128(id), 0);
            let offline = self.offline.iter().map(|&(name, id, is_deferred)| OfflineReplica {
                key: key(id),
                id: TopicPartition::new(name, 0),
                is_deferred,
            });
            let local = ReplicasBeforeUpdate {
                me: 1,
                is_startup: self.is_startup,
                offline: offline.collect(),
                is_open: &|wanted| self.open.iter().any(|it| key(it.1) == wanted),
                open_of_topic: &|name| {
                    self.open.iter().filter(|it| it.0 == name).map(|it| key(it.1)).collect()
                },
                has_copy_size: &|wanted| self.sized.iter().any(|id| key(*id) == wanted),
            };
            Vec::from_iter(plan_metadata_update(local, image, records).into_iter().map(describe))
                .join(", ")
        }
    }

    fn describe(step: MetadataUpdateStep<'_>) -> String {
        let (name, keys): (&str, Vec<PartitionId>) = match step {
            MetadataUpdateStep::RemoveOffline(gone) => {
                ("RemoveOffline", gone.iter().map(|it| it.0).collect())
            }
            MetadataUpdateStep::Remove(keys) => ("Remove", keys),
            MetadataUpdateStep::Open(wanted) => ("Open", wanted.iter().map(|it| it.0).collect()),
            MetadataUpdateStep::ApplyRoles(roles) => {
                ("ApplyRoles", roles.iter().map(|it| it.0).collect())
            }
            other => return format!("{other:?}"),
        };
        format!("{name}{:?}", Vec::from_iter(keys.iter().map(|it| it.0.as_u128())))
    }

    const END: &str = "AssignFetchers, DeleteProvenStrays";

    #[test]
    fn the_first_update_configures_the_broker_and_opens_only_its_own_replicas() {
        let mut after = image(&[("a", 7, &[1, 2]), ("b", 8, &[2])]);
        after.apply(&Record::from(partition("without-topic", 0, &[1])));
        let records = ClusterImage::default().delta(&after);
        assert_eq!(
            Broker { is_startup: true, ..Broker::default() }.plan(&after, &records),
            format!("ConfigureThrottles, ConfigureBroker, Open[7], ApplyRoles[7], {END}")
        );
    }

    #[test]
    fn an_update_changes_only_the_partitions_that_it_names() {
        let broker = Broker { open: vec![("a", 7), ("b", 8), ("c", 9)], ..Broker::default() };
        let after = image(&[("a", 7, &[2]), ("b", 8, &[1]), ("c", 9, &[2]), ("aa", 6, &[1])]);
        let record =
            |name: &str| Record::Partition(after.partition(&name.into(), 0).unwrap().clone());
        assert_eq!(broker.plan(&after, &[]), "DeleteProvenStrays");
        assert_eq!(
            broker.plan(&after, &["b", "a", "aa", "b"].map(record)),
            format!("Remove[7], Open[6], ApplyRoles[8, 6], {END}")
        );
    }

    #[test]
    fn a_log_is_removed_before_its_name_or_its_topic_id_is_used_again() {
        let broker = Broker { open: vec![("a", 7)], ..Broker::default() };
        let cases: [(TopicSpec, &str, u128); 3] = [
            (("a", 8, &[1]), "Remove[7], Open[8], ", 8),
            (("b", 7, &[1]), "Remove[7], Open[7], ", 7),
            // After a reconnect, the controller may remove a topic and add it again unchanged. The
            // replica must stay open.
            (("a", 7, &[1]), "", 7),
        ];
        for (topic, changes, id) in cases {
            let after = image(&[topic]);
            let mut records = vec![Record::TopicRemoved("a".into())];
            records.extend(ClusterImage::default().delta(&after));
            let configure = "ConfigureTopics(Named({\"a\"}))";
            assert_eq!(
                broker.plan(&after, &records),
                format!(
                    "ConfigureThrottles, {changes}{configure}, ApplyRoles[{id}], LowerMinIsr, {END}"
                )
            );
        }
    }

    #[test]
    fn offline_replicas_are_retried_unless_unassigned_or_awaiting_the_leader_size() {
        let offline = vec![("a", 5, false), ("b", 6, false), ("c", 7, true), ("d", 8, true)];
        let broker = Broker { offline, sized: vec![8], ..Broker::default() };
        let after = image(&[("a", 9, &[1]), ("b", 6, &[1]), ("c", 7, &[1]), ("d", 8, &[1])]);
        let expected = format!("RemoveOffline[5], Open[6, 8], ApplyRoles[6, 8], {END}");
        assert_eq!(broker.plan(&after, &[]), expected);
        let elected = Record::from(partition("c", 0, &[1]));
        assert!(broker.plan(&after, &[elected]).contains("Open[6, 7, 8]"));
    }

    #[test]
    fn the_configuration_of_any_broker_applies_to_all_topics() {
        let all = "ConfigureThrottles, ConfigureBroker, ConfigureTopics(All), LowerMinIsr, ";
        for (resource, expected) in [
            (ConfigResource::BrokerDefault, all),
            (ConfigResource::Broker(2), all),
            (ConfigResource::Group("g".into()), ""),
        ] {
            let record = Record::Config(Config { resource, values: Default::default() });
            let steps = Broker::default().plan(&ClusterImage::default(), &[record]);
            assert_eq!(steps, format!("{expected}DeleteProvenStrays"));
        }
    }
}

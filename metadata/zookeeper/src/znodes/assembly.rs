//! Builds the metadata image from the znodes that were read.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::features::Level;
use metadata::{
    Cluster, ClusterImage, Config, DeletionProof, Feature, Mirror, Partition, Record, Tier, Topic,
    TopicPartition,
};

use super::json::{self, Assignment, ReadError, TopicValue};
use super::{ParentPathAndChildParser, Znode, access};

/// Builds the metadata image from znodes. They may be added in any order, except that a topic must
/// precede its partition states.
#[derive(Debug, Default)]
pub(crate) struct ImageBuilder {
    image: ClusterImage,
    /// The replica assignments of partitions whose state znode has not been read yet.
    assignments: BTreeMap<TopicPartition, Assignment>,
    errors: Vec<ReadError>,
    findings: Vec<String>,
    leftovers: Vec<Arc<str>>,
}

/// The metadata image built from the znodes, and the problems found while reading them.
#[derive(Debug)]
pub(crate) struct BuiltImage {
    pub(crate) image: ClusterImage,
    /// Descriptions of unexpected or missing znodes, which indicate changes by another ZooKeeper
    /// client.
    pub(crate) findings: Vec<String>,
    /// Deleted topics whose znodes have not all been removed yet.
    pub(crate) leftovers: Vec<Arc<str>>,
}

impl ImageBuilder {
    /// Parses the name of a child znode. An invalid name is reported in `findings`.
    pub(crate) fn parse_child(
        &mut self,
        (path, znode): ParentPathAndChildParser,
        name: &str,
    ) -> Option<Znode> {
        let znode = znode(name);
        if znode.is_none() {
            self.findings.push(format!("{path}/{name} has an invalid name and is ignored"));
        }
        znode
    }

    pub(crate) fn add(&mut self, znode: Znode, data: &[u8]) {
        if let Err(error) = self.try_add(znode, data) {
            self.errors.push(error);
        }
    }

    fn try_add(&mut self, znode: Znode, data: &[u8]) -> Result<(), ReadError> {
        let path = &znode.path();
        let record = match znode {
            Znode::ClusterId => {
                Record::Cluster(Cluster { id: json::parse_cluster_id(path, data)? })
            }
            // Skip these znodes while they are empty: they are created without data at startup.
            Znode::ProducerIds | Znode::Features if data.is_empty() => return Ok(()),
            Znode::ProducerIds => Record::ProducerIds(json::parse_producer_ids(path, data)?),
            Znode::Features => {
                for (name, level) in json::parse_features(path, data)? {
                    self.image.apply(&Record::Feature(Feature { name, level }));
                }
                return Ok(());
            }
            Znode::Mode => Record::Mode(json::parse_mode(path, data)?),
            Znode::LastBrokerEpoch => {
                Record::LastBrokerEpoch(json::parse_last_broker_epoch(path, data)?)
            }
            Znode::FeatureLevels => {
                Record::FeatureLevels(json::parse_checking_format_version(path, data)?)
            }
            Znode::Lineage => Record::Lineage(json::parse_checking_format_version(path, data)?),
            Znode::DeletionProof(sequence) => Record::DeletionProof(DeletionProof {
                sequence,
                ..json::parse_checking_format_version(path, data)?
            }),
            Znode::Mirror(topic) => {
                Record::Mirror(Mirror { topic, ..json::parse_checking_format_version(path, data)? })
            }
            Znode::FormerMirror(it) => Record::FormerMirror(Mirror {
                name: it.mirror,
                topic: it.topic,
                ..json::parse_checking_format_version(path, data)?
            }),
            Znode::Tier(id) => {
                Record::from(Tier { id, ..json::parse_checking_format_version(path, data)? })
            }
            Znode::Bucket => Record::Bucket(json::parse_checking_format_version(path, data)?),
            Znode::Copied => Record::Copied(json::parse_copied_position(path, data)?),
            Znode::Broker(id) => Record::Broker(json::parse_broker(path, data, id)?),
            Znode::Controller(id) => Record::Controller(json::parse_controller(path, data, id)?),
            Znode::Config(resource) => {
                Record::Config(Config { resource, values: json::parse_config(path, data)? })
            }
            Znode::Acls(pattern) => access::parse_acls(path, data, pattern)?,
            Znode::Entity(entity) => {
                access::parse_quotas_and_credentials(path, data, entity)?
                    .iter()
                    .for_each(|it| self.image.apply(it));
                return Ok(());
            }
            Znode::Topic(name) => {
                let value = json::parse_topic(path, data)?;
                self.add_topic(name, value);
                return Ok(());
            }
            Znode::State(id) => {
                let Some(assignment) = self.assignments.remove(&id) else { return Ok(()) };
                Record::from(json::parse_partition_state(path, data, id, assignment)?)
            }
        };
        self.image.apply(&record);
        Ok(())
    }

    fn add_topic(&mut self, name: Arc<str>, value: TopicValue) {
        let TopicValue { topic, assignments } = value;
        match topic {
            Some((id, partitions)) => {
                let topic = Topic { name: name.clone(), id, partitions };
                self.image.apply(&Record::Topic(topic));
            }
            None if assignments.is_empty() => self.leftovers.push(name.clone()),
            None => {}
        }
        for (partition, assignment) in assignments {
            let id = TopicPartition { topic: name.clone(), partition };
            self.assignments.insert(id, assignment);
        }
    }

    /// The `janus.version` in the znodes that were added so far.
    pub(crate) fn level(&self) -> Level {
        self.image.janus_version()
    }

    /// The partition state znodes that the caller still has to read, for the topics read so far.
    pub(crate) fn partition_state_znodes(&self) -> impl Iterator<Item = Znode> {
        self.assignments.keys().cloned().map(Znode::State)
    }

    /// Completes the image. All read errors are logged; the first one is returned.
    pub(crate) fn finish(mut self) -> Result<BuiltImage, ReadError> {
        // Give an initial state to each partition that has no state znode. Kafka's tools may write
        // only a topic's assignment, and expect the controller to create the states.
        for (id, assignment) in std::mem::take(&mut self.assignments) {
            if self.image.topics.contains_key(&id.topic) {
                let path = Znode::State(id.clone()).path();
                self.findings
                    .push(format!("{path} is missing; the partition starts with an initial state"));
                self.image.apply(&Record::from(new_partition(id, assignment)));
            }
        }
        for error in &self.errors {
            tracing::error!("{error}");
        }
        match self.errors.into_iter().next() {
            Some(error) => Err(error),
            None => Ok(BuiltImage {
                image: self.image,
                findings: self.findings,
                leftovers: self.leftovers,
            }),
        }
    }
}

/// A partition that has never had a leader. Its log is empty, so every replica is in sync.
fn new_partition(id: TopicPartition, assignment: Assignment) -> Partition {
    Partition {
        id,
        isr: assignment.replicas.clone().into(),
        replicas: assignment.replicas.into(),
        elr: Default::default(),
        last_known_leader: None,
        leader: None,
        leader_epoch: 0,
        partition_epoch: 0,
        recovering: false,
        adding_replicas: assignment.adding.into(),
        removing_replicas: assignment.removing.into(),
        states: Default::default(),
    }
}

//! Decodes Kafka's metadata records (KIP-631), and keeps the state that they describe.
//!
//! Values are not validated or converted here. A value that Janus does not support therefore causes
//! no error if a later record removes it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka::{DecodeError, Decoder};
use metadata::{Partition, ProducerIds, TopicPartition, Uuid};
use security::ScramCredential;

use crate::LogError;
use crate::error::corrupt;

const FRAME_VERSION: u32 = 1;
const NO_LEADER_CHANGE: i32 = -2;
pub(crate) const TOPIC_RESOURCE: i8 = 2;

const REGISTER_BROKER: u32 = 0;
const UNREGISTER_BROKER: u32 = 1;
const TOPIC: u32 = 2;
const PARTITION: u32 = 3;
const CONFIG: u32 = 4;
const PARTITION_CHANGE: u32 = 5;
const FENCE_BROKER: u32 = 7;
const UNFENCE_BROKER: u32 = 8;
const REMOVE_TOPIC: u32 = 9;
const DELEGATION_TOKEN: u32 = 10;
const SCRAM_CREDENTIAL: u32 = 11;
const FEATURE_LEVEL: u32 = 12;
const CLIENT_QUOTA: u32 = 14;
const PRODUCER_IDS: u32 = 15;
const BROKER_REGISTRATION_CHANGE: u32 = 17;
const ACL: u32 = 18;
const REMOVE_ACL: u32 = 19;
const NO_OP: u32 = 20;
const ZK_MIGRATION_STATE: u32 = 21;
const REMOVE_SCRAM_CREDENTIAL: u32 = 22;
const BEGIN_TRANSACTION: u32 = 23;
const END_TRANSACTION: u32 = 24;
const ABORT_TRANSACTION: u32 = 25;
const REMOVE_DELEGATION_TOKEN: u32 = 26;
const REGISTER_CONTROLLER: u32 = 27;
const CLEAR_ELR: u32 = 28;
const UNREGISTER_CONTROLLER: u32 = 29;

/// A client quota entity, as sorted pairs of entity type and name.
pub(crate) type QuotaEntityKey = Vec<(String, Option<String>)>;

#[derive(Default)]
pub(crate) struct ReplayedMetadata {
    pub(crate) features: BTreeMap<String, i16>,
    pub(crate) brokers: BTreeSet<i32>,
    pub(crate) topics: BTreeMap<Uuid, String>,
    /// The partitions, by topic id and index. Their topic name is left empty.
    pub(crate) partitions: BTreeMap<Uuid, BTreeMap<i32, Partition>>,
    /// The dynamic configurations, by resource type and name.
    pub(crate) configs: BTreeMap<(i8, String), BTreeMap<String, String>>,
    pub(crate) acls: BTreeMap<Uuid, Acl>,
    /// The SCRAM credentials, by user and mechanism.
    pub(crate) credentials: BTreeMap<(String, i8), ScramCredential>,
    pub(crate) quotas: BTreeMap<(QuotaEntityKey, String), f64>,
    pub(crate) producer_ids: Option<ProducerIds>,
    pub(crate) delegation_tokens: BTreeSet<String>,
    pub(crate) zk_migration_state: i8,
    /// The records of the open metadata transaction (KIP-868). If the log ends within one, Kafka's
    /// next controller would abort it.
    transaction: Option<Vec<(u32, u32, Decoder)>>,
}

pub(crate) struct Acl {
    pub(crate) resource_type: i8,
    pub(crate) name: String,
    pub(crate) pattern_type: i8,
    pub(crate) principal: String,
    pub(crate) host: String,
    pub(crate) operation: i8,
    pub(crate) permission: i8,
}

impl ReplayedMetadata {
    /// Applies the next encoded metadata record, or buffers it while a transaction is open.
    pub(crate) fn apply_or_buffer_record(&mut self, value: Bytes) -> Result<(), LogError> {
        let mut d = Decoder::new(value);
        let frame = d.unsigned_varint()?;
        if frame != FRAME_VERSION {
            return Err(LogError::TooNew(format!("a record of frame version {frame}")));
        }
        let (kind, version) = (d.unsigned_varint()?, d.unsigned_varint()?);
        match (kind, version, &mut self.transaction) {
            (BEGIN_TRANSACTION, 0, None) => self.transaction = Some(Vec::new()),
            (ABORT_TRANSACTION, 0, Some(_)) => self.transaction = None,
            (END_TRANSACTION, 0, Some(_)) => {
                for (kind, version, mut d) in self.transaction.take().unwrap_or_default() {
                    self.decode_and_apply_record(kind, version, &mut d)?;
                }
            }
            (BEGIN_TRANSACTION | END_TRANSACTION | ABORT_TRANSACTION, 0, _) => {
                return Err(corrupt("a transaction marker is out of place"));
            }
            (_, _, Some(records)) => records.push((kind, version, d)),
            (_, _, None) => self.decode_and_apply_record(kind, version, &mut d)?,
        }
        Ok(())
    }

    /// Decodes and applies one record. Fields after the last one that Janus needs are not read.
    fn decode_and_apply_record(
        &mut self,
        kind: u32,
        version: u32,
        d: &mut Decoder,
    ) -> Result<(), LogError> {
        match (kind, version) {
            (REGISTER_BROKER, 0..=4) => _ = self.brokers.insert(d.i32()?),
            (UNREGISTER_BROKER, 0) => _ = self.brokers.remove(&d.i32()?),
            (TOPIC, 0) => {
                let name = decode_string(d)?;
                self.topics.insert(d.uuid()?, name);
            }
            (REMOVE_TOPIC, 0) => {
                let id = d.uuid()?;
                let name = self.topics.remove(&id).ok_or_else(|| unknown_topic(id))?;
                self.partitions.remove(&id);
                self.configs.remove(&(TOPIC_RESOURCE, name));
            }
            (PARTITION, 0..=2) => self.add_partition(d)?,
            (PARTITION_CHANGE, 0..=2) => self.change_partition(d)?,
            (CONFIG, 0) => {
                let values = self.configs.entry((d.i8()?, decode_string(d)?)).or_default();
                match (decode_string(d)?, decode_nullable_string(d)?) {
                    (key, Some(value)) => values.insert(key, value),
                    (key, None) => values.remove(&key),
                };
            }
            (ACL, 0) => _ = self.acls.insert(d.uuid()?, decode_acl(d)?),
            (REMOVE_ACL, 0) => _ = self.acls.remove(&d.uuid()?),
            (SCRAM_CREDENTIAL, 0) => {
                self.credentials.insert((decode_string(d)?, d.i8()?), decode_credential(d)?);
            }
            (REMOVE_SCRAM_CREDENTIAL, 0) => {
                _ = self.credentials.remove(&(decode_string(d)?, d.i8()?))
            }
            (CLIENT_QUOTA, 0) => {
                let (key, value, is_removed) =
                    ((decode_quota_entity(d)?, decode_string(d)?), d.f64()?, d.bool()?);
                match is_removed {
                    true => self.quotas.remove(&key),
                    false => self.quotas.insert(key, value),
                };
            }
            (PRODUCER_IDS, 0) => {
                // Ignore which broker was allocated the block of producer ids, because Kafka's
                // snapshots do not keep that either.
                let (_broker, _broker_epoch, next) = (d.i32()?, d.i64()?, d.i64()?);
                self.producer_ids = Some(ProducerIds { next, broker: -1, broker_epoch: -1 });
            }
            (FEATURE_LEVEL, 0) => _ = self.features.insert(decode_string(d)?, d.i16()?),
            (DELEGATION_TOKEN, 0) => _ = self.delegation_tokens.insert(decode_token_id(d)?),
            (REMOVE_DELEGATION_TOKEN, 0) => _ = self.delegation_tokens.remove(&decode_string(d)?),
            (ZK_MIGRATION_STATE, 0) => self.zk_migration_state = d.i8()?,
            // Ignore records about registrations, fencing and ELRs. After the import, servers
            // register again, and partition leaders are elected by comparing the replicas' logs.
            (BROKER_REGISTRATION_CHANGE, 0..=3)
            | (FENCE_BROKER | UNFENCE_BROKER | CLEAR_ELR | NO_OP, 0)
            | (REGISTER_CONTROLLER | UNREGISTER_CONTROLLER, 0) => {}
            _ => return Err(LogError::TooNew(format!("version {version} of record type {kind}"))),
        }
        Ok(())
    }

    fn add_partition(&mut self, d: &mut Decoder) -> Result<(), LogError> {
        let (index, topic) = (d.i32()?, d.uuid()?);
        if !self.topics.contains_key(&topic) {
            return Err(unknown_topic(topic));
        }
        let mut list = || decode_ids(d).map(|it| it.unwrap_or_default().into());
        let partition = Partition {
            id: TopicPartition::new("", index),
            replicas: list()?,
            isr: list()?,
            removing_replicas: list()?,
            adding_replicas: list()?,
            leader: Some(d.i32()?).filter(|it| *it >= 0),
            leader_epoch: d.i32()?,
            partition_epoch: d.i32()?,
            elr: Default::default(),
            last_known_leader: None,
            recovering: false,
            states: Default::default(),
        };
        self.partitions.entry(topic).or_default().insert(index, partition);
        Ok(())
    }

    /// Applies a `PartitionChangeRecord`. It carries no epochs, so they are incremented here.
    fn change_partition(&mut self, d: &mut Decoder) -> Result<(), LogError> {
        let (index, topic) = (d.i32()?, d.uuid()?);
        let partition = self.partitions.get_mut(&topic).and_then(|it| it.get_mut(&index));
        let partition = partition
            .ok_or_else(|| corrupt(format!("partition {index} of topic {topic} is unknown")))?;
        partition.partition_epoch = partition.partition_epoch.saturating_add(1);
        for _ in 0..d.tag_count()? {
            let tag = d.begin_tag()?;
            let list = match tag.number {
                0 => Some(&mut partition.isr),
                2 => Some(&mut partition.replicas),
                3 => Some(&mut partition.removing_replicas),
                4 => Some(&mut partition.adding_replicas),
                _ => None,
            };
            if let Some(list) = list
                && let Some(changed) = decode_ids(d)?
            {
                *list = changed.into();
            }
            let leader = if tag.number == 1 { d.i32()? } else { NO_LEADER_CHANGE };
            if leader != NO_LEADER_CHANGE {
                partition.leader = Some(leader).filter(|it| *it >= 0);
                partition.leader_epoch = partition.leader_epoch.saturating_add(1);
            }
            d.skip_tag();
            d.end_tag(tag)?;
        }
        Ok(())
    }
}

fn unknown_topic(id: Uuid) -> LogError {
    corrupt(format!("topic {id} is unknown"))
}

fn decode_string(d: &mut Decoder) -> Result<String, DecodeError> {
    Ok(d.string(true)?.to_string())
}

fn decode_nullable_string(d: &mut Decoder) -> Result<Option<String>, DecodeError> {
    Ok(d.nullable_string(true)?.map(|it| it.to_string()))
}

fn decode_ids(d: &mut Decoder) -> Result<Option<Vec<i32>>, DecodeError> {
    d.nullable_array(true, 0, 4, |d, _| d.i32())
}

fn decode_acl(d: &mut Decoder) -> Result<Acl, DecodeError> {
    Ok(Acl {
        resource_type: d.i8()?,
        name: decode_string(d)?,
        pattern_type: d.i8()?,
        principal: decode_string(d)?,
        host: decode_string(d)?,
        operation: d.i8()?,
        permission: d.i8()?,
    })
}

fn decode_credential(d: &mut Decoder) -> Result<ScramCredential, DecodeError> {
    Ok(ScramCredential {
        salt: d.bytes(true)?.to_vec(),
        stored_key: d.bytes(true)?.to_vec(),
        server_key: d.bytes(true)?.to_vec(),
        iterations: d.i32()?.cast_unsigned(),
    })
}

fn decode_quota_entity(d: &mut Decoder) -> Result<QuotaEntityKey, DecodeError> {
    let mut parts = d.array(true, 0, 3, |d, _| {
        let part = (decode_string(d)?, decode_nullable_string(d)?);
        d.skip_tags().map(|()| part)
    })?;
    parts.sort();
    Ok(parts)
}

fn decode_token_id(d: &mut Decoder) -> Result<String, DecodeError> {
    let _principals =
        (decode_string(d)?, decode_string(d)?, d.array(true, 0, 1, |d, _| decode_string(d))?);
    let _timestamps = (d.i64()?, d.i64()?, d.i64()?);
    decode_string(d)
}

//! Compares what clients see before and after a migration between Kafka and Janus.

use std::collections::BTreeMap;

use admin_client::groups::SHARE;
use admin_client::{
    Client, Destination, EARLIEST, Isolation, LATEST, PartitionName, Resource, check_error_code,
};
use anyhow::{Context, Result};
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use kafka::messages::{
    DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest, FetchRequest, FetchResponse,
    MetadataResponse,
};
use serde::{Deserialize, Serialize};
use util::words::plain_count_with_noun;

/// The DescribeConfigs sources of dynamic configs: topic, broker and default broker.
const DYNAMIC_SOURCES: [i8; 3] = [1, 2, 3];
/// The DescribeConfigs type of a comma-separated list.
const LIST_TYPE: i8 = 7;

/// The cluster state that clients see. Each map is keyed by a readable description of the entry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClientVisibleSnapshot {
    /// Values that must be equal in both snapshots, such as configs and replica assignments.
    values: BTreeMap<String, String>,
    /// Log end offsets and committed offsets. They may only increase between two snapshots.
    offsets: BTreeMap<String, i64>,
    /// Each partition's last offset, and the CRC of the batch that contains it. Compacted topics
    /// are omitted, because compaction rewrites batches.
    batches: BTreeMap<String, (i64, u32)>,
}

impl ClientVisibleSnapshot {
    /// Takes a snapshot of the cluster. Given an earlier snapshot, `before`, rereads the batches
    /// recorded in it so that their checksums can be compared.
    pub async fn take(client: &mut Client, before: Option<&Self>) -> Result<Self> {
        let mut snapshot = Self::default();
        let metadata = client.metadata(None).await?;
        snapshot.values.insert("cluster ID".into(), client.cluster_id.clone().unwrap_or_default());
        snapshot.add_topics(client, &metadata, before).await?;
        snapshot
            .add_configs_and_detect_compaction(
                client,
                "the broker default",
                Resource::broker_default(),
            )
            .await?;
        for broker in Vec::from_iter(client.broker_ids()) {
            snapshot
                .add_configs_and_detect_compaction(
                    client,
                    &format!("broker {broker}"),
                    Resource::broker(broker),
                )
                .await?;
        }
        for (group, (_, listed)) in client.list_groups().await? {
            let offsets = if listed.group_type.eq_ignore_ascii_case(SHARE) {
                snapshot.values.insert(format!("share group {group}"), "present".into());
                client.share_start_offsets(&group).await?
            } else {
                client.committed_offsets(&group).await?
            };
            for ((topic, index), offset) in offsets {
                let key = format!("offset of group {group} in {topic}-{index}");
                snapshot.offsets.insert(key, offset);
            }
        }
        snapshot.add_security_metadata(client).await?;
        Ok(snapshot)
    }

    async fn add_topics(
        &mut self,
        client: &mut Client,
        metadata: &MetadataResponse,
        before: Option<&Self>,
    ) -> Result<()> {
        let starts =
            client.wait_for_all_offsets(metadata, EARLIEST, Isolation::Uncommitted).await?;
        let ends = client.wait_for_all_offsets(metadata, LATEST, Isolation::Uncommitted).await?;
        for topic in &metadata.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            self.values.insert(format!("ID of topic {name}"), topic.topic_id.to_string());
            let is_compacted = self
                .add_configs_and_detect_compaction(
                    client,
                    &format!("topic {name}"),
                    Resource::topic(name),
                )
                .await?;
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let offset = |offsets: &BTreeMap<PartitionName, i64>| {
                    let found = offsets.get(&(name.to_owned(), index)).copied();
                    found.with_context(|| format!("the response does not include {name}-{index}"))
                };
                let (start, end) = (offset(&starts)?, offset(&ends)?);
                self.values.insert(
                    format!("replicas of {name}-{index}"),
                    format!("{:?}", partition.replica_nodes),
                );
                self.offsets.insert(format!("log end of {name}-{index}"), end);
                let key = format!("batch of {name}-{index}");
                let last = before.map_or(Some(end - 1), |it| Some(it.batches.get(&key)?.0));
                let Some(last) = last.filter(|it| !is_compacted && (start..end).contains(it))
                else {
                    continue;
                };
                let wanted = FetchPartition {
                    partition: index,
                    fetch_offset: last,
                    partition_max_bytes: 1,
                    ..Default::default()
                };
                let topic = FetchTopic {
                    topic: name.into(),
                    topic_id: topic.topic_id,
                    partitions: vec![wanted],
                };
                let crc = fetch_crc(client, Destination::Leader(name, index), topic).await;
                self.batches.insert(
                    key,
                    (last, crc.with_context(|| format!("cannot read {name}-{index}"))?),
                );
            }
        }
        Ok(())
    }

    /// Records a resource's dynamic configs. Returns whether it is a compacted topic.
    async fn add_configs_and_detect_compaction(
        &mut self,
        client: &mut Client,
        owner: &str,
        resource: Resource,
    ) -> Result<bool> {
        let configs = client.describe_configs(&resource).await?;
        let is_topic = owner.starts_with("topic ");
        for config in &configs {
            let sources = if is_topic { &DYNAMIC_SOURCES[..1] } else { &DYNAMIC_SOURCES[1..] };
            if sources.contains(&config.config_source) {
                let value = normalize_value(
                    config.value.as_deref().unwrap_or_default(),
                    config.config_type,
                );
                self.values.insert(format!("{} of {owner}", config.name), value);
            }
        }
        let policy = configs.iter().find(|it| &*it.name == "cleanup.policy");
        Ok(policy.and_then(|it| it.value.as_deref()).is_some_and(|it| it.contains("compact")))
    }

    async fn add_security_metadata(&mut self, client: &mut Client) -> Result<()> {
        for acl in client.describe_enforced_acls().await? {
            self.values.insert(format!("ACL {acl}"), "present".into());
        }
        let users = client.call(&DescribeUserScramCredentialsRequest { users: None }).await?;
        check_error_code("cannot list users", users.error_code, users.error_message.as_deref())?;
        for user in &users.results {
            for it in &user.credential_infos {
                let key = format!(
                    "SCRAM iterations of user {} for mechanism {}",
                    user.user, it.mechanism
                );
                self.values.insert(key, it.iterations.to_string());
            }
        }
        let quotas = client.call(&DescribeClientQuotasRequest::default()).await?;
        check_error_code("cannot list quotas", quotas.error_code, quotas.error_message.as_deref())?;
        for entry in quotas.entries.iter().flatten() {
            let parts = entry.entity.iter().map(|it| {
                format!("{}={}", it.entity_type, it.entity_name.as_deref().unwrap_or("<default>"))
            });
            let mut entity = Vec::from_iter(parts);
            entity.sort();
            for it in &entry.values {
                self.values
                    .insert(format!("{} of {}", it.key, entity.join(",")), it.value.to_string());
            }
        }
        Ok(())
    }

    pub fn format_counts(&self) -> String {
        format!(
            "{}, {} and {}",
            plain_count_with_noun(self.values.len(), "value"),
            plain_count_with_noun(self.offsets.len(), "offset"),
            plain_count_with_noun(self.batches.len(), "checksum")
        )
    }

    pub fn differences(&self, now: &Self) -> Vec<String> {
        let mut differences = Vec::new();
        for (key, before) in &self.values {
            match now.values.get(key) {
                Some(after) if after == before => {}
                Some(after) => differences.push(format!("{key}: was {before}, is {after}")),
                None => differences.push(format!("{key}: was {before}, is missing")),
            }
        }
        let new = now.values.iter().filter(|(key, _)| !self.values.contains_key(*key));
        differences.extend(new.map(|(key, after)| format!("{key}: was missing, is {after}")));
        for (key, before) in &self.offsets {
            match now.offsets.get(key) {
                Some(after) if after >= before => {}
                Some(after) => {
                    differences.push(format!("{key}: went back from {before} to {after}"))
                }
                None => differences.push(format!("{key}: was {before}, is missing")),
            }
        }
        // Compare only the batches that still exist, because retention may have removed others.
        for (key, after) in
            now.batches.iter().filter(|(key, it)| self.batches.get(*key) != Some(it))
        {
            differences.push(format!("{key} at offset {}: the checksum differs", after.0));
        }
        differences
    }
}

async fn fetch_crc(client: &mut Client, leader: Destination<'_>, topic: FetchTopic) -> Result<u32> {
    const CRC: std::ops::Range<usize> = 17..21;
    let request = FetchRequest { topics: vec![topic], ..Default::default() };
    let code = |response: &FetchResponse| {
        let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
        partitions.next().map_or(0, |it| it.error_code)
    };
    let response = client.call_with_retries(leader, &request, code).await?.response;
    check_error_code("the fetch failed", response.error_code, None)?;
    let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
    let partition = partitions.next().context("the response is empty")?;
    check_error_code("the fetch failed", partition.error_code, None)?;
    let bytes = partition.records.iter().flat_map(|it| it.to_bytes());
    let crc = Vec::from_iter(bytes.take(CRC.end).skip(CRC.start));
    Ok(u32::from_be_bytes(crc.try_into().ok().context("the response has no batch")?))
}

/// Removes the spaces around the entries of a list. Kafka describes a list without them, and Janus
/// as it was set.
fn normalize_value(value: &str, config_type: i8) -> String {
    match config_type {
        LIST_TYPE => Vec::from_iter(value.split(',').map(str::trim)).join(","),
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_may_advance_and_nothing_else_may_change() {
        let before = ClientVisibleSnapshot {
            values: [("a".into(), "1".into()), ("b".into(), "1".into())].into(),
            offsets: [("end".into(), 5), ("group".into(), 5)].into(),
            batches: [("kept".into(), (4, 7)), ("expired".into(), (4, 7))].into(),
        };
        let mut after = before.clone();
        after.offsets.insert("end".into(), 9);
        after.batches.remove("expired");
        assert_eq!(before.differences(&after), [""; 0]);
        after.values = [("a".into(), "2".into()), ("c".into(), "1".into())].into();
        after.offsets = [("end".into(), 4)].into();
        after.batches.insert("kept".into(), (4, 8));
        assert_eq!(
            before.differences(&after),
            [
                "a: was 1, is 2",
                "b: was 1, is missing",
                "c: was missing, is 1",
                "end: went back from 5 to 4",
                "group: was 5, is missing",
                "kept at offset 4: the checksum differs",
            ]
        );
    }

    #[test]
    fn spaces_matter_except_around_the_entries_of_a_list() {
        assert_eq!(normalize_value("compact, delete", LIST_TYPE), "compact,delete");
        assert_eq!(normalize_value("a, b", 2), "a, b");
    }
}

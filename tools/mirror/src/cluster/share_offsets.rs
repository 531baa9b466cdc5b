//! Reads and sets the start offsets of share groups.

use kafka::ErrorCode;
use kafka::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use kafka::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponseGroup,
};
use metadata::TopicPartition;
use mirror_protocol::Failure;
use security::Operation;

use super::{Cluster, Committed, GroupOffsets, Outcomes, PARTITIONS_PER_REQUEST, Positions};
use crate::error::{MirrorError, Result, quoted};

impl Cluster {
    pub(super) async fn start_offsets(
        &self,
        broker: i32,
        groups: &[&str],
    ) -> Result<Outcomes<Positions>> {
        let wanted = groups.iter().map(|it| DescribeShareGroupOffsetsRequestGroup {
            group_id: (*it).into(),
            topics: None,
        });
        let request = DescribeShareGroupOffsetsRequest { groups: wanted.collect() };
        let found = self.call(broker, &request).await?.groups;
        Ok(found.iter().map(|it| (it.group_id.to_string(), self.read_start_offsets(it))).collect())
    }

    fn read_start_offsets(
        &self,
        found: &DescribeShareGroupOffsetsResponseGroup,
    ) -> Result<Positions> {
        let check = |code: i16| match code.into() {
            ErrorCode::GroupIdNotFound
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId => Ok(()),
            _ => self.check_group(&found.group_id, Operation::Describe, "read the offsets", code),
        };
        check(found.error_code)?;
        let mut positions = Positions::default();
        for topic in &found.topics {
            for it in &topic.partitions {
                // With a start offset, an error concerns only the lag.
                if it.start_offset < 0 {
                    check(it.error_code)?;
                } else {
                    let partition = TopicPartition::new(&*topic.topic_name, it.partition_index);
                    positions.offsets.insert(partition, Committed::at(it.start_offset));
                }
            }
        }
        Ok(positions)
    }

    /// Creates the group if it does not exist.
    pub(super) async fn set_start_offsets(
        &self,
        broker: i32,
        group: &str,
        offsets: &GroupOffsets,
    ) -> Result<()> {
        let mut outcome = Ok(());
        for chunk in Vec::from_iter(offsets).chunks(PARTITIONS_PER_REQUEST) {
            let topics = chunk.chunk_by(|a, b| a.0.topic == b.0.topic).map(|same| {
                let partitions =
                    same.iter().map(|(name, it)| AlterShareGroupOffsetsRequestPartition {
                        partition_index: name.partition,
                        start_offset: it.offset,
                    });
                AlterShareGroupOffsetsRequestTopic {
                    topic_name: (*same[0].0.topic).into(),
                    partitions: partitions.collect(),
                }
            });
            let request =
                AlterShareGroupOffsetsRequest { group_id: group.into(), topics: topics.collect() };
            let response = self.call(broker, &request).await?;
            let code = ErrorCode::from(response.error_code);
            // The message says that the name belongs to another type of group, or that share groups
            // are disabled.
            if let ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion = code {
                let failure =
                    Failure::new(code, response.error_message.as_deref().unwrap_or(code.name()));
                let action = format!("set the offsets of share group {}", quoted(group));
                return Err(MirrorError::of_failure(self.side, action, &failure));
            }
            self.check_group(group, Operation::Read, "set the offsets", response.error_code)?;
            let codes = response.responses.iter().flat_map(|topic| {
                topic.partitions.iter().map(|it| (&*topic.topic_name, it.error_code))
            });
            outcome = outcome.and(self.check_commit(group, chunk.len(), codes)?);
        }
        outcome
    }
}

//! Requests for committed offsets.

use anyhow::Result;
use serde_json::{Value, json};

use super::{TargetPartition, Workload};

impl Workload<'_> {
    pub(super) fn send_random_offset_request(&mut self) -> Result<()> {
        let member = self.committer_fields();
        match self.random_below(10) {
            0..4 => self.commit_offsets(&member),
            4..9 => self.fetch_offsets(&member),
            _ => {
                let topics = self.random_topic_array(
                    |_, it| json!({"Name": it.name, "Partitions": [{"PartitionIndex": it.index}]}),
                );
                self.call_with_random_version(
                    "OffsetDelete",
                    json!({"GroupId": member["GroupId"], "Topics": topics}),
                )
            }
        }
        .map(drop)
    }

    pub(super) fn random_partition_commit(&mut self, target: &TargetPartition) -> Value {
        let metadata = self.pick(&[json!(null), json!(""), json!("note")]);
        json!({
            "PartitionIndex": target.index, "CommittedOffset": self.random_below(100) - 2,
            "CommittedLeaderEpoch": self.pick(&[-1, 0, 7]),
            "CommittedMetadata": self.pick_usual_or_rare(metadata, &[json!("x".repeat(4097))]),
        })
    }

    fn commit_offsets(&mut self, member: &Value) -> Result<Value> {
        let topics = self.random_topic_array(
            |w, it| json!({"Name": it.name, "TopicId": it.id, "Partitions": [w.random_partition_commit(&it)]}),
        );
        let body = json!({
            "GroupId": member["GroupId"], "GenerationIdOrMemberEpoch": member["GenerationId"],
            "MemberId": member["MemberId"], "GroupInstanceId": member["GroupInstanceId"],
            "Topics": topics,
        });
        self.call_with_random_version("OffsetCommit", body)
    }

    fn fetch_offsets(&mut self, member: &Value) -> Result<Value> {
        let (target, named) = (self.random_target(), self.chance(60));
        let mut topics = json!([{"Name": target.name, "PartitionIndexes": [target.index, 3]}]);
        let mut body = json!({
            "GroupId": member["GroupId"], "Topics": named.then_some(&topics),
            "RequireStable": self.chance(50),
        });
        topics[0]["TopicId"] = target.id;
        body["Groups"] = json!([{
            "GroupId": member["GroupId"], "Topics": named.then_some(&topics),
            "MemberId": member["MemberId"], "MemberEpoch": member["GenerationId"],
        }]);
        self.call_with_random_version("OffsetFetch", body)
    }
}

//! One stream thread that joins, commits and leaves. With two, the assignors could choose different tasks.

use anyhow::Result;
use serde_json::{Value, json};

use super::{NEVER_MS, OPERATIONS, Workload, succeeded};
use crate::codec::number;

const THREAD: &str = "thread";

impl Workload<'_> {
    pub(super) fn run_streams_group(&mut self) -> Result<()> {
        let (group, source) = (self.prefixed_name("app"), self.pick(&["a", "a", "a", "c"]));
        // A rejected first request would leave an empty group only in Kafka.
        let mut epoch = self.join_streams_group(source, false)?.unwrap_or_default();
        for _ in 0..OPERATIONS / 2 {
            match self.random_below(10) {
                0 => epoch = self.join_streams_group(source, true)?.unwrap_or(epoch),
                1..4 => {
                    let sent = self.pick(&[epoch, epoch, epoch, epoch + 5, -1, -3]);
                    let member = self.pick_usual_or_rare(THREAD, &["other", ""]);
                    let body = json!({"GroupId": group, "MemberId": member, "MemberEpoch": sent});
                    let response = self.call_with_random_version("StreamsGroupHeartbeat", body)?;
                    if succeeded(&response) && sent > 0 {
                        epoch = number(&response["MemberEpoch"]);
                    }
                }
                4..7 => self.commit_as_stream_thread(epoch)?,
                7 => {
                    let (api, body) = self.pick(&[
                        ("ConsumerGroupDescribe", json!({"GroupIds": [group]})),
                        ("DescribeGroups", json!({"Groups": [group]})),
                        (
                            "OffsetDelete",
                            json!({"GroupId": group, "Topics": self.first_partition("a")}),
                        ),
                    ]);
                    self.call_with_random_version(api, body)?;
                }
                _ => {
                    let id = self.pick_usual_or_rare(group.clone(), &[self.prefixed_name("none")]);
                    self.call_with_random_version(
                        "StreamsGroupDescribe",
                        json!({"GroupIds": [id]}),
                    )?;
                }
            }
        }
        self.call_with_random_version("DeleteGroups", json!({"GroupsNames": [group]})).map(drop)
    }

    /// Returns the member epoch, unless the join is rejected.
    fn join_streams_group(&mut self, source: &str, may_be_invalid: bool) -> Result<Option<i64>> {
        let subtopology =
            json!({"SubtopologyId": "0", "SourceTopics": [self.prefixed_name(source)]});
        let mut body = json!({
            "GroupId": self.prefixed_name("app"), "MemberId": THREAD, "RebalanceTimeoutMs": NEVER_MS,
            "ProcessId": "process", "ClientTags": [], "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [],
            "Topology": {"Subtopologies": [subtopology]},
        });
        if may_be_invalid && self.chance(50) {
            let reading =
                |it: &str| json!({"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [it]}]});
            let (field, value) = self.pick(&[
                ("RebalanceTimeoutMs", json!(-1)),
                ("Topology", Value::Null),
                ("Topology", reading("__consumer_offsets")),
                ("Topology", reading("not valid")),
                ("Topology", reading(&self.prefixed_name("b"))),
                ("StandbyTasks", Value::Null),
                ("ActiveTasks", json!([{"SubtopologyId": "0", "Partitions": [0]}])),
                ("RackId", json!("")),
            ]);
            body[field] = value;
        }
        let response = self.call_with_random_version("StreamsGroupHeartbeat", body)?;
        Ok(succeeded(&response).then(|| number(&response["MemberEpoch"])))
    }

    fn commit_as_stream_thread(&mut self, epoch: i64) -> Result<()> {
        let (member, epoch) =
            self.pick(&[(THREAD, epoch), (THREAD, epoch), (THREAD, epoch + 1), ("", -1)]);
        let body = json!({
            "GroupId": self.prefixed_name("app"), "MemberId": member, "GenerationIdOrMemberEpoch": epoch,
            "Topics": self.first_partition("a"),
        });
        self.call_with_versions("OffsetCommit", 8..=9, body).map(drop)
    }

    fn first_partition(&self, topic: &str) -> Value {
        json!([{"Name": self.prefixed_name(topic), "Partitions": [{"PartitionIndex": 0}]}])
    }
}

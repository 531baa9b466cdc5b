//! Two share sessions that fetch and acknowledge the records of one partition.

use anyhow::Result;
use serde_json::{Value, json};

use super::{OPERATIONS, PAST_MS, TIMEOUT_MS, Workload, succeeded};
use crate::codec::{items, number};

/// Long enough for Kafka to load the state and to finish a release, which it does in the background.
const MAX_WAIT_MS: i64 = 150;
const FIRST_WAIT_MS: i64 = 5_000;

#[derive(Default)]
struct Member {
    /// The epoch of the session's next request.
    epoch: i64,
    /// The first and last offsets of the acquired ranges that are not acknowledged.
    held: Vec<(i64, i64)>,
}

impl Workload<'_> {
    pub(super) fn run_queue(&mut self) -> Result<()> {
        let (group, topic) = (self.prefixed_name("queue"), self.prefixed_name("a"));
        self.produce_to_queue()?;
        let offsets =
            json!([{"TopicName": topic, "Partitions": [{"PartitionIndex": 0, "StartOffset": 0}]}]);
        self.call_with_random_version(
            "AlterShareGroupOffsets",
            json!({"GroupId": group, "Topics": offsets}),
        )?;
        let mut members = [Member::default(), Member::default()];
        self.share_fetch(0, &mut members[0], FIRST_WAIT_MS)?;
        for _ in 0..OPERATIONS / 2 {
            let index = self.pick(&[0, 1]);
            let member = &mut members[index];
            match self.random_below(10) {
                0..2 => self.produce_to_queue()?,
                2 => {
                    let topics = json!([{"TopicName": topic, "Partitions": [0]}]);
                    let body = json!({"Groups": [{"GroupId": group, "Topics": topics}]});
                    self.call_with_random_version("DescribeShareGroupOffsets", body)?;
                }
                3..8 if !member.held.is_empty() => self.share_acknowledge(index, member)?,
                _ => self.share_fetch(index, member, MAX_WAIT_MS)?,
            }
        }
        for (index, member) in members.iter().enumerate().filter(|it| it.1.epoch > 0) {
            let mut body = self.share_request(index, member, json!([]));
            body["ShareSessionEpoch"] = (-1).into();
            self.call_with_random_version("ShareAcknowledge", body)?;
        }
        self.call_with_random_version("ShareGroupDescribe", json!({"GroupIds": [group]}))?;
        self.call_with_random_version("DeleteGroups", json!({"GroupsNames": [group]})).map(drop)
    }

    fn produce_to_queue(&mut self) -> Result<()> {
        let records = vec![json!([PAST_MS, null, "v"]); 1 + self.random_below(5) as usize];
        let batch = json!({"codec": 0, "producer": [-1, -1, -1], "transactional": false, "records": records});
        let topic = json!({"Name": self.prefixed_name("a"), "PartitionData": [{"Index": 0, "Records": batch}]});
        let body = json!({"Acks": -1, "TimeoutMs": TIMEOUT_MS, "TopicData": [topic]});
        self.call_with_versions("Produce", 9..=11, body).map(drop)
    }

    fn share_request(&self, index: usize, member: &Member, batches: Value) -> Value {
        let partition = json!({"PartitionIndex": 0, "AcknowledgementBatches": batches});
        json!({
            "GroupId": self.prefixed_name("queue"), "MemberId": format!("member-AAAAAAAAAAAAA{index}A"),
            "ShareSessionEpoch": member.epoch,
            "Topics": [{"TopicId": self.topic_id(&self.prefixed_name("a")), "Partitions": [partition]}],
        })
    }

    fn share_fetch(&mut self, index: usize, member: &mut Member, max_wait_ms: i64) -> Result<()> {
        let mut body = self.share_request(index, member, json!([]));
        let is_exact = self.chance(50);
        // Otherwise the limit is a hint, which the brokers apply differently to released records.
        let max_records =
            if is_exact || member.epoch == 0 && index == 0 { self.pick(&[1, 3, 100]) } else { 100 };
        for (field, value) in [
            (
                "ShareSessionEpoch",
                if member.epoch > 0 { self.pick_usual_or_rare(member.epoch, &[77]) } else { 0 },
            ),
            ("MaxWaitMs", max_wait_ms),
            ("MinBytes", 1),
            ("MaxRecords", max_records),
            ("BatchSize", 100),
            ("ShareAcquireMode", is_exact.into()),
        ] {
            body[field] = value.into();
        }
        let response = self.call_with_versions("ShareFetch", 2..=2, body)?;
        member.epoch += i64::from(succeeded(&response));
        let acquired = items(&response["Responses"][0]["Partitions"][0]["AcquiredRecords"]);
        member.held.extend(
            acquired.iter().map(|it| (number(&it["FirstOffset"]), number(&it["LastOffset"]))),
        );
        Ok(())
    }

    fn share_acknowledge(&mut self, index: usize, member: &mut Member) -> Result<()> {
        let (first, last) = member.held[0];
        let count = if self.chance(50) { 1 } else { last - first + 1 };
        let types = Vec::from_iter((0..count).map(|_| self.pick(&[1, 1, 1, 2, 2, 3, 0])));
        let is_renewal = self.chance(10);
        let types =
            self.pick_usual_or_rare(if is_renewal { vec![4] } else { types }, &[vec![], vec![9]]);
        let last = self.pick_usual_or_rare(last, &[first - 1, 1_000]);
        let batch = json!({"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types});
        let mut body = self.share_request(index, member, json!([batch]));
        body["IsRenewAck"] = is_renewal.into();
        let response = self.call_with_versions("ShareAcknowledge", 2..=2, body)?;
        member.epoch += i64::from(succeeded(&response));
        if succeeded(&response["Responses"][0]["Partitions"][0]) && !is_renewal {
            member.held.remove(0);
        }
        Ok(())
    }
}

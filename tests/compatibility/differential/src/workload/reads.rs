//! Requests that read a partition.

use anyhow::Result;
use serde_json::json;

use super::{PAST_MS, TIMEOUT_MS, Workload, succeeded};
use crate::normalize::UNKNOWN_ID;

impl Workload<'_> {
    pub(super) fn send_random_read_request(&mut self) -> Result<()> {
        match self.random_below(10) {
            0..5 => self.fetch(),
            5..8 => self.list_offsets(),
            8 => self.offset_for_leader_epoch(),
            _ => {
                let topics = self.random_topic_array(
                    |_, it| json!({"Name": it.name, "PartitionIndexes": [it.index]}),
                );
                self.call_with_random_version("DescribeProducers", json!({"Topics": topics}))
                    .map(drop)
            }
        }
    }

    fn random_leader_epoch(&mut self) -> i64 {
        let valid = self.pick(&[-1, 0]);
        self.pick_usual_or_rare(valid, &[5, -2])
    }

    fn fetch(&mut self) -> Result<()> {
        let mut topics = self.random_topic_array(|w, it| {
            let partition = json!({
                "Partition": it.index, "FetchOffset": w.random_offset(&it),
                "CurrentLeaderEpoch": w.random_leader_epoch(), "LastFetchedEpoch": w.pick_usual_or_rare(-1, &[0, 3]),
                "PartitionMaxBytes": w.pick_usual_or_rare(1 << 20, &[0, 1]),
            });
            json!({"Topic": it.name, "TopicId": it.id, "Partitions": [partition]})
        });
        let (id, epoch, version) = match self.fetch_session.clone() {
            Some(session) if self.chance(40) => session,
            _ => (json!(0), self.pick(&[-1, -1, 0]), 4 + self.random_below(15) as i16),
        };
        // Do not open a fetch session without partitions. Janus differs from Kafka here: it does
        // not open such a session, and does not close a session whose last partition is removed.
        let epoch = if topics.is_empty() && epoch == 0 {
            -1
        } else {
            self.pick_usual_or_rare(epoch, &[-1, 77])
        };
        // A session reorders its partitions, and only the first one gets a batch above its limit.
        let max_bytes = if epoch > 0 { 1 << 20 } else { self.pick_usual_or_rare(1 << 20, &[0, 1]) };
        if epoch != -1 {
            topics
                .iter_mut()
                .for_each(|it| it["Partitions"][0]["PartitionMaxBytes"] = (1 << 20).into());
        }
        let mut body = json!({
            "Topics": topics, "IsolationLevel": self.random_below(2), "SessionEpoch": epoch,
            "SessionId": self.pick_usual_or_rare(id, &[json!(UNKNOWN_ID)]),
            "MaxBytes": max_bytes,
        });
        let it = self.random_target();
        if self.chance(30)
            && !topics.is_empty()
            && topics.iter().all(|topic| topic["TopicId"] != it.id)
        {
            body["ForgottenTopicsData"] =
                json!([{"Topic": it.name, "TopicId": it.id, "Partitions": [it.index]}]);
        }
        let response = self.call_with_versions("Fetch", version..=version, body)?;
        if succeeded(&response) && response["SessionId"] != 0 {
            self.fetch_session = Some((response["SessionId"].clone(), epoch + 1, version));
        }
        Ok(())
    }

    fn list_offsets(&mut self) -> Result<()> {
        let topics = self.random_array(|w| {
            let (target, time) = (w.random_target(), PAST_MS + w.random_below(110));
            // Avoid MAX_TIMESTAMP (-3) after DeleteRecords: Kafka would search the deleted records
            // too.
            let largest = if w.has_deleted_records { -2 } else { -3 };
            let time = w.pick(&[-1, -1, -2, largest, time, time]);
            let partition = json!({
                "PartitionIndex": target.index, "CurrentLeaderEpoch": w.random_leader_epoch(),
                "Timestamp": w.pick_usual_or_rare(time, &[0, -4, -5, -6, -7, i64::MAX]),
            });
            json!({"Name": target.name, "Partitions": [partition]})
        });
        // Avoid `read_committed` with MAX_TIMESTAMP: Kafka finds nothing if that record is beyond
        // the last stable offset.
        let wants_largest = topics.iter().any(|it| it["Partitions"][0]["Timestamp"] == -3);
        let read_committed = self.random_below(2) == 1 && !wants_largest;
        let body = json!({
            "ReplicaId": -1, "IsolationLevel": i8::from(read_committed), "Topics": topics,
            "TimeoutMs": TIMEOUT_MS,
        });
        self.call_with_random_version("ListOffsets", body).map(drop)
    }

    fn offset_for_leader_epoch(&mut self) -> Result<()> {
        let topics = self.random_topic_array(|w, it| {
            let partition = json!({
                "Partition": it.index, "CurrentLeaderEpoch": w.random_leader_epoch(),
                "LeaderEpoch": w.pick(&[0, 0, 1, -1]),
            });
            json!({"Topic": it.name, "Partitions": [partition]})
        });
        self.call_with_random_version(
            "OffsetForLeaderEpoch",
            json!({"ReplicaId": -1, "Topics": topics}),
        )
        .map(drop)
    }
}

//! Generates Produce requests, and classic and KIP-890 transactions.

use std::collections::BTreeMap;

use anyhow::Result;
use serde_json::{Value, json};

use super::{NEVER_MS, PAST_MS, TIMEOUT_MS, TargetPartition, Workload, succeeded};
use crate::batch::BatchDefect;
use crate::codec::{items, number};
use crate::normalize::UNKNOWN_ID;
use crate::session::TestStep;

/// A record timestamp far in the future, in the year 2128.
const FUTURE_MS: i64 = 5_000_000_000_000;

#[derive(Clone, Copy, PartialEq)]
enum ProducerKind {
    Idempotent,
    Classic,
    /// A KIP-890 producer, which adds partitions implicitly and gets a new epoch with each
    /// transaction.
    Kip890,
}

#[derive(Default)]
pub(super) struct Producer {
    id: Value,
    epoch: i64,
    sequences: BTreeMap<(String, i64), i64>,
}

impl Workload<'_> {
    pub(super) fn produce_or_init_producer(&mut self) -> Result<()> {
        let target = self.random_target();
        if self.chance(50) {
            self.send_batch(None, &target)
        } else if self.producers[ProducerKind::Idempotent as usize].id.is_null() || self.chance(5) {
            self.init_producer(ProducerKind::Idempotent)
        } else {
            self.send_batch(Some(ProducerKind::Idempotent), &target)
        }
    }

    pub(super) fn send_random_transaction_request(&mut self) -> Result<()> {
        let kind = self.pick(&[ProducerKind::Classic, ProducerKind::Kip890]);
        if self.producers[kind as usize].id.is_null() {
            return self.init_producer(kind);
        }
        match self.random_below(20) {
            0..2 => self.init_producer(kind),
            2..9 => {
                let target = self.random_target();
                if kind == ProducerKind::Classic && self.chance(75) {
                    self.add_partition(&target)?;
                }
                self.send_batch(Some(kind), &target)
            }
            9..12 => self.commit_transactional_offsets(kind),
            12..17 => self.end_transaction(kind),
            17 => self.list_transactions(kind),
            _ => {
                let ids = self.random_array(|w| w.random_transactional_id(kind));
                self.call_with_random_version(
                    "DescribeTransactions",
                    json!({"TransactionalIds": ids}),
                )
                .map(drop)
            }
        }
    }

    fn random_transactional_id(&mut self, kind: ProducerKind) -> Value {
        let name = match kind {
            ProducerKind::Idempotent => return Value::Null,
            ProducerKind::Classic => self.prefixed_name("classic"),
            ProducerKind::Kip890 => self.prefixed_name("kip890"),
        };
        self.pick_usual_or_rare(name, &[self.prefixed_name("other"), String::new()]).into()
    }

    fn random_producer_fields(&mut self, kind: ProducerKind) -> Value {
        let producer = &self.producers[kind as usize];
        let (id, epoch) = (producer.id.clone(), producer.epoch);
        json!({
            "TransactionalId": self.random_transactional_id(kind),
            "ProducerId": self.pick_usual_or_rare(id.clone(), &[id, json!(UNKNOWN_ID)]),
            "ProducerEpoch": self.pick_usual_or_rare(epoch, &[(epoch - 1).max(0), epoch + 1]),
        })
    }

    /// Stores the producer id and epoch from a response, if it has them.
    fn update_producer(&mut self, kind: ProducerKind, response: &Value) {
        if succeeded(response) && response["ProducerId"].is_string() {
            let (id, epoch) = (response["ProducerId"].clone(), number(&response["ProducerEpoch"]));
            self.producers[kind as usize] = Producer { id, epoch, sequences: BTreeMap::new() };
        }
    }

    fn init_producer(&mut self, kind: ProducerKind) -> Result<()> {
        let mut body = self.random_producer_fields(kind);
        if body["ProducerId"].is_null() || self.chance(50) {
            body["ProducerId"] = json!(-1);
            body["ProducerEpoch"] = json!(self.pick_usual_or_rare(-1, &[0]));
        }
        body["TransactionTimeoutMs"] =
            json!(self.pick_usual_or_rare(NEVER_MS, &[0, -1, NEVER_MS + 1]));
        if kind != ProducerKind::Idempotent && body["ProducerId"] != -1 {
            // If a transaction is open, send its current producer epoch. With a stale epoch, Kafka
            // would abort the transaction and Janus would not.
            let ids = json!({"TransactionalIds": [body["TransactionalId"]]});
            let described = &self.call_with_random_version("DescribeTransactions", ids)?["TransactionStates"]
                [0];
            if described["TransactionState"] == "Ongoing" {
                body["ProducerEpoch"] = described["ProducerEpoch"].clone();
            }
        }
        let response = self.call_with_versions("InitProducerId", 0..=5, body.clone())?;
        if body["TransactionalId"] != self.prefixed_name("other") {
            self.update_producer(kind, &response);
        }
        Ok(())
    }

    fn random_batch(&mut self) -> Value {
        let mut records = Vec::new();
        for _ in 0..=self.random_below(3) {
            let (time, key) =
                (PAST_MS + self.random_below(100), format!("key{}", self.random_below(100)));
            let time = self.pick_usual_or_rare(time, &[time, -1, 0, FUTURE_MS]);
            records.push(json!([
                time,
                self.pick_usual_or_rare(Some(key), &[None]),
                self.pick_usual_or_rare(Some("value"), &[None, Some("")])
            ]));
        }
        let mut codec = self.pick(&[0, 0, 0, 0, 0, 1, 2, 3, 4]);
        if self.chance(3) {
            // Make the batch exceed the workload's smallest `max.message.bytes`.
            (records[0][2], codec) = (json!("x".repeat(1000)), 0);
        }
        json!({
            "records": records, "codec": codec,
            "producer": [-1, -1, -1], "transactional": false,
            "defect": self.pick_usual_or_rare(None, &BatchDefect::ALL.map(Some)),
        })
    }

    fn send_batch(&mut self, kind: Option<ProducerKind>, target: &TargetPartition) -> Result<()> {
        let mut batch = self.random_batch();
        let count = items(&batch["records"]).len() as i64;
        let acks = self.pick(&[-1, 1]);
        let mut body =
            json!({"Acks": self.pick_usual_or_rare(acks, &[acks, 2]), "TimeoutMs": TIMEOUT_MS});
        let (mut sequence, mut owner) = (0, None);
        if let Some(kind) = kind {
            let fields = self.random_producer_fields(kind);
            let producer = &self.producers[kind as usize];
            owner = (fields["ProducerId"] == producer.id).then_some(kind);
            // Vary the sequence only after the first batch: Kafka, unlike Janus, lets a producer
            // start a new log at a nonzero sequence.
            if let Some(&next) = owner.and(producer.sequences.get(&target.key())) {
                sequence = self.pick_usual_or_rare(next, &[0, next - 1, next + 1]);
            }
            batch["producer"] = json!([fields["ProducerId"], fields["ProducerEpoch"], sequence]);
            batch["transactional"] = json!((kind == ProducerKind::Idempotent) == self.chance(3));
            body["TransactionalId"] = fields["TransactionalId"].clone();
        }
        body["TopicData"] = json!([{
            "Name": target.name, "TopicId": target.id,
            "PartitionData": [{"Index": target.index, "Records": batch}],
        }]);
        let versions = match kind {
            Some(ProducerKind::Classic) => 3..=11,
            Some(ProducerKind::Kip890) => 12..=13,
            _ => 3..=13,
        };
        // Sometimes send the request twice, as a client's retry would.
        for _ in 0..self.pick_usual_or_rare(1, &[2]) {
            let response = self.call_with_versions("Produce", versions.clone(), body.clone())?;
            let partition = &response["Responses"][0]["PartitionResponses"][0];
            if succeeded(partition) {
                self.end_offsets.insert(target.key(), number(&partition["BaseOffset"]) + count);
                if let Some(kind) = owner {
                    self.producers[kind as usize].sequences.insert(target.key(), sequence + count);
                }
            }
        }
        Ok(())
    }

    fn add_partition(&mut self, target: &TargetPartition) -> Result<()> {
        let fields = self.random_producer_fields(ProducerKind::Classic);
        let partitions =
            self.pick_usual_or_rare(vec![target.index], &[vec![], vec![0, 1], vec![0, 99]]);
        let body = json!({
            "V3AndBelowTransactionalId": fields["TransactionalId"],
            "V3AndBelowProducerId": fields["ProducerId"],
            "V3AndBelowProducerEpoch": fields["ProducerEpoch"],
            "V3AndBelowTopics": [{"Name": target.name, "Partitions": partitions}],
        });
        self.call_with_versions("AddPartitionsToTxn", 0..=3, body).map(drop)
    }

    fn commit_transactional_offsets(&mut self, kind: ProducerKind) -> Result<()> {
        let mut body = self.random_producer_fields(kind);
        let member = self.committer_fields();
        body["GroupId"] = member["GroupId"].clone();
        if kind == ProducerKind::Classic && self.chance(80) {
            self.call_with_random_version("AddOffsetsToTxn", body.clone())?;
        }
        for field in ["MemberId", "GroupInstanceId"] {
            body[field] = member[field].clone();
        }
        body["GenerationIdOrMemberEpoch"] = member["GenerationId"].clone();
        body["Topics"] = self
            .random_topic_array(
                |w, it| json!({"Name": it.name, "TopicId": it.id, "Partitions": [w.random_partition_commit(&it)]}),
            )
            .into();
        self.call_with_versions(
            "TxnOffsetCommit",
            if kind == ProducerKind::Classic { 0..=4 } else { 5..=6 },
            body,
        )
        .map(drop)
    }

    fn end_transaction(&mut self, kind: ProducerKind) -> Result<()> {
        let mut body = self.random_producer_fields(kind);
        for _ in 0..self.pick(&[1, 1, 1, 2]) {
            body["Committed"] = json!(self.chance(55));
            let versions = if kind == ProducerKind::Classic { 0..=4 } else { 5..=5 };
            let response = self.call_with_versions("EndTxn", versions, body.clone())?;
            self.execute_and_record(TestStep::AwaitMarkers)?;
            self.update_producer(kind, &response);
        }
        Ok(())
    }

    fn list_transactions(&mut self, kind: ProducerKind) -> Result<()> {
        let states = ["Ongoing", "Empty", "CompleteCommit", "CompleteAbort", "Dead", "ongoing"];
        let body = json!({
            "StateFilters": self.chance(50).then(|| self.random_array(|w| json!(w.pick(&states)))),
            "ProducerIdFilters": self.chance(30).then(|| [self.producers[kind as usize].id.clone()]),
            "DurationFilter": self.pick(&[-1, -1, NEVER_MS]),
            "TransactionalIdPattern": self.pick(&[None, Some(""), Some(".*classic"), Some("classic"), Some("(")]),
        });
        self.call_with_random_version("ListTransactions", body).map(drop)
    }
}

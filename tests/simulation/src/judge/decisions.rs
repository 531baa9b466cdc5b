//! Checks that every transaction marker has a PrepareCommit or PrepareAbort record in
//! `__transaction_state`.
//!
//! Clients would not notice the loss of such a record: the producer retries, and the next
//! coordinator makes the same decision.

use std::collections::BTreeMap;

use kafka::Data;
use kafka::messages::TransactionLogValue;
use records::{BatchHeader, ControlRecord, Record};

use super::CheckerEvidence;
use super::committed_view::read_log;
use crate::cluster::Cluster;
use crate::history::{History, Partition};

const PREPARE_COMMIT: i8 = 2;
const PREPARE_ABORT: i8 = 3;

pub(super) fn check_markers_have_prepare_records(
    history: &History,
    cluster: &Cluster,
    evidence: &mut CheckerEvidence,
) {
    let is_compacted = history.settings.iter().any(|it| it.key == "log.roll.ms");
    if is_compacted || evidence.transactions.state_lost || evidence.transactions.all.is_empty() {
        return;
    }
    // Maps each (producer id, epoch, transaction state) to the first coordinator epoch that wrote
    // it.
    let mut decisions = BTreeMap::new();
    for (header, record) in records_of(cluster, "__transaction_state") {
        if let Some(Ok(it)) = record.value.map(TransactionLogValue::from_versioned) {
            let decision = (it.producer_id, it.producer_epoch, it.transaction_status);
            decisions.entry(decision).or_insert(header.partition_leader_epoch);
        }
    }
    let image = cluster.metadata.image();
    for topic in &history.topics {
        let id = image.topics.get(&*topic.name).map(|it| it.id);
        if id.is_some_and(|id| evidence.transactions.may_lack_markers(id)) {
            continue;
        }
        for (header, record) in
            records_of(cluster, &topic.name).into_iter().filter(|it| it.0.is_control())
        {
            let (status, epoch) = match ControlRecord::parse(&record) {
                Ok(ControlRecord::Commit { coordinator_epoch }) => {
                    (PREPARE_COMMIT, coordinator_epoch)
                }
                Ok(ControlRecord::Abort { coordinator_epoch }) => {
                    (PREPARE_ABORT, coordinator_epoch)
                }
                _ => continue,
            };
            if decisions
                .get(&(header.producer_id, header.producer_epoch, status))
                .is_none_or(|it| *it > epoch)
            {
                let what = format!(
                    "topic {} has a marker of producer {} with epoch {} from coordinator epoch {epoch}, whose Prepare record is lost",
                    topic.name, header.producer_id, header.producer_epoch
                );
                evidence.report_violation("undecided", "transaction", what);
            }
        }
    }
}

/// The records on the leaders of all partitions of a topic.
fn records_of(cluster: &Cluster, topic: &str) -> Vec<(BatchHeader, Record)> {
    let image = cluster.metadata.image();
    let logs = image.partitions.values().filter(|it| &*it.id.topic == topic).filter_map(|it| {
        let partition = Partition { topic: topic.to_owned(), index: it.id.partition };
        read_log(&cluster.replica_directory(it.leader? as usize - 1, &partition))
    });
    logs.flat_map(|log| log.records).collect()
}

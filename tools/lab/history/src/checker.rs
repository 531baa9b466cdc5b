//! Checks a history (the recorded sends and polls) for lost, duplicated, reordered and phantom
//! (read but never produced) records.
//!
//! The rules follow published consistency tests of Kafka-like systems, and run in linear passes:
//! reconstruct each partition's log (`versions`), compare the records sent with those read, check
//! the order that each client saw, and look for dependency cycles among transactions.

use std::collections::{HashMap, HashSet};

use super::cycles::{Graph, find_cycles};
use super::versions::{ObservedRecord, ReconstructedLog, must_have_committed, reconstruct_logs};
use super::{
    ClientAction, FinalReadCoverage, History, InternedPartitionId, MissingRecord, Operation,
    OperationOutcome, TransactionStep, Value, Verdict,
};

/// Checks the recorded client operations for anomalies. Takes time linear in the number of records,
/// apart from one sort.
pub fn check(history: &History, final_read: FinalReadCoverage) -> Verdict {
    let mut verdict = Verdict::default();
    let keys = reconstruct_logs(history, final_read, &mut verdict);
    count_operations(history, &keys, &mut verdict);
    report_lost_records(history, &keys, final_read, &mut verdict);
    report_invalid_reads(history, &keys, &mut verdict);
    report_reordered_sends(history, &keys, &mut verdict);
    super::reads::check(history, &keys, final_read, &mut verdict);
    report_dependency_cycles(history, &keys, &mut verdict);
    super::transactions::check(history, &keys, final_read, &mut verdict);
    super::uncommitted::check(history, &keys, &mut verdict);
    verdict.decide_verdict(final_read);
    verdict
}

fn count_operations(history: &History, keys: &[ReconstructedLog], verdict: &mut Verdict) {
    for operation in history.operations() {
        let sends = operation.sends().count() as u64;
        match operation.outcome {
            OperationOutcome::Ok => verdict.acknowledged += sends,
            OperationOutcome::Info => verdict.unknown += sends,
            OperationOutcome::Fail => verdict.failed += sends,
        }
        verdict.records_read +=
            operation.read_committed_polls().map(|poll| poll.records.len() as u64).sum::<u64>();
    }
    verdict.values_read = keys
        .iter()
        .map(|key| key.values.values().filter(|version| version.read).count() as u64)
        .sum();
}

fn report_lost_records(
    history: &History,
    keys: &[ReconstructedLog],
    final_read: FinalReadCoverage,
    verdict: &mut Verdict,
) {
    let log_starts = history.log_start_offsets();
    // For each partition, find the highest position in the reconstructed log that a consumer is
    // known to have read. For a duplicated record, use the position of its first occurrence.
    let bounds: Vec<Option<u32>> = keys
        .iter()
        .map(|key| key.values.values().filter(|version| version.read).filter_map(|v| v.first).max())
        .collect();
    for operation in history.operations() {
        if !must_have_committed(operation, keys) {
            continue;
        }
        for send in operation.sends() {
            let version = keys[send.key as usize].values[&send.value];
            let is_there = match final_read {
                FinalReadCoverage::Complete => version.read_last,
                FinalReadCoverage::Partial => version.read,
            };
            let offset =
                send.offset.or_else(|| keys[send.key as usize].first_seen_offset(send.value));
            if is_there || offset.is_some_and(|it| it < log_starts[send.key as usize]) {
                continue;
            }
            let name = history.partition_name(send.key);
            let wording = || {
                let what = match send.offset {
                    Some(offset) => format!("acknowledged at offset {offset}"),
                    None => "expected in the log".into(),
                };
                let fate =
                    if version.read { "was read but later disappeared" } else { "was never read" };
                format!("{name}: value {} {what} {fate}", send.value)
            };
            if operation.outcome == OperationOutcome::Ok && !version.read {
                verdict.unseen.count_occurrence(wording);
            }
            let passed_over = version.first.is_some()
                && bounds[send.key as usize].is_some_and(|bound| version.last <= bound);
            if passed_over || final_read == FinalReadCoverage::Complete {
                verdict.lost.count_record(send.key, send.value, wording);
                verdict.add_missing_record(|| MissingRecord {
                    key: name.to_owned(),
                    offset: send.offset,
                    value: send.value,
                });
            }
        }
    }
}

fn report_invalid_reads(history: &History, keys: &[ReconstructedLog], verdict: &mut Verdict) {
    for (key, versions) in keys.iter().enumerate() {
        let mut impossible: Vec<(Value, &ObservedRecord)> = versions
            .values
            .iter()
            .filter(|(_, version)| match version.writer {
                None => version.reader.is_some(),
                Some(writer) => {
                    version.read
                        && history.operations()[writer as usize].outcome == OperationOutcome::Fail
                }
            })
            .map(|(value, version)| (*value, version))
            .collect();
        impossible.sort_unstable_by_key(|(value, version)| (version.reader, *value));
        for (value, version) in impossible {
            let (finding, why) = match version.writer {
                None => (&mut verdict.phantom, "which was never sent"),
                Some(_) => (&mut verdict.aborted_read, "whose send failed"),
            };
            finding.count_record(key as InternedPartitionId, value, || {
                format!(
                    "{}: process {} read value {value} at offset {}, {why}",
                    history.partition_name(key as InternedPartitionId),
                    version.reader.map_or(0, |at| history.operations()[at as usize].process),
                    versions.first_seen_offset(value).unwrap_or_default(),
                )
            });
        }
    }
    for operation in history.operations() {
        report_reads_of_own_writes(history, operation, verdict);
    }
}

fn report_reads_of_own_writes(history: &History, operation: &Operation, verdict: &mut Verdict) {
    let ClientAction::Transaction(_) = operation.action else { return };
    let own: HashSet<(InternedPartitionId, Value)> =
        operation.sends().map(|send| (send.key, send.value)).collect();
    for poll in operation.read_committed_polls() {
        if let Some((_, value)) =
            poll.records.iter().find(|(_, value)| own.contains(&(poll.key, *value)))
        {
            verdict.precommitted_read.count_occurrence(|| {
                format!(
                    "{}: a transaction of process {} read its own value {value}",
                    history.partition_name(poll.key),
                    operation.process
                )
            });
        }
    }
}

fn report_reordered_sends(history: &History, keys: &[ReconstructedLog], verdict: &mut Verdict) {
    let mut last_sent: HashMap<u32, HashMap<InternedPartitionId, Value>> = HashMap::new();
    for operation in history.operations() {
        let sent = last_sent.entry(operation.process).or_default();
        match &operation.action {
            ClientAction::Assign(kept) | ClientAction::Subscribe(kept)
                if operation.outcome == OperationOutcome::Ok =>
            {
                sent.retain(|key, _| kept.contains(key));
            }
            _ => check_send_order(history, keys, operation, sent, verdict),
        }
    }
}

fn check_send_order(
    history: &History,
    keys: &[ReconstructedLog],
    operation: &Operation,
    sent: &mut HashMap<InternedPartitionId, Value>,
    verdict: &mut Verdict,
) {
    if operation.outcome == OperationOutcome::Fail {
        return;
    }
    for send in operation.sends() {
        let versions = &keys[send.key as usize];
        // A send whose position in the log is unknown cannot be checked for reordering, so skip it.
        let Some(to) = versions.log_position(send.value) else { continue };
        let before = sent.insert(send.key, send.value);
        if let Some(before) = before
            && versions.log_position(before).is_some_and(|from| to <= from)
        {
            verdict.reordered.count_record(send.key, send.value, || {
                format!(
                    "{}: process {} sent value {} after value {before}, but the log has them in \
                     reverse order (offsets {} and {})",
                    history.partition_name(send.key),
                    operation.process,
                    send.value,
                    versions.first_seen_offset(send.value).unwrap_or_default(),
                    versions.first_seen_offset(before).unwrap_or_default(),
                )
            });
        }
    }
}

/// A cycle needs operations that touch several partitions or both read and write, which only
/// transactions do.
fn report_dependency_cycles(history: &History, keys: &[ReconstructedLog], verdict: &mut Verdict) {
    let operations = history.operations();
    let is_transaction =
        |index: u32| matches!(operations[index as usize].action, ClientAction::Transaction(_));
    if !(0..operations.len() as u32).any(is_transaction) {
        return;
    }
    let mut reads_from = Graph::new();
    for (reader, operation) in operations.iter().enumerate() {
        let ClientAction::Transaction(steps) = &operation.action else { continue };
        let polls = steps.iter().filter_map(|step| match step {
            TransactionStep::Poll(polls) => Some(polls),
            _ => None,
        });
        for poll in polls.flatten() {
            for (_, value) in &poll.records {
                let writer = keys[poll.key as usize].values[value].writer;
                if let Some(writer) = writer.filter(|w| *w != reader as u32 && is_transaction(*w)) {
                    reads_from.entry(writer).or_default().push(reader as u32);
                }
            }
        }
    }
    let mut overwrites = Graph::new();
    for key in keys {
        let writers = key.order.iter().filter_map(|value| key.values[value].writer);
        for (earlier, later) in writers.clone().zip(writers.skip(1)) {
            if earlier != later {
                overwrites.entry(earlier).or_default().push(later);
            }
        }
    }
    let describe = |circle: &[u32]| {
        let processes: Vec<_> =
            circle.iter().map(|index| operations[*index as usize].process).collect();
        format!("dependency cycle between {} transactions of processes {processes:?}", circle.len())
    };
    for circle in find_cycles(&reads_from) {
        verdict.circular.count_occurrence(|| describe(&circle));
    }
    for circle in find_cycles(&overwrites) {
        verdict.write_cycle.count_occurrence(|| describe(&circle));
    }
}

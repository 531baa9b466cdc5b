//! Checks the transaction guarantees that depend on recorded times or offsets: isolation, fencing,
//! exactly-once processing and progress.
//!
//! Atomicity is covered by the check for lost records: once any record of a transaction is read,
//! its missing records are reported as lost. That comparison is made only after the final read of
//! the whole topic, because a commit becomes visible at a different moment in each partition.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use super::versions::{ReconstructedLog, must_have_committed};
use super::{
    ClientAction, FinalReadCoverage, History, InternedPartitionId, Operation, OperationOutcome,
    RequestTimeSpan, TransactionStep, Value, Verdict,
};

pub(super) fn check(
    history: &History,
    keys: &[ReconstructedLog],
    final_read: FinalReadCoverage,
    verdict: &mut Verdict,
) {
    report_reads_before_commit(history, keys, verdict);
    report_fenced_commits(history, keys, verdict);
    report_exactly_once_violations(history, keys, final_read, verdict);
    check_last_stable_offsets(history, verdict);
}

fn report_reads_before_commit(history: &History, keys: &[ReconstructedLog], verdict: &mut Verdict) {
    let operations = (0..).zip(history.operations());
    let requests: HashMap<u32, u64> =
        operations.filter_map(|(index, it)| Some((index, it.commit_requested_us()?))).collect();
    if requests.is_empty() {
        return;
    }
    for poll in history.operations().iter().flat_map(Operation::read_committed_polls) {
        let Some(received_us) = poll.received_us else { continue };
        for (offset, value) in &poll.records {
            let writer = keys[poll.key as usize].values[value].writer;
            if writer.and_then(|it| requests.get(&it)).is_some_and(|at_us| received_us < *at_us) {
                let name = history.partition_name(poll.key);
                verdict.precommitted_read.count_occurrence(|| {
                    format!("{name}: value {value} at offset {offset} was read before its commit was requested")
                });
            }
        }
    }
}

/// Finds transactions that were committed by a fenced producer. A producer counts as fenced once
/// another producer with the same transactional id has initialized. The second initialization must
/// have started after the first one completed.
fn report_fenced_commits(history: &History, keys: &[ReconstructedLog], verdict: &mut Verdict) {
    let mut inits: HashMap<&str, Vec<RequestTimeSpan>> = HashMap::new();
    for operation in history.operations() {
        if let (ClientAction::Init(id, span), OperationOutcome::Ok) =
            (&operation.action, operation.outcome)
        {
            inits.entry(id).or_default().push(*span);
        }
    }
    let mut fenced_us: HashMap<u32, Option<u64>> = HashMap::new();
    for operation in history.operations() {
        let process = operation.process;
        if let (ClientAction::Init(id, own), OperationOutcome::Ok) =
            (&operation.action, operation.outcome)
        {
            let later = inits[&**id].iter().filter(|it| it.from_us > own.to_us);
            fenced_us.insert(process, later.map(|it| it.to_us).min());
        }
        // Ignore empty transactions, which clients commit without sending EndTxn.
        if let Some(requested_us) = operation.commit_requested_us()
            && fenced_us.get(&process).copied().flatten().is_some_and(|it| it < requested_us)
            && let Some(send) = operation.sends().next()
            && must_have_committed(operation, keys)
        {
            let (name, value) = (history.partition_name(send.key), send.value);
            verdict.fenced_commit.count_occurrence(|| {
                format!("{name}: process {process} committed value {value} after it was fenced")
            });
        }
    }
}

/// The records that one group consumed from one partition.
#[derive(Default)]
struct ConsumedRecords {
    committed: HashSet<Value>,
    /// Values consumed by transactions with an unknown outcome.
    possibly: HashSet<Value>,
    /// The lowest offset that any transaction polled.
    first: Option<i64>,
    /// The highest offset that a committed transaction polled.
    last: Option<i64>,
    /// The offsets that the group is said to have moved past.
    passed: Vec<Range<i64>>,
}

fn report_exactly_once_violations(
    history: &History,
    keys: &[ReconstructedLog],
    final_read: FinalReadCoverage,
    verdict: &mut Verdict,
) {
    let mut inputs: BTreeMap<(&str, InternedPartitionId), ConsumedRecords> = BTreeMap::new();
    for operation in history.operations() {
        if let ClientAction::Consumed(group, key, passed, values) = &operation.action {
            let (name, consumed) =
                (history.partition_name(*key), inputs.entry((group, *key)).or_default());
            consumed.passed.push(passed.clone());
            for &value in values.iter().filter(|it| !consumed.committed.insert(**it)) {
                let example = || format!("{name}: group {group} processed value {value} twice");
                verdict.reprocessed.count_record(*key, value, example);
            }
        }
        let group = operation.steps().iter().find(|it| matches!(it, TransactionStep::Offsets(_)));
        let Some(TransactionStep::Offsets(group)) = group else { continue };
        let is_committed = must_have_committed(operation, keys);
        let is_unknown = operation.outcome == OperationOutcome::Info
            && (final_read == FinalReadCoverage::Partial || operation.sends().next().is_none());
        for poll in operation.read_committed_polls() {
            let (name, consumed) =
                (history.partition_name(poll.key), inputs.entry((group, poll.key)).or_default());
            for &(offset, value) in &poll.records {
                consumed.first = Some(consumed.first.map_or(offset, |it| it.min(offset)));
                if is_committed {
                    consumed.last = consumed.last.max(Some(offset));
                    if !consumed.committed.insert(value) {
                        verdict.reprocessed.count_record(poll.key, value, || {
                            format!("{name}: group {group} processed offset {offset} twice")
                        });
                    }
                } else if is_unknown {
                    consumed.possibly.insert(value);
                }
            }
        }
    }
    for ((group, key), mut consumed) in inputs {
        let (name, versions) = (history.partition_name(key), &keys[key as usize]);
        consumed.passed.extend(consumed.first.zip(consumed.last).map(|it| it.0..it.1));
        consumed.passed.sort_by_key(|it| it.start);
        let mut next = 0;
        for passed in &consumed.passed {
            let from = versions.position_of_offset(passed.start).max(next);
            next = versions.position_of_offset(passed.end).max(from);
            for value in &versions.order[from..next] {
                // A second copy of a record need not be processed.
                let offset = versions.first_seen_offset(*value);
                if offset.is_some_and(|it| passed.contains(&it))
                    && !consumed.committed.contains(value)
                    && !consumed.possibly.contains(value)
                {
                    let example = || format!("{name}: group {group} skipped value {value}");
                    verdict.unprocessed.count_record(key, *value, example);
                }
            }
        }
    }
}

fn check_last_stable_offsets(history: &History, verdict: &mut Verdict) {
    // Build a timeline of the last stable offset lookups, with one (time, is_response, partition,
    // offset) entry for each request and each response. At equal times, requests sort before
    // responses, so that the two lookups are treated as concurrent.
    let mut events = Vec::new();
    for operation in history.operations().iter().filter(|it| it.outcome == OperationOutcome::Ok) {
        match operation.action {
            ClientAction::StableOffset(key, offset, span) => {
                events
                    .extend([(span.from_us, false, key, offset), (span.to_us, true, key, offset)]);
            }
            ClientAction::Settled { key, stable, end } if stable < end => {
                let name = history.partition_name(key);
                verdict.hanging_transaction.count_occurrence(|| {
                    format!("{name}: the last stable offset stays at {stable} of {end}")
                });
            }
            _ => {}
        }
    }
    events.sort_unstable();
    let mut highest = vec![i64::MIN; history.partition_count()];
    for (_, is_response, key, offset) in events {
        let (name, highest) = (history.partition_name(key), &mut highest[key as usize]);
        if is_response {
            *highest = offset.max(*highest);
        } else if offset < *highest {
            verdict.stable_offset_regression.count_occurrence(|| {
                format!("{name}: the last stable offset fell from {highest} to {offset}")
            });
        }
    }
}

//! Checks that each consumer reads in offset order, and that neither a consumer nor the consumer
//! group skips a record.
//!
//! All subscribing consumers count as one group. Together they must receive every record between
//! the first and the last record that the group received.

use std::collections::HashMap;

use super::versions::ReconstructedLog;
use super::{
    ClientAction, FinalReadCoverage, History, InternedPartitionId, Operation, OperationOutcome,
    Verdict,
};

#[derive(Default)]
struct ConsumerPositions {
    /// For each partition, the index in `ReconstructedLog::slots` of the last record read.
    places: HashMap<InternedPartitionId, usize>,
    subscribed: bool,
}

/// One partition's reconstructed log, against which the consumers' reads are checked.
struct LogReadTracker<'a> {
    name: &'a str,
    versions: &'a ReconstructedLog,
    /// The sorted log positions of the records that a consumer must not skip. Records that no
    /// consumer read are excluded, because they are reported as lost instead.
    required: Vec<usize>,
    /// For each record of the log, true if a group member received it, or if skipping it has
    /// already been reported as an anomaly.
    delivered: Vec<bool>,
}

pub(super) fn check(
    history: &History,
    keys: &[ReconstructedLog],
    final_read: FinalReadCoverage,
    verdict: &mut Verdict,
) {
    let mut logs = build_logs(history, keys, final_read);
    let mut consumers: HashMap<u32, ConsumerPositions> = HashMap::new();
    for operation in history.operations() {
        let consumer = consumers.entry(operation.process).or_default();
        match &operation.action {
            ClientAction::Assign(kept) | ClientAction::Subscribe(kept)
                if operation.outcome == OperationOutcome::Ok =>
            {
                consumer.places.retain(|key, _| kept.contains(key));
                consumer.subscribed = matches!(operation.action, ClientAction::Subscribe(_));
            }
            _ => check_poll_order(&mut logs, operation, consumer, verdict),
        }
    }
    logs.iter().for_each(|log| log.report_records_skipped_by_group(verdict));
}

fn build_logs<'a>(
    history: &'a History,
    keys: &'a [ReconstructedLog],
    final_read: FinalReadCoverage,
) -> Vec<LogReadTracker<'a>> {
    let mut present: Vec<Vec<bool>> = keys
        .iter()
        .map(|it| vec![final_read == FinalReadCoverage::Partial; it.slots.len()])
        .collect();
    for poll in history.operations().iter().flat_map(Operation::read_committed_polls) {
        let key = poll.key as usize;
        for (offset, _) in &poll.records {
            present[key][keys[key].position_of_offset(*offset)] = true;
        }
    }
    let starts = history.log_start_offsets();
    let log = |(key, versions): (usize, &'a ReconstructedLog)| {
        let retained = versions.position_of_offset(starts[key])..versions.slots.len();
        LogReadTracker {
            name: history.partition_name(key as InternedPartitionId),
            versions,
            required: retained.filter(|place| present[key][*place]).collect(),
            delivered: vec![false; versions.slots.len()],
        }
    };
    keys.iter().enumerate().map(log).collect()
}

fn check_poll_order(
    logs: &mut [LogReadTracker<'_>],
    operation: &Operation,
    consumer: &mut ConsumerPositions,
    verdict: &mut Verdict,
) {
    let mut within: HashMap<InternedPartitionId, usize> = HashMap::new();
    for poll in operation.read_committed_polls() {
        let log = &mut logs[poll.key as usize];
        let earlier_poll = within.get(&poll.key).copied();
        let mut previous = earlier_poll.or_else(|| consumer.places.get(&poll.key).copied());
        // Decide whether the consumer's position may move backwards or skip records at this poll.
        // That is allowed after a rebalance, and on a group member's first poll of the partition in
        // each recorded operation.
        let mut may_jump = poll.rebalanced || (earlier_poll.is_none() && consumer.subscribed);
        for (offset, value) in &poll.records {
            let to = log.versions.position_of_offset(*offset);
            log.delivered[to] |= consumer.subscribed;
            if let Some(from) = previous.replace(to).filter(|from| log.is_skip_or_rewind(*from, to))
            {
                let finding = match (may_jump, from < to) {
                    (false, true) => &mut verdict.skipped,
                    (false, false) => &mut verdict.reordered,
                    (true, true) => &mut verdict.group_skipped,
                    (true, false) => &mut verdict.redelivered,
                };
                finding.count_occurrence(|| format!("{}: process {} read offset {offset} (value {value}) directly after offset {}", log.name, operation.process, log.versions.slots[from].offset));
                if consumer.subscribed && !may_jump && from < to {
                    log.delivered[from..to].fill(true);
                }
            }
            may_jump = poll.rebalanced;
        }
        within.extend(previous.filter(|_| !poll.records.is_empty()).map(|it| (poll.key, it)));
    }
    if operation.outcome == OperationOutcome::Ok {
        consumer.places.extend(within);
    }
}

impl LogReadTracker<'_> {
    /// The log positions strictly between `from` and `to` that a consumer must not skip.
    fn required_between(&self, from: usize, to: usize) -> &[usize] {
        let later = &self.required[self.required.partition_point(|it| *it <= from)..];
        &later[..later.partition_point(|it| *it < to)]
    }

    fn is_skip_or_rewind(&self, from: usize, to: usize) -> bool {
        if to <= from {
            // Allow a consumer to move back to an offset whose record was overwritten. The
            // overwrite itself is reported as `inconsistent`.
            return !self.versions.slots[to].is_contested;
        }
        from + 1 < to && !self.required_between(from, to).is_empty()
    }

    fn report_records_skipped_by_group(&self, verdict: &mut Verdict) {
        let delivered = (0..self.delivered.len()).filter(|place| self.delivered[*place]);
        for (from, to) in
            delivered.clone().zip(delivered.skip(1)).filter(|(from, to)| from + 1 < *to)
        {
            let missed = self.required_between(from, to);
            if let Some((first, last)) = missed.first().zip(missed.last()) {
                let [first, last] = [first, last].map(|place| self.versions.slots[*place].offset);
                let name = self.name;
                verdict.skipped.count_occurrence(|| {
                    format!("{name}: no member of the group received offsets {first} to {last}")
                });
            }
        }
    }
}

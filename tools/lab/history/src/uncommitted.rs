//! Checks `read_uncommitted` consumers.
//!
//! These consumers may see open and aborted transactions, so their reads are not used to
//! reconstruct the committed log. The reads must still agree with that log: one value per offset,
//! in order, and no committed record left out.

use std::collections::{BTreeMap, HashMap};

use super::versions::ReconstructedLog;
use super::{
    ClientAction, History, InternedPartitionId, OperationOutcome, PolledRecords, Value, Verdict,
};

/// One partition as `read_uncommitted` consumers see it.
struct ReadUncommittedView<'a> {
    name: &'a str,
    versions: &'a ReconstructedLog,
    committed: BTreeMap<i64, Value>,
    values: HashMap<i64, Value>,
    offsets: HashMap<Value, i64>,
}

#[derive(Default)]
struct ConsumerPositions {
    last_offsets: HashMap<InternedPartitionId, i64>,
    subscribed: bool,
}

pub(super) fn check(history: &History, keys: &[ReconstructedLog], verdict: &mut Verdict) {
    let mut logs: HashMap<InternedPartitionId, ReadUncommittedView<'_>> = HashMap::new();
    let mut consumers: HashMap<u32, ConsumerPositions> = HashMap::new();
    for operation in history.operations().iter().filter(|it| it.outcome == OperationOutcome::Ok) {
        match &operation.action {
            ClientAction::Assign(kept) | ClientAction::Subscribe(kept) => {
                let consumer = consumers.entry(operation.process).or_default();
                consumer.last_offsets.retain(|key, _| kept.contains(key));
                consumer.subscribed = matches!(operation.action, ClientAction::Subscribe(_));
            }
            ClientAction::PollUncommitted(polls) => {
                for poll in polls {
                    let new = || {
                        ReadUncommittedView::new(
                            history.partition_name(poll.key),
                            &keys[poll.key as usize],
                        )
                    };
                    let log = logs.entry(poll.key).or_insert_with(new);
                    log.check_and_add_records(poll, verdict);
                    log.check_order_and_advance(
                        poll,
                        consumers.entry(operation.process).or_default(),
                        verdict,
                    );
                }
            }
            _ => {}
        }
    }
}

impl<'a> ReadUncommittedView<'a> {
    fn new(name: &'a str, versions: &'a ReconstructedLog) -> Self {
        let records =
            versions.order.iter().filter_map(|it| Some((versions.first_seen_offset(*it)?, *it)));
        Self {
            name,
            versions,
            committed: records.clone().collect(),
            values: records.clone().collect(),
            offsets: records.map(|(offset, value)| (value, offset)).collect(),
        }
    }

    fn check_and_add_records(&mut self, poll: &PolledRecords, verdict: &mut Verdict) {
        let name = self.name;
        verdict.records_read += poll.records.len() as u64;
        for &(offset, value) in &poll.records {
            if self.versions.values.get(&value).is_none_or(|it| it.writer.is_none()) {
                verdict.phantom.count_occurrence(|| {
                    format!("{name}: value {value} at offset {offset} was never sent")
                });
            }
            let other = *self.values.entry(offset).or_insert(value);
            if other != value {
                verdict.inconsistent.count_occurrence(|| {
                    format!("{name}: offset {offset} has conflicting values [{other}, {value}]")
                });
            }
            let other = *self.offsets.entry(value).or_insert(offset);
            if other != offset {
                verdict.duplicated.count_occurrence(|| {
                    format!("{name}: value {value} appears at offsets {other} and {offset}")
                });
            }
        }
    }

    fn check_order_and_advance(
        &self,
        poll: &PolledRecords,
        consumer: &mut ConsumerPositions,
        verdict: &mut Verdict,
    ) {
        if consumer.subscribed {
            consumer.last_offsets.remove(&poll.key);
        }
        for &(offset, _) in &poll.records {
            let last = consumer.last_offsets.insert(poll.key, offset);
            let Some(last) = last.filter(|_| !poll.rebalanced) else { continue };
            let example =
                || format!("{}: offset {offset} was read directly after {last}", self.name);
            if offset <= last {
                verdict.reordered.count_occurrence(example);
            } else if self.committed.range(last + 1..offset).next().is_some() {
                verdict.skipped.count_occurrence(example);
            }
        }
    }
}

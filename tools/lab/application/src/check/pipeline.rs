//! Checks that each input record has exactly one committed output record with the same key.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::reads::RecordConsumption;
use super::{ClientSideCause, FindingKind, IndexedHistory, Verdict};
use crate::event::{Digest, Event, TopicPartition, TransactionState};

pub(super) fn check_one_output_per_input(
    evidence: &IndexedHistory<'_>,
    deliveries: &BTreeMap<&TopicPartition, Vec<RecordConsumption>>,
    has_finished: bool,
    verdict: &mut Verdict,
) {
    let Some(output) = &evidence.expected.output else { return };
    let (mut outputs, mut is_transactional) = (HashMap::<Digest, u32>::new(), false);
    let (mut open, mut first_sent_us) = (HashSet::new(), HashMap::<Digest, u64>::new());
    for (partition, events) in evidence.partitions.iter().filter(|(it, _)| it.0 == *output) {
        let Some(log) = events.log else { return };
        if log.start > 0 {
            return verdict
                .incomplete
                .push(format!("{partition} has deleted records, so the output cannot be checked"));
        }
        log.committed().for_each(|it| *outputs.entry(it.key).or_default() += 1);
        open.extend(
            log.records.iter().filter(|it| it.state == TransactionState::Open).map(|it| it.key),
        );
        for entry in &events.entries {
            let Event::Produce(batch) = &entry.event else { continue };
            is_transactional |= batch.transactional;
            let offsets =
                batch.offset.into_iter().flat_map(|it| it..i64::MAX).take(batch.records.len());
            for stored in offsets.filter_map(|it| log.record_at(it)) {
                first_sent_us.entry(stored.key).or_insert(batch.sent_us);
            }
        }
    }
    if open.iter().any(|key| !outputs.contains_key(key)) {
        verdict.incomplete.push(format!("{output} has records of an open transaction"));
    }
    // Note whether the producer checks have already found duplicated or lost records. Such records
    // also show up as duplicate or missing output, and must not be attributed to a second cause.
    let has = |kind| verdict.findings.iter().any(|it| it.kind == kind);
    let (has_duplicates, has_losses) = (has(FindingKind::Duplicated), has(FindingKind::Lost));
    for (partition, events) in evidence.partitions.iter().filter(|(it, _)| evidence.is_input(it)) {
        let (Some(log), Some(deliveries)) = (events.log, deliveries.get(partition)) else {
            continue;
        };
        let (mut committed, mut commits_in_transaction) = (0, false);
        let mut commit_times = BTreeMap::new();
        for entry in &events.entries {
            match entry.event {
                Event::Commit { transactional: true, .. } => commits_in_transaction = true,
                Event::Commit { offset, .. } if offset > committed => {
                    committed = offset;
                    commit_times.insert(offset, entry.at_us);
                }
                _ => {}
            }
        }
        // Detect whether the application commits input offsets before it sends the corresponding
        // output. Without this evidence, missing output is not blamed on early commits, because the
        // application may simply have dropped the records.
        let commits_first = log.records.iter().any(|it| {
            let commit = commit_times.range(it.offset.saturating_add(1)..).next();
            commit.is_some_and(|(_, at_us)| Some(at_us) < first_sent_us.get(&it.key))
        });
        for (stored, delivery) in log.records.iter().zip(deliveries) {
            let (offset, fetches) = (stored.offset, delivery.count);
            match outputs.get(&stored.key) {
                None if has_finished && !delivery.is_skipped && !open.contains(&stored.key) => {
                    let is_early = offset < committed && !has_losses && commits_first;
                    let cause = is_early.then_some(ClientSideCause::CommitBeforeProcessing);
                    let example = || {
                        format!(
                            "{partition}: {output} has no record with the key of offset {offset}"
                        )
                    };
                    verdict.count_finding(FindingKind::Unprocessed, cause, example);
                }
                Some(count @ 2..) if fetches > 1 || !has_duplicates => {
                    let cause = match (fetches > 1, is_transactional, commits_in_transaction) {
                        (true, false, _) => Some(ClientSideCause::NoTransaction),
                        (true, true, false) => Some(ClientSideCause::OffsetsOutsideTransaction),
                        _ => None,
                    };
                    let example = || {
                        format!(
                            "{partition}: {output} has {count} records with the key of offset {offset}"
                        )
                    };
                    verdict.count_finding(FindingKind::Reprocessed, cause, example);
                }
                _ => {}
            }
        }
    }
}

//! Checks that each input record has exactly one committed output record with the same key.

use std::collections::{BTreeMap, HashMap};

use super::reads::Delivery;
use super::{Cause, Evidence, FindingKind, Verdict};
use crate::event::{Digest, Event, Partition};

pub(super) fn check(
    evidence: &Evidence<'_>,
    deliveries: &BTreeMap<&Partition, Vec<Delivery>>,
    has_finished: bool,
    verdict: &mut Verdict,
) {
    let Some(output) = &evidence.expected.output else { return };
    let (mut outputs, mut is_transactional) = (HashMap::<Digest, u32>::new(), false);
    for (partition, events) in evidence.partitions.iter().filter(|(it, _)| it.0 == *output) {
        let Some(log) = events.log else { return };
        if log.start > 0 {
            return verdict
                .incomplete
                .push(format!("{partition} has deleted records, so the output cannot be checked"));
        }
        log.committed().for_each(|it| *outputs.entry(it.key).or_default() += 1);
        is_transactional |= events
            .entries
            .iter()
            .any(|it| matches!(&it.event, Event::Produce(it) if it.transactional));
    }
    // The producer's own duplicates and losses also show in the output, and have their own causes.
    let has = |kind| verdict.findings.iter().any(|it| it.kind == kind);
    let (has_duplicates, has_losses) = (has(FindingKind::Duplicated), has(FindingKind::Lost));
    for (partition, events) in evidence.partitions.iter().filter(|(it, _)| evidence.is_input(it)) {
        let (Some(log), Some(deliveries)) = (events.log, deliveries.get(partition)) else {
            continue;
        };
        let (mut committed, mut commits_in_transaction) = (0, false);
        for entry in &events.entries {
            match entry.event {
                Event::Commit { transactional: true, .. } => commits_in_transaction = true,
                Event::Commit { offset, .. } => committed = offset.max(committed),
                _ => {}
            }
        }
        // An application that never writes a matching key has another problem.
        let keeps_keys = log.records.iter().any(|it| outputs.contains_key(&it.key));
        for (stored, delivery) in log.records.iter().zip(deliveries) {
            let (offset, fetches) = (stored.offset, delivery.count);
            match outputs.get(&stored.key) {
                None if has_finished && !delivery.is_skipped => {
                    let is_early = offset < committed && !has_losses && keeps_keys;
                    let cause = is_early.then_some(Cause::CommitBeforeProcessing);
                    let example = || {
                        format!(
                            "{partition}: {output} has no record with the key of offset {offset}"
                        )
                    };
                    verdict.add(FindingKind::Unprocessed, cause, example);
                }
                Some(count @ 2..) if fetches > 1 || !has_duplicates => {
                    let cause = match (fetches > 1, is_transactional, commits_in_transaction) {
                        (true, false, _) => Some(Cause::NoTransaction),
                        (true, true, false) => Some(Cause::OffsetsOutsideTransaction),
                        _ => None,
                    };
                    let example = || {
                        format!(
                            "{partition}: {output} has {count} records with the key of offset {offset}"
                        )
                    };
                    verdict.add(FindingKind::Reprocessed, cause, example);
                }
                _ => {}
            }
        }
    }
}

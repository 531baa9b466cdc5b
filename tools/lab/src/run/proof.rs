//! The consistency checker's self-test. One acknowledged record is removed from a copy of the
//! recorded client operations, and the checker must report that record as lost and report nothing
//! else.

use std::collections::{HashMap, HashSet};

use super::results::{CheckerSelfTest, RecordPosition};
use history::{
    ClientAction, FinalReadCoverage, History, InternedPartitionId, MissingRecord, OperationOutcome,
    SentRecord, Value, Verdict, check,
};

/// Removes an acknowledged record from all polls in a copy of the history, and verifies that the
/// checker reports it as lost.
pub(super) fn run_checker_self_test(
    history: &History,
    verdict: &Verdict,
    final_read: FinalReadCoverage,
    chance: u64,
) -> CheckerSelfTest {
    let log_starts = history.log_start_offsets();
    let retained = |send: &&SentRecord| log_starts[send.key as usize] <= send.offset.unwrap_or(0);
    let present = |send: &&SentRecord| {
        !verdict
            .missing
            .iter()
            .any(|it| it.value == send.value && it.key == history.partition_name(send.key))
    };
    // Exclude duplicated records as candidates for removal. Removing one would also change the
    // checker's count of duplicates, which the self-test expects to stay the same.
    let duplicates = duplicated_values(history, verdict);
    let acknowledged: Vec<&SentRecord> = history
        .operations()
        .iter()
        .filter(|operation| operation.outcome == OperationOutcome::Ok)
        .flat_map(|operation| operation.sends())
        .filter(retained)
        .filter(|send| !duplicates.contains(&(send.key, send.value)))
        .filter(present)
        .collect();
    if acknowledged.is_empty() {
        return CheckerSelfTest::default();
    }
    let removed = *acknowledged[(chance % acknowledged.len() as u64) as usize];
    let mut copy = history.clone();
    for operation in copy.operations_mut() {
        if let ClientAction::Poll(polls) = &mut operation.action {
            for poll in polls.iter_mut().filter(|poll| poll.key == removed.key) {
                poll.records.retain(|(_, value)| *value != removed.value);
            }
        }
    }
    let judged = check(&copy, final_read);
    let new: Vec<&MissingRecord> =
        judged.missing.iter().filter(|it| !verdict.missing.contains(it)).collect();
    let exactly = matches!(new.as_slice(), [one] if one.value == removed.value)
        && judged.lost.count == verdict.lost.count + 1;
    // List the kinds of anomaly that removing the record may cause; a change in any other kind
    // fails the self-test. Without a complete end-of-run read of the topic, the checker cannot
    // distinguish a lost record from a skipped one.
    let expected: &[&str] =
        if final_read == FinalReadCoverage::Complete && verdict.skipped.count == 0 {
            &["lost"]
        } else {
            &["lost", "skipped"]
        };
    let others = |verdict: &Verdict| -> Vec<u64> {
        let violations = verdict.violations().filter(|(name, _)| !expected.contains(name));
        violations.map(|(_, finding)| finding.count).collect()
    };
    let place =
        |key: &str, offset| RecordPosition { partition: parse_partition_index(key), offset };
    CheckerSelfTest {
        removed: Some(place(history.partition_name(removed.key), removed.offset)),
        reported: new.iter().map(|missing| place(&missing.key, missing.offset)).collect(),
        noticed: exactly && others(&judged) == others(verdict),
    }
}

/// The values that were read at more than one offset.
fn duplicated_values(
    history: &History,
    verdict: &Verdict,
) -> HashSet<(InternedPartitionId, Value)> {
    if verdict.duplicated.count == 0 {
        return HashSet::new();
    }
    let mut offsets = HashMap::new();
    let polls = history.operations().iter().flat_map(|it| it.read_committed_polls());
    let records = polls
        .flat_map(|poll| poll.records.iter().map(|(offset, value)| ((poll.key, *value), *offset)));
    records
        .filter(|(record, offset)| offsets.entry(*record).or_insert(*offset) != offset)
        .map(|(record, _)| record)
        .collect()
}

/// Expects a name such as `orders-7`.
pub(super) fn parse_partition_index(key: &str) -> i32 {
    key.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(-1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use history::{Operation, PolledRecords};

    #[test]
    fn the_removed_record_is_reported_and_no_other() {
        let mut history = History::new();
        let key = history.intern_partition("orders-3");
        let ok = |process, action| Operation { process, outcome: OperationOutcome::Ok, action };
        for value in 0..50 {
            let send = SentRecord { key, offset: Some(value as i64), value };
            history.push(ok(1, ClientAction::Send(send)));
        }
        let records = (0..50).map(|value| (value as i64, value)).collect();
        let poll = PolledRecords { key, rebalanced: false, records, received_us: None };
        history.push(ok(9, ClientAction::Poll(vec![poll])));
        let verdict = check(&history, FinalReadCoverage::Complete);
        for chance in [0, 17, 49] {
            let judge =
                run_checker_self_test(&history, &verdict, FinalReadCoverage::Complete, chance);
            let place = RecordPosition { partition: 3, offset: Some(chance as i64) };
            assert_eq!((judge.removed, judge.reported), (Some(place.clone()), vec![place]));
            assert!(judge.noticed);
        }
    }
}

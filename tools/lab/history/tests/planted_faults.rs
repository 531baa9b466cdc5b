//! Tests the consistency checker on generated histories (recorded client operations). It must pass
//! a valid history, and find every anomaly that is injected into one.

use history::{
    ClientAction, FinalReadCoverage, History, Operation, OperationOutcome, PolledRecords,
    SentRecord, Verdict, VerdictKind, check,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const KEYS: u32 = 4;
const RECORDS_PER_KEY: i64 = 500;
const PRODUCERS: i64 = 8;
const READERS: u32 = 3;
const FIRST_READER: u32 = 100;
const ROUNDS: u64 = 30;

fn value_at(key: u32, offset: i64) -> u64 {
    offset as u64 * u64::from(KEYS) + u64::from(key)
}

#[test]
fn a_second_copy_is_the_fault_of_the_cluster_unless_its_sequence_number_differs() {
    let counts = |sequences: &str| {
        let text = format!(
            r#"{{"process":0,"outcome":"ok","send":["t-0",1,7]}}
            {{"process":9,"outcome":"ok","sequences":["t-0",[{sequences}]]}}
            {{"process":9,"outcome":"ok","poll":[["t-0",[[0,7],[1,7]]]]}}"#
        );
        let verdict = check(&history::read(text.as_bytes()).unwrap(), FinalReadCoverage::Complete);
        (verdict.duplicated.count, verdict.resent.count)
    };
    assert_eq!(counts("[0,[5,0,3]],[1,[5,1,0]]"), (0, 1));
    assert_eq!(counts("[0,[5,0,3]],[1,[5,0,3]]"), (1, 0));
    assert_eq!(counts("[0,[5,0,3]]"), (1, 0));
}

fn operation(process: u32, outcome: OperationOutcome, action: ClientAction) -> Operation {
    Operation { process, outcome, action }
}

/// Generates client operations without anomalies: producers send in round-robin order, then each
/// consumer reads everything in polls of random size.
fn clean_history(random: &mut StdRng) -> History {
    let mut history = History::new();
    let keys: Vec<u32> =
        (0..KEYS).map(|key| history.intern_partition(&format!("orders-{key}"))).collect();
    for offset in 0..RECORDS_PER_KEY {
        for key in &keys {
            let send =
                SentRecord { key: *key, offset: Some(offset), value: value_at(*key, offset) };
            let process = ((offset + i64::from(*key)) % PRODUCERS) as u32;
            history.push(operation(process, OperationOutcome::Ok, ClientAction::Send(send)));
        }
    }
    for reader in 0..READERS {
        let mut from = 0;
        while from < RECORDS_PER_KEY {
            let to = (from + random.random_range(20..80)).min(RECORDS_PER_KEY);
            let polls = keys
                .iter()
                .map(|key| PolledRecords {
                    key: *key,
                    rebalanced: false,
                    received_us: None,
                    records: (from..to).map(|offset| (offset, value_at(*key, offset))).collect(),
                })
                .collect();
            history.push(operation(
                FIRST_READER + reader,
                OperationOutcome::Ok,
                ClientAction::Poll(polls),
            ));
            from = to;
        }
    }
    history
}

/// The records that each poll returned for this partition.
fn polled_records(history: &mut History, key: u32) -> impl Iterator<Item = &mut Vec<(i64, u64)>> {
    history.operations_mut().iter_mut().flat_map(move |operation| {
        let polls = match &mut operation.action {
            ClientAction::Poll(polls) => polls.as_mut_slice(),
            _ => &mut [],
        };
        polls.iter_mut().filter(move |poll| poll.key == key).map(|poll| &mut poll.records)
    })
}

fn find_send(history: &mut History, value: u64) -> &mut Operation {
    history
        .operations_mut()
        .iter_mut()
        .find(|operation| operation.sends().any(|send| send.value == value))
        .unwrap()
}

fn random_record_position(random: &mut StdRng) -> (u32, i64) {
    (random.random_range(0..KEYS), random.random_range(1..RECORDS_PER_KEY - 1))
}

type InjectAnomaly = fn(&mut History, &mut StdRng);
type CountFindings = fn(&Verdict) -> u64;

/// Simulates a lost record by removing an acknowledged record from every poll.
fn lose_record(history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    polled_records(history, key).for_each(|records| records.retain(|record| record.0 != offset));
}

/// Simulates log truncation by removing a partition's last acknowledged records from every poll.
fn truncate_log_tail(history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    polled_records(history, key).for_each(|records| records.retain(|record| record.0 < offset));
}

/// Removes a partition's first records from the end-of-run read, although other consumers saw them.
fn lose_previously_read_records(history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    let last = FIRST_READER + READERS - 1;
    for operation in history.operations_mut().iter_mut().filter(|it| it.process == last) {
        let ClientAction::Poll(polls) = &mut operation.action else { continue };
        for poll in polls.iter_mut().filter(|poll| poll.key == key) {
            poll.records.retain(|record| record.0 >= offset);
        }
    }
}

/// Simulates a leader change that overwrites an acknowledged record: every poll returns a different
/// record at that offset.
fn overwrite_record(history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    let other = SentRecord { key, offset: None, value: 1_000_000 };
    history.push(operation(50, OperationOutcome::Info, ClientAction::Send(other)));
    for record in polled_records(history, key).flatten().filter(|record| record.0 == offset) {
        record.1 = other.value;
    }
}

/// Simulates a producer retry that appends a record twice.
fn duplicate_record(history: &mut History, random: &mut StdRng) {
    let (key, _) = random_record_position(random);
    let offset = random.random_range(0..RECORDS_PER_KEY);
    for records in polled_records(history, key) {
        if records.last().is_some_and(|record| record.0 == RECORDS_PER_KEY - 1) {
            records.push((RECORDS_PER_KEY, value_at(key, offset)));
        }
    }
}

/// Makes one consumer skip a record that the other consumers read.
fn skip_record(history: &mut History, random: &mut StdRng) {
    skip_record_in_one_of(READERS, history, random);
}

/// Makes one of the first `readers` consumers skip a record. The record also counts as lost if that
/// consumer is the one that reads the topic back at the end.
fn skip_record_in_one_of(readers: u32, history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    let reader = FIRST_READER + random.random_range(0..readers);
    history.operations_mut().retain_mut(|operation| {
        if let ClientAction::Poll(polls) = &mut operation.action
            && operation.process == reader
        {
            let poll = polls.iter_mut().find(|poll| poll.key == key).unwrap();
            poll.records.retain(|record| record.0 != offset);
        }
        true
    });
}

/// Makes one consumer receive three records a second time.
fn redeliver_records(history: &mut History, random: &mut StdRng) {
    let (key, _) = random_record_position(random);
    let reader = FIRST_READER + random.random_range(0..READERS);
    let mut polls: Vec<_> = history
        .operations_mut()
        .iter_mut()
        .filter(|operation| operation.process == reader)
        .filter_map(|operation| match &mut operation.action {
            ClientAction::Poll(polls) => polls.iter_mut().find(|poll| poll.key == key),
            _ => None,
        })
        .collect();
    let chosen = random.random_range(1..polls.len());
    let before = &polls[chosen - 1].records;
    let again = before[before.len() - 3..].to_vec();
    polls[chosen].records.splice(0..0, again);
}

/// Simulates an aborted read: consumers receive a record whose send definitely failed.
fn mark_consumed_send_as_failed(history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    find_send(history, value_at(key, offset)).outcome = OperationOutcome::Fail;
}

/// Swaps two adjacent records in every consumer's polls, but leaves their acknowledged offsets
/// unchanged.
fn swap_adjacent_records(history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    for record in polled_records(history, key).flatten() {
        if record.0 == offset {
            record.1 = value_at(key, offset + 1);
        } else if record.0 == offset + 1 {
            record.1 = value_at(key, offset);
        }
    }
}

/// Swaps two records of one producer, both in the log and in the acknowledgements, so that they are
/// stored out of send order.
fn reorder_sends(history: &mut History, random: &mut StdRng) {
    let key = random.random_range(0..KEYS);
    let early = random.random_range(0..RECORDS_PER_KEY - PRODUCERS);
    let late = early + PRODUCERS;
    let exchange = |offset: &mut i64| {
        *offset = match *offset {
            at if at == early => late,
            at if at == late => early,
            at => at,
        }
    };
    for action in history.operations_mut().iter_mut().map(|operation| &mut operation.action) {
        match action {
            ClientAction::Send(send) if send.key == key => {
                send.offset.iter_mut().for_each(exchange);
            }
            ClientAction::Poll(polls) => {
                for record in
                    polls.iter_mut().filter(|poll| poll.key == key).flat_map(|p| &mut p.records)
                {
                    if record.0 == early {
                        record.1 = value_at(key, late);
                    } else if record.0 == late {
                        record.1 = value_at(key, early);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Makes consumers read a record that was never produced.
fn insert_phantom_record(history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    let reader = FIRST_READER + random.random_range(0..READERS);
    for operation in history.operations_mut().iter_mut().filter(|o| o.process == reader) {
        let ClientAction::Poll(polls) = &mut operation.action else { continue };
        let poll = polls.iter_mut().find(|poll| poll.key == key).unwrap();
        for record in poll.records.iter_mut().filter(|record| record.0 == offset) {
            record.1 = 7_777_777;
        }
    }
}

/// Moves a record to a partition other than the one for which it was acknowledged.
fn move_to_wrong_partition(history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    lose_record_at(history, key, offset);
    let other = (key + 1) % KEYS;
    for records in polled_records(history, other) {
        if records.last().is_some_and(|record| record.0 == RECORDS_PER_KEY - 1) {
            records.push((RECORDS_PER_KEY, value_at(key, offset)));
        }
    }
}

fn lose_record_at(history: &mut History, key: u32, offset: i64) {
    polled_records(history, key).for_each(|records| records.retain(|record| record.0 != offset));
}

/// Changes one acknowledgement so that it reports the wrong offset.
fn ack_wrong_offset(history: &mut History, random: &mut StdRng) {
    let (key, offset) = random_record_position(random);
    let ClientAction::Send(send) = &mut find_send(history, value_at(key, offset)).action else {
        unreachable!()
    };
    send.offset = Some(offset + random.random_range(1..20));
}

/// Appends a record that was never produced after a partition's last record.
fn append_a_phantom(history: &mut History, random: &mut StdRng) {
    let (key, _) = random_record_position(random);
    polled_records(history, key).last().unwrap().push((RECORDS_PER_KEY, 7_777_777));
}

/// Simulates a rebalance after which a partition's new consumer starts `distance` offsets past the
/// previous consumer's position.
fn rebalance_with_offset_jump(history: &mut History, random: &mut StdRng, distance: i64) {
    let (key, offset) = random_record_position(random);
    for (member, offsets) in [(60, 0..offset), (61, offset + distance..RECORDS_PER_KEY)] {
        let records = offsets.map(|it| (it, value_at(key, it))).collect();
        let poll = PolledRecords { key, rebalanced: false, received_us: None, records };
        let actions = [ClientAction::Subscribe(vec![key]), ClientAction::Poll(vec![poll])];
        history
            .operations_mut()
            .splice(0..0, actions.map(|it| operation(member, OperationOutcome::Ok, it)));
    }
}

/// Simulates retention by deleting a partition's first records. The last `excess` deleted records
/// are at or above the reported log start offset, so they must count as lost.
fn delete_by_retention(history: &mut History, random: &mut StdRng, excess: i64) {
    let (key, offset) = random_record_position(random);
    polled_records(history, key).for_each(|records| records.retain(|record| record.0 >= offset));
    history.push(operation(70, OperationOutcome::Ok, ClientAction::LogStart(key, offset - excess)));
}

const FAULTS: [(&str, InjectAnomaly, CountFindings); 13] = [
    ("lose", lose_record, |verdict| verdict.lost.count),
    ("lose the tail", truncate_log_tail, |verdict| verdict.lost.count),
    ("lose what was read", lose_previously_read_records, |verdict| verdict.lost.count),
    ("replace", overwrite_record, |verdict| verdict.lost.count.min(verdict.inconsistent.count)),
    ("duplicate", duplicate_record, |verdict| verdict.duplicated.count),
    ("skip one", skip_record, |verdict| verdict.skipped.count),
    ("read again", redeliver_records, |verdict| verdict.reordered.count),
    ("abort", mark_consumed_send_as_failed, |verdict| verdict.aborted_read.count),
    ("swap", swap_adjacent_records, |verdict| verdict.inconsistent.count),
    ("reorder", reorder_sends, |verdict| verdict.reordered.count),
    ("invent", insert_phantom_record, |verdict| verdict.phantom.count),
    ("misplace", move_to_wrong_partition, |verdict| verdict.lost.count.min(verdict.phantom.count)),
    ("lie about the offset", ack_wrong_offset, |verdict| verdict.inconsistent.count),
];

#[test]
fn every_planted_fault_is_found_and_clean_histories_pass() {
    for seed in 0..ROUNDS {
        let verdict =
            check(&clean_history(&mut StdRng::seed_from_u64(seed)), FinalReadCoverage::Complete);
        assert_eq!(verdict.verdict, VerdictKind::Pass, "false alarm, seed {seed}: {verdict}");
        for (name, plant, found) in FAULTS {
            let mut random = StdRng::seed_from_u64(seed);
            let mut history = clean_history(&mut random);
            plant(&mut history, &mut random);
            let verdict = check(&history, FinalReadCoverage::Complete);
            assert_eq!(verdict.verdict, VerdictKind::Fail, "{name}, seed {seed}: {verdict}");
            assert!(found(&verdict) > 0, "{name} was taken for something else: {verdict}");
        }
    }
}

#[test]
fn most_planted_faults_are_found_without_a_final_read_too() {
    let not_without = ["lose the tail", "lose what was read"];
    for (name, plant, found) in FAULTS.into_iter().filter(|fault| !not_without.contains(&fault.0)) {
        let mut random = StdRng::seed_from_u64(7);
        let mut history = clean_history(&mut random);
        plant(&mut history, &mut random);
        let verdict = check(&history, FinalReadCoverage::Partial);
        assert!(found(&verdict) > 0, "{name}: {verdict}");
    }
}

#[test]
fn each_anomaly_produces_exactly_its_expected_findings() {
    let cases: [(InjectAnomaly, &[&str]); 18] = [
        (lose_record, &["lost"]),
        (truncate_log_tail, &["lost"]),
        (lose_previously_read_records, &["lost"]),
        (duplicate_record, &["duplicated"]),
        (|history, random| skip_record_in_one_of(READERS - 1, history, random), &["skipped"]),
        (redeliver_records, &["reordered"]),
        (reorder_sends, &["reordered"]),
        (swap_adjacent_records, &["inconsistent"]),
        (ack_wrong_offset, &["inconsistent"]),
        (mark_consumed_send_as_failed, &["aborted_read"]),
        (append_a_phantom, &["phantom"]),
        (|history, random| rebalance_with_offset_jump(history, random, 1), &["skipped"]),
        (|history, random| delete_by_retention(history, random, 1), &["lost"]),
        // Each of these mutations causes two kinds of anomaly.
        (overwrite_record, &["lost", "inconsistent"]),
        (move_to_wrong_partition, &["lost", "phantom"]),
        // These mutations are legal, so the checker must report nothing.
        (|history, random| rebalance_with_offset_jump(history, random, 0), &[]),
        (|history, random| rebalance_with_offset_jump(history, random, -1), &[]),
        (|history, random| delete_by_retention(history, random, 0), &[]),
    ];
    for (case, (plant, expected)) in cases.into_iter().enumerate() {
        for seed in 0..10 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut history = clean_history(&mut random);
            plant(&mut history, &mut random);
            let verdict = check(&history, FinalReadCoverage::Complete);
            let found: Vec<&str> = verdict.violations().map(|(name, _)| name).collect();
            assert_eq!(found, expected, "case {case}, seed {seed}: {verdict}");
            assert!(
                verdict.violations().all(|(_, it)| it.examples[0].contains("offset")),
                "{verdict}"
            );
        }
    }
}

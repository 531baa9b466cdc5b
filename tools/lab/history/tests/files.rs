//! Tests each rule of the consistency checker with a small file of client operations and its
//! expected violations.

use history::{FinalReadCoverage, Verdict, VerdictKind};

fn check(text: &str) -> Verdict {
    let history = history::read(text.as_bytes()).unwrap();
    history::check(&history, FinalReadCoverage::Partial)
}

fn assert_violations(text: &str, expected: &[&str]) {
    let verdict = check(text);
    let found: Vec<_> = verdict.violations().map(|(name, _)| name).collect();
    assert_eq!(found, expected, "{verdict}");
}

const FOUR_SENDS: &str = r#"
{"process":9,"outcome":"ok","send":["x",1,1]}
{"process":9,"outcome":"ok","send":["x",2,2]}
{"process":9,"outcome":"ok","send":["x",3,3]}
{"process":9,"outcome":"ok","send":["x",4,4]}
"#;

fn four_sends_and(polls: &str) -> String {
    format!("{FOUR_SENDS}{polls}")
}

#[test]
fn a_clean_history_has_no_findings() {
    let text = r#"
{"process":0,"outcome":"ok","send":["x",0,1]}
{"process":0,"outcome":"ok","send":["x",1,2]}
{"process":1,"outcome":"ok","poll":[["x",[[0,1],[1,2]]]]}"#;
    assert_violations(text, &[]);
    let history = history::read(text.as_bytes()).unwrap();
    let verdict = history::check(&history, FinalReadCoverage::Complete);
    assert_eq!(verdict.verdict, VerdictKind::Pass);
    assert_eq!((verdict.acknowledged, verdict.values_read), (2, 2));
}

#[test]
fn a_clean_history_without_a_final_read_is_unknown() {
    assert_eq!(check(FOUR_SENDS).verdict, VerdictKind::Unknown);
    assert_eq!(history::check(&history::History::new(), FinalReadCoverage::Complete).verdict, {
        VerdictKind::Unknown
    });
}

#[test]
fn two_values_at_one_offset_are_inconsistent() {
    assert_violations(
        r#"{"process":0,"outcome":"ok","send":["x",0,1]}
{"process":1,"outcome":"ok","poll":[["x",[[0,2]]]]}
{"process":2,"outcome":"info","send":["x",null,2]}"#,
        &["lost", "inconsistent"],
    );
}

#[test]
fn a_failed_send_that_is_read_is_an_aborted_read() {
    assert_violations(
        r#"{"process":0,"outcome":"fail","transaction":[{"send":["x",null,2]},{"send":["y",null,3]}]}
{"process":1,"outcome":"ok","poll":[["x",[[0,2]]]]}"#,
        &["aborted_read"],
    );
}

#[test]
fn acknowledged_records_below_the_highest_read_are_lost() {
    let text = r#"
{"process":0,"outcome":"ok","send":["x",0,1]}
{"process":0,"outcome":"ok","send":["x",1,2]}
{"process":0,"outcome":"ok","send":["x",2,3]}
{"process":1,"outcome":"ok","poll":[["x",[[2,3]]]]}"#;
    assert_violations(text, &["lost"]);
    assert_eq!(check(text).lost.count, 2);
}

#[test]
fn an_unread_log_tail_is_lost_only_after_a_final_read() {
    let text = r#"
{"process":0,"outcome":"ok","send":["x",0,1]}
{"process":0,"outcome":"ok","send":["x",1,2]}
{"process":1,"outcome":"ok","poll":[["x",[[0,1]]]]}"#;
    assert_violations(text, &[]);
    assert_eq!(check(text).unseen.count, 1);
    let history = history::read(text.as_bytes()).unwrap();
    let verdict = history::check(&history, FinalReadCoverage::Complete);
    assert_eq!((verdict.verdict, verdict.lost.count), (VerdictKind::Fail, 1));
}

#[test]
fn missing_records_of_a_partly_read_transaction_are_lost() {
    assert_violations(
        r#"{"process":0,"outcome":"info","transaction":[{"send":["x",0,1]},{"send":["y",0,9]}]}
{"process":1,"outcome":"ok","poll":[["y",[[0,9]]]]}
{"process":2,"outcome":"ok","send":["x",1,2]}
{"process":1,"outcome":"ok","poll":[["x",[[1,2]]]]}"#,
        &["lost"],
    );
}

#[test]
fn a_send_of_unknown_outcome_that_is_never_seen_is_not_lost() {
    let text = r#"{"process":0,"outcome":"info","send":["x",0,1]}
{"process":2,"outcome":"ok","send":["x",1,2]}
{"process":1,"outcome":"ok","poll":[["x",[[1,2]]]]}"#;
    assert_violations(text, &[]);
    let history = history::read(text.as_bytes()).unwrap();
    assert_eq!(history::check(&history, FinalReadCoverage::Complete).verdict, VerdictKind::Pass);
}

#[test]
fn a_value_at_two_offsets_is_duplicated() {
    let text = r#"{"process":0,"outcome":"ok","send":["x",0,1]}
{"process":1,"outcome":"ok","poll":[["x",[[0,1],[1,1],[2,1]]]]}"#;
    assert_eq!(check(text).duplicated.count, 1);
}

#[test]
fn an_acknowledgement_with_the_wrong_offset_is_detected() {
    let text = r#"{"process":0,"outcome":"ok","send":["x",5,1]}
{"process":1,"outcome":"ok","poll":[["x",[[0,1]]]]}"#;
    assert_eq!(check(text).duplicated.count, 1);
}

#[test]
fn a_value_that_was_never_sent_is_a_phantom() {
    assert_violations(r#"{"process":1,"outcome":"ok","poll":[["x",[[0,1]]]]}"#, &["phantom"]);
}

#[test]
fn a_poll_that_omits_offsets_is_reported_as_skipped() {
    assert_violations(
        &four_sends_and(r#"{"process":0,"outcome":"ok","poll":[["x",[[1,1],[4,4]]]]}"#),
        &["lost", "skipped"],
    );
}

#[test]
fn a_poll_with_decreasing_offsets_is_reported_as_reordered() {
    assert_violations(
        &four_sends_and(
            r#"{"process":1,"outcome":"ok","poll":[["x",[[1,1],[2,2],[3,3]]]]}
{"process":0,"outcome":"ok","poll":[["x",[[3,3],[1,1]]]]}"#,
        ),
        &["reordered"],
    );
}

const READ_ALL: &str = r#"{"process":8,"outcome":"ok","poll":[["x",[[1,1],[2,2],[3,3],[4,4]]]]}"#;

#[test]
fn a_consumer_must_not_skip_or_rewind_between_polls() {
    let jump = format!(
        r#"{READ_ALL}
{{"process":0,"outcome":"ok","poll":[["x",[[1,1],[2,2]]]]}}
{{"process":0,"outcome":"ok","poll":[["x",[[4,4]]]]}}"#
    );
    assert_violations(&four_sends_and(&jump), &["skipped"]);
    let back = format!(
        r#"{READ_ALL}
{{"process":0,"outcome":"ok","poll":[["x",[[1,1],[2,2]]]]}}
{{"process":0,"outcome":"ok","poll":[["x",[[2,2],[3,3],[4,4]]]]}}"#
    );
    assert_violations(&four_sends_and(&back), &["reordered"]);
}

#[test]
fn a_new_assignment_resets_the_expected_consumer_position() {
    let text = format!(
        r#"{READ_ALL}
{{"process":8,"outcome":"ok","assign":[]}}
{READ_ALL}"#
    );
    assert_violations(&four_sends_and(&text), &[]);
    let kept = format!(
        r#"{READ_ALL}
{{"process":8,"outcome":"ok","assign":["x"]}}
{READ_ALL}"#
    );
    assert_violations(&four_sends_and(&kept), &["reordered"]);
}

#[test]
fn out_of_order_reads_are_allowed_on_rebalanced_partitions() {
    assert_violations(
        &four_sends_and(
            r#"{"process":0,"outcome":"ok","poll":[["x",[[3,3],[1,1],[2,2],[4,4]]]],"rebalanced":["x"]}"#,
        ),
        &[],
    );
}

#[test]
fn redelivery_to_a_group_is_counted_but_is_not_a_violation() {
    let text = format!(
        r#"{{"process":8,"outcome":"ok","subscribe":["x"]}}
{READ_ALL}
{{"process":8,"outcome":"ok","poll":[["x",[[3,3],[4,4]]]]}}"#
    );
    assert_violations(&four_sends_and(&text), &[]);
    assert_eq!(check(&four_sends_and(&text)).redelivered.count, 1);
}

#[test]
fn a_later_send_before_an_earlier_one_is_reordered() {
    assert_violations(
        r#"{"process":0,"outcome":"ok","transaction":[{"send":["x",3,3]},{"send":["x",4,4]}]}
{"process":0,"outcome":"ok","transaction":[{"send":["x",1,1]},{"send":["x",2,2]}]}"#,
        &["reordered"],
    );
}

#[test]
fn a_write_cycle_is_reported_but_is_not_a_violation() {
    let text = r#"{"process":0,"outcome":"ok","transaction":[{"send":["x",0,1]},{"send":["y",1,1]}]}
{"process":1,"outcome":"ok","transaction":[{"send":["x",1,2]},{"send":["y",0,2]}]}"#;
    assert_violations(text, &[]);
    assert_eq!(check(text).write_cycle.count, 1);
}

#[test]
fn transactions_that_read_each_other_are_circular() {
    assert_violations(
        r#"{"process":0,"outcome":"ok","transaction":[{"send":["x",0,1]},{"poll":[["y",[[0,2]]]]}]}
{"process":1,"outcome":"ok","transaction":[{"send":["y",0,2]},{"poll":[["x",[[0,1]]]]}]}"#,
        &["circular"],
    );
}

#[test]
fn a_transaction_that_reads_its_own_write_is_a_precommitted_read() {
    assert_violations(
        r#"{"process":0,"outcome":"ok","transaction":[{"send":["x",0,1]},{"poll":[["x",[[0,1]]]]}]}"#,
        &["precommitted_read"],
    );
}

#[test]
fn holes_in_the_offsets_are_legal() {
    assert_violations(
        r#"{"process":0,"outcome":"ok","send":["x",0,1]}
{"process":0,"outcome":"ok","send":["x",7,2]}
{"process":1,"outcome":"ok","poll":[["x",[[0,1],[7,2]]]]}"#,
        &[],
    );
}

#[test]
fn a_history_round_trips_through_its_file_format() {
    let text = four_sends_and(
        r#"{"process":0,"outcome":"ok","poll":[["x",[[3,3],[1,1]]]],"rebalanced":["x"]}
{"process":0,"outcome":"info","transaction":[{"send":["x",null,9]},{"poll":[["y",[]]]}]}
{"process":3,"outcome":"fail","send":["y",null,1]}
{"process":3,"outcome":"ok","assign":["x"]}
{"process":4,"outcome":"ok","init":["a",{"from_us":10,"to_us":25}]}
{"process":4,"outcome":"ok","transaction":[{"poll":[]},{"offsets":"g"},{"commit":40}]}
{"process":8,"outcome":"ok","poll_uncommitted":[["x",[[1,1]]]],"received_us":50,"rebalanced":["x"]}
{"process":8,"outcome":"ok","stable_offset":["x",12,{"from_us":60,"to_us":70}]}
{"process":8,"outcome":"ok","settled":{"key":"x","stable":13,"end":14}}
{"process":8,"outcome":"ok","log_start":["x",2]}
{"process":3,"outcome":"ok","subscribe":[]}"#,
    );
    let first = history::read(text.as_bytes()).unwrap();
    let mut written = Vec::new();
    history::write(&first, &mut written).unwrap();
    let second = history::read(written.as_slice()).unwrap();
    assert_eq!(first.operations(), second.operations());
}

#[test]
fn a_parse_error_includes_the_line_number() {
    let error = history::read("\n{\"process\":0}\n".as_bytes()).unwrap_err().to_string();
    assert!(error.contains("line 2"), "{error}");
}

#[test]
fn only_read_uncommitted_may_see_aborted_records() {
    let text = r#"{"process":0,"outcome":"ok","send":["x",0,1]}
{"process":0,"outcome":"fail","transaction":[{"send":["x",1,2]}]}
{"process":0,"outcome":"ok","send":["x",3,3]}
{"process":1,"outcome":"ok","poll_uncommitted":[["x",[[0,1],[1,2],[3,3]]]]}
{"process":2,"outcome":"ok","poll":[["x",[[0,1],[3,3]]]]}"#;
    assert_violations(text, &[]);
    assert_violations(&text.replace("poll_uncommitted", "poll"), &["aborted_read", "skipped"]);
}

#[test]
fn read_uncommitted_must_agree_with_the_log() {
    for (records, expected) in [
        ("[1,1],[3,3]", &["skipped"][..]),
        ("[2,2],[1,1]", &["reordered"]),
        ("[5,4]", &["duplicated"]),
        ("[4,7]", &["phantom", "inconsistent"]),
    ] {
        let poll = r#"{"process":1,"outcome":"ok","poll_uncommitted":[["x",[RECORDS]]]}"#;
        assert_violations(&four_sends_and(&poll.replace("RECORDS", records)), expected);
    }
}

#[test]
fn a_failed_commit_may_be_read_but_not_before_it_was_requested() {
    let text = r#"{"process":0,"outcome":"fail","transaction":[{"send":["x",0,1]},{"commit":50}]}
{"process":1,"outcome":"ok","poll":[["x",[[0,1]]]],"received_us":60}"#;
    assert_violations(text, &[]);
    assert_eq!(check(text).unknown, 1);
    assert_violations(&text.replace("60", "40"), &["precommitted_read"]);
}

#[test]
fn transaction_atomicity_is_required_only_in_the_final_read() {
    let text = r#"{"process":0,"outcome":"info","transaction":[{"send":["x",0,1]},{"send":["y",0,2]},{"commit":5}]}
{"process":1,"outcome":"ok","poll":[["x",[[0,1]]]]}"#;
    assert_violations(text, &[]);
    let history = history::read(text.as_bytes()).unwrap();
    assert_eq!(history::check(&history, FinalReadCoverage::Complete).lost.count, 1);
}

#[test]
fn a_fenced_producer_must_not_commit() {
    let text = r#"{"process":0,"outcome":"ok","init":["a",{"from_us":10,"to_us":20}]}
{"process":0,"outcome":"ok","transaction":[{"send":["x",0,1]},{"commit":50}]}
{"process":1,"outcome":"ok","init":["a",{"from_us":30,"to_us":40}]}"#;
    assert_violations(text, &["fenced_commit"]);
    // The first producer's commit is not a violation if the second producer's initialization
    // overlaps in time with the first producer's initialization, or with that commit.
    assert_violations(&text.replace("30", "15"), &[]);
    assert_violations(&text.replace("40", "55"), &[]);
}

#[test]
fn each_input_is_processed_exactly_once() {
    let history = |transactions: &[(&str, u32)]| {
        let lines = transactions.iter().zip(0..).map(|((outcome, input), output)| {
            let steps = format!(r#"{{"poll":[["x",[[{input},{input}]]]]}},{{"send":["y",{output},{output}]}}"#);
            format!(r#"{{"process":{output},"outcome":"{outcome}","transaction":[{steps},{{"offsets":"g"}}]}}"#)
        });
        let verdict = check(&four_sends_and(&lines.collect::<Vec<_>>().join("\n")));
        (verdict.reprocessed.count, verdict.unprocessed.count)
    };
    assert_eq!(history(&[("fail", 1), ("ok", 1), ("info", 2), ("ok", 3)]), (0, 0));
    assert_eq!(history(&[("ok", 1), ("ok", 1)]), (1, 0));
    assert_eq!(history(&[("fail", 1), ("ok", 2)]), (0, 1));
}

#[test]
fn the_last_stable_offset_never_falls_and_reaches_the_end() {
    let text = r#"{"process":0,"outcome":"ok","stable_offset":["x",7,{"from_us":10,"to_us":20}]}
{"process":1,"outcome":"ok","stable_offset":["x",6,{"from_us":15,"to_us":40}]}
{"process":1,"outcome":"ok","settled":{"key":"x","stable":9,"end":9}}"#;
    assert_violations(text, &[]);
    assert_violations(&text.replace("15", "30"), &["stable_offset_regression"]);
    assert_violations(&text.replacen('9', "8", 1), &["hanging_transaction"]);
}

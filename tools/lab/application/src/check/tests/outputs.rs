//! Histories in which tokens lead from the inputs to an output that the user has not named.

use super::*;

/// Four inputs are fetched. `outputs` are the tokens of the records in `out`, which all differ.
fn service(expected: &[i32], committed: i64, outputs: &[u32]) -> HistoryBuilder {
    let digests = Vec::from_iter((100..).take(outputs.len()));
    let run = HistoryBuilder::new().then(START).then(STOP).then(START).then(Event::Recovered);
    let run = (0..4).fold(run, |run, offset| {
        run.then(Event::Input { partition: partition("in"), offset, sent_us: None })
    });
    run.fetch("in", 0, 4)
        .send(&digests, Some(0))
        .commit(committed, false)
        .final_log_with("in", &[1, 2, 3, 4], |it| it.tokens = (0..).zip(0..4).collect())
        .final_log_with("out", &digests, |it| {
            it.tokens = (0..).zip(outputs.iter().copied()).collect()
        })
        .expecting(|it| {
            it.input = Some("in".into());
            it.expected_outputs
                .extend((!expected.is_empty()).then(|| ("out".into(), expected.into())));
        })
}

#[test]
fn a_filter_and_a_fan_out_are_told_from_losses_and_duplicates() {
    let expected = [1, 0, 2, 1];
    service(&expected, 4, &[0, 2, 2, 3]).assert_passes();
    service(&expected, 4, &[0, 2, 3]).assert_finding(Unprocessed, 1, Some(CommitBeforeProcessing));
    service(&expected, 4, &[0, 0, 2, 2, 3]).assert_finding(Reprocessed, 1, None);
    service(&expected, 4, &[0, 1, 2, 3]).assert_unknown("differs from run to run");
}

#[test]
fn an_input_that_is_not_committed_is_not_lost() {
    service(&[1; 4], 3, &[0, 1, 2]).assert_passes();
    let finding = service(&[1; 4], 4, &[0, 1, 2]).verdict().findings.remove(0);
    assert_eq!((finding.kind, finding.occasion), (Unprocessed, Some(Occasion::End)));
}

#[test]
fn an_input_is_not_lost_while_it_waits_for_a_later_stage() {
    let run = |offset| {
        let commit = Event::Commit {
            connection: 0,
            group: "h".into(),
            partition: partition("mid"),
            offset,
            transactional: false,
        };
        let run = service(&[1; 4], 4, &[0, 1, 2])
            .send_with(&[7], Some(0), |it| it.partition = partition("mid"));
        run.fetch("mid", 0, 1)
            .then(commit)
            .final_log_with("mid", &[7], |it| it.tokens = vec![(0, 3)])
    };
    let kinds = |offset| Vec::from_iter(run(offset).verdict().findings.iter().map(|it| it.kind));
    assert_eq!((kinds(0), kinds(1)), (vec![], vec![Unprocessed]));
}

#[test]
fn an_input_without_a_counterpart_is_judged_only_if_all_are_alike() {
    service(&[1, 1], 4, &[0, 1, 3]).assert_finding(Unprocessed, 1, Some(CommitBeforeProcessing));
    service(&[1, 0], 4, &[0, 3]).assert_unknown("too few inputs");
    service(&[], 4, &[0, 1, 1, 2, 3]).assert_unknown("different numbers of records");
    service(&[], 4, &[0, 1, 2, 3]).assert_passes();
}

#[test]
fn a_token_outranks_a_key_that_equals_that_of_another_input() {
    let mut run = service(&[], 4, &[0, 1, 2, 3]).expecting(|it| it.output = Some("out".into()));
    let Event::Log(log) = &mut run.0.entries.last_mut().unwrap().event else { unreachable!() };
    log.records.iter_mut().for_each(|it| it.key = 1);
    run.assert_passes();
}

#[test]
fn only_a_topic_with_tokens_counts_as_traced() {
    let written =
        |outputs| service(&[], 4, outputs).verdict().topics["out"].written.clone().unwrap();
    assert_eq!(
        (written(&[0, 1, 2, 3]).traced, written(&[0, 1, 2, 3]).outputs),
        (true, vec![1, 1, 1, -1])
    );
    assert!(!written(&[77]).has_tokens());
    assert_eq!(
        (written(&[0, 2, 3]).traced, written(&[0, 2, 3]).outputs),
        (false, vec![1, 0, 1, -1])
    );
}

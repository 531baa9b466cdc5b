//! Tests how commands are grouped into batches, and how large results are split.

use std::collections::VecDeque;
use std::sync::Arc;

use controller_core::batch::{BATCH_COMMANDS_MAX, CommandRequest, DecidedBatch};
use metadata::PreparedCommit;
use metadata::control::TopicSelector;
use metadata::{
    BATCH_BYTES_MAX, Broker, ClusterImage, Command, CommandResult, ControlError, ControllerEpoch,
    Feature, Record, codec, contract,
};

const EPOCH: ControllerEpoch = ControllerEpoch { generation: 1, term: 1 };

/// Builds a command for this file's fake `decide` function, which acts on the `feature` string.
fn fake_command(feature: &str) -> Command {
    Command::DeleteTopic { topic: TopicSelector::Name(feature.into()) }
}

fn name(command: &Command) -> Arc<str> {
    match command {
        Command::DeleteTopic { topic: TopicSelector::Name(name) } => name.clone(),
        other => panic!("{other:?}"),
    }
}

/// A fake command handler, driven by the command's feature name. `NAME` raises that feature by one,
/// `NAME*N` produces N records with numbered names, and `!` is rejected.
fn fake_decide(image: &ClusterImage, command: &Command) -> (Vec<Record>, CommandResult) {
    let name = name(command);
    let outcome = match name.split_once('*') {
        _ if &*name == "!" => Err(ControlError::NotController),
        Some((name, count)) => {
            let feature = |index| Feature { name: format!("{name}{index:06}"), level: 1 };
            Ok((0..count.parse().unwrap()).map(feature).map(Record::Feature).collect())
        }
        None => {
            let level = image.features.get(&*name).map_or(1, |it| it.level + 1);
            Ok(vec![Record::Feature(Feature { name: name.to_string(), level })])
        }
    };
    (Vec::new(), outcome)
}

/// Returns the commits into which a batch is split, in order.
fn split_into_commits(batch: &mut DecidedBatch) -> Vec<PreparedCommit> {
    let rest = &mut batch.rest;
    std::iter::successors(batch.commit.take(), |before| rest.take_next_commit(&before.image))
        .collect()
}

fn encoded_size(records: &[Record]) -> usize {
    codec::encode_records(records).len()
}

#[test]
fn commands_see_each_others_effects() {
    let (first, mut first_response) =
        CommandRequest::new(vec![fake_command("a"), fake_command("!"), fake_command("a")]);
    let (second, mut second_response) = CommandRequest::new(vec![fake_command("a")]);
    let mut queue = VecDeque::from([first, second]);
    let mut batch = DecidedBatch::assemble(
        &ClusterImage::default(),
        &mut queue,
        BATCH_COMMANDS_MAX,
        fake_decide,
    );
    let parts = split_into_commits(&mut batch);
    assert_eq!(parts[0].image.features["a"].level, 3);
    assert_eq!(parts.len(), 1);

    assert!(first_response.try_recv().is_err());
    batch.finished.into_iter().for_each(|request| request.audit_and_respond(EPOCH, 7));
    let response = first_response.try_recv().unwrap();
    assert_eq!((response.epoch, response.offset), (EPOCH, 7));
    assert_eq!(response.outcomes.len(), 3);
    assert_eq!(response.outcomes[1], Err(ControlError::NotController));
    let level = |level| Ok(vec![Record::Feature(Feature { name: "a".into(), level })]);
    assert_eq!(response.outcomes[2], level(2));
    assert_eq!(second_response.try_recv().unwrap().outcomes, [level(3)]);
}

#[test]
fn a_long_request_spans_batches_and_completes_with_the_last() {
    let commands = vec![fake_command("a"); BATCH_COMMANDS_MAX + 1];
    let (request, mut response) = CommandRequest::new(commands);
    let mut queue = VecDeque::from([request]);
    let first = DecidedBatch::assemble(
        &ClusterImage::default(),
        &mut queue,
        BATCH_COMMANDS_MAX,
        fake_decide,
    );
    assert!(first.finished.is_empty() && queue.len() == 1);
    let image = first.commit.unwrap().image;
    let second = DecidedBatch::assemble(&image, &mut queue, BATCH_COMMANDS_MAX, fake_decide);
    assert!(queue.is_empty());
    second.finished.into_iter().for_each(|request| request.audit_and_respond(EPOCH, 2));
    assert_eq!(response.try_recv().unwrap().outcomes.len(), BATCH_COMMANDS_MAX + 1);
    assert_eq!(
        usize::from(second.commit.unwrap().image.features["a"].level.unsigned_abs()),
        BATCH_COMMANDS_MAX + 1
    );
}

#[test]
fn a_command_that_does_not_fit_waits_for_the_next_batch() {
    // Each command fills more than half of a batch.
    let large = |prefix: &str| fake_command(&format!("{prefix}{}*1000", "x".repeat(600)));
    let (first, _first_response) = CommandRequest::new(vec![large("a")]);
    let (second, _second_response) = CommandRequest::new(vec![large("b")]);
    let mut queue = VecDeque::from([first, second]);
    let mut batch = DecidedBatch::assemble(
        &ClusterImage::default(),
        &mut queue,
        BATCH_COMMANDS_MAX,
        fake_decide,
    );
    let parts = split_into_commits(&mut batch);
    assert_eq!((parts.len(), batch.finished.len(), queue.len()), (1, 1, 1));
    assert!(encoded_size(&parts[0].records) <= BATCH_BYTES_MAX);
    assert!(parts[0].image.features.keys().all(|name| name.starts_with('a')));
}

#[test]
fn a_command_larger_than_a_batch_is_committed_in_ordered_parts() {
    let (request, _response) =
        CommandRequest::new(vec![fake_command(&format!("{}*3000", "x".repeat(1000)))]);
    let mut queue = VecDeque::from([request]);
    let mut batch = DecidedBatch::assemble(
        &ClusterImage::default(),
        &mut queue,
        BATCH_COMMANDS_MAX,
        fake_decide,
    );
    let parts = split_into_commits(&mut batch);
    assert!(parts.len() > 2);
    assert!(parts.iter().all(|part| encoded_size(&part.records) <= BATCH_BYTES_MAX));
    let all: Vec<Record> = parts.iter().flat_map(|it| it.records.clone()).collect();
    assert_eq!(all.len(), 3000);
    let mut image = ClusterImage::default();
    for part in &parts {
        part.records.iter().for_each(|record| image.apply(record));
        assert_eq!(image, *part.image);
    }
    assert!(all.is_sorted_by_key(|record| match record {
        Record::Feature(it) => it.name.clone(),
        other => panic!("{other:?}"),
    }));
}

#[test]
fn an_oversized_record_is_rejected() {
    let (request, mut response) =
        CommandRequest::new(vec![fake_command(&"x".repeat(BATCH_BYTES_MAX))]);
    let mut queue = VecDeque::from([request]);
    let batch = DecidedBatch::assemble(
        &ClusterImage::default(),
        &mut queue,
        BATCH_COMMANDS_MAX,
        fake_decide,
    );
    assert!(batch.commit.is_none());
    batch.finished.into_iter().for_each(|request| request.audit_and_respond(EPOCH, 1));
    let outcome = &response.try_recv().unwrap().outcomes[0];
    assert!(matches!(outcome, Err(ControlError::InvalidRequest(_))), "{outcome:?}");
}

#[test]
fn an_unchanged_registration_completes_without_a_commit() {
    let broker = |fenced| Record::Broker(Broker { fenced, ..contract::broker(1, 3) });
    let image = ClusterImage::from_records(&[broker(false)]);
    let (request, mut response) = CommandRequest::new(vec![fake_command("a")]);
    let mut queue = VecDeque::from([request]);
    let batch = DecidedBatch::assemble(&image, &mut queue, BATCH_COMMANDS_MAX, |_, _| {
        (Vec::new(), Ok(vec![broker(false)]))
    });
    assert!(batch.commit.is_none());
    batch.finished.into_iter().for_each(|request| request.audit_and_respond(EPOCH, 1));
    assert_eq!(response.try_recv().unwrap().outcomes, [Ok(vec![broker(false)])]);

    // A change and its reversal are both committed: neither is a no-op.
    let (request, _response) = CommandRequest::new(vec![fake_command("a")]);
    let mut queue = VecDeque::from([request]);
    let batch = DecidedBatch::assemble(&image, &mut queue, BATCH_COMMANDS_MAX, |_, _| {
        (vec![broker(true)], Ok(vec![broker(false)]))
    });
    let commit = batch.commit.unwrap();
    assert_eq!(commit.records, [broker(true), broker(false)]);
    assert_eq!(*commit.image, image);
}

#[test]
fn a_change_is_audited_whether_or_not_a_caller_waits() {
    let partition = metadata::TopicPartition::new("orders", 0);
    let command = Command::ReassignPartition { partition, replicas: Some(vec![4, 2]) };
    let (abandoned, response) = CommandRequest::new(vec![command.clone(); 2]);
    let mut queue = VecDeque::from([
        CommandRequest::internal(command).with_requester("balancing".into()),
        abandoned.with_requester("admin".into()),
    ]);
    let mut audit_next_batch = || {
        let decide = |image: &_, _: &_| fake_decide(image, &fake_command("a"));
        let batch = DecidedBatch::assemble(&ClusterImage::default(), &mut queue, 2, decide);
        Vec::from_iter(batch.finished.into_iter().flat_map(|mut it| it.take_audit_lines()))
    };
    let line = |by| format!("{by} started reassigning partition orders-0 to brokers [4, 2]");
    assert_eq!(audit_next_batch(), [line("balancing")]);
    drop(response);
    assert_eq!(audit_next_batch(), [line("admin")]);
}

#[test]
fn an_abandoned_request_is_skipped() {
    let (abandoned, response) = CommandRequest::new(vec![fake_command("a")]);
    drop(response);
    let mut queue = VecDeque::from([abandoned, CommandRequest::internal(fake_command("b"))]);
    let batch = DecidedBatch::assemble(
        &ClusterImage::default(),
        &mut queue,
        BATCH_COMMANDS_MAX,
        fake_decide,
    );
    let image = batch.commit.unwrap().image;
    assert_eq!(image.features.keys().collect::<Vec<_>>(), ["b"]);
}

#[test]
fn preceding_records_are_not_part_of_the_outcome() {
    let before = Record::Feature(Feature { name: "before".into(), level: 1 });
    let (request, mut response) = CommandRequest::new(vec![fake_command("a")]);
    let mut queue = VecDeque::from([request]);
    let batch = DecidedBatch::assemble(
        &ClusterImage::default(),
        &mut queue,
        BATCH_COMMANDS_MAX,
        |image, command| (vec![before.clone()], fake_decide(image, command).1),
    );
    let records = batch.commit.unwrap().records;
    assert_eq!((&records[0], records.len()), (&before, 2));
    batch.finished.into_iter().for_each(|request| request.audit_and_respond(EPOCH, 1));
    assert_eq!(response.try_recv().unwrap().outcomes[0].as_ref().unwrap().len(), 1);
}

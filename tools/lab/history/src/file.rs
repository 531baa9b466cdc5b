//! The file format of a history (the recorded client operations): one JSON object per line.
//!
//! ```json
//! {"process":0,"outcome":"ok","send":["orders-0",12,7]}
//! {"process":9,"outcome":"ok","poll":[["orders-0",[[12,7],[13,8]]]],"rebalanced":["orders-0"]}
//! {"process":4,"outcome":"info","transaction":[{"send":["orders-0",null,9]},{"poll":[]}]}
//! {"process":9,"outcome":"ok","assign":["orders-0"]}
//! {"process":4,"outcome":"ok","init":["billing",{"from_us":10,"to_us":25}]}
//! {"process":4,"outcome":"ok","transaction":[{"poll":[]},{"offsets":"billing"},{"commit":40}]}
//! {"process":8,"outcome":"ok","poll_uncommitted":[["orders-0",[[12,7]]]],"received_us":50}
//! {"process":8,"outcome":"ok","stable_offset":["orders-0",12,{"from_us":60,"to_us":70}]}
//! {"process":8,"outcome":"ok","settled":{"key":"orders-0","stable":14,"end":14}}
//! {"process":8,"outcome":"ok","log_start":["orders-0",10]}
//! {"process":8,"outcome":"ok","sequences":["orders-0",[[12,[1000,0,3]]]]}
//! {"process":4,"outcome":"ok","consumed":["billing","orders-0",[12,14],[7,8]]}
//! ```
//!
//! A send is `[key, offset or null, value]`, a poll a list of `[key, [[offset, value], ...]]`.

use std::io::{BufRead, Write};

use serde::{Deserialize, Serialize};

use super::{
    ClientAction, History, Operation, OperationOutcome, PolledRecords, ProducerSequence,
    RequestTimeSpan, SentRecord, TransactionStep,
};

/// An error in reading or writing a file of recorded client operations.
#[derive(Debug, thiserror::Error)]
pub enum HistoryFileError {
    /// An IO error.
    #[error("cannot read or write the history: {0}")]
    Io(#[from] std::io::Error),
    /// A line of the file cannot be parsed as a client operation.
    #[error("line {line} of the history is not a valid operation: {reason}")]
    Malformed {
        /// The line number, starting at 1.
        line: usize,
        /// Why the line is invalid.
        reason: String,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum OutcomeJson {
    Ok,
    Info,
    Fail,
}

type SendJson = (String, Option<i64>, u64);
type PollJson = Vec<(String, Vec<(i64, u64)>)>;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum StepJson {
    Send(SendJson),
    Poll(PollJson),
    Offsets(String),
    Commit(u64),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ActionJson {
    Send(SendJson),
    Poll(PollJson),
    Transaction(Vec<StepJson>),
    Assign(Vec<String>),
    Subscribe(Vec<String>),
    PollUncommitted(PollJson),
    Init(Box<str>, RequestTimeSpan),
    StableOffset(String, i64, RequestTimeSpan),
    LogStart(String, i64),
    Settled { key: String, stable: i64, end: i64 },
    Sequences(String, Vec<(i64, ProducerSequence)>),
    Consumed(Box<str>, String, (i64, i64), Vec<u64>),
}

#[derive(Serialize, Deserialize)]
struct OperationJson {
    process: u32,
    outcome: OutcomeJson,
    #[serde(flatten)]
    action: ActionJson,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rebalanced: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    received_us: Option<u64>,
}

/// Writes the recorded client operations as JSON, one operation per line.
pub fn write(history: &History, mut into: impl Write) -> Result<(), HistoryFileError> {
    let send_form =
        |send: &SentRecord| (history.partition_name(send.key).to_owned(), send.offset, send.value);
    let poll_form = |polls: &[PolledRecords]| -> PollJson {
        polls
            .iter()
            .map(|p| (history.partition_name(p.key).to_owned(), p.records.clone()))
            .collect()
    };
    let names =
        |keys: &[u32]| keys.iter().map(|key| history.partition_name(*key).to_owned()).collect();
    for operation in history.operations() {
        let uncommitted = match &operation.action {
            ClientAction::PollUncommitted(polls) => polls.as_slice(),
            _ => &[],
        };
        let polls = || operation.read_committed_polls().chain(uncommitted);
        let form = OperationJson {
            process: operation.process,
            outcome: match operation.outcome {
                OperationOutcome::Ok => OutcomeJson::Ok,
                OperationOutcome::Info => OutcomeJson::Info,
                OperationOutcome::Fail => OutcomeJson::Fail,
            },
            action: match &operation.action {
                ClientAction::Send(send) => ActionJson::Send(send_form(send)),
                ClientAction::Poll(polls) => ActionJson::Poll(poll_form(polls)),
                ClientAction::Transaction(steps) => ActionJson::Transaction(
                    steps
                        .iter()
                        .map(|step| match step {
                            TransactionStep::Send(send) => StepJson::Send(send_form(send)),
                            TransactionStep::Poll(polls) => StepJson::Poll(poll_form(polls)),
                            TransactionStep::Offsets(group) => StepJson::Offsets(group.clone()),
                            TransactionStep::Commit(at_us) => StepJson::Commit(*at_us),
                        })
                        .collect(),
                ),
                ClientAction::Assign(keys) => ActionJson::Assign(names(keys)),
                ClientAction::Subscribe(keys) => ActionJson::Subscribe(names(keys)),
                ClientAction::PollUncommitted(polls) => {
                    ActionJson::PollUncommitted(poll_form(polls))
                }
                ClientAction::Init(id, span) => ActionJson::Init(id.clone(), *span),
                &ClientAction::StableOffset(key, offset, span) => {
                    ActionJson::StableOffset(history.partition_name(key).to_owned(), offset, span)
                }
                &ClientAction::LogStart(key, offset) => {
                    ActionJson::LogStart(history.partition_name(key).to_owned(), offset)
                }
                &ClientAction::Settled { key, stable, end } => {
                    ActionJson::Settled { key: history.partition_name(key).to_owned(), stable, end }
                }
                ClientAction::Sequences(key, all) => {
                    ActionJson::Sequences(history.partition_name(*key).to_owned(), all.clone())
                }
                ClientAction::Consumed(group, key, passed, values) => {
                    let name = history.partition_name(*key).to_owned();
                    ActionJson::Consumed(
                        group.clone(),
                        name,
                        (passed.start, passed.end),
                        values.clone(),
                    )
                }
            },
            received_us: polls().filter_map(|poll| poll.received_us).max(),
            rebalanced: polls()
                .filter(|poll| poll.rebalanced)
                .map(|poll| history.partition_name(poll.key).to_owned())
                .collect(),
        };
        serde_json::to_writer(&mut into, &form).map_err(std::io::Error::from)?;
        into.write_all(b"\n")?;
    }
    into.flush()?;
    Ok(())
}

/// Reads recorded client operations, one JSON object per line. Skips empty lines.
pub fn read(from: impl BufRead) -> Result<History, HistoryFileError> {
    let mut history = History::new();
    for (index, line) in from.lines().enumerate() {
        let line = line?;
        if line.trim().is_empty() {
            continue;
        }
        let form: OperationJson = serde_json::from_str(&line).map_err(|error| {
            HistoryFileError::Malformed { line: index + 1, reason: error.to_string() }
        })?;
        let operation = operation_from_json(form, &mut history);
        history.push(operation);
    }
    Ok(history)
}

fn operation_from_json(form: OperationJson, history: &mut History) -> Operation {
    let (rebalanced, received_us) = (form.rebalanced, form.received_us);
    let send = |(name, offset, value): SendJson, history: &mut History| SentRecord {
        key: history.intern_partition(&name),
        offset,
        value,
    };
    let poll = |form: PollJson, history: &mut History| -> Vec<PolledRecords> {
        form.into_iter()
            .map(|(name, records)| PolledRecords {
                key: history.intern_partition(&name),
                rebalanced: rebalanced.contains(&name),
                records,
                received_us,
            })
            .collect()
    };
    let keys = |names: Vec<String>, history: &mut History| {
        names.iter().map(|name| history.intern_partition(name)).collect()
    };
    Operation {
        process: form.process,
        outcome: match form.outcome {
            OutcomeJson::Ok => OperationOutcome::Ok,
            OutcomeJson::Info => OperationOutcome::Info,
            OutcomeJson::Fail => OperationOutcome::Fail,
        },
        action: match form.action {
            ActionJson::Send(form) => ClientAction::Send(send(form, history)),
            ActionJson::Poll(form) => ClientAction::Poll(poll(form, history)),
            ActionJson::Transaction(steps) => ClientAction::Transaction(
                steps
                    .into_iter()
                    .map(|step| match step {
                        StepJson::Send(form) => TransactionStep::Send(send(form, history)),
                        StepJson::Poll(form) => TransactionStep::Poll(poll(form, history)),
                        StepJson::Offsets(group) => TransactionStep::Offsets(group),
                        StepJson::Commit(at_us) => TransactionStep::Commit(at_us),
                    })
                    .collect(),
            ),
            ActionJson::Assign(names) => ClientAction::Assign(keys(names, history)),
            ActionJson::Subscribe(names) => ClientAction::Subscribe(keys(names, history)),
            ActionJson::PollUncommitted(form) => ClientAction::PollUncommitted(poll(form, history)),
            ActionJson::LogStart(name, offset) => {
                ClientAction::LogStart(history.intern_partition(&name), offset)
            }
            ActionJson::Init(id, span) => ClientAction::Init(id, span),
            ActionJson::StableOffset(name, offset, span) => {
                ClientAction::StableOffset(history.intern_partition(&name), offset, span)
            }
            ActionJson::Settled { key, stable, end } => {
                ClientAction::Settled { key: history.intern_partition(&key), stable, end }
            }
            ActionJson::Sequences(name, all) => {
                ClientAction::Sequences(history.intern_partition(&name), all)
            }
            ActionJson::Consumed(group, name, (from, to), values) => {
                ClientAction::Consumed(group, history.intern_partition(&name), from..to, values)
            }
        },
    }
}

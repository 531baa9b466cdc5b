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
//! ```
//!
//! A send is `[key, offset or null, value]`, a poll a list of `[key, [[offset, value], ...]]`.

use std::io::{BufRead, Write};

use serde::{Deserialize, Serialize};

use super::{Action, History, Operation, Outcome, Poll, Send, Span, Step};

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
enum OutcomeForm {
    Ok,
    Info,
    Fail,
}

type SendForm = (String, Option<i64>, u64);
type PollForm = Vec<(String, Vec<(i64, u64)>)>;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum StepForm {
    Send(SendForm),
    Poll(PollForm),
    Offsets(String),
    Commit(u64),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ActionForm {
    Send(SendForm),
    Poll(PollForm),
    Transaction(Vec<StepForm>),
    Assign(Vec<String>),
    Subscribe(Vec<String>),
    PollUncommitted(PollForm),
    Init(Box<str>, Span),
    StableOffset(String, i64, Span),
    LogStart(String, i64),
    Settled { key: String, stable: i64, end: i64 },
}

#[derive(Serialize, Deserialize)]
struct OperationForm {
    process: u32,
    outcome: OutcomeForm,
    #[serde(flatten)]
    action: ActionForm,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rebalanced: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    received_us: Option<u64>,
}

/// Writes the recorded client operations as JSON, one operation per line.
pub fn write(history: &History, mut into: impl Write) -> Result<(), HistoryFileError> {
    let send_form = |send: &Send| (history.name(send.key).to_owned(), send.offset, send.value);
    let poll_form = |polls: &[Poll]| -> PollForm {
        polls.iter().map(|p| (history.name(p.key).to_owned(), p.records.clone())).collect()
    };
    let names = |keys: &[u32]| keys.iter().map(|key| history.name(*key).to_owned()).collect();
    for operation in history.operations() {
        let uncommitted = match &operation.action {
            Action::PollUncommitted(polls) => polls.as_slice(),
            _ => &[],
        };
        let polls = || operation.polls().chain(uncommitted);
        let form = OperationForm {
            process: operation.process,
            outcome: match operation.outcome {
                Outcome::Ok => OutcomeForm::Ok,
                Outcome::Info => OutcomeForm::Info,
                Outcome::Fail => OutcomeForm::Fail,
            },
            action: match &operation.action {
                Action::Send(send) => ActionForm::Send(send_form(send)),
                Action::Poll(polls) => ActionForm::Poll(poll_form(polls)),
                Action::Transaction(steps) => ActionForm::Transaction(
                    steps
                        .iter()
                        .map(|step| match step {
                            Step::Send(send) => StepForm::Send(send_form(send)),
                            Step::Poll(polls) => StepForm::Poll(poll_form(polls)),
                            Step::Offsets(group) => StepForm::Offsets(group.clone()),
                            Step::Commit(at_us) => StepForm::Commit(*at_us),
                        })
                        .collect(),
                ),
                Action::Assign(keys) => ActionForm::Assign(names(keys)),
                Action::Subscribe(keys) => ActionForm::Subscribe(names(keys)),
                Action::PollUncommitted(polls) => ActionForm::PollUncommitted(poll_form(polls)),
                Action::Init(id, span) => ActionForm::Init(id.clone(), *span),
                &Action::StableOffset(key, offset, span) => {
                    ActionForm::StableOffset(history.name(key).to_owned(), offset, span)
                }
                &Action::LogStart(key, offset) => {
                    ActionForm::LogStart(history.name(key).to_owned(), offset)
                }
                &Action::Settled { key, stable, end } => {
                    ActionForm::Settled { key: history.name(key).to_owned(), stable, end }
                }
            },
            received_us: polls().filter_map(|poll| poll.received_us).max(),
            rebalanced: polls()
                .filter(|poll| poll.rebalanced)
                .map(|poll| history.name(poll.key).to_owned())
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
        let form: OperationForm = serde_json::from_str(&line).map_err(|error| {
            HistoryFileError::Malformed { line: index + 1, reason: error.to_string() }
        })?;
        let operation = operation(form, &mut history);
        history.push(operation);
    }
    Ok(history)
}

fn operation(form: OperationForm, history: &mut History) -> Operation {
    let (rebalanced, received_us) = (form.rebalanced, form.received_us);
    let send = |(name, offset, value): SendForm, history: &mut History| Send {
        key: history.key(&name),
        offset,
        value,
    };
    let poll = |form: PollForm, history: &mut History| -> Vec<Poll> {
        form.into_iter()
            .map(|(name, records)| Poll {
                key: history.key(&name),
                rebalanced: rebalanced.contains(&name),
                records,
                received_us,
            })
            .collect()
    };
    let keys = |names: Vec<String>, history: &mut History| {
        names.iter().map(|name| history.key(name)).collect()
    };
    Operation {
        process: form.process,
        outcome: match form.outcome {
            OutcomeForm::Ok => Outcome::Ok,
            OutcomeForm::Info => Outcome::Info,
            OutcomeForm::Fail => Outcome::Fail,
        },
        action: match form.action {
            ActionForm::Send(form) => Action::Send(send(form, history)),
            ActionForm::Poll(form) => Action::Poll(poll(form, history)),
            ActionForm::Transaction(steps) => Action::Transaction(
                steps
                    .into_iter()
                    .map(|step| match step {
                        StepForm::Send(form) => Step::Send(send(form, history)),
                        StepForm::Poll(form) => Step::Poll(poll(form, history)),
                        StepForm::Offsets(group) => Step::Offsets(group),
                        StepForm::Commit(at_us) => Step::Commit(at_us),
                    })
                    .collect(),
            ),
            ActionForm::Assign(names) => Action::Assign(keys(names, history)),
            ActionForm::Subscribe(names) => Action::Subscribe(keys(names, history)),
            ActionForm::PollUncommitted(form) => Action::PollUncommitted(poll(form, history)),
            ActionForm::LogStart(name, offset) => Action::LogStart(history.key(&name), offset),
            ActionForm::Init(id, span) => Action::Init(id, span),
            ActionForm::StableOffset(name, offset, span) => {
                Action::StableOffset(history.key(&name), offset, span)
            }
            ActionForm::Settled { key, stable, end } => {
                Action::Settled { key: history.key(&key), stable, end }
            }
        },
    }
}

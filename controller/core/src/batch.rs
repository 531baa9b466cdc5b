//! Requests on their way to one commit: which commands are decided together, and how what they
//! decided is cut. Pure.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::oneshot;

use metadata::codec::{self, BATCH_OVERHEAD_BYTES};
use metadata::control::{admit, confine};
use metadata::features::{LATEST, Level};
use metadata::{
    BATCH_BYTES_MAX, ClusterImage, Command, ControlError, ControllerEpoch, Offset, Outcome, Record,
};

/// Commands decided together and committed as one batch. A broker that returns to 100,000 partitions needs a change
/// of the ISR in each; deciding 1000 takes a few milliseconds, which is what a commit takes.
pub const BATCH_COMMANDS_MAX: usize = 1000;

/// A command that decides more than a store takes at once is committed in parts of this size. Brokers hear of each part
/// while the next one is being committed, so that a death leaves most partitions without a leader for less time.
const PART_BYTES: usize = 128 << 10;

/// Commands of one caller, decided in order, each on its own. They may spread over several batches.
#[derive(Debug)]
pub struct Request {
    commands: Vec<Command>,
    /// The highest `janus.version` that the caller supports.
    sender: Level,
    /// For the audit log.
    requester: Option<String>,
    /// Of the commands that have been decided.
    outcomes: Vec<Outcome>,
    /// How many of these are final. The others are part of a batch that may still be refused.
    settled: usize,
    reply: Option<oneshot::Sender<Answer>>,
}

/// What became of a request. A request without an answer (its sender was dropped) met a controller
/// that is not active any more, and its outcome is unknown.
#[derive(Debug)]
pub struct Answer {
    pub epoch: ControllerEpoch,
    /// Offset of an image in which all effects are visible.
    pub offset: Offset,
    /// One for each command, in order.
    pub outcomes: Vec<Outcome>,
}

impl Request {
    pub fn new(commands: Vec<Command>) -> (Self, oneshot::Receiver<Answer>) {
        let (reply, answer) = oneshot::channel();
        (
            Self {
                commands,
                sender: LATEST,
                requester: None,
                outcomes: Vec::new(),
                settled: 0,
                reply: Some(reply),
            },
            answer,
        )
    }

    /// A wish of the controller itself: nobody waits for the answer.
    pub fn internal(command: Command) -> Self {
        Self {
            commands: vec![command],
            sender: LATEST,
            requester: None,
            outcomes: Vec::new(),
            settled: 0,
            reply: None,
        }
    }

    /// Marks the request as coming from a build that supports `janus.version` up to `sender`.
    pub fn sent_by(self, sender: Level) -> Self {
        Self { sender, ..self }
    }

    /// Logs the committed changes under this name, even if the caller has disconnected by then.
    pub fn audited(self, requester: String) -> Self {
        Self { requester: Some(requester), ..self }
    }

    /// Whether somebody waits for the answer.
    pub fn is_awaited(&self) -> bool {
        self.reply.is_some()
    }

    fn is_abandoned(&self) -> bool {
        self.reply.as_ref().is_some_and(oneshot::Sender::is_closed)
    }

    /// What was decided for this request so far is committed.
    pub fn settle(&mut self) {
        self.settled = self.outcomes.len();
    }

    /// How many commands were decided with a batch that is not committed yet.
    fn unsettled(&self) -> usize {
        self.outcomes.len() - self.settled
    }

    /// Answers a request whose effects are committed and published.
    pub fn finish(self, epoch: ControllerEpoch, offset: Offset) {
        let outcomes = self.outcomes;
        if let Some(requester) = &self.requester {
            for line in crate::changes::lines(requester, &self.commands, &outcomes) {
                tracing::info!(target: security::AUDIT_TARGET, "{line}");
            }
        }
        match self.reply {
            // The caller may have gone.
            Some(reply) => drop(reply.send(Answer { epoch, offset, outcomes })),
            None => outcomes.into_iter().filter_map(Result::err).for_each(|error| {
                tracing::warn!("An internal controller operation was rejected: {error}");
            }),
        }
    }
}

/// Records that a store takes at once, and the image that they lead to.
#[derive(Debug)]
pub struct Commit {
    pub records: Vec<Record>,
    pub image: Arc<ClusterImage>,
}

/// One batch: everything that is committed before the next decision.
#[derive(Debug)]
pub struct Batch {
    /// `None`: there is nothing to commit.
    pub commit: Option<Commit>,
    /// What is committed after that, part by part.
    pub rest: Rest,
    /// Requests that are complete with this batch.
    pub finished: Vec<Request>,
}

impl Batch {
    /// Decides commands from the front of the queue until the batch is full, and at most `commands_max`.
    ///
    /// Commands see each other's effects. `decide` returns the records of a command, and the records
    /// that must precede them and are nobody's outcome.
    pub fn assemble(
        image: &ClusterImage,
        queue: &mut VecDeque<Request>,
        commands_max: usize,
        mut decide: impl FnMut(&ClusterImage, &Command) -> (Vec<Record>, Outcome),
    ) -> Self {
        let mut next = image.clone();
        let mut records = Vec::new();
        let mut rest = Rest::default();
        let mut bytes = BATCH_OVERHEAD_BYTES;
        let mut finished = Vec::new();
        let mut decided = 0;
        'full: while let Some(mut request) = queue.pop_front() {
            if request.is_abandoned() {
                continue;
            }
            while let Some(command) = request.commands.get(request.outcomes.len()) {
                if decided == commands_max || !rest.is_empty() {
                    queue.push_front(request);
                    break 'full;
                }
                let (before, outcome) = within_level(&next, command, request.sender, &mut decide);
                let mut outcome = outcome.and_then(refuse_what_no_store_takes);
                let mut wanted = match &mut outcome {
                    Ok(records) if request.is_awaited() => records.clone(),
                    // Nobody waits for the outcome: the records need not be copied for it.
                    Ok(records) => std::mem::take(records),
                    Err(_) => Vec::new(),
                };
                wanted.splice(..0, before);
                bytes += wanted.iter().map(codec::encoded_len).sum::<usize>();
                if bytes <= BATCH_BYTES_MAX {
                    records.extend(wanted.into_iter().filter(|record| apply(&mut next, record)));
                } else if records.is_empty() {
                    rest = Rest(wanted.into_iter());
                } else {
                    queue.push_front(request);
                    break 'full;
                }
                decided += 1;
                request.outcomes.push(outcome);
            }
            finished.push(request);
        }
        let commit = match records.is_empty() {
            true => rest.next(&next),
            false => Some(Commit { records, image: Arc::new(next) }),
        };
        Self { commit, rest, finished }
    }
}

/// Decides a command so that nothing above the finalized feature level reaches the store.
fn within_level(
    image: &ClusterImage,
    command: &Command,
    sender: Level,
    decide: impl FnOnce(&ClusterImage, &Command) -> (Vec<Record>, Outcome),
) -> (Vec<Record>, Outcome) {
    let decided = admit(image, command, sender).and_then(|()| {
        let (before, outcome) = decide(image, command);
        Ok((confine(image, Ok(before), sender)?, confine(image, outcome, sender)))
    });
    decided.unwrap_or_else(|error| (Vec::new(), Err(error)))
}

/// The records of a single command that decided more than a store takes at once. Every prefix of them is a valid state.
#[derive(Debug, Default)]
pub struct Rest(std::vec::IntoIter<Record>);

impl Rest {
    fn is_empty(&self) -> bool {
        self.0.as_slice().is_empty()
    }

    /// The next part. `image`: what all parts before it led to.
    pub fn next(&mut self, image: &ClusterImage) -> Option<Commit> {
        let mut image = image.clone();
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some(record) = self.0.as_slice().first() {
            bytes += codec::encoded_len(record);
            if bytes > PART_BYTES && !records.is_empty() {
                break;
            }
            records.extend(self.0.next().filter(|record| apply(&mut image, record)));
        }
        (!records.is_empty()).then(|| Commit { records, image: Arc::new(image) })
    }
}

/// Applies a record if it is worth a commit; returns whether it is. All brokers register again with a new controller,
/// which needs their answers to be quick and has nothing to store for them. And whoever got no answer asks again for a
/// topic that is there.
fn apply(image: &mut ClusterImage, record: &Record) -> bool {
    let is_change = match record {
        Record::Broker(it) => image.brokers.get(&it.id).is_none_or(|known| **known != *it),
        Record::Partition(it) => image.partitions.get(&it.id).is_none_or(|known| *known != *it),
        Record::Topic(it) => image.topics.get(&it.name).is_none_or(|known| **known != *it),
        _ => true,
    };
    if is_change {
        image.apply(record);
    }
    is_change
}

/// Puts the commands of a batch that the store refused back into the queue, to be decided one by one. Where it
/// was a single one, that one is answered. Returns how many commands are back.
pub fn take_back(queue: &mut VecDeque<Request>, finished: Vec<Request>, reason: &str) -> usize {
    finished.into_iter().rev().for_each(|request| queue.push_front(request));
    let count: usize = queue.iter().map(Request::unsettled).sum();
    for request in queue.iter_mut().filter(|request| request.unsettled() > 0) {
        request.outcomes.truncate(request.settled);
        if count == 1 {
            request.outcomes.push(Err(ControlError::InvalidRequest(reason.to_owned())));
            request.settle();
        }
    }
    if count == 1 { 0 } else { count }
}

/// A record cannot be cut. One that is too large would fail each time that it is tried.
fn refuse_what_no_store_takes(records: Vec<Record>) -> Outcome {
    let largest = records.iter().map(codec::encoded_len).max().unwrap_or(0);
    if largest + BATCH_OVERHEAD_BYTES > BATCH_BYTES_MAX {
        return Err(ControlError::InvalidRequest(format!(
            "a metadata record of {largest} bytes exceeds the limit of {BATCH_BYTES_MAX} bytes"
        )));
    }
    Ok(records)
}

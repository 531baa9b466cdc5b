//! Groups the commands of queued requests into batches, and splits large results into several
//! commits. No I/O.

use std::collections::VecDeque;

use tokio::sync::oneshot;

use metadata::Uuid;
use metadata::codec::{self, BATCH_OVERHEAD_BYTES};
use metadata::control::Server;
use metadata::control::{check_command_level, restrict_outcome_to_level};
use metadata::features::{LATEST, Level};
use metadata::{
    BATCH_BYTES_MAX, ClusterImage, Command, CommandResult, ControlError, ControllerEpoch, Offset,
    PreparedCommit, Record,
};

use crate::changes::{CommandAudit, audit_lines};

/// The maximum number of commands in one batch. Large batches occur when a broker restarts and each
/// of its partitions needs an ISR change. Processing 1000 commands takes a few milliseconds, about
/// as long as one commit.
pub const BATCH_COMMANDS_MAX: usize = 1000;

/// The size of each commit when a command's records exceed the metadata store's batch limit and
/// must be split. Brokers receive each part while the next is being committed, so most partitions
/// get a new leader sooner after a broker failure.
const PART_BYTES: usize = 128 << 10;

/// The commands of one caller. They are processed in order, succeed or fail independently, and may
/// span several batches.
#[derive(Debug)]
pub struct CommandRequest {
    commands: Vec<Command>,
    /// The highest `janus.version` feature level that the caller supports.
    sender: Level,
    /// The caller's name, for the audit log.
    requester: Option<String>,
    /// The results of the commands that have been processed so far, in request order.
    outcomes: Vec<CommandResult>,
    /// The audit of each of `outcomes`, if there is a requester.
    audits: Vec<CommandAudit>,
    /// How many of `outcomes` are committed. The rest belong to a batch that the metadata store may
    /// still reject.
    settled: usize,
    reply: Option<oneshot::Sender<RequestResult>>,
}

/// The result of a request. If the channel closes without a result, the controller is no longer
/// active and the outcome is unknown.
#[derive(Debug)]
pub struct RequestResult {
    pub epoch: ControllerEpoch,
    /// The metadata offset at which all effects of the request are visible.
    pub offset: Offset,
    /// The outcome of each command, in request order.
    pub outcomes: Vec<CommandResult>,
}

impl CommandRequest {
    pub fn new(commands: Vec<Command>) -> (Self, oneshot::Receiver<RequestResult>) {
        let (reply, response) = oneshot::channel();
        (
            Self {
                commands,
                sender: LATEST,
                requester: None,
                outcomes: Vec::new(),
                audits: Vec::new(),
                settled: 0,
                reply: Some(reply),
            },
            response,
        )
    }

    /// Creates a request that the controller issues itself. No response is sent for it.
    pub fn internal(command: Command) -> Self {
        Self {
            commands: vec![command],
            sender: LATEST,
            requester: None,
            outcomes: Vec::new(),
            audits: Vec::new(),
            settled: 0,
            reply: None,
        }
    }

    /// Records that the caller supports the `janus.version` feature level only up to `sender`.
    pub fn with_sender_level(self, sender: Level) -> Self {
        Self { sender, ..self }
    }

    /// Sets the caller's name for the audit log. The request's changes are logged once committed,
    /// even if the caller has disconnected.
    pub fn with_requester(self, requester: String) -> Self {
        Self { requester: Some(requester), ..self }
    }

    /// The servers and incarnations that the request registers, if its sender lacks `level`.
    pub(crate) fn registrations_below(&self, level: Level) -> impl Iterator<Item = (Server, Uuid)> {
        self.commands.iter().filter(move |_| self.sender < level).filter_map(Server::registered_by)
    }

    /// Whether a caller expects a response.
    pub fn is_awaited(&self) -> bool {
        self.reply.is_some()
    }

    fn is_abandoned(&self) -> bool {
        self.reply.as_ref().is_some_and(oneshot::Sender::is_closed)
    }

    /// Marks this request's command results so far as committed to the metadata store.
    pub fn mark_committed(&mut self) {
        self.settled = self.outcomes.len();
    }

    /// The number of this request's commands that have an outcome but are not committed yet.
    fn uncommitted_count(&self) -> usize {
        self.outcomes.len() - self.settled
    }

    /// The audit log's lines for the commands that have been processed.
    pub fn take_audit_lines(&mut self) -> Vec<String> {
        audit_lines(self.requester.as_deref().unwrap_or_default(), std::mem::take(&mut self.audits))
    }

    /// Responds to a request whose effects are committed and published.
    pub fn audit_and_respond(mut self, epoch: ControllerEpoch, offset: Offset) {
        for line in self.take_audit_lines() {
            tracing::info!(target: security::AUDIT_TARGET, "{line}");
        }
        let outcomes = self.outcomes;
        match self.reply {
            // Ignore a failed send: the caller may have disconnected.
            Some(reply) => drop(reply.send(RequestResult { epoch, offset, outcomes })),
            None => outcomes.into_iter().filter_map(Result::err).for_each(|error| {
                tracing::warn!("An internal controller operation was rejected: {error}");
            }),
        }
    }
}

/// The metadata records that a group of commands produced, and the requests that they complete. All
/// records are committed before the controller processes more commands.
#[derive(Debug)]
pub struct DecidedBatch {
    /// The batch's first commit, or `None` if its commands changed nothing.
    pub commit: Option<PreparedCommit>,
    /// The records that did not fit into `commit`. They are written in later commits.
    pub rest: RemainingRecords,
    /// Requests that are complete with this batch.
    pub finished: Vec<CommandRequest>,
}

impl DecidedBatch {
    /// Turns commands from the front of the queue into metadata records, until the batch is full or
    /// has `commands_max` commands.
    ///
    /// Each command sees the effects of the previous ones. `decide` evaluates one command. It
    /// returns any records that must be committed before the command, and the command's result.
    pub fn assemble(
        image: &ClusterImage,
        queue: &mut VecDeque<CommandRequest>,
        commands_max: usize,
        mut decide: impl FnMut(&ClusterImage, &Command) -> (Vec<Record>, CommandResult),
    ) -> Self {
        let mut next = image.clone();
        let mut records = Vec::new();
        let mut rest = RemainingRecords::default();
        let mut bytes = BATCH_OVERHEAD_BYTES;
        let mut finished = Vec::new();
        let mut decided = 0;
        'full: while let Some(mut request) = queue.pop_front() {
            if request.is_abandoned() {
                // The commands of earlier batches are committed, and must be audited.
                finished.extend((!request.outcomes.is_empty()).then_some(request));
                continue;
            }
            while let Some(command) = request.commands.get(request.outcomes.len()) {
                if decided == commands_max || !rest.is_empty() {
                    queue.push_front(request);
                    break 'full;
                }
                let (before, outcome) =
                    decide_within_feature_level(&next, command, request.sender, &mut decide);
                let mut sizes = Vec::new();
                let mut outcome =
                    outcome.and_then(|it| measure_and_reject_oversized(it, &mut sizes));
                let audit =
                    request.requester.is_some().then(|| CommandAudit::of(command, &outcome));
                let mut wanted = match &mut outcome {
                    Ok(records) if request.is_awaited() => records.clone(),
                    // No caller needs the outcome, so move the records instead of cloning them.
                    Ok(records) => std::mem::take(records),
                    Err(_) => Vec::new(),
                };
                sizes.splice(..0, before.iter().map(codec::encoded_len));
                wanted.splice(..0, before);
                bytes += sizes.iter().sum::<usize>();
                if bytes <= BATCH_BYTES_MAX {
                    records.extend(
                        wanted.into_iter().filter(|record| apply_if_changed(&mut next, record)),
                    );
                } else if records.is_empty() {
                    rest = RemainingRecords(wanted.into_iter().zip(sizes).collect());
                } else {
                    queue.push_front(request);
                    break 'full;
                }
                decided += 1;
                request.outcomes.push(outcome);
                request.audits.extend(audit);
            }
            finished.push(request);
        }
        let commit = match records.is_empty() {
            true => rest.take_next_commit(&next),
            false => Some(PreparedCommit::new(image, records, next)),
        };
        Self { commit, rest, finished }
    }
}

/// Computes a command's metadata records, and ensures that none needs a higher feature level than
/// the finalized one.
fn decide_within_feature_level(
    image: &ClusterImage,
    command: &Command,
    sender: Level,
    decide: impl FnOnce(&ClusterImage, &Command) -> (Vec<Record>, CommandResult),
) -> (Vec<Record>, CommandResult) {
    let decided = check_command_level(image, command, sender).and_then(|()| {
        let (before, outcome) = decide(image, command);
        Ok((
            restrict_outcome_to_level(image, Ok(before), sender)?,
            restrict_outcome_to_level(image, outcome, sender),
        ))
    });
    decided.unwrap_or_else(|error| (Vec::new(), Err(error)))
}

/// The uncommitted records of a single command that exceeds the store's batch limit. The metadata
/// is valid after any prefix of them, so they can be committed in parts. Each has its encoded size.
#[derive(Debug, Default)]
pub struct RemainingRecords(VecDeque<(Record, usize)>);

impl RemainingRecords {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes about `PART_BYTES` of the remaining records for the next commit. `before` is the
    /// metadata after all earlier commits.
    pub fn take_next_commit(&mut self, before: &ClusterImage) -> Option<PreparedCommit> {
        let mut image = before.clone();
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some((_, size)) = self.0.front() {
            bytes += size;
            if bytes > PART_BYTES && !records.is_empty() {
                break;
            }
            records.extend(
                self.0
                    .pop_front()
                    .map(|it| it.0)
                    .filter(|record| apply_if_changed(&mut image, record)),
            );
        }
        (!records.is_empty()).then(|| PreparedCommit::new(before, records, image))
    }
}

/// Applies a record to `image` unless it changes nothing, and returns whether it was applied.
/// Skipping such records saves a commit in common cases: brokers register again after a controller
/// failover, and clients retry a topic creation that already succeeded.
fn apply_if_changed(image: &mut ClusterImage, record: &Record) -> bool {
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

/// Requeues the commands of a batch that the metadata store rejected, to be retried one at a time.
/// If the batch had a single command, that command fails instead. Returns the number of requeued
/// commands.
pub fn requeue_rejected_batch(
    queue: &mut VecDeque<CommandRequest>,
    finished: Vec<CommandRequest>,
    reason: &str,
) -> usize {
    finished.into_iter().rev().for_each(|request| queue.push_front(request));
    let count: usize = queue.iter().map(CommandRequest::uncommitted_count).sum();
    for request in queue.iter_mut().filter(|request| request.uncommitted_count() > 0) {
        request.outcomes.truncate(request.settled);
        request.audits.truncate(request.settled);
        if count == 1 {
            request.audits.extend(request.requester.is_some().then(CommandAudit::default));
            request.outcomes.push(Err(ControlError::InvalidRequest(reason.to_owned())));
            request.mark_committed();
        }
    }
    if count == 1 { 0 } else { count }
}

/// Fails if a single record exceeds the metadata store's batch size limit. A record cannot be
/// split, so it could never be committed. Otherwise `sizes` gets the encoded size of each.
fn measure_and_reject_oversized(records: Vec<Record>, sizes: &mut Vec<usize>) -> CommandResult {
    sizes.extend(records.iter().map(codec::encoded_len));
    let largest = sizes.iter().copied().max().unwrap_or(0);
    if largest + BATCH_OVERHEAD_BYTES > BATCH_BYTES_MAX {
        sizes.clear();
        return Err(ControlError::InvalidRequest(format!(
            "a metadata record of {largest} bytes exceeds the limit of {BATCH_BYTES_MAX} bytes"
        )));
    }
    Ok(records)
}

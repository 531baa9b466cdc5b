//! What each operation does to the metadata of a transactional id.
//!
//! Operations are queued while a transaction is in a Prepare state, so this module only applies
//! them in the states Empty, Ongoing, CompleteCommit and CompleteAbort.

use kafka::ErrorCode;
use mutants::Mutant;

use crate::messages::{Operation, Response};
use crate::metadata::{
    Partitions, ProducerIdAndEpoch, State, TransactionMetadata, TransactionProtocol,
};

/// The inputs to a transaction state transition, other than the operation and the transactional
/// id's metadata.
pub(crate) struct TransitionInputs {
    pub(crate) wall_ms: i64,
    /// The newest transaction protocol that `transaction.version` enables. Used for aborts that the
    /// coordinator initiates.
    pub(crate) protocol: TransactionProtocol,
    /// A freshly allocated producer id, present when deciding again after
    /// [`Decision::NeedsProducerId`].
    pub(crate) unused_producer_id: Option<i64>,
}

pub(crate) enum Decision {
    /// Send this response without changing the metadata.
    Respond(Response),
    /// Write this metadata, and respond once it is replicated.
    Write(TransactionMetadata),
    /// The ongoing transaction must be aborted first. Write this PrepareAbort metadata, complete
    /// the abort, and then retry the operation.
    AbortFirst(TransactionMetadata),
    NeedsProducerId,
}

type DecisionResult = Result<Decision, ErrorCode>;

pub(crate) fn decide(
    current: Option<&TransactionMetadata>,
    operation: &Operation,
    inputs: &TransitionInputs,
) -> DecisionResult {
    let Some(current) = current else {
        let Operation::Init { timeout_ms, .. } = operation else {
            return Err(ErrorCode::InvalidProducerIdMapping);
        };
        let Some(id) = inputs.unused_producer_id else { return Ok(Decision::NeedsProducerId) };
        return Ok(Decision::Write(empty_metadata(
            ProducerIdAndEpoch { id, epoch: 0 },
            *timeout_ms,
            inputs,
        )));
    };
    match operation {
        Operation::Init { timeout_ms, held } => {
            init_producer_id(current, *timeout_ms, *held, inputs)
        }
        Operation::Add { producer, partitions, protocol } => {
            check_producer_id_and_epoch(current, *producer)?;
            add_partitions(current, partitions, *protocol, inputs)
        }
        Operation::Verify { producer, partitions } => {
            check_producer_id_and_epoch(current, *producer)?;
            Ok(Decision::Respond(Response::Missing(partitions - &current.partitions)))
        }
        Operation::End { producer, commit, protocol } => {
            end_transaction(current, *producer, *commit, *protocol, inputs)
        }
        Operation::TimeOut if current.state == State::Ongoing => {
            let may_recover = inputs.protocol == TransactionProtocol::EpochBump;
            Ok(prepare_fencing_abort(current, may_recover, inputs)
                .map_or(Decision::NeedsProducerId, Decision::Write))
        }
        Operation::TimeOut => Err(ErrorCode::InvalidTxnState),
    }
}

/// The metadata once all markers of a prepared transaction are replicated.
pub(crate) fn complete(prepared: &TransactionMetadata, wall_ms: i64) -> TransactionMetadata {
    let committed = prepared.state == State::PrepareCommit;
    TransactionMetadata {
        producer: prepared.next_producer(),
        state: if committed { State::CompleteCommit } else { State::CompleteAbort },
        partitions: Partitions::new(),
        updated_ms: wall_ms,
        previous_producer_id: prepared.producer.id,
        next_producer_id: None,
        ..*prepared
    }
}

fn init_producer_id(
    current: &TransactionMetadata,
    timeout_ms: i32,
    held: Option<ProducerIdAndEpoch>,
    inputs: &TransitionInputs,
) -> DecisionResult {
    let is_ongoing = current.state == State::Ongoing;
    let already_bumped = held.is_some() && held == current.bumped_from && !is_ongoing;
    if held.is_some_and(|held| held != current.producer) && !already_bumped {
        return Err(ErrorCode::ProducerFenced);
    }
    if is_ongoing {
        let aborted = prepare_fencing_abort(current, held.is_some(), inputs);
        return Ok(aborted.map_or(Decision::NeedsProducerId, Decision::AbortFirst));
    }
    let producer = if already_bumped && current.producer.epoch < i16::MAX {
        current.producer
    } else if current.producer.is_epoch_exhausted() {
        let Some(id) = inputs.unused_producer_id else { return Ok(Decision::NeedsProducerId) };
        ProducerIdAndEpoch { id, epoch: 0 }
    } else {
        bump_epoch(current.producer)
    };
    Ok(Decision::Write(TransactionMetadata {
        previous_producer_id: current.producer.id,
        bumped_from: held,
        ..empty_metadata(producer, timeout_ms, inputs)
    }))
}

fn empty_metadata(
    producer: ProducerIdAndEpoch,
    timeout_ms: i32,
    inputs: &TransitionInputs,
) -> TransactionMetadata {
    TransactionMetadata {
        producer,
        state: State::Empty,
        timeout_ms,
        start_ms: -1,
        partitions: Partitions::new(),
        updated_ms: inputs.wall_ms,
        protocol: TransactionProtocol::Classic,
        previous_producer_id: producer.id,
        next_producer_id: None,
        bumped_from: None,
    }
}

fn add_partitions(
    current: &TransactionMetadata,
    partitions: &Partitions,
    protocol: TransactionProtocol,
    inputs: &TransitionInputs,
) -> DecisionResult {
    if current.producer.epoch == i16::MAX {
        return Err(ErrorCode::ProducerFenced);
    }
    if current.state == State::Ongoing && partitions.is_subset(&current.partitions) {
        return Ok(Decision::Respond(Response::Producer(current.producer)));
    }
    let mut next = transition_to(current, State::Ongoing, protocol, inputs);
    next.partitions.extend(partitions.iter().cloned());
    Ok(Decision::Write(next))
}

fn end_transaction(
    current: &TransactionMetadata,
    producer: ProducerIdAndEpoch,
    commit: bool,
    protocol: TransactionProtocol,
    inputs: &TransitionInputs,
) -> DecisionResult {
    if is_end_retry(current, producer, protocol) {
        return match commit == (current.state == State::CompleteCommit) {
            true => Ok(Decision::Respond(Response::Producer(current.producer))),
            false => Err(ErrorCode::InvalidTxnState),
        };
    }
    check_producer_id_and_epoch(current, producer)?;
    // An EndTxn without an ongoing transaction is invalid, except for a KIP-890 abort: such a
    // producer may not know whether a partition was added before it aborts.
    if current.state != State::Ongoing && (commit || protocol == TransactionProtocol::Classic) {
        return Err(ErrorCode::InvalidTxnState);
    }
    Ok(prepare_commit_or_abort(current, commit, protocol, inputs)
        .map_or(Decision::NeedsProducerId, Decision::Write))
}

/// Whether an EndTxn from `producer` is a retry for the transaction that has already completed.
fn is_end_retry(
    current: &TransactionMetadata,
    producer: ProducerIdAndEpoch,
    protocol: TransactionProtocol,
) -> bool {
    let overflowed = producer
        == ProducerIdAndEpoch { id: current.previous_producer_id, epoch: i16::MAX - 1 }
        && current.producer.epoch == 0;
    let bumped = producer.id == current.producer.id
        && producer.epoch.checked_add(1) == Some(current.producer.epoch);
    matches!(current.state, State::CompleteCommit | State::CompleteAbort)
        && match protocol {
            TransactionProtocol::Classic => producer == current.producer,
            // Count a bumped epoch as a retry only if the completed transaction used KIP-890. After
            // a classic transaction, the bump came from another producer's InitProducerId.
            TransactionProtocol::EpochBump => {
                current.protocol == protocol && (bumped || overflowed)
            }
        }
}

/// Moves the transaction to a Prepare state. Returns `None` if an unused producer id is needed.
fn prepare_commit_or_abort(
    current: &TransactionMetadata,
    commit: bool,
    protocol: TransactionProtocol,
    inputs: &TransitionInputs,
) -> Option<TransactionMetadata> {
    let state = if commit { State::PrepareCommit } else { State::PrepareAbort };
    let mut next = transition_to(current, state, protocol, inputs);
    if protocol == TransactionProtocol::EpochBump {
        next.producer = bump_epoch(current.producer);
        next.bumped_from = Some(current.producer);
        if current.producer.is_epoch_exhausted() {
            next.next_producer_id = Some(inputs.unused_producer_id?);
        }
    }
    Some(next)
}

/// Prepares an abort that the producer did not request. Bumps the producer epoch in both the
/// classic and the KIP-890 protocol, so that the producer cannot commit the rest of the
/// transaction. With `may_recover`, the producer can get the new epoch through InitProducerId.
fn prepare_fencing_abort(
    current: &TransactionMetadata,
    may_recover: bool,
    inputs: &TransitionInputs,
) -> Option<TransactionMetadata> {
    Some(TransactionMetadata {
        producer: bump_epoch(current.producer),
        bumped_from: may_recover.then_some(current.producer),
        ..prepare_commit_or_abort(current, false, inputs.protocol, inputs)?
    })
}

/// Returns the metadata after a transition to `state`. Starts a new transaction if none is ongoing.
fn transition_to(
    current: &TransactionMetadata,
    state: State,
    protocol: TransactionProtocol,
    inputs: &TransitionInputs,
) -> TransactionMetadata {
    TransactionMetadata {
        state,
        protocol,
        start_ms: if current.state == State::Ongoing { current.start_ms } else { inputs.wall_ms },
        updated_ms: inputs.wall_ms,
        previous_producer_id: current.producer.id,
        ..current.clone()
    }
}

fn bump_epoch(producer: ProducerIdAndEpoch) -> ProducerIdAndEpoch {
    if mutants::active(Mutant::SkipEpochBump) {
        return producer;
    }
    ProducerIdAndEpoch { epoch: producer.epoch.saturating_add(1), ..producer }
}

fn check_producer_id_and_epoch(
    current: &TransactionMetadata,
    producer: ProducerIdAndEpoch,
) -> Result<(), ErrorCode> {
    if producer.id != current.producer.id {
        Err(ErrorCode::InvalidProducerIdMapping)
    } else if producer.epoch != current.producer.epoch {
        Err(ErrorCode::ProducerFenced)
    } else {
        Ok(())
    }
}

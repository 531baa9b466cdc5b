//! A simulated transactional producer, using either the classic protocol or that of KIP-890.
//!
//! It recovers from errors in every way that real applications do: it retries, aborts, bumps its
//! epoch or restarts.

mod coordinator;
mod offsets;
mod produce;
mod settle;

use std::collections::BTreeMap;
use std::time::Duration;

use kafka::ErrorCode;
use tokio::time::sleep;

use super::wire::RequestError;
use super::{Client, PAUSE};
use crate::history::{ClientOperation, FaultKind, TransactionalProducer};
use crate::judge::{LogId, Transaction, now};
use crate::kernel::{MILLISECOND, Random, Time};

/// The producer's request timeout. It is short, so that a retry often overtakes the first attempt.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(600);
const BACKOFF_MAX: Duration = Duration::from_millis(400);
const TRANSACTION_TOPIC: &str = "__transaction_state";
const OFFSETS_TOPIC: &str = "__consumer_offsets";

struct Producer<'a> {
    client: &'a mut Client,
    config: &'a TransactionalProducer,
    random: Random,
    coordinator: Option<i32>,
    session: EpochState,
    /// The index of the current transaction in the checker's list, `TransactionEvidence::all`.
    transaction: usize,
    /// Whether one of this producer's requests got no response, and so may still take effect at any
    /// time.
    has_lost_request: bool,
}

/// The state of one producer epoch.
#[derive(Default)]
struct EpochState {
    instance: usize,
    id: i64,
    epoch: i16,
    sequences: BTreeMap<LogId, i32>,
    /// Whether an EndTxn with this epoch may still be in flight, and so end a later transaction
    /// early.
    may_tear: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransactionEnd {
    Commit,
    Abort,
    Abandon,
}

/// How long the transactional producer retries a failed request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RetryPolicy {
    Unlimited,
    UntilResponseIsLost,
}

impl Client {
    pub(super) async fn run_transactional_producer(&mut self, config: &TransactionalProducer) {
        let random = Random::new(self.history.seed ^ (u64::from(self.number) << 40));
        let timeout = self.wire.timeout.replace(REQUEST_TIMEOUT);
        let mut producer = Producer {
            client: self,
            config,
            random,
            coordinator: None,
            session: EpochState::default(),
            transaction: 0,
            has_lost_request: false,
        };
        if let Err(failure) = producer.run().await {
            self.log_event(format!("transactional id {}: stopped: {failure}", config.id));
        }
        self.wire.timeout = timeout;
    }
}

impl Producer<'_> {
    async fn run(&mut self) -> Result<(), RequestError> {
        self.init_new_instance().await?;
        for left in (0..self.config.count).rev() {
            let end = match self.random.below(3) {
                _ if left == 0 && self.config.abandons => TransactionEnd::Abandon,
                0 => TransactionEnd::Abort,
                _ => TransactionEnd::Commit,
            };
            if self.random.below(6) == 0 {
                self.sleep_randomly().await;
            }
            let started = now();
            let result = self.run_transaction(end).await;
            if let Err(failure) = &result {
                self.log_event(format!("failed: {failure}"));
                self.check_fencing_is_explained(failure, started);
                if is_fenced(failure) {
                    // Back off, or two producers with the same transactional id would keep fencing
                    // each other.
                    self.sleep_randomly().await;
                }
                self.recover_with_new_epoch().await?;
            } else if self.is_classic()
                && self.config.input.is_some()
                && self.has_lost_request
                && left > 0
            {
                // Restart to get a new epoch. Offset commits have no sequence numbers, so nothing
                // else keeps a delayed one out of the next transaction.
                self.init_new_instance().await?;
            }
        }
        Ok(())
    }

    async fn run_transaction(&mut self, end: TransactionEnd) -> Result<(), RequestError> {
        let EpochState { instance, may_tear, .. } = self.session;
        self.transaction = self.client.evidence.borrow().transactions.all.len();
        self.client.evidence.borrow_mut().transactions.all.push(Transaction {
            instance,
            may_tear,
            ..Transaction::default()
        });
        let retries = if self.random.below(2) == 0 {
            RetryPolicy::Unlimited
        } else {
            RetryPolicy::UntilResponseIsLost
        };
        let next_input = self.consume_next_input().await?;
        self.write_to_random_partitions(retries).await?;
        if let Some(offset) = next_input {
            self.commit_offset(offset, retries).await?;
        }
        self.sleep_randomly().await;
        self.log_event(format!(
            "{end:?} with producer id {} and epoch {}",
            self.session.id, self.session.epoch
        ));
        if end == TransactionEnd::Abandon {
            return Ok(());
        }
        if end == TransactionEnd::Commit {
            self.update_transaction(|it| it.commit_requested = Some(now()));
        }
        self.retry("end", retries, async |it: &mut Self| it.end_txn(end).await).await?;
        self.update_transaction(|it| it.committed |= end == TransactionEnd::Commit);
        self.log_event("ended");
        Ok(())
    }

    /// Recovers from a failed transaction with a new producer epoch, because the sequence numbers
    /// of the old one are unknown.
    async fn recover_with_new_epoch(&mut self) -> Result<(), RequestError> {
        if self.update_transaction(|it| it.commit_requested.is_none()) && self.random.below(4) > 0 {
            let abort = async |it: &mut Self| it.end_txn(TransactionEnd::Abort).await;
            if self.retry("abort", RetryPolicy::Unlimited, abort).await.is_ok() {
                self.log_event("aborted");
                if !self.is_classic() {
                    return Ok(());
                }
                sleep(Duration::from_millis(self.random.below(600))).await;
            }
        }
        let EpochState { id, epoch, .. } = self.session;
        let started = now();
        let bump = async |it: &mut Self| it.init_producer_id(id, epoch).await;
        if self.random.below(2) == 0
            && self.retry("bump its epoch", RetryPolicy::Unlimited, bump).await.is_ok()
        {
            // Count a changed producer id as a new producer instance: once the transactional id has
            // expired, even a fenced producer can register it again with InitProducerId.
            if self.session.id != id && self.client.history.has_expirations() {
                self.record_new_instance(started);
            }
            return Ok(());
        }
        self.init_new_instance().await
    }

    /// Simulates a producer restart with a fresh InitProducerId, which fences all earlier
    /// instances.
    async fn init_new_instance(&mut self) -> Result<(), RequestError> {
        let started = now();
        let init = async |it: &mut Self| it.init_producer_id(-1, -1).await;
        self.retry("initialize", RetryPolicy::Unlimited, init).await?;
        self.record_new_instance(started);
        Ok(())
    }

    fn record_new_instance(&mut self, started: Time) {
        let instances = &mut self.client.evidence.borrow_mut().transactions.instances;
        self.session.instance = instances.len();
        instances.push((self.config.id.clone(), started..now()));
    }

    async fn retry<T>(
        &mut self,
        action: &str,
        retries: RetryPolicy,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let (since, mut backoff) = (now(), PAUSE);
        loop {
            while self.client.evidence.borrow().unverified_disk {
                // Pause while a broker runs on a restored disk that is not repaired yet, as the
                // recovery runbook requires of producers.
                sleep(BACKOFF_MAX).await;
            }
            let result = attempt(self).await;
            self.client.detect_lost_state_topics();
            let Err(failure) = &result else { return result };
            let is_lost = failure.code().is_none();
            self.has_lost_request |= is_lost;
            self.log_event(format!("cannot {action} yet: {failure}"));
            if is_fatal(failure)
                || is_lost && retries == RetryPolicy::UntilResponseIsLost
                || self.client.report_if_retries_overdue(since, action, "transaction", failure)
            {
                return result;
            }
            sleep(backoff).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    /// Checks that a fencing error has a valid cause: another producer with the same transactional
    /// id, a timeout, an expiration or the producer's own delayed request.
    fn check_fencing_is_explained(&self, failure: &RequestError, started: Time) {
        let history = &self.client.history;
        let twins = history
            .operations()
            .filter(|it| matches!(it, ClientOperation::Transact(it) if it.id == self.config.id));
        let is_explained = twins.count() > 1
            || now() >= started + self.config.timeout_ms * MILLISECOND
            || self.has_lost_request
            || history.has_expirations()
            || history
                .faults
                .iter()
                .any(|it| matches!(it.what, FaultKind::Clock { .. } | FaultKind::Operator(_)));
        if is_fenced(failure) && !is_explained {
            let what =
                format!("transaction {} failed without a reason: {failure}", self.transaction);
            self.client.evidence.borrow_mut().report_violation("fenced", "transaction", what);
        }
    }

    async fn sleep_randomly(&mut self) {
        sleep(Duration::from_millis(self.random.below(self.config.hold_ms))).await;
    }

    fn is_classic(&self) -> bool {
        self.config.version < 2
    }

    fn update_transaction<T>(&self, change: impl FnOnce(&mut Transaction) -> T) -> T {
        change(&mut self.client.evidence.borrow_mut().transactions.all[self.transaction])
    }

    fn log_event(&self, what: impl std::fmt::Display) {
        self.client
            .log_event(format!("transaction {} of {}: {what}", self.transaction, self.config.id));
    }
}

fn is_fenced(failure: &RequestError) -> bool {
    matches!(
        failure.code(),
        Some(
            ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::InvalidTxnState
                | ErrorCode::TransactionAbortable
        )
    )
}

/// Whether an error is fatal. All other errors are retried, and the run fails if they persist.
fn is_fatal(failure: &RequestError) -> bool {
    is_fenced(failure)
        || matches!(
            failure.code(),
            Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::InconsistentTopicId)
        )
}

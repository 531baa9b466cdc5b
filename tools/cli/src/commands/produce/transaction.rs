//! `janus produce --transactional`: the whole input is one transaction.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{Producer, ThreadedProducer};

use super::DeliveryContext;

/// How long to wait for an abort. If it fails, the coordinator aborts at the transaction timeout.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The transaction that covers all input. The input thread begins it, and another thread ends it,
/// because a read may block indefinitely.
pub(super) struct Transaction {
    id: String,
    timeout: Duration,
    producer: OnceLock<ThreadedProducer<DeliveryContext>>,
}

impl Transaction {
    pub(super) fn new(id: String, timeout: Duration) -> Self {
        Self { id, timeout, producer: OnceLock::new() }
    }

    pub(super) fn configure(&self, config: &mut ClientConfig, limit: Duration) {
        config
            .set("transactional.id", &self.id)
            .set("transaction.timeout.ms", self.timeout.as_millis().to_string())
            .set("message.timeout.ms", limit.min(self.timeout).as_millis().to_string());
    }

    pub(super) fn begin(
        &self,
        producer: &ThreadedProducer<DeliveryContext>,
        limit: Duration,
    ) -> Result<()> {
        producer.init_transactions(limit).and_then(|()| producer.begin_transaction()).map_err(
            |error| {
                let advice = match error.rdkafka_error_code() {
                    Some(RDKafkaErrorCode::TransactionalIdAuthorizationFailed) => {
                        "check the ACLs and `janus features`"
                    }
                    Some(RDKafkaErrorCode::InvalidTransactionTimeout) => {
                        "lower --transaction-timeout to the brokers' transaction.max.timeout.ms"
                    }
                    _ => "check `janus status` and transaction.state.log.replication.factor",
                };
                anyhow!("cannot begin the transaction: {error}; {advice}")
            },
        )?;
        self.producer.get_or_init(|| producer.clone());
        Ok(())
    }

    /// Commits the transaction, or aborts it if there is a `failure`. Blocks the calling thread.
    pub(super) fn end(&self, failure: Option<anyhow::Error>, limit: Duration) -> Result<()> {
        let Some(producer) = self.producer.get() else { return failure.map_or(Ok(()), Err) };
        let failure = match failure {
            Some(failure) => failure,
            None => match producer.commit_transaction(limit) {
                Ok(()) => return Ok(()),
                Err(error) => {
                    if matches!(&error, KafkaError::Transaction(it) if it.txn_requires_abort()) {
                        producer.abort_transaction(ABORT_TIMEOUT).ok();
                    }
                    // If this producer was fenced, do not suggest `janus transactions describe`,
                    // because that command shows only the newest producer's transaction.
                    let advice = if is_fenced(producer) {
                        "this producer was fenced by --transaction-timeout, another producer with the same ID, or \
                         `janus transactions abort`; check with `janus consume` whether the records are there"
                            .to_owned()
                    } else {
                        format!("run `janus transactions describe {}`", self.id.escape_debug())
                    };
                    // Report the outcome as unknown: an earlier commit attempt may have succeeded.
                    return Err(anyhow!(
                        "the commit was not confirmed: {error}; {advice} before you retry"
                    ));
                }
            },
        };
        Err(failure).context(match producer.abort_transaction(ABORT_TIMEOUT) {
            Ok(()) => "the transaction was aborted",
            Err(_) if is_fenced(producer) => {
                "the transaction was aborted by --transaction-timeout, another producer with the same ID, \
                 or `janus transactions abort`"
            }
            Err(_) => "the transaction was not committed",
        })
    }
}

/// Whether the coordinator has moved on to a newer epoch of the transactional ID.
fn is_fenced(producer: &ThreadedProducer<DeliveryContext>) -> bool {
    use RDKafkaErrorCode::{Fenced, InvalidProducerEpoch, ProducerFenced};
    matches!(
        producer.client().fatal_error(),
        Some((Fenced | InvalidProducerEpoch | ProducerFenced, _))
    )
}

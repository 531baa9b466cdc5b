//! One share session: its partitions, its acknowledgements, and its wait for records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use kafka::{ErrorCode, PartitionId};
use metadata::Uuid;
use share_state::{
    AcknowledgeError, Acknowledgements, Claim, DeliveryConfig, SessionId, SessionPartitions,
    SharePartitionKey,
};
use tokio::time::Instant;

use super::leader::{Attachment, SessionIdentity};
use super::persister::LedPartitions;
use super::reading::{Budget, Delivery};
use super::services::ShareError;
use crate::clock::monotonic_ms;
use crate::replica::{ReaderSignal, ReplicaError};

/// How long a response waits for its acknowledgements to be stored. Clients wait for 30 s.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(20);

/// The limits of a ShareFetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub max_wait: Duration,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub max_records: i64,
    /// Whether `max_records` may end a delivery within a batch.
    pub is_exact: bool,
}

pub type PartitionOutcome = Result<Delivery, ShareError>;

/// Lets the broker interrupt a session's request when another session replaces it.
#[derive(Default)]
pub(super) struct Interruption {
    signal: Arc<ReaderSignal>,
    is_due: AtomicBool,
}

impl Interruption {
    pub(super) fn trigger(&self) {
        self.is_due.store(true, Ordering::Release);
        self.signal.wake_for(u32::MAX);
    }
}

#[derive(Default)]
struct SessionPartition {
    attachment: Option<Attachment>,
    /// The error of the last response. Repeating it is no reason to respond early.
    reported_error: Option<ErrorCode>,
}

/// Dropping a session releases its records.
pub struct Session {
    identity: SessionIdentity,
    group_id: Arc<str>,
    /// The settings under which the partitions that are not queued had no record.
    visited_config: Option<DeliveryConfig>,
    led: Arc<LedPartitions>,
    pub(super) interruption: Arc<Interruption>,
    partitions: SessionPartitions<SessionPartition>,
    /// The partitions that the consumer no longer fetches, but may still acknowledge.
    forgotten: BTreeSet<u32>,
}

impl Session {
    pub(super) fn new(id: SessionId, group_id: Arc<str>, led: Arc<LedPartitions>) -> Self {
        let (interruption, partitions) = Default::default();
        let (identity, forgotten) =
            (SessionIdentity { id, opened_ms: monotonic_ms() }, BTreeSet::new());
        Self { identity, group_id, visited_config: None, led, interruption, partitions, forgotten }
    }

    pub fn config(&self) -> DeliveryConfig {
        self.led.services.config_of(&self.group_id)
    }

    pub(super) fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    pub fn add(&mut self, id: PartitionId) {
        self.forgotten.remove(&self.partitions.add(id));
    }

    pub fn forget(&mut self, id: PartitionId) {
        self.forgotten.extend(self.partitions.index_of(id));
    }

    /// Has a partition's state loaded if the session is not using it yet, without acquiring a record.
    pub fn load(&mut self, (topic_id, partition): PartitionId, is_allowed: impl FnOnce() -> bool) {
        let Some(index) = self.partitions.index_of((topic_id, partition)) else { return };
        let Some((_, entry)) = self.partitions.get_mut(index) else { return };
        if entry.attachment.is_some() || self.forgotten.contains(&index) || !is_allowed() {
            return;
        }
        let key = SharePartitionKey { group_id: self.group_id.clone(), topic_id, partition };
        // A fetch reports the error, because it tries again.
        entry.attachment =
            self.led.attach(key, self.identity, &self.interruption.signal, index).ok();
    }

    pub fn prolong_locks(&self, time: Duration, config: &DeliveryConfig) {
        let time_ms = time.as_millis().try_into().unwrap_or(i64::MAX);
        for attachment in self.partitions.values().filter_map(|it| it.attachment.as_ref()) {
            attachment
                .partition
                .update(config, |it| it.prolong_locks_of(self.identity.id, time_ms));
        }
    }

    /// Removes the forgotten partitions in which the session has no lock.
    pub(super) fn remove_forgotten(&mut self) {
        self.forgotten.retain(|index| {
            let attachment =
                self.partitions.get_mut(*index).and_then(|it| it.1.attachment.as_ref());
            let is_needed = attachment.is_some_and(Attachment::has_locks);
            if !is_needed {
                self.partitions.remove(*index);
            }
            is_needed
        });
    }

    /// Applies one partition's acknowledgements at once. The future resolves when they are stored.
    pub fn acknowledge(
        &mut self,
        id: PartitionId,
        acknowledgements: Acknowledgements,
        config: &DeliveryConfig,
    ) -> Result<BoxFuture<'static, Result<(), ShareError>>, ShareError> {
        let entry = self.partitions.index_of(id).and_then(|it| self.partitions.get_mut(it));
        let attachment = entry.and_then(|it| it.1.attachment.as_ref());
        let Some(attachment) = attachment.filter(|_| !acknowledgements.0.is_empty()) else {
            self.led.services.find_led_replica(id)?;
            return match acknowledgements.0.iter().next() {
                Some((offsets, _)) => Err(AcknowledgeError::NotAcquired(offsets.start).into()),
                None => Ok(std::future::ready(Ok(())).boxed()),
            };
        };
        let stored = attachment.acknowledge(acknowledgements, config)?;
        let stored = tokio::time::timeout(ACKNOWLEDGE_TIMEOUT, stored);
        Ok(stored.map(|it| it.unwrap_or(Err(ShareError::TimedOut))).boxed())
    }

    /// Acquires records, and waits for them within `limits` or until `must_stop` resolves.
    /// `authorize` is asked before each acquisition.
    pub async fn fetch(
        &mut self,
        limits: FetchLimits,
        authorize: impl Fn(Uuid) -> Result<(), ErrorCode>,
        must_stop: impl Future<Output = ()>,
    ) -> BTreeMap<PartitionId, PartitionOutcome> {
        let mut must_stop = std::pin::pin!(must_stop);
        let mut deadline = Instant::now() + limits.max_wait;
        let mut outcomes = BTreeMap::new();
        let mut budget =
            Budget { records: limits.max_records, bytes: limits.max_bytes, is_untouched: true };
        let interruption = self.interruption.clone();
        let mut metadata = self.led.services.membership.images.changes();
        while !interruption.is_due.load(Ordering::Acquire) {
            let config = self.config();
            if self.visited_config.replace(config) != Some(config) {
                self.partitions.enqueue_all();
            }
            interruption
                .signal
                .take_changed()
                .into_iter()
                .for_each(|it| self.partitions.enqueue(it));
            let mut has_new_error = false;
            for _ in 0..self.partitions_to_visit(limits) {
                let next = if budget.is_spent() { None } else { self.partitions.dequeue() };
                let Some(index) = next else { break };
                let visit = Visit { limits, config: &config, budget: &mut budget };
                has_new_error |= self.visit(index, visit, &authorize, &mut outcomes).await;
            }
            let has_min_bytes =
                !budget.is_untouched && limits.max_bytes - budget.bytes >= limits.min_bytes;
            if has_min_bytes || has_new_error || budget.is_spent() {
                break;
            } else if !budget.is_untouched {
                // The locks run while the request waits for more bytes.
                let lock_duration =
                    Duration::from_millis(config.lock_duration_ms.unsigned_abs().into());
                deadline = deadline.min(Instant::now() + lock_duration / 10);
            }
            let has_work = self.partitions_to_visit(limits) > 0;
            tokio::select! {
                biased;
                () = std::future::ready(()), if Instant::now() >= deadline => break,
                () = tokio::task::yield_now(), if has_work => {}
                () = interruption.signal.notified() => {}
                Ok(()) = metadata.changed() => {}
                () = tokio::time::sleep_until(deadline) => break,
                () = &mut must_stop => break,
            }
        }
        // The next request repeats the errors, and returns to offsets that this one has passed.
        for id in outcomes.keys() {
            self.partitions.index_of(*id).into_iter().for_each(|it| self.partitions.enqueue(it));
        }
        outcomes
    }

    /// As in Kafka, a request for 0 bytes only waits. With any other limit, it gets at least a batch.
    fn partitions_to_visit(&self, limits: FetchLimits) -> usize {
        if limits.max_bytes == 0 { 0 } else { self.partitions.queued() }
    }

    /// Acquires records of one partition. Returns whether that has failed with a new error.
    async fn visit(
        &mut self,
        index: u32,
        Visit { limits, config, budget }: Visit<'_>,
        authorize: &impl Fn(Uuid) -> Result<(), ErrorCode>,
        outcomes: &mut BTreeMap<PartitionId, PartitionOutcome>,
    ) -> bool {
        let Some((id @ (topic_id, partition), entry)) = self.partitions.get_mut(index) else {
            return false;
        };
        if self.forgotten.contains(&index) {
            return false;
        }
        let earlier = outcomes.remove(&id).and_then(Result::ok);
        let mut delivery =
            earlier.unwrap_or_else(|| Delivery::new(Claim::new(self.identity.id, limits.is_exact)));
        let extended = async {
            authorize(topic_id).map_err(ShareError::Denied)?;
            let attachment = match &mut entry.attachment {
                Some(attachment) => attachment,
                vacant => {
                    let key =
                        SharePartitionKey { group_id: self.group_id.clone(), topic_id, partition };
                    vacant.insert(self.led.attach(
                        key,
                        self.identity,
                        &self.interruption.signal,
                        index,
                    )?)
                }
            };
            delivery.extend(attachment, budget, config).await
        };
        let extended = extended.await;
        let has_ended = entry
            .attachment
            .take_if(|it| extended.is_err() && it.partition.check_usable().is_err())
            .is_some();
        let (is_due, error) = match extended {
            Ok(has_more) => (has_more, None),
            // The locks of these records are gone.
            Err(error) if has_ended => {
                delivery.acquired.clear();
                // After a reset or an interrupted leadership, this broker may load the partition again.
                let is_superseded = matches!(
                    error,
                    ShareError::Reset | ShareError::Replica(ReplicaError::FencedLeaderEpoch)
                );
                (is_superseded, (!is_superseded).then_some(error))
            }
            // Deliver the records now, and the error with the next response.
            Err(_) if !delivery.acquired.is_empty() => (false, None),
            Err(error) => (false, Some(error)),
        };
        let code = error.as_ref().map(ShareError::code);
        let is_new = std::mem::replace(&mut entry.reported_error, code) != code && code.is_some();
        if let Some(error) = error {
            outcomes.insert(id, Err(error));
        } else if !delivery.acquired.is_empty() {
            outcomes.insert(id, Ok(delivery));
        }
        if is_due {
            self.partitions.enqueue(index);
        }
        is_new
    }
}

struct Visit<'a> {
    limits: FetchLimits,
    config: &'a DeliveryConfig,
    budget: &'a mut Budget,
}

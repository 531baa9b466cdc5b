//! A replica fetcher: one task that replicates partitions from one leader broker, over one
//! connection and one incremental fetch session.
//!
//! A fetch offset acknowledges all records below it. So a partition that needs a sync is requested
//! again only after the sync, while the others continue. When partitions are added during a long
//! poll, the next request is sent at once. That makes the leader answer the pending poll, so that a
//! new topic does not wait for it to time out.
//!
//! Some fields of the request and the response do not have Kafka's meaning: see `fetch_fields`.

mod manager;
mod throttling;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{FuturesUnordered, StreamExt};
use kafka::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData,
    ReplicaState,
};
use kafka::{ErrorCode, PartitionId};
use metadata::BrokerId;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use util::locks;

pub use self::manager::{FetcherAssignment, Fetchers};
use self::throttling::{drop_records_without_space, throttle_of};
use super::fetch_fields::{self, FollowerFields, LeaderFields};
use super::halted::HaltedFollowers;
use super::throttles::{FOLLOWER_THROTTLES, ThrottleQueue, Throttles};
use super::{FollowerLogStart, Partition, ReplicaError};
use crate::clock::{monotonic_ms, now_ms};
use crate::control::ImagePublisher;
use crate::logs::LogManager;
use crate::peer::{PeerConnection, PeerError, PeerOptions};

/// The Fetch version that followers send. It carries topic ids, the broker epoch and
/// `HighWatermark`.
pub(super) const FETCH_VERSION: i16 = 18;
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_millis(500);
const WRONG_PEER_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// The backoff before fetching a partition again after a storage error. If the disk is full,
/// fetched records would only be discarded until space is freed.
const STORAGE_ERROR_BACKOFF: Duration = Duration::from_secs(2);
/// The timeout of a Fetch request, in addition to its `max_wait_ms`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the fetcher checks whether a halted replica (one that refused to truncate committed
/// records) has resumed.
const HALT_POLL: Duration = Duration::from_millis(100);
const REQUESTS_IN_FLIGHT: usize = 2;
const UNKNOWN_OFFSET: i64 = -1;

#[derive(Clone)]
pub struct FetcherOptions {
    pub me: BrokerId,
    pub peer: PeerOptions,
    pub images: ImagePublisher,
    pub broker_epoch: watch::Receiver<i64>,
    pub wait_max_ms: i32,
    pub min_bytes: i32,
    pub partition_bytes_max: i32,
    pub response_bytes_max: i32,
}

enum AssignmentChange {
    Follow { partition: Arc<Partition>, leader_epoch: i32 },
    Leave { key: PartitionId },
}

struct FollowedPartition {
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// The number of the first Fetch request whose response is valid for this partition. Responses
    /// to earlier requests are ignored.
    since_request: u64,
    /// The number of the first Fetch request that carries the current fetch offset. Records in
    /// earlier responses are dropped, because two pipelined requests may return the same ones.
    positioned_by: u64,
    /// The log start offset that was last sent to the leader. The leader completes DeleteRecords
    /// only when its followers have deleted the records too.
    sent_log_start: Option<FollowerLogStart>,
    sent_fetch_offset: i64,
    /// Whether the leader's fetch session includes this partition.
    in_session: bool,
    /// Whether the leader has sent records for this partition, and sends no more until the follower
    /// reports its new fetch offset.
    is_suspended: bool,
    /// Whether the log is waiting for a sync. Responses for this partition are ignored until a
    /// request reports the position after the sync.
    awaits_flush: bool,
    fork_check: LastBatchCheck,
    retry: Duration,
}

struct Fetcher {
    halts: Arc<HaltedFollowers>,
    throttles: Arc<Throttles>,
    logs: Arc<LogManager>,
    responses: Arc<Mutex<BTreeMap<BrokerId, i64>>>,
    options: FetcherOptions,
    leader: BrokerId,
    changes: mpsc::Receiver<Vec<AssignmentChange>>,
    following: BTreeMap<PartitionId, FollowedPartition>,
    /// Partitions to name in the next request, because they are new or their position has changed.
    stale: BTreeSet<PartitionId>,
    /// Partitions to remove from the leader's session with the next request.
    forgotten: BTreeSet<PartitionId>,
    /// Partitions whose last fetch failed, and when to try again.
    retries: BTreeSet<(Instant, PartitionId)>,
    /// Pending log syncs. Each future resolves to its partition, whose new fetch offset is then
    /// sent in the next Fetch request.
    flushes: FuturesUnordered<BoxFuture<'static, PartitionId>>,
    /// Partitions that are kept out of the session by each throttle, and when to check again.
    throttled: [ThrottleQueue; FOLLOWER_THROTTLES],
    throttled_until: Option<Instant>,
    session_id: i32,
    session_epoch: i32,
    /// Whether the leader's fetch session cache was full. Each request then asks for a session
    /// again.
    session_rejected: bool,
    /// Whether a fetch has succeeded on this connection.
    has_responded: bool,
    requests_sent: u64,
    in_flight: VecDeque<u64>,
}

/// The progress of comparing the follower's last batch with the leader's copy. The comparison is
/// needed after lost cluster metadata was recovered, because two leaders may have used the same
/// leader epoch (`partition/fork.rs`).
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastBatchCheck {
    Due,
    /// The follower has requested its last record, at this offset, to compare it with the leader's.
    Fetching(i64),
    Done,
}

impl FollowedPartition {
    /// Starts comparing the follower's last batch with the leader's copy, if that is still
    /// required. Returns the offset and leader epoch of the last record, which the next Fetch
    /// requests instead of the log end offset.
    fn begin_last_batch_check(&mut self) -> Option<(i64, i32)> {
        if self.fork_check == LastBatchCheck::Done {
            return None;
        }
        let record = self.partition.last_record_before_metadata_recovery(self.leader_epoch);
        self.fork_check =
            record.map_or(LastBatchCheck::Done, |(offset, _)| LastBatchCheck::Fetching(offset));
        record
    }

    fn finish_last_batch_check(
        &mut self,
        offset: i64,
        data: &PartitionData,
    ) -> Result<PartitionOutcome, ReplicaError> {
        let fetched = data.records.as_ref().map(|it| it.to_bytes()).unwrap_or_default();
        if fetched.is_empty()
            && data.error_code == ErrorCode::None.code()
            && offset < data.high_watermark
        {
            // Nothing to compare yet: the leader's batch did not fit into the response.
            return Ok(PartitionOutcome::Nothing);
        }
        let truncated =
            self.partition.truncate_if_last_batch_conflicts(self.leader_epoch, &fetched)?;
        self.fork_check = if truncated { LastBatchCheck::Due } else { LastBatchCheck::Done };
        // Remove the partition from the fetch session and add it again, so that the leader resends
        // its high watermark and log start offset. This response was used only to compare batches,
        // and a session does not repeat unchanged offsets.
        Ok(PartitionOutcome::Delayed { backoff: Duration::ZERO })
    }
}

/// The events that a connected fetcher handles.
enum Event {
    Changes(Option<Vec<AssignmentChange>>),
    Response(Result<FetchResponse, PeerError>),
    RetryDue,
    Flushed(PartitionId),
}

impl Fetcher {
    fn new(
        all: &Fetchers,
        leader: BrokerId,
        changes: mpsc::Receiver<Vec<AssignmentChange>>,
    ) -> Self {
        Self {
            options: all.options.clone(),
            leader,
            halts: all.halts.clone(),
            throttles: all.throttles.clone(),
            logs: all.logs.clone(),
            responses: all.responses.clone(),
            throttled: Default::default(),
            throttled_until: None,
            changes,
            following: BTreeMap::new(),
            stale: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            retries: BTreeSet::new(),
            flushes: FuturesUnordered::new(),
            session_id: 0,
            session_epoch: 0,
            session_rejected: false,
            has_responded: false,
            requests_sent: 0,
            in_flight: VecDeque::new(),
        }
    }

    async fn run(mut self) {
        let mut pause = RETRY_MIN;
        let mut next_warning = Instant::now();
        loop {
            while self.following.is_empty() {
                match self.changes.recv().await {
                    Some(changes) => self.apply_changes(changes),
                    None => return,
                }
            }
            match self.connect().await {
                Ok(mut connection) => {
                    self.options.images.on_broker_connected(self.leader);
                    match self.fetch_loop(&mut connection).await {
                        Ok(()) => return,
                        Err(error) => {
                            // Reset the backoff only if a fetch succeeded on this connection, so
                            // that it keeps growing for a leader that rejects every fetch.
                            if self.has_responded {
                                pause = RETRY_MIN;
                            }
                            self.options.images.suspect_broker(self.leader);
                            tracing::info!("fetching from broker {}: {error}", self.leader);
                        }
                    }
                }
                Err(error @ PeerError::WrongPeer { .. }) if Instant::now() >= next_warning => {
                    next_warning = Instant::now() + WRONG_PEER_LOG_INTERVAL;
                    tracing::warn!("cannot fetch from broker {}: {error}", self.leader);
                }
                Err(error) => {
                    tracing::debug!("connecting to broker {}: {error}", self.leader);
                }
            }
            // Apply assignment changes during the backoff, since leadership may move meanwhile.
            let until = Instant::now() + pause;
            while let Ok(changes) = tokio::time::timeout_at(until, self.changes.recv()).await {
                match changes {
                    Some(changes) => self.apply_changes(changes),
                    None => return,
                }
            }
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    /// Connects to the leader. Keeps applying partition assignment changes while connecting, so
    /// that metadata updates are not blocked by an unreachable leader.
    async fn connect(&mut self) -> Result<PeerConnection, PeerError> {
        let (peer, image) = (self.options.peer.clone(), self.options.images.load());
        let connecting = PeerConnection::connect(&peer, &image, self.leader);
        tokio::pin!(connecting);
        let connection = loop {
            tokio::select! {
                connected = &mut connecting => break connected?,
                Some(changes) = self.changes.recv() => self.apply_changes(changes),
            }
        };
        self.reset_session();
        Ok(connection)
    }

    fn reset_session(&mut self) {
        self.session_id = 0;
        self.session_epoch = 0;
        self.session_rejected = false;
        self.has_responded = false;
        self.in_flight.clear();
        self.forgotten.clear();
        self.retries.clear();
        self.following.values_mut().for_each(|it| it.in_session = false);
        self.stale = self.following.keys().copied().collect();
    }

    /// Fetches until the connection fails. Returns `Ok` when the broker is stopping.
    async fn fetch_loop(&mut self, connection: &mut PeerConnection) -> Result<(), PeerError> {
        loop {
            while !self.flushes.is_empty()
                && let Some(Some(key)) = self.flushes.next().now_or_never()
            {
                self.on_flushed(key);
            }
            let idle = self.in_flight.is_empty();
            let has_updates = !self.stale.is_empty() || !self.forgotten.is_empty();
            // Do not pipeline a request behind the one that creates the fetch session, because the
            // second request needs the session id.
            let may_send = idle
                || has_updates
                    && self.in_flight.len() < REQUESTS_IN_FLIGHT
                    && self.session_epoch > 1;
            if may_send && !(idle && self.following.is_empty() && !has_updates) {
                self.send_fetch(connection).await?;
            }
            let retry_due = self.retries.first().map(|(due, _)| *due);
            let retry_due = retry_due.into_iter().chain(self.throttled_until).min();
            let waits = !self.in_flight.is_empty();
            let event = tokio::select! {
                changes = self.changes.recv() => Event::Changes(changes),
                received = connection.receive::<FetchRequest>(FETCH_VERSION), if waits => {
                    Event::Response(received)
                }
                Some(()) = OptionFuture::from(retry_due.map(sleep_until)), if retry_due.is_some() => Event::RetryDue,
                Some(key) = self.flushes.next(), if !self.flushes.is_empty() => Event::Flushed(key),
            };
            match event {
                Event::Changes(None) => return Ok(()),
                Event::Changes(Some(changes)) => {
                    self.apply_changes(changes);
                    while let Ok(changes) = self.changes.try_recv() {
                        self.apply_changes(changes);
                    }
                }
                Event::RetryDue => self.retry_due_partitions(),
                Event::Flushed(key) => self.on_flushed(key),
                Event::Response(received) => {
                    let request = self.in_flight.pop_front().unwrap_or_default();
                    self.handle_response(request, received?)?;
                }
            }
        }
    }

    fn apply_changes(&mut self, changes: Vec<AssignmentChange>) {
        for change in changes {
            match change {
                AssignmentChange::Follow { partition, leader_epoch } => {
                    self.add_partition(partition, leader_epoch)
                }
                AssignmentChange::Leave { key } => self.remove_partition(key),
            }
        }
    }

    fn add_partition(&mut self, partition: Arc<Partition>, leader_epoch: i32) {
        let key = (partition.topic_id, partition.id.partition);
        let in_session = self.following.get(&key).is_some_and(|it| it.in_session);
        let following = FollowedPartition {
            partition,
            leader_epoch,
            since_request: self.requests_sent + 1,
            positioned_by: self.requests_sent + 1,
            sent_log_start: None,
            sent_fetch_offset: UNKNOWN_OFFSET,
            in_session,
            is_suspended: false,
            awaits_flush: false,
            fork_check: LastBatchCheck::Due,
            retry: RETRY_MIN,
        };
        self.following.insert(key, following);
        self.stale.insert(key);
        self.forgotten.remove(&key);
    }

    fn remove_partition(&mut self, key: PartitionId) {
        self.stale.remove(&key);
        if let Some(following) = self.following.remove(&key)
            && following.in_session
        {
            self.forgotten.insert(key);
        }
    }

    fn on_flushed(&mut self, key: PartitionId) {
        if let Some(following) = self.following.get_mut(&key).filter(|it| it.awaits_flush) {
            following.awaits_flush = false;
            following.since_request = self.requests_sent + 1;
            self.stale.insert(key);
        }
    }

    fn retry_due_partitions(&mut self) {
        let now = Instant::now();
        if self.throttled_until.take_if(|until| *until <= now).is_some() {
            self.stale.extend(self.throttled.iter().filter_map(ThrottleQueue::first));
        }
        while let Some((due, key)) = self.retries.first().copied() {
            if due > now {
                return;
            }
            self.retries.pop_first();
            let Some(following) = self.following.get(&key) else { continue };
            if following.partition.halt_state().is_some() {
                self.retries.insert((now + HALT_POLL, key));
            } else {
                self.stale.insert(key);
            }
        }
    }

    async fn send_fetch(&mut self, connection: &mut PeerConnection) -> Result<(), PeerError> {
        let number = self.requests_sent + 1;
        let admitted = self.admit_throttled_partitions();
        let mut topics: Vec<FetchTopic> = Vec::new();
        while let Some(key) = self.stale.pop_first() {
            let following = self.following.get_mut(&key).filter(|it| !it.awaits_flush);
            let Some(following) = following else { continue };
            let position =
                following.partition.request_flush_and_get_fetch_position(following.leader_epoch);
            if matches!(position, Err(ReplicaError::Halted))
                && !self.retries.iter().any(|it| it.1 == key)
            {
                self.retries.insert((Instant::now() + HALT_POLL, key));
            }
            // Skip a replica that has stopped replicating or no longer follows this leader. After a
            // role change, this fetcher will receive the new assignment.
            let Ok(position) = position else {
                continue;
            };
            if position.awaits_flush {
                following.awaits_flush = true;
                // Remove the partition from the session during the sync, or the leader would keep
                // serving the previous fetch offset.
                if !following.is_suspended && std::mem::take(&mut following.in_session) {
                    self.forgotten.insert(key);
                }
                let partition = following.partition.clone();
                self.flushes.push(Box::pin(async move {
                    partition.wait_until_flushed().await;
                    key
                }));
                continue;
            }
            let (fetch_offset, last_fetched_epoch) = following
                .begin_last_batch_check()
                .unwrap_or((position.offset, position.last_epoch));
            if topics.last().is_none_or(|last| last.topic_id != key.0) {
                topics.push(FetchTopic { topic_id: key.0, ..Default::default() });
            }
            (following.in_session, following.is_suspended) = (true, false);
            following.sent_log_start = Some(position.log_start);
            following.sent_fetch_offset = fetch_offset;
            let topic = topics.last_mut().expect("just pushed");
            let mut wanted = FetchPartition {
                partition: key.1,
                current_leader_epoch: following.leader_epoch,
                fetch_offset,
                last_fetched_epoch,
                partition_max_bytes: *admitted
                    .get(&key)
                    .unwrap_or(&self.options.partition_bytes_max),
                ..Default::default()
            };
            let (log_start, compacted_offset) = (position.log_start, position.compacted_offset);
            FollowerFields { log_start, compacted_offset }.write(&mut wanted);
            topic.partitions.push(wanted);
        }
        let is_held_back = self.throttled_until.is_some() || !self.flushes.is_empty();
        // Skip a Fetch request without partitions in two cases:
        // - There is no fetch session, and partitions are waiting for the throttle or an fsync. The
        //   leader would respond at once, causing a busy loop.
        // - Another request is in flight, and no partition has to be removed from the session.
        let is_useless = self.session_epoch == 0 && is_held_back
            || !self.in_flight.is_empty() && self.forgotten.is_empty();
        if topics.is_empty() && is_useless {
            return Ok(());
        }
        let forgotten = std::iter::from_fn(|| self.forgotten.pop_first())
            .map(|(topic_id, partition)| ForgottenTopic {
                topic_id,
                partitions: vec![partition],
                ..Default::default()
            })
            .collect();
        let request = FetchRequest {
            replica_id: -1,
            replica_state: ReplicaState {
                replica_id: self.options.me,
                replica_epoch: *self.options.broker_epoch.borrow(),
            },
            // Do not long-poll in the request that creates the fetch session, because later
            // requests need the session id from its response.
            max_wait_ms: match self.session_epoch == 0 && !self.session_rejected {
                true => 0,
                false => self.options.wait_max_ms,
            },
            min_bytes: self.options.min_bytes,
            max_bytes: self.options.response_bytes_max,
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            topics,
            forgotten_topics_data: forgotten,
            ..Default::default()
        };
        let timeout = Duration::from_millis(request.max_wait_ms.max(0) as u64) + RESPONSE_TIMEOUT;
        connection.send(&request, FETCH_VERSION, timeout).await?;
        self.requests_sent = number;
        self.in_flight.push_back(number);
        self.session_epoch =
            if self.session_epoch == i32::MAX { 1 } else { self.session_epoch + 1 };
        Ok(())
    }

    fn handle_response(&mut self, request: u64, response: FetchResponse) -> Result<(), PeerError> {
        let code = ErrorCode::from(response.error_code);
        if code != ErrorCode::None {
            // The session is gone, or this broker's epoch is stale. Reconnect with a new session.
            return Err(PeerError::Refused(code));
        }
        self.has_responded = true;
        locks::strict::lock(&self.responses).insert(self.leader, monotonic_ms());
        self.session_id = response.session_id;
        // A missing session id means that the leader's session cache is full, unless the request
        // had no partitions: such a request never gets a session.
        self.session_rejected = self.session_id == 0 && !response.responses.is_empty();
        if self.session_id == 0 {
            // Without a session, every request names all partitions.
            self.session_epoch = 0;
            self.stale.extend(self.following.keys().copied());
        }
        for topic in response.responses {
            for mut data in topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                let Some(following) = self.following.get_mut(&key) else { continue };
                if request < following.since_request || following.awaits_flush {
                    continue;
                }
                if request < following.positioned_by {
                    // This response is for an outdated fetch offset, so drop its records and use
                    // only the leader's offsets. Skip it entirely if this log may diverge from the
                    // leader's.
                    if data.error_code != ErrorCode::None.code()
                        || data.diverging_epoch.end_offset >= 0
                        || matches!(following.fork_check, LastBatchCheck::Fetching(_))
                    {
                        continue;
                    }
                    fetch_fields::drop_records(&mut data);
                }
                let bytes = data.records.as_ref().map_or(0, |it| it.len());
                if let Some(at) = throttle_of(&self.throttles, &self.options, following) {
                    self.throttles.followers[at].record_bytes(bytes);
                }
                following.is_suspended |= bytes > 0;
                let gives_way = drop_records_without_space(&self.logs, key, following, &mut data);
                match process_partition_data(following, data, &self.halts).delayed_if(gives_way) {
                    PartitionOutcome::Nothing => following.retry = RETRY_MIN,
                    PartitionOutcome::Advanced => {
                        following.retry = RETRY_MIN;
                        following.positioned_by = self.requests_sent + 1;
                        self.stale.insert(key);
                    }
                    PartitionOutcome::Delayed { backoff } => {
                        // Ignore this partition in the responses to in-flight Fetch requests. They
                        // are for the old fetch offset, and the follower may truncate its log
                        // before it fetches the partition again.
                        following.since_request = self.requests_sent + 1;
                        let due = Instant::now() + following.retry.max(backoff);
                        following.retry = (following.retry * 2).min(RETRY_MAX);
                        if following.in_session {
                            following.in_session = false;
                            self.forgotten.insert(key);
                        }
                        self.stale.remove(&key);
                        self.retries.insert((due, key));
                    }
                }
            }
        }
        Ok(())
    }
}

/// The effect of a Fetch response on one partition.
enum PartitionOutcome {
    Nothing,
    /// The replica's position has changed, so the next Fetch request must report it.
    Advanced,
    /// The partition is removed from the fetch session, usually because the fetch or the append
    /// failed. It is fetched again after `backoff` at the earliest.
    Delayed {
        backoff: Duration,
    },
}

fn process_partition_data(
    following: &mut FollowedPartition,
    data: PartitionData,
    halts: &HaltedFollowers,
) -> PartitionOutcome {
    let (partition, leader_epoch) = (&following.partition.clone(), following.leader_epoch);
    let leader_start = LeaderFields::read(&data).log_start(&data);
    let outcome = match ErrorCode::from(data.error_code) {
        ErrorCode::None if data.diverging_epoch.end_offset >= 0 => {
            following.fork_check = LastBatchCheck::Due;
            let diverging = data.diverging_epoch;
            tracing::info!(
                "{}: diverged from the leader, whose epoch {} ends at offset {}",
                partition.id,
                diverging.epoch,
                diverging.end_offset
            );
            let truncated = partition.truncate_diverging_or_halt(
                leader_epoch,
                diverging.epoch,
                diverging.end_offset,
                leader_start,
            );
            truncated.map(|()| PartitionOutcome::Advanced)
        }
        ErrorCode::None | ErrorCode::OffsetOutOfRange
            if let LastBatchCheck::Fetching(offset) = following.fork_check =>
        {
            following.finish_last_batch_check(offset, &data)
        }
        ErrorCode::None => append(following, data),
        ErrorCode::OffsetOutOfRange if data.log_start_offset >= 0 && !partition.awaits_bucket() => {
            let start = data.log_start_offset;
            tracing::warn!("{}: out of range; the leader starts at offset {start}", partition.id);
            partition
                .reset_log_or_halt(leader_epoch, leader_start)
                .map(|()| PartitionOutcome::Advanced)
        }
        code => {
            // Log this fetch error only at debug level, because it usually means that one of the
            // two brokers has not applied a leader change yet.
            tracing::debug!("{}: fetch failed with {}", partition.id, code.name());
            return PartitionOutcome::Delayed { backoff: Duration::ZERO };
        }
    };
    outcome.unwrap_or_else(|error| match error {
        ReplicaError::Halted => {
            mutants::mark_reached(mutants::RecoveryPath::Halt);
            halts.add(partition);
            PartitionOutcome::Delayed { backoff: Duration::ZERO }
        }
        _ if error.is_storage() => {
            // The error was already logged where it occurred.
            tracing::debug!("{}: following: {error}", partition.id);
            PartitionOutcome::Delayed { backoff: STORAGE_ERROR_BACKOFF }
        }
        _ => {
            tracing::warn!("{}: replication failed: {error}", partition.id);
            PartitionOutcome::Delayed { backoff: Duration::ZERO }
        }
    })
}

fn append(
    following: &FollowedPartition,
    data: PartitionData,
) -> Result<PartitionOutcome, ReplicaError> {
    let (partition, leader_epoch) = (&following.partition, following.leader_epoch);
    let fields = LeaderFields::read(&data);
    let (leader_start, purged) = (fields.log_start(&data), fields.purged_offset);
    if let Some(removal_bound) = fields.compacted_offset {
        partition.set_tombstone_removal_bound(removal_bound);
    }
    if let Some(purged) = purged
        && !partition.reset_or_halt_if_tombstones_missed(
            leader_epoch,
            purged,
            data.log_start_offset,
        )?
    {
        return Ok(PartitionOutcome::Advanced);
    }
    let records = data.records.unwrap_or_default();
    let is_confirmed = fields.confirmation.is_some_and(|it| it.leader_epoch == leader_epoch);
    let advances = is_confirmed || !records.is_empty();
    let fetched = (records.to_bytes(), &*data.producer_snapshot);
    let log_start = partition.append_fetched(
        leader_epoch,
        fetched,
        purged.is_some(),
        leader_start,
        now_ms(),
    )?;
    if is_confirmed {
        partition.confirm_epoch(leader_epoch, following.sent_fetch_offset)?;
    }
    Ok(match advances || Some(log_start) != following.sent_log_start {
        true => PartitionOutcome::Advanced,
        false => PartitionOutcome::Nothing,
    })
}

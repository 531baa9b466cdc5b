//! The interface between the broker and its coordinators. A coordinator is a state machine whose
//! state is stored in an internal topic: groups in `__consumer_offsets`, transactions in
//! `__transaction_state`, and the progress of share groups in `__share_group_state`.
//!
//! Each partition of that topic has one [`CoordinatorShard`], on the broker that leads the partition. The
//! broker replays the partition's log into the shard. Then it passes in requests, finished writes
//! and calls, time and metadata changes, and carries out the [`Effects`] that the shard returns. So
//! a shard has no clock, no socket, no disk and no lock, and the same code runs all kinds of
//! coordinators.

mod cluster;
mod effects;
mod setting;
mod timers;

use bytes::Bytes;

pub use cluster::{ClusterMetadataView, StaticClusterMetadata, Topic};
pub use effects::{
    BatchKind, BatchWrite, Effects, Marker, Record, ReplyToken, Trim, WriteError, WriteId,
};
pub use setting::BoundedSetting;
pub use timers::Timers;

/// The state machine of a coordinator for one partition of its internal topic.
pub trait CoordinatorShard: Sized + Send + 'static {
    /// The coordinator's configuration. It is the same for every partition that the broker leads.
    type Config: Clone + Send + Sync + 'static;
    type Request: Clone + Send + 'static;
    type Reply: Send + 'static;
    /// A task that the coordinator delegates to the broker, because it is slow or needs the
    /// network.
    type Task: Send + 'static;
    /// The result of a task that the coordinator delegated to the broker ([`CoordinatorShard::Task`]). The
    /// result must identify its task.
    type TaskResult: Send + 'static;
    /// Why a record cannot be decoded.
    type ReplayError: std::error::Error;

    /// Whether the coordinator serves requests only after its whole log is decoded and replicated.
    /// If false, loading skips records that are unreadable on every replica, and waits only briefly
    /// for replication.
    const STRICT_LOAD: bool = false;

    /// Creates an empty shard, which [`CoordinatorShard::replay`] then fills.
    fn new(config: Self::Config) -> Self;

    /// Applies the next record of the log.
    fn replay(&mut self, record: ReplayedRecord<'_>) -> Result<(), Self::ReplayError>;

    /// Applies the next transaction marker of the log, in order with the records.
    fn replay_marker(&mut self, _producer_id: i64, _commit: bool) {}

    /// Called once the whole log is replayed and is treated as replicated. Requests, timers and
    /// other events are delivered only after this call.
    fn on_loaded(&mut self, event_context: &EventContext<'_>) -> EffectsOf<Self>;

    /// Handles a request. The reply is returned by this call or by a later one. Every `ReplyToken`
    /// gets exactly one reply, at the latest from [`CoordinatorShard::unload`].
    fn handle(
        &mut self,
        token: ReplyToken,
        request: Self::Request,
        event_context: &EventContext<'_>,
    ) -> EffectsOf<Self>;

    /// Called when a [`BatchWrite`] is replicated or has failed. Results arrive in the order of the
    /// writes. A failed write is not in the log, unless the leadership is lost, in which case all
    /// later writes fail too.
    fn on_write_completed(
        &mut self,
        id: WriteId,
        result: Result<(), WriteError>,
        event_context: &EventContext<'_>,
    ) -> EffectsOf<Self>;

    /// Delivers the result of a task that was delegated to the broker ([`CoordinatorShard::Task`]). Tasks
    /// finish in any order, and are cancelled when the coordinator is unloaded.
    fn on_task_completed(
        &mut self,
        outcome: Self::TaskResult,
        event_context: &EventContext<'_>,
    ) -> EffectsOf<Self>;

    /// Fires the expired timers. Called at [`CoordinatorShard::next_timer_ms`], or later.
    fn tick(&mut self, event_context: &EventContext<'_>) -> EffectsOf<Self>;

    /// The deadline of the next timer, on the clock of [`EventContext::monotonic_ms`].
    fn next_timer_ms(&self) -> Option<i64>;

    /// Called when topics were deleted since the last call, or since the log was replayed. The
    /// deleted topics are those whose ids are no longer in [`EventContext::cluster`], unless they
    /// [may be lost](ClusterMetadataView::may_be_lost_in_recovery).
    fn topics_deleted(&mut self, _event_context: &EventContext<'_>) -> EffectsOf<Self> {
        Effects::default()
    }

    /// Called when topics, partition counts, configurations or feature levels may have changed. One
    /// call can cover several changes.
    fn metadata_changed(&mut self, _event_context: &EventContext<'_>) -> EffectsOf<Self> {
        Effects::default()
    }

    /// Called when this broker loses the leadership. Returns replies to all waiting requests.
    fn unload(self) -> Vec<(ReplyToken, Self::Reply)>;

    /// Describes the group or transaction that a record key belongs to, for log messages. Example:
    /// `group "billing"`.
    fn describe_key(_key: &Bytes) -> Option<String> {
        None
    }

    /// Builds the error reply to a request that the broker cannot deliver to the coordinator.
    fn rejection_reply(request: &Self::Request, rejection: Rejection) -> Self::Reply;
}

/// The replies, appends and background tasks that the coordinator `S` returns to the broker.
pub type EffectsOf<S> = Effects<<S as CoordinatorShard>::Reply, <S as CoordinatorShard>::Task>;

/// A record of the internal topic that is replayed while a coordinator loads.
#[derive(Clone, Copy, Debug)]
pub struct ReplayedRecord<'a> {
    pub offset: i64,
    /// The producer whose transaction contains the record; `None` outside a transaction.
    pub producer_id: Option<i64>,
    pub key: &'a Bytes,
    /// The record's value, or `None` for a tombstone.
    pub value: Option<&'a Bytes>,
}

impl<'a> ReplayedRecord<'a> {
    pub fn non_transactional(offset: i64, key: &'a Bytes, value: Option<&'a Bytes>) -> Self {
        Self { offset, producer_id: None, key, value }
    }
}

/// The current time, leader epoch and cluster metadata, passed to a coordinator with every event.
#[derive(Clone, Copy)]
pub struct EventContext<'a> {
    /// Monotonic time with an arbitrary origin, used for timers.
    pub monotonic_ms: i64,
    /// Unix time, used for timestamps that are stored in records or compared with stored ones. An
    /// administrator can set this clock to any value.
    pub wall_ms: i64,
    /// The leader epoch of the shard's partition, which Kafka calls the coordinator epoch.
    pub leader_epoch: i32,
    pub cluster: &'a dyn ClusterMetadataView,
}

/// Why the broker cannot deliver a request to a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The coordinator is still replaying its log. The client should retry.
    Loading,
    /// The internal topic does not exist yet, or the request queue is full. The client should
    /// retry.
    NotAvailable,
    /// Another broker leads the partition. The client should look up the coordinator again.
    NotCoordinator,
}

//! The interface between the broker and its coordinators. A coordinator is a state machine whose state is
//! stored in an internal topic, such as consumer groups in `__consumer_offsets`.
//!
//! Each partition of that topic has one [`Shard`], on the broker that leads the partition. The broker replays
//! the partition's log into the shard. Then it tells the shard of requests, finished writes, time and deleted
//! topics, and carries out the [`Effects`] that the shard returns. So a shard has no clock, no socket, no disk
//! and no lock, and the same code runs all kinds of coordinators.

use bytes::Bytes;
use uuid::Uuid;

/// One partition's share of a coordinator.
pub trait Shard: Sized + Send + 'static {
    /// The same for all shards of a broker.
    type Config: Clone + Send + Sync + 'static;
    /// What a shard is asked.
    type Request: Clone + Send + 'static;
    /// What it answers.
    type Reply: Send + 'static;

    /// An empty shard; [`Shard::replay`] fills it.
    fn new(config: Self::Config) -> Self;

    /// Takes the next record of the log. An error says that this one is unreadable; replaying goes on.
    fn replay(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), String>;

    /// The whole log is replayed, and counts as replicated. The methods below are called only after this.
    fn loaded(&mut self, moment: &Moment<'_>) -> Effects<Self::Reply>;

    /// Serves a request. Its answer is among the effects of this call or of a later one; every token
    /// is answered exactly once, at the latest by [`Shard::unload`].
    fn handle(
        &mut self,
        token: ReplyToken,
        request: Self::Request,
        moment: &Moment<'_>,
    ) -> Effects<Self::Reply>;

    /// A [`Write`] is replicated, or has failed. Outcomes come in the order of the writes.
    fn written(
        &mut self,
        id: WriteId,
        result: Result<(), WriteError>,
        moment: &Moment<'_>,
    ) -> Effects<Self::Reply>;

    /// Fires what is due. Called at [`Shard::next_timer_ms`], or later.
    fn tick(&mut self, moment: &Moment<'_>) -> Effects<Self::Reply>;

    /// When [`Shard::tick`] has something to do next, as [`Moment::monotonic_ms`] counts.
    fn next_timer_ms(&self) -> Option<i64>;

    /// Topics were deleted since the last call, or since the log was replayed: those whose ids
    /// [`Moment::topic_id`] does not know any more.
    fn topics_deleted(&mut self, moment: &Moment<'_>) -> Effects<Self::Reply>;

    /// Another broker leads the partition: answers all requests that wait.
    fn unload(self) -> Vec<(ReplyToken, Self::Reply)>;

    /// The answer to a request that no shard serves.
    fn refuse(request: &Self::Request, refusal: Refusal) -> Self::Reply;
}

/// What a shard is told of the world with every step.
#[derive(Clone, Copy)]
pub struct Moment<'a> {
    /// Never set back, and counted from an arbitrary start: for timers.
    pub monotonic_ms: i64,
    /// Since 1970: for times that are written into records, or compared with those. An administrator may set
    /// this clock to anything.
    pub wall_ms: i64,
    /// The id of the topic that has a name now; `None`: there is no such topic.
    pub topic_id: &'a dyn Fn(&str) -> Option<Uuid>,
}

/// Names a request until it is answered. The caller chooses it, and never uses it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyToken(pub u64);

/// Names a write until its outcome is known. The shard chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// What a step wants done.
#[derive(Debug, PartialEq)]
pub struct Effects<R> {
    /// Answers to send.
    pub replies: Vec<(ReplyToken, R)>,
    /// Records to append, in this order.
    pub writes: Vec<Write>,
}

impl<R> Default for Effects<R> {
    fn default() -> Self {
        Self { replies: Vec::new(), writes: Vec::new() }
    }
}

/// Records to append to the shard's partition, all or none.
#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    /// Told to [`Shard::written`].
    pub id: WriteId,
    /// The records, in order. Never empty.
    pub records: Vec<Record>,
}

/// A record of the internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// What it is about.
    pub key: Bytes,
    /// What it says; absent to delete.
    pub value: Option<Bytes>,
}

/// Why a write did not happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Too few replicas, or no such partition: clients retry.
    #[error("the write was rejected: not enough in-sync replicas")]
    NotEnoughReplicas,
    /// The broker no longer leads the partition, or its disk failed: clients look elsewhere.
    #[error("this broker is no longer the leader of the partition")]
    NotLeader,
    /// The batch exceeds `max.message.bytes` of the internal topic.
    #[error("the write exceeds the maximum batch size of the topic")]
    TooLarge,
    /// Anything else.
    #[error("the write failed")]
    Failed,
}

/// Why a request does not reach a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Its log is being replayed: retry.
    Loading,
    /// The topic is not there yet, or too many requests wait: retry.
    NotAvailable,
    /// Another broker leads the partition: look for the coordinator again.
    NotCoordinator,
}

//! Runs a shard (the state machine of a group or transaction coordinator for one partition) on a
//! fake log, where every write succeeds immediately.

use std::collections::VecDeque;

use coordinator_state::{
    CoordinatorShard, EffectsOf, EventContext, Record, ReplayedRecord, StaticClusterMetadata, Topic,
};
use uuid::Uuid;

pub(crate) const TOPIC: &str = "orders";
pub(crate) const TOPIC_ID: Uuid = Uuid::from_u128(1);
const WALL_CLOCK_START_MS: i64 = 1_800_000_000_000;

pub(crate) fn cluster() -> StaticClusterMetadata {
    let topics = vec![Topic { name: TOPIC.into(), id: TOPIC_ID, partitions: 4 }];
    let features = [("transaction.version".into(), 2)].into();
    StaticClusterMetadata { topics, features, ..StaticClusterMetadata::default() }
}

pub(crate) struct ShardHarness<S: CoordinatorShard> {
    shard: S,
    /// A second coordinator state machine, which replays the records that `shard` writes to check
    /// that they are readable.
    follower: S,
    /// Simulates the result of an outgoing call that the coordinator makes. Returns `None` if the
    /// call never finishes.
    call: fn(S::Task) -> Option<S::TaskResult>,
    cluster: StaticClusterMetadata,
    now_ms: i64,
    pub(crate) written: Vec<Record>,
    replies: usize,
}

impl<S: CoordinatorShard> ShardHarness<S> {
    /// Loads a coordinator state machine by replaying its log. Returns `None` if a record is
    /// rejected.
    pub(crate) fn load(
        config: S::Config,
        log: &[Record],
        call: fn(S::Task) -> Option<S::TaskResult>,
    ) -> Option<Self> {
        let (mut shard, follower) = (S::new(config.clone()), S::new(config));
        replay(&mut shard, log).ok()?;
        let mut running = Self {
            shard,
            follower,
            call,
            cluster: cluster(),
            now_ms: 0,
            written: Vec::new(),
            replies: 0,
        };
        running.run_event_and_effects(S::on_loaded);
        Some(running)
    }

    pub(crate) fn run_event_and_effects(
        &mut self,
        step: impl FnOnce(&mut S, &EventContext<'_>) -> EffectsOf<S>,
    ) {
        let wall_ms = WALL_CLOCK_START_MS + self.now_ms;
        let event_context = EventContext {
            monotonic_ms: self.now_ms,
            wall_ms,
            leader_epoch: 0,
            cluster: &self.cluster,
        };
        let mut queue = VecDeque::from([step(&mut self.shard, &event_context)]);
        while let Some(effects) = queue.pop_front() {
            self.replies += effects.replies.len();
            for write in effects.writes {
                replay(&mut self.follower, &write.records).unwrap();
                self.written.extend(write.records);
                queue.push_back(self.shard.on_write_completed(write.id, Ok(()), &event_context));
            }
            for outcome in effects.calls.into_iter().filter_map(self.call) {
                queue.push_back(self.shard.on_task_completed(outcome, &event_context));
            }
        }
    }

    pub(crate) fn advance_clock(&mut self, ms: i64) {
        self.now_ms += ms;
        self.run_event_and_effects(S::tick);
    }

    /// Advances the clock until sessions and stored state have expired, then unloads the
    /// coordinator. Returns the total number of responses.
    pub(crate) fn expire_and_unload(mut self) -> usize {
        for ms in [45_000, 600_000, 30 * 86_400_000] {
            self.advance_clock(ms);
        }
        self.replies + self.shard.unload().len()
    }
}

fn replay<S: CoordinatorShard>(shard: &mut S, log: &[Record]) -> Result<(), S::ReplayError> {
    log.iter().try_for_each(|record| {
        shard.replay(ReplayedRecord::non_transactional(0, &record.key, record.value.as_ref()))
    })
}

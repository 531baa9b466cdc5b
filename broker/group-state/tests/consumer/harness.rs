//! A test harness: one group coordinator shard with a simulated log, clock and cluster.

use std::collections::{BTreeMap, VecDeque};

use coordinator_state::{BatchKind, ReplayedRecord, StaticClusterMetadata, Topic};
use group_state::reply::ConsumerHeartbeatReply;
use group_state::request::{CommitOffsets, ConsumerHeartbeat, FetchOffsets, ListGroups};
use group_state::{
    BatchWrite, Config, Coordinator, CoordinatorShard, Effects, EventContext, GroupError, Reply,
    ReplyToken, Request, Task, WriteError,
};
use kafka::messages::consumer_group_describe::DescribedGroup;

use super::requests::{GROUP, TOPIC, TOPIC_ID, fetch};

pub(crate) struct Harness {
    shard: Coordinator,
    config: Config,
    pub(crate) cluster: StaticClusterMetadata,
    pub(crate) log: Vec<BatchWrite>,
    pub(crate) in_flight: VecDeque<BatchWrite>,
    pub(crate) jobs: Vec<Task>,
    pub(crate) replies: BTreeMap<ReplyToken, Reply>,
    now_ms: i64,
    requests: u64,
    responses: u64,
}

impl Harness {
    /// Creates a coordinator whose cluster has one topic of four partitions. Rebalances and
    /// assignments are not delayed.
    pub(crate) fn new() -> Self {
        Self::with_config(|_| {})
    }

    pub(crate) fn with_config(configure: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config { group_initial_rebalance_delay_ms: 0, ..Config::kafka_defaults() };
        config.consumer.assignment_interval_ms.default = 0;
        configure(&mut config);
        let topics = vec![Topic { name: TOPIC.into(), id: TOPIC_ID, partitions: 4 }];
        let mut harness = Self {
            shard: Coordinator::new(config.clone()),
            config,
            cluster: StaticClusterMetadata { topics, ..StaticClusterMetadata::default() },
            log: Vec::new(),
            in_flight: VecDeque::new(),
            jobs: Vec::new(),
            replies: BTreeMap::new(),
            now_ms: 0,
            requests: 0,
            responses: 0,
        };
        harness.step(CoordinatorShard::on_loaded);
        harness
    }

    pub(crate) fn step(
        &mut self,
        step: impl FnOnce(&mut Coordinator, &EventContext<'_>) -> Effects,
    ) {
        let event_context = EventContext {
            monotonic_ms: self.now_ms,
            wall_ms: self.now_ms,
            leader_epoch: 0,
            cluster: &self.cluster,
        };
        let effects = step(&mut self.shard, &event_context);
        self.responses += effects.replies.len() as u64;
        self.replies.extend(effects.replies);
        self.in_flight.extend(effects.writes);
        self.jobs.extend(effects.calls);
    }

    pub(crate) fn send(&mut self, request: Request) -> ReplyToken {
        self.requests += 1;
        let token = ReplyToken(self.requests);
        self.step(|shard, event_context| shard.handle(token, request, event_context));
        token
    }

    /// Sends a request, replicates all writes, and returns the reply.
    pub(crate) fn send_and_replicate(&mut self, request: Request) -> Reply {
        let token = self.send(request);
        self.complete_all_writes();
        self.advance_clock(0);
        self.replies.remove(&token).expect("the request has a reply")
    }

    pub(crate) fn finish_write(&mut self, result: Result<(), WriteError>) {
        let Some(write) = self.in_flight.pop_front() else { return };
        self.step(|shard, event_context| shard.on_write_completed(write.id, result, event_context));
        self.log.extend(result.is_ok().then_some(write));
    }

    pub(crate) fn complete_all_writes(&mut self) {
        while !self.in_flight.is_empty() {
            self.finish_write(Ok(()));
        }
    }

    pub(crate) fn run_jobs(&mut self) {
        for job in std::mem::take(&mut self.jobs) {
            self.step(|shard, event_context| {
                shard.on_task_completed(job.run_locally(), event_context)
            });
        }
    }

    pub(crate) fn advance_clock(&mut self, ms: i64) {
        self.now_ms += ms;
        self.step(CoordinatorShard::tick);
    }

    /// Simulates a coordinator failover to another broker. The writes in flight are lost.
    pub(crate) fn fail_over(&mut self) {
        let mut shard = Coordinator::new(self.config.clone());
        for write in &self.log {
            let producer_id = match write.batch {
                BatchKind::Plain => None,
                BatchKind::Transactional { producer_id, .. } => Some(producer_id),
                BatchKind::Marker(marker) => {
                    shard.replay_marker(marker.producer_id, marker.commit);
                    continue;
                }
            };
            for record in &write.records {
                let plain =
                    ReplayedRecord::non_transactional(0, &record.key, record.value.as_ref());
                shard.replay(ReplayedRecord { producer_id, ..plain }).unwrap();
            }
        }
        let replies = std::mem::replace(&mut self.shard, shard).unload();
        self.in_flight.clear();
        self.jobs.clear();
        self.step(|shard, event_context| Effects { replies, ..shard.on_loaded(event_context) });
        assert_eq!(self.responses, self.requests, "every request gets one reply");
    }

    /// Removes the superseded records and the tombstones from the first `batches` batches. It does
    /// not support logs with transactions.
    pub(crate) fn compact(&mut self, batches: usize) {
        let mut seen = std::collections::BTreeSet::new();
        for (index, write) in self.log.iter_mut().enumerate().rev() {
            write.records.reverse();
            write.records.retain(|it| {
                seen.insert(it.key.to_vec()) && it.value.is_some() || index >= batches
            });
            write.records.reverse();
        }
        self.log.retain(|write| !write.records.is_empty());
    }

    pub(crate) fn heartbeat_status(
        &mut self,
        request: ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatReply, GroupError> {
        let Reply::ConsumerHeartbeat(result) =
            self.send_and_replicate(Request::ConsumerHeartbeat(request))
        else {
            panic!("wrong reply")
        };
        result
    }

    /// Sends a heartbeat, and returns the member epoch and the indexes of the assigned partitions.
    pub(crate) fn heartbeat(
        &mut self,
        request: ConsumerHeartbeat,
    ) -> Result<(i32, Vec<i32>), GroupError> {
        let status = self.heartbeat_status(request)?;
        Ok((status.member_epoch, status.assignment.iter().flatten().map(|it| it.1).collect()))
    }

    pub(crate) fn commit(&mut self, request: CommitOffsets) -> Result<(), GroupError> {
        let Reply::CommitOffsets(topics) = self.send_and_replicate(Request::CommitOffsets(request))
        else {
            panic!("wrong reply")
        };
        topics[0].partitions[0].result
    }

    /// The committed offset of partition 0; `None` if an open transaction makes it unstable.
    pub(crate) fn fetch_committed_offset(&mut self, require_stable: bool) -> Option<i64> {
        let request = Request::FetchOffsets(FetchOffsets { require_stable, ..fetch() });
        let Reply::FetchOffsets(Ok(topics)) = self.send_and_replicate(request) else {
            panic!("wrong reply")
        };
        Some(&topics[0].partitions[0]).filter(|it| !it.is_unstable).map(|it| it.offset)
    }

    pub(crate) fn describe(&mut self) -> Result<DescribedGroup, GroupError> {
        let request = Request::DescribeConsumerGroups(vec![GROUP.into()]);
        let Reply::DescribeConsumerGroups(mut groups) = self.send_and_replicate(request) else {
            panic!("wrong reply")
        };
        groups.remove(0).1
    }

    pub(crate) fn group_types_and_states(&mut self) -> Vec<(&'static str, &'static str)> {
        let request = Request::ListGroups(ListGroups { states: Vec::new(), types: Vec::new() });
        let Reply::ListGroups(Ok(groups)) = self.send_and_replicate(request) else {
            panic!("wrong reply")
        };
        groups.iter().map(|it| (it.group_type, it.state)).collect()
    }
}

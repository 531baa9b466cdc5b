//! A simulated share consumer: a member of its group, with one share session at each broker.

mod administration;
mod session;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{join, join_all};
use kafka::messages::ShareGroupHeartbeatRequest;
use kafka::{ErrorCode, Str};
use tokio::time::sleep;

use self::session::SessionRunner;
use super::Client;
use super::wire::RequestError;
use crate::cluster::MetadataObserver;
use crate::history::{GroupMemberSpec, Partition, ShareConsumer};
use crate::judge::{CheckerEvidence, LAST_READER, LogId, now};
use crate::kernel::{MILLISECOND, Random, Time};

const SESSION: Time = GroupMemberSpec::SESSION_MS * MILLISECOND;
const LEAVE: i32 = -1;

/// What a consumer's heartbeats and its share sessions have in common.
struct Consumer<'a> {
    config: &'a ShareConsumer,
    number: u32,
    member_id: Str,
    evidence: Rc<RefCell<CheckerEvidence>>,
    metadata: MetadataObserver,
    began: Time,
    /// The assigned partitions, and their leaders according to the client's metadata cache.
    assignment: RefCell<BTreeMap<LogId, Option<i32>>>,
    has_stale_leaders: Cell<bool>,
    /// Set when the sessions are to close.
    is_closing: Cell<bool>,
    open_runners: Cell<usize>,
}

impl Consumer<'_> {
    fn log_event(&self, what: impl std::fmt::Display) {
        let who = format!("client {} in {}", self.number, self.config.group);
        self.evidence.borrow_mut().log_event(who, what.to_string());
    }
}

impl Client {
    /// Consumes for `stay_ms`. The final consumer accepts all records, and stays until the lag is 0.
    pub(super) async fn consume_queue(&mut self, config: &ShareConsumer) {
        let brokers = 1..=self.history.brokers as i32;
        let consumer = Consumer {
            config,
            number: self.number,
            member_id: format!("member-{}-{}", self.number, now()).into(),
            evidence: self.evidence.clone(),
            metadata: self.metadata.clone(),
            began: self.began,
            assignment: RefCell::default(),
            has_stale_leaders: Cell::new(false),
            is_closing: Cell::new(false),
            open_runners: Cell::new(self.history.brokers),
        };
        let mut random = Random::new(self.history.seed ^ now() ^ u64::from(self.number) << 32);
        let runners = brokers.map(|broker| {
            let random = Random::new(random.below(u64::MAX));
            SessionRunner::new(&consumer, broker, self.wire.without_connections(), random).run()
        });
        let sessions = join_all(runners);
        join(self.stay_in_share_group(&consumer), sessions).await;
        if let Err(failure) = self.share_heartbeat(&consumer, LEAVE).await {
            consumer.log_event(format_args!("cannot leave: {failure}"));
        }
    }

    async fn stay_in_share_group(&mut self, consumer: &Consumer<'_>) {
        let (since, mut epoch) = (now(), 0);
        while consumer.open_runners.get() > 0 {
            match self.share_heartbeat(consumer, epoch).await {
                Ok(next) => epoch = next,
                Err(failure) => {
                    consumer.log_event(format_args!("heartbeat: {failure}"));
                    use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
                    if let Some(UnknownMemberId | FencedMemberEpoch | GroupIdNotFound) =
                        failure.code()
                    {
                        epoch = 0;
                        consumer.assignment.take();
                    }
                }
            }
            self.find_share_leaders(consumer).await;
            let is_done = match self.number {
                LAST_READER => self.is_drained_or_overdue(consumer.config, since).await,
                _ => now() >= since + consumer.config.stay_ms * MILLISECOND,
            };
            consumer.is_closing.set(consumer.is_closing.get() || is_done);
            sleep(Duration::from_millis(GroupMemberSpec::HEARTBEAT_MS / 2)).await;
        }
    }

    /// Returns the member epoch.
    async fn share_heartbeat(
        &mut self,
        consumer: &Consumer<'_>,
        epoch: i32,
    ) -> Result<i32, RequestError> {
        let ShareConsumer { group, topic, .. } = consumer.config;
        let request = ShareGroupHeartbeatRequest {
            group_id: group.as_str().into(),
            member_id: consumer.member_id.clone(),
            member_epoch: epoch,
            rack_id: None,
            subscribed_topic_names: (epoch != LEAVE).then(|| vec![topic.as_str().into()]),
        };
        let response = self.wire.call_coordinator(group, &request, 1, |it| it.error_code).await?;
        if let Some(assigned) = response.assignment {
            let topics = assigned.topic_partitions.iter();
            let all = topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)));
            let before = consumer.assignment.take();
            let after = BTreeMap::from_iter(all.map(|it| (it, before.get(&it).copied().flatten())));
            if !after.keys().eq(before.keys()) {
                let indexes = Vec::from_iter(after.keys().map(|it| it.1));
                consumer.log_event(format_args!("is assigned {indexes:?}"));
            }
            consumer.assignment.replace(after);
        }
        Ok(response.member_epoch)
    }

    async fn find_share_leaders(&mut self, consumer: &Consumer<'_>) {
        let topic = &consumer.config.topic;
        if consumer.has_stale_leaders.take() {
            self.wire.invalidate_metadata(topic);
        }
        let assigned = Vec::from_iter(consumer.assignment.borrow().keys().copied());
        for log in assigned {
            let found = self.wire.leader(&Partition { topic: topic.clone(), index: log.1 }).await;
            consumer.assignment.borrow_mut().insert(log, found.ok().map(|it| it.1));
        }
    }

    async fn is_drained_or_overdue(&mut self, config: &ShareConsumer, since: Time) -> bool {
        let problem = match self.share_lags(config).await {
            Ok(lags) if lags.iter().all(|it| *it == 0) => return true,
            Ok(lags) => format!("its lags are {lags:?}"),
            Err(failure) => failure.to_string(),
        };
        let mut evidence = self.evidence.borrow_mut();
        let is_overdue = evidence.is_overdue_with_grace(since, SESSION);
        if is_overdue && !evidence.voids_queues() {
            let what = format!("group {} does not drain its topic: {problem}", config.group);
            evidence.report_violation("lag", "queue", what);
        }
        is_overdue
    }
}

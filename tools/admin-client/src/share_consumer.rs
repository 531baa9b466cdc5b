//! A share consumer of one topic (KIP-932).
//!
//! Its heartbeats, its lookups of leaders and its share sessions run side by side, so a coordinator
//! or a broker that hangs delays no other.

mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kafka::messages::ShareGroupHeartbeatRequest;
use kafka::{ErrorCode, PartitionId};
pub use records::Record;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use self::session::Session;
use crate::Destination::GroupCoordinator;
use crate::routing::RETRY_INTERVAL;
use crate::{Bootstrap, Client, WaitPolicy, check_error_code};

/// How often leaders are looked up without an error, which a hung leader never causes.
const METADATA_AGE_MAX: Duration = Duration::from_secs(1);
/// After an error, lookups repeat at this interval, which then doubles. The first one is often answered
/// before the cluster has noticed the failure.
const METADATA_BACKOFF: Duration = Duration::from_millis(10);
/// How long the consumer tries to leave. After that, its session timeout removes it.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const LEAVE_EPOCH: i32 = -1;

/// What a consumer does with a record. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledge {
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// The application of a [`ShareConsumer`].
pub trait ShareHandler {
    /// The most records that the next request may acquire. With 0, the consumer stops.
    fn wanted(&self) -> i32;

    fn process(
        &mut self,
        partition: i32,
        record: &Record,
        delivery_count: i16,
    ) -> Result<Acknowledge>;

    /// Called after the records of a response, before they are acknowledged.
    fn flush(&mut self) -> Result<()>;

    /// Called when a broker has confirmed the acknowledgements of this many records.
    fn confirmed(&mut self, _records: u64) {}
}

#[derive(Debug)]
pub struct ShareConsumer {
    bootstrap: Bootstrap,
    wait_policy: WaitPolicy,
    group: String,
    topic: String,
    member_id: String,
    /// Whether a response may end within a batch, so that it has no more records than are wanted.
    pub is_exact: bool,
    /// The consumer joins at once, but fetches only from this time on.
    pub fetches_from: Instant,
}

/// The assigned partitions, and the address of each partition's leader.
#[derive(Default)]
struct Routes {
    assigned: BTreeSet<PartitionId>,
    leaders: BTreeMap<PartitionId, String>,
}

impl Routes {
    fn by_leader(&self) -> BTreeMap<String, BTreeSet<PartitionId>> {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, address) in self.leaders.iter().filter(|it| self.assigned.contains(it.0)) {
            all.entry(address.clone()).or_default().insert(*id);
        }
        all
    }
}

impl ShareConsumer {
    pub fn new(bootstrap: Bootstrap, wait_policy: WaitPolicy, group: &str, topic: &str) -> Self {
        let member_id = config::directory::format_uuid(&Uuid::new_v4());
        Self {
            bootstrap,
            wait_policy,
            group: group.into(),
            topic: topic.into(),
            member_id,
            is_exact: false,
            fetches_from: Instant::now(),
        }
    }

    /// Consumes until `stop` resolves or `handler` wants no more records, and then leaves the group.
    pub async fn run(
        &self,
        handler: &mut impl ShareHandler,
        stop: impl Future<Output = ()>,
    ) -> Result<()> {
        let connect = || Client::connect_with(&self.bootstrap, self.wait_policy.clone());
        let (mut member, mut metadata) = (connect().await?, connect().await?);
        let (routes, is_stale) = (watch::Sender::<Routes>::default(), Notify::new());
        let consumed = tokio::select! {
            consumed = self.consume(handler, routes.subscribe(), &is_stale, stop) => consumed,
            Err(error) = self.stay_in_group(&mut member, &routes) => return Err(error),
            Err(error) = self.follow_leaders(&mut metadata, &routes, &is_stale) => Err(error),
        };
        // The other clients may be in the middle of a request.
        let leave = async { self.heartbeat(&mut connect().await?, LEAVE_EPOCH).await };
        timeout(LEAVE_TIMEOUT, leave).await.ok();
        consumed
    }

    async fn heartbeat(
        &self,
        client: &mut Client,
        member_epoch: i32,
    ) -> Result<kafka::messages::ShareGroupHeartbeatResponse> {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.member_id.as_str().into(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: (member_epoch != LEAVE_EPOCH)
                .then(|| vec![self.topic.as_str().into()]),
        };
        let routed =
            client.call_with_retries(GroupCoordinator(&self.group), &request, |it| it.error_code);
        Ok(routed.await?.response)
    }

    async fn stay_in_group(
        &self,
        client: &mut Client,
        routes: &watch::Sender<Routes>,
    ) -> Result<Infallible> {
        let mut epoch = 0;
        loop {
            let response = self.heartbeat(client, epoch).await?;
            if let ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch =
                response.error_code.into()
            {
                epoch = 0;
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            let what = format!("cannot join share group '{}'", self.group);
            check_error_code(what, response.error_code, response.error_message.as_deref())?;
            epoch = response.member_epoch;
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions.iter();
                let all =
                    topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)));
                routes.send_modify(|it| it.assigned = all.collect());
            }
            let interval =
                Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
            sleep(interval.max(RETRY_INTERVAL)).await;
        }
    }

    async fn follow_leaders(
        &self,
        client: &mut Client,
        routes: &watch::Sender<Routes>,
        is_stale: &Notify,
    ) -> Result<Infallible> {
        let (mut wait, mut pause) = (self.wait_policy.start(), METADATA_AGE_MAX);
        loop {
            match client.metadata(Some(std::slice::from_ref(&self.topic))).await {
                Ok(metadata) => {
                    wait.record_progress();
                    let topic = metadata
                        .topics
                        .first()
                        .context("the response does not include the topic")?;
                    let leaders = BTreeMap::from_iter(topic.partitions.iter().filter_map(|it| {
                        Some((
                            (topic.topic_id, it.partition_index),
                            client.pool.address_of(it.leader_id).ok()?,
                        ))
                    }));
                    if leaders.len() < topic.partitions.len() {
                        pause = pause.min(RETRY_INTERVAL);
                    }
                    routes.send_modify(|it| it.leaders = leaders);
                }
                Err(error) => wait.report_stall_or_time_out(&error.to_string())?,
            }
            let wanted = async {
                sleep(METADATA_BACKOFF).await;
                is_stale.notified().await;
            };
            pause = match timeout(pause, wanted).await {
                Ok(()) => METADATA_BACKOFF,
                Err(_) => METADATA_AGE_MAX.min(pause * 2),
            };
        }
    }

    async fn consume(
        &self,
        handler: &mut impl ShareHandler,
        mut routes: watch::Receiver<Routes>,
        is_stale: &Notify,
        stop: impl Future<Output = ()>,
    ) -> Result<()> {
        tokio::time::sleep_until(self.fetches_from.into()).await;
        let mut stop = std::pin::pin!(stop);
        // A session is `None` while its request is in flight.
        let mut sessions = BTreeMap::<String, Option<Session<'_>>>::new();
        let (mut requests, mut is_stopping) = (FuturesUnordered::new(), false);
        loop {
            is_stopping |= handler.wanted() <= 0;
            let mut wanted = routes.borrow_and_update().by_leader();
            wanted.retain(|_, _| !is_stopping);
            for address in wanted.keys() {
                sessions
                    .entry(address.clone())
                    .or_insert_with(|| Some(Session::new(self, address.clone())));
            }
            sessions.retain(|address, it| {
                wanted.contains_key(address) || it.as_ref().is_none_or(Session::is_open)
            });
            for (address, session) in &mut sessions {
                let partitions = wanted.remove(address).unwrap_or_default();
                requests.extend(session.take().map(|it| it.exchange(partitions, handler.wanted())));
            }
            if is_stopping && requests.is_empty() {
                return Ok(());
            }
            tokio::select! {
                Some((mut session, response)) = requests.next() => {
                    if !session.handle(response, handler, is_stopping)? {
                        is_stale.notify_one();
                    }
                    sessions.insert(session.address.clone(), Some(session));
                }
                Ok(()) = routes.changed() => {}
                () = &mut stop, if !is_stopping => is_stopping = true,
            }
        }
    }
}

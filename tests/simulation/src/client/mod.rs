//! A simulated client, which runs its steps in order and records the results for the checkers.
//!
//! Like a real client, it retries failed requests unless the topic was deleted. A request that
//! still fails long after the last fault is a liveness violation.

mod administration;
mod groups;
mod membership;
mod mirror;
mod polling;
mod probe;
mod queue;
mod quorum_watch;
mod reading;
mod runbook;
mod security;
mod strays;
mod streaming;
mod subscription;
mod switching;
mod tiers;
mod transactions;
mod wire;
mod writing;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kafka::ErrorCode;
use metadata::Uuid;
use tokio::time::sleep;

pub use self::quorum_watch::watch_quorum;
use self::wire::{NetworkClient, RequestError};
use self::writing::ProducerSession;
pub use self::{
    probe::AckProbe, reading::BATCH_BYTES_MAX, runbook::Runbook, writing::decode_record,
};
use crate::cluster::{MetadataObserver, id_of};
use crate::history::{ClientOperation, History, ProducerKind, RepeatedOperation};
use crate::judge::{Access, CheckerEvidence, LAST_READER, OPERATOR, now};
use crate::kernel::{MILLISECOND, Time};
use crate::system_calls::try_with_kernel;

/// The retry backoff.
const PAUSE: Duration = Duration::from_millis(50);

/// How long after the last fault a leader may be elected. For 10 s from then on, it rejects an
/// idempotent producer whose batches have all been deleted.
const ELECTION_MAX: Time = 4_000 * MILLISECOND;

pub struct Client {
    pub number: u32,
    pub history: Rc<History>,
    pub evidence: Rc<RefCell<CheckerEvidence>>,
    /// The committed metadata, which shows whether a topic exists.
    pub metadata: MetadataObserver,
    /// The ZooKeeper connect string and the controller endpoints, if the cluster can switch modes.
    other_mode: Option<(String, Vec<String>)>,
    producer: ProducerKind,
    session: Option<ProducerSession>,
    wire: NetworkClient,
    /// The next offset to fetch, by topic id and partition.
    positions: BTreeMap<(Uuid, i32), i64>,
    /// Each partition's data loss counter (`DurabilityExemptions::exemption_change_count`) at the
    /// time its fetch position was set. The position is reset when the counter changes.
    generations: BTreeMap<(Uuid, i32), u32>,
    /// The simulated time at which the scenario started.
    began: Time,
}

impl Client {
    pub fn new(
        number: u32,
        producer: ProducerKind,
        brokers: Vec<String>,
        history: Rc<History>,
        evidence: Rc<RefCell<CheckerEvidence>>,
        metadata: MetadataObserver,
        other_mode: Option<(String, Vec<String>)>,
    ) -> Self {
        let wire = NetworkClient::new(brokers);
        let (session, positions) = (None, BTreeMap::new());
        Self {
            number,
            history,
            evidence,
            metadata,
            other_mode,
            producer,
            session,
            wire,
            positions,
            generations: BTreeMap::new(),
            began: now(),
        }
    }

    pub async fn run_steps(&mut self, steps: &[RepeatedOperation]) {
        for step in steps {
            for _ in 0..step.times {
                self.perform(&step.operation).await;
                if step.pause_ms > 0 {
                    sleep(Duration::from_millis(step.pause_ms)).await;
                }
            }
        }
    }

    async fn perform(&mut self, operation: &ClientOperation) {
        match operation {
            ClientOperation::Produce { to, records, bytes, key } => {
                self.produce(to, *records, *bytes, *key).await;
            }
            ClientOperation::Erase { to, key } => self.produce_tombstone(to, *key).await,
            ClientOperation::Read { from } => self.read_to_end(from).await,
            ClientOperation::Reread { from } => self.reread_from_start(from).await,
            ClientOperation::End { of } => self.check_end_offset(of).await,
            ClientOperation::Commit { group, of } => self.commit_offset(group, of).await,
            ClientOperation::Committed { group, of } => {
                self.check_committed_offset(group, of).await
            }
            ClientOperation::Join { group, stay_ms } => {
                self.join_heartbeat_and_leave(group, *stay_ms).await
            }
            ClientOperation::Transact(producer) => {
                Box::pin(self.run_transactional_producer(producer)).await
            }
            ClientOperation::Poll(consumer) => self.poll(consumer).await,
            ClientOperation::Subscribe(member) => self.run_group_member(member).await,
            ClientOperation::Dequeue(consumer) => Box::pin(self.consume_queue(consumer)).await,
            ClientOperation::AlterGroup { group, setting } => {
                self.alter_share_group(group, setting).await
            }
            ClientOperation::Rewind { group, of } => self.rewind_queue(group, of).await,
            ClientOperation::Stream(stream) => Box::pin(self.produce_stream(stream)).await,
            ClientOperation::Mirror(it) => Box::pin(self.operate_mirror(*it)).await,
            ClientOperation::Relocate { of, on, directory } => {
                self.move_to_log_dir(of, *on, *directory).await
            }
            ClientOperation::ElectUnclean { of } => self.elect_unclean(of).await,
            ClientOperation::AddPartitions { topic, count } => {
                self.add_partitions(topic, *count).await
            }
            ClientOperation::Create { topic } => self.create_topic(topic).await,
            ClientOperation::Delete { topic } => self.delete_topic(topic).await,
            ClientOperation::Trim { of, keep } => self.delete_records(of, *keep).await,
            ClientOperation::Purge { of, group } => self.purge(of, group).await,
            ClientOperation::Alter { topic, setting } => {
                self.alter_topic_config(topic, setting).await
            }
            ClientOperation::Move { of, to } => self.reassign(of, to).await,
            ClientOperation::Grant { user } => self.change_access(user, Access::Granted).await,
            ClientOperation::Revoke { user } => self.change_access(user, Access::Revoked).await,
            ClientOperation::Plant(defect) => defect.trigger(),
            ClientOperation::Finalize => self.finalize_features().await,
            ClientOperation::Switch => self.switch_mode().await,
            ClientOperation::Wait { until_ms } => {
                let until = self.began + until_ms * MILLISECOND;
                sleep(Duration::from_nanos(until.saturating_sub(now()))).await;
            }
        }
    }

    fn log_event(&self, what: impl Into<String>) {
        let who = match self.number {
            LAST_READER => "final consumer".to_owned(),
            OPERATOR => "operator".to_owned(),
            number => format!("client {number}"),
        };
        self.evidence.borrow_mut().log_event(who, what);
    }

    /// Retries until success. Returns `None` if the topic does not exist, the error is not
    /// retriable, or the request still fails long after the last fault.
    async fn with_retries<T>(
        &mut self,
        action: &str,
        of: &str,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, RequestError>,
    ) -> Option<T> {
        let since = now();
        let mut told = None;
        loop {
            let failure = match attempt(self).await {
                Ok(done) => return Some(done),
                Err(failure) => failure,
            };
            self.wire.invalidate_metadata(of);
            if self.topic_id(of).is_none() {
                self.log_event(format!("cannot {action}: there is no such topic"));
                return None;
            }
            let why = failure.to_string();
            if is_non_retriable(&failure) {
                self.log_event(format!("cannot {action}: {why}"));
                return None;
            }
            if told.as_ref() != Some(&why) {
                self.log_event(format!("cannot {action} yet: {why}"));
                told = Some(why);
            }
            if !self.is_late_as_forgotten_producer(since, of, &failure).await
                && self.report_if_retries_overdue(since, action, of, &failure)
            {
                return None;
            }
            sleep(PAUSE).await;
        }
    }

    /// Whether the retry deadline has passed only because a new leader rejects this producer, whose
    /// batches it has all deleted.
    async fn is_late_as_forgotten_producer(
        &mut self,
        since: Time,
        topic: &str,
        failure: &RequestError,
    ) -> bool {
        let is_overdue = |grace| self.evidence.borrow().is_overdue_with_grace(since, grace);
        if failure.code() != Some(ErrorCode::NotLeaderOrFollower)
            || !is_overdue(0)
            || is_overdue(ELECTION_MAX)
        {
            return false;
        }
        let written = self.session.iter().flat_map(|it| it.last_offsets.clone());
        for (partition, last) in Vec::from_iter(written.filter(|(it, _)| it.topic == topic)) {
            if self.earliest_offset(&partition).await.is_ok_and(|it| it > last) {
                return true;
            }
        }
        false
    }

    /// Whether the retry deadline has passed. If so, reports a liveness violation, unless the topic
    /// has lost more data than the failure model allows.
    fn report_if_retries_overdue(
        &self,
        since: Time,
        action: &str,
        of: &str,
        failure: &RequestError,
    ) -> bool {
        let mut evidence = self.evidence.borrow_mut();
        let overdue = evidence.is_overdue_with_grace(since, 0);
        if overdue && !evidence.beyond_the_model.contains(of) {
            let what = format!(
                "client {} still cannot {action} long after the last fault: {failure}",
                self.number
            );
            evidence.report_violation("stuck", of, what);
        }
        overdue
    }

    /// Whether an injected fault, such as a restored disk or lost metadata, permits this topic's
    /// leaders to lack committed records.
    fn may_lack_records(&self, topic: Uuid) -> bool {
        let evidence = self.evidence.borrow();
        evidence.unverified_disk
            || evidence.exposure.has_topic(topic)
            || evidence.metadata_lost && self.metadata.was_deleted(topic)
    }

    /// The id of the topic that has this name now.
    fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.metadata.with_image(|image| image.topics.get(name).map(|topic| topic.id))
    }
}

/// Whether the request was rejected without side effects.
fn had_no_side_effects(failure: &RequestError) -> bool {
    is_non_retriable(failure)
        || matches!(failure.code(), Some(ErrorCode::NotEnoughReplicas | ErrorCode::UnknownTopicId))
}

fn is_non_retriable(failure: &RequestError) -> bool {
    failure.code().is_some_and(|code| {
        matches!(
            code,
            ErrorCode::InvalidRecord
                | ErrorCode::MessageTooLarge
                | ErrorCode::PolicyViolation
                | ErrorCode::RecordListTooLarge
        )
    })
}

/// Whether a simulated network partition drops any packets that are sent to `broker`.
fn is_partitioned(broker: i32) -> bool {
    let cuts = try_with_kernel(|it| it.network.cuts.iter().any(|(_, to)| id_of(*to) == broker));
    cuts == Some(true)
}

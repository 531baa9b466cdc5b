//! A simulated client, which runs its steps in order and records the results for the checkers.
//!
//! Like a real client, it retries failed requests unless the topic was deleted. A request that
//! still fails long after the last fault is a liveness violation.

mod administration;
mod features;
mod groups;
mod membership;
mod polling;
mod probe;
mod reading;
mod runbook;
mod security;
mod streaming;
mod subscription;
mod switching;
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

use self::wire::{Failure, Wire};
use self::writing::Session;
pub use self::{probe::Probe, reading::BATCH_BYTES_MAX, runbook::Runbook, writing::decode};
use crate::cluster::{Metadata, id_of};
use crate::history::{History, Operation, Producer, Step};
use crate::judge::{Access, Evidence, LAST_READER, OPERATOR, now};
use crate::kernel::{MILLISECOND, Time};
use crate::system_calls::kernel;

/// The retry backoff.
const PAUSE: Duration = Duration::from_millis(50);

pub struct Client {
    pub number: u32,
    pub history: Rc<History>,
    pub evidence: Rc<RefCell<Evidence>>,
    /// The committed metadata, which shows whether a topic exists.
    pub metadata: Metadata,
    /// The ZooKeeper connect string and the controller endpoints, if the cluster can switch modes.
    other_mode: Option<(String, Vec<String>)>,
    producer: Producer,
    session: Option<Session>,
    wire: Wire,
    /// The next offset to fetch, by topic id and partition.
    positions: BTreeMap<(Uuid, i32), i64>,
    /// Each partition's data loss counter (`Exposure::generation`) at the time its fetch position
    /// was set. The position is reset when the counter changes.
    generations: BTreeMap<(Uuid, i32), u32>,
    /// The simulated time at which the scenario started.
    began: Time,
}

impl Client {
    pub fn new(
        number: u32,
        producer: Producer,
        brokers: Vec<String>,
        history: Rc<History>,
        evidence: Rc<RefCell<Evidence>>,
        metadata: Metadata,
        other_mode: Option<(String, Vec<String>)>,
    ) -> Self {
        let wire = Wire::new(brokers);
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

    pub async fn take(&mut self, steps: &[Step]) {
        for step in steps {
            for _ in 0..step.times {
                self.perform(&step.operation).await;
                if step.pause_ms > 0 {
                    sleep(Duration::from_millis(step.pause_ms)).await;
                }
            }
        }
    }

    async fn perform(&mut self, operation: &Operation) {
        match operation {
            Operation::Produce { to, records, bytes, key } => {
                self.produce(to, *records, *bytes, *key).await;
            }
            Operation::Erase { to, key } => self.erase(to, *key).await,
            Operation::Read { from } => self.read(from).await,
            Operation::Reread { from } => self.reread(from).await,
            Operation::End { of } => self.ask_end(of).await,
            Operation::Commit { group, of } => self.commit(group, of).await,
            Operation::Committed { group, of } => self.ask_committed(group, of).await,
            Operation::Join { group, stay_ms } => self.join(group, *stay_ms).await,
            Operation::Transact(producer) => Box::pin(self.transact(producer)).await,
            Operation::Poll(consumer) => self.poll(consumer).await,
            Operation::Subscribe(member) => self.subscribe(member).await,
            Operation::Stream(stream) => Box::pin(self.stream(stream)).await,
            Operation::Relocate { of, on, directory } => self.relocate(of, *on, *directory).await,
            Operation::ElectUnclean { of } => self.elect_unclean(of).await,
            Operation::AddPartitions { topic, count } => self.add_partitions(topic, *count).await,
            Operation::Create { topic } => self.create(topic).await,
            Operation::Delete { topic } => self.delete(topic).await,
            Operation::Trim { of, keep } => self.trim(of, *keep).await,
            Operation::Alter { topic, setting } => self.alter(topic, setting).await,
            Operation::Move { of, to } => self.reassign(of, to).await,
            Operation::Grant { user } => self.change_access(user, Access::Granted).await,
            Operation::Revoke { user } => self.change_access(user, Access::Revoked).await,
            Operation::Plant(defect) => defect.trigger(),
            Operation::Finalize => self.finalize().await,
            Operation::Switch => self.switch().await,
            Operation::Wait { until_ms } => {
                let until = self.began + until_ms * MILLISECOND;
                sleep(Duration::from_nanos(until.saturating_sub(now()))).await;
            }
        }
    }

    fn tell(&self, what: impl Into<String>) {
        let who = match self.number {
            LAST_READER => "final consumer".to_owned(),
            OPERATOR => "operator".to_owned(),
            number => format!("client {number}"),
        };
        self.evidence.borrow_mut().tell(who, what);
    }

    /// Retries until success. Returns `None` if the topic does not exist, the error is not
    /// retriable, or the request still fails long after the last fault.
    async fn insist<T>(
        &mut self,
        wish: &str,
        of: &str,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, Failure>,
    ) -> Option<T> {
        let since = now();
        let mut told = None;
        loop {
            let failure = match attempt(self).await {
                Ok(done) => return Some(done),
                Err(failure) => failure,
            };
            self.wire.forget(of);
            if self.topic_id(of).is_none() {
                self.tell(format!("cannot {wish}: there is no such topic"));
                return None;
            }
            let why = failure.to_string();
            if is_final(&failure) {
                self.tell(format!("cannot {wish}: {why}"));
                return None;
            }
            if told.as_ref() != Some(&why) {
                self.tell(format!("cannot {wish} yet: {why}"));
                told = Some(why);
            }
            if self.gives_up(since, wish, of, &failure) {
                return None;
            }
            sleep(PAUSE).await;
        }
    }

    /// Whether the retry deadline has passed. If so, reports a liveness violation, unless the topic
    /// has lost more data than the failure model allows.
    fn gives_up(&self, since: Time, wish: &str, of: &str, failure: &Failure) -> bool {
        let mut evidence = self.evidence.borrow_mut();
        let overdue = evidence.is_overdue(since);
        if overdue && !evidence.beyond_the_model.contains(of) {
            let what = format!(
                "client {} still cannot {wish} long after the last fault: {failure}",
                self.number
            );
            evidence.object("stuck", of, what);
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
        self.metadata.with(|image| image.topics.get(name).map(|topic| topic.id))
    }
}

/// Whether the request was rejected without side effects.
fn did_nothing(failure: &Failure) -> bool {
    is_final(failure)
        || matches!(failure.code(), Some(ErrorCode::NotEnoughReplicas | ErrorCode::UnknownTopicId))
}

/// Whether the error is not retriable.
fn is_final(failure: &Failure) -> bool {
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
fn is_cut_off(broker: i32) -> bool {
    let cuts = kernel(|it| it.network.cuts.iter().any(|(_, to)| id_of(*to) == broker));
    cuts == Some(true)
}

//! Applies retention, so that all replicas of a partition have the same log start offset.
//!
//! 1. If segments of a leader have expired, it asks its followers whether they have for them too.
//!    An idle partition costs no request. [`replica_state::agree`] has the rule.
//! 2. It orders the deletion below the agreed offset, as for DeleteRecords, and its followers adopt
//!    the offset from their fetches.
//! 3. The controller stores the offset, so that a replica which has missed it deletes the records
//!    before it leads. Clients learn the offset once it is stored, or every electable replica has it.
//!
//! Only two replicas delete by themselves: the only one of a partition, and one whose disk is full.
//! They go by the time that [`crate::other_clocks`] confirms.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka::PartitionId;
use metadata::{BrokerId, ClusterImage, Command};
use replica_state::{Opinion, agree};
use strays::{ExpiryProposal, ExpiryVote, StraysRequest};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use util::words;

use super::duties::Duty;
use super::partition::{Expired, Voter};
use super::{FollowerFetchTimes, Partition, ReplicaManager};
use crate::blocking;
use crate::clock::{monotonic_ms, now_ms};
use crate::control::{Membership, Requester};
use crate::peer::RoundConnections;

const FIRST_CHECK_MAX: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RECORD_PAUSE: Duration = Duration::from_millis(100);
/// Keeps a request below its limit of 1 MiB.
const PARTITIONS_AT_ONCE: usize = 2_000;
/// A follower that has neither answered nor fetched for this long counts as unreachable.
const SILENCE_MS: i64 = 3_000;
/// After this many checks without an agreement on the same offset, a condition reports it.
const HELD_BACK_CHECKS: u32 = 3;

/// The answers of a partition's followers to one proposal.
pub(crate) struct Ballot {
    /// Each follower, its answer, and whether it can be reached.
    votes: Vec<(Voter, Option<ExpiryVote>, bool)>,
}

impl Ballot {
    /// [`agree`] on the `value` of each follower. A higher value deletes more.
    pub(crate) fn agree(
        &self,
        (proposed, by_size): (i64, i64),
        value: impl Fn(&Voter, Option<&ExpiryVote>) -> i64,
    ) -> i64 {
        let opinions = self.votes.iter().map(|(voter, vote, is_reachable)| Opinion {
            value: value(voter, vote.as_ref()),
            is_in_sync: voter.is_in_sync,
            is_reachable: *is_reachable,
        });
        agree(proposed, by_size, &Vec::from_iter(opinions))
    }

    pub(crate) fn agreed_offset(&self, expired: &Expired) -> i64 {
        self.agree((expired.proposal.offset, expired.by_size), offset_of)
    }

    /// The followers that prevent an agreement on `offset`.
    fn holding_back(&self, offset: i64) -> Vec<BrokerId> {
        let has_isr = self.votes.iter().any(|it| it.0.is_in_sync);
        let counted = self.votes.iter().filter(|it| it.0.is_in_sync || !has_isr);
        counted.filter(|it| offset_of(&it.0, it.1.as_ref()) < offset).map(|it| it.0.id).collect()
    }
}

fn offset_of(voter: &Voter, vote: Option<&ExpiryVote>) -> i64 {
    vote.map_or(voter.log_start_offset, |it| it.offset)
}

/// Asks the followers of each partition, with one request to each broker.
pub(crate) async fn collect_votes(
    replicas: &ReplicaManager,
    contacts: &FollowerFetchTimes,
    image: &ClusterImage,
    expired: &[&Expired],
) -> Vec<Ballot> {
    let mut asked: BTreeMap<BrokerId, Vec<ExpiryProposal>> = BTreeMap::new();
    for it in expired {
        it.followers.iter().for_each(|voter| asked.entry(voter.id).or_default().push(it.proposal));
    }
    let peer = &replicas.peer_options();
    let ask = |(broker, proposals): (BrokerId, Vec<ExpiryProposal>)| async move {
        let request = StraysRequest::Expire(proposals);
        let mut connections = RoundConnections::default();
        let response = connections.call((peer, image, broker), &request, 0, CALL_TIMEOUT).await;
        (broker, response.and_then(Result::ok).map(|it| it.votes).unwrap_or_default().into_iter())
    };
    // A fenced broker may still answer, but is worth the wait only if no follower is in sync.
    let is_needed = |id: &BrokerId| {
        image.is_active(*id)
            || expired.iter().any(|it| {
                let counts = |voter: &Voter| {
                    voter.is_in_sync || !it.followers.iter().any(|it| it.is_in_sync)
                };
                it.followers.iter().any(|voter| voter.id == *id && counts(voter))
            })
    };
    asked.retain(|id, _| is_needed(id));
    let answers = futures::future::join_all(asked.into_iter().map(ask)).await;
    let mut answers = BTreeMap::from_iter(answers);
    let mut next_vote = |voter: &Voter| {
        let vote = answers.get_mut(&voter.id).and_then(Iterator::next).flatten();
        let is_fetching =
            contacts.last_fetch_ms(voter.id).is_some_and(|it| monotonic_ms() - it < SILENCE_MS);
        (*voter, vote, vote.is_some() || is_fetching)
    };
    let ballot =
        |it: &&Expired| Ballot { votes: it.followers.iter().map(&mut next_vote).collect() };
    expired.iter().map(ballot).collect()
}

/// This broker's answers to a leader.
pub async fn vote(
    replicas: Arc<ReplicaManager>,
    proposals: Vec<ExpiryProposal>,
) -> Vec<Option<ExpiryVote>> {
    let vote = move |it: ExpiryProposal| {
        replicas.get((it.topic_id, it.partition))?.vote_on_expiry(&it, now_ms())
    };
    blocking::run(move || proposals.into_iter().map(vote).collect()).await.unwrap_or_default()
}

/// The first proposal of a partition that has found no agreement, and in how many checks.
type HeldBack = BTreeMap<PartitionId, (i64, u32)>;

pub struct Retention {
    /// `log.retention.check.interval.ms`.
    pub interval: Duration,
    pub replicas: Arc<ReplicaManager>,
    pub membership: Membership,
    pub contacts: Arc<FollowerFetchTimes>,
}

impl Retention {
    /// Runs until the task is dropped.
    pub async fn run(self) {
        tokio::join!(self.check_periodically(), self.record_log_starts());
    }

    async fn check_periodically(&self) {
        let mut ticks =
            interval_at(Instant::now() + self.interval.min(FIRST_CHECK_MAX), self.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut held_back = HeldBack::new();
        loop {
            ticks.tick().await;
            let replicas = self.replicas.clone();
            let check = move |partition: &Arc<Partition>| {
                apply_retention(&replicas, partition, false);
                partition.propose_expiry(now_ms()).map(|it| (partition.clone(), it))
            };
            let replicas = self.replicas.clone();
            let due = move || Vec::from_iter(replicas.all_open().iter().filter_map(check));
            let (due, earlier) = (blocking::run(due).await, std::mem::take(&mut held_back));
            let mut messages = Vec::new();
            for some in due.unwrap_or_default().chunks(PARTITIONS_AT_ONCE) {
                for ((partition, expired), ballot) in some.iter().zip(self.expire(some).await) {
                    let (agreed, proposed) =
                        (ballot.agreed_offset(expired), expired.proposal.offset);
                    let waiting = earlier.get(&partition.key()).filter(|it| agreed < it.0);
                    let (offset, checks) = waiting.map_or((proposed, 1), |it| (it.0, it.1 + 1));
                    if agreed < proposed {
                        held_back.insert(partition.key(), (offset, checks));
                    }
                    if agreed < proposed && checks >= HELD_BACK_CHECKS {
                        let (id, brokers) =
                            (&partition.id, words::brokers(&ballot.holding_back(offset)));
                        messages.push(format!(
                            "the offsets of {id} below {offset} have expired here, but not on {brokers}"
                        ));
                    }
                }
            }
            self.replicas.disks().set_held_back_retention(messages);
        }
    }

    /// Deletes what the followers agree to, and returns their answers.
    async fn expire(&self, due: &[(Arc<Partition>, Expired)]) -> Vec<Ballot> {
        let (image, expired) =
            (self.membership.images.load(), Vec::from_iter(due.iter().map(|it| &it.1)));
        let ballots = collect_votes(&self.replicas, &self.contacts, &image, &expired).await;
        let agreed =
            Vec::from_iter(due.iter().zip(&ballots).map(|((partition, expired), ballot)| {
                (partition.clone(), expired.proposal, ballot.agreed_offset(expired))
            }));
        let replicas = self.replicas.clone();
        let delete = move || {
            for (partition, proposal, offset) in agreed {
                partition.expire_below(offset, &proposal, now_ms());
                apply_retention(&replicas, &partition, false);
            }
        };
        blocking::run(delete).await.ok();
        ballots
    }

    /// A failed attempt is repeated after the next check, or when a client waits for it.
    async fn record_log_starts(&self) {
        let broker = self.replicas.options().me;
        loop {
            self.replicas.disks().log_start_unrecorded().notified().await;
            let due = self.replicas.due(Duty::RecordLogStart);
            let commands = Vec::from_iter(due.iter().filter_map(|it| {
                let ((topic_id, partition), (leader_epoch, offset)) =
                    (it.key(), it.take_unrecorded_log_start()?);
                Some(Command::RecordDeletion { broker, topic_id, partition, leader_epoch, offset })
            }));
            for some in commands.chunks(PARTITIONS_AT_ONCE) {
                let (controller, requester) = (&self.membership.controller, Requester::broker());
                if let Err(error) = controller.submit(some, &requester, CALL_TIMEOUT).await {
                    tracing::debug!("cannot record log start offsets: {error}");
                    break;
                }
            }
            sleep(RECORD_PAUSE).await;
        }
    }
}

/// Deletes the segments that this replica may delete now. Blocks.
pub(super) fn apply_retention(
    replicas: &ReplicaManager,
    partition: &Partition,
    is_disk_full: bool,
) {
    match partition.enforce_retention(now_ms(), is_disk_full) {
        Some(Ok(removed)) => {
            if let Err(error) = removed.unlink() {
                tracing::error!("{}: {error}", partition.id);
            }
        }
        Some(Err(error)) => replicas.disks().handle_write_error(&error),
        None => {}
    }
}

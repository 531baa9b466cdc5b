//! Quorum administration: describes the quorum, adds, removes and updates voters, and transfers
//! leadership.

use std::collections::BTreeSet;
use std::time::Duration;

use metadata::ControllerId;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use util::locks;
use uuid::Uuid;

use crate::config::Voter;
use crate::groups::is_group_not_open_error;
use crate::joint_consensus::CHANGE_TIMEOUT;
use crate::precondition;
use crate::store::RaftStore;
use crate::types::{Member as Node, Metrics, NodeKey, TypeConfig, matched_log_id};

/// A new voter must catch up within this time.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a controller that is being added to open this quorum's raft group. A
/// starting controller accepts connections before it has opened the group.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const OPEN_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The quorum as one controller knows it (KIP-595's DescribeQuorum).
#[derive(Clone, Debug, PartialEq)]
pub struct QuorumView {
    /// The current leader, which may be this controller.
    pub leader: Option<ControllerId>,
    pub term: u64,
    /// The last entry that a majority has replicated; `None` before the first commit.
    pub committed_offset: Option<u64>,
    /// The oldest entry of this controller's own log; those before it are in a snapshot.
    pub log_start_offset: u64,
    /// The newest entry of this controller's own log.
    pub log_end_offset: Option<u64>,
    /// The newest entry covered by a snapshot.
    pub snapshot_offset: Option<u64>,
    pub members: Vec<QuorumMember>,
    /// The error that stopped raft on this controller, if any. The process should then exit.
    pub failure: Option<String>,
}

/// One member of the quorum.
#[derive(Clone, Debug, PartialEq)]
pub struct QuorumMember {
    pub id: ControllerId,
    pub directory_id: Uuid,
    pub endpoint: String,
    /// Whether the member is a voter rather than an observer.
    pub voter: bool,
    /// The newest entry known to be on the member's disk. Only the leader knows this for other
    /// members.
    pub log_end_offset: Option<u64>,
    /// The time since the member last responded. Only the leader knows this for other members.
    pub last_contact: Option<Duration>,
    /// The time since the member last responded and had the committed log. Only the leader knows
    /// this.
    pub last_caught_up: Option<Duration>,
    /// The round trip to the member, if it is too long for the election timeout.
    pub excessive_round_trip: Option<Duration>,
}

/// Why the quorum was not changed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum QuorumError {
    /// This controller is not the leader. Retry on `leader`, if there is one.
    #[error("not the leader of the quorum")]
    NotLeader { leader: Option<ControllerId> },
    /// Another change is in progress. Retry later.
    #[error("another voter change is in progress")]
    InProgress,
    /// The change is in the log but not committed. Start the voters that are down.
    #[error(
        "the change of the voters is pending: it completes when a majority of the old and of the \
         new voters is running. Start the controllers that are down, and check with `janus quorum \
         status`. If they are lost, run `janus quorum recover`"
    )]
    Pending,
    /// The request is invalid or unsafe. Nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// The outcome is unknown. Describe the quorum before retrying.
    #[error("the quorum is unavailable: {0}")]
    Unavailable(String),
}

impl RaftStore {
    /// The quorum as this controller sees it.
    pub fn describe(&self) -> QuorumView {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let me = self.links.identity.key;
        let voters: BTreeSet<NodeKey> = metrics.membership_config.voter_ids().collect();
        let now = tokio::time::Instant::now();
        let too_distant = self.links.lease.borrow().too_distant(now);
        let members = metrics.membership_config.nodes().map(|(key, node)| {
            let replicated = matched_log_id(&metrics, key);
            let has_acknowledged =
                metrics.heartbeat.as_ref().and_then(|it| *it.get(key)?).is_some();
            let mine = *key == me;
            let heard_at = self.links.lease.borrow().heard_at(key).filter(|_| has_acknowledged);
            let last_contact =
                if mine { Some(Duration::ZERO) } else { heard_at.map(|at| now - at) };
            // The leader's own entries count once they are on its disk, like those of a follower.
            let lag = match metrics.replication {
                Some(_) => {
                    locks::strict::lock(&self.catch_up).caught_up_at(*key, now).map(|at| now - at)
                }
                None => metrics
                    .cluster_committed
                    .filter(|it| mine && metrics.last_log_index >= Some(it.index))
                    .map(|_| Duration::ZERO),
            };
            QuorumMember {
                id: key.id,
                directory_id: key.directory_id,
                endpoint: node.endpoint.clone(),
                voter: voters.contains(key),
                log_end_offset: if mine {
                    metrics.last_log_index
                } else {
                    replicated.map(|it| it.index)
                },
                last_contact,
                last_caught_up: lag.zip(last_contact).map(|(lag, contact)| lag.max(contact)),
                excessive_round_trip: too_distant.iter().find(|it| it.0 == *key).map(|it| it.1),
            }
        });
        QuorumView {
            leader: metrics.current_leader.map(|it| it.id),
            term: metrics.current_term,
            committed_offset: metrics.cluster_committed.map(|it| it.index),
            log_start_offset: metrics.purged.map_or(0, |it| it.index + 1),
            log_end_offset: metrics.last_log_index,
            snapshot_offset: metrics.snapshot.map(|it| it.index),
            members: members.collect(),
            failure: metrics.running_state.as_ref().err().map(ToString::to_string),
        }
    }

    /// Adds a controller as an observer, and promotes it to voter once it has caught up. If the
    /// caller gives no directory id, the one that the controller reports is used.
    pub async fn add_voter(&self, voter: Voter) -> Result<(), QuorumError> {
        self.check_leader()?;
        let key = self.fetch_node_key(&voter).await?;
        let members = self.metrics().membership_config.clone();
        if let Some((other, _)) = members.nodes().find(|(it, _)| it.id == key.id && **it != key) {
            return Err(QuorumError::Invalid(format!(
                "controller {} is a member with directory {}; remove that one first",
                key.id, other.directory_id
            )));
        }
        if members.voter_ids().any(|it| it == key) {
            return Err(QuorumError::Invalid(format!("controller {key} is already a voter")));
        }
        let node = Node { endpoint: voter.endpoint };
        self.change_membership(ChangeMembers::AddNodes([(key, node)].into()), true).await?;
        self.wait_until_caught_up(key).await?;
        self.change_membership(ChangeMembers::AddVoterIds([key].into()), true).await
    }

    /// Waits until a member has replicated the log up to its current end. Promoting it earlier
    /// could stall the quorum.
    async fn wait_until_caught_up(&self, key: NodeKey) -> Result<(), QuorumError> {
        let mut metrics = self.raft.metrics();
        let end = metrics.borrow_watched().last_log_index;
        let caught_up = async {
            loop {
                if matched_log_id(&metrics.borrow_watched(), &key).map(|it| it.index) >= end {
                    return Ok(());
                }
                self.check_leader()?;
                let changed = metrics.changed().await;
                changed.map_err(|error| QuorumError::Unavailable(error.to_string()))?;
            }
        };
        let within_limit = tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await;
        within_limit.unwrap_or_else(|_| {
            Err(QuorumError::Unavailable(format!(
                "controller {key} has not caught up within {CATCH_UP_TIMEOUT:?}; it remains an observer"
            )))
        })
    }

    /// Changes the membership of the quorum, if enough voters are running to commit the change.
    async fn change_membership(
        &self,
        change: ChangeMembers<NodeKey, Node>,
        retain: bool,
    ) -> Result<(), QuorumError> {
        let (raft, within) = (self.raft.clone(), self.links.timing.response_timeout());
        let permit = self.changing.clone().try_acquire_owned();
        let permit = permit.map_err(|_| QuorumError::InProgress)?;
        // Run the change in its own task, so that it keeps the permit even if the caller is
        // cancelled.
        let checked = tokio::spawn(async move {
            let _permit = permit;
            if let Err(rejection) =
                precondition::wait_for_old_and_new_majorities(&raft, &change, within).await
            {
                return Err(QuorumError::Invalid(rejection.to_string()));
            }
            // Spawn `change_membership`, so that it continues after our timeout. If it were
            // dropped, the quorum would stay in joint consensus.
            let changing =
                tokio::spawn(async move { raft.change_membership(change, retain).await });
            let changed = async { changing.await.expect("a change does not panic") };
            await_membership_change(CHANGE_TIMEOUT, changed).await
        });
        let outcome = checked.await.map_err(|error| QuorumError::Unavailable(error.to_string()))?;
        if matches!(outcome, Err(QuorumError::Invalid(_))) {
            // If this controller has lost the leadership, return that error instead, because it
            // explains why the voters did not respond.
            self.check_leader()?;
        }
        outcome
    }

    /// Removes a voter or an observer, identified by its node id and directory id.
    pub async fn remove_voter(
        &self,
        id: ControllerId,
        directory_id: Uuid,
    ) -> Result<(), QuorumError> {
        self.check_leader()?;
        let key = NodeKey { id, directory_id };
        let members = self.metrics().membership_config.clone();
        if members.get_node(&key).is_none() {
            return Err(QuorumError::Invalid(format!(
                "controller {key} is not a member of the quorum"
            )));
        }
        let voters: BTreeSet<NodeKey> = members.voter_ids().collect();
        if voters == BTreeSet::from([key]) {
            return Err(QuorumError::Invalid(format!("controller {key} is the only voter")));
        }
        let change = if voters.contains(&key) {
            ChangeMembers::RemoveVoters([key].into())
        } else {
            ChangeMembers::RemoveNodes([key].into())
        };
        self.change_membership(change, false).await
    }

    /// Transfers leadership to `to`, or to the voter with the longest log, and returns when another
    /// controller leads.
    pub async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), QuorumError> {
        self.check_leader()?;
        let successor = self.choose_successor(to)?;
        let stopped = |error: &dyn std::fmt::Display| QuorumError::Unavailable(error.to_string());
        self.raft.trigger().transfer_leader(successor).await.map_err(|error| stopped(&error))?;
        let me = self.links.identity.key;
        let mut metrics = self.raft.metrics();
        let handed_over = async {
            loop {
                if metrics.borrow_watched().current_leader.is_some_and(|leader| leader != me) {
                    return Ok(());
                }
                metrics.changed().await.map_err(|error| stopped(&error))?;
            }
        };
        match tokio::time::timeout(self.links.timing.call_timeout(), handed_over).await {
            Ok(done) => done,
            Err(_) => Err(QuorumError::Unavailable(format!("{successor} did not take over"))),
        }
    }

    fn choose_successor(&self, to: Option<ControllerId>) -> Result<NodeKey, QuorumError> {
        let (metrics, me) = (self.metrics(), self.links.identity.key);
        let fresh =
            |key: &NodeKey| self.links.lease.borrow().responds(key, tokio::time::Instant::now());
        metrics
            .membership_config
            .voter_ids()
            .filter(|key| *key != me && to.is_none_or(|to| to == key.id))
            .filter(fresh)
            .max_by_key(|key| matched_log_id(&metrics, key))
            .ok_or_else(|| match to {
                Some(to) => {
                    QuorumError::Invalid(format!("controller {to} is not a reachable voter"))
                }
                None => QuorumError::Invalid("no other voter is reachable".into()),
            })
    }

    fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }

    fn check_leader(&self) -> Result<(), QuorumError> {
        let leader = self.metrics().current_leader;
        match leader {
            Some(leader) if leader == self.links.identity.key => Ok(()),
            leader => Err(QuorumError::NotLeader { leader: leader.map(|it| it.id) }),
        }
    }

    async fn fetch_node_key(&self, voter: &Voter) -> Result<NodeKey, QuorumError> {
        let deadline = tokio::time::Instant::now() + OPEN_TIMEOUT;
        let hello = loop {
            match self.links.hello(voter.id, &voter.endpoint).await {
                Err(status)
                    if is_group_not_open_error(&status)
                        && tokio::time::Instant::now() < deadline =>
                {
                    tokio::time::sleep(OPEN_RETRY_INTERVAL).await;
                }
                hello => break hello,
            }
        };
        let (key, reply) = hello.map_err(|status| {
            QuorumError::Unavailable(format!("{}: {}", voter.endpoint, status.message()))
        })?;
        // Reject a controller that has formed a quorum of its own: openraft would mistake its log
        // for a prefix of this quorum's log.
        if reply.members == [key] {
            return Err(QuorumError::Invalid(format!(
                "controller {key} has formed its own quorum; stop it, remove its directory, format it again and start it"
            )));
        }
        match voter.directory_id.filter(|it| *it != key.directory_id) {
            None => Ok(key),
            Some(given) => Err(QuorumError::Invalid(format!(
                "controller {} has directory {}, not {given}",
                key.id, key.directory_id
            ))),
        }
    }
}

async fn await_membership_change<T>(
    timeout: Duration,
    change: impl Future<Output = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
) -> Result<(), QuorumError> {
    let outcome = tokio::time::timeout(timeout, change).await;
    let error = match outcome {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(RaftError::APIError(error))) => error,
        Ok(Err(RaftError::Fatal(error))) => {
            return Err(QuorumError::Unavailable(error.to_string()));
        }
        Err(_) => return Err(QuorumError::Pending),
    };
    Err(match error {
        ClientWriteError::ForwardToLeader(forward) => {
            QuorumError::NotLeader { leader: forward.leader_id.map(|it| it.id) }
        }
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
            QuorumError::InProgress
        }
        ClientWriteError::ChangeMembershipError(error) => QuorumError::Invalid(error.to_string()),
        ClientWriteError::PreconditionFailed(_) => QuorumError::InProgress,
        error @ ClientWriteError::LogEntryDiscarded(_) => {
            QuorumError::Unavailable(error.to_string())
        }
    })
}

//! The state of each controller, from the controllers' own responses and from what brokers relay.

use std::collections::{BTreeMap, BTreeSet};

use grpc::DescribeQuorumReply;
use metadata::can_stop::VoterSync;

use crate::Reachability;
use crate::observation::{Observation, reachability_of};
use crate::server_id::{Role, ServerId};
use crate::status::{ActiveController, ControllerRole, ControllerStatus, QuorumStatus};
use crate::view::{ControllerView, QuorumView};

const RAFT: &str = "raft";

/// The state of the controller quorum, as determined by one health check.
#[derive(Debug)]
pub(crate) struct QuorumAssessment {
    /// The most authoritative of the controllers' DescribeQuorum responses.
    pub reply: Option<DescribeQuorumReply>,
    pub active: Option<ActiveController>,
    pub quorum: Option<QuorumStatus>,
    pub healing: Option<String>,
    pub all: Vec<ControllerStatus>,
    /// The IDs of the controllers that count towards the quorum's size, including voters whose disk
    /// was lost.
    pub seats: BTreeSet<i32>,
    /// Whether this machine is assumed to have network access to the controllers, so that an
    /// unresponsive one is down. False if only the brokers can reach them.
    pub are_reachable: bool,
    /// For each controller without a vote, the command that makes it a voter.
    pub missing_votes: BTreeMap<i32, String>,
}

/// The command to suggest for making a running controller a raft voter, if it is not one.
///
/// A voter is identified by its node ID and directory ID. `is_members_disk` checks that the
/// directory IDs match.
pub fn add_voter_command(
    id: i32,
    endpoint: &str,
    member: Option<&ControllerView>,
    is_members_disk: impl FnOnce(&ControllerView) -> bool,
) -> Option<String> {
    match member {
        Some(member) if !is_members_disk(member) => Some(format!("janus quorum replace {id}")),
        Some(member) if member.voter => None,
        _ => Some(format!("janus quorum add {id}@{endpoint}")),
    }
}

impl QuorumAssessment {
    pub(crate) fn of(seen: &Observation) -> Self {
        let direct = seen.direct_quorum_responses();
        let relayed = seen.relayed.view();
        let are_reachable = seen.local.is_some()
            || direct.view.is_some()
            || (seen.has_secret && seen.relayed.active().is_none());
        // Decide whether a DescribeQuorum response that a broker forwarded is current. It must name
        // an active controller. A response that reports a metadata store problem may be stale, so
        // it counts only if the controllers cannot be queried directly.
        let is_current = |view: &&QuorumView| {
            view.active.is_some() && (view.store_problem.is_none() || !are_reachable)
        };
        let own = direct.view.as_ref().map(QuorumView::of_reply);
        let view = match direct.confirmed_active_id() {
            Some(_) => own,
            None => relayed.filter(is_current).cloned().or_else(|| {
                own.or(relayed.cloned()).map(|view| QuorumView { active: None, ..view })
            }),
        };
        let members = view.iter().flat_map(|it| &it.controllers);
        let mut controllers = Self {
            active: view
                .as_ref()
                .and_then(|it| Some(ActiveController { id: it.active?, epoch: it.epoch })),
            quorum: view
                .as_ref()
                .map(|it| QuorumStatus { epoch: it.epoch, committed_offset: it.committed_offset }),
            reply: direct.view,
            healing: view.as_ref().and_then(|it| it.healing.clone()),
            all: Vec::new(),
            seats: members.filter(|(_, it)| it.voter).map(|(id, _)| *id).collect(),
            are_reachable,
            missing_votes: BTreeMap::new(),
        };
        for id in controllers.known_controller_ids(seen, view.as_ref()) {
            let (status, vote) = controllers.status_and_add_voter_command(seen, view.as_ref(), id);
            controllers.all.push(status);
            controllers.missing_votes.extend(vote.map(|command| (id, command)));
        }
        controllers
    }

    fn is_raft(&self) -> Option<bool> {
        self.reply.as_ref().map(|it| it.mode == RAFT)
    }

    fn known_controller_ids(&self, seen: &Observation, view: Option<&QuorumView>) -> BTreeSet<i32> {
        let mut ids: BTreeSet<i32> =
            seen.local_servers(Role::Controller).map(|(id, _)| id).collect();
        ids.extend(view.iter().flat_map(|it| it.controllers.keys()));
        ids.extend(seen.controllers.values().flatten().map(|it| it.answered_by));
        // Add the registered controllers, because in ZooKeeper mode the quorum lists only those
        // with a live session.
        if self.is_raft() == Some(false) {
            ids.extend(seen.view.iter().flat_map(|it| it.controllers.keys()));
        }
        ids
    }

    fn status_and_add_voter_command(
        &self,
        seen: &Observation,
        view: Option<&QuorumView>,
        id: i32,
    ) -> (ControllerStatus, Option<String>) {
        let local = seen.local_server(ServerId::controller(id));
        let member = view.and_then(|it| it.controllers.get(&id));
        let own = seen.reply_of(id);
        let registered = seen.view.as_ref().and_then(|it| it.controllers.get(&id));
        let running = local.filter(|it| it.pid.is_some()).map(|it| &it.endpoint);
        let endpoints = [
            running,
            member.map(|it| &it.endpoint),
            own.map(|it| it.0),
            local.map(|it| &it.endpoint),
            registered,
        ];
        let endpoint = endpoints.into_iter().flatten().next().cloned().unwrap_or_default();
        let contact = match reachability_of(&seen.controllers, &endpoint) {
            _ if own.is_some() => Reachability::Responding,
            _ if !self.are_reachable => Reachability::Unknown,
            // Treat the controller as down, because the response from its address came from a
            // different controller.
            Reachability::Responding => Reachability::Refused,
            _ if local.is_some_and(|it| it.pid.is_none()) => Reachability::Refused,
            contact => contact,
        };
        let in_contact = match member {
            _ if self.active.is_none() => None,
            Some(member) => Some(member.sync != VoterSync::Silent),
            None => (self.is_raft() == Some(false)).then_some(false),
        };
        let vote = own.filter(|_| self.is_raft() == Some(true)).and_then(|(_, own)| {
            let directory =
                local.filter(|it| it.pid.is_some()).and_then(|it| it.directory_id.as_ref());
            add_voter_command(id, &endpoint, member, |member| match directory {
                Some(directory) => member.directory_id.as_ref() == Some(directory),
                None => in_contact == Some(true) || lists_itself_as_member(own, member),
            })
        });
        let role = match contact {
            _ if self.active.is_some_and(|it| it.id == id) => ControllerRole::Active,
            Reachability::Refused | Reachability::Silent => ControllerRole::Down,
            Reachability::Unknown if in_contact == Some(false) => ControllerRole::Down,
            _ if vote.is_some() || member.is_some_and(|it| !it.voter) => ControllerRole::Observer,
            _ => ControllerRole::Standby,
        };
        let status = ControllerStatus {
            id,
            role,
            contact,
            member: member.is_some(),
            voter: view.map(|_| {
                self.is_raft() == Some(false)
                    || (vote.is_none() && member.is_some_and(|it| it.voter))
            }),
            in_contact,
            in_sync: in_contact
                .map(|it| it && member.is_some_and(|it| it.sync == VoterSync::InSync)),
            directory_id: member.and_then(|it| it.directory_id.clone()),
            log_end_offset: member.and_then(|it| it.log_end_offset),
            last_fetch_timestamp_ms: member.and_then(|it| it.last_fetch_timestamp_ms),
            last_caught_up_timestamp_ms: member.and_then(|it| it.last_caught_up_timestamp_ms),
            incarnation: seen.view.as_ref().and_then(|it| it.incarnations.get(&id).copied()),
            endpoint,
            pid: local.and_then(|it| it.pid),
            metrics: local.and_then(|it| it.metrics.clone()),
            conditions: own
                .iter()
                .flat_map(|it| &it.1.conditions)
                .cloned()
                .map(Into::into)
                .collect(),
        };
        (status, vote)
    }
}

/// Whether a controller's own DescribeQuorum response lists it with the same directory ID as the
/// quorum does. False after its disk was replaced, because the leader does not replicate the voter
/// set to the new disk.
fn lists_itself_as_member(own: &DescribeQuorumReply, member: &ControllerView) -> bool {
    let itself = own.members.iter().find(|it| it.id == own.answered_by);
    own.mode != RAFT || itself.map(|it| &it.directory_id) == member.directory_id.as_ref()
}

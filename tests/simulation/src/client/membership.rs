//! A group member that sends heartbeats. The group must not evict it while it does.

use std::time::Duration;

use bytes::Bytes;
use kafka::messages::join_group::JoinGroupRequestProtocol;
use kafka::messages::sync_group::SyncGroupRequestAssignment;
use kafka::messages::{HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest};
use kafka::{ErrorCode, Str};
use tokio::time::sleep;

use super::wire::{RequestError, check_error_code};
use super::{Client, PAUSE};
use crate::judge::now;
use crate::kernel::{MILLISECOND, Time};

/// The minimum session timeout that brokers allow.
const SESSION_MS: u64 = 6_000;
/// The JoinGroup request timeout. As in real clients, it exceeds the rebalance timeout.
const JOIN_TIMEOUT: Duration = Duration::from_millis(SESSION_MS + 1_000);
const HEARTBEAT: Duration = Duration::from_millis(500);

/// A member's identity and heartbeat state.
struct Membership {
    id: Str,
    generation: i32,
    /// The send time of the last heartbeat that the coordinator accepted.
    seen: Option<Time>,
}

impl Client {
    /// Joins `group`, sends heartbeats for `stay_ms`, and leaves.
    pub(super) async fn join_heartbeat_and_leave(&mut self, group: &str, stay_ms: u64) {
        let until = now() + stay_ms * MILLISECOND;
        let since = now();
        let mut membership = Membership { id: Str::new(), generation: -1, seen: None };
        let mut joined = false;
        while now() < until {
            let sent = now();
            let outcome = match joined {
                true => self.heartbeat(group, &membership).await,
                false => {
                    // Use a longer timeout: an abandoned JoinGroup leaves a member behind, which
                    // delays the next rebalance.
                    let timeout = self.wire.timeout.replace(JOIN_TIMEOUT);
                    let entered = self.join_and_sync(group, &mut membership).await;
                    self.wire.timeout = timeout;
                    entered
                }
            };
            let failure = match outcome {
                Ok(()) if joined => {
                    membership.seen = Some(sent);
                    sleep(HEARTBEAT).await;
                    continue;
                }
                Ok(()) => {
                    self.log_event(format!("is a member of group {group}"));
                    joined = true;
                    continue;
                }
                Err(failure) => failure,
            };
            match failure.code() {
                Some(ErrorCode::UnknownMemberId) => {
                    self.check_eviction(group, &membership);
                    membership = Membership { id: Str::new(), generation: -1, seen: None };
                    joined = false;
                }
                Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration) => {
                    joined = false
                }
                _ => {
                    self.wire.forget_coordinator(group);
                    let waits_since = membership.seen.unwrap_or(since);
                    if self.report_if_retries_overdue(
                        waits_since,
                        &format!("be a member of group {group}"),
                        group,
                        &failure,
                    ) {
                        return;
                    }
                }
            }
            sleep(PAUSE).await;
        }
        if let Ok(coordinator) = self.wire.coordinator(group).await {
            let request = LeaveGroupRequest {
                group_id: group.into(),
                member_id: membership.id,
                ..Default::default()
            };
            // Ignore a failed LeaveGroup: the member is then removed when its session expires.
            self.wire.call(coordinator, &request, 2).await.ok();
        }
        self.log_event(format!("has left group {group}"));
    }

    /// Reports a violation if the member was evicted within a session timeout of its last
    /// heartbeat.
    fn check_eviction(&self, group: &str, membership: &Membership) {
        // Skip the eviction check after data loss, because the coordinator may have loaded an
        // outdated or recreated `__consumer_offsets` topic that lacks this member.
        if self.evidence.borrow().is_recovering_from_loss() {
            return;
        }
        let silent = membership.seen.map(|seen| now().saturating_sub(seen));
        if let Some(silent) = silent.filter(|silent| *silent < SESSION_MS * MILLISECOND) {
            let what = format!(
                "group {group} has evicted client {} after {} ms without a heartbeat, and its session lasts {SESSION_MS} ms",
                self.number,
                silent / MILLISECOND
            );
            self.evidence.borrow_mut().report_violation("evicted", group, what);
        }
    }

    async fn join_and_sync(
        &mut self,
        group: &str,
        membership: &mut Membership,
    ) -> Result<(), RequestError> {
        let coordinator = self.wire.coordinator(group).await?;
        let protocol =
            JoinGroupRequestProtocol { name: "range".into(), metadata: Bytes::from_static(b"-") };
        let request = JoinGroupRequest {
            group_id: group.into(),
            session_timeout_ms: SESSION_MS as i32,
            // Allow a full session timeout for a rebalance, because rejoining can take longer than
            // a heartbeat.
            rebalance_timeout_ms: SESSION_MS as i32,
            member_id: membership.id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        let joined = self.wire.call(coordinator, &request, 3).await?;
        check_error_code(joined.error_code)?;
        (membership.id, membership.generation) = (joined.member_id.clone(), joined.generation_id);
        // Build a dummy assignment for each member. The member list is empty unless this client is
        // the group leader.
        let assignments = joined.members.iter().map(|member| SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: Bytes::from_static(b"-"),
        });
        let request = SyncGroupRequest {
            group_id: group.into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            assignments: assignments.collect(),
            ..Default::default()
        };
        check_error_code(self.wire.call(coordinator, &request, 2).await?.error_code)
    }

    async fn heartbeat(
        &mut self,
        group: &str,
        membership: &Membership,
    ) -> Result<(), RequestError> {
        let coordinator = self.wire.coordinator(group).await?;
        let request = HeartbeatRequest {
            group_id: group.into(),
            generation_id: membership.generation,
            member_id: membership.id.clone(),
            ..Default::default()
        };
        check_error_code(self.wire.call(coordinator, &request, 2).await?.error_code)
    }
}

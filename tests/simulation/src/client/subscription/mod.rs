//! A simulated consumer group member, using the classic, the consumer or the streams protocol.
//!
//! A member stays in the group beyond its configured time (`stay_ms`) until every partition has an
//! owner, which verifies that the rebalance completes.

mod classic;
mod consumer;
mod streams;

use std::collections::BTreeSet;
use std::time::Duration;

use kafka::messages::create_partitions::CreatePartitionsTopic;
use kafka::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka::messages::{CreatePartitionsRequest, OffsetCommitRequest};
use kafka::{ErrorCode, Str};
use tokio::time::sleep;

use super::Client;
use super::wire::{RequestError, SERVER_TIMEOUT_MS, check_error_code, first_entry};
use crate::history::{GroupMemberSpec, MemberKind};
use crate::judge::{LogId, now};
use crate::kernel::{MILLISECOND, Time};

const SESSION: Time = GroupMemberSpec::SESSION_MS * MILLISECOND;

struct Subscriber<'a> {
    client: &'a mut Client,
    config: &'a GroupMemberSpec,
    id: Str,
    /// The member epoch or generation, or 0 if the member has to join.
    epoch: i32,
    owned: BTreeSet<LogId>,
    /// The partitions of a stream thread's standby tasks.
    standbys: BTreeSet<LogId>,
    /// The earliest time at which the coordinator may evict this member.
    session_end: Time,
    /// Whether the next heartbeat may omit the fields that have not changed.
    is_in_sync: bool,
    /// The topic's partitions at this member's last JoinGroup (classic protocol).
    known_partitions: Vec<LogId>,
}

impl Client {
    pub(super) async fn run_group_member(&mut self, config: &GroupMemberSpec) {
        let is_classic = config.kind == MemberKind::Classic;
        let id = if is_classic {
            Str::new()
        } else {
            format!("member-{}-{}", self.number, now()).into()
        };
        let mut member = Subscriber {
            client: self,
            config,
            id,
            epoch: 0,
            owned: BTreeSet::new(),
            standbys: BTreeSet::new(),
            session_end: 0,
            is_in_sync: false,
            known_partitions: Vec::new(),
        };
        member.run_heartbeat_loop().await;
        member.leave().await;
    }

    pub(super) async fn add_partitions(&mut self, topic: &str, count: i32) {
        let topics = vec![CreatePartitionsTopic { name: topic.into(), count, assignments: None }];
        let request =
            CreatePartitionsRequest { topics, timeout_ms: SERVER_TIMEOUT_MS, validate_only: false };
        let attempt = async |it: &mut Self| match check_error_code(
            first_entry(it.wire.call_any_broker(&request, 3).await?.results)?.error_code,
        ) {
            // Treat this as success: an earlier attempt has already added the partitions.
            Err(RequestError::Refused(ErrorCode::InvalidPartitions)) => Ok(()),
            result => result,
        };
        if self.with_retries(&format!("add partitions to {topic}"), topic, attempt).await.is_some()
        {
            self.log_event(format!("topic {topic} has {count} partitions"));
        }
    }
}

impl Subscriber<'_> {
    async fn run_heartbeat_loop(&mut self) {
        let GroupMemberSpec { group, kind, stay_ms, .. } = self.config;
        let until = now() + stay_ms * MILLISECOND;
        self.client.evidence.borrow_mut().ownership_entry(group).changed = now();
        loop {
            let result = match kind {
                MemberKind::Classic => self.classic_heartbeat().await,
                _ => self.consumer_heartbeat().await,
            };
            if let Err(failure) = &result {
                self.handle_failure(failure);
            }
            let (unowned, is_overdue) = {
                let mut evidence = self.client.evidence.borrow_mut();
                let ownership = evidence.ownership_entry(group);
                let unowned =
                    self.topic_partitions().into_iter().find(|it| ownership.owner(*it).is_none());
                let since = ownership.changed.max(until);
                (unowned, evidence.is_overdue_with_grace(since, SESSION))
            };
            let problem = match (result, unowned) {
                (Err(failure), _) => Some(failure.to_string()),
                (Ok(()), unowned) => unowned.map(|it| format!("partition {} has no owner", it.1)),
            };
            match problem {
                None if now() >= until => return,
                Some(problem) if is_overdue => {
                    return self
                        .report_violation("unsettled", format!("does not settle: {problem}"));
                }
                _ => sleep(Duration::from_millis(GroupMemberSpec::HEARTBEAT_MS)).await,
            }
        }
    }

    fn handle_failure(&mut self, failure: &RequestError) {
        self.log_event(failure.to_string());
        match failure.code() {
            Some(ErrorCode::UnknownMemberId) => {
                if now() < self.session_end
                    && !self.client.evidence.borrow().is_recovering_from_loss()
                {
                    self.report_violation(
                        "evicted",
                        format!("evicted client {} within its session", self.client.number),
                    );
                }
                if self.config.kind == MemberKind::Classic {
                    self.id = Str::new();
                }
                self.reset_membership();
            }
            Some(
                ErrorCode::FencedMemberEpoch
                | ErrorCode::FencedInstanceId
                | ErrorCode::GroupIdNotFound
                | ErrorCode::IllegalGeneration
                | ErrorCode::RebalanceInProgress,
            ) => self.reset_membership(),
            _ => {}
        }
    }

    async fn leave(&mut self) {
        let epoch = self.epoch;
        self.reset_membership();
        self.client.evidence.borrow_mut().ownership_entry(&self.config.group).changed = now();
        let result = match self.config.kind {
            MemberKind::Classic => self.classic_leave().await,
            _ => self.consumer_leave().await,
        };
        self.log_event("left".into());
        if result.is_ok() && epoch > 0 && !self.config.kind.is_static() {
            self.check_fenced_commit(0, epoch).await;
        }
    }

    /// Sends an offset commit with a fenced `epoch`, and checks that the group rejects it.
    async fn check_fenced_commit(&mut self, partition_index: i32, epoch: i32) {
        let GroupMemberSpec { group, topic, .. } = self.config;
        let partitions =
            vec![OffsetCommitRequestPartition { partition_index, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: group.as_str().into(),
            generation_id_or_member_epoch: epoch,
            member_id: self.id.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: topic.as_str().into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.client.wire.call_coordinator(group, &request, 9, |response| {
            response
                .topics
                .iter()
                .flat_map(|it| &it.partitions)
                .next()
                .map_or(-1, |it| it.error_code)
        });
        if response.await.is_ok() && !self.client.evidence.borrow().is_recovering_from_loss() {
            let client = self.client.number;
            self.report_violation(
                "fenced_commit",
                format!("accepted an offset of client {client} with the fenced epoch {epoch}"),
            );
        }
    }

    /// Records that this member owns `partitions`, and restarts its session timeout from `sent`,
    /// the send time of its last request.
    fn record_ownership(&mut self, partitions: BTreeSet<LogId>, sent: Time) {
        if partitions != self.owned {
            let indexes: Vec<i32> = partitions.iter().map(|it| it.1).collect();
            self.log_event(format!("owns {indexes:?} in epoch {}", self.epoch));
        }
        (self.owned, self.session_end) = (partitions.clone(), sent + SESSION);
        self.client.evidence.borrow_mut().record_ownership(
            &self.config.group,
            self.client.number,
            partitions,
            self.session_end,
        );
        if self.config.kind.is_stream_thread() {
            self.record_open_stores();
        }
    }

    /// Revokes all partitions before rejoining.
    fn reset_membership(&mut self) {
        self.standbys.clear();
        self.record_ownership(BTreeSet::new(), 0);
        (self.epoch, self.session_end) = (0, 0);
    }

    fn topic_partitions(&self) -> Vec<LogId> {
        self.client.metadata.with_image(|image| {
            let topic = image.topics.get(&*self.config.topic).into_iter();
            topic.flat_map(|topic| (0..topic.partitions).map(|index| (topic.id, index))).collect()
        })
    }

    fn log_event(&self, what: String) {
        self.client
            .log_event(format!("group {} ({:?}): {what}", self.config.group, self.config.kind));
    }

    fn report_violation(&self, kind: &'static str, what: String) {
        let group = format!("group {}", self.config.group);
        self.client.evidence.borrow_mut().report_violation(kind, &group, format!("{group} {what}"));
    }
}

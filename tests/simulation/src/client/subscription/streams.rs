//! The streams protocol of KIP-1071. The topology has one subtopology, so a task stands for a partition.

use std::collections::BTreeSet;

use kafka::Str;
use kafka::messages::streams_group_heartbeat::{
    ResponseTaskIds, Subtopology, TaskIds, TopicInfo, Topology,
};
use kafka::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::Subscriber;
use crate::client::wire::RequestError;
use crate::history::{GroupMemberSpec, MemberKind};
use crate::judge::{LogId, now};

const SUBTOPOLOGY: &str = "0";
const PROCESSES: u32 = 2;

impl Subscriber<'_> {
    pub(super) async fn exchange_streams_heartbeat(&mut self) -> Result<(), RequestError> {
        let request = match std::mem::take(&mut self.is_in_sync) && self.epoch > 0 {
            true => self.minimal_streams_request(self.epoch),
            false => self.full_streams_request(),
        };
        let sent = now();
        let response = self.send_streams_heartbeat(request).await?;
        let topic_id = self.topic_partitions().first().map(|it| it.0).unwrap_or_default();
        let assigned = |tasks: &Option<Vec<ResponseTaskIds>>, before: &BTreeSet<LogId>| match tasks
        {
            Some(tasks) => {
                tasks.iter().flat_map(|it| &it.partitions).map(|it| (topic_id, *it)).collect()
            }
            None => before.clone(),
        };
        let active = assigned(&response.active_tasks, &self.owned);
        let standbys = assigned(&response.standby_tasks, &self.standbys);
        self.is_in_sync = active == self.owned && standbys == self.standbys;
        (self.epoch, self.standbys) = (response.member_epoch, standbys);
        self.record_ownership(active, sent);
        Ok(())
    }

    pub(super) async fn streams_leave(&mut self, epoch: i32) -> Result<(), RequestError> {
        self.send_streams_heartbeat(self.minimal_streams_request(epoch)).await.map(drop)
    }

    /// Only one thread of a process can open a task's store, and only in one role.
    pub(super) fn record_open_stores(&self) {
        if !self.owned.is_disjoint(&self.standbys) {
            self.report_violation(
                "owners",
                "made a task both active and standby on one member".into(),
            );
        }
        let process = format!("{} in {}", self.config.group, self.process_id());
        let mut evidence = self.client.evidence.borrow_mut();
        if !self.standbys.is_empty() {
            evidence.reached.add("standby-task");
        }
        evidence.record_ownership(
            &process,
            self.client.number,
            &self.owned | &self.standbys,
            self.session_end,
        );
    }

    fn process_id(&self) -> Str {
        format!("process-{}", self.client.number % PROCESSES).into()
    }

    fn minimal_streams_request(&self, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
        let is_static = self.config.kind.is_static();
        StreamsGroupHeartbeatRequest {
            group_id: self.config.group.as_str().into(),
            member_id: self.id.clone(),
            member_epoch,
            instance_id: is_static.then(|| format!("instance-{}", self.client.number).into()),
            ..Default::default()
        }
    }

    fn full_streams_request(&self) -> StreamsGroupHeartbeatRequest {
        let tasks = |partitions: &BTreeSet<LogId>| {
            let partitions = partitions.iter().map(|it| it.1).collect();
            Some(vec![TaskIds { subtopology_id: SUBTOPOLOGY.into(), partitions }])
        };
        StreamsGroupHeartbeatRequest {
            rebalance_timeout_ms: GroupMemberSpec::SESSION_MS as i32,
            topology: (self.epoch == 0).then(|| self.topology()),
            process_id: Some(self.process_id()),
            active_tasks: tasks(&self.owned),
            standby_tasks: tasks(&self.standbys),
            warmup_tasks: Some(Vec::new()),
            ..self.minimal_streams_request(self.epoch)
        }
    }

    fn topology(&self) -> Topology {
        let GroupMemberSpec { group, topic, kind, .. } = self.config;
        let name = format!("{group}-store-changelog").into();
        let changelog = TopicInfo { name, replication_factor: 3, ..Default::default() };
        let subtopology = Subtopology {
            subtopology_id: SUBTOPOLOGY.into(),
            source_topics: vec![topic.as_str().into()],
            state_changelog_topics: Vec::from_iter(
                (*kind != MemberKind::Stateless).then_some(changelog),
            ),
            ..Default::default()
        };
        Topology { epoch: 0, subtopologies: vec![subtopology] }
    }

    async fn send_streams_heartbeat(
        &mut self,
        request: StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsGroupHeartbeatResponse, RequestError> {
        self.client.wire.call_coordinator(&self.config.group, &request, 1, |it| it.error_code).await
    }
}

//! What the plan needs to know about the running cluster.

use std::collections::BTreeMap;

use health::{BrokerState, ControllerRole, Mode, ServerId, Status};

#[derive(Clone, Debug)]
pub struct ClusterState {
    pub mode: Mode,
    /// The target of a mode switch that is in progress.
    pub switching_to: Option<Mode>,
    pub(super) zookeeper_connect: Option<String>,
    pub(super) active_controller: i32,
    /// The finalized `janus.version`.
    pub level: i16,
    /// The registered brokers and controllers.
    pub(super) members: BTreeMap<ServerId, Member>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Member {
    /// Whether it has a process, even one that does not serve.
    pub is_running: bool,
    pub is_up: bool,
    /// Whether it is a controller that runs, or could run, without a vote.
    pub lacks_vote: bool,
    pub has_pending_restart: bool,
}

impl ClusterState {
    /// `None` unless an active controller has described the cluster.
    pub fn of(status: &Status) -> Option<Self> {
        let mut members = BTreeMap::new();
        let pending = conditions::kinds::RESTART_PENDING.name;
        for it in &status.brokers {
            let id = ServerId::broker(it.id);
            let member = Member {
                is_running: !matches!(it.state, BrokerState::Down | BrokerState::Fenced),
                is_up: status.is_up(id),
                lacks_vote: false,
                has_pending_restart: it.conditions.iter().any(|it| it.name == pending),
            };
            members.insert(id, member);
        }
        for it in &status.controllers {
            let id = ServerId::controller(it.id);
            let member = Member {
                is_running: it.role != ControllerRole::Down,
                is_up: status.is_up(id),
                lacks_vote: it.role == ControllerRole::Observer || it.voter == Some(false),
                has_pending_restart: it.conditions.iter().any(|it| it.name == pending),
            };
            members.insert(id, member);
        }
        Some(Self {
            mode: if status.mode.as_ref()? == "raft" { Mode::Raft } else { Mode::ZooKeeper },
            switching_to: None,
            zookeeper_connect: status.zookeeper.as_ref().map(|it| it.connect.clone()),
            active_controller: status.controller?.id,
            level: *status.features.as_ref()?.finalized.get("janus.version")?,
            members,
        })
    }
}

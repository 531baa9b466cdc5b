//! The session timers and rebalance timers of a modern group's members.

use coordinator_state::ClusterMetadataView;

use super::ModernGroup;
use crate::Name;
use crate::config::Config;
use crate::context::Context;
use crate::timers::Timer;

/// What the timers of a member depend on.
struct Timing {
    /// The session timeout that a member of the classic protocol has asked for.
    classic_session_timeout_ms: Option<i32>,
    rebalance_timeout_ms: i32,
    is_revoking: bool,
}

impl ModernGroup {
    fn member_ids(&self) -> impl Iterator<Item = &Name> {
        let streams = self.streams.iter().flat_map(|it| it.state().members.keys());
        self.state.members.keys().chain(streams)
    }

    fn timing(&self, id: &Name) -> Option<Timing> {
        if let Some(state) = self.streams.as_ref().map(|it| it.state()) {
            return Some(Timing {
                classic_session_timeout_ms: None,
                rebalance_timeout_ms: state.members.get(id)?.rebalance_timeout_ms,
                is_revoking: state.current_assignment(id).is_revoking(),
            });
        }
        let member = self.state.members.get(id)?;
        Some(Timing {
            classic_session_timeout_ms: member.classic.as_ref().map(|it| it.session_timeout_ms),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            is_revoking: self.state.current_assignment(id).is_revoking(),
        })
    }

    pub(super) fn configured_heartbeat_interval_ms(
        &self,
        config: &Config,
        cluster: &dyn ClusterMetadataView,
    ) -> i32 {
        let own = cluster.group_config(&self.id, self.group_type.keys().heartbeat_interval);
        config.of_type(self.group_type).heartbeat_interval_ms.clamped_override_or_default(own)
    }

    /// Starts the timers that are missing after a load, an upgrade or a failed write.
    pub(crate) fn restore_timers(&self, context: &mut Context, cluster: &dyn ClusterMetadataView) {
        for id in self.member_ids() {
            if !context.timers.is_armed(&self.session_timer(id)) {
                self.renew_session(context, cluster, id);
            }
            self.update_revocation_timer(context, id);
        }
    }

    pub(crate) fn renew_session(
        &self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        id: &Name,
    ) {
        let Some(timing) = self.timing(id) else { return };
        let timeout_ms = timing.classic_session_timeout_ms.unwrap_or_else(|| {
            let own = cluster.group_config(&self.id, self.group_type.keys().session_timeout);
            context
                .config
                .of_type(self.group_type)
                .session_timeout_ms
                .clamped_override_or_default(own)
        });
        context.schedule(self.session_timer(id), timeout_ms.into());
    }

    /// Starts a member's rebalance timer if it has something to revoke, and cancels it otherwise.
    /// Does nothing for a member of the classic protocol.
    pub(super) fn update_revocation_timer(&self, context: &mut Context, id: &Name) {
        match self.timing(id).filter(|it| it.classic_session_timeout_ms.is_none()) {
            Some(timing) if timing.is_revoking => self.start_rebalance_timer(context, id),
            Some(_) => context.timers.cancel(&self.rebalance_timer(id)),
            None => {}
        }
    }

    /// Starts the member's rebalance timer. A running timer is not extended.
    pub(super) fn start_rebalance_timer(&self, context: &mut Context, id: &Name) {
        let timer = self.rebalance_timer(id);
        if let Some(timing) = self.timing(id).filter(|_| !context.timers.is_armed(&timer)) {
            context.schedule(timer, timing.rebalance_timeout_ms.into());
        }
    }

    pub(crate) fn cancel_timers(&self, context: &mut Context) {
        for id in self.member_ids() {
            self.cancel_member_timers(context, id);
        }
    }

    pub(super) fn cancel_member_timers(&self, context: &mut Context, id: &Name) {
        context.timers.cancel(&self.session_timer(id));
        context.timers.cancel(&self.rebalance_timer(id));
    }

    fn session_timer(&self, id: &Name) -> Timer {
        Timer::Session { group_id: self.id.clone(), member_id: id.clone() }
    }

    pub(super) fn rebalance_timer(&self, id: &Name) -> Timer {
        Timer::Rebalance { group_id: self.id.clone(), member_id: id.clone() }
    }
}

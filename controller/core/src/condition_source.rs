//! Derives the controller's conditions from its current state.

use std::sync::Arc;

use conditions::{Condition, ConditionList, kinds};
use metadata::can_stop::VoterSync;
use metadata::migration::MigrationRequired;
use metadata::{ClusterImage, ConfigResource, ControllerSettings};
use telemetry::ConditionMonitor;
use tokio::time::{Instant, sleep};

use crate::healing::HealingState;
use crate::identity::StoreConsistencyGuard;
use crate::quorum::{CoordinationBackend, voter_sync};
use crate::rejected_brokers::RejectedBrokers;
use crate::switch::StoreMultiplexer;
use crate::watch::MetadataPublisher;

pub(crate) struct ControllerConditions {
    pub(crate) monitor: ConditionMonitor,
    pub(crate) defaults: ControllerSettings,
    pub(crate) publication: Arc<MetadataPublisher>,
    pub(crate) multiplexer: StoreMultiplexer,
    pub(crate) store_guard: Arc<StoreConsistencyGuard>,
    pub(crate) rejected_brokers: Arc<RejectedBrokers>,
    pub(crate) healing: Arc<HealingState>,
}

impl ControllerConditions {
    /// Checks the conditions periodically, so that they are logged even if no tool asks.
    pub(crate) async fn check_periodically(self: Arc<Self>) {
        loop {
            sleep(util::clock::until_tick(ConditionMonitor::INTERVAL)).await;
            self.check();
        }
    }

    pub(crate) fn check(&self) -> Vec<Condition> {
        self.monitor.check(|list| {
            if let Some(conflict) = self.store_guard.conflict() {
                list.add(kinds::METADATA_STORE_REJECTED, conflict);
            }
            let quorum = self.multiplexer.state();
            for (id, round_trip) in &quorum.too_distant {
                let round_trip_ms = round_trip.as_millis();
                list.add(
                    kinds::VOTER_TOO_DISTANT,
                    format_args!("{round_trip_ms} ms to controller {id}"),
                );
            }
            // Only the active controller has the metadata and receives registrations.
            let Some(current) = self.publication.current() else { return };
            if current.image.needs_migration() {
                let level = current.image.janus_version();
                return list.add(kinds::MIGRATION_REQUIRED, MigrationRequired(level));
            }
            for (id, sync) in voter_sync(&quorum.members) {
                let problem = match sync {
                    VoterSync::InSync => continue,
                    VoterSync::Lagging => "lacks committed entries",
                    VoterSync::Silent => "does not respond",
                };
                list.add(kinds::VOTER_OUT_OF_SYNC, format_args!("controller {id} {problem}"));
            }
            for it in self.rejected_brokers.confirmed_rejections(Instant::now()) {
                list.add(
                    kinds::REGISTRATION_REJECTED,
                    format_args!("broker {} at {}: {}", it.id, it.endpoint, it.reason),
                );
            }
            self.list_overridden_min_isr(&current.image, list);
            for (acl, reason) in current.image.acls.inactive() {
                list.add(kinds::INACTIVE_ACL, format_args!("{acl}: {reason}"));
            }
            self.healing.list_conditions(&current.image, list);
        })
    }

    /// A user's dynamic `min.insync.replicas`, or a higher one in another file, overrides this controller's.
    fn list_overridden_min_isr(&self, image: &ClusterImage, list: &mut ConditionList) {
        let Some(own) = self.defaults.min_insync_replicas else { return };
        let config = image.configs.get(&ConfigResource::BrokerDefault);
        let in_force = config.and_then(|it| it.get("min.insync.replicas"));
        if let Some(in_force) = in_force.filter(|it| own > 1 && it.parse() != Ok(own)) {
            list.add(
                kinds::SETTING_OVERRIDDEN,
                format_args!(
                    "min.insync.replicas={own} has no effect: the dynamic \
                     min.insync.replicas={in_force} is in force; change it with `janus config set \
                     broker default min.insync.replicas={own}`"
                ),
            );
        }
    }
}

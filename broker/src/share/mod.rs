//! Share groups on this broker: the I/O around the state machines in `share_state`.
//!
//! ```text
//!  ShareFetch, ShareAcknowledge --> session --> leader --> reading --> the partition's log
//!                                                 | persister --> dead_letters
//!                                                 v
//!  group coordinator ------------------------> state_client --(channel)--> coordinator
//! ```
//!
//! `leader` is one group's state in a partition that this broker leads, and `persister` is the task
//! that loads and writes it. `sessions` holds the share sessions between their requests.

mod coordinator;
mod dead_letters;
mod lag;
mod leader;
mod persister;
mod reading;
mod reminders;
mod services;
mod session;
mod sessions;
mod state_client;

use std::collections::BTreeMap;
use std::sync::Arc;

use conditions::{ConditionList, kinds};
use config::{Settings, setting};
use kafka::{ErrorCode, PartitionId};
use metadata::features::SHARE_VERSION;
use metadata::{ClusterImage, SHARE_GROUP_STATE_TOPIC};
use share_state::DeliveryLimits;

pub use self::coordinator::ShareCoordinator;
pub use self::dead_letters::DeadLetterTopicError;
use self::services::Services;
pub use self::services::{Counters, Dependencies, ShareError};
pub use self::session::{FetchLimits, PartitionOutcome};
pub use self::sessions::{ConnectionSessions, SessionKey, SessionLease, ShareSessions};
pub use self::state_client::StateClient;
use crate::internal_topics;

#[derive(Debug, thiserror::Error)]
#[error("share groups require {SHARE_VERSION} 1: run `janus features finalize`")]
pub struct ShareGroupsDisabled;

pub fn check_enabled(image: &ClusterImage) -> Result<(), ShareGroupsDisabled> {
    internal_topics::is_enabled(image, SHARE_GROUP_STATE_TOPIC)
        .then_some(())
        .ok_or(ShareGroupsDisabled)
}

pub struct ShareDelivery {
    services: Arc<Services>,
    pub sessions: Arc<ShareSessions>,
    partitions: Arc<persister::LedPartitions>,
}

impl ShareDelivery {
    pub fn new(dependencies: Dependencies) -> Self {
        let settings: &Settings = &dependencies.settings;
        let sessions_max = settings.get(setting!("group.share.max.share.sessions")) as usize;
        let services = Arc::new(Services::new(dependencies));
        let partitions = Arc::new(persister::LedPartitions::new(services.clone()));
        let sessions = Arc::new(ShareSessions::new(sessions_max, partitions.clone()));
        Self { services, sessions, partitions }
    }

    pub fn coordinator(&self) -> &ShareCoordinator {
        &self.services.state.coordinator
    }

    pub fn state_client(&self) -> &StateClient {
        &self.services.state
    }

    pub fn limits(&self) -> &DeliveryLimits {
        &self.services.limits
    }

    /// An empty name turns dead letters off.
    pub fn check_dead_letter_topic(&self, name: &str) -> Result<(), DeadLetterTopicError> {
        match name.trim() {
            "" => Ok(()),
            name => dead_letters::check_topic_name(&self.services, name),
        }
    }

    /// Clients show their own text for this error, so the broker logs it too.
    pub fn log_rejected_member(&self) {
        self.services
            .log
            .warn(format_args!("a share consumer was rejected: {ShareGroupsDisabled}"));
    }

    pub fn counters(&self) -> &Counters {
        &self.services.counters
    }

    pub async fn high_watermarks(
        &self,
        partitions: Vec<PartitionId>,
    ) -> BTreeMap<PartitionId, Result<i64, ErrorCode>> {
        lag::high_watermarks(&self.services, partitions).await
    }

    /// Has leaders load the share partitions that need them even without a consumer.
    pub fn remind_leaders(&self) -> impl Future<Output = ()> + use<> {
        let services = self.services.clone();
        async move { reminders::run(&services).await }
    }

    /// The number of share partitions that this broker has loaded or is loading.
    pub fn partition_count(&self) -> usize {
        self.partitions.all().len()
    }

    pub fn list_conditions(&self, list: &mut ConditionList) {
        if let Some(cause) = self.services.state.stall.lasting_cause() {
            list.add(kinds::SHARE_STATE_UNAVAILABLE, format_args!("{cause}"));
        }
        for partition in self.partitions.all() {
            for (kind, stall) in [
                (kinds::SHARE_STATE_UNAVAILABLE, &partition.state_stall),
                (kinds::DEAD_LETTERS_BLOCKED, &partition.letters_stall),
            ] {
                if let Some(cause) = stall.lasting_cause() {
                    list.add(kind, format_args!("{partition}: {cause}"));
                }
            }
        }
    }
}

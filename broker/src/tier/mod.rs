//! The tasks of tiered storage. The crate `tier_state` has the formats and the decisions, `tier_store`
//! the transfers, and `replica/partition/tiering.rs` the rules of a replica.
//!
//! ```text
//!  ownership ---> keeps the token in the bucket, and this broker's lease
//!  scheduler ---> updating: uploads, retention, commits     (the leader, once per task interval)
//!            '--> verifying: ends the doubt about a record  (the leader, at once)
//!  purging -----> deletes the keys of deleted tiers         (the active broker with the lowest id)
//!  commands ----> what `janus tier` asks for
//! ```

mod commands;
mod conditions;
mod jobs;
mod leader;
mod ownership;
mod purging;
mod scheduler;
mod services;
mod updating;
mod verifying;

use std::sync::Arc;

use config::DynamicSettings;
use tokio::task::JoinSet;

pub use self::commands::{CommandError, TierCommands};
use self::jobs::Jobs;
use self::ownership::Ownership;
use self::services::Services;
pub use self::services::{Dependencies, Limits, open_store};

pub struct TieredStorage {
    services: Arc<Services>,
    ownership: Arc<Ownership>,
    jobs: Arc<Jobs>,
}

impl TieredStorage {
    pub fn new(dependencies: Dependencies) -> Self {
        let services = Arc::new(Services::new(dependencies));
        Self {
            ownership: Arc::new(Ownership::new(services.clone())),
            services,
            jobs: Arc::default(),
        }
    }

    pub fn configure(&self, settings: &DynamicSettings) {
        self.services.configure(settings);
    }

    pub fn limits(&self) -> Limits {
        self.services.limits()
    }

    pub fn commands(&self) -> TierCommands<'_> {
        TierCommands { services: &self.services, ownership: &self.ownership, jobs: &self.jobs }
    }

    pub fn is_upload_overdue(&self, partition: kafka::PartitionId) -> bool {
        self.jobs.get(partition).is_overdue(self.services.task_interval)
    }

    /// May block on the lock of a replica.
    pub fn list_conditions(&self, list: &mut ::conditions::ConditionList) {
        conditions::list(&self.services, &self.ownership, &self.jobs, list);
    }

    pub fn spawn_tasks(&self, tasks: &mut JoinSet<()>) {
        tasks.spawn(scheduler::settle_tiers(self.services.clone(), self.jobs.clone()));
        if self.services.store().is_ok() {
            tasks.spawn(self.ownership.clone().run());
            tasks.spawn(scheduler::maintain_tiers(self.services.clone(), self.jobs.clone()));
            tasks.spawn(purging::run(self.services.clone()));
        }
    }
}

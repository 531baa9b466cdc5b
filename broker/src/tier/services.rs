//! What the tasks of tiered storage share: the settings, the bucket and the controller.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bucket::{Bucket, CheckError};
use config::{DynamicSettings, Settings, setting};
use metadata::control::TierCommand;
use metadata::{BrokerId, ClusterImage, Command, ControlError};
use mutants::Mutant;
use partition_log::StorageError;
use tier_store::{Options, TierError, TierStore};
use util::locks;

use crate::clock::now_ms;
use crate::control::{Membership, Requester, SubmitError};
use crate::replica::{FollowerFetchTimes, ReplicaError, ReplicaManager};

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The bounds of a lease, which otherwise lasts for two task intervals.
const LEASE_MIN: Duration = Duration::from_secs(5);
pub(super) const LEASE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    #[error(transparent)]
    Tier(#[from] TierError),
    #[error(transparent)]
    Check(#[from] CheckError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Submit(#[from] SubmitError),
    #[error("the controller has rejected the change: {0}")]
    Rejected(#[from] ControlError),
    #[error("the bucket has no manifest of this tier; restore the bucket, or disable the tier")]
    NoManifest,
    #[error("the leader or the tier has changed")]
    Superseded,
}

pub struct Dependencies {
    pub settings: Arc<Settings>,
    pub cluster_id: Arc<str>,
    pub membership: Membership,
    pub replicas: Arc<ReplicaManager>,
    pub contacts: Arc<FollowerFetchTimes>,
}

/// The settings that can change while the broker runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    pub fetch_wait: Duration,
    pub list_offsets_timeout: Duration,
    pub(super) upload_interval_ms: u64,
}

pub(super) struct Services {
    pub(super) me: BrokerId,
    pub(super) settings: Arc<Settings>,
    pub(super) cluster_id: Arc<str>,
    pub(super) membership: Membership,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) contacts: Arc<FollowerFetchTimes>,
    pub(super) task_interval: Duration,
    limits: Mutex<Limits>,
}

pub fn open_store(settings: &Settings, bucket: Arc<dyn Bucket>) -> Arc<TierStore> {
    let memory_bytes = settings.get(setting!("janus.remote.memory.bytes"));
    let options = Options {
        memory_bytes: usize::try_from(memory_bytes).unwrap_or(usize::MAX),
        object_bytes: settings.get(setting!("janus.remote.object.bytes")) as usize,
        lease: task_interval(settings).saturating_mul(2).clamp(LEASE_MIN, LEASE_MAX),
    };
    Arc::new(TierStore::new(bucket, options))
}

fn task_interval(settings: &Settings) -> Duration {
    millis(settings.get(setting!("remote.log.manager.task.interval.ms")))
}

/// At most a year, so that it can be added to an instant.
fn millis(value: i64) -> Duration {
    Duration::from_millis(value.unsigned_abs()).min(Duration::from_secs(365 * 24 * 3600))
}

impl Services {
    pub(super) fn new(dependencies: Dependencies) -> Self {
        let Dependencies { settings, cluster_id, membership, replicas, contacts } = dependencies;
        let (me, task_interval) = (settings.node_id(), task_interval(&settings));
        Self {
            me,
            settings,
            cluster_id,
            membership,
            replicas,
            contacts,
            task_interval,
            limits: Mutex::default(),
        }
    }

    pub(super) fn configure(&self, settings: &DynamicSettings) {
        *locks::lock(&self.limits) = Limits {
            fetch_wait: millis(settings.get(setting!("remote.fetch.max.wait.ms")).into()),
            list_offsets_timeout: millis(
                settings.get(setting!("remote.list.offsets.request.timeout.ms")),
            ),
            upload_interval_ms: settings
                .get(setting!("janus.remote.upload.interval.ms"))
                .unsigned_abs(),
        };
        if let Ok(store) = self.store() {
            store.set_rates(
                settings
                    .get(setting!("remote.log.manager.copy.max.bytes.per.second"))
                    .unsigned_abs(),
                settings
                    .get(setting!("remote.log.manager.fetch.max.bytes.per.second"))
                    .unsigned_abs(),
            );
        }
    }

    pub(super) fn limits(&self) -> Limits {
        *locks::lock(&self.limits)
    }

    pub(super) fn image(&self) -> Arc<ClusterImage> {
        self.membership.images.load()
    }

    pub(super) fn store(&self) -> Result<&Arc<TierStore>, ReplicaError> {
        self.replicas.disks().required_tier_store()
    }

    /// The store, if this broker may write to it.
    pub(super) fn owned_store(&self) -> Result<&Arc<TierStore>, TaskError> {
        let store = self.store()?;
        Ok(store.lease.check().map(|()| store)?)
    }

    /// Whether this broker does the work that belongs to no partition. One broker does, so that a
    /// directory that only one machine has does not get the token on all of them.
    pub(super) fn is_first_broker(&self, image: &ClusterImage) -> bool {
        image.brokers.keys().find(|id| image.is_active(**id)) == Some(&self.me)
    }

    pub(super) fn count_active_brokers(&self) -> usize {
        let image = self.image();
        image.brokers.keys().filter(|id| image.is_active(**id)).count()
    }

    /// The time by which tiered records expire.
    pub(super) fn trusted_ms(&self) -> i64 {
        match mutants::active(Mutant::TrustLeaderClock) {
            true => now_ms(),
            false => self.replicas.disks().trusted_ms(now_ms()),
        }
    }

    pub(super) async fn submit(&self, command: TierCommand) -> Result<(), TaskError> {
        let (controller, command) = (&self.membership.controller, Command::Tier(command));
        controller.submit_one(command, &Requester::broker(), CALL_TIMEOUT).await??;
        Ok(())
    }
}

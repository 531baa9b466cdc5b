//! Reads the key `owner` to renew this broker's lease, replaces the token in it, and takes a bucket
//! over.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bucket::{Object, Version};
use metadata::control::TierCommand;
use metadata::{ClusterImage, Uuid};
use tier_state::{OWNER_BYTES_MAX, Owner, Standing, keys};
use tier_store::TierStore;
use tokio::time::{Instant, sleep};
use util::locks;

use super::services::{CALL_TIMEOUT, LEASE_MAX, Services, TaskError};
use crate::control::SubmitError;

/// For how long a starting broker withholds its tiers while the bucket does not answer.
const STARTUP_WAIT: Duration = Duration::from_secs(10);
/// How often a broker without a lease reads the token.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A renewal can lose the commit of a token and then its write. The next read finds that token.
const LOST_RACES_MAX: usize = 2;

pub(super) struct Ownership {
    services: Arc<Services>,
    status: Mutex<Status>,
}

#[derive(Default)]
struct Status {
    /// Whether the bucket has ever had this cluster's token. `None` until it has answered.
    was_own: Option<bool>,
    has_passed_check: bool,
    /// Why the last attempt has not renewed the lease.
    problem: Option<String>,
    /// When this broker last replaced the token.
    rotated: Option<Instant>,
}

/// The key `owner`, as it was read.
pub(super) struct Sighting {
    read_at: Instant,
    object: Option<Object>,
    /// `None` also if it cannot be decoded.
    pub(super) owner: Option<Owner>,
    pub(super) standing: Standing,
    /// Whether the token may only be unknown because this broker's metadata is behind.
    may_be_stale: bool,
}

impl Ownership {
    pub(super) fn new(services: Arc<Services>) -> Self {
        Self { services, status: Mutex::default() }
    }

    fn status(&self) -> MutexGuard<'_, Status> {
        locks::lock(&self.status)
    }

    /// Why this broker may not write to its bucket, once it has tried.
    pub(super) fn problem(&self) -> Option<String> {
        self.status().problem.clone().filter(|_| self.services.owned_store().is_err())
    }

    /// Runs until the task is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        let Ok(store) = self.services.store() else { return };
        self.services.membership.images.wait_for_first().await;
        let giving_up = async {
            sleep(STARTUP_WAIT).await;
            store.lease.end_first_attempt();
            if self.status().was_own.is_none() {
                store.lease.withhold_tiers(false);
            }
        };
        let renewing = async {
            loop {
                let problem =
                    self.renew(store).await.unwrap_or_else(|error| Some(error.to_string()));
                store.lease.end_first_attempt();
                let interval = self.services.task_interval.min(store.lease.duration / 3);
                let has_lease = problem.is_none() && store.lease.check().is_ok();
                self.status().problem = problem;
                sleep(if has_lease { interval } else { interval.min(RETRY_INTERVAL) }).await;
            }
        };
        tokio::join!(giving_up, renewing);
    }

    /// Returns the problem if the bucket is not this cluster's.
    ///
    /// Brokers may disagree about which of them is the first, so another may replace the token at the
    /// same time. Losing that race says nothing about the owner, and only the next read does.
    async fn renew(&self, store: &TierStore) -> Result<Option<String>, TaskError> {
        for _ in 0..LOST_RACES_MAX {
            match self.try_renew(store).await {
                Err(TaskError::Rejected(_)) => {}
                Err(TaskError::Tier(error)) if error.is_conflict() => {}
                outcome => return outcome,
            }
        }
        self.try_renew(store).await
    }

    async fn try_renew(&self, store: &TierStore) -> Result<Option<String>, TaskError> {
        let seen = self.look(store).await?;
        let is_foreign = seen.standing == Standing::Foreign;
        {
            // A cluster that loses its bucket keeps serving. One that never had it may be a copy.
            let was_own = &mut self.status().was_own;
            *was_own = Some(*was_own == Some(true) || !is_foreign);
            store.lease.withhold_tiers(*was_own == Some(false));
        }
        if is_foreign {
            store.lease.revoke();
            return Ok(Some(self.describe_foreign(&seen)));
        }
        if !self.status().has_passed_check {
            bucket::check(&*store.bucket, &Uuid::new_v4().simple().to_string()).await?;
            self.status().has_passed_check = true;
        }
        if let Some(object) = &seen.object {
            store.lease.confirm(seen.read_at, object.modified_ms);
        }
        self.rotate_if_due(store, &seen).await.map(|()| None)
    }

    fn describe_foreign(&self, seen: &Sighting) -> String {
        match (&seen.object, &seen.owner) {
            (None, _) => "the bucket lacks the key `owner`, although the cluster has tiers".into(),
            (Some(_), None) => "the key `owner` in the bucket is not a token".into(),
            _ if seen.may_be_stale => {
                "the bucket has a token that this broker does not know, and the broker cannot \
                 catch up with the controller"
                    .into()
            }
            (_, Some(owner)) if owner.cluster_id == *self.services.cluster_id => {
                "the bucket belongs to another copy of this cluster, or to a later state of it"
                    .into()
            }
            (_, Some(owner)) => {
                format!("the bucket belongs to cluster {}", owner.cluster_id.escape_debug())
            }
        }
    }

    /// Reads `owner`. If it has an unknown token, it catches up with the controller and judges again.
    pub(super) async fn look(&self, store: &TierStore) -> Result<Sighting, TaskError> {
        loop {
            let (before, read_at) = (self.services.image(), Instant::now());
            let object =
                match store.call(store.bucket.get_whole(keys::OWNER, OWNER_BYTES_MAX)).await {
                    Err(error) if error.is_not_found() => None,
                    object => Some(object?),
                };
            let owner = object.as_ref().and_then(|it| Owner::decode(&it.bytes));
            let token = object.as_ref().map(|_| owner.as_ref().map_or(Uuid::nil(), |it| it.token));
            let judge = |image: &ClusterImage| {
                tier_state::standing(image.bucket.as_deref(), token, !image.tiers.is_empty())
            };
            let standing = judge(&self.services.image());
            let mut may_be_stale = false;
            if standing == Standing::Foreign {
                let caught_up = self.services.membership.controller.catch_up(CALL_TIMEOUT).await;
                may_be_stale = caught_up.is_err()
                    && owner.as_ref().is_some_and(|it| it.cluster_id == *self.services.cluster_id);
                let now = self.services.image();
                if now.bucket != before.bucket || now.tiers.is_empty() != before.tiers.is_empty() {
                    continue;
                }
            }
            return Ok(Sighting { read_at, object, owner, standing, may_be_stale });
        }
    }

    /// Commits a new token, and then writes it. It commits no other until the bucket has that one.
    async fn rotate_if_due(&self, store: &TierStore, seen: &Sighting) -> Result<(), TaskError> {
        let image = self.services.image();
        let interval = self.services.task_interval.saturating_mul(2).min(LEASE_MAX);
        let is_due = self.status().rotated.is_none_or(|it| it.elapsed() >= interval);
        if !self.services.is_first_broker(&image) || seen.standing == Standing::Current && !is_due {
            return Ok(());
        }
        let found = seen.owner.as_ref().map(|it| it.token);
        let token = match image.bucket.as_ref().map(|it| it.token) {
            Some(token) if Some(token) != found => token,
            current => {
                let token = Uuid::new_v4();
                self.services.submit(TierCommand::Rotate { seen: current, token }).await?;
                token
            }
        };
        self.write(store, token, seen.object.as_ref().map(|it| &it.version)).await?;
        self.status().rotated = Some(Instant::now());
        Ok(())
    }

    async fn write(
        &self,
        store: &TierStore,
        token: Uuid,
        expected: Option<&Version>,
    ) -> Result<(), TaskError> {
        let (cluster_id, lease_ms) =
            (self.services.cluster_id.to_string(), store.lease.duration.as_millis());
        let bytes = Owner { cluster_id, token, lease_ms: lease_ms as u64 }.encode().into();
        Ok(store.call(store.bucket.put_if(keys::OWNER, bytes, expected)).await?)
    }

    /// Takes the bucket over, and puts every tier in doubt. Returns false if it was this cluster's.
    ///
    /// The bucket first gets a token that no cluster has, until the leases of the previous owner have
    /// ended. Otherwise that one could still delete a manifest that this cluster has verified.
    pub(super) async fn claim(&self, store: &TierStore) -> Result<bool, TaskError> {
        let seen = self.look(store).await?;
        if seen.standing != Standing::Foreign {
            return Ok(false);
        }
        if seen.may_be_stale {
            return Err(SubmitError::TimedOut.into());
        }
        bucket::check(&*store.bucket, &Uuid::new_v4().simple().to_string()).await?;
        let (nobody, token) = (Uuid::new_v4(), Uuid::new_v4());
        self.write(store, nobody, seen.object.as_ref().map(|it| &it.version)).await?;
        let lease =
            seen.owner.map_or(store.lease.duration, |it| Duration::from_millis(it.lease_ms));
        sleep(lease.min(LEASE_MAX)).await;
        let waited = self.look(store).await?;
        if waited.owner.is_none_or(|it| it.token != nobody) {
            return Err(TaskError::Superseded);
        }
        self.services.submit(TierCommand::Claim { token }).await?;
        self.write(store, token, waited.object.as_ref().map(|it| &it.version)).await.map(|()| true)
    }
}

#[cfg(test)]
mod tests;

//! What an upload or verification job knows of its leader replica, and how it commits a manifest
//! through the controller.

use std::sync::Arc;
use std::time::Duration;

use metadata::control::{PartitionLeader, TierCommand};
use metadata::{ManifestSummary, Tier};
use mutants::Mutant;
use partition_log::Limits;
use tier_state::{Action, Manifest, Policy};
use tokio::time::sleep;

use super::jobs::Job;
use super::services::{Services, TaskError};
use crate::blocking;
use crate::clock::now_ms;
use crate::control::SubmitError;
use crate::replica::{LedTier, Partition, collect_votes};

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);

pub(super) struct Leader<'a> {
    pub(super) services: &'a Services,
    pub(super) partition: &'a Arc<Partition>,
    /// The tier and the log when the job began.
    pub(super) led: LedTier,
    /// The time by which records have expired in `led`.
    pub(super) trusted_ms: i64,
}

impl<'a> Leader<'a> {
    /// `None` unless this broker leads the partition. Blocks.
    pub(super) fn of(
        services: &'a Services,
        partition: &'a Arc<Partition>,
    ) -> Option<Result<Self, TaskError>> {
        let trusted_ms = services.trusted_ms();
        let led = partition.inspect_tier(now_ms(), trusted_ms)?;
        Some(led.map(|led| Self { services, partition, led, trusted_ms }).map_err(TaskError::from))
    }

    /// Like [`Self::of`], with records that expire by `trusted_ms`, and without blocking.
    pub(super) async fn inspect(
        services: &'a Services,
        partition: &'a Arc<Partition>,
        trusted_ms: i64,
    ) -> Result<Self, TaskError> {
        let inspected = partition.clone();
        let led = blocking::run(move || inspected.inspect_tier(now_ms(), trusted_ms)).await;
        Ok(Self {
            services,
            partition,
            led: led.ok().flatten().ok_or(TaskError::Superseded)??,
            trusted_ms,
        })
    }

    pub(super) fn policy(&self) -> Policy {
        Policy {
            uploads: self.led.uploads,
            retention_ms: self.led.retention.ms,
            retention_bytes: self.led.retention.bytes,
            object_bytes: self.services.store().map_or(u64::MAX, |it| it.object_bytes as u64),
            upload_interval_ms: self.services.limits().upload_interval_ms,
        }
    }

    /// This leader with only the retention that its followers agree to.
    pub(super) async fn with_agreed_retention(&self) -> Result<Self, TaskError> {
        let Self { services, partition, trusted_ms, .. } = *self;
        let mut led = self.led.clone();
        if mutants::active(Mutant::TrustLeaderClock) || mutants::active(Mutant::ExpireAlone) {
            return Ok(Self { services, partition, led, trusted_ms });
        }
        let inspected = partition.clone();
        let expired = blocking::run(move || inspected.expired_at(trusted_ms)).await;
        let expired = expired.ok().flatten().ok_or(TaskError::Superseded)??;
        let (replicas, image) = (&services.replicas, services.image());
        let ballots = collect_votes(replicas, &services.contacts, &image, &[&expired]).await;
        let (ballot, Limits { ms, bytes }) = (&ballots[0], led.retention);
        led.log.expired_offset = led.log.expired_offset.min(ballot.agreed_offset(&expired));
        if ms >= 0 {
            let kept_ms = ballot.agree((trusted_ms.saturating_sub(ms), i64::MIN), |_, vote| {
                vote.and_then(|it| it.oldest_kept_ms).unwrap_or(i64::MIN)
            });
            led.retention.ms = trusted_ms.saturating_sub(kept_ms);
        }
        if bytes >= 0 {
            // Negated, because a lower size deletes more.
            led.retention.bytes = -ballot.agree((-bytes, -bytes), |_, vote| {
                -vote.map(|it| it.retention_bytes).filter(|it| *it >= 0).unwrap_or(i64::MAX)
            });
        }
        Ok(Self { services, partition, led, trusted_ms })
    }

    pub(super) fn next_action(&self) -> Action {
        if self.led.unverified.is_some() || !self.partition.has_current_config() {
            return Action::Wait;
        }
        let (tier, log) = (self.led.record.as_deref(), &self.led.log);
        tier_state::next(tier, log, &self.policy(), now_ms(), self.trusted_ms)
    }

    pub(super) fn identity(&self) -> PartitionLeader {
        let (topic_id, partition) = self.partition.key();
        PartitionLeader {
            broker: self.services.me,
            topic_id,
            partition,
            leader_epoch: self.led.leader_epoch,
        }
    }

    /// Fails once a commit could no longer succeed, so that nothing more is written for it.
    pub(super) fn check_current(&self) -> Result<(), TaskError> {
        let essence = |it: &Tier| (it.id, it.state, it.manifest.map(|it| it.id));
        let is_current = self.partition.check_leader_epoch(self.led.leader_epoch).is_ok()
            && self.partition.tier().as_deref().map(essence)
                == self.led.record.as_deref().map(essence);
        if is_current { Ok(()) } else { Err(TaskError::Superseded) }
    }

    /// Writes `manifest` for a commit in `leader_epoch`, with the partition's current name. Each attempt
    /// outranks the previous one, which may have been stored although it failed.
    pub(super) async fn write_manifest(
        &self,
        job: &Job,
        manifest: &mut Manifest,
        leader_epoch: i32,
    ) -> Result<ManifestSummary, TaskError> {
        self.check_current()?;
        let image = self.services.image();
        let topic = image.topic_by_id(&self.partition.topic_id).ok_or(TaskError::Superseded)?;
        (manifest.topic, manifest.topic_id) = (topic.name.to_string(), topic.id);
        manifest.partition = self.partition.id.partition;
        manifest.partitions = topic.partitions.max(manifest.partition + 1);
        let sequence = job.update(|it| {
            it.sequence = it.sequence.max(manifest.id.sequence).saturating_add(1);
            it.sequence
        });
        Ok(self.services.store()?.write_manifest(manifest, leader_epoch, sequence).await?)
    }

    /// Submits `command` until the controller has answered. Nothing else may be built meanwhile,
    /// because the command may have succeeded.
    pub(super) async fn submit(&self, job: &Job, command: TierCommand) -> Result<(), TaskError> {
        let mut backoff = Backoff::default();
        loop {
            match self.services.submit(command.clone()).await {
                Err(
                    error @ TaskError::Submit(SubmitError::TimedOut | SubmitError::Disconnected),
                ) => {
                    self.check_current()?;
                    backoff.wait(job, &error).await;
                }
                outcome => return outcome,
            }
        }
    }
}

/// The pauses between the attempts of a step that a job must not give up.
#[derive(Default)]
pub(super) struct Backoff(Duration);

impl Backoff {
    pub(super) async fn wait(&mut self, job: &Job, cause: &TaskError) {
        job.update(|it| it.problem = Some(cause.to_string()));
        self.0 = (self.0 * 2).clamp(RETRY_MIN, RETRY_MAX);
        sleep(self.0).await;
    }
}

//! Handles halted followers: followers that stopped replicating because their leader lacks records
//! that are, or may be, committed.
//!
//! The replica fetcher only flags the halt, because handling it is slow. A background task then
//! asks the controller to compare the logs. If the leader's log stays, the task copies the records
//! to a stray, and truncates the replica.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use config::setting;
use kafka::PartitionId;
use metadata::deletion_defaults::broker_settings;
use metadata::{ClusterImage, Command, ConfigResource};
use replica_state::FollowerHalt;
use strays::HaltedFollower;
use tokio::sync::Notify;
use util::locks;

use super::{Partition, ReplicaError, ReplicaManager};
use crate::control::{Membership, Requester};
use crate::logs::{LogManager, StrayError};

const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
/// How often the broker checks whether followers that stopped fetching to avoid a truncation
/// (halted followers) may resume.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The longest backoff after a failure to back up the records that a follower is about to truncate.
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum HaltError {
    #[error("the replica is not halted")]
    NotHalted,
    #[error(transparent)]
    Stray(#[from] StrayError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
}

/// The halted followers, each with the [`FollowerHalt`] that was last reported for it.
type Registry = BTreeMap<PartitionId, (Arc<Partition>, Option<FollowerHalt>)>;

#[derive(Default)]
pub(super) struct HaltedFollowers {
    registry: Mutex<Registry>,
    added: Notify,
    /// Held while a follower's diverging records are backed up before a truncation, so that an
    /// operator's command and the background task do not both make the backup.
    copying: Mutex<()>,
}

impl HaltedFollowers {
    pub(super) fn add(&self, partition: &Arc<Partition>) {
        self.lock().insert((partition.topic_id, partition.id.partition), (partition.clone(), None));
        self.added.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Registry> {
        locks::strict::lock(&self.registry)
    }

    /// Also removes the followers that have resumed from the registry.
    fn prune_and_list_halted(&self) -> Vec<Arc<Partition>> {
        let mut registry = self.lock();
        registry.retain(|_, (partition, _)| partition.halt_state().is_some());
        registry.values().map(|(partition, _)| partition.clone()).collect()
    }

    pub(super) fn describe(&self) -> Vec<HaltedFollower> {
        self.prune_and_list_halted().iter().filter_map(|it| it.describe_halt()).collect()
    }

    fn log_halt(&self, partition: &Partition) -> Result<(), HaltError> {
        let (halt, halted) =
            partition.halt_state().zip(partition.describe_halt()).ok_or(HaltError::NotHalted)?;
        let key = (partition.topic_id, partition.id.partition);
        let reported = self.lock().get_mut(&key).and_then(|it| it.1.replace(halt));
        if reported != Some(halt) {
            tracing::warn!(
                "{}: the leader of epoch {} lacks offsets [{}, {}); asking the controller to compare \
                 the logs",
                partition.id,
                halt.leader_epoch,
                halted.start_offset,
                halted.end_offset
            );
        }
        Ok(())
    }

    /// Copies the records that the follower's leader lacks to a stray, and then truncates. Blocks
    /// the calling thread.
    pub(super) fn save_suffix_and_resume(
        &self,
        logs: &LogManager,
        partition: &Partition,
    ) -> Result<(), HaltError> {
        let _copying = locks::strict::lock(&self.copying);
        let halt = partition.halt_state().ok_or(HaltError::NotHalted)?;
        let planned = partition
            .with_log(|log, high_watermark| (log.plan_suffix_backup(halt.offset), high_watermark));
        let (copy, high_watermark) = planned.ok_or(HaltError::NotHalted)?;
        let copy = copy.map_err(StrayError::from)?;
        if copy.summary.size_bytes > 0 {
            logs.strays().save_log_suffix_as_stray(
                &partition.id,
                partition.topic_id,
                &copy,
                high_watermark,
            )?;
        }
        partition.truncate_and_clear_halt(halt)?.then_some(()).ok_or(HaltError::NotHalted)
    }
}

/// Periodically reports or resumes the halted followers, until the task is dropped.
pub async fn monitor_halted_followers(replicas: Arc<ReplicaManager>, membership: Membership) {
    let (health, mut backoff) = (replicas.logs().directories().health(), CHECK_INTERVAL);
    loop {
        let is_idle = replicas.halted_followers().lock().is_empty();
        tokio::select! {
            () = replicas.halted_followers().added.notified() => {}
            () = tokio::time::sleep(CHECK_INTERVAL), if !is_idle => {}
        }
        let (checked, image) = (replicas.clone(), membership.images.load());
        let outcome = crate::blocking::run(move || resume_or_report_halted(&checked, &image)).await;
        request_comparisons(&replicas, &membership).await;
        if matches!(outcome, Ok(true)) {
            backoff = CHECK_INTERVAL;
            continue;
        }
        // Sleep for the backoff, but retry early if a log directory is full and the disk status
        // changes, because space may have been freed.
        let mut status = health.subscribe();
        tokio::select! {
            () = tokio::time::sleep(backoff) => {}
            _ = status.changed(), if !health.full_directories().is_empty() => {}
        }
        backoff = (backoff * 2).min(RETRY_BACKOFF_MAX);
    }
}

async fn request_comparisons(replicas: &ReplicaManager, membership: &Membership) {
    let request = |replica: &Arc<Partition>| {
        let halt = replica.halt_state().filter(|it| !it.resumes)?;
        let is_due = halt.leader_epoch == replica.leader_epoch()
            && !replica.has_lost_comparison()
            && !replica.missed_unclean_election();
        is_due.then(|| Command::CompareLogs {
            broker: replicas.options().me,
            topic_id: replica.topic_id,
            partition: replica.id.partition,
            leader_epoch: halt.leader_epoch,
        })
    };
    let halted = replicas.halted_followers().prune_and_list_halted();
    let commands: Vec<Command> = halted.iter().filter_map(request).collect();
    if !commands.is_empty()
        && let Err(error) =
            membership.controller.submit(&commands, &Requester::broker(), CALL_TIMEOUT).await
    {
        tracing::debug!("requesting a comparison of logs: {error}");
    }
}

/// Resumes each halted follower if the truncation is allowed, for example after an unclean
/// election, and otherwise reports it. Returns false if any follower could not be handled.
fn resume_or_report_halted(replicas: &ReplicaManager, image: &ClusterImage) -> bool {
    let (halts, options) = (replicas.halted_followers(), replicas.options());
    let by_default =
        broker_settings(&options.settings, image, options.me).get(setting!(UNCLEAN_ELECTION));
    let mut succeeded = true;
    for partition in halts.prune_and_list_halted() {
        let configs = image.configs.get(&ConfigResource::Topic(partition.id.topic.clone()));
        let configured = configs.and_then(|it| it.get(UNCLEAN_ELECTION));
        let is_configured =
            configured.map_or(by_default, |it| it.trim().eq_ignore_ascii_case("true"));
        replicas.propagate_unclean_election(&partition);
        let resumes =
            partition.halt_state().is_some_and(|it| it.resumes) || partition.has_lost_comparison();
        let outcome = match is_configured || resumes || partition.missed_unclean_election() {
            true => halts.save_suffix_and_resume(replicas.logs(), &partition),
            false => halts.log_halt(&partition),
        };
        match outcome {
            Ok(()) | Err(HaltError::NotHalted) => {}
            Err(error) => {
                tracing::error!("{}: the replica stays halted: {error}", partition.id);
                succeeded = false;
            }
        }
    }
    succeeded
}

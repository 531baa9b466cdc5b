//! Starts the tasks that monitor the log directories. Their health determines the state that the
//! broker requests in its heartbeats, for example to stay fenced after a disk failure.

use std::sync::Arc;

use crate::blocking;
use crate::control::{Membership, MetadataCheckpoint, RequestedState};
use crate::logs::DiskStatus;
use crate::replica::{DirectoryFailureMonitor, ReplicaManager, SpaceMonitor, StateReporter};

/// Monitors the log directories and reports their health to the controller, until the task is
/// dropped. Start it after log recovery.
pub(super) async fn monitor_log_dirs(replicas: Arc<ReplicaManager>, membership: Membership) {
    tokio::spawn(
        DirectoryFailureMonitor { replicas: replicas.clone(), membership: membership.clone() }
            .run(),
    );
    let monitor = SpaceMonitor { replicas: replicas.clone(), membership: membership.clone() };
    monitor.check_space_at_startup().await;
    tokio::spawn(monitor.run());
    // Report the offline replicas before asking to be unfenced. Otherwise the controller could
    // elect an offline replica as leader.
    let mut reporter = StateReporter::new(&replicas, membership.clone());
    reporter.report_all().await;
    tokio::spawn(reporter.run());
    let mut status = replicas.logs().health().subscribe();
    loop {
        let wanted = requested_state(&status.borrow_and_update());
        membership.intent.send_if_modified(|it| {
            *it != RequestedState::ShutDown && std::mem::replace(it, wanted) != wanted
        });
        if status.changed().await.is_err() {
            return;
        }
    }
}

/// Stops writing the metadata checkpoint to directories that fail. Runs until the task is dropped.
pub(super) async fn stop_checkpoints_in_failed_dirs(
    replicas: Arc<ReplicaManager>,
    checkpoint: MetadataCheckpoint,
) {
    let directories = replicas.logs().directories();
    let mut status = directories.health().subscribe();
    while status.changed().await.is_ok() {
        let (checkpoint, offline) = (checkpoint.clone(), directories.offline());
        if !offline.is_empty() {
            blocking::run(move || checkpoint.exclude_directories(&offline)).await.ok();
        }
    }
}

fn requested_state(status: &DiskStatus) -> RequestedState {
    if status.has_fatal_failure() {
        RequestedState::StayFenced
    } else if status.is_read_only() {
        RequestedState::ReadOnly
    } else {
        RequestedState::Serve
    }
}

//! Continues without a log directory whose disk has failed. The other directories keep serving.
//!
//! ```text
//!  failed     `DiskHealth` rejects every append in the directory
//!  retired    its logs are closed, and their replicas are offline
//!  confirmed  the controller has a replica as offline, so it may be copied to another directory
//! ```
//!
//! Before the confirmation, the replica may be in the ISR although this broker's metadata says
//! otherwise. The broker keeps its epoch, so nothing else would keep an empty log from leading.

use std::sync::Arc;
use std::time::Duration;

use config::setting;
use kafka::PartitionId;
use metadata::ReplicaState;
use tokio::time::{Instant, sleep};

use super::ReplicaManager;
use crate::control::Membership;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

pub struct DirectoryFailureMonitor {
    pub replicas: Arc<ReplicaManager>,
    pub membership: Membership,
}

impl DirectoryFailureMonitor {
    /// Takes the replicas in failed log directories offline, until the task is dropped.
    pub async fn run(self) {
        let directories = self.replicas.logs().directories();
        let mut status = directories.health().subscribe();
        loop {
            status.mark_unchanged();
            self.wait_for_logs_closed().await;
            if !directories.unconfirmed_offline().is_empty() {
                self.confirm_offline_replicas().await;
                sleep(CHECK_INTERVAL).await;
            } else if status.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits for the thread that applies metadata updates to close the logs in failed directories.
    /// Exits the process after `log.dir.failure.timeout.ms`, because only a restart helps if a
    /// write hangs.
    async fn wait_for_logs_closed(&self) {
        let (logs, began) = (self.replicas.logs(), Instant::now());
        let timeout_ms =
            self.replicas.options().settings.get(setting!("log.dir.failure.timeout.ms"));
        while let Some(&at) = logs.directories().failed_with_open_logs().first() {
            if began.elapsed() > Duration::from_millis(timeout_ms.unsigned_abs()) {
                let error = "the logs of a failed directory did not close within \
                             log.dir.failure.timeout.ms";
                logs.health().request_process_exit(&logs.directories()[at].path, &error);
            }
            logs.re_replications().request_open_retry();
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn confirm_offline_replicas(&self) {
        let (logs, me) = (self.replicas.logs(), self.replicas.options().me);
        // List the replicas in failed directories before catching up with the controller. Those
        // listed are already offline on this broker, so no later state report can mark them online.
        let keys = logs.directories().unconfirmed_offline();
        if self.replicas.local_states().is_reporting()
            || self.membership.controller.catch_up(CATCH_UP_TIMEOUT).await.is_err()
        {
            return;
        }
        let image = self.membership.images.load();
        let is_offline = |key: &PartitionId| {
            let state = image.topic_by_id(&key.0).and_then(|it| image.partition(&it.name, key.1));
            state.is_some_and(|it| it.replica_state(me) == ReplicaState::Offline)
        };
        for key in keys.into_iter().filter(is_offline) {
            logs.directories().confirm_offline(key);
            logs.re_replications().request_open_retry();
        }
    }
}

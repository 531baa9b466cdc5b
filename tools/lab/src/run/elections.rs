//! Counts the elections of controllers and of ZooKeeper leaders during a repeat.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use health::Role;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use util::locks::lock;

use super::inject::InjectedFault;
use crate::experiment::Experiment;
use crate::system::SystemUnderTest;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The controller and ZooKeeper leader elections during one repeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumElectionStats {
    /// The increase in the controller epoch during the run. `null` if the system does not report
    /// the epoch, or if the cluster was switched between ZooKeeper mode and raft mode.
    pub controller: Option<u64>,
    /// The IDs of the ZooKeeper servers that led the ensemble, in the order in which they were
    /// observed.
    pub zookeeper_leaders: Vec<i32>,
    /// The number of controller and ZooKeeper leader elections that occurred although no such
    /// server had failed. `null` if a fault other than a brief stall targeted a controller or a
    /// ZooKeeper server, because elections are then expected.
    pub needless: Option<u64>,
}

/// Tracks the controller epoch and polls for the ZooKeeper leader, until it is ended or dropped.
pub(super) struct ElectionWatcher {
    system: Arc<dyn SystemUnderTest>,
    first_epoch: Option<u64>,
    leaders: Arc<Mutex<Vec<i32>>>,
    polling: JoinSet<()>,
}

impl ElectionWatcher {
    pub(super) async fn begin(system: &Arc<dyn SystemUnderTest>, experiment: &Experiment) -> Self {
        let (leaders, mut polling) = (Arc::<Mutex<Vec<i32>>>::default(), JoinSet::new());
        let (polled, seen) = (system.clone(), leaders.clone());
        polling.spawn(async move {
            loop {
                record_zookeeper_leader(polled.as_ref(), &seen).await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        let first_epoch =
            controller_epoch(system.as_ref()).await.filter(|_| !experiment.switches_the_mode());
        Self { system: system.clone(), first_epoch, leaders, polling }
    }

    pub(super) async fn end(mut self, faults: &[InjectedFault]) -> QuorumElectionStats {
        self.polling.shutdown().await;
        record_zookeeper_leader(self.system.as_ref(), &self.leaders).await;
        let controller = controller_epoch(self.system.as_ref())
            .await
            .and_then(|it| it.checked_sub(self.first_epoch?));
        let zookeeper_leaders = lock(&self.leaders).clone();
        let mut failed = faults.iter().filter(|it| !it.transient).flat_map(|it| &it.servers);
        let all = controller.map(|it| it + zookeeper_leaders.len().saturating_sub(1) as u64);
        QuorumElectionStats {
            controller,
            zookeeper_leaders,
            needless: all.filter(|_| failed.all(|it| it.role == Role::Broker)),
        }
    }
}

async fn controller_epoch(system: &dyn SystemUnderTest) -> Option<u64> {
    Some(system.status().await.ok()?.controller?.epoch)
}

async fn record_zookeeper_leader(system: &dyn SystemUnderTest, leaders: &Mutex<Vec<i32>>) {
    if let Ok(Some(leader)) = system.ensemble_leader().await {
        let mut leaders = lock(leaders);
        leaders.push(leader.id);
        leaders.dedup();
    }
}

//! Collects the surviving copies of the metadata and the brokers' log reports. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::try_join_all;
use grpc::CollectCopiesRequest;
use metadata::log_report::LogReports;
use metadata::{BrokerId, ControllerId};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::Error;
use crate::cluster::{ControllerConnector, POLL_INTERVAL, QuorumStatus};
use metadata_copy::{ImageCopy, Origin};

/// How long to wait for a controller election to finish. After this time, an intact metadata store
/// has an active controller, and a controller whose store was lost has resigned.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for another broker's metadata after the last response. Brokers that have not
/// responded by then are treated as unreachable.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct SurvivingMetadata {
    pub(crate) quorum: QuorumStatus,
    /// The latest copy of the metadata from each origin and node.
    pub(crate) copies: BTreeMap<(Origin, i32), ImageCopy>,
    /// Whether a controller has found that its store conflicts with metadata that servers have
    /// seen.
    pub(crate) store_rejected: bool,
    /// The controllers whose copies of the metadata have been read.
    read: BTreeSet<ControllerId>,
}

impl SurvivingMetadata {
    pub(crate) async fn gather(cluster: &ControllerConnector) -> Result<Self, Error> {
        let mut survey = Self { quorum: wait_for_stable_quorum(cluster).await?, ..Self::default() };
        survey.read_stores(cluster).await?;
        Ok(survey)
    }

    /// Reads the metadata of the controllers that have not been asked yet: some may have started
    /// late.
    pub(crate) async fn read_stores(&mut self, cluster: &ControllerConnector) -> Result<(), Error> {
        self.store_rejected |= self.quorum.is_halted();
        let mut unread = self.quorum.running_controllers();
        unread.retain(|id| self.read.insert(*id));
        let stores = unread.into_iter().map(|id| cluster.read_copies(id, false));
        for copy in try_join_all(stores).await?.into_iter().flatten() {
            self.add(copy);
        }
        Ok(())
    }

    pub(crate) fn add(&mut self, mut copy: ImageCopy) {
        copy.share_image_with_equal_copy(self.copies.values());
        self.copies.insert((copy.origin, copy.node), copy);
    }

    /// The collected copies of the metadata, except for empty ones.
    pub(crate) fn non_empty_copies(&self) -> impl Iterator<Item = &ImageCopy> {
        self.copies.values().filter(|it| it.image.cluster_id.is_some())
    }

    /// The copies of the metadata that may have changes which `source` lacks.
    pub(crate) fn possibly_newer_copies(
        &self,
        source: &ImageCopy,
    ) -> impl Iterator<Item = &ImageCopy> {
        self.non_empty_copies()
            .filter(|it| it.origin == Origin::Superseded || !source.descends_from(it))
    }

    pub(crate) fn broker_copies(&self) -> impl Iterator<Item = &ImageCopy> {
        self.copies.values().filter(|it| it.origin == Origin::Broker)
    }

    pub(crate) fn log_reports(&self) -> LogReports {
        self.broker_copies().filter_map(|it| Some((it.node, it.logs.clone()?))).collect()
    }

    /// The image that the active controller serves.
    pub(crate) fn served_image(&self) -> Option<&ImageCopy> {
        self.copies.get(&(Origin::Memory, self.quorum.active_controller()?.answered_by))
    }

    /// Requests every broker's copy of the metadata, and waits for all but the `silent` brokers,
    /// which did not respond before.
    pub(crate) async fn collect_broker_copies(
        &mut self,
        cluster: &ControllerConnector,
        silent: &[BrokerId],
    ) -> Result<(), Error> {
        let collection = Uuid::new_v4().as_u64_pair().1;
        let mut received: Vec<BrokerId> = Vec::new();
        let mut deadline = Instant::now() + BROKER_TIMEOUT;
        // Collect the brokers' metadata at least until this time, even if all known brokers have
        // responded. This gives a broker that the surviving metadata does not list time to contact
        // a controller.
        let earliest = Instant::now() + 5 * POLL_INTERVAL;
        while Instant::now() < deadline {
            for id in self.quorum.running_controllers() {
                let request = CollectCopiesRequest {
                    collection,
                    received: received.clone(),
                    ..Default::default()
                };
                for copy in cluster.collect_copies(id, request).await? {
                    if copy.origin == Origin::Broker && !received.contains(&copy.node) {
                        received.push(copy.node);
                        deadline = Instant::now() + BROKER_TIMEOUT;
                    }
                    self.add(copy);
                }
            }
            let expected: BTreeSet<BrokerId> =
                self.non_empty_copies().flat_map(|it| it.image.brokers.keys().copied()).collect();
            let is_complete =
                expected.iter().all(|id| received.contains(id) || silent.contains(id));
            if is_complete && !expected.is_empty() && Instant::now() >= earliest {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        // Read the active controller's metadata last. Otherwise a broker could report newer
        // metadata, and make a healthy store look outdated.
        self.quorum = cluster.fetch_quorum_status().await;
        if let Some(active) = self.quorum.active_controller().map(|it| it.answered_by) {
            let request = CollectCopiesRequest { published: true, ..Default::default() };
            for copy in cluster.collect_copies(active, request).await? {
                self.add(copy);
            }
        }
        Ok(())
    }
}

/// Waits until the controllers' responses show reliably whether there is an active controller. A
/// controller that has just lost its metadata store may briefly still report itself as active.
pub(crate) async fn wait_for_stable_quorum(
    cluster: &ControllerConnector,
) -> Result<QuorumStatus, Error> {
    let start = Instant::now();
    let mut leaderless_since = start;
    loop {
        let quorum = cluster.fetch_quorum_status().await;
        let unreachable = quorum.majority_leader().filter(|id| !quorum.0.contains_key(id));
        if quorum.active_controller().is_some() || unreachable.is_some() {
            leaderless_since = Instant::now();
            if start.elapsed() >= ELECTION_TIMEOUT {
                return unreachable.map_or(Ok(quorum), |id| Err(Error::LeaderUnreachable(id)));
            }
        } else if quorum.is_halted() && quorum.0.len() == cluster.controllers.len() {
            return Ok(quorum);
        } else if leaderless_since.elapsed() >= ELECTION_TIMEOUT {
            return if quorum.0.is_empty() { Err(Error::NoController) } else { Ok(quorum) };
        }
        sleep(POLL_INTERVAL).await;
    }
}

//! The requests that a recovery sends to controllers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use grpc::auth::Credentials;
use grpc::change_quorum_request::Change;
use grpc::client::ControllerClient;
use grpc::{
    ChangeQuorumRequest, CollectCopiesRequest, DescribeModeReply, DescribeModeRequest,
    DescribeQuorumReply, DescribeQuorumRequest, FoundQuorumRequest, GiveUpStoresRequest,
    MetadataCopy, ReadMetadataRequest, SubmitRequest,
};
use metadata::features::{LATEST, Level};
use metadata::recovery::RecoveryCommand;
use metadata::switch::StoreHint;
use metadata::{Command, ControllerId, codec};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Status, Streaming};

use crate::Error;
use metadata_copy::ImageCopy;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of requests that transfer or commit a whole image.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// How to reach the controllers of a cluster.
#[derive(Clone)]
pub struct ControllerConnector {
    pub cluster_id: String,
    pub credentials: Credentials,
    /// host:port of every known controller, running or not.
    pub controllers: BTreeMap<ControllerId, String>,
}

/// The status responses of the running controllers, by controller id.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuorumStatus(
    pub(crate) BTreeMap<ControllerId, (DescribeQuorumReply, DescribeModeReply)>,
);

impl QuorumStatus {
    pub(crate) fn running_controllers(&self) -> Vec<ControllerId> {
        self.0.keys().copied().collect()
    }

    pub(crate) fn hints(&self) -> impl Iterator<Item = StoreHint> {
        self.0.values().filter_map(|(_, mode)| serde_json::from_str(&mode.hint).ok())
    }

    /// Returns the highest store generation that any controller has used or reserved. The
    /// generation is a counter that increases with each mode switch or recovery.
    pub(crate) fn highest_generation(&self) -> u32 {
        self.hints().map(|hint| hint.generation.max(hint.lost_before)).max().unwrap_or(0)
    }

    pub(crate) fn active_controller(&self) -> Option<&DescribeModeReply> {
        let generation = self.highest_generation();
        let active =
            self.0.values().filter(|(view, mode)| mode.active && view.generation >= generation);
        active.max_by_key(|(view, _)| view.epoch.map(|it| it.term)).map(|(_, mode)| mode)
    }

    /// The voters, according to the active controller.
    pub(crate) fn voters(&self) -> Vec<ControllerId> {
        let view = self.active_controller().and_then(|it| self.0.get(&it.answered_by));
        let members = view.into_iter().flat_map(|(view, _)| &view.members);
        members.filter(|it| it.voter).map(|it| it.id).collect()
    }

    /// Whether a controller has stopped serving because its store conflicts with metadata that
    /// servers have seen.
    pub(crate) fn is_halted(&self) -> bool {
        let mut conflicts = self.0.values().flat_map(|(view, _)| &view.store_conflict);
        conflicts.any(|it| it.halted && !it.needs_migration)
    }

    /// The highest `janus.version` that this tool and all responding controllers support.
    pub(crate) fn highest_level(&self) -> Level {
        let builds = self.0.values().flat_map(|(view, _)| &view.build);
        builds.filter_map(|it| it.max_level.try_into().ok()).fold(LATEST, Level::min)
    }

    /// The controller that a majority of the voters reports as active. A minority is not enough: it
    /// cannot hold an election, so it may still report a dead leader.
    pub(crate) fn majority_leader(&self) -> Option<ControllerId> {
        let followers = || {
            self.0.values().map(|(view, _)| view).filter(|view| {
                view.active_id >= 0
                    && view.members.iter().any(|it| it.voter && it.id == view.answered_by)
            })
        };
        let has_majority = |view: &&DescribeQuorumReply| {
            let voters = view.members.iter().filter(|it| it.voter).count();
            2 * followers().filter(|it| it.active_id == view.active_id).count() > voters
        };
        followers().find(has_majority).map(|view| view.active_id)
    }
}

impl ControllerConnector {
    async fn connect(&self, id: ControllerId) -> Result<ControllerClient, Status> {
        let endpoint = self.controllers.get(&id);
        let endpoint = endpoint.ok_or_else(|| Status::not_found("its address is not known"))?;
        let client =
            grpc::client::connect(endpoint, DESCRIBE_TIMEOUT, self.credentials.clone()).await;
        client.map_err(|error| Status::unavailable(error.to_string()))
    }

    pub(crate) async fn fetch_quorum_status(&self) -> QuorumStatus {
        let describe = |id: ControllerId| async move {
            let mut client = self.connect(id).await.ok()?;
            let cluster_id = self.cluster_id.clone();
            let request =
                DescribeQuorumRequest { cluster_id: cluster_id.clone(), ..Default::default() };
            let view = client.describe_quorum(request).await.ok()?.into_inner();
            let mode = client.describe_mode(DescribeModeRequest { cluster_id }).await.ok()?;
            (view.answered_by == id).then_some((id, (view, mode.into_inner())))
        };
        let requests = self.controllers.keys().map(|id| timeout(DESCRIBE_TIMEOUT, describe(*id)));
        QuorumStatus(join_all(requests).await.into_iter().flatten().flatten().collect())
    }

    pub(crate) async fn wait_for_active(&self) -> Result<DescribeModeReply, Error> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(active) = self.fetch_quorum_status().await.active_controller() {
                return Ok(active.clone());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(Error::NoActiveController)
    }

    /// Returns the copies of the metadata that controller `id` has in its stores and in memory.
    pub async fn read_copies(
        &self,
        id: ControllerId,
        summary: bool,
    ) -> Result<Vec<ImageCopy>, Error> {
        let request = ReadMetadataRequest { cluster_id: self.cluster_id.clone(), summary };
        call_with_timeout(id, "send its metadata", async {
            let messages = self.connect(id).await?.read_metadata(request).await?;
            self.receive(id, messages.into_inner(), summary).await
        })
        .await
    }

    /// Returns the copies of the metadata that a controller has collected.
    pub(crate) async fn collect_copies(
        &self,
        id: ControllerId,
        request: CollectCopiesRequest,
    ) -> Result<Vec<ImageCopy>, Error> {
        let request = CollectCopiesRequest { cluster_id: self.cluster_id.clone(), ..request };
        call_with_timeout(id, "collect the brokers' metadata", async {
            let messages = self.connect(id).await?.collect_copies(request).await?;
            self.receive(id, messages.into_inner(), false).await
        })
        .await
    }

    async fn receive(
        &self,
        id: ControllerId,
        mut messages: Streaming<MetadataCopy>,
        summary: bool,
    ) -> Result<Vec<ImageCopy>, Status> {
        let mut copies = Vec::new();
        while let Some(copy) = ImageCopy::receive(&mut messages, &self.cluster_id, summary).await? {
            let node = if copy.origin.is_broker() { copy.node } else { id };
            copies.push(ImageCopy { node, ..copy });
        }
        Ok(copies)
    }

    /// Makes the controllers refuse all metadata stores that predate this recovery, even after they
    /// restart.
    pub(crate) async fn abandon_stores(
        &self,
        ids: &[ControllerId],
        before_generation: u32,
    ) -> Result<(), Error> {
        for &id in ids {
            let request =
                GiveUpStoresRequest { cluster_id: self.cluster_id.clone(), before_generation };
            call_with_timeout(id, "abandon the old store", async {
                self.connect(id).await?.give_up_stores(request).await
            })
            .await?;
        }
        Ok(())
    }

    pub(crate) async fn bootstrap_quorum(
        &self,
        id: ControllerId,
        generation: u32,
        copy: &ImageCopy,
    ) -> Result<(), Error> {
        let messages = copy.to_messages(&self.cluster_id).into_iter();
        let requests: Vec<_> =
            messages.map(|it| FoundQuorumRequest { generation, metadata: Some(it) }).collect();
        call_with_timeout(id, "bootstrap a new quorum", async {
            self.connect(id).await?.found_quorum(futures::stream::iter(requests)).await.map(drop)
        })
        .await
    }

    pub(crate) async fn submit_recovery_step(
        &self,
        active: ControllerId,
        step: RecoveryCommand,
    ) -> Result<(), Error> {
        let request = SubmitRequest {
            cluster_id: self.cluster_id.clone(),
            commands: vec![codec::encode_command(&Command::Recover(step)).into()],
            principal: "janus mode recover".into(),
            ..Default::default()
        };
        let outcome = call_with_timeout(active, "commit a step of the recovery", async {
            let response = self.connect(active).await?.submit(request).await?.into_inner();
            let outcome = response.outcomes.first().ok_or_else(no_longer_active)?;
            codec::decode_outcome(outcome).map_err(|error| Status::internal(error.to_string()))
        });
        outcome.await?.map(drop).map_err(Error::Rejected)
    }
}

/// Adds a running controller to the quorum's voters. Retries for up to `REQUEST_TIMEOUT`, because
/// that controller may not have discovered the quorum yet.
pub async fn add_voter(cluster: &ControllerConnector, id: ControllerId) -> Result<(), Error> {
    let endpoint = cluster.controllers.get(&id).ok_or(Error::NoController)?.clone();
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    loop {
        let active = cluster.wait_for_active().await?.answered_by;
        // Check whether the controller is already a voter, because an earlier attempt that failed
        // during a leader change may still have been committed.
        if cluster.fetch_quorum_status().await.voters().contains(&id) {
            return Ok(());
        }
        let change = Some(Change::AddAt(endpoint.clone()));
        let request = ChangeQuorumRequest { cluster_id: cluster.cluster_id.clone(), id, change };
        let added = call_with_timeout(active, "add a voter", async {
            let response = cluster.connect(active).await?.change_quorum(request).await?;
            response.into_inner().not_active.map_or(Ok(()), |_| Err(no_longer_active()))
        });
        match added.await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            Err(Error::Request { reason, .. }) => {
                return Err(Error::NotAdded { id, endpoint, reason });
            }
            result => return result,
        }
    }
}

async fn call_with_timeout<T>(
    controller: ControllerId,
    action: &'static str,
    request: impl Future<Output = Result<T, Status>>,
) -> Result<T, Error> {
    let response = timeout(REQUEST_TIMEOUT, request).await;
    let response =
        response.unwrap_or_else(|_| Err(Status::deadline_exceeded("the request timed out")));
    response.map_err(|status| Error::Request {
        controller,
        action,
        reason: status.message().into(),
    })
}

fn no_longer_active() -> Status {
    Status::unavailable("it is no longer active")
}

//! The mode switch API: describes the mode, checks the preconditions of a switch, and starts or
//! aborts one.

use std::sync::Arc;
use std::time::Duration;

use metadata::switch::{CopyConfirmation, FIRST_GENERATION, InitialVoter};
use metadata::{
    ClusterImage, Command, Controller, Mode, ModeRecord, Position, StoreLocation, target,
};
use tokio::task::JoinSet;
use tonic::Status;
use tracing::info;
use uuid::Uuid;

use grpc::{
    ChangeModeReply, ChangeModeRequest, CheckStoreReply, CheckStoreRequest, ConfirmCopyReply,
    ConfirmCopyRequest, DescribeModeReply, Precondition,
};

use super::switch_members::{Unregistered, warnings};
use super::{ControllerService, RequestError};
use crate::epoch;
use crate::peers::Peers;
use crate::quorum::StoreError;
use crate::switch::StoreProvider;
use crate::switch::copy::fetch_store_hint;
use crate::switch::freeze::unprepared_brokers;
use crate::switch::progress::{BrokerReadiness, SwitchPhase};

/// The timeout for checking a target store.
const CHECK_DEADLINE: Duration = Duration::from_secs(10);
/// The extra time, beyond `CHECK_DEADLINE`, for a peer to report its check of the target store.
const RESPONSE_MARGIN: Duration = Duration::from_secs(2);
pub(super) const ONE_STORE: &str = "this controller does not support changing its metadata store";

impl ControllerService {
    pub(crate) fn describe_mode_reply(&self) -> DescribeModeReply {
        let (hint, published) = (self.multiplexer.store_hint(), self.publication.current());
        let state = self.multiplexer.progress().subscribe().borrow().clone();
        let mut report = self.multiplexer.progress().lock_status().clone();
        if report.problem.is_empty() {
            let waits = published.as_ref().and_then(|it| {
                self.describe_leaderless_target()
                    .or_else(|| describe_unready_brokers(&it.image, &state.prepared))
            });
            report.problem = waits.unwrap_or_default();
        }
        DescribeModeReply {
            answered_by: self.id,
            active: published.is_some(),
            hint: serde_json::to_string(&hint).expect("a hint is JSON"),
            decided_offset: published.as_ref().map_or(0, |it| it.offset),
            copied_offset: state.confirmed.map_or(0, |it| it.holds.0.offset),
            records_copied: report.records_copied,
            problem: report.problem,
            freeze_ms: report
                .freeze
                .filter(|(generation, _)| *generation == hint.generation)
                .map_or(-1, |(_, freeze_ms)| freeze_ms),
            queued: report.queued as i64,
            leaderless_partitions: published
                .as_ref()
                .map_or(-1, |it| i64::try_from(it.image.leaderless.len()).unwrap_or(i64::MAX)),
            fingerprint: published.map_or(0, |it| it.image.fingerprint.value()),
        }
    }

    /// Describes the problem if the target store of a switch has no leader: it is unreachable, has
    /// lost its majority, or has lost its data.
    fn describe_leaderless_target(&self) -> Option<String> {
        let target = self.multiplexer.target_store()?;
        let leader = target.quorum.store().leadership().borrow().leader;
        (leader.is_none() || target.quorum.is_leader_silent()).then(|| {
            "the target store has no leader; if its servers have lost their data or will not \
             return, run `janus mode abort` and switch again"
                .to_owned()
        })
    }

    /// Checks the preconditions and, unless this is a dry run, starts the switch. An empty target
    /// aborts the current switch.
    pub(crate) async fn handle_change_mode(
        &self,
        request: ChangeModeRequest,
    ) -> Result<ChangeModeReply, Status> {
        let redirect =
            || ChangeModeReply { not_active: Some(self.not_active()), ..Default::default() };
        let is_zookeeper = self.multiplexer.store_hint().home.mode() == Mode::ZooKeeper;
        let missing = match is_zookeeper && request.to == "raft" {
            true => self.wait_for_registrations().await,
            false => Unregistered::default(),
        };
        let Some(published) = self.publication.current() else { return Ok(redirect()) };
        let image = &published.image;
        let mode = self.current_mode(image);
        let next = (!request.to.is_empty())
            .then(|| requested_target_store(&request, image))
            .transpose()?;
        let mut reply = ChangeModeReply::default();
        if let Some(next) = &next {
            reply.preconditions =
                self.check_switch_preconditions(&mode, next, image, &missing).await;
            reply.warnings = warnings(next, image.controllers.len(), &missing);
            if let StoreLocation::Raft { voters, .. } = next {
                reply.voters = voters.iter().map(|it| it.id).collect();
            }
        }
        let met = reply.preconditions.iter().all(|it| it.problem.is_empty());
        if met && !request.plan {
            info!("Received a mode switch request with target {next:?}");
            let planned = next.clone().map(|target| (mode.generation + 1, target));
            self.multiplexer.progress().lock_status().problem.clear();
            let command = Command::ChangeMode(ModeRecord { next, ..mode });
            match self.submit_and_wait(&self.requests, vec![command]).await {
                Ok(response) => {
                    let outcome = response.outcomes.into_iter().next();
                    if let Some(Err(error)) = outcome {
                        return Err(Status::failed_precondition(error.to_string()));
                    }
                    if let Some((generation, target)) = &planned {
                        SwitchPhase::Planned.log_reached(*generation, target);
                    }
                }
                Err(RequestError::NotActive) => return Ok(redirect()),
                Err(RequestError::Busy) => {
                    return Err(Status::resource_exhausted("the controller's queue is full"));
                }
            }
        }
        Ok(reply)
    }

    /// The cluster's coordination mode (ZooKeeper or raft) as recorded in `image`, or a default
    /// record if the cluster has never switched modes.
    fn current_mode(&self, image: &ClusterImage) -> ModeRecord {
        image.mode.as_deref().cloned().unwrap_or_else(|| ModeRecord {
            generation: FIRST_GENERATION,
            serves: self.multiplexer.store_hint().home,
            next: None,
            left_at_ms: 0,
        })
    }

    async fn check_switch_preconditions(
        &self,
        mode: &ModeRecord,
        next: &StoreLocation,
        image: &Arc<ClusterImage>,
        missing: &Unregistered,
    ) -> Vec<Precondition> {
        let check = |name: &str, problem: Option<String>| Precondition {
            name: name.into(),
            problem: problem.unwrap_or_default(),
        };
        let same = mode.serves.mode() == next.mode();
        let here = same.then(|| format!("the cluster is already in {} mode", next.mode()));
        let busy = mode.next.as_ref().map(|next| {
            format!("a switch to {} is in progress; cancel it with `janus mode abort`", next.mode())
        });
        let Some(stores) = self.multiplexer.store_provider() else {
            return vec![check("controllers", Some(ONE_STORE.into()))];
        };
        let mut preconditions = vec![
            check("another mode", here),
            check("no other switch", busy),
            check("controllers", self.unresponsive_controllers(image).await.or(missing.problem())),
            check(
                "metadata",
                stores.check_image_fits(next, image.clone()).await.err().map(|it| it.to_string()),
            ),
        ];
        if *next != (StoreLocation::ZooKeeper { connect: String::new() }) {
            // Check the target store of the mode switch from every controller, because each of them
            // will have to open it.
            let (here, elsewhere) = tokio::join!(
                self.check_target(&**stores, next, image),
                self.check_target_on_peers(next, image)
            );
            preconditions.push(check(
                &next.mode().to_string(),
                here.err().map(|it| it.to_string()).or(elsewhere),
            ));
        }
        preconditions
    }

    /// Checks that this controller can use `next`, the target store of a mode switch, and that its
    /// contents are safe to overwrite.
    async fn check_target(
        &self,
        stores: &dyn StoreProvider,
        next: &StoreLocation,
        image: &ClusterImage,
    ) -> Result<(), StoreError> {
        let found = within_deadline(async {
            stores.check_usable_as_target(next).await?;
            stores.read_contents(next).await
        })
        .await?;
        target::check_overwrite(
            image,
            next,
            &found.image,
            self.multiplexer.store_hint().lost_before,
        )?;
        Ok(target::check_no_foreign_sessions(image, &found)?)
    }

    /// Returns the problems that the other reachable controllers report with a store.
    async fn check_target_on_peers(
        &self,
        store: &StoreLocation,
        image: &ClusterImage,
    ) -> Option<String> {
        let store = serde_json::to_string(store).expect("the name of a store is JSON");
        let query = |peers: Peers, controller: Arc<Controller>| {
            let store = store.clone();
            async move {
                let endpoint = peers.mapped_address(controller.id, &controller.endpoint);
                let mut client = peers.connect_and_verify(controller.id, &endpoint).await.ok()?;
                let cluster_id = peers.cluster_id.to_string();
                let mut request = tonic::Request::new(CheckStoreRequest { cluster_id, store });
                request.set_timeout(CHECK_DEADLINE + RESPONSE_MARGIN);
                let problem = match client.check_store(request).await {
                    Ok(reply) => reply.into_inner().problem,
                    Err(status) => status.message().to_owned(),
                };
                (!problem.is_empty()).then(|| format!("controller {}: {problem}", controller.id))
            }
        };
        let problems = self.query_peers(image, query).await;
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    pub(crate) async fn handle_check_store(
        &self,
        request: &CheckStoreRequest,
    ) -> Result<CheckStoreReply, Status> {
        let store = parse_store(&request.store)?;
        let stores = self.multiplexer.store_provider();
        let stores = stores.ok_or_else(|| Status::failed_precondition(ONE_STORE))?;
        let problem = within_deadline(stores.check_usable_as_target(&store))
            .await
            .err()
            .map(|it| it.to_string())
            .unwrap_or_default();
        Ok(CheckStoreReply { problem })
    }

    /// Returns a message naming the controllers that do not respond, if any. They could not take
    /// part in a mode switch.
    async fn unresponsive_controllers(&self, image: &ClusterImage) -> Option<String> {
        let query = |peers: Peers, controller: Arc<Controller>| async move {
            let endpoint = peers.mapped_address(controller.id, &controller.endpoint);
            // Check the id, because another controller may now listen at that address.
            let responds = fetch_store_hint(&peers, &endpoint)
                .await
                .is_some_and(|(id, _)| id == controller.id);
            (!responds).then(|| format!("controller {} at {endpoint}", controller.id))
        };
        let silent = self.query_peers(image, query).await;
        (!silent.is_empty()).then(|| {
            format!(
                "no response from {}: start or upgrade it, or remove it permanently with `janus quorum remove ID`",
                silent.join(", ")
            )
        })
    }

    /// Queries all other controllers concurrently, and returns the sorted results.
    async fn query_peers<Query>(
        &self,
        image: &ClusterImage,
        query: impl Fn(Peers, Arc<Controller>) -> Query,
    ) -> Vec<String>
    where
        Query: Future<Output = Option<String>> + Send + 'static,
    {
        let others = image.controllers.values().filter(|it| it.id != self.id);
        let queries: JoinSet<_> = others.map(|it| query(self.peers.clone(), it.clone())).collect();
        let mut responses: Vec<String> = queries.join_all().await.into_iter().flatten().collect();
        responses.sort();
        responses
    }

    pub(crate) fn handle_confirm_copy(
        &self,
        request: ConfirmCopyRequest,
    ) -> Result<ConfirmCopyReply, Status> {
        if self.publication.current().is_none() {
            return Ok(ConfirmCopyReply { not_active: Some(self.not_active()) });
        }
        let target = parse_store(&request.target)?;
        let epoch = epoch::from_wire(request.epoch).unwrap_or_default();
        let position = Position { epoch, offset: request.offset };
        let progress = self.multiplexer.progress();
        progress.lock_status().records_copied = request.records_copied;
        progress.record_confirmation(CopyConfirmation {
            target,
            holds: (position, request.fingerprint),
        });
        Ok(ConfirmCopyReply { not_active: None })
    }
}

async fn within_deadline<T>(
    check: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let reached = tokio::time::timeout(CHECK_DEADLINE, check).await;
    reached.unwrap_or_else(|_| {
        Err(StoreError::Unavailable(format!(
            "the target store did not respond within {CHECK_DEADLINE:?}"
        )))
    })
}

fn parse_store(name: &str) -> Result<StoreLocation, Status> {
    serde_json::from_str(name)
        .map_err(|error| Status::invalid_argument(format!("invalid store name: {error}")))
}

/// Returns a message naming the brokers that block a mode switch because they cannot reach the
/// target ZooKeeper ensemble, if any.
fn describe_unready_brokers(image: &ClusterImage, prepared: &BrokerReadiness) -> Option<String> {
    let next = image.mode.as_ref()?.next.as_ref()?;
    let absent = unprepared_brokers(image, prepared).filter(|brokers| !brokers.is_empty())?;
    let absent: Vec<String> = absent.iter().map(|id| format!("broker {id}")).collect();
    Some(format!(
        "{} must reach {} {} first: restore connectivity or stop the broker",
        absent.join(", "),
        next.mode(),
        next.zookeeper_connect()
    ))
}

/// Returns the metadata store that `request` asks to switch to. A switch to raft always creates a
/// new raft group, because an earlier group may have lost its majority.
fn requested_target_store(
    request: &ChangeModeRequest,
    image: &ClusterImage,
) -> Result<StoreLocation, Status> {
    match request.to.as_str() {
        "raft" => {
            let voter =
                |id: i32, endpoint: &str| InitialVoter { id, endpoint: endpoint.to_owned() };
            let voters = image.controllers.values().map(|it| voter(it.id, &it.endpoint));
            Ok(StoreLocation::Raft { group: Uuid::new_v4(), voters: voters.collect() })
        }
        // Require the ensemble's address, except in a dry run: the ensemble may not exist yet.
        "zookeeper" if request.zookeeper_connect.is_empty() && !request.plan => {
            Err(Status::invalid_argument("specify the ensemble with --zookeeper HOST:PORT,..."))
        }
        "zookeeper" => Ok(StoreLocation::ZooKeeper { connect: request.zookeeper_connect.clone() }),
        other => Err(Status::invalid_argument(format!(
            "'{other}' is not a valid mode: choose raft or zookeeper"
        ))),
    }
}

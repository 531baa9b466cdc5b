//! What people ask about the mode: where the metadata is, whether it can move, and that it does.

use std::sync::Arc;
use std::time::Duration;

use metadata::switch::{Confirmation, FIRST_GENERATION, InitialVoter};
use metadata::{ClusterImage, Command, Controller, ModeRecord, Position, Store, target};
use tokio::task::JoinSet;
use tonic::Status;
use tracing::info;
use uuid::Uuid;

use grpc::{
    ChangeModeReply, ChangeModeRequest, CheckStoreReply, CheckStoreRequest, ConfirmCopyReply,
    ConfirmCopyRequest, DescribeModeReply, Precondition,
};

use super::{ControllerService, Unanswered};
use crate::epoch;
use crate::peers::Peers;
use crate::quorum::StoreError;
use crate::switch::Stores;
use crate::switch::copy::ask_hint;
use crate::switch::freeze::unprepared;
use crate::switch::progress::{Prepared, Step};

/// How long a store may take to show that a cluster could move there.
const CHECK_DEADLINE: Duration = Duration::from_secs(10);
/// How much later another controller may say so.
const ANSWER_DEADLINE: Duration = Duration::from_secs(2);
pub(super) const ONE_STORE: &str = "this controller does not support changing its metadata store";

impl ControllerService {
    pub(crate) fn mode_reply(&self) -> DescribeModeReply {
        let (hint, published) = (self.multiplexer.hint(), self.publication.current());
        let state = self.multiplexer.progress().subscribe().borrow().clone();
        let mut report = self.multiplexer.progress().report().clone();
        if report.problem.is_empty() {
            let waits = published.as_ref().and_then(|it| {
                self.leaderless_target().or_else(|| absent_brokers(&it.image, &state.prepared))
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

    /// The target elects no leader if it is unreachable, has lost its majority, or has lost its data.
    fn leaderless_target(&self) -> Option<String> {
        let leader = self.multiplexer.target()?.quorum.store().leadership().borrow().leader;
        leader.is_none().then(|| {
            "the target store has no leader; if its servers have lost their data or will not \
             return, run `janus mode abort` and switch again"
                .to_owned()
        })
    }

    /// Checks whether the cluster can move, and has it begin unless it was only asked to check.
    pub(crate) async fn change_mode_reply(
        &self,
        request: ChangeModeRequest,
    ) -> Result<ChangeModeReply, Status> {
        let refused =
            || ChangeModeReply { not_active: Some(self.not_active()), preconditions: Vec::new() };
        let Some(published) = self.publication.current() else { return Ok(refused()) };
        let image = &published.image;
        let mode = self.present_mode(image);
        let (next, preconditions) = if request.to.is_empty() {
            (None, Vec::new())
        } else {
            let next = next_store(&request, image)?;
            let preconditions = self.preconditions(&mode, &next, image).await;
            (Some(next), preconditions)
        };
        let met = preconditions.iter().all(|it| it.problem.is_empty());
        if met && !request.plan {
            info!("Received a mode switch request with target {next:?}");
            let planned = next.as_ref().map(|_| mode.generation + 1);
            self.multiplexer.progress().report().problem.clear();
            let command = Command::ChangeMode(ModeRecord { next, ..mode });
            match self.decide(&self.requests, vec![command]).await {
                Ok(answer) => {
                    let outcome = answer.outcomes.into_iter().next();
                    if let Some(Err(error)) = outcome {
                        return Err(Status::failed_precondition(error.to_string()));
                    }
                    planned.inspect(|generation| Step::Planned.reached(*generation));
                }
                Err(Unanswered::NotActive) => return Ok(refused()),
                Err(Unanswered::Busy) => {
                    return Err(Status::resource_exhausted("the controller's queue is full"));
                }
            }
        }
        Ok(ChangeModeReply { not_active: None, preconditions })
    }

    /// The store's own record, or what it would say in a cluster that never switched.
    fn present_mode(&self, image: &ClusterImage) -> ModeRecord {
        image.mode.as_deref().cloned().unwrap_or_else(|| ModeRecord {
            generation: FIRST_GENERATION,
            serves: self.multiplexer.hint().home,
            next: None,
            left_at_ms: 0,
        })
    }

    async fn preconditions(
        &self,
        mode: &ModeRecord,
        next: &Store,
        image: &Arc<ClusterImage>,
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
        let Some(stores) = self.multiplexer.stores() else {
            return vec![check("controllers", Some(ONE_STORE.into()))];
        };
        let mut preconditions = vec![
            check("another mode", here),
            check("no other switch", busy),
            check("controllers", self.silent_controllers(image).await),
            check(
                "metadata",
                stores.fits(next, image.clone()).await.err().map(|it| it.to_string()),
            ),
        ];
        if *next != (Store::ZooKeeper { connect: String::new() }) {
            // Each of them will have to open it.
            let (here, elsewhere) = tokio::join!(
                self.check_target(&**stores, next, image),
                self.out_of_reach(next, image)
            );
            preconditions.push(check(
                &next.mode().to_string(),
                here.err().map(|it| it.to_string()).or(elsewhere),
            ));
        }
        preconditions
    }

    /// Checks that this controller can use `next`, and that the switch may overwrite its contents.
    async fn check_target(
        &self,
        stores: &dyn Stores,
        next: &Store,
        image: &ClusterImage,
    ) -> Result<(), StoreError> {
        let found = within_deadline(async {
            stores.check(next).await?;
            stores.inspect(next).await
        })
        .await?;
        target::check_overwrite(image, next, &found.image, self.multiplexer.hint().lost_before)?;
        Ok(target::check_unused(image, &found)?)
    }

    /// What the other controllers that answer say against a store.
    async fn out_of_reach(&self, store: &Store, image: &ClusterImage) -> Option<String> {
        let store = serde_json::to_string(store).expect("the name of a store is JSON");
        let ask = |peers: Peers, controller: Arc<Controller>| {
            let store = store.clone();
            async move {
                let endpoint = peers.address(controller.id, &controller.endpoint);
                let mut client = peers.connect_at(controller.id, &endpoint).await.ok()?;
                let cluster_id = peers.cluster_id.to_string();
                let mut request = tonic::Request::new(CheckStoreRequest { cluster_id, store });
                request.set_timeout(CHECK_DEADLINE + ANSWER_DEADLINE);
                let problem = match client.check_store(request).await {
                    Ok(reply) => reply.into_inner().problem,
                    Err(status) => status.message().to_owned(),
                };
                (!problem.is_empty()).then(|| format!("controller {}: {problem}", controller.id))
            }
        };
        let problems = self.ask_others(image, ask).await;
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    pub(crate) async fn check_store_reply(
        &self,
        request: &CheckStoreRequest,
    ) -> Result<CheckStoreReply, Status> {
        let store = parse_store(&request.store)?;
        let stores = self.multiplexer.stores();
        let stores = stores.ok_or_else(|| Status::failed_precondition(ONE_STORE))?;
        let problem = within_deadline(stores.check(&store))
            .await
            .err()
            .map(|it| it.to_string())
            .unwrap_or_default();
        Ok(CheckStoreReply { problem })
    }

    /// The controllers that could not follow.
    async fn silent_controllers(&self, image: &ClusterImage) -> Option<String> {
        let ask = |peers: Peers, controller: Arc<Controller>| async move {
            let endpoint = peers.address(controller.id, &controller.endpoint);
            // Another one may listen there by now.
            let answers =
                ask_hint(&peers, &endpoint).await.is_some_and(|(id, _)| id == controller.id);
            (!answers).then(|| format!("controller {} at {endpoint}", controller.id))
        };
        let silent = self.ask_others(image, ask).await;
        (!silent.is_empty()).then(|| {
            format!(
                "no response from {}: start or upgrade it, or remove it permanently with `janus quorum remove ID`",
                silent.join(", ")
            )
        })
    }

    /// Asks all other controllers at once. What they have to say comes sorted.
    async fn ask_others<Asked>(
        &self,
        image: &ClusterImage,
        ask: impl Fn(Peers, Arc<Controller>) -> Asked,
    ) -> Vec<String>
    where
        Asked: Future<Output = Option<String>> + Send + 'static,
    {
        let others = image.controllers.values().filter(|it| it.id != self.id);
        let asked: JoinSet<_> = others.map(|it| ask(self.peers.clone(), it.clone())).collect();
        let mut answers: Vec<String> = asked.join_all().await.into_iter().flatten().collect();
        answers.sort();
        answers
    }

    pub(crate) fn confirm_copy_reply(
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
        progress.report().records_copied = request.records_copied;
        progress.confirm(Confirmation { target, holds: (position, request.fingerprint) });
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

fn parse_store(name: &str) -> Result<Store, Status> {
    serde_json::from_str(name)
        .map_err(|error| Status::invalid_argument(format!("invalid store name: {error}")))
}

/// The brokers that a switch waits for, and what to do about them.
fn absent_brokers(image: &ClusterImage, prepared: &Prepared) -> Option<String> {
    let next = image.mode.as_ref()?.next.as_ref()?;
    let absent = unprepared(image, prepared).filter(|brokers| !brokers.is_empty())?;
    let absent: Vec<String> = absent.iter().map(|id| format!("broker {id}")).collect();
    Some(format!(
        "{} must reach {} {} first: restore connectivity or stop the broker",
        absent.join(", "),
        next.mode(),
        next.zookeeper_connect()
    ))
}

/// The store that is asked for. A quorum is a new one each time: the last one may have lost its majority.
fn next_store(request: &ChangeModeRequest, image: &ClusterImage) -> Result<Store, Status> {
    match request.to.as_str() {
        "raft" => {
            let founder =
                |id: i32, endpoint: &str| InitialVoter { id, endpoint: endpoint.to_owned() };
            let voters = image.controllers.values().map(|it| founder(it.id, &it.endpoint));
            Ok(Store::Raft { group: Uuid::new_v4(), voters: voters.collect() })
        }
        // A dry run may come before there is an ensemble.
        "zookeeper" if request.zookeeper_connect.is_empty() && !request.plan => {
            Err(Status::invalid_argument("specify the ensemble with --zookeeper HOST:PORT,..."))
        }
        "zookeeper" => Ok(Store::ZooKeeper { connect: request.zookeeper_connect.clone() }),
        other => Err(Status::invalid_argument(format!(
            "'{other}' is not a valid mode: choose raft or zookeeper"
        ))),
    }
}

//! The simulated operator: a client that repairs the cluster by following the runbooks in
//! `docs/operations/recovery.md`.
//!
//! It knows what the commands print, and what happened to the hardware.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use config::directory::parse_uuid;
use grpc::change_quorum_request::Change;
use grpc::client::ControllerClient;
use grpc::{ChangeQuorumRequest, DescribeQuorumRequest, QuorumMember};
use kafka::messages::create_topics::CreatableTopic;
use kafka::messages::delete_topics::DeleteTopicState;
use kafka::messages::metadata::MetadataRequestTopic;
use kafka::messages::{CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest};
use metadata::switch::StoreHint;
use metadata::{ClusterImage, Mode, Position, Uuid};
use recovery::{ExportedMetadata, Options};
use strays::{BrokerStorageReport, ExistingTopic, RestoreOptions, StrayFilter, StraysRequest};
use tokio::time::{sleep, timeout};

use super::Client;
use super::switching::find_active_controller;
use super::wire::{RequestError, SERVER_TIMEOUT_MS, check_error_code};
use crate::cluster::{CLUSTER_ID, tool_credentials};
use crate::judge::{health_problems, now};

/// The pause before each round of checks and repairs.
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);

/// What faults have destroyed, which determines the recovery steps that the simulated operator
/// runs. If nothing was lost, the cluster must recover without any operator command.
#[derive(Clone, Default)]
pub struct Runbook {
    pub metadata_lost: bool,
    /// Whether to run only `janus mode recover`, once and without verifying the result.
    pub recover_only: bool,
    /// The metadata export to pass to `janus mode recover --from`.
    pub export: Option<(Position, ClusterImage)>,
}

/// The error of a failed runbook step. It is logged, but does not fail the simulation run.
type StepError = Box<dyn std::error::Error>;

/// Answers the confirmation prompt of `janus mode recover`. With `accepts_loss`, it confirms only
/// if every broker has reported its logs and the metadata store is intact.
#[derive(Default)]
struct RecoveryConfirmer {
    accepts_loss: bool,
    /// The partitions whose loss it has accepted.
    given_up: Vec<recovery::WaitingPartition>,
}

impl recovery::Operator for RecoveryConfirmer {
    fn confirm(&mut self, plan: &recovery::Plan) -> bool {
        let confirms = !self.accepts_loss || plan.silent_brokers.is_empty() && !plan.replaces_store;
        if confirms && self.accepts_loss {
            self.given_up.clone_from(&plan.waiting);
        }
        confirms
    }
}

impl Client {
    /// Repeats the runbook's checks and repairs until the cluster is healthy.
    pub async fn follow_runbook(&mut self, runbook: Runbook, controllers: Vec<(i32, String)>) {
        let cluster = recovery::ControllerConnector {
            cluster_id: CLUSTER_ID.into(),
            credentials: tool_credentials(),
            controllers: controllers.into_iter().collect(),
        };
        if runbook.recover_only {
            let export = runbook.export.map(|(position, image)| ExportedMetadata {
                name: "export".into(),
                position,
                image,
            });
            if let Err(error) =
                self.recover_metadata(&cluster, &Options { export, ..Options::default() }).await
            {
                self.log_event(error.to_string());
            }
            return;
        }
        loop {
            sleep(INTERVAL).await;
            match self.run_repair_round(&runbook, &cluster).await {
                Ok(()) => return self.log_event("the cluster is healthy"),
                Err(problem) => self.log_event(problem.to_string()),
            }
        }
    }

    /// Runs each check and repair of the recovery runbooks once. The error is the first problem
    /// that remains.
    async fn run_repair_round(
        &mut self,
        runbook: &Runbook,
        cluster: &recovery::ControllerConnector,
    ) -> Result<(), StepError> {
        if runbook.metadata_lost {
            self.recover_metadata(cluster, &Options::default()).await?;
            repair_voters(cluster, &self.metadata.directory_ids()).await?;
            self.repeat_deletions().await?;
        }
        active_controller(cluster).await?;
        self.probe_metadata_propagation()
            .await
            .map_err(|error| format!("a new topic does not reach every broker: {error}"))?;
        let mut reports = BTreeMap::new();
        for broker in 1..=self.history.brokers as i32 {
            reports.insert(broker, self.wire.call(broker, &StraysRequest::List, 0).await?.report);
        }
        if runbook.metadata_lost {
            self.restore_topics(&reports).await?;
        }
        let is_offline = reports.values().any(|it| !it.offline.is_empty());
        // A disk that is still faulty may come back.
        if is_offline && !self.evidence.borrow().has_active_fault {
            self.recover_metadata(
                cluster,
                &Options { accept_data_loss: true, ..Options::default() },
            )
            .await?;
        }
        if self.history.has_bucket() {
            let is_foreign = {
                let evidence = self.evidence.borrow();
                evidence.metadata_lost || evidence.bucket_taken
            };
            self.repair_tiers(runbook.metadata_lost || is_foreign).await?;
        }
        Ok(self.check_cluster_health()?)
    }

    /// Recovers the cluster metadata, as `janus mode recover` does.
    async fn recover_metadata(
        &self,
        cluster: &recovery::ControllerConnector,
        options: &Options,
    ) -> Result<(), StepError> {
        let mut confirmer =
            RecoveryConfirmer { accepts_loss: options.accept_data_loss, given_up: Vec::new() };
        let outcome = recovery::recover(cluster, options, &mut confirmer).await;
        let image = self.metadata.image();
        for partition in &confirmer.given_up {
            self.evidence.borrow_mut().check_accepted_loss(&image, partition);
        }
        match outcome {
            Ok(report) => self.log_event(format!(
                "janus mode recover: {} from {}, generation {}, {} topics restored, {} partitions waiting",
                report.result, report.from, report.generation, report.restored_topics.len(), report.waiting.len()
            )),
            Err(recovery::Error::NothingLost { .. }) => {}
            Err(error) => return Err(format!("janus mode recover: {error}").into()),
        }
        Ok(())
    }

    /// Deletes the topics that clients had deleted, but that a recovery from outdated metadata
    /// brought back.
    async fn repeat_deletions(&mut self) -> Result<(), StepError> {
        let image = self.metadata.image();
        let Some(topic) = image.topics.values().find(|it| self.metadata.was_deleted(it.id)) else {
            return Ok(());
        };
        self.evidence.borrow_mut().record_delete_request(&topic.name, Some(topic.id));
        let topics = vec![DeleteTopicState { name: None, topic_id: topic.id }];
        let request =
            DeleteTopicsRequest { topics, timeout_ms: SERVER_TIMEOUT_MS, ..Default::default() };
        self.wire.call_any_broker(&request, 6).await?;
        Err(format!("the deletion of topic {} had to be repeated", topic.name).into())
    }

    /// Runs `janus strays restore` for topics that clients have used but the metadata lacks.
    async fn restore_topics(
        &mut self,
        reports: &BTreeMap<i32, BrokerStorageReport>,
    ) -> Result<(), StepError> {
        let image = self.metadata.image();
        let is_missing =
            |id| !image.topic_names.contains_key(&id) && !self.metadata.was_deleted(id);
        let used: BTreeSet<Uuid> = self.evidence.borrow().logs.keys().map(|it| it.0).collect();
        let mut strays = reports
            .values()
            .flat_map(|it| &it.strays)
            .filter(|it| it.end_offset > 0 || it.topic_id.is_some_and(|id| used.contains(&id)));
        let Some(stray) = strays.find(|it| it.topic_id.is_some_and(is_missing)) else {
            return Ok(());
        };
        let rename =
            image.topics.contains_key(&*stray.topic).then(|| format!("restored-{}", now()));
        self.restore_topic_from_strays(
            reports,
            stray.topic_id,
            RestoreOptions { rename, allow_missing: true, ..Default::default() },
        )
        .await?;
        Err(format!("topic {} had to be restored from strays", stray.topic).into())
    }

    /// Restores a topic from the logs left on the brokers, as `janus strays restore` does.
    async fn restore_topic_from_strays(
        &mut self,
        reports: &BTreeMap<i32, BrokerStorageReport>,
        topic_id: Option<Uuid>,
        options: RestoreOptions,
    ) -> Result<(), StepError> {
        let image = self.metadata.image();
        let topics = image.topics.values().map(|it| ExistingTopic {
            name: it.name.to_string(),
            id: it.id,
            partitions: it.partitions,
        });
        let selection = StrayFilter { topic_id, ..StrayFilter::default() };
        let plan =
            strays::plan_restore(reports, &selection, &topics.collect::<Vec<_>>(), &options)?;
        self.log_event(format!(
            "janus strays restore {}{}",
            plan.topic,
            if options.replace { " --replace" } else { "" }
        ));
        self.evidence.borrow_mut().transactions.state_lost |=
            options.replace && plan.topic == "__transaction_state";
        for (broker, request) in plan.requests() {
            if let Some(error) = self.wire.call(*broker, request, 0).await?.error {
                return Err(error.into());
            }
        }
        Ok(())
    }

    fn check_cluster_health(&self) -> Result<(), String> {
        let mut image = self.metadata.image();
        for topic in &self.evidence.borrow().beyond_the_model {
            image.apply(&metadata::Record::TopicRemoved(topic.as_str().into()));
        }
        health_problems(&image, self.history.brokers).into_iter().next().map_or(Ok(()), Err)
    }

    /// Creates a topic to verify that all brokers receive metadata: a restored metadata store can
    /// look healthy although no broker follows it.
    async fn probe_metadata_propagation(&mut self) -> Result<(), RequestError> {
        let name = format!("probe-{}", now());
        let topic = CreatableTopic {
            name: name.as_str().into(),
            num_partitions: 1,
            replication_factor: self.history.brokers.min(3) as i16,
            ..Default::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: SERVER_TIMEOUT_MS,
            validate_only: false,
        };
        let response = self.wire.call_any_broker(&request, 5).await?;
        check_error_code(response.topics.first().map_or(-1, |it| it.error_code))?;
        sleep(super::PAUSE).await;
        let topic = MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        for broker in 1..=self.history.brokers as i32 {
            let response = self.wire.call(broker, &request, 12).await?;
            check_error_code(response.topics.first().map_or(-1, |it| it.error_code))?;
        }
        Ok(())
    }
}

/// Runs `janus quorum add` or `janus quorum replace` for every controller that is not a voter with
/// its current directory id.
async fn repair_voters(
    cluster: &recovery::ControllerConnector,
    directory_ids: &BTreeMap<i32, Uuid>,
) -> Result<(), StepError> {
    let (mut active, hint) = active_controller(cluster).await?;
    if hint.home.mode() != Mode::Raft {
        return Ok(());
    }
    let request = DescribeQuorumRequest { cluster_id: CLUSTER_ID.into(), ..Default::default() };
    let members = timeout(TIMEOUT, active.describe_quorum(request)).await??.into_inner().members;
    let is_current =
        |it: &QuorumMember| parse_uuid(&it.directory_id).as_ref() == directory_ids.get(&it.id);
    for id in cluster.controllers.keys() {
        if !members.iter().any(|it| it.id == *id && it.voter && is_current(it)) {
            recovery::add_voter(cluster, *id).await?;
        }
    }
    for old in members.into_iter().filter(|it| !is_current(it)) {
        let change = Some(Change::RemoveDirectoryId(old.directory_id));
        let request = ChangeQuorumRequest { cluster_id: CLUSTER_ID.into(), id: old.id, change };
        timeout(TIMEOUT, active.change_quorum(request)).await??;
    }
    Ok(())
}

async fn active_controller(
    cluster: &recovery::ControllerConnector,
) -> Result<(ControllerClient, StoreHint), StepError> {
    let endpoints: Vec<String> = cluster.controllers.values().cloned().collect();
    Ok(find_active_controller(&endpoints).await.ok_or("no controller is active")?)
}

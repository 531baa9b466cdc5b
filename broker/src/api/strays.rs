//! JanusStrays, a Janus-specific API. It lists, restores and deletes strays (logs that a broker
//! keeps but does not serve), and resumes followers that stopped replicating because their leader
//! lacks committed records.

use std::time::Duration;

use conditions::kinds;
use config::setting;
use kafka::{ErrorCode, PartitionId};
use metadata::recovery::{RecoveryCommand, RestoreTopic, first_recovered_epoch};
use metadata::{Command, ReplicaState, Uuid};
use security::Operation;
use strays::{BrokerStorageReport, StrayId, StraysRequest, StraysResponse};

use super::RequestContext;
use super::error::ApiError;
use super::forward::forward;
use crate::clock::now_ms;
use crate::condition_source;
use crate::replica::{StrayCommandError, StrayCommands, verify, vote};

const TIMEOUT: Duration = Duration::from_secs(25);

pub(super) async fn strays(context: RequestContext, request: StraysRequest) -> StraysResponse {
    let mut response = StraysResponse::default();
    match request {
        StraysRequest::Verify(request) if context.caller.authenticated_broker_id().is_some() => {
            response.verdict = Some(verify(&context.broker.replicas, request).await);
        }
        StraysRequest::Expire(proposals) if context.caller.authenticated_broker_id().is_some() => {
            response.votes = vote(context.broker.replicas.clone(), proposals).await;
        }
        request => match handle(&context, request).await {
            Ok(report) => response.report = report,
            Err(error) => response.error = Some(error.message),
        },
    }
    response
}

async fn handle(
    context: &RequestContext,
    request: StraysRequest,
) -> Result<BrokerStorageReport, ApiError> {
    let audit = |what: &str| {
        let requester = context.requester();
        tracing::info!(target: security::AUDIT_TARGET, "{} ({}) requested to {what}", requester.principal, requester.client);
    };
    match request {
        StraysRequest::List => {
            let image = context.broker.image();
            return run_blocking(context, move |it| Ok(it.report(&image))).await;
        }
        StraysRequest::Verify(_) | StraysRequest::Expire(_) => {
            return Err(ErrorCode::ClusterAuthorizationFailed.into());
        }
        StraysRequest::Status => return status_report(context).await,
        StraysRequest::Delete(stray) => {
            if !context.broker.settings.get(setting!("delete.topic.enable")) {
                return Err(ApiError::invalid_request(
                    "deletion is disabled by delete.topic.enable",
                ));
            }
            audit("delete a stray");
            run_blocking(context, move |it| it.delete(&stray)).await?;
        }
        StraysRequest::Resume { topic_id, partition } => {
            audit("resume a halted replica");
            run_blocking(context, move |it| it.resume_halted_follower((topic_id, partition)))
                .await?;
        }
        StraysRequest::Adopt { stray, topic, topic_id } => {
            metadata::control::check_topic_name(&topic)?;
            let image = context.broker.image();
            if image.topic_by_id(&topic_id).is_some() && stray.topic_id != Some(topic_id) {
                return Err(ApiError::invalid_request("the topic id belongs to another topic"));
            }
            audit("restore a stray");
            run_blocking(context, move |it| it.assign_to_topic(&stray, topic, topic_id)).await?;
        }
        StraysRequest::Create { topic, topic_id, replicas } => {
            let image = context.broker.image();
            if let Some(id) = replicas.iter().flatten().find(|id| !image.brokers.contains_key(*id))
            {
                return Err(ApiError::invalid_request(format!("broker {id} is not registered")));
            }
            // Give the restored topic a high initial leader epoch. Before its metadata was lost,
            // the topic may have used leader epochs that appear in none of its logs.
            let generation = context.broker.membership.images.load_with_position().epoch.generation;
            let epoch = first_recovered_epoch(
                generation,
                Duration::from_millis(now_ms().max(0).unsigned_abs()),
            );
            submit(context, restore_topic_command(&topic, topic_id, replicas, epoch)).await?
        }
        StraysRequest::Replace { topic_id, partition, stray } => {
            audit("replace the log of a partition");
            replace_log(context, (topic_id, partition), stray).await?;
        }
    }
    Ok(BrokerStorageReport::default())
}

async fn status_report(context: &RequestContext) -> Result<BrokerStorageReport, ApiError> {
    let (image, me) = (context.broker.image(), context.broker.options.id);
    let (broker, can_describe_configs) = (context.broker.clone(), can_describe_configs(context));
    run_blocking(context, move |commands| {
        let mut report = commands.report(&image);
        (report.strays, report.retired) = Default::default();
        let is_stopping = image.brokers.get(&me).is_some_and(|it| it.in_controlled_shutdown);
        report.is_stopping = Some(is_stopping);
        if !report.full_directories.is_empty() {
            let led = image.partitions_on(me).filter(|it| it.leader == Some(me));
            let read_only =
                led.filter(|it| is_stopping || it.replica_state(me) == ReplicaState::ReadOnly);
            report.read_only = read_only.map(|it| it.id.to_string()).collect();
        }
        report.conditions = condition_source::check(&broker);
        // The messages of these kinds contain the values of settings.
        let has_values = [kinds::SETTING_OVERRIDDEN.name, kinds::SETTINGS_DIFFER.name];
        report.conditions.retain(|it| can_describe_configs || !has_values.contains(&&*it.name));
        Ok(report)
    })
    .await
}

fn can_describe_configs(context: &RequestContext) -> bool {
    context
        .is_allowed_without_audit(&context.broker.image(), Operation::DescribeConfigs.on_cluster())
}

/// Builds the command that restores a topic whose configuration was lost with it.
fn restore_topic_command(topic: &str, id: Uuid, replicas: Vec<Vec<i32>>, epoch: i32) -> Command {
    Command::Recover(RecoveryCommand::Restore(RestoreTopic {
        name: topic.into(),
        id,
        replicas,
        configs: metadata::restored_topic_configs(topic),
        epoch,
    }))
}

/// Replaces a partition's log with a stray. The swap happens when this broker applies its own
/// election as leader, so a log never changes within a leader epoch.
async fn replace_log(
    context: &RequestContext,
    key: PartitionId,
    stray: Option<StrayId>,
) -> Result<(), ApiError> {
    let image = context.broker.image();
    let staged = run_blocking(context, move |it| it.stage_restore(&image, key, stray)).await?;
    let ((topic_id, partition), broker) = (key, context.broker.options.id);
    submit(
        context,
        Command::ElectReplica { topic_id, partition, broker, log_epoch: staged.log_epoch },
    )
    .await?;
    run_blocking(context, move |it| it.check_restored(&staged)).await
}

async fn submit(context: &RequestContext, command: Command) -> Result<(), ApiError> {
    forward(context, &[command], TIMEOUT).await.pop().expect("one outcome per command").map(drop)
}

async fn run_blocking<T: Send + 'static>(
    context: &RequestContext,
    work: impl FnOnce(&StrayCommands<'_>) -> Result<T, StrayCommandError> + Send + 'static,
) -> Result<T, ApiError> {
    let replicas = context.broker.replicas.clone();
    let done = crate::blocking::run(move || work(&StrayCommands(&replicas))).await;
    done.map_err(|_| ErrorCode::UnknownServerError)?
        .map_err(|error| ApiError::invalid_request(error.to_string()))
}

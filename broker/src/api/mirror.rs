//! JanusMirror, a Janus-specific API. It creates mirrored topics, changes their state, and serves
//! the copier's appends.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use kafka::ErrorCode;
use metadata::control::{CreateTopic, MirrorCommand, PartitionLeader, enables_tiering};
use metadata::{ClusterImage, Command, Mirror, Uuid};
use mirror_protocol::{
    Append, BatchIdentity, Failure, Inspection, LogPosition, MirrorRequest, MirrorResponse,
    NewTopic, Outcome, PartitionId, Probe, Truncation,
};
use tokio::time::timeout;

use super::RequestContext;
use super::error::ApiError;
use super::forward::{DEFAULT_TIMEOUT, catch_up_and_load_image, forward};
use super::lookup::{find_replica, find_topic};
use super::tier::check_may_enable;
use crate::blocking;
use crate::broker::Broker;
use crate::control::Requester;
use crate::replica::{
    Copied, Partition, ProduceCompletion, ReplicaError, ReplicaManager, TieredBatch,
};

/// How long an append waits for replication. It is short, because the copier's next append for the
/// other partitions waits too.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an append waits for the controller to store a deletion. The copier repeats it later.
const DELETION_TIMEOUT: Duration = Duration::from_millis(500);
/// The highest offset at which a log may restart. A batch header allows no higher one.
const OFFSET_MAX: i64 = i64::MAX - (1 << 32);
const TIER_READS_AT_ONCE: usize = 16;

pub(super) async fn mirror(context: RequestContext, request: MirrorRequest) -> MirrorResponse {
    handle(context, request).await.unwrap_or_else(|error| MirrorResponse::Failed(failure(error)))
}

async fn handle(
    context: RequestContext,
    request: MirrorRequest,
) -> Result<MirrorResponse, ApiError> {
    let image = match request {
        MirrorRequest::List { is_current: true } | MirrorRequest::ListFormer(_) => {
            catch_up_and_load_image(&context).await?
        }
        _ => context.broker.image(),
    };
    Ok(match request {
        MirrorRequest::List { .. } => {
            MirrorResponse::Listed(image.mirrored_topics().map(|it| Mirror::clone(it)).collect())
        }
        MirrorRequest::ListFormer(name) => {
            let former = image.former_mirrors.values().filter(|it| it.name == name);
            MirrorResponse::Listed(former.map(|it| Mirror::clone(it)).collect())
        }
        MirrorRequest::Create(topics) => {
            check_may_enable(&context, topics.iter().any(|it| enables_tiering(&it.configs)))?;
            submit(&context, topics.into_iter().map(|it| creation(it, -1))).await
        }
        MirrorRequest::CreateReplicated(topic, replication_factor) => {
            submit(&context, std::iter::once(creation(topic, replication_factor))).await
        }
        MirrorRequest::Change(changes) => {
            submit(&context, changes.into_iter().map(MirrorCommand::Change)).await
        }
        MirrorRequest::Inspect(probes) => inspect(context.broker.clone(), image, probes).await?,
        MirrorRequest::Append(appends) => {
            MirrorResponse::Appended(append(&context.broker, &image, appends).await)
        }
        MirrorRequest::Truncate(truncation) => MirrorResponse::Changed(vec![
            truncate(&context, &image, truncation).await.map_err(failure),
        ]),
    })
}

fn creation(new: NewTopic, replication_factor: i16) -> MirrorCommand {
    let NewTopic { topic, partitions, configs, name, source } = new;
    let topic = CreateTopic {
        name: topic,
        id: Uuid::new_v4(),
        partitions,
        replication_factor,
        assignments: Vec::new(),
        configs,
        validate_only: false,
    };
    MirrorCommand::Create { topic, name, source }
}

async fn submit(
    context: &RequestContext,
    commands: impl Iterator<Item = MirrorCommand>,
) -> MirrorResponse {
    let commands = Vec::from_iter(commands.map(Command::Mirror));
    let outcomes = forward(context, &commands, DEFAULT_TIMEOUT).await;
    MirrorResponse::Changed(outcomes.into_iter().map(|it| it.map(drop).map_err(failure)).collect())
}

async fn inspect(
    broker: Arc<Broker>,
    image: Arc<ClusterImage>,
    probes: Vec<Probe>,
) -> Result<MirrorResponse, ApiError> {
    let replicas = broker.replicas.clone();
    let inspected = blocking::run(move || {
        let each =
            probes.iter().map(|it| find(&broker, &image, it.partition)?.inspect(it.batch_at));
        Vec::from_iter(each)
    });
    let inspected = inspected.await.map_err(|_| ErrorCode::UnknownServerError)?;
    let completed = stream::iter(inspected).map(|it| with_tiered_batch(&replicas, it));
    Ok(MirrorResponse::Inspected(
        completed.buffered(TIER_READS_AT_ONCE).map(|it| it.map_err(failure)).collect().await,
    ))
}

async fn with_tiered_batch(
    replicas: &ReplicaManager,
    inspected: Result<(Inspection, Option<TieredBatch>), ReplicaError>,
) -> Result<Inspection, ReplicaError> {
    let (mut inspection, tiered) = inspected?;
    if let Some((tier, offset)) = tiered {
        let store = replicas.disks().required_tier_store()?;
        let header = store.batch_at(&*store.manifest(&tier).await?, offset).await?;
        inspection.batch = Some(BatchIdentity::of(&header));
    }
    Ok(inspection)
}

async fn append(
    broker: &Broker,
    image: &ClusterImage,
    mut appends: Vec<Append>,
) -> Vec<Outcome<LogPosition>> {
    let (completion, mut restarts) = (ProduceCompletion::new(appends.len()), Vec::new());
    let mut started = Vec::with_capacity(appends.len());
    for (slot, append) in appends.iter_mut().enumerate() {
        let records = std::mem::take(&mut append.records).to_bytes();
        started.push(find(broker, image, append.partition).and_then(|partition| {
            match partition.append_copied(append, records, (&completion, slot))? {
                Copied::Appended => Ok(partition),
                Copied::NeedsRestart(offset) if offset > OFFSET_MAX => {
                    Err(ReplicaError::OffsetOutOfRange)
                }
                Copied::NeedsRestart(offset) => {
                    let leader = leader(broker, append.partition, append.leader_epoch);
                    restarts.push(Command::Mirror(MirrorCommand::RestartLog { leader, offset }));
                    Err(ReplicaError::FencedLeaderEpoch)
                }
            }
        }));
    }
    completion.complete_slot(None, Ok(()));
    let restarting = async {
        if !restarts.is_empty() {
            // The copier sees the outcome in its next inspection.
            let (controller, requester) = (&broker.membership.controller, Requester::broker());
            controller.submit(&restarts, &requester, REPLICATION_TIMEOUT).await.ok();
        }
    };
    _ = tokio::join!(restarting, timeout(REPLICATION_TIMEOUT, completion.wait()));
    for (slot, partition) in started.iter_mut().enumerate().filter(|it| it.1.is_ok()) {
        if let Err(error) = completion.outcome(slot).unwrap_or(Err(ReplicaError::TimedOut)) {
            *partition = Err(error);
        }
    }
    record_deletions(broker, image, &started, &mut appends).await;
    let each = started.into_iter().zip(&appends);
    each.map(|(it, append)| it.and_then(|it| it.follow_source_start(append)).map_err(failure))
        .collect()
}

/// Has the controller store the source's log start offsets, so that a later leader cannot bring the
/// records back. Lowers each `source_start_offset` to what is stored.
async fn record_deletions(
    broker: &Broker,
    image: &ClusterImage,
    partitions: &[Result<Arc<Partition>, ReplicaError>],
    appends: &mut [Append],
) {
    let (mut commands, mut unrecorded) = (Vec::new(), Vec::new());
    for (partition, append) in partitions.iter().zip(appends) {
        let Some(partition) = partition.as_ref().ok().filter(|_| append.source_start_offset > 0)
        else {
            continue;
        };
        let recorded =
            image.partitions.get(&partition.id).map_or(0, |it| it.states.log.deleted_below);
        let committed = partition.offsets().map_or(0, |it| it.high_watermark);
        let offset = append.source_start_offset.min(committed);
        append.source_start_offset = offset.min(recorded);
        if offset > recorded {
            commands.push(Command::RecordDeletion {
                broker: broker.options.id,
                topic_id: append.partition.topic_id,
                partition: append.partition.index,
                leader_epoch: append.leader_epoch,
                offset,
            });
            unrecorded.push((append, offset));
        }
    }
    if commands.is_empty() {
        return;
    }
    let controller = &broker.membership.controller;
    let outcomes = controller.submit(&commands, &Requester::broker(), DELETION_TIMEOUT).await;
    for ((append, offset), outcome) in unrecorded.into_iter().zip(outcomes.iter().flatten()) {
        if outcome.is_ok() {
            append.source_start_offset = offset;
        }
    }
}

/// Saves the records as a stray, and then has the leader elected again, uncleanly. It truncates
/// when it applies that election, and its followers then save and truncate their copies.
async fn truncate(
    context: &RequestContext,
    image: &ClusterImage,
    Truncation { partition: id, leader_epoch, offset }: Truncation,
) -> Result<(), ApiError> {
    let broker = &context.broker;
    let partition = find(broker, image, id)?;
    if offset < 0 {
        return Err(ReplicaError::OffsetOutOfRange.into());
    }
    let tier = partition.tier();
    if tier.as_ref().is_some_and(|it| (1..it.end_offset).contains(&offset)) {
        return Err(ReplicaError::MirrorChanged.into());
    }
    let (replicas, staged) = (broker.replicas.clone(), partition.clone());
    let saved = blocking::run(move || -> Result<(), ApiError> {
        let (plan, high_watermark) = staged.plan_mirror_truncation(leader_epoch, offset)?;
        if plan.summary.size_bytes > 0 {
            let strays = replicas.logs().strays();
            let saved =
                strays.save_log_suffix_as_stray(&staged.id, id.topic_id, &plan, high_watermark);
            saved.map_err(|it| {
                ApiError::invalid_request(format!("cannot save the records: {it}"))
            })?;
        }
        staged.stage_mirror_truncation(leader_epoch, offset, &plan);
        Ok(())
    });
    saved.await.map_err(|_| ErrorCode::UnknownServerError)??;
    let leader = leader(broker, id, leader_epoch);
    let command = Command::Mirror(match tier {
        Some(_) => MirrorCommand::ElectForTieredTruncation { leader, offset },
        None => MirrorCommand::ElectForTruncation(leader),
    });
    let controller = &broker.membership.controller;
    let elected = controller.submit_one(command, &Requester::broker(), DEFAULT_TIMEOUT).await?;
    if elected.is_err() || partition.offsets()?.log_end_offset > offset {
        return Err(ReplicaError::MirrorChanged.into());
    }
    context.audit(format_args!(
        "truncated the mirrored partition {} to offset {offset}",
        partition.id
    ));
    Ok(())
}

fn find(
    broker: &Broker,
    image: &ClusterImage,
    id: PartitionId,
) -> Result<Arc<Partition>, ReplicaError> {
    let topic_id = find_topic(image, "", id.topic_id)?;
    find_replica(&broker.replicas, image, topic_id, id.index)
}

fn leader(broker: &Broker, id: PartitionId, leader_epoch: i32) -> PartitionLeader {
    PartitionLeader {
        broker: broker.options.id,
        topic_id: id.topic_id,
        partition: id.index,
        leader_epoch,
    }
}

fn failure(error: impl Into<ApiError>) -> Failure {
    let ApiError { code, message } = error.into();
    Failure::new(code, message)
}

//! Topics that are created on demand: those in a Metadata request, and internal topics on first
//! use.

use std::time::Duration;

use ::metadata::control::CreateTopic;
use ::metadata::features::RESERVED_TOPICS;
use ::metadata::{Command, ControlError, OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC, Uuid};
use config::{Setting, setting};
use kafka::{ErrorCode, Str};

use super::RequestContext;
use super::error::ApiError;
use crate::broker::Broker;
use crate::control::Requester;
use crate::transactions::{are_transactions_enabled, state_topic_spec};

const INTERNAL_TOPIC_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a coordinator's internal topic unless it exists. The broker acts as itself rather than
/// as the client, because clients need no permission to trigger this.
pub(super) async fn ensure_internal_topic(context: &RequestContext, name: &'static str) {
    let broker = &context.broker;
    if broker.image().topics.contains_key(name) {
        return;
    }
    let command = create_topic_command(broker, &Str::from_static(name));
    let controller = &broker.membership.controller;
    match controller.submit_one(command, &Requester::broker(), INTERNAL_TOPIC_TIMEOUT).await {
        Ok(Ok(_) | Err(ControlError::TopicAlreadyExists(_))) => {}
        Ok(Err(error)) => tracing::warn!("cannot create topic {name}: {error}"),
        Err(error) => tracing::warn!("cannot create topic {name}: {error}"),
    }
}

/// Creates topics with the cluster's defaults (internal topics with their own), and waits until
/// this broker's image has them. Returns the topics that could not be created, with their errors.
pub(super) async fn create_topics_on_demand(
    context: &RequestContext,
    names: &[Str],
    timeout: Duration,
) -> Vec<(Str, ErrorCode)> {
    let broker = &context.broker;
    // Do not auto-create reserved internal topics: they would get the ordinary topic defaults,
    // which do not suit the coordinator that uses them once its feature is enabled.
    let is_reserved = |name: &Str| match &**name {
        TRANSACTION_STATE_TOPIC => !are_transactions_enabled(&broker.image()),
        name => RESERVED_TOPICS.contains(&name),
    };
    let (reserved, names): (Vec<Str>, Vec<Str>) = names.iter().cloned().partition(is_reserved);
    let reserved = reserved.into_iter().map(|name| (name, ErrorCode::UnknownTopicOrPartition));
    let commands: Vec<Command> =
        names.iter().map(|name| create_topic_command(broker, name)).collect();
    let controller = &broker.membership.controller;
    let Ok(outcomes) = controller.submit(&commands, &context.requester(), timeout).await else {
        let failed = |name: &Str| (name.clone(), ErrorCode::LeaderNotAvailable);
        return names.iter().map(failed).chain(reserved).collect();
    };
    let failures = names.iter().zip(outcomes).filter_map(|(name, outcome)| match outcome {
        // Treat an existing topic as success, because a concurrent request may have created it.
        Ok(_) | Err(ControlError::TopicAlreadyExists(_)) => None,
        Err(error) => Some((name.clone(), ApiError::from(error).code)),
    });
    failures.chain(reserved).collect()
}

fn create_topic_command(broker: &Broker, name: &Str) -> Command {
    let internal = match &**name {
        OFFSETS_TOPIC => Some(broker.offsets_topic_spec()),
        TRANSACTION_STATE_TOPIC => Some(state_topic_spec(&broker.settings)),
        _ => None,
    };
    // Pass -1 for a key that this broker's configuration does not set, so that the controller's
    // default applies.
    let own =
        |key: Setting<i32>| if broker.settings.is_set(key) { broker.settings.get(key) } else { -1 };
    let (partitions, replication_factor, configs) = internal.unwrap_or_else(|| {
        let replication_factor = own(setting!("default.replication.factor"));
        let replication_factor = i16::try_from(replication_factor).unwrap_or(i16::MAX);
        (own(setting!("num.partitions")), replication_factor, Default::default())
    });
    Command::CreateTopic(CreateTopic {
        name: (&**name).into(),
        id: Uuid::new_v4(),
        partitions,
        replication_factor,
        assignments: Vec::new(),
        configs,
        validate_only: false,
    })
}

//! Topics that are created on demand: those in a Metadata request.

use std::time::Duration;

use ::metadata::control::CreateTopic;
use ::metadata::{Command, ControlError, Uuid};
use config::{Setting, setting};
use kafka::{ErrorCode, Str};

use super::RequestContext;
use super::error::ApiError;
use crate::broker::Broker;
use crate::internal_topics;

/// Creates topics with the cluster's defaults (internal topics with their own), and waits until
/// this broker's image has them. Returns the topics that could not be created, with their errors.
pub(super) async fn create_topics_on_demand(
    context: &RequestContext,
    names: &[Str],
    timeout: Duration,
) -> Vec<(Str, ErrorCode)> {
    let broker = &context.broker;
    // Do not create an internal topic before the feature levels enable its coordinator.
    let is_reserved = |name: &Str| !internal_topics::is_enabled(&broker.image(), name);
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
    if let Some(command) =
        internal_topics::creation_command(&broker.settings, &broker.image(), name)
    {
        return command;
    }
    // Pass -1 for a key that this broker's configuration does not set, so that the controller's
    // default applies.
    let own = |key: Setting<i32>| broker.settings.get_if_set(key).unwrap_or(-1);
    let replication_factor = own(setting!("default.replication.factor"));
    Command::CreateTopic(CreateTopic {
        name: (&**name).into(),
        id: Uuid::new_v4(),
        partitions: own(setting!("num.partitions")),
        replication_factor: i16::try_from(replication_factor).unwrap_or(i16::MAX),
        assignments: Vec::new(),
        configs: Default::default(),
        validate_only: false,
    })
}

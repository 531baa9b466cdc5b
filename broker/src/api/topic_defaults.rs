//! The defaults of topics: the partition count, the replication factor and the minimum ISR.
//!
//! Kafka takes these defaults from the controller's configuration in KRaft mode, and from the
//! broker's in ZooKeeper mode. Janus uses the controller's value if one is set, and otherwise this
//! broker's.

use std::time::Duration;

use config::{Setting, Settings, compared, server_key, setting};
use metadata::MinIsr;
use metadata::control::CreateTopic;

use super::RequestContext;
use super::forward::while_lease_valid;
use crate::control::SubmitError;

const PARTITIONS: Setting<i32> = setting!("num.partitions");
const FACTOR: Setting<i32> = setting!("default.replication.factor");

/// `settings` with the defaults that are in force where `factor` replicas are possible.
pub(super) fn with_replication_defaults(settings: &Settings, factor: usize) -> Settings {
    let mut settings = settings.clone();
    let factors = compared::REPLICATION_FACTORS.map(|it| (it, factor));
    let minimums = compared::MIN_ISRS.map(|it| (it, MinIsr::new(None).for_factor(factor)));
    for (name, value) in factors.into_iter().chain(minimums) {
        settings.set_default(server_key(name).expect("they are keys of servers"), value);
    }
    settings
}

/// Fills in each topic's missing partition count and replication factor from this broker's
/// configuration, unless the controller sets its own default.
pub(super) async fn fill_in_broker_defaults(
    context: &RequestContext,
    topics: &mut [CreateTopic],
    timeout: Duration,
) -> Result<(), SubmitError> {
    let settings = &context.broker.settings;
    let needs_default = |it: &CreateTopic| {
        it.assignments.is_empty()
            && ((it.partitions == -1 && settings.is_set(PARTITIONS))
                || (it.replication_factor == -1 && settings.is_set(FACTOR)))
    };
    if timeout.is_zero() || !topics.iter().any(needs_default) {
        return Ok(());
    }
    let controller = context.broker.membership.controller.describe_quorum(timeout);
    let controller = while_lease_valid(context, controller).await?;
    // Use this broker's default only if the controller reports that it does not set the key.
    // Otherwise pass -1, so that the controller applies its own default. That includes older
    // controllers, which report no settings.
    let own = |key: Setting<i32>| {
        let is_unset = controller.settings.iter().any(|it| it.key == key.name() && it.is_default);
        settings.get_if_set(key).filter(|_| is_unset).unwrap_or(-1)
    };
    for topic in topics.iter_mut().filter(|it| needs_default(it)) {
        if topic.partitions == -1 {
            topic.partitions = own(PARTITIONS);
        }
        if topic.replication_factor == -1 {
            topic.replication_factor = i16::try_from(own(FACTOR)).unwrap_or(i16::MAX);
        }
    }
    Ok(())
}

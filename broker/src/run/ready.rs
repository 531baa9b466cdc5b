//! Logs that the broker is ready, using the Kafka log messages that Testcontainers and start
//! scripts wait for.

use std::sync::Arc;

use crate::broker::Broker;

/// Logs the "started" messages once the broker's own metadata image shows it as unfenced.
pub(super) async fn log_when_unfenced(broker: Arc<Broker>) {
    let id = broker.options.id;
    let mut images = broker.membership.images.changes();
    let mut epochs = broker.membership.broker_epoch.clone();
    // Compare the broker epoch too: the image may still have the previous process's registration.
    let is_unfenced = || {
        let epoch = broker.membership.current_broker_epoch();
        broker.image().brokers.get(&id).is_some_and(|it| it.epoch == epoch && !it.fenced)
    };
    while !is_unfenced() {
        tokio::select! {
            Ok(()) = images.changed() => {}
            Ok(()) = epochs.changed() => {}
            else => return,
        }
    }
    let image = broker.image();
    if let Some(warning) =
        image.brokers.get(&id).and_then(|it| image.shared_address_warning(id, &it.listeners))
    {
        tracing::warn!("{warning}");
    }
    // Log the same startup messages as Kafka, for tools that wait for them. The first and third are
    // from KRaft mode, and the second is from releases before Kafka 4.0.
    tracing::info!("broker {id} is unfenced. Transitioning from RECOVERY to RUNNING");
    tracing::info!("[KafkaServer id={id}] started");
    tracing::info!("Kafka Server started (Janus broker {id})");
}

//! Runs one task per listener, and applies changes of the dynamic configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use config::Listener;
use metadata::ClusterImage;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use super::listener::{self, BoundListener};
use super::quota::ConnectionQuota;
use crate::blocking;
use crate::broker::Broker;
use crate::limits::FileDescriptorBudget;
use crate::network::DynamicConfigs;

const RETRY_BACKOFF: Duration = Duration::from_secs(30);
/// How long a starting broker waits to be unfenced before it serves its listeners anyway, so that
/// tools can query why it is fenced.
const UNFENCE_TIMEOUT: Duration = Duration::from_secs(3);

struct ListenerSupervisor {
    broker: Arc<Broker>,
    quota: Arc<ConnectionQuota>,
    /// The ports that were bound at startup and are not served yet.
    bound: Vec<BoundListener>,
    running: BTreeMap<String, (Listener, JoinHandle<()>)>,
}

/// Serves every listener once the first metadata has arrived and this broker is unfenced.
///
/// Until then clients wait in the kernel's backlog, because librdkafka would trust a response
/// without brokers or a controller. If this broker rejects the controllers' metadata, listeners
/// open anyway so that `janus status` can report why.
pub async fn serve(bound: Vec<BoundListener>, broker: Arc<Broker>) {
    bound.iter().for_each(|it| tracing::info!("listening on {} ({})", it.address, it.name));
    tokio::select! {
        biased;
        () = wait_until_unfenced(&broker) => {}
        () = broker.membership.rejection.wait_for_controller_halt() => {}
    }
    let shared = broker.clone();
    tokio::spawn(async move { shared.sessions.run_idle_expiry().await });
    let (budget, replicas) = (FileDescriptorBudget::of_process(), broker.replicas.clone());
    let lend_to_logs =
        move |count| replicas.logs().set_spare_descriptors(budget.spare_files(count));
    let quota = Arc::new(ConnectionQuota::new(
        broker.network.subscribe(),
        budget.connections,
        lend_to_logs,
    ));
    let mut supervisor =
        ListenerSupervisor { broker: broker.clone(), quota, bound, running: BTreeMap::new() };
    let mut images = broker.membership.images.changes();
    let (mut applied, mut is_starting) = (Some(DynamicConfigs::default()), true);
    loop {
        let wanted = broker.network.dynamic_configs(&broker.image());
        let configured = if applied.as_ref() == Some(&wanted) {
            Ok(())
        } else {
            apply_network_configs(broker.clone(), wanted.clone()).await
        };
        applied = configured.is_ok().then(|| wanted.clone());
        // Fall back to the startup handling of an invalid dynamic configuration only until a valid
        // one has been applied. After that, an invalid configuration leaves the previous values in
        // effect.
        is_starting &= configured.is_err();
        let withheld = if is_starting {
            apply_startup_fallback(broker.clone(), wanted.clone()).await
        } else {
            BTreeSet::new()
        };
        let result = configured.and(supervisor.reconcile(&withheld).await.map_err(Into::into));
        if let Err(error) = &result {
            tracing::error!("cannot apply the dynamic configuration of this broker: {error}");
        }
        let retry_at = Instant::now() + RETRY_BACKOFF;
        while broker.network.dynamic_configs(&broker.image()) == wanted {
            tokio::select! {
                biased;
                _ = images.changed() => {}
                () = sleep_until(retry_at), if result.is_err() => break,
            }
        }
    }
}

async fn apply_network_configs(
    broker: Arc<Broker>,
    dynamic: DynamicConfigs,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    blocking::run(move || broker.network.apply(&dynamic)).await??;
    tracing::info!("applied the dynamic configuration of listeners and connection limits");
    Ok(())
}

/// Handles a dynamic configuration that fails at startup. Returns the listeners to keep closed.
async fn apply_startup_fallback(broker: Arc<Broker>, dynamic: DynamicConfigs) -> BTreeSet<String> {
    let config = broker.network.config();
    let withheld = blocking::run(move || broker.network.apply_startup_fallback(dynamic)).await;
    withheld.unwrap_or_else(|_| config.listeners.keys().cloned().collect())
}

async fn wait_until_unfenced(broker: &Broker) {
    let membership = &broker.membership;
    membership.images.wait_for_first().await;
    let is_unfenced = |image: &ClusterImage| {
        let registration = image.brokers.get(&broker.options.id);
        registration.is_some_and(|it| it.epoch == membership.current_broker_epoch() && !it.fenced)
    };
    let mut changes = membership.images.changes();
    timeout(UNFENCE_TIMEOUT, changes.wait_for(|_| is_unfenced(&broker.image()))).await.ok();
}

impl ListenerSupervisor {
    async fn reconcile(&mut self, withheld: &BTreeSet<String>) -> io::Result<()> {
        let config = self.broker.network.config();
        for (name, (listener, task)) in std::mem::take(&mut self.running) {
            if config.listeners.get(&name).is_some_and(|it| it.listener == listener) {
                self.running.insert(name, (listener, task));
            } else {
                task.abort();
                task.await.ok();
                tracing::info!("closed listener {name} and its connections");
            }
        }
        let mut result = Ok(());
        for wanted in config.listeners.values() {
            let name = &wanted.listener.name;
            if self.running.contains_key(name) {
                continue;
            }
            if withheld.contains(name) {
                tracing::error!(
                    "listener {name} serves no connections until its dynamic security settings can be applied"
                );
            } else {
                result = result.and(self.start(&wanted.listener).await);
            }
        }
        result
    }

    async fn start(&mut self, wanted: &Listener) -> io::Result<()> {
        let bound = match self.bound.iter().position(|it| *it.name == wanted.name) {
            Some(index) => self.bound.remove(index),
            None => {
                let bound =
                    listener::bind(&wanted.name, &blocking::in_place(|| wanted.bind_addresses())?)
                        .await;
                let bound = bound.map_err(|error| {
                    io::Error::other(format!("cannot bind {}: {error}", wanted.bind_address()))
                })?;
                tracing::info!("listening on {} ({})", bound.address, bound.name);
                bound
            }
        };
        let task = tokio::spawn(listener::serve(bound, self.broker.clone(), self.quota.clone()));
        self.running.insert(wanted.name.clone(), (wanted.clone(), task));
        Ok(())
    }
}

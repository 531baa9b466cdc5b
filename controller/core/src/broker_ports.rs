//! Tracks which broker ports this controller can reach, so that a refused connection can be taken
//! to mean that the broker's process has exited.
//!
//! A firewall also refuses connections. So a refusal counts only at a port that this controller has
//! connected to before. Standby controllers connect in advance, to be ready when they take over.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use imbl::OrdMap;
use metadata::{Broker, BrokerId, ClusterImage, Listener};
use net::probe;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use util::locks;

const RETRY_BACKOFF: Duration = Duration::from_secs(2);

type BrokerAddress = (BrokerId, String);

/// The addresses at which brokers are probed.
#[derive(Debug, Default)]
pub struct BrokerProbeTargets {
    inter_broker_listener: String,
    /// Overrides for the brokers' advertised addresses (`janus.peer.address.map`).
    mapped: BTreeMap<BrokerId, String>,
    brokers: watch::Sender<OrdMap<BrokerId, Arc<Broker>>>,
    reached: Mutex<BTreeSet<BrokerAddress>>,
}

impl BrokerProbeTargets {
    pub fn new(inter_broker_listener: String, mapped: BTreeMap<BrokerId, String>) -> Self {
        Self { inter_broker_listener, mapped, ..Self::default() }
    }

    /// Updates the set of brokers whose ports are probed. When a broker is fenced, its ports are no
    /// longer recorded as reachable. A new firewall rule that refuses probes therefore gets a
    /// running broker fenced at most once.
    pub(crate) fn update_brokers(&self, image: &ClusterImage) {
        if *self.brokers.borrow() != image.brokers {
            let before = self.brokers.send_replace(image.brokers.clone());
            self.lock_reachable_ports().retain(|(id, _)| {
                before
                    .get(id)
                    .zip(image.brokers.get(id))
                    .is_some_and(|(was, is)| was.fenced || !is.fenced)
            });
        }
    }

    /// The addresses that must all refuse connections before the broker counts as dead. Empty if
    /// none was ever reachable, in which case only session expiry fences the broker.
    pub(crate) fn addresses_to_probe(&self, broker: &Broker) -> Vec<String> {
        let (addresses, reached) = (self.addresses(broker), self.lock_reachable_ports());
        let is_known = addresses.iter().any(|it| reached.contains(&(broker.id, it.clone())));
        if is_known { addresses } else { Vec::new() }
    }

    /// Connects to each broker's ports to learn which are reachable from this controller. Keeps
    /// retrying for unfenced brokers that have no reachable port.
    pub(crate) async fn discover_reachable_ports(&self) -> ! {
        let mut changes = self.brokers.subscribe();
        let (mut attempts, mut pending) = (JoinSet::new(), BTreeSet::new());
        let mut include_fenced = true;
        loop {
            let brokers = changes.borrow_and_update().clone();
            self.lock_reachable_ports().retain(|(id, address)| {
                brokers.get(id).is_some_and(|it| self.addresses(it).contains(address))
            });
            let wanted = brokers.values().filter(|it| include_fenced || !it.fenced);
            for broker in wanted.filter(|it| self.addresses_to_probe(it).is_empty()) {
                let ports = self.addresses(broker).into_iter().map(|it| (broker.id, it));
                for port in ports.filter(|port| pending.insert(port.clone())) {
                    attempts
                        .spawn(async move { (probe::accepts_connections(&port.1).await, port) });
                }
            }
            include_fenced = loop {
                tokio::select! {
                    biased;
                    Some(ended) = attempts.join_next() => {
                        let Ok((accepted, port)) = ended else { continue };
                        pending.remove(&port);
                        self.lock_reachable_ports().extend(accepted.then_some(port));
                    }
                    Ok(()) = changes.changed() => break true,
                    () = sleep(RETRY_BACKOFF) => break false,
                }
            };
        }
    }

    /// Selects the listeners to probe: the inter-broker listener, or all listeners if the broker
    /// has none with that name. A client listener is less reliable, because it may refuse the
    /// controller's connections while the broker runs.
    pub(crate) fn listeners_to_probe<'a>(&self, listeners: &'a [Listener]) -> &'a [Listener] {
        let named = listeners.iter().find(|it| it.name == self.inter_broker_listener);
        named.map_or(listeners, slice::from_ref)
    }

    fn addresses(&self, broker: &Broker) -> Vec<String> {
        if let Some(address) = self.mapped.get(&broker.id) {
            return vec![address.clone()];
        }
        let address = |Listener { host, port, .. }: &Listener| match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        self.listeners_to_probe(&broker.listeners).iter().map(address).collect()
    }

    fn lock_reachable_ports(&self) -> MutexGuard<'_, BTreeSet<BrokerAddress>> {
        locks::lock(&self.reached)
    }
}

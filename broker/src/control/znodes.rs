//! The broker's leases in ZooKeeper: ephemeral znodes, held for as long as the active controller
//! requires them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use metadata_zookeeper::{BrokerLease, BrokerLeaseConfig, OpenError as LeaseError, Security};
use tokio::task::JoinSet;
use tokio::time::timeout;
use util::locks;

use super::Lease;
use super::lease::LeaseSource;
use super::session::Registration;
use crate::clock::monotonic_ms;

/// How long the broker waits for its new ephemeral znodes to be created before it deletes the old
/// ones.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// The ephemeral znodes that serve as this broker's leases. They outlive the connection to a
/// controller.
pub struct ZnodeLeases {
    /// Overrides of the ZooKeeper server addresses in a connect string.
    addresses: BTreeMap<String, String>,
    security: Security,
    held: Mutex<BTreeMap<String, HeldZnode>>,
}

/// An ephemeral znode that shows that this broker is alive, and the task that tracks its renewals.
struct HeldZnode {
    lease: BrokerLease,
    /// The task that forwards each ZooKeeper session renewal to the broker's [`Lease`].
    _renewing: JoinSet<()>,
}

impl ZnodeLeases {
    /// Creates an empty set of leases.
    pub fn new(addresses: BTreeMap<String, String>, security: Security) -> Self {
        Self { addresses, security, held: Mutex::default() }
    }

    /// Creates the ephemeral znodes in `wanted`, and deletes any other znodes that this broker
    /// holds. Call it only after the controller has accepted the broker's registration.
    pub fn reconcile(
        &self,
        wanted: &[grpc::ZnodeLease],
        registration: &Registration,
        lease: &Arc<Lease>,
    ) {
        let mut held = locks::lock(&self.held);
        let unwanted = held
            .extract_if(.., |connect, _| wanted.iter().all(|wanted| wanted.connect != *connect));
        let unwanted: Vec<BrokerLease> = unwanted.map(|(_, held)| held.lease).collect();
        let mut new_renewals = Vec::new();
        for wanted in wanted {
            if held.contains_key(&wanted.connect) {
                continue;
            }
            match acquire(wanted, self, registration, lease) {
                Ok(new) => {
                    new_renewals.push(new.lease.renewals());
                    held.insert(wanted.connect.clone(), new);
                }
                Err(error) => {
                    tracing::error!("cannot acquire the ZooKeeper lease: {error}")
                }
            }
        }
        if unwanted.is_empty() {
            return;
        }
        tokio::spawn(async move {
            // Wait for the new ephemeral znodes before deleting the old ones. A new connect string
            // may refer to the same ZooKeeper ensemble, and so to the same znode. Deleting that
            // znode before the new session owns it would make the controller consider this broker
            // dead.
            let taken_over = new_renewals
                .iter_mut()
                .map(async |renewals| drop(renewals.wait_for(Option::is_some).await));
            timeout(TAKEOVER_TIMEOUT, join_all(taken_over)).await.ok();
            join_all(unwanted.into_iter().map(BrokerLease::release)).await;
        });
    }

    /// Releases all leases when the broker stops.
    pub async fn release(&self) {
        let held = std::mem::take(&mut *locks::lock(&self.held));
        for HeldZnode { lease, .. } in held.into_values() {
            lease.release().await;
        }
    }
}

fn acquire(
    wanted: &grpc::ZnodeLease,
    znodes: &ZnodeLeases,
    registration: &Registration,
    lease: &Arc<Lease>,
) -> Result<HeldZnode, LeaseError> {
    let held = BrokerLease::hold(BrokerLeaseConfig {
        connect: wanted.connect.clone(),
        server_address_map: znodes.addresses.clone(),
        security: znodes.security.clone(),
        session_timeout_ms: wanted.session_timeout_ms,
        broker_id: registration.id,
        listeners: registration.listeners.clone(),
        rack: registration.rack.clone(),
    })?;
    let mut renewals = held.renewals();
    let (lease, source) = (lease.clone(), LeaseSource::Ensemble(wanted.connect.clone()));
    let mut renewing = JoinSet::new();
    renewing.spawn(async move {
        while renewals.changed().await.is_ok() {
            match *renewals.borrow_and_update() {
                Some(renewal) => {
                    let sent_ms = monotonic_ms() - renewal.sent.elapsed().as_millis() as i64;
                    let duration_ms = renewal.lease.as_millis() as i64;
                    lease.renew(&source, sent_ms, duration_ms, monotonic_ms());
                }
                None => lease.expire(&source, monotonic_ms()),
            }
        }
    });
    Ok(HeldZnode { lease: held, _renewing: renewing })
}

//! Broker liveness: the ephemeral znode in `/brokers/ids` that each broker holds.
//!
//! The controllers consider a broker alive while its znode exists. The broker considers itself
//! alive while the lease of its session is valid. The lease expires before the session.

use std::collections::BTreeMap;
use std::time::Duration;

use metadata::{BrokerId, Listener};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use zookeeper_client::{Client, Error};

use crate::access::{AclPolicy, Security};
use crate::config::{EnsembleSettings, OpenError};
use crate::lease::{self, Renewal};
use crate::session::{self, retry_on_connection_loss};
use crate::znodes::{BROKER_IDS, coordination};

/// Backoff before a new session is requested.
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// How long to wait for the deletion of the broker's ephemeral znode. If the deletion times out,
/// the znode remains until the session expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The contents of a broker's znode, and the ensemble that stores it.
#[derive(Clone, Debug)]
pub struct BrokerLeaseConfig {
    /// `host:port,...` followed by an optional chroot, as received from the controller.
    pub connect: String,
    /// Maps a server address in `connect` to the address to use instead, such as that of a proxy.
    pub server_address_map: BTreeMap<String, String>,
    pub security: Security,
    /// The requested ZooKeeper session timeout. The ensemble may negotiate a different one.
    pub session_timeout_ms: u32,
    pub broker_id: BrokerId,
    /// The listeners that the broker registered with the controller.
    pub listeners: Vec<Listener>,
    pub rack: Option<String>,
}

/// A broker's liveness lease: its ephemeral znode, which is recreated in each new ZooKeeper session
/// until the lease is released or dropped.
///
/// Dropping the lease acts like a process crash: the znode stays until the session expires.
pub struct BrokerLease {
    renewals: watch::Receiver<Option<Renewal>>,
    release: mpsc::Sender<oneshot::Sender<()>>,
    _task: JoinSet<()>,
}

impl BrokerLease {
    /// Starts holding the znode, and replaces one left by an earlier process of this broker. Call
    /// this only after the controller has accepted the registration of this process.
    ///
    /// An unreachable ensemble is retried indefinitely. Must be called inside a tokio runtime.
    pub fn hold(config: BrokerLeaseConfig) -> Result<Self, OpenError> {
        let ensemble = EnsembleSettings::new(
            &config.connect,
            &config.server_address_map,
            config.session_timeout_ms,
        )?;
        let (renewed, renewals) = watch::channel(None);
        let (release, released) = mpsc::channel(1);
        let mut task = JoinSet::new();
        task.spawn(LeaseTask { ensemble, config, renewed, released }.run());
        Ok(Self { renewals, release, _task: task })
    }

    /// The latest lease renewal. `None` until the znode is created, after the lease expires, and
    /// while another session owns the znode.
    pub fn renewals(&self) -> watch::Receiver<Option<Renewal>> {
        self.renewals.clone()
    }

    /// Releases the lease by deleting the broker's ephemeral znode.
    pub async fn release(self) {
        let (done, deleted) = oneshot::channel();
        let released = async {
            if self.release.send(done).await.is_ok() {
                deleted.await.ok();
            }
        };
        if timeout(RELEASE_TIMEOUT, released).await.is_err() {
            tracing::warn!(
                "ZooKeeper did not respond; this broker's znode will be removed when its session expires"
            );
        }
    }
}

struct LeaseTask {
    ensemble: EnsembleSettings,
    config: BrokerLeaseConfig,
    renewed: watch::Sender<Option<Renewal>>,
    released: mpsc::Receiver<oneshot::Sender<()>>,
}

/// Why a broker stopped holding its ephemeral znode.
enum StopReason {
    Released,
    /// Another ZooKeeper session recreated the broker's znode. That session belongs to another
    /// process with this broker id, or is an earlier session of this process whose request was
    /// delayed.
    Replaced,
}

impl LeaseTask {
    async fn run(mut self) {
        loop {
            let root = session::connect(&self.ensemble, &self.config.security).await;
            let ended = match root.map(|root| session::chrooted(root, &self.ensemble)) {
                Ok(Ok(client)) => match self.claim_znode_and_keep_renewing(&client).await {
                    Ok(StopReason::Replaced) => self.wait_for_deletion(&client).await,
                    ended => ended,
                },
                Err(error) => Err(error),
                Ok(Err(error)) => {
                    tracing::error!("{error}");
                    return;
                }
            };
            self.renewed.send_replace(None);
            match ended {
                Ok(StopReason::Released) => return,
                Ok(StopReason::Replaced) => {}
                Err(error) => {
                    let servers = &self.ensemble.servers;
                    tracing::warn!("this broker has no session with ZooKeeper {servers}: {error}");
                    sleep(RECONNECT_PAUSE).await;
                }
            }
        }
    }

    async fn claim_znode_and_keep_renewing(
        &mut self,
        client: &Client,
    ) -> Result<StopReason, Error> {
        let path = format!("{BROKER_IDS}/{}", self.config.broker_id);
        let since = session::claim_ephemeral(
            client,
            AclPolicy::of(&self.config.security),
            &path,
            &self.encode_znode_data(),
        )
        .await?;
        let renewed = self.renewed.clone();
        let leased = lease::keep_renewing(client, |renewal| {
            renewed.send_replace(renewal);
        });
        tokio::pin!(leased);
        loop {
            let (stat, watcher) = tokio::select! {
                seen = retry_on_connection_loss(|| client.check_and_watch_stat(&path)) => seen?,
                error = &mut leased => return Err(error),
            };
            match stat {
                Some(stat) if stat.ephemeral_owner == client.session_id().0 => {}
                Some(stat) if stat.czxid > since => return Ok(StopReason::Replaced),
                _ => {
                    tracing::warn!("{path} was deleted by another client; recreating it");
                    session::claim_ephemeral(
                        client,
                        AclPolicy::of(&self.config.security),
                        &path,
                        &self.encode_znode_data(),
                    )
                    .await?;
                    continue;
                }
            }
            tokio::select! {
                _ = watcher.changed() => {}
                error = &mut leased => return Err(error),
                Some(done) = self.released.recv() => {
                    // Delete the broker's znode only if this session still owns it, because a newer
                    // session of the same broker may have just recreated it.
                    client.sync("/").await.ok();
                    let current = client.check_stat(&path).await.ok().flatten();
                    if current.is_some_and(|it| it.ephemeral_owner == client.session_id().0) {
                        client.delete(&path, None).await.ok();
                    }
                    done.send(()).ok();
                    return Ok(StopReason::Released);
                }
            }
        }
    }

    /// Waits while another session owns this broker's znode. Deleting the znode instead could make
    /// the two sessions replace each other's znode forever.
    async fn wait_for_deletion(&mut self, client: &Client) -> Result<StopReason, Error> {
        self.renewed.send_replace(None);
        let path = format!("{BROKER_IDS}/{}", self.config.broker_id);
        tracing::info!(
            "Another session owns {path} (a newer lease, a delayed request, or another process with this broker id); waiting for it to end"
        );
        loop {
            let (stat, watcher) =
                retry_on_connection_loss(|| client.check_and_watch_stat(&path)).await?;
            if stat.is_none() {
                return Ok(StopReason::Replaced);
            }
            tokio::select! {
                _ = watcher.changed() => {}
                error = session::wait_until_ended(client) => return Err(error),
                Some(done) = self.released.recv() => {
                    done.send(()).ok();
                    return Ok(StopReason::Released);
                }
            }
        }
    }

    fn encode_znode_data(&self) -> Vec<u8> {
        let now = util::clock::unix_time().as_millis();
        coordination::encode_broker_liveness(
            &self.config.listeners,
            self.config.rack.as_deref(),
            now,
        )
    }
}

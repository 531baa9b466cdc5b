//! Confirms by network probes that a kill, a shutdown or a pause of a server took effect.
//!
//! The success of the command that injects the fault is not enough, because it may have signalled a
//! wrapper script or the wrong container. The target must therefore stay unresponsive until the
//! fault ends, and the other brokers of an external cluster must keep responding. A pause is
//! distinguished from an exit by a connection opened before the fault, which survives only a pause.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_client::{Bootstrap, Client, ClientError, Connection};
use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use health::{Role, ServerId};
use kafka::messages::MetadataRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::system::SystemUnderTest;

/// How long to wait for a probe response before a fault's target counts as unresponsive. Applies if
/// the target has not responded at all since the fault.
const SILENCE: Duration = Duration::from_millis(500);
/// The probe timeout for a server that has responded since the fault. It is longer than `SILENCE`,
/// because the server may only be slow.
const LATE_SILENCE: Duration = Duration::from_secs(2);
/// How long a broker that was not targeted may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server may keep responding after the command that stops it.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a liveness probe. It is longer than any fault, so that in practice a probe ends
/// only with a response or a failed connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// When to stop probing a fault's target: once it stops responding, or when the fault ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProbeUntil {
    Unresponsive,
    FaultEnds,
}

/// Where the servers of a cluster listen.
#[derive(Debug, Clone, Default)]
pub(super) struct ServerProber {
    addresses: BTreeMap<ServerId, Bootstrap>,
    /// True if the lab started the server processes and signals them directly, so that the
    /// operating system confirms each signal. False for an external cluster.
    own_processes: bool,
}

impl ServerProber {
    /// Looks up the servers' addresses before the first fault. For an external cluster, also checks
    /// that its brokers respond, because otherwise their silence during a fault would not show that
    /// the fault took effect.
    pub(super) async fn discover_endpoints(system: &dyn SystemUnderTest) -> Result<Self> {
        let servers = system.servers_with_pids()?.into_iter().map(|(id, _)| id);
        let bootstrap = system.bootstrap()?;
        if system.external_description().is_none() {
            let addresses = servers
                .filter_map(|id| Some((id, bootstrap.with_servers(system.endpoint(id)?))))
                .collect();
            return Ok(Self { addresses, own_processes: true });
        }
        let metadata = Client::connect(&bootstrap).await?.metadata(Some(&[])).await?;
        let mut addresses = BTreeMap::new();
        for id in servers {
            let broker = metadata.brokers.iter().find(|it| it.node_id == id.id);
            let broker = broker.with_context(|| format!("the cluster does not list {id}"))?;
            let address = bootstrap.with_servers(format!("{}:{}", broker.host, broker.port));
            ensure!(responds_in_time(id, &address).await, "{id} does not respond at {address}");
            addresses.insert(id, address);
        }
        Ok(Self { addresses, own_processes: false })
    }

    /// Adds servers that joined after `find`, such as a replacement broker.
    pub(super) fn add_endpoints(&mut self, system: &dyn SystemUnderTest, servers: &[ServerId]) {
        let Ok(bootstrap) = system.bootstrap() else { return };
        let address = |id: &ServerId| Some((*id, bootstrap.with_servers(system.endpoint(*id)?)));
        self.addresses.extend(servers.iter().filter_map(address));
    }

    /// Connects to the brokers of an external cluster that are about to be killed, stopped or
    /// paused.
    pub(super) async fn open_pre_fault_connections(
        &self,
        servers: &[ServerId],
    ) -> PreFaultConnections {
        let targets = self.addresses.iter();
        let targets = targets.filter(|(id, _)| !self.own_processes && servers.contains(id));
        let opened = targets.map(|(id, address)| async move {
            Some((
                *id,
                Connection::open(address, &address.credentials, RESPONSE_TIMEOUT).await.ok()?,
            ))
        });
        PreFaultConnections(join_all(opened).await.into_iter().flatten().collect())
    }

    /// Starts to probe servers that were just signalled.
    pub(super) fn start_probing(&self, servers: &[ServerId]) -> LivenessProbe {
        self.start_probing_until(servers, ProbeUntil::FaultEnds)
    }

    fn start_probing_until(&self, servers: &[ServerId], until: ProbeUntil) -> LivenessProbe {
        let (over, _) = watch::channel(false);
        let mut probes = JoinSet::new();
        for &server in servers {
            let (address, own) = (self.addresses.get(&server).cloned(), self.own_processes);
            let over = over.subscribe();
            probes.spawn(async move {
                let Some(address) = address else {
                    return Some(format!("the address of {server} is unknown"));
                };
                if !stops_responding(server, &address, own, over.clone()).await {
                    return Some(format!("{server} still responded at {address}"));
                }
                let is_back =
                    until == ProbeUntil::FaultEnds && responds_again(server, &address, over).await;
                is_back.then(|| format!("{server} responded again before the end of the fault"))
            });
        }
        LivenessProbe { over, probes }
    }

    /// Waits for a server to exit. Returns a reason if the exit could not be confirmed.
    pub(super) async fn confirm_exit(&self, server: ServerId) -> Option<String> {
        let mut watch = self.start_probing_until(&[server], ProbeUntil::Unresponsive);
        match timeout(EXIT_TIMEOUT, watch.first_unconfirmed_reason()).await {
            Ok(result) => result,
            Err(_) => watch.stop_and_get_unconfirmed_reason().await,
        }
    }

    /// Finds a broker of an external cluster that does not respond although no fault has targeted
    /// it.
    pub(super) async fn find_unresponsive_untargeted_broker(
        &self,
        targeted: &[ServerId],
    ) -> Option<ServerId> {
        let others = self.addresses.iter();
        let others = others.filter(|(id, _)| !self.own_processes && !targeted.contains(id));
        let probes = others.map(|(id, address)| async move {
            (!responds_in_time(*id, address).await).then_some(*id)
        });
        join_all(probes).await.into_iter().flatten().next()
    }
}

/// These survive a pause, but not a kill or a shutdown.
#[derive(Default)]
pub(super) struct PreFaultConnections(Vec<(ServerId, Connection)>);

impl PreFaultConnections {
    /// Checks that the connections opened before the fault survived a pause, or were closed by a
    /// kill or shutdown. Returns a message otherwise. Call it after the brokers are back.
    pub(super) async fn unexpected_state_reason(self, is_pause: bool) -> Option<String> {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        for (server, mut connection) in self.0 {
            match (connection.call(&request).await.is_ok(), is_pause) {
                (true, false) => {
                    return Some(format!("{server} kept its connections, so it did not exit"));
                }
                (false, true) => {
                    return Some(format!("{server} lost its connections, so it was not paused"));
                }
                _ => {}
            }
        }
        None
    }
}

/// Probes the targets of one fault until it is dropped.
#[derive(Debug)]
pub(super) struct LivenessProbe {
    over: watch::Sender<bool>,
    probes: JoinSet<Option<String>>,
}

impl LivenessProbe {
    /// Stops probing. Returns a reason if the fault's effect could not be confirmed. Call it before
    /// the servers are restored.
    pub(super) async fn stop_and_get_unconfirmed_reason(mut self) -> Option<String> {
        self.over.send_replace(true);
        self.first_unconfirmed_reason().await
    }

    async fn first_unconfirmed_reason(&mut self) -> Option<String> {
        while let Some(probe) = self.probes.join_next().await {
            if let Some(why) = probe.unwrap_or_else(|error| Some(error.to_string())) {
                return Some(why);
            }
        }
        None
    }
}

/// Probes a fault's target. Returns true if a connection to it fails, or if a probe is still
/// unanswered when the fault ends.
async fn stops_responding(
    server: ServerId,
    address: &Bootstrap,
    own_process: bool,
    mut over: watch::Receiver<bool>,
) -> bool {
    let mut has_responded = false;
    loop {
        let silent = async {
            let ended = async { drop(over.wait_for(|over| *over).await) };
            let waited = sleep(if has_responded { LATE_SILENCE } else { SILENCE });
            if own_process && !has_responded {
                // Stop waiting for a probe response as soon as the fault ends, instead of
                // prolonging a short fault. The lab signalled this process directly, so the signal
                // is known to have reached it.
                tokio::select! { () = ended => {}, () = waited => {} }
            } else {
                tokio::join!(ended, waited);
            }
        };
        let responded = tokio::select! {
            biased;
            responded = responds(server, address) => responded,
            () = silent => false,
        };
        if !responded || *over.borrow() {
            return !responded;
        }
        has_responded = true;
        sleep(PROBE_INTERVAL).await;
    }
}

/// Whether a server responds before the fault is `over`, for example because a supervisor has
/// restarted it.
async fn responds_again(
    server: ServerId,
    address: &Bootstrap,
    mut over: watch::Receiver<bool>,
) -> bool {
    let response = async {
        while !responds(server, address).await {
            sleep(PROBE_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        _ = over.wait_for(|over| *over) => false,
        () = response => true,
    }
}

async fn responds_in_time(server: ServerId, address: &Bootstrap) -> bool {
    timeout(RESPONSE_TIMEOUT, responds(server, address)).await.unwrap_or(false)
}

/// Probes a server. Returns false if the connection fails, and waits while the server is paused.
async fn responds(server: ServerId, address: &Bootstrap) -> bool {
    if server.role == Role::Broker {
        // Send a request, because a proxy in front of a dead broker still accepts connections.
        let opened = Connection::open(address, &address.credentials, PROBE_TIMEOUT).await;
        return !matches!(opened, Err(ClientError::Unreachable { .. }));
    }
    // Probe the server by half-closing a new connection. Whatever its protocol, a running server
    // reacts by sending data or closing its side, but a paused server does not.
    let Ok(mut stream) = TcpStream::connect(&**address).await else { return false };
    stream.shutdown().await.is_ok() && stream.read(&mut [0]).await.is_ok()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_a_server_that_stops_responding_confirms_a_fault() {
        let listen = || async { TcpListener::bind("127.0.0.1:0").await.unwrap() };
        let (running, paused, killed) = (listen().await, listen().await, listen().await);
        let servers = [1, 2, 3].map(ServerId::controller);
        let addresses = [&running, &paused, &killed].map(|it| it.local_addr().unwrap().to_string());
        let addresses = servers.into_iter().zip(addresses.map(Bootstrap::plaintext)).collect();
        let endpoints = ServerProber { addresses, own_processes: false };
        drop(killed);
        tokio::spawn(async move { while running.accept().await.is_ok() {} });
        let why =
            endpoints.start_probing(&servers).stop_and_get_unconfirmed_reason().await.unwrap();
        assert!(why.starts_with("controller 1 still responded"), "{why}");
        assert_eq!(
            endpoints.start_probing(&servers[1..]).stop_and_get_unconfirmed_reason().await,
            None
        );
        assert_eq!(endpoints.find_unresponsive_untargeted_broker(&servers[1..]).await, None);
        assert_eq!(
            endpoints.find_unresponsive_untargeted_broker(&servers[..2]).await,
            Some(servers[2])
        );
    }

    #[tokio::test]
    async fn a_fault_is_unconfirmed_if_its_target_responds_again_before_it_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = ServerId::controller(1);
        let addresses =
            [(server, Bootstrap::plaintext(listener.local_addr().unwrap().to_string()))].into();
        let mut watch = ServerProber { addresses, own_processes: true }.start_probing(&[server]);
        let _ignored = listener.accept().await.unwrap();
        drop(listener.accept().await.unwrap());
        assert!(watch.first_unconfirmed_reason().await.unwrap().contains("responded again"));
    }
}

//! The host that a controller advertises.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use config::address::is_wildcard;
use config::{Listener, Settings, setting};

/// Returns the host that the controller advertises. If none is configured, this may be the local IP
/// address used to connect to the cluster, because other machines may be unable to resolve this
/// machine's name.
pub fn host(settings: &Settings, listener: &Listener) -> String {
    let (name, voters) = (&listener.advertised_host, settings.voters());
    let advertised = settings.get(setting!("advertised.listeners"));
    let is_configured = listener.host == *name
        || advertised.iter().any(|it| it.contains(name))
        || voters.iter().any(|it| it.host == *name);
    let is_resolvable = || resolve((name.as_str(), 0)).any(|it| !it.ip().is_loopback());
    // With TLS, always keep the host name, because certificates are usually issued for names.
    if is_configured
        || listener.security_protocol.has_tls()
        || (!is_wildcard(&listener.host) && is_resolvable())
    {
        return name.clone();
    }
    let mut peers = Vec::from_iter(voters.iter().map(|it| it.endpoint()));
    peers.extend(
        settings.get(setting!("controller.quorum.bootstrap.servers")).into_iter().map(Into::into),
    );
    peers.extend(settings.zookeeper_connect().into_iter().flat_map(|it| it.servers));
    let sources = peers.iter().flat_map(resolve).filter_map(source_address);
    match sources.min_by_key(IpAddr::is_loopback) {
        Some(address) if !address.is_loopback() || resolve((name.as_str(), 0)).next().is_none() => {
            address.to_string()
        }
        _ => name.clone(),
    }
}

fn resolve(address: impl ToSocketAddrs) -> impl Iterator<Item = SocketAddr> {
    address.to_socket_addrs().into_iter().flatten()
}

/// Returns the local IP address from which `peer` is reached. Connecting a UDP socket looks up the
/// route without sending anything.
fn source_address(peer: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

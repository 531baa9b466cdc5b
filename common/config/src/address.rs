//! Parsers for address lists, such as `zookeeper.connect`. Config validation, the servers and the
//! tools share them, so that all interpret an address in the same way.

use std::net::{IpAddr, Ipv6Addr};

const ZOOKEEPER_PORT_DEFAULT: u16 = 2181;

/// A value of `zookeeper.connect`: `HOST[:PORT],...[/CHROOT]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZooKeeperConnectString {
    /// The `HOST:PORT` of each server, without duplicates. Never empty.
    pub servers: Vec<String>,
    /// The chroot path, with its leading slash. Empty if there is none.
    pub chroot: String,
}

/// Why a text is not a [`ZooKeeperConnectString`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectStringError {
    #[error("no server is listed")]
    NoServer,
    #[error("'{}' is not in the form HOST or HOST:PORT", .0.escape_debug())]
    Server(String),
    #[error("'{}' is not a valid chroot", .0.escape_debug())]
    Chroot(String),
}

impl ZooKeeperConnectString {
    /// Parses `zookeeper.connect`. Like ZooKeeper's Java client, it skips empty entries and the
    /// spaces around a server.
    pub fn parse(text: &str) -> Result<Self, ConnectStringError> {
        let (list, chroot) = text.split_at(text.find('/').unwrap_or(text.len()));
        let mut servers = Vec::new();
        for entry in list_elements(list) {
            let server = parse_zookeeper_server(entry)
                .ok_or_else(|| ConnectStringError::Server(entry.into()))?;
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        if servers.is_empty() {
            return Err(ConnectStringError::NoServer);
        }
        let chroot = if chroot == "/" { "" } else { chroot };
        let is_invalid = |name| matches!(name, "" | "." | "..");
        if chroot.contains(char::is_control) || chroot.split('/').skip(1).any(is_invalid) {
            return Err(ConnectStringError::Chroot(chroot.into()));
        }
        Ok(Self { servers, chroot: chroot.into() })
    }

    /// Warns if the chroot contains a comma, which suggests that servers were listed after the
    /// chroot by mistake. This is not an error, because the cluster may already store metadata
    /// under that chroot.
    pub fn comma_in_chroot_warning(&self) -> Option<String> {
        self.chroot.contains(',').then(|| {
            format!(
                "only {} is used, and the chroot is '{}'; list all servers before the first slash. \
                 If the cluster already has metadata in this chroot, keep the chroot as it is",
                self.servers.join(","),
                self.chroot
            )
        })
    }
}

fn parse_zookeeper_server(entry: &str) -> Option<String> {
    let with_port = format!("{entry}:{ZOOKEEPER_PORT_DEFAULT}");
    let (host, port) = match entry.rsplit_once(':') {
        Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() => (host, port.parse().ok()?),
        _ => parse_host_port(entry).or_else(|| parse_host_port(&with_port))?,
    };
    (!host.is_empty() && port != 0).then(|| format_host_port(host, port))
}

/// An entry of `controller.quorum.voters`: `ID@HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterAddress {
    pub id: i32,
    pub host: String,
    pub port: u16,
}

impl VoterAddress {
    pub fn parse(text: &str) -> Option<Self> {
        let (id, address) = text.split_once('@')?;
        let (id, (host, port)) = (id.trim().parse().ok()?, parse_host_port(address.trim())?);
        (id >= 0 && !host.is_empty()).then(|| Self { id, host: host.into(), port })
    }

    pub fn endpoint(&self) -> String {
        format_host_port(&self.host, self.port)
    }
}

/// The addresses in a client's bootstrap list. As in Kafka, a prefix such as `PLAINTEXT://` is ignored.
pub fn bootstrap_servers(list: &str) -> Vec<String> {
    list_elements(list)
        .map(|it| it.split_once("://").map_or(it, |(_, rest)| rest).to_owned())
        .collect()
}

/// Splits a list into trimmed elements. An empty value has none.
pub(crate) fn list_elements(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|it| !it.is_empty())
}

/// Splits `host:port`, and removes the brackets around an IPv6 address.
pub fn parse_host_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let inner = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let host = match inner {
        Some(address) => address,
        None if host.contains(':') => return None,
        None => host,
    };
    let allowed = |it: char| it.is_ascii_alphanumeric() || "-._%:".contains(it);
    let port = port.parse().ok()?;
    host.chars().all(allowed).then_some((host, port))
}

/// `HOST:PORT`, with brackets around an IPv6 address.
pub fn format_host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Whether `host` is `0.0.0.0` or `::`, at which no other machine can reach a server.
pub fn is_wildcard(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|it| it.is_unspecified())
}

/// Whether only this machine can reach `host`.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    fn settings(line: &str) -> Settings {
        Settings::from_text(&format!("node.id=1\n{line}"), "file", &[]).unwrap()
    }

    #[test]
    fn a_connect_string_is_read_as_the_java_client_reads_it() {
        for (text, servers, chroot) in [
            ("a:1, b:2 ,\tc:3 /janus", "a:1,b:2,c:3", "/janus"),
            ("a,b:2,,a:2181,", "a:2181,b:2", ""),
            ("[::1],[::2]:2,::3:3,/x/y", "[::1]:2181,[::2]:2,[::3]:3", "/x/y"),
        ] {
            let settings = settings(&format!("zookeeper.connect={text}"));
            let parsed = settings.zookeeper_connect().unwrap();
            assert_eq!((&*parsed.servers.join(","), &*parsed.chroot), (servers, chroot));
            assert_eq!(settings.warnings(), [""; 0]);
        }
        for text in [",", "/x", "a b", "a:1;b:2", "a:0", "a:65536", "zk://a:1", "a/x/"] {
            assert!(
                crate::server_key("zookeeper.connect").unwrap().validate(text).is_err(),
                "{text}"
            );
        }
    }

    #[test]
    fn a_chroot_after_every_server_gets_a_warning() {
        let settings = settings("zookeeper.connect=a:1/app,b:1/app");
        let expected =
            "file:2: zookeeper.connect: only a:1 is used, and the chroot is '/app,b:1/app'";
        assert!(settings.warnings()[0].starts_with(expected), "{:?}", settings.warnings());
    }

    #[test]
    fn every_valid_voter_is_used() {
        let voters = settings("controller.quorum.voters=1 @ a:1, 2@[::1]:2,").voters();
        assert_eq!(Vec::from_iter(voters.iter().map(VoterAddress::endpoint)), ["a:1", "[::1]:2"]);
    }

    #[test]
    fn a_bootstrap_server_may_have_a_protocol() {
        assert_eq!(
            bootstrap_servers("PLAINTEXT://a:1, SASL_SSL://[::1]:2,c:3,"),
            ["a:1", "[::1]:2", "c:3"]
        );
    }
}

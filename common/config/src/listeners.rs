//! Parses and validates a server's listeners, their advertised addresses and their roles.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use crate::address::{self, VoterAddress, is_wildcard};
use crate::key::{list_elements, parse_host_port};
use crate::typed::List;
use crate::{ConfigError, ConfigErrors, Setting, Settings, setting};

/// The listener name to use in `listener.name.*` keys that configure `janus.metrics.listener`.
pub const METRICS_LISTENER: &str = "METRICS";

/// A listener's encryption and authentication, as in Kafka's `security.protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityProtocol {
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

/// One listener of this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener name, normalized to upper case as in Kafka.
    pub name: String,
    /// The host to bind. Empty means all interfaces.
    pub host: String,
    /// The port to bind. With 0, the operating system chooses one.
    pub port: u16,
    /// The host advertised to clients and other servers. Never empty or a wildcard address.
    pub advertised_host: String,
    /// The advertised port. 0 means the port that was actually bound.
    pub advertised_port: u16,
    pub security_protocol: SecurityProtocol,
}

/// The listeners of this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listeners {
    /// The listeners, in the order of the `listeners` setting. Never empty.
    pub listeners: Vec<Listener>,
    /// The name of the inter-broker listener. Empty on a controller.
    pub inter_broker: String,
    /// The name of the controller listener.
    pub controller: String,
    pub controller_protocol: SecurityProtocol,
}

impl Listeners {
    /// Parses a broker's listeners, excluding controller listeners, and returns all errors
    /// together. A listener without a host advertises `host_name`.
    pub fn of_broker(settings: &Settings, host_name: &str) -> Result<Self, ConfigErrors> {
        let controllers = controller_listener_names(settings);
        let mut reader = ListenerParser { settings, errors: Vec::new() };
        let all = reader.parse_listeners(host_name, &controllers);
        let listeners: Vec<Listener> =
            all.into_iter().filter(|it| !controllers.contains(&it.name)).collect();
        if listeners.is_empty() && reader.errors.is_empty() {
            reader.add_error(
                "listeners",
                "listeners: a broker needs at least one listener that is not a controller listener",
                "add a listener such as PLAINTEXT://:9092, or run janus-controller if this file \
                 configures a controller",
            );
        }
        let inter_broker = reader.inter_broker_listener_name(&listeners);
        reader.finish(listeners, inter_broker, controllers.first().cloned())
    }

    /// The one listener of a controller, which `controller.listener.names` names.
    pub fn of_controller(settings: &Settings, host_name: &str) -> Result<Self, ConfigErrors> {
        let controllers = controller_listener_names(settings);
        let mut reader = ListenerParser { settings, errors: Vec::new() };
        let all = reader.parse_listeners(host_name, &controllers);
        let listeners: Vec<Listener> =
            all.into_iter().filter(|it| controllers.contains(&it.name)).collect();
        let names: Vec<&str> = listeners.iter().map(|it| it.name.as_str()).collect();
        match names.len() {
            1 => {}
            0 if !reader.errors.is_empty() => {}
            0 => reader.add_error(
                "listeners",
                format!("listeners: no listener is named {}", controllers.join(" or ")),
                "add a listener such as CONTROLLER://:9093, list an existing one in \
                 controller.listener.names, or run janus-broker if this file configures a broker",
            ),
            several => reader.add_error(
                "listeners",
                format!("listeners: a controller must have exactly one listener, found {several}"),
                format!("keep only one of {}", names.join(", ")),
            ),
        }
        let controller = listeners.first().map(|it| it.name.clone());
        reader.finish(listeners, String::new(), controller)
    }

    /// Ignores case.
    pub fn find_by_name(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|it| it.name.eq_ignore_ascii_case(name))
    }
}

impl Listener {
    /// Whether the listener is reachable only from this machine.
    pub fn is_loopback(&self) -> bool {
        address::is_loopback(&self.host)
    }

    /// The addresses to try to bind, in order. An empty host means all interfaces. A host name's
    /// IPv4 addresses come first, because most clients try them first. Fails if the name does not
    /// resolve.
    pub fn bind_addresses(&self) -> io::Result<Vec<SocketAddr>> {
        // Treat 0.0.0.0 as both IPv4 and IPv6, as the JVM does.
        if self.host.is_empty() || self.host == "0.0.0.0" {
            let every: [IpAddr; 2] = [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
            return Ok(every.map(|address| SocketAddr::new(address, self.port)).to_vec());
        }
        let mut addresses: Vec<SocketAddr> = (&*self.host, self.port).to_socket_addrs()?.collect();
        addresses.sort_by_key(SocketAddr::is_ipv6);
        Ok(addresses)
    }

    /// The bind address as `host:port`, for log and error messages.
    pub fn bind_address(&self) -> String {
        let host = if self.host.is_empty() { "0.0.0.0" } else { &self.host };
        address::format_host_port(host, self.port)
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        })
    }
}

impl SecurityProtocol {
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    fn parse(name: &str) -> Option<Self> {
        use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
        let all = [Plaintext, Ssl, SaslPlaintext, SaslSsl];
        all.into_iter().find(|it| it.to_string().eq_ignore_ascii_case(name))
    }
}

/// This machine's host name, which a listener without a host advertises.
pub fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .map(|name| name.trim().to_string())
        .ok()
        .filter(|name| !name.is_empty() && name != "(none)")
        .unwrap_or_else(|| "localhost".into())
}

struct Endpoint {
    name: String,
    host: String,
    port: u16,
}

fn controller_listener_names(settings: &Settings) -> Vec<String> {
    settings.get(setting!("controller.listener.names")).iter().map(|it| it.to_uppercase()).collect()
}

/// Parses the listener settings and collects their errors.
struct ListenerParser<'a> {
    settings: &'a Settings,
    errors: Vec<ConfigError>,
}

impl ListenerParser<'_> {
    fn add_error(
        &mut self,
        key: impl AsRef<str>,
        reason: impl Into<String>,
        suggestion: impl Into<String>,
    ) {
        self.errors.push(self.settings.error_at_key(key, reason, suggestion));
    }

    fn finish(
        mut self,
        listeners: Vec<Listener>,
        inter_broker: String,
        controller: Option<String>,
    ) -> Result<Listeners, ConfigErrors> {
        let (errors, controller) =
            (std::mem::take(&mut self.errors), controller.unwrap_or_default());
        let controller_protocol =
            self.parse_protocol_map().remove(&controller).unwrap_or(SecurityProtocol::Plaintext);
        ConfigErrors::value_or_errors(
            errors,
            Listeners { listeners, inter_broker, controller, controller_protocol },
        )
    }

    fn parse_listeners(&mut self, host_name: &str, controllers: &[String]) -> Vec<Listener> {
        let protocols = self.parse_protocol_map();
        let endpoints = self.parse_endpoints(setting!("listeners").allow_static());
        self.check_port_conflicts(&endpoints);
        let advertised = self.parse_endpoints(setting!("advertised.listeners"));
        for it in &advertised {
            if !endpoints.iter().any(|endpoint| endpoint.name == it.name) {
                let reason = format!(
                    "advertised.listeners: listener {} is not defined in 'listeners'",
                    it.name
                );
                self.add_error(
                    "advertised.listeners",
                    reason,
                    "add it to listeners, or remove it from advertised.listeners",
                );
            }
        }
        let mut listeners = Vec::new();
        for it in endpoints {
            let is_controller = controllers.contains(&it.name);
            let security_protocol =
                self.resolve_security_protocol(&it.name, &protocols, is_controller);
            let told = advertised.iter().find(|told| told.name == it.name).unwrap_or(&it);
            let names_no_host = told.host.is_empty() || (is_controller && is_wildcard(&told.host));
            let (advertised_host, advertised_port) =
                match self.own_voter_address().filter(|_| is_controller) {
                    _ if !names_no_host => (told.host.clone(), told.port),
                    Some(voter) => (voter.host, voter.port),
                    None => (host_name.to_owned(), told.port),
                };
            if is_wildcard(&advertised_host) {
                let key = match self.settings.is_set(setting!("advertised.listeners")) {
                    true => "advertised.listeners",
                    false => "listeners",
                };
                let reason = format!(
                    "{key}: listener {} cannot advertise the non-routable address \
                     {advertised_host}",
                    it.name
                );
                let suggestion = "set advertised.listeners to an address that clients can reach, \
                                  such as PLAINTEXT://broker-1.example:9092";
                self.add_error(key, reason, suggestion);
            }
            listeners.push(Listener {
                advertised_host,
                advertised_port,
                name: it.name,
                host: it.host,
                port: it.port,
                security_protocol,
            });
        }
        listeners
    }

    /// This server's entry in `controller.quorum.voters`, at which the other voters reach it.
    fn own_voter_address(&self) -> Option<VoterAddress> {
        let id = self.settings.get(setting!("node.id"))?;
        self.settings.voters().into_iter().find(|it| it.id == id && !is_wildcard(&it.host))
    }

    fn resolve_security_protocol(
        &mut self,
        name: &str,
        protocols: &BTreeMap<String, SecurityProtocol>,
        is_controller: bool,
    ) -> SecurityProtocol {
        let key = setting!("listener.security.protocol.map").allow_static();
        match protocols.get(name) {
            Some(protocol) => return *protocol,
            // As in Kafka, a controller listener defaults to PLAINTEXT if the map is not set.
            None if is_controller && !self.settings.is_set(key) => {}
            None => {
                let at = if self.settings.is_set(key) { key.name() } else { "listeners" };
                let reason = format!("{key}: no security protocol is defined for listener {name}");
                let suggestion = format!(
                    "add {name}:PLAINTEXT, {name}:SSL or {name}:SASL_SSL to the map, or use a name \
                     from the map"
                );
                self.add_error(at, reason, suggestion);
            }
        }
        SecurityProtocol::Plaintext
    }

    fn parse_protocol_map(&mut self) -> BTreeMap<String, SecurityProtocol> {
        let key = setting!("listener.security.protocol.map").allow_static();
        let mut protocols = BTreeMap::new();
        for entry in list_elements(self.settings.get(key)) {
            let pair = entry.split_once(':').map(|(name, it)| (name.trim(), it.trim()));
            let Some((name, protocol)) = pair.filter(|(name, _)| !name.is_empty()) else {
                let reason = format!("{key}: '{entry}' is not in the form NAME:PROTOCOL");
                self.add_error(key, reason, "use an entry such as INTERNAL:PLAINTEXT");
                protocols.insert(entry.to_uppercase(), SecurityProtocol::Plaintext);
                continue;
            };
            let parsed = SecurityProtocol::parse(protocol);
            if parsed.is_none() {
                let reason = format!("{key}: unknown security protocol '{protocol}'");
                self.add_error(key, reason, "use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL");
            }
            // An invalid protocol is already reported. Assume PLAINTEXT to avoid follow-up errors.
            let protocol = parsed.unwrap_or(SecurityProtocol::Plaintext);
            if protocols.insert(name.to_uppercase(), protocol).is_some() {
                let reason = format!("{key}: listener {name} is mapped more than once");
                self.add_error(key, reason, "remove the duplicate entry");
            }
        }
        protocols
    }

    fn parse_endpoints(&mut self, key: Setting<List>) -> Vec<Endpoint> {
        let parse = |text: &str| {
            let (name, address) = text.split_once("://")?;
            let (host, port) = parse_host_port(address)?;
            let named = !name.is_empty();
            named.then(|| Endpoint { name: name.to_uppercase(), host: host.to_string(), port })
        };
        let mut endpoints: Vec<Endpoint> = Vec::new();
        for text in self.settings.get(key) {
            let Some(endpoint) = parse(text) else {
                let reason = format!("{key}: '{text}' is not in the form NAME://host:port");
                let suggestion = "use a value such as PLAINTEXT://localhost:9092, with a port no \
                                  higher than 65535";
                self.add_error(key, reason, suggestion);
                continue;
            };
            if endpoints.iter().any(|it| it.name == endpoint.name) {
                let reason = format!("{key}: duplicate listener name {}", endpoint.name);
                self.add_error(key, reason, "use a unique name for each listener");
                continue;
            }
            endpoints.push(endpoint);
        }
        endpoints
    }

    /// Rejects listeners that share a port, unless one is IPv4 and the other IPv6.
    fn check_port_conflicts(&mut self, endpoints: &[Endpoint]) {
        let watched: Vec<(String, u16)> = self
            .settings
            .get(setting!("janus.metrics.listener"))
            .into_iter()
            .filter_map(|text| parse_host_port(text).map(|(host, port)| (host.to_string(), port)))
            .collect();
        for (index, endpoint) in endpoints.iter().enumerate() {
            let before = endpoints[..index].iter();
            let clash = before.clone().find(|it| addresses_conflict(&it.host, it.port, endpoint));
            if let Some(other) = clash {
                let (a, b, port) = (&other.name, &endpoint.name, other.port);
                let reason = format!("listeners: {a} and {b} both use port {port}");
                self.add_error("listeners", reason, "use a different port for each listener");
            }
            if watched.iter().any(|(host, port)| addresses_conflict(host, *port, endpoint)) {
                let key = "janus.metrics.listener";
                let (name, port) = (&endpoint.name, endpoint.port);
                let reason = format!("{key}: port {port} is already used by listener {name}");
                self.add_error(key, reason, "use a different port");
            }
        }
    }

    fn inter_broker_listener_name(&mut self, listeners: &[Listener]) -> String {
        let key = setting!("inter.broker.listener.name");
        let names: Vec<&str> = listeners.iter().map(|it| it.name.as_str()).collect();
        let options = format!("choose one of {}", names.join(", "));
        if let Some(name) = self.settings.get(key).filter(|it| !it.is_empty()) {
            if self.settings.is_set(setting!("security.inter.broker.protocol")) {
                let reason =
                    format!("{key}: cannot be set together with security.inter.broker.protocol");
                self.add_error(key, reason, "set only one of the two");
            }
            let found = listeners.iter().find(|it| it.name.eq_ignore_ascii_case(name));
            if found.is_none() && self.errors.is_empty() {
                self.add_error(key, format!("{key}: listener {name} is not defined"), options);
            }
            return found.map(|it| it.name.clone()).unwrap_or_default();
        }
        let protocol = self.settings.get(setting!("security.inter.broker.protocol"));
        // Default to the listener named after the inter-broker protocol, as Kafka does, or to the
        // broker's only listener.
        let named = listeners.iter().find(|it| it.name.eq_ignore_ascii_case(protocol));
        match (named, listeners) {
            (Some(it), _) | (None, [it]) => {
                if protocol != "PLAINTEXT" && it.security_protocol.to_string() != protocol {
                    let key = "security.inter.broker.protocol";
                    let reason = format!(
                        "{key} is {protocol}, but listener {} uses {}",
                        it.name, it.security_protocol
                    );
                    self.add_error(key, reason, format!("add a listener named {protocol}"));
                }
                it.name.clone()
            }
            (None, _) => {
                if self.errors.is_empty() {
                    let reason = format!("{key} is not set, and no listener is named {protocol}");
                    self.add_error("listeners", reason, format!("set {key}: {options}"));
                }
                String::new()
            }
        }
    }
}

fn addresses_conflict(host: &str, port: u16, with: &Endpoint) -> bool {
    let family = |host: &str| host.parse::<IpAddr>().ok().map(|address| address.is_ipv4());
    let both_families = matches!((family(host), family(&with.host)), (Some(a), Some(b)) if a != b);
    port == with.port && port != 0 && !both_families
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker_listeners(text: &str) -> Result<Listeners, String> {
        let settings = Settings::from_text(&format!("node.id=1\n{text}"), "test", &[]).unwrap();
        Listeners::of_broker(&settings, "machine").map_err(|it| it.to_string())
    }

    #[test]
    fn a_broker_without_listeners_binds_9092_and_advertises_its_host_name() {
        let listeners = broker_listeners("").unwrap();
        let listener = &listeners.listeners[0];
        assert_eq!((listener.host.as_str(), listener.port), ("", 9092));
        assert_eq!(
            (listener.advertised_host.as_str(), listener.advertised_port),
            ("machine", 9092)
        );
        assert_eq!(listeners.inter_broker, "PLAINTEXT");
        assert!(!listener.is_loopback());
    }

    #[test]
    fn multiple_listeners_with_custom_names_are_parsed() {
        let listeners = broker_listeners(
            "listeners=INTERNAL://127.0.0.1:19092,External://[::]:9092,CONTROLLER://:9093\n\
             advertised.listeners=INTERNAL://a:1,EXTERNAL://b:2\n\
             listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,\
             CONTROLLER:PLAINTEXT\n\
             inter.broker.listener.name=INTERNAL",
        )
        .unwrap();
        assert_eq!(listeners.listeners.len(), 2);
        assert_eq!(listeners.inter_broker, "INTERNAL");
        let external = listeners.find_by_name("external").unwrap();
        assert_eq!(external.bind_address(), "[::]:9092");
        assert_eq!((external.advertised_host.as_str(), external.advertised_port), ("b", 2));
        assert!(listeners.find_by_name("INTERNAL").unwrap().is_loopback());
    }

    #[test]
    fn a_controller_uses_only_controller_listeners() {
        let text = "node.id=1\nlisteners=CONTROLLER://0.0.0.0:9093";
        let settings = Settings::from_text(text, "test", &[]).unwrap();
        let listeners = Listeners::of_controller(&settings, "machine").unwrap();
        assert_eq!(listeners.listeners[0].bind_address(), "0.0.0.0:9093");
        assert!(Listeners::of_broker(&settings, "machine").is_err());
    }

    #[test]
    fn invalid_listeners_are_rejected_with_a_reason() {
        let map = "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT\n";
        for (text, expected) in [
            ("listeners=9092", "'9092' is not in the form NAME://host:port"),
            ("listeners=PLAINTEXT://h:99999", "is not in the form NAME://host:port"),
            ("listeners=A://h:1,B://h:2", "no security protocol is defined for listener A"),
            ("listeners=PLAINTEXT://h:1,PLAINTEXT://h:2", "duplicate listener name PLAINTEXT"),
            (&format!("{map}listeners=A://h:1,B://h:1"), "A and B both use port 1"),
            (&format!("{map}listeners=A://h:1,B://h:2"), "no listener is named PLAINTEXT"),
            (
                "listeners=PLAINTEXT://0.0.0.0:1",
                "listener PLAINTEXT cannot advertise the non-routable address 0.0.0.0",
            ),
            ("advertised.listeners=SSL://h:1", "listener SSL is not defined in"),
            ("security.inter.broker.protocol=SSL", "but listener PLAINTEXT uses PLAINTEXT"),
            ("listener.security.protocol.map=A", "'A' is not in the form NAME:PROTOCOL"),
            ("listener.security.protocol.map=A:TLS", "unknown security protocol 'TLS'"),
            ("inter.broker.listener.name=X", "listener X is not defined; choose one of PLAINTEXT"),
        ] {
            let error = broker_listeners(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert!(
            broker_listeners(&format!(
                "{map}listeners=A://1.2.3.4:1,B://[::1]:1\ninter.broker.listener.name=A"
            ))
            .is_ok()
        );
    }

    #[test]
    fn a_controller_without_a_host_advertises_its_voter_address() {
        for (host, voters, expected) in [
            ("0.0.0.0", "2@b:2,1@a:1", ("a", 1)),
            ("[::]", "1@a:1", ("a", 1)),
            ("", "1@a:1", ("a", 1)),
            ("own", "1@a:1", ("own", 9093)),
            ("0.0.0.0", "1@0.0.0.0:1", ("machine", 9093)),
            ("0.0.0.0", "", ("machine", 9093)),
        ] {
            let text = format!(
                "node.id=1\nlisteners=CONTROLLER://{host}:9093\ncontroller.quorum.voters={voters}"
            );
            let settings = Settings::from_text(&text, "test", &[]).unwrap();
            let own = &Listeners::of_controller(&settings, "machine").unwrap().listeners[0];
            assert_eq!((&*own.advertised_host, own.advertised_port), expected, "{text}");
        }
    }
}

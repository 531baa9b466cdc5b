//! Decides which servers a container starts, and their settings, from the environment variables of
//! Kafka's images.
//!
//! A Kafka server is one process with one or two roles, and with ZooKeeper any broker can be the
//! controller. Janus has one binary per role. Both receive the variables unchanged. This module
//! adds only the defaults of Kafka's images, and the settings needed to run as two processes.

use std::fmt;
use std::path::PathBuf;

use config::typed::List;
use config::{Key, Role, Setting, Settings, parse_host_port, setting};

use crate::quorum::InitialQuorum;

/// The default port of the controller listener.
const CONTROLLER_PORT: u16 = 9093;
const INTER_BROKER: &str = "inter.broker.listener.name";

/// Facts about the container, such as its host name and requested role, that [`plan()`] needs in
/// addition to the server settings.
#[derive(Clone, Debug, Default)]
pub struct ContainerInfo {
    /// The role (broker or controller) given as the container's command, if any.
    pub role: Option<Role>,
    /// Whether the environment variables are those of Bitnami's Kafka image, whose files for a single
    /// node need not set a replication factor.
    pub bitnami: bool,
    pub host_name: String,
    /// This container's own address, where it is known.
    pub address: Option<String>,
    /// A function that tests whether a host name or address belongs to this container.
    pub is_here: Option<fn(&str) -> bool>,
    /// The data directory to use if the settings name none.
    pub data: PathBuf,
    pub initial_quorum: InitialQuorum,
}

/// The servers that a container starts, and how they authenticate.
#[derive(Clone, Debug, PartialEq)]
pub struct StartupPlan {
    /// The servers to run, in start order.
    pub programs: Vec<ServerLaunchSpec>,
    /// How this container's servers authenticate to the rest of the cluster.
    pub trust: ServerAuthentication,
}

/// One server process, and the settings that it gets in addition to the environment.
#[derive(Clone, Debug, PartialEq)]
pub struct ServerLaunchSpec {
    pub role: Role,
    pub settings: Vec<(&'static str, String)>,
    /// The base data directories. The server gets its own subdirectory in each.
    pub data: Vec<PathBuf>,
}

/// How the servers of a cluster authenticate each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerAuthentication {
    /// Authentication is left to the user's settings.
    Given,
    /// The container is the whole cluster, so it generates its own secret.
    OwnSecret,
    /// Servers do not authenticate each other, so any client that can connect can impersonate a
    /// broker or controller.
    Anybody,
    /// The cluster is secured, but has no secret. The container must not start.
    MissingSecret,
}

/// `NAME://host:port`, an element of `listeners`.
#[derive(Clone, Debug, PartialEq)]
struct Endpoint {
    name: String,
    host: String,
    port: u16,
}

/// Decides which servers the container starts. Invalid settings are left for the servers to report.
pub fn plan(settings: &Settings, facts: &ContainerInfo) -> StartupPlan {
    let container = ContainerConfig::new(settings, facts);
    let roles = roles(settings, facts.role);
    let both = roles.len() == 2;
    let trust = match () {
        () if is_set(settings, setting!("janus.cluster.secret.file")) => {
            ServerAuthentication::Given
        }
        () if settings.get(setting!("janus.insecure")) => ServerAuthentication::Given,
        () if container.is_single_node() => ServerAuthentication::OwnSecret,
        () if container.is_secured() => ServerAuthentication::MissingSecret,
        () => ServerAuthentication::Anybody,
    };
    let program = |role| match role {
        Role::Broker => container.broker_launch_spec(both),
        Role::Controller => container.controller_launch_spec(),
    };
    StartupPlan { programs: roles.into_iter().map(program).collect(), trust }
}

/// The node ID of a container that is given none, and has none in its volume.
#[derive(Debug, PartialEq, Eq)]
pub enum DefaultId {
    Fixed(i32),
    /// Other containers may have the same settings, so this one generates its own.
    Generated,
    /// The container is one of several voters, so the user must say which.
    Required,
}

/// `settings` may have any node ID.
pub fn default_id(settings: &Settings, facts: &ContainerInfo) -> DefaultId {
    let container = ContainerConfig::new(settings, facts);
    if container.zookeeper || roles(settings, facts.role) == [Role::Broker] {
        return DefaultId::Generated;
    }
    let id_of = |voter: &String| voter.split_once('@')?.0.trim().parse().ok();
    match &container.voters()[..] {
        [] => DefaultId::Generated,
        [only] => id_of(only).map_or(DefaultId::Required, DefaultId::Fixed),
        _ => DefaultId::Required,
    }
}

/// The roles to start, with the controller first because the broker needs it.
fn roles(settings: &Settings, command: Option<Role>) -> Vec<Role> {
    if let Some(role) = command {
        return vec![role];
    }
    match settings.get(setting!("process.roles"))[..] {
        ["broker"] => vec![Role::Broker],
        ["controller"] => vec![Role::Controller],
        // Run both a controller and a broker by default. Kafka brokers in ZooKeeper mode set no
        // `process.roles`, and any of them can become the controller.
        _ => vec![Role::Controller, Role::Broker],
    }
}

/// The parsed container settings, such as listeners, from which each server's settings are derived.
struct ContainerConfig<'a> {
    settings: &'a Settings,
    facts: &'a ContainerInfo,
    zookeeper: bool,
    /// The configured listeners, or those that a Kafka image would default to.
    listeners: Vec<Endpoint>,
    advertised: Vec<Endpoint>,
    /// The controller's listener endpoint. It is set even if the `listeners` setting omits it.
    control: Endpoint,
}

impl<'a> ContainerConfig<'a> {
    fn new(settings: &'a Settings, facts: &'a ContainerInfo) -> Self {
        let advertised = endpoints(settings, setting!("advertised.listeners"));
        let listeners = match settings.is_set(setting!("listeners")) || advertised.is_empty() {
            true => endpoints(settings, setting!("listeners").allow_static()),
            // Listen on the advertised ports on every interface, as the Apache and Confluent images
            // do.
            false => {
                advertised.iter().map(|it| Endpoint { host: String::new(), ..it.clone() }).collect()
            }
        };
        let names = settings.get(setting!("controller.listener.names"));
        let name = names.first().unwrap_or(&"CONTROLLER").to_uppercase();
        let control = listeners.iter().find(|it| it.name == name).cloned().unwrap_or_else(|| {
            let voter = voter_address(
                settings.get(setting!("controller.quorum.voters")),
                settings.node_id(),
            );
            let taken = |port: &u16| listeners.iter().any(|it| it.port == *port);
            let free = (CONTROLLER_PORT..=u16::MAX).find(|port| !taken(port));
            let port = voter.map(|(_, port)| port).or(free).unwrap_or(CONTROLLER_PORT);
            Endpoint { name, host: String::new(), port }
        });
        Self {
            zookeeper: is_set(settings, setting!("zookeeper.connect")),
            settings,
            facts,
            listeners,
            advertised,
            control,
        }
    }

    /// Whether this container is the whole cluster. Its secret and its default address follow from that.
    ///
    /// It is if it has both roles and its settings name no other server. One voter with an address
    /// may serve the brokers of other containers, so then only a single replica shows that it does not.
    fn is_single_node(&self) -> bool {
        let bootstrap = self.settings.get(setting!("controller.quorum.bootstrap.servers"));
        let has_address = !bootstrap.is_empty()
            || is_set(self.settings, setting!("controller.quorum.voters"))
            || self.facts.initial_quorum != InitialQuorum::Unspecified;
        let replicas = setting!("offsets.topic.replication.factor");
        let has_one_replica = match self.settings.is_set(replicas) {
            true => self.settings.raw_value(replicas).and_then(|it| it.parse().ok()) == Some(1),
            false => self.facts.bitnami || !has_address,
        };
        let expects_controllers =
            self.facts.initial_quorum == InitialQuorum::Standalone && bootstrap.len() > 1;
        roles(self.settings, self.facts.role).len() == 2
            && !self.zookeeper
            && self.voters().len() == 1
            && !expects_controllers
            && has_one_replica
    }

    /// Whether there is an authorizer, or a listener with TLS or SASL. A controller's container knows
    /// that of the brokers' listeners only by the names that its settings mention.
    fn is_secured(&self) -> bool {
        let settings = self.settings;
        let inter_broker = settings.get(setting!(INTER_BROKER));
        let inter_broker =
            inter_broker.unwrap_or(settings.get(setting!("security.inter.broker.protocol")));
        let own = self.listeners.iter().chain([&self.control]).map(|it| &*it.name);
        let names = Vec::from_iter(own.chain([inter_broker]).map(str::to_uppercase));
        let map = settings.get(setting!("listener.security.protocol.map").allow_static());
        let has_secured_listener = map.to_uppercase().split(',').any(|entry| {
            entry.split_once(':').is_some_and(|(name, protocol)| {
                protocol.trim() != "PLAINTEXT" && names.iter().any(|it| it == name.trim())
            })
        });
        has_secured_listener || settings.authorizer().is_some()
    }

    fn broker_launch_spec(&self, both: bool) -> ServerLaunchSpec {
        let mut settings = vec![("process.roles", "broker".to_owned())];
        if !self.settings.is_set(setting!("listeners")) {
            settings.push(("listeners", join(&self.listeners)));
        }
        if self.is_single_node()
            && !self.settings.is_set(setting!("listeners"))
            && self.advertised.is_empty()
        {
            settings.push(("advertised.listeners", "PLAINTEXT://localhost:9092".to_owned()));
        }
        let known: [&Key; _] = [
            setting!("controller.quorum.bootstrap.servers").into(),
            setting!("controller.quorum.voters").into(),
        ];
        if both && !known.into_iter().any(|key| is_set(self.settings, key)) {
            // Bootstrap from this container's controller, which knows the other controllers.
            let host = non_wildcard_host(&self.control.host).unwrap_or("127.0.0.1");
            settings.push((known[0].name, format!("{host}:{}", self.control.port)));
        }
        let data = match self.settings.names_log_dirs() {
            true => self.settings.log_dirs(),
            false => vec![self.facts.data.clone()],
        };
        ServerLaunchSpec { role: Role::Broker, settings, data }
    }

    fn controller_launch_spec(&self) -> ServerLaunchSpec {
        let advertised = self.advertised.iter().find(|it| it.name == self.control.name);
        let advertised =
            advertised.cloned().unwrap_or_else(|| self.advertised_controller_endpoint());
        // Give the controller only its own listener. If it inherited the broker's listeners, it
        // would require advertised addresses for them.
        let mut settings = vec![
            ("process.roles", "controller".to_owned()),
            ("listeners", self.control.to_string()),
            ("advertised.listeners", advertised.to_string()),
        ];
        if !is_set(self.settings, setting!(INTER_BROKER)) {
            // Set the inter-broker listener explicitly, because controllers probe broker liveness
            // on it. Janus would otherwise use the broker's first listener.
            settings.push((INTER_BROKER, self.inter_broker_listener().to_owned()));
        }
        let map = setting!("listener.security.protocol.map").allow_static();
        let (protocols, name) = (self.settings.get(map), &self.control.name);
        if self.settings.is_set(map) && !protocols.to_uppercase().contains(&format!("{name}:")) {
            settings.push((map.name(), format!("{protocols},{name}:PLAINTEXT")));
        }
        let voters = "controller.quorum.voters";
        let founders = self.voters().join(",");
        if !self.zookeeper
            && !is_set(self.settings, setting!("controller.quorum.voters"))
            && !founders.is_empty()
        {
            settings.push((voters, founders));
        }
        let data = match self.settings.get(setting!("metadata.log.dir")) {
            Some(directory) => vec![directory.into()],
            None => self.broker_launch_spec(false).data.into_iter().take(1).collect(),
        };
        ServerLaunchSpec { role: Role::Controller, settings, data }
    }

    /// The name of the listener on which brokers reach each other, by Kafka's rule.
    fn inter_broker_listener(&self) -> &str {
        let name = self.settings.get(setting!(INTER_BROKER)).filter(|name| !name.is_empty());
        name.unwrap_or_else(|| self.settings.get(setting!("security.inter.broker.protocol")))
    }

    /// The controller's advertised endpoint: its entry in the voter list, or else a reachable host.
    fn advertised_controller_endpoint(&self) -> Endpoint {
        let founders = if self.zookeeper { Vec::new() } else { self.voters() };
        let mut voters = self.settings.get(setting!("controller.quorum.voters"));
        voters.extend(founders.iter().map(String::as_str));
        if let Some((host, port)) = voter_address(voters, self.settings.node_id()) {
            return Endpoint { name: self.control.name.clone(), host, port };
        }
        self.reachable_controller_endpoint()
    }

    /// The controller's listener with a host that other containers can reach.
    fn reachable_controller_endpoint(&self) -> Endpoint {
        let name = self.inter_broker_listener();
        let broker = self.advertised.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        let candidates = [Some(&self.control), broker].into_iter().flatten();
        // In ZooKeeper mode, advertise only an address of this container. Compose files for that
        // mode publish no controller port, so the controller is reachable only on the container
        // network.
        let is_here = self.facts.is_here.filter(|_| self.zookeeper);
        let is_reached = |host: &&str| !is_loopback(host) && is_here.is_none_or(|it| it(host));
        let host = candidates.filter_map(|it| non_wildcard_host(&it.host)).find(is_reached);
        let address = self.facts.address.as_deref().filter(|_| self.zookeeper);
        let host = host.or(address).unwrap_or(&self.facts.host_name).to_owned();
        Endpoint { host, ..self.control.clone() }
    }

    /// The initial quorum voters, from whichever variable sets them. Defaults to this container
    /// alone.
    fn voters(&self) -> Vec<String> {
        let list =
            |key: Setting<List>| self.settings.get(key).into_iter().map(str::to_owned).collect();
        let given: Vec<String> = list(setting!("controller.quorum.voters"));
        if !given.is_empty() {
            return given;
        }
        let id = self.settings.node_id();
        match (
            &self.facts.initial_quorum,
            &list(setting!("controller.quorum.bootstrap.servers"))[..],
        ) {
            (InitialQuorum::Voters(voters), _) => voters.clone(),
            (InitialQuorum::Join, _) => Vec::new(),
            (_, []) => vec![format!("{id}@localhost:{}", self.control.port)],
            (_, [only]) => vec![format!("{id}@{only}")],
            (InitialQuorum::Standalone, _) => {
                let advertised = self.advertised.iter().find(|it| it.name == self.control.name);
                let own =
                    advertised.cloned().unwrap_or_else(|| self.reachable_controller_endpoint());
                vec![format!("{id}@{}", own.address())]
            }
            // Return no voters, because their node IDs cannot be derived from the bootstrap
            // servers. The controller then logs which setting is missing.
            _ => Vec::new(),
        }
    }
}

/// The host and port of voter `id` in a list of `ID@HOST:PORT` entries.
fn voter_address(voters: Vec<&str>, id: i32) -> Option<(String, u16)> {
    let id = id.to_string();
    let mine = voters.into_iter().filter_map(|it| it.split_once('@')).find(|it| it.0.trim() == id);
    parse_host_port(mine?.1).map(|(host, port)| (host.to_owned(), port))
}

fn endpoints(settings: &Settings, key: Setting<List>) -> Vec<Endpoint> {
    let parse = |text: &str| {
        let (name, address) = text.split_once("://")?;
        let (host, port) = parse_host_port(address)?;
        Some(Endpoint { name: name.to_uppercase(), host: host.to_owned(), port })
    };
    settings.get(key).into_iter().filter_map(parse).collect()
}

fn join(endpoints: &[Endpoint]) -> String {
    endpoints.iter().map(Endpoint::to_string).collect::<Vec<_>>().join(",")
}

fn is_set(settings: &Settings, key: impl Into<&'static Key>) -> bool {
    settings.raw_value(key).is_some_and(|value| !value.is_empty())
}

fn non_wildcard_host(host: &str) -> Option<&str> {
    (!["", "0.0.0.0", "::"].contains(&host)).then_some(host)
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.starts_with("127.") || host == "::1"
}

impl Endpoint {
    fn address(&self) -> String {
        match self.host.contains(':') {
            true => format!("[{}]:{}", self.host, self.port),
            false => format!("{}:{}", self.host, self.port),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.name, self.address())
    }
}

//! What a container starts: from the variables of Kafka's images to settings of Janus's programs.
//!
//! Kafka's server is one process with one or two roles, and with ZooKeeper every broker can be the
//! controller. Janus has a program for each role. All that variables say reaches both programs as it
//! stands; decided here is only what Kafka's images fill in, and what two programs need and one does
//! not.

use std::fmt;
use std::path::PathBuf;

use config::typed::List;
use config::{Key, Role, Setting, Settings, Source, Usage, parse_host_port, setting};

use crate::quorum::InitialQuorum;

/// The controller's port, where nothing names one.
const CONTROLLER_PORT: u16 = 9093;
const INTER_BROKER: &str = "inter.broker.listener.name";
/// What internal topics have in the sample files of Kafka, with which some images begin.
const ONE_REPLICA: [Setting<i32>; 3] = [
    setting!("offsets.topic.replication.factor"),
    setting!("transaction.state.log.replication.factor"),
    setting!("transaction.state.log.min.isr"),
];

/// What is known about a container beside its settings.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The role that the container's command names.
    pub role: Option<Role>,
    /// Variables are those of Bitnami's image, which begins with Kafka's sample file.
    pub bitnami: bool,
    pub host_name: String,
    /// This container's own address, where it is known.
    pub address: Option<String>,
    /// Whether a host that the settings name is this container.
    pub is_here: Option<fn(&str) -> bool>,
    /// Where data lies that no setting gives a place.
    pub data: PathBuf,
    pub initial_quorum: InitialQuorum,
}

/// What a container starts.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// In the order in which they start.
    pub programs: Vec<Program>,
    /// How this container's programs and those of others know each other.
    pub trust: Trust,
}

/// One program, and what it is told beside the variables.
#[derive(Clone, Debug, PartialEq)]
pub struct Program {
    pub role: Role,
    pub settings: Vec<(&'static str, String)>,
    /// Folders for its data; each gets one inside that is this program's own.
    pub data: Vec<PathBuf>,
}

/// What proves to servers that they belong to one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The settings say it.
    Given,
    /// Nobody else is in this cluster, so a secret can be made here.
    OwnSecret,
    /// Nothing: whoever reaches a server can act as one.
    Anybody,
}

/// `NAME://host:port`, an element of `listeners`.
#[derive(Clone, Debug, PartialEq)]
struct Endpoint {
    name: String,
    host: String,
    port: u16,
}

/// The plan for a container. Wrong settings are left to the programs, which say what is wrong.
pub fn plan(settings: &Settings, facts: &Facts) -> Plan {
    let container = Container::new(settings, facts);
    let roles = roles(settings, facts.role);
    let both = roles.len() == 2;
    // One controller may serve many brokers; their internal topics have more replicas then.
    let single = settings.get(ONE_REPLICA[0]) == 1 || container.fills_in(ONE_REPLICA[0]);
    let expects_controllers = facts.initial_quorum == InitialQuorum::Standalone
        && settings.get(setting!("controller.quorum.bootstrap.servers")).len() > 1;
    let is_only_voter = container.voters().len() == 1 && !expects_controllers;
    let alone = both && !container.zookeeper && is_only_voter && single;
    let trust = match () {
        () if has(settings, setting!("janus.cluster.secret.file")) => Trust::Given,
        () if settings.get(setting!("janus.insecure")) => Trust::Given,
        () if alone => Trust::OwnSecret,
        // Kafka has no controller port in this mode, so an open one would be a surprise. The servers ask for a secret.
        () if container.zookeeper && container.has_secured_listener() => Trust::Given,
        () => Trust::Anybody,
    };
    let program = |role| {
        let mut program = match role {
            Role::Broker => container.broker(both),
            Role::Controller => container.controller(),
        };
        let unset = ONE_REPLICA.into_iter().filter(|key| container.fills_in(*key));
        program.settings.extend(unset.map(|key| (key.name(), "1".to_owned())));
        program
    };
    Plan { programs: roles.into_iter().map(program).collect(), trust }
}

/// The controller first: a broker needs one.
fn roles(settings: &Settings, command: Option<Role>) -> Vec<Role> {
    if let Some(role) = command {
        return vec![role];
    }
    match settings.get(setting!("process.roles"))[..] {
        ["broker"] => vec![Role::Broker],
        ["controller"] => vec![Role::Controller],
        // Brokers on ZooKeeper name no role: each of them can be the controller.
        _ => vec![Role::Controller, Role::Broker],
    }
}

/// A container's settings, as far as they decide about others.
struct Container<'a> {
    settings: &'a Settings,
    facts: &'a Facts,
    /// Nobody said anything: as with Apache's image, a server for this machine.
    untouched: bool,
    zookeeper: bool,
    /// Where the server listens, or would as a Kafka image.
    listeners: Vec<Endpoint>,
    advertised: Vec<Endpoint>,
    /// The controller's listener, whether or not `listeners` has it.
    control: Endpoint,
}

impl<'a> Container<'a> {
    fn new(settings: &'a Settings, facts: &'a Facts) -> Self {
        let advertised = endpoints(settings, setting!("advertised.listeners"));
        let listeners = match settings.is_set(setting!("listeners")) || advertised.is_empty() {
            true => endpoints(settings, setting!("listeners").allow_static()),
            // As the images of Apache and Confluent do it: the same ports, on every interface.
            false => {
                advertised.iter().map(|it| Endpoint { host: String::new(), ..it.clone() }).collect()
            }
        };
        let names = settings.get(setting!("controller.listener.names"));
        let name = names.first().unwrap_or(&"CONTROLLER").to_uppercase();
        let control = listeners.iter().find(|it| it.name == name).cloned().unwrap_or_else(|| {
            let voter =
                voter(settings.get(setting!("controller.quorum.voters")), settings.node_id());
            let taken = |port: &u16| listeners.iter().any(|it| it.port == *port);
            let free = (CONTROLLER_PORT..=u16::MAX).find(|port| !taken(port));
            let port = voter.map(|(_, port)| port).or(free).unwrap_or(CONTROLLER_PORT);
            Endpoint { name, host: String::new(), port }
        });
        Self {
            untouched: settings.effective().all(|(_, _, source)| source == Source::Override),
            zookeeper: has(settings, setting!("zookeeper.connect")),
            settings,
            facts,
            listeners,
            advertised,
            control,
        }
    }

    /// Whether the images of Kafka set this key of internal topics to 1.
    fn fills_in(&self, key: Setting<i32>) -> bool {
        let is_used = <&Key>::from(key).usage == Usage::Used;
        (self.untouched || self.facts.bitnami) && !self.settings.is_set(key) && is_used
    }

    fn has_secured_listener(&self) -> bool {
        let map = self
            .settings
            .get(setting!("listener.security.protocol.map").allow_static())
            .to_uppercase();
        map.split(',').filter_map(|entry| entry.split_once(':')).any(|(name, protocol)| {
            protocol.trim() != "PLAINTEXT" && self.listeners.iter().any(|it| it.name == name.trim())
        })
    }

    fn broker(&self, both: bool) -> Program {
        let mut settings = vec![("process.roles", "broker".to_owned())];
        if !self.settings.is_set(setting!("listeners")) {
            settings.push(("listeners", join(&self.listeners)));
        }
        if self.untouched {
            settings.push(("advertised.listeners", "PLAINTEXT://localhost:9092".to_owned()));
        }
        let known: [&Key; _] = [
            setting!("controller.quorum.bootstrap.servers").into(),
            setting!("controller.quorum.voters").into(),
        ];
        if both && !known.into_iter().any(|key| has(self.settings, key)) {
            // The controller in this container knows the others.
            let host = specific(&self.control.host).unwrap_or("127.0.0.1");
            settings.push((known[0].name, format!("{host}:{}", self.control.port)));
        }
        let data = match self.settings.is_set(setting!("log.dirs"))
            || self.settings.is_set(setting!("log.dir"))
        {
            true => self.settings.log_dirs(),
            false => vec![self.facts.data.clone()],
        };
        Program { role: Role::Broker, settings, data }
    }

    fn controller(&self) -> Program {
        let advertised = self.advertised.iter().find(|it| it.name == self.control.name);
        let advertised = advertised.cloned().unwrap_or_else(|| self.advertised_control());
        // The controller gets no listener of the broker: it would need to know where clients reach those.
        let mut settings = vec![
            ("process.roles", "controller".to_owned()),
            ("listeners", self.control.to_string()),
            ("advertised.listeners", advertised.to_string()),
        ];
        if !has(self.settings, setting!(INTER_BROKER)) {
            // Controllers look there whether a broker is alive, and Janus's guess would be the first listener.
            settings.push((INTER_BROKER, self.inter_broker().to_owned()));
        }
        let map = setting!("listener.security.protocol.map").allow_static();
        let (protocols, name) = (self.settings.get(map), &self.control.name);
        if self.settings.is_set(map) && !protocols.to_uppercase().contains(&format!("{name}:")) {
            settings.push((map.name(), format!("{protocols},{name}:PLAINTEXT")));
        }
        let voters = "controller.quorum.voters";
        let founders = self.voters().join(",");
        if !self.zookeeper
            && !has(self.settings, setting!("controller.quorum.voters"))
            && !founders.is_empty()
        {
            settings.push((voters, founders));
        }
        let data = match self.settings.get(setting!("metadata.log.dir")) {
            Some(directory) => vec![directory.into()],
            None => self.broker(false).data.into_iter().take(1).collect(),
        };
        Program { role: Role::Controller, settings, data }
    }

    /// The name of the listener on which brokers reach each other, by Kafka's rule.
    fn inter_broker(&self) -> &str {
        let name = self.settings.get(setting!(INTER_BROKER)).filter(|name| !name.is_empty());
        name.unwrap_or_else(|| self.settings.get(setting!("security.inter.broker.protocol")))
    }

    /// Where others reach this controller: as the voters call it, else where brokers reach the broker.
    fn advertised_control(&self) -> Endpoint {
        let founders = if self.zookeeper { Vec::new() } else { self.voters() };
        let mut voters = self.settings.get(setting!("controller.quorum.voters"));
        voters.extend(founders.iter().map(String::as_str));
        if let Some((host, port)) = voter(voters, self.settings.node_id()) {
            return Endpoint { name: self.control.name.clone(), host, port };
        }
        self.reachable_control()
    }

    /// The controller's listener with a host that other containers can reach.
    fn reachable_control(&self) -> Endpoint {
        let name = self.inter_broker();
        let broker = self.advertised.iter().find(|it| it.name.eq_ignore_ascii_case(name));
        let candidates = [Some(&self.control), broker].into_iter().flatten();
        // Files for ZooKeeper publish no port of a controller, so others reach it only inside the containers' network.
        let is_here = self.facts.is_here.filter(|_| self.zookeeper);
        let is_reached = |host: &&str| !is_loopback(host) && is_here.is_none_or(|it| it(host));
        let host = candidates.filter_map(|it| specific(&it.host)).find(is_reached);
        let address = self.facts.address.as_deref().filter(|_| self.zookeeper);
        let host = host.or(address).unwrap_or(&self.facts.host_name).to_owned();
        Endpoint { host, ..self.control.clone() }
    }

    /// Who founds the quorum, from whichever variable says it. Without any, this container does.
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
                let own = advertised.cloned().unwrap_or_else(|| self.reachable_control());
                vec![format!("{id}@{}", own.address())]
            }
            // The IDs of the bootstrap servers are unknown. The controller logs what to set.
            _ => Vec::new(),
        }
    }
}

/// Host and port of a voter, of `ID@HOST:PORT`.
fn voter(voters: Vec<&str>, id: i32) -> Option<(String, u16)> {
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

fn has(settings: &Settings, key: impl Into<&'static Key>) -> bool {
    settings.text(key).is_some_and(|value| !value.is_empty())
}

/// A host that stands for one interface, not for all of them.
fn specific(host: &str) -> Option<&str> {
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

//! Loads and validates the configuration that a broker or a controller needs to start.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::loader::Loader;
use crate::purpose::Purpose;
use crate::settings::expect_server_key;
use crate::{ConfigErrors, Listeners, Settings, Source, directory, host_name, restart, setting};

/// Which binary reads the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Broker,
    Controller,
}

/// The validated startup configuration of a broker or a controller.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    pub settings: Settings,
    pub listeners: Listeners,
    /// `None` unless this is the configuration of the running process.
    pub startup_inputs: Option<Arc<StartupInputs>>,
}

/// What a running server has loaded its settings from, and the values that it got.
pub struct StartupInputs {
    role: Role,
    path: PathBuf,
    overrides: Vec<String>,
    environment: Vec<(String, String)>,
    values: BTreeMap<String, String>,
}

impl StartupInputs {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether values may change although the file does not.
    pub fn has_config_providers(&self) -> bool {
        self.values.get(crate::providers::KEY).is_some_and(|it| !it.is_empty())
    }

    /// Loads the settings again, and returns the keys that a restart would change. A key that the
    /// environment or the command line overrides is not among them.
    pub fn keys_awaiting_restart(&self) -> Result<Vec<String>, ConfigErrors> {
        let environment = self.environment.iter().cloned();
        let server = ServerConfig::load(self.role, &self.path, &self.overrides, environment)?;
        let (old, new) = (&self.values, server.settings.static_values());
        let keys = BTreeSet::from_iter(old.keys().chain(new.keys())).into_iter().filter(|key| {
            restart::is_needed(
                key,
                old.get(*key).map(String::as_str),
                new.get(*key).map(String::as_str),
            )
        });
        Ok(keys.cloned().collect())
    }
}

/// Omits the values, which may be secrets.
impl fmt::Debug for StartupInputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StartupInputs").field(&self.path).finish()
    }
}

impl ServerConfig {
    /// Loads the settings as [`Settings::load`] does, and validates them for this role. Returns all
    /// errors together.
    pub fn load(
        role: Role,
        path: &Path,
        overrides: &[String],
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigErrors> {
        let environment: Vec<_> = environment.collect();
        let mut loader =
            Loader::read(Purpose::Start, path, overrides, environment.iter().cloned())?;
        loader.read_security_variables(&environment);
        Ok(Self::check(role, loader)?.expect("what is wrong with the listeners is an error"))
    }

    /// Like [`Self::load`], for the server itself: it remembers its inputs, unless `path`
    /// is a pipe, which cannot be read twice.
    pub fn load_to_run(
        role: Role,
        path: &Path,
        overrides: &[String],
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigErrors> {
        let environment = Vec::from_iter(environment);
        let mut server = Self::load(role, path, overrides, environment.iter().cloned())?;
        let inputs = StartupInputs {
            role,
            path: path.into(),
            overrides: overrides.into(),
            environment,
            values: server.settings.static_values(),
        };
        server.startup_inputs = path.is_file().then(|| Arc::new(inputs));
        Ok(server)
    }

    /// Runs the same checks on the text of a file for another machine, and reads nothing from this
    /// one. Returns `None` if a config provider supplies the listeners.
    pub fn for_another_machine(
        role: Role,
        text: &str,
        file: &str,
    ) -> Result<Option<Self>, ConfigErrors> {
        let none = std::iter::empty();
        Self::check(role, Loader::parse(Purpose::AnotherMachine, text, file.into(), &[], none))
    }

    fn check(role: Role, mut loader: Loader) -> Result<Option<Self>, ConfigErrors> {
        loader.check_role(role);
        loader.check_authorizer();
        match role {
            Role::Broker => loader.check_broker_has_controllers(),
            Role::Controller => loader.check_controller_quorum_settings(),
        }
        let listeners = loader.parse_listeners(role);
        loader.check_cluster_secret(role, listeners.as_ref());
        if let Some(listeners) = &listeners {
            loader.check_listener_overrides(listeners);
        }
        let mut settings = loader.finish()?;
        let mut ineffective = settings.shadowed_key_warnings();
        // Warn about controller keys set on a broker, and vice versa. Skip this if `process.roles`
        // lists both roles, because that case has its own warning.
        if settings.get(setting!("process.roles")).len() < 2 {
            ineffective.extend(settings.wrong_role_warnings(role));
        }
        settings.warnings.extend(ineffective);
        Ok(listeners.map(|listeners| Self { settings, listeners, startup_inputs: None }))
    }
}

impl Settings {
    /// Whether the server has log directories: those that the user has chosen, or the default one if
    /// its data is there already.
    pub(crate) fn has_log_dirs(&self) -> bool {
        let is_own = |path: &PathBuf| match directory::read_identity(path) {
            Ok(identity) => identity.is_some_and(|(_, node_id)| node_id == self.node_id()),
            // Opening the directory reports what is wrong with it.
            Err(_) => true,
        };
        self.names_log_dirs() || !self.is_for_this_machine() || self.log_dirs().iter().any(is_own)
    }

    /// Whether `log.dirs` or `log.dir` is set.
    pub fn names_log_dirs(&self) -> bool {
        self.is_set(setting!("log.dirs")) || self.is_set(setting!("log.dir"))
    }

    /// Fails if a new server with this role would store its data in the default directory.
    pub fn require_directory(&self, role: Role) -> Result<(), ConfigErrors> {
        let has_own = role == Role::Controller && self.is_set(setting!("metadata.log.dir"));
        if has_own || self.has_log_dirs() {
            return Ok(());
        }
        let reason = format!(
            "log.dirs is not set, and a new server does not use {}, which the system may erase",
            self.log_dirs()[0].display()
        );
        let suggestion = "name a permanent directory, such as log.dirs=/var/lib/janus";
        Err(ConfigErrors { errors: vec![self.error_at_key("log.dirs", reason, suggestion)] })
    }
}

impl Loader {
    /// Checks that `process.roles`, if it is set, includes this binary's role.
    fn check_role(&mut self, role: Role) {
        let key = "process.roles";
        let (mine, other) = match role {
            Role::Broker => ("broker", "controller"),
            Role::Controller => ("controller", "broker"),
        };
        let roles = self.settings.get(setting!("process.roles"));
        if roles.is_empty() || !self.are_valid(&[key]) {
            return;
        }
        if !roles.contains(&mine) {
            let reason = format!("{key} is {other}, but this is janus-{mine}");
            self.add_error_at_key(key, reason, format!("run janus-{other} with this file"));
        } else if roles.contains(&other) {
            let warning = format!(
                "{key}: this process runs only the {mine} role; run janus-{other} with a separate \
                 configuration file"
            );
            let origin = self.settings.origin(key);
            self.add_warning(&origin, warning);
        }
    }

    fn check_broker_has_controllers(&mut self) {
        let (bootstrap, voters) =
            ("controller.quorum.bootstrap.servers", "controller.quorum.voters");
        if !self.are_all_valid_and_empty(&[bootstrap, voters]) {
            return;
        }
        let suggestion = format!(
            "set {bootstrap}=HOST:PORT,... to the addresses of the janus-controller processes"
        );
        if self.are_all_valid_and_empty(&["zookeeper.connect"]) {
            let reason = format!("{bootstrap} is not set, so the broker cannot find a controller");
            return self.add_error_at_key(bootstrap, reason, suggestion);
        }
        let reason = "zookeeper.connect is not enough for a broker to find the controllers";
        self.add_error_at_key("zookeeper.connect", reason, suggestion);
    }

    fn check_controller_quorum_settings(&mut self) {
        let (bootstrap, voters) =
            ("controller.quorum.bootstrap.servers", "controller.quorum.voters");
        let zookeeper = "zookeeper.connect";
        if self.are_all_valid_and_empty(&[bootstrap, voters, zookeeper]) {
            let reason = format!(
                "neither {voters} nor {zookeeper} is set, so the coordination mode is undefined"
            );
            let suggestion = format!(
                "set {voters}=ID@HOST:PORT,... for raft mode, or {zookeeper}=HOST:PORT,... for \
                 ZooKeeper mode"
            );
            self.add_error_at_key(voters, reason, suggestion);
        }
        // Treat `zookeeper.connect` and `controller.quorum.voters` as conflicting only if the file
        // sets both. If an override or environment variable sets one, it may be meant to replace
        // the other.
        let in_file =
            |key| matches!(self.settings.source(expect_server_key(key)), Source::File { .. });
        let both = in_file(zookeeper) && in_file(voters);
        if both && [zookeeper, voters].iter().all(|key| !self.are_all_valid_and_empty(&[key])) {
            let reason =
                format!("{zookeeper} and {voters} are both set, but they select different modes");
            let suggestion =
                format!("keep {voters} for raft mode, or {zookeeper} for ZooKeeper mode");
            self.add_error_at_key(zookeeper, reason, suggestion);
        }
        let listed = self.settings.voters();
        for (index, voter) in listed.iter().enumerate() {
            let (id, endpoint, earlier) = (voter.id, voter.endpoint(), &listed[..index]);
            if earlier.iter().any(|it| it.id == id) {
                let reason = format!("{voters} lists controller ID {id} more than once");
                self.add_error_at_key(voters, reason, "use a unique ID for each controller");
            } else if let Some(other) = earlier.iter().find(|it| it.endpoint() == endpoint) {
                let reason =
                    format!("{voters} lists {endpoint} for controllers {} and {id}", other.id);
                self.add_error_at_key(voters, reason, "use a unique address for each controller");
            }
        }
    }

    /// Whether all of these keys are empty. False if an error was already reported for one of them.
    fn are_all_valid_and_empty(&self, keys: &[&str]) -> bool {
        self.are_valid(keys)
            && keys.iter().all(|key| self.settings.raw_value_by_name(key).is_none_or(str::is_empty))
    }

    fn parse_listeners(&mut self, role: Role) -> Option<Listeners> {
        let sound = self.are_valid(&[
            "listeners",
            "advertised.listeners",
            "listener.security.protocol.map",
            "inter.broker.listener.name",
            "security.inter.broker.protocol",
            "controller.listener.names",
        ]);
        if !sound {
            return None;
        }
        let host = if self.settings.is_for_this_machine() { host_name() } else { "host".into() };
        let listeners = match role {
            Role::Broker => Listeners::of_broker(&self.settings, &host),
            Role::Controller => Listeners::of_controller(&self.settings, &host),
        };
        match listeners {
            Ok(listeners) => Some(listeners),
            Err(wrong) => {
                self.errors.extend(wrong.errors);
                None
            }
        }
    }

    /// Checks that the cluster secret, with which servers authenticate each other, is readable. A
    /// secret is required if other hosts can reach this server, unless `janus.insecure` is set.
    fn check_cluster_secret(&mut self, role: Role, listeners: Option<&Listeners>) {
        let key = setting!("janus.cluster.secret.file");
        if let Some(path) = self.settings.get(key).filter(|it| !it.is_empty()) {
            if self.settings.is_for_this_machine()
                && let Err(error) = std::fs::read(path)
            {
                let reason = format!("{key}: cannot read the cluster secret {path}: {error}");
                let suggestion = match error.kind() {
                    ErrorKind::NotFound => {
                        "copy it from another server; for a new cluster, generate one with \
                         'head -c 32 /dev/urandom | base64 > FILE'"
                    }
                    _ => "make the file and its directory readable by this user",
                };
                self.add_error_at_key(key, reason, suggestion);
            }
            return;
        }
        let Some(listeners) = listeners.filter(|_| self.are_valid(&[key.name(), "janus.insecure"]))
        else {
            return;
        };
        // On a broker, check only the inter-broker listener: remote clients need no cluster secret.
        let guarded = match role {
            Role::Broker => listeners.find_by_name(&listeners.inter_broker),
            Role::Controller => listeners.listeners.first(),
        };
        let Some(open) = guarded.filter(|it| !it.is_loopback()) else { return };
        if !self.settings.get(setting!("janus.insecure")) {
            let reason = format!(
                "listener {} at {} is reachable from other hosts, but no cluster secret is \
                 configured",
                open.name,
                open.bind_address()
            );
            let suggestion = format!(
                "set {key} on every server, listen on 127.0.0.1, or set janus.insecure=true to \
                 allow any host to act as a cluster member without authentication"
            );
            self.add_error_at_key("listeners", reason, suggestion);
        }
    }
}

//! Creates a cluster and starts its servers.

use std::fs;
use std::os::unix::fs::DirBuilderExt;

use anyhow::{Context, Result, bail};
use config::address::ZooKeeperConnectString;
use config::directory::ClusterId;
use deployment::format::{format_server, random_cluster_id};
use deployment::keys::{key_applies_to_role, without_unit};
use deployment::secure::{self, SecurityFiles, write_private};
use health::{Mode, Role, ServerId};
use metadata::features::Levels;
use util::UsageError;
use util::words::plain_count_with_noun;

use super::brokers::base_port;
use super::environment::Environment;
use super::ports::{PortReservations, ServerCounts};
use super::process::HeldProcess;
use super::properties::SECRET_FILE;
use super::ready::ServerExited;
use super::state::{ClusterState, lock};
use super::{
    BROKER_BINARY, CONTROLLER_BINARY, LocalCluster, ports, properties, remove_directory, tail,
    zookeeper,
};
use crate::paths::ServerPaths;

/// The options of `janus up`. `None` keeps an existing cluster's value, or uses the default for a
/// new cluster.
#[derive(Clone, Debug, Default)]
pub struct UpOptions {
    /// The metadata mode. A new cluster defaults to raft.
    pub mode: Option<Mode>,
    /// The number of brokers. A new cluster defaults to three.
    pub brokers: Option<i32>,
    /// The number of controllers. A new cluster defaults to three.
    pub controllers: Option<i32>,
    /// The number of local ZooKeeper servers. A new cluster in ZooKeeper mode defaults to three.
    pub zookeepers: Option<i32>,
    /// The connect string of an external ensemble, to use instead of a local one.
    pub zookeeper: Option<String>,
    /// The client port of the first broker, from which the other ports are derived. 0 means any
    /// free port.
    pub port: Option<u16>,
    /// Config overrides from `--set`. Each is written to the config files of the servers that it
    /// applies to.
    pub set: Vec<(String, String)>,
    /// Upper bounds for the feature levels of a new cluster.
    pub features: Levels,
    /// Secures a new cluster with TLS, SCRAM and ACLs.
    pub security: Option<SecurityFiles>,
    /// Whether a new cluster goes without the settings that suit a single machine.
    pub has_built_in_defaults: bool,
}

/// The result of starting a cluster with [`LocalCluster::up`].
#[derive(Debug)]
pub struct StartResult {
    /// The servers that this call started, excluding those that were already running.
    pub servers: Vec<ServerId>,
    /// Whether the cluster was newly created.
    pub made: bool,
    /// Notices for the user, such as different ports than requested, or settings that take effect
    /// later.
    pub notes: Vec<String>,
    /// Reserves the ports until the servers have bound them.
    claims: PortReservations,
}

impl StartResult {
    /// For a caller that stops servers later, and needs their ports to stay free.
    pub fn take_ports(&mut self) -> PortReservations {
        std::mem::take(&mut self.claims)
    }
}

impl LocalCluster {
    /// Creates the cluster if needed and starts its stopped servers. They are ready once
    /// [`LocalCluster::wait_until_ready_restarting_exited`] has returned.
    pub async fn up_without_waiting(&self, options: &UpOptions) -> Result<StartResult> {
        secure::create_private_directory(&self.data)?;
        let _lock = lock(&self.data).await?;
        let (mut state, mut started) = match self.state_if_any()? {
            Some(state) => self.validate_and_update_existing(state, options)?,
            None => self.create(options)?,
        };
        started.notes.extend(Environment::of(&state).notes);
        self.start_proxies_and_update_configs(&state).await?;
        // Start in dependency order (ZooKeeper, controllers, brokers), without waiting for
        // readiness in between.
        state.servers.sort_by_key(|server| server.id);
        let needed: Vec<ServerId> =
            state.servers_needed_in_current_mode().map(|server| server.id).collect();
        started.servers = self.spawn_stopped_and_save_state(&mut state, &needed)?;
        Ok(started)
    }

    /// Starts the servers in `ids` that are not running, and returns them. The state is saved before
    /// each one runs, so that `janus down` finds it whenever this command fails or is killed.
    pub(super) fn spawn_stopped_and_save_state(
        &self,
        state: &mut ClusterState,
        ids: &[ServerId],
    ) -> Result<Vec<ServerId>> {
        let (mut started, environment) = (Vec::new(), Environment::of(state));
        for id in ids {
            let server = state.server_mut(*id)?;
            if !server.is_alive() {
                let held = self.spawn(*id, &environment)?;
                server.process = Some(held.process.clone());
                state.write(&self.data)?;
                held.release();
                started.push(*id);
            }
        }
        if started.is_empty() {
            state.write(&self.data)?;
        }
        Ok(started)
    }

    /// Calls [`LocalCluster::up_without_waiting`], then waits until every server is ready.
    pub async fn up(&self, options: &UpOptions) -> Result<StartResult> {
        let mut started = self.up_without_waiting(options).await?;
        self.wait_until_ready_restarting_exited(&mut started).await?;
        Ok(started)
    }

    /// Waits until every server is ready, then releases the port reservations.
    ///
    /// Also restarts any server that [`LocalCluster::up_without_waiting`] skipped as already running and that
    /// has exited since, for example because it was being killed.
    pub async fn wait_until_ready_restarting_exited(
        &self,
        started: &mut StartResult,
    ) -> Result<()> {
        while let Err(error) = self.wait_until_cluster_ready().await {
            match error.downcast_ref::<ServerExited>() {
                Some(ended) if !started.servers.contains(&ended.id) => {
                    let id = ended.id;
                    self.start(id).await?;
                    started.servers.push(id);
                }
                _ => return Err(error),
            }
        }
        started.claims = PortReservations::default();
        Ok(())
    }

    /// Starts a stopped server. Returns false if it is already running.
    pub async fn start(&self, id: ServerId) -> Result<bool> {
        let _lock = lock(&self.data).await?;
        let mut state = self.state()?;
        if state.server(id)?.is_alive() {
            return Ok(false);
        }
        Ok(!self.spawn_stopped_and_save_state(&mut state, &[id])?.is_empty())
    }

    fn create(&self, options: &UpOptions) -> Result<(ClusterState, StartResult)> {
        let mode = options.mode.unwrap_or(Mode::Raft);
        if mode == Mode::Raft && (options.zookeeper.is_some() || options.zookeepers.is_some()) {
            let reason = "--zookeeper and --zookeepers need --mode zookeeper; a cluster in raft \
                          mode has no ensemble";
            return Err(UsageError::new(reason).into());
        }
        let own_ensemble = mode == Mode::ZooKeeper && options.zookeeper.is_none();
        let sizes = ServerCounts {
            brokers: options.brokers.unwrap_or(3),
            controllers: options.controllers.unwrap_or(3),
            zookeepers: if own_ensemble { options.zookeepers.unwrap_or(3) } else { 0 },
        };
        let wanted = options.port.unwrap_or(9092);
        let (servers, claims) = ports::reserve_for_counts(wanted, sizes).with_context(|| {
            format!("no free ports at or above {wanted}; choose others with --port")
        })?;
        let mut notes = Vec::new();
        let cluster_id = random_cluster_id().to_string();
        let mut state = ClusterState::new(cluster_id, mode, servers);
        if let Some(port) = base_port(&state).filter(|port| wanted != 0 && *port != wanted) {
            notes.push(format!(
                "ports starting at {wanted} are in use; this cluster uses {port} and up"
            ));
        }
        state.foreign_zookeeper = options.zookeeper.clone();
        state.security = options.security.clone();
        state.set_keys.extend(options.set.iter().map(|(key, _)| key.clone()));
        let connect =
            options.zookeeper.as_deref().and_then(|it| ZooKeeperConnectString::parse(it).ok());
        notes.extend(
            connect
                .and_then(|it| it.comma_in_chroot_warning())
                .map(|it| format!("--zookeeper: {it}")),
        );
        if state.security.is_some() {
            // Use a chroot, because znode ACLs cannot protect the children of ZooKeeper's root.
            state.chroot = "/janus".into();
        }
        self.write_files(&state, options)?;
        Ok((state, StartResult { servers: Vec::new(), made: true, notes, claims }))
    }

    /// Writes the files of a new cluster's servers. The cluster exists only once `cluster.json` is
    /// written afterwards.
    fn write_files(&self, state: &ClusterState, options: &UpOptions) -> Result<()> {
        let cluster_id = ClusterId::parse(&state.cluster_id).expect("it was made a moment ago");
        secure::read_or_create(&self.data.join(SECRET_FILE), &secure::random_secret())?;
        if let Some(files) = &state.security {
            files.copy_file_to(secure::CLIENT_PROPERTIES, &self.data)?;
            files.copy_file_to(secure::LIBRDKAFKA_PROPERTIES, &self.data)?;
        }
        for server in &state.servers {
            let mut settings = properties::server_properties(server, state, &self.data);
            if !options.has_built_in_defaults {
                settings.extend(properties::local_defaults(server.id.role, state));
            }
            if let Some(rack) = self.racks.get(&server.id) {
                properties::set(&mut settings, "broker.rack", rack);
            }
            for (key, value) in &options.set {
                if key_applies_to_role(key, server.id.role) {
                    properties::set(&mut settings, key, value);
                }
            }
            let folder = server.id.directory(&self.data);
            // Delete any files left by an earlier, failed attempt to create the cluster.
            remove_directory(&folder)?;
            fs::DirBuilder::new()
                .mode(0o750)
                .create(&folder)
                .with_context(|| format!("create {}", folder.display()))?;
            if server.id.role == Role::ZooKeeper {
                zookeeper::write_files(server, state, &self.data, self.zookeeper_sync_limit)?;
                continue;
            }
            let path = server.id.properties_path(&self.data);
            write_private(&path, &properties::render(server, &settings))?;
            properties::check_overrides(server, state, &self.data, &options.set)?;
            let settings = Environment::of(state).load_settings(&path)?;
            format_server(&settings, cluster_id)?;
            if server.id.role == Role::Controller {
                let directory = settings.metadata_log_dir();
                config::pinned_features::write(&directory, &options.features)?;
                if let Some(files) = &state.security {
                    files.write_initial_admin_user(&directory)?;
                }
            }
        }
        Ok(())
    }

    /// Checks that an existing cluster matches the options, and reclaims the ports of its stopped
    /// servers.
    fn validate_and_update_existing(
        &self,
        mut state: ClusterState,
        options: &UpOptions,
    ) -> Result<(ClusterState, StartResult)> {
        let data = self.data.display();
        if let Some(mode) = options.mode.filter(|mode| *mode != state.mode) {
            return Err(UsageError::new(format!(
                "the cluster in {data} runs in {} mode, not {mode}; choose another --data, or \
                 switch it with `janus mode switch --to {mode}`",
                state.mode
            ))
            .into());
        }
        let connect = state.zookeeper_connect();
        if let Some(wanted) = options.zookeeper.as_ref().filter(|it| connect.as_ref() != Some(it)) {
            let has = connect.map_or("no ensemble".into(), |connect| format!("ensemble {connect}"));
            return Err(UsageError::new(format!(
                "the cluster in {data} has {has}, not {wanted}; omit --zookeeper, or choose \
                 another --data"
            ))
            .into());
        }
        let sizes = [
            (Role::Broker, options.brokers),
            (Role::Controller, options.controllers),
            (Role::ZooKeeper, options.zookeepers),
        ];
        for (role, wanted) in sizes {
            let has = state.of_role(role).count() as i32;
            if let Some(wanted) = wanted.filter(|wanted| *wanted != has) {
                let more =
                    if role == Role::Broker { " (`janus brokers add` adds one)" } else { "" };
                return Err(UsageError::new(format!(
                    "the cluster in {data} has {}, not {wanted}{more}; omit --{role}s, or choose \
                     another --data",
                    plain_count_with_noun(has, &role.to_string())
                ))
                .into());
            }
        }
        let (wanted, has) = (options.port.filter(|port| *port != 0), base_port(&state));
        if let Some((wanted, has)) = wanted.zip(has).filter(|(wanted, has)| wanted != has) {
            return Err(UsageError::new(format!(
                "the cluster in {data} uses ports starting at {has}, not {wanted}; omit \
                 --port, or choose another --data"
            ))
            .into());
        }
        let mut notes = Vec::new();
        if !options.features.is_empty() {
            notes.push(
                "--feature is ignored, because the cluster exists; see `janus features`".into(),
            );
        }
        for server in &state.servers {
            properties::check_overrides(server, &state, &self.data, &options.set)?;
        }
        for server in &state.servers {
            for (key, value) in &options.set {
                if key_applies_to_role(key, server.id.role) {
                    let path = server.id.properties_path(&self.data);
                    let mut file =
                        config::PropertiesFile::parse(&config::read_properties_text(&path)?)?;
                    // Also replace the setting's variants in other units (such as `.ms` and
                    // `.hours`), which could take precedence.
                    let is_replaced = |other: &&str| {
                        without_unit(other) == without_unit(key)
                            && options.set.iter().all(|it| it.0 != *other)
                    };
                    let replaced =
                        Vec::from_iter(file.keys().filter(is_replaced).map(str::to_owned));
                    for other in &replaced {
                        file.remove(other);
                    }
                    write_private(&path, &config::set_in_text(&file.to_string(), key, value))?;
                    if server.is_alive() {
                        notes.push(format!("{key} applies to {} when it is restarted", server.id));
                    }
                }
            }
        }
        state.set_keys.extend(options.set.iter().map(|(key, _)| key.clone()));
        let mut claims = PortReservations::default();
        for server in state.servers.iter().filter(|server| !server.is_alive()) {
            for port in server.ports() {
                if !claims.reserve(port) {
                    bail!(
                        "port {port} of {} is in use by another program; stop that program (`ss -ltnp \
                         'sport = :{port}'` shows it) and try again",
                        server.id
                    );
                }
            }
        }
        Ok((state, StartResult { servers: Vec::new(), made: false, notes, claims }))
    }

    fn spawn(&self, id: ServerId, environment: &Environment) -> Result<HeldProcess> {
        let ours = |binary| {
            let arguments = vec![id.properties_path(&self.data).display().to_string()];
            let advice = "build it with `make build`, or set JANUS_BIN_DIR to its directory";
            (self.binaries.join(binary), arguments, advice)
        };
        let (program, arguments, advice) = match id.role {
            Role::Broker => ours(BROKER_BINARY),
            Role::Controller => ours(CONTROLLER_BINARY),
            Role::ZooKeeper => {
                let (java, arguments) = zookeeper::prepare_command_line(id, &self.data)?;
                (java, arguments, "set JAVA_HOME to a working Java installation")
            }
        };
        let variables = fault_injection::preload::preload_env_vars(
            &id.directory(&self.data),
            self.preload.as_deref(),
            self.disk_faults.as_deref(),
        );
        HeldProcess::spawn(
            &program,
            arguments,
            variables,
            &environment.removed,
            &id.log_path(&self.data),
        )
        .with_context(|| format!("start {}; {advice}", program.display()))
    }

    /// The path and the last lines of a server's log file.
    pub fn log_tail(&self, id: ServerId) -> String {
        tail::log_excerpt(&id.log_path(&self.data))
    }
}

//! `janus-server [broker|controller|format|backup|restore|COMMAND...]`: the image's entry point. It
//! reads the environment variables of the Janus and Kafka images, prepares the volume, and starts the
//! broker, the controller or both. Any other command runs unchanged, as in Kafka's images.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::{TcpListener, ToSocketAddrs};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, anyhow, bail};
use clap::Parser;
use config::{Role, Settings, setting};
use container::data_directory::{self, DataDirectory};
use container::plan::{
    ContainerInfo, DefaultId, ServerAuthentication, ServerLaunchSpec, StartupPlan, default_id, plan,
};
use container::quorum::{self, InitialQuorum, NonQuorumFormatOptions};
use container::{embedded_zookeeper, secrets, supervisor, volume};
use uuid::Uuid;

/// The paths at which Kafka's images expect a mounted `server.properties`, and Janus's empty
/// default.
const FILES: [&str; 4] = [
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/opt/kafka/config/server.properties",
    "/etc/janus/server.properties",
];
/// The environment variables that set the cluster ID in the Janus, Apache and Bitnami images.
const CLUSTER_IDS: [&str; 4] =
    ["JANUS_CLUSTER_ID", "CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];
/// The default cluster ID, as in Apache's image. It is fixed so that all containers agree.
const CLUSTER_ID_DEFAULT: &str = "5L6g3nShT-eMCtK--X86sw";
/// Kafka too generates IDs above `reserved.broker.max.id`.
const FIRST_GENERATED_ID: i32 = 1001;
const GENERATED_IDS: u128 = 9_000_000;
/// The generated secret file that the broker and controller of a single-container cluster share.
const SECRET: &str = "/tmp/janus-cluster-secret";
/// The file that Confluent's image generates from the variables.
const GENERATED_FILE: &str = "/etc/kafka/kafka.properties";

/// Format the data volume and exit without starting a server.
#[derive(Debug, Parser)]
#[command(name = "kafka-storage format")]
struct Format {
    /// The cluster ID, unless a variable such as CLUSTER_ID sets one
    #[arg(short = 't', long, value_name = "ID", allow_hyphen_values = true)]
    cluster_id: String,
    /// The container's configuration file
    #[arg(short, long, value_name = "FILE")]
    config: String,
    /// A SCRAM user of the new cluster: 'SCRAM-SHA-512=[name=admin,password=SECRET]'
    #[arg(short = 'S', long, value_name = "CREDENTIAL")]
    add_scram: Vec<String>,
    /// Accepted for compatibility; an already formatted volume is always left unchanged
    #[arg(short = 'g', long = "ignore-formatted")]
    _ignore_formatted: bool,
}

/// What to do once the volume is prepared.
#[derive(Clone, Copy)]
enum Task<'a> {
    Serve,
    Format(&'a Format),
    /// Run `janus backup` or `janus restore` with these arguments, and the servers' settings.
    Backup(&'a [String]),
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => prepare_volume_and_run(None, Task::Serve),
        ["broker"] => prepare_volume_and_run(Some(Role::Broker), Task::Serve),
        ["controller"] => prepare_volume_and_run(Some(Role::Controller), Task::Serve),
        ["format", ..] => {
            prepare_volume_and_run(None, Task::Format(&Format::parse_from(&arguments)))
        }
        ["backup" | "restore", ..] if !uses_servers(&arguments) => {
            return exec("janus", &arguments);
        }
        ["broker" | "controller", "backup" | "restore", ..] if !uses_servers(&arguments) => {
            return exec("janus", &arguments[1..]);
        }
        ["backup" | "restore", ..] => prepare_volume_and_run(None, Task::Backup(&arguments)),
        [name @ ("broker" | "controller"), "backup" | "restore", ..] => {
            let role = if name == "broker" { Role::Broker } else { Role::Controller };
            prepare_volume_and_run(Some(role), Task::Backup(&arguments[1..]))
        }
        [command, ..] => return exec(command, &arguments[1..]),
    };
    match outcome {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("janus-server: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Whether `janus backup` or `janus restore` with these arguments works on this container's servers.
/// Otherwise it rejects their settings, and needs no volume.
fn uses_servers(arguments: &[String]) -> bool {
    let mut flags = arguments.iter().filter_map(|it| it.split('=').next());
    !flags.any(|it| ["--list", "--verify", "--files", "--topic", "--help", "-h"].contains(&it))
}

/// Replaces this process. Returns only if that fails.
fn exec(command: &str, arguments: &[String]) -> ExitCode {
    let error = Command::new(command).args(arguments).exec();
    eprintln!("janus-server: cannot start {command}: {error}");
    ExitCode::from(127)
}

/// Runs `task` for the servers that the environment configures. Returns only after a supervised broker
/// and controller have exited, if the task is to format, or if startup fails.
fn prepare_volume_and_run(role: Option<Role>, task: Task<'_>) -> Result<u8> {
    let format = if let Task::Format(format) = task { Some(format) } else { None };
    let file = FILES.into_iter().find(|file| Path::new(file).is_file());
    let file = file.context("server.properties not found")?;
    if let Some(other) = format.filter(|it| ![file, GENERATED_FILE].contains(&&*it.config)) {
        bail!(
            "this container does not read {}; mount it at {}, or format it with `janus format`",
            other.config,
            FILES[0]
        );
    }
    let variables =
        secrets::resolve_ssl_variables(config::environment(), Path::new(secrets::DIRECTORY))?;
    let variable = |name: &str| {
        let found = variables.iter().find(|(variable, _)| variable == name);
        found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    };
    let (initial_quorum, NonQuorumFormatOptions { mut add_scram, ignored }) = InitialQuorum::parse(
        variable(quorum::INITIAL_CONTROLLERS).unwrap_or_default(),
        variable(quorum::FORMAT_ARGUMENTS).unwrap_or_default(),
    )?;
    for option in ignored {
        eprintln!("janus-server: warning: {option} in {} has no effect", quorum::FORMAT_ARGUMENTS);
    }
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let data = data_directory::choose(&mounts, |it| volume::node_id(it).is_some());
    let facts = ContainerInfo {
        role,
        bitnami: variables.iter().any(|(name, _)| name.starts_with("KAFKA_CFG_")),
        address: own_address(&config::host_name()),
        is_here: Some(is_local_host),
        host_name: config::host_name(),
        data: data.path.clone(),
        initial_quorum,
    };
    let ids = ["KAFKA_NODE_ID", "KAFKA_CFG_NODE_ID", "KAFKA_BROKER_ID", "KAFKA_CFG_BROKER_ID"];
    let numbered =
        ids.iter().any(|name| variable(name).is_some()) || !file.starts_with("/etc/janus");
    let mut overrides = if numbered { Vec::new() } else { vec!["node.id=1".to_owned()] };
    let load = |overrides: &[String]| {
        Settings::load(Path::new(file), overrides, variables.clone().into_iter())
            .map_err(|errors| anyhow!("invalid container configuration:\n{errors}"))
    };
    let mut settings = load(&overrides)?;
    let replaces_zookeeper = embedded_zookeeper::is_requested(
        settings.get(setting!("zookeeper.connect")).unwrap_or_default(),
        Path::new(embedded_zookeeper::MARKER),
        embedded_zookeeper::TIMEOUT,
    );
    if replaces_zookeeper {
        eprintln!(
            "janus-server: this image has no ZooKeeper server, so the cluster uses raft mode"
        );
        overrides.push("zookeeper.connect=".to_owned());
        settings = load(&overrides)?;
    }
    if !numbered {
        overrides[0] = format!("node.id={}", stored_or_default_id(&settings, &facts)?);
        settings = load(&overrides)?;
    }
    if !settings.names_log_dirs() {
        report_data_directory(&data);
    }
    let cluster = CLUSTER_IDS.iter().find_map(|name| variable(name));
    let cluster = cluster.or(format.map(|it| &*it.cluster_id)).unwrap_or(CLUSTER_ID_DEFAULT);
    let cluster = volume::parse_or_derive_cluster_id(cluster);

    let StartupPlan { programs, trust } = plan(&settings, &facts);
    let mut shared = shared_settings(&settings, trust);
    if matches!(task, Task::Serve) {
        prepare_secret(trust)?;
    }
    shared.extend(replaces_zookeeper.then(|| ("zookeeper.connect", String::new())));
    add_scram.extend(format.into_iter().flat_map(|it| it.add_scram.clone()));
    if !add_scram.is_empty() && programs.iter().all(|it| it.role == Role::Broker) {
        eprintln!("janus-server: warning: --add-scram has no effect without a controller");
    }
    let both = programs.len() == 2;
    let mut servers = Vec::new();
    for program in &programs {
        let prepare = |base: &PathBuf| {
            volume::create_and_format_data_directory(
                base,
                program.role,
                both,
                cluster,
                settings.node_id(),
                &add_scram,
            )
        };
        let data: Vec<PathBuf> = program.data.iter().map(prepare).collect::<Result<_>>()?;
        servers.push((program.role, overrides_of(program, &data, &shared)));
    }
    let mut commands = match task {
        Task::Format(_) => return Ok(0),
        Task::Serve => Vec::from_iter(servers.iter().map(|it| server_command(file, it))),
        Task::Backup(arguments) => vec![backup_command(file, &servers, arguments)],
    };
    for command in &mut commands {
        if matches!(task, Task::Serve) {
            eprintln!("janus-server: {command:?}");
        }
        // Set the environment only after logging the command, because the logged command would
        // otherwise include variables that contain passwords.
        for (name, _) in config::environment() {
            command.env_remove(name);
        }
        command.envs(variables.iter().cloned());
    }
    match <[Command; 2]>::try_from(commands) {
        Ok([controller, broker]) => tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(supervisor::run(controller.into(), broker.into())),
        Err(mut one) => {
            let error = one[0].exec();
            Err(error).with_context(|| format!("cannot start {:?}", one[0].get_program()))
        }
    }
}

/// The node ID of a container that is given none.
fn stored_or_default_id(settings: &Settings, facts: &ContainerInfo) -> Result<i32> {
    let programs = plan(settings, facts).programs;
    let stored = programs.iter().flat_map(|it| &it.data).find_map(|it| volume::node_id(it));
    match stored.map_or_else(|| default_id(settings, facts), DefaultId::Fixed) {
        DefaultId::Fixed(id) => Ok(id),
        DefaultId::Generated => {
            let id = FIRST_GENERATED_ID + (Uuid::new_v4().as_u128() % GENERATED_IDS) as i32;
            eprintln!(
                "janus-server: generated the node ID {id}, which stays in the volume; to choose \
                 one, set KAFKA_NODE_ID or KAFKA_BROKER_ID"
            );
            Ok(id)
        }
        DefaultId::Required => {
            bail!("the quorum has several voters; set KAFKA_NODE_ID to this one's ID")
        }
    }
}

fn report_data_directory(DataDirectory { path, unused_volumes }: &DataDirectory) {
    eprintln!("janus-server: the data is in {}", path.display());
    for volume in unused_volumes.iter().filter(|it| it.is_dir()) {
        eprintln!(
            "janus-server: warning: the volume at {} holds no data of this container; unless {} is \
             a named volume, a new container starts empty; KAFKA_LOG_DIRS chooses another directory",
            volume.display(),
            path.display()
        );
    }
}

/// This container's IP address, resolved from its host name.
fn own_address(host_name: &str) -> Option<String> {
    let mut addresses = (host_name, 0).to_socket_addrs().ok()?.map(|it| it.ip());
    addresses.find(|it| !it.is_loopback()).map(|it| it.to_string())
}

/// Whether a host name or address belongs to this container, tested by binding to it.
fn is_local_host(host: &str) -> bool {
    TcpListener::bind((host, 0)).is_ok()
}

/// The settings that both the broker and the controller get.
fn shared_settings(
    settings: &Settings,
    trust: ServerAuthentication,
) -> Vec<(&'static str, String)> {
    let secret = match trust {
        ServerAuthentication::Given | ServerAuthentication::MissingSecret => None,
        ServerAuthentication::OwnSecret => Some(("janus.cluster.secret.file", SECRET.to_owned())),
        ServerAuthentication::Anybody => Some(("janus.insecure", "true".to_owned())),
    };
    [("node.id", settings.node_id().to_string())].into_iter().chain(secret).collect()
}

/// Generates the cluster secret if needed.
fn prepare_secret(trust: ServerAuthentication) -> Result<()> {
    match trust {
        ServerAuthentication::Given => {}
        ServerAuthentication::MissingSecret => {
            bail!(
                "TLS, SASL and ACLs need a cluster secret, or any client could act as a server; \
                 mount the same secret file in every container and set \
                 KAFKA_JANUS_CLUSTER_SECRET_FILE to its path"
            );
        }
        ServerAuthentication::OwnSecret => {
            let mut file = OpenOptions::new();
            let file = file.write(true).create(true).truncate(true).mode(0o600).open(SECRET);
            let secret = format!("{}{}\n", Uuid::new_v4().simple(), Uuid::new_v4().simple());
            file.and_then(|mut file| file.write_all(secret.as_bytes()))
                .with_context(|| format!("cannot write {SECRET}"))?;
        }
        ServerAuthentication::Anybody => eprintln!(
            "janus-server: warning: no cluster secret is configured, so any host that can reach \
             this container can act as a cluster member; mount the same secret file in every \
             container and set KAFKA_JANUS_CLUSTER_SECRET_FILE to its path"
        ),
    }
    Ok(())
}

/// A server's role, and its overrides as `KEY=VALUE`.
type Server = (Role, Vec<String>);

fn overrides_of(
    program: &ServerLaunchSpec,
    data: &[PathBuf],
    shared: &[(&'static str, String)],
) -> Vec<String> {
    let data = data.iter().map(|it| it.display().to_string()).collect::<Vec<_>>().join(",");
    let folders = if program.role == Role::Broker { "log.dirs" } else { "metadata.log.dir" };
    let settings = shared.iter().chain(&program.settings).map(|(key, value)| (*key, value));
    settings.chain([(folders, &data)]).map(|(key, value)| format!("{key}={value}")).collect()
}

fn name_of(role: Role) -> &'static str {
    if role == Role::Broker { "broker" } else { "controller" }
}

fn server_command(file: &str, (role, overrides): &Server) -> Command {
    let mut command = Command::new(format!("janus-{}", name_of(*role)));
    command.arg(file).args(overrides.iter().flat_map(|it| ["--override", it]));
    command
}

fn backup_command(file: &str, servers: &[Server], arguments: &[String]) -> Command {
    let mut command = Command::new("janus");
    command.args(arguments);
    for (role, overrides) in servers {
        let flag = format!("--{}", name_of(*role));
        command
            .args([&flag, file])
            .args(overrides.iter().map(|it| format!("{flag}-override={it}")));
    }
    command
}

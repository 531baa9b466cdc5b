//! `janus deploy`: describes a cluster on several machines, and makes them match the description.

mod apply;
mod check;
mod servers;
mod steps;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use config::setting;
use deployment::java::InstallationFinder;
use deployment::{BackupChanges, Deployment, InitOptions, Package, UpdateOptions};
use health::Mode;
use serde_json::json;
use util::UsageError;

use super::explain::parse_duration;
use super::reassigning::parse_rate;
use crate::arguments::GlobalOptions;

/// Deploy and change a cluster on several machines
#[derive(Debug, Subcommand)]
pub(crate) enum Deploy {
    Init(Init),
    Update(Update),
    Apply(apply::Apply),
    Check(check::Check),
    Directories(Directories),
    #[command(name = "zookeeper")]
    ZooKeeper(ZooKeeper),
}

/// Write the configuration of every host, with a new cluster ID and secret
///
/// By default, every host gets a broker. Three hosts, in different racks if possible, also get a controller and, in
/// ZooKeeper mode, a ZooKeeper server.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus deploy init --hosts node1,node2,node3 --out my-cluster")]
pub(crate) struct Init {
    /// Host names or IP addresses that clients and the other hosts can reach
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', required = true)]
    hosts: Vec<String>,
    /// The rack of each host, in the same order
    #[arg(long, value_name = "RACK,...", value_delimiter = ',')]
    racks: Vec<String>,
    /// The hosts that run a broker [default: all]
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    brokers: Option<Vec<String>>,
    /// The hosts that run a controller and, in ZooKeeper mode, a ZooKeeper server [default: three]
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    controllers: Option<Vec<String>>,
    /// Coordination mode [default: raft]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// Enable TLS, SCRAM and ACLs, and create the certificates; this is the default
    #[arg(long)]
    secure: bool,
    /// Do without them, so that anyone who reaches a broker can read and delete everything
    #[arg(long, conflicts_with = "secure")]
    insecure: bool,
    #[command(flatten)]
    backup: ScheduledBackups,
    /// The Debian package or tarball of Janus that the hosts are to run [default: what they have]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Output directory
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

/// Rewrite the files of all hosts after a change of settings, hosts, roles or mode
///
/// It applies cluster.properties in the directory, and keeps the edits in the hosts' files. It does not change the
/// running cluster: `janus deploy apply` does.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus deploy update --out my-cluster\n  \
    janus deploy update --controllers node2,node3,node4 --out my-cluster")]
pub(crate) struct Update {
    /// New hosts; each gets an unused ID, and a broker unless --brokers omits it
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    add: Vec<String>,
    /// Hosts that leave the cluster
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    remove: Vec<String>,
    /// IDs for hosts that are not set up yet, such as that of a lost host for its successor
    #[arg(long, value_name = "HOST=ID,...", value_delimiter = ',', value_parser = parse_pair::<usize>)]
    ids: Vec<(String, usize)>,
    /// New racks of hosts; HOST= removes the rack
    #[arg(long, value_name = "HOST=RACK,...", value_delimiter = ',', value_parser = parse_pair::<String>)]
    racks: Vec<(String, String)>,
    /// The hosts that run a broker; its ID is the host's
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    brokers: Option<Vec<String>>,
    /// The hosts that run a controller; its ID is 100 plus the host's
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    controllers: Option<Vec<String>>,
    /// The hosts that run a ZooKeeper server
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    ensemble: Option<Vec<String>>,
    /// Remove the files of the ZooKeeper servers
    #[arg(long, conflicts_with = "ensemble")]
    no_ensemble: bool,
    /// The mode that the cluster is to run in
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// ZooKeeper connection string after a switch to ZooKeeper mode [default: the hosts of
    /// --ensemble, with the chroot /janus]
    #[arg(long, value_name = "HOST:PORT,.../CHROOT")]
    zookeeper: Option<String>,
    #[command(flatten)]
    backup: ScheduledBackups,
    /// Remove the schedule of backups
    #[arg(long, conflicts_with_all = ["backup_to", "backup_every", "backup_at", "backup_rate", "backup_keep"])]
    no_backup: bool,
    /// The Debian package or tarball of Janus that the hosts are to run
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Leave installing Janus to other tools
    #[arg(long, conflicts_with = "package")]
    no_package: bool,
    /// The directory that `janus deploy init` wrote
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

#[derive(Debug, Args)]
struct ScheduledBackups {
    /// Schedule backups to this directory, which must exist on every host
    #[arg(long, value_name = "DIR")]
    backup_to: Option<String>,
    /// Time between two backups, in hours that divide a day [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    backup_every: Option<Duration>,
    /// Time of day in UTC at which one of the backups starts [default: 00:00]
    #[arg(long, value_name = "HH:MM")]
    backup_at: Option<String>,
    /// Bytes per second that each host copies, such as 50MB, or none [default: none]
    #[arg(long, value_name = "BYTES", value_parser = parse_rate_limit)]
    backup_rate: Option<RateLimit>,
    /// How many backups of each host to keep [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    backup_keep: Option<u16>,
}

/// Bytes per second, or no limit.
#[derive(Clone, Copy, Debug)]
struct RateLimit(Option<u64>);

/// List the directories that a server writes to, for ReadWritePaths in its systemd unit
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus deploy directories /etc/janus/broker.properties")]
pub(crate) struct Directories {
    /// Server configuration file
    #[arg(value_name = "FILE")]
    config: PathBuf,
    /// Omit janus.log.dir, and a directory in janus.remote.url
    #[arg(long)]
    data_only: bool,
}

/// Print the Java program and the class path for ZooKeeper's systemd unit on this machine
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus deploy zookeeper")]
pub(crate) struct ZooKeeper {}

impl Deploy {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (deployment, existed) = match self {
            Self::Init(init) => {
                let existed = init.out.join("hosts").exists();
                (init.run(common)?, existed)
            }
            Self::Update(update) => (update.run(common)?, true),
            Self::Apply(apply) => return apply.run(common).await,
            Self::Check(check) => return check.run(common).await,
            Self::Directories(directories) => return directories.run(common),
            Self::ZooKeeper(ZooKeeper {}) => return print_java_and_zookeeper_class_path(common),
        };
        let output = common.output();
        deployment.warnings.iter().for_each(|warning| output.warn(warning));
        if existed && common.is_bootstrap_specified() {
            let status = async {
                common.load_credentials()?;
                super::status::fetch(common).await
            };
            match status.await {
                Ok(status) => deployment.differences(&status).iter().for_each(|it| output.warn(it)),
                Err(error) => output.note(format!("not compared with the cluster: {error:#}")),
            }
        }
        Ok(())
    }
}

impl Init {
    fn run(self, common: &GlobalOptions) -> Result<Deployment> {
        let Self {
            hosts,
            racks,
            brokers,
            controllers,
            mode,
            secure,
            insecure,
            backup,
            package,
            out,
        } = self;
        let (_lock, package) =
            (deployment::lock_directory(&out)?, package.as_deref().map(Package::read).transpose()?);
        let wanted = InitOptions {
            hosts: trimmed(hosts),
            racks: trimmed(racks),
            broker_hosts: brokers.map(trimmed),
            controller_hosts: controllers.map(trimmed),
            mode,
            secure: secure || !insecure,
            backup: backup.into(),
        };
        let deployment = Deployment::create(&out, wanted)?;
        if package.is_some() {
            Package::store(package.as_ref(), &out)?;
        }
        let out = std::path::absolute(out)?;
        common.output().print_json_or_message(&deployment_json(&deployment, &out), || {
            let out = quoted(&out);
            let login = format!(" --command-config {out}/client.properties");
            format!(
                "cluster {} in {} mode\n\
                 Controllers:  {}\n\
                 Settings:     edit {out}/cluster.properties\n\
                 Start:        janus deploy apply --out {out}\n\
                 Then:         janus status --wait --bootstrap {} --secret-file {out}/secret{}",
                deployment.cluster_id,
                deployment.mode,
                deployment.voters(),
                deployment.bootstrap(),
                if deployment.secure { &login } else { "" }
            )
        })?;
        Ok(deployment)
    }
}

impl Update {
    fn run(self, common: &GlobalOptions) -> Result<Deployment> {
        let _lock = deployment::lock_directory(&self.out)?;
        let package = self.package.as_deref().map(Package::read).transpose()?;
        let changes = UpdateOptions {
            added_hosts: trimmed(self.add),
            removed_hosts: trimmed(self.remove),
            ids: self.ids,
            racks: self.racks,
            broker_hosts: self.brokers.map(trimmed),
            controller_hosts: self.controllers.map(trimmed),
            ensemble_hosts: self.ensemble.map(trimmed).or(self.no_ensemble.then(Vec::new)),
            mode: self.mode,
            zookeeper_connect: self.zookeeper,
            backup: BackupChanges { removes: self.no_backup, ..self.backup.into() },
            drops_replication_settings: false,
        };
        let deployment = Deployment::update(&self.out, changes)?;
        if package.is_some() || self.no_package {
            Package::store(package.as_ref(), &self.out)?;
        }
        let out = std::path::absolute(self.out)?;
        common.output().print_json_or_message(&deployment_json(&deployment, &out), || {
            let next = format!("To change the cluster: janus deploy apply --out {}", quoted(&out));
            match &deployment.changed_hosts[..] {
                [] if package.is_some() => format!("stored the package\n{next}"),
                [] => "the files of all hosts are up to date".to_owned(),
                hosts => format!("changed the files of {}\n{next}", hosts.join(", ")),
            }
        })?;
        Ok(deployment)
    }
}

impl From<ScheduledBackups> for BackupChanges {
    fn from(flags: ScheduledBackups) -> Self {
        Self {
            directory: flags.backup_to,
            interval: flags.backup_every,
            time: flags.backup_at,
            rate: flags.backup_rate.map(|it| it.0),
            keep: flags.backup_keep,
            removes: false,
        }
    }
}

impl Directories {
    fn run(self, common: &GlobalOptions) -> Result<()> {
        let settings = deployment::format::load(&self.config)?;
        let data = settings.storage_dirs();
        let mut paths = Vec::from_iter(data.iter().map(|it| it.display().to_string()));
        let bucket =
            settings.get(setting!("janus.remote.url")).and_then(|it| it.strip_prefix("file://"));
        let others = settings.get(setting!("janus.log.dir")).into_iter().chain(bucket);
        paths.extend(others.filter(|it| !it.is_empty() && !self.data_only).map(String::from));
        Ok(common.output().print_json_or_message(&paths, || paths.join("\n"))?)
    }
}

fn print_java_and_zookeeper_class_path(common: &GlobalOptions) -> Result<()> {
    let (search, output) = (InstallationFinder::of_this_process(), common.output());
    let class_path = search.zookeeper()?.class_path();
    let java = search.java_for_service(|it| {
        output.note(format!("skipping {}, which the ZooKeeper service cannot use", it.display()));
    })?;
    let java = java.display().to_string();
    let document = json!({ "java": java, "class_path": class_path });
    Ok(output.print_json_or_message(&document, || format!("{java}\n{class_path}"))?)
}

fn parse_pair<T: std::str::FromStr>(text: &str) -> Result<(String, T), &'static str> {
    let (host, value) = text.split_once('=').ok_or("expected HOST=VALUE")?;
    Ok((host.trim().into(), value.trim().parse().map_err(|_| "the value is not a number")?))
}

fn parse_rate_limit(text: &str) -> Result<RateLimit, UsageError> {
    (text != "none").then(|| parse_rate(text)).transpose().map(RateLimit)
}

/// A path as it is typed in a shell.
pub(super) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    shlex::try_quote(&text).map_or_else(|_| text.clone(), String::from)
}

fn trimmed(names: Vec<String>) -> Vec<String> {
    names.iter().map(|it| it.trim().to_owned()).collect()
}

fn deployment_json(deployment: &Deployment, out: &Path) -> serde_json::Value {
    let hosts = deployment.hosts.iter().map(|it| {
        json!({
            "host": it.name,
            "id": it.id,
            "rack": it.rack,
            "broker": deployment.broker_hosts.contains(&it.name),
            "controller": deployment.controller_hosts.contains(&it.name),
            "zookeeper": deployment.ensemble_hosts.contains(&it.name),
            "directory": out.join("hosts").join(&it.name).display().to_string(),
            "changed": deployment.changed_hosts.contains(&it.name),
        })
    });
    json!({
        "cluster_id": deployment.cluster_id,
        "mode": deployment.mode,
        "bootstrap": deployment.bootstrap(),
        "controllers": deployment.voters(),
        "hosts": hosts.collect::<Vec<_>>(),
    })
}

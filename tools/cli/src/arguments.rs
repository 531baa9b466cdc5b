//! The command-line arguments: the subcommands and the global flags.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use admin_client::{Bootstrap, Client, Credentials, WaitPolicy};
use anyhow::{Context as _, Result};
use clap::{Args, Parser, Subcommand};
use deployment::secure::CLIENT_PROPERTIES;
use grpc::auth::Secret;
use indicatif::ProgressBar;
use local_cluster::{LocalCluster, find_binaries_directory};
use util::UsageError;

use crate::commands::{
    acls, adopt, backup, bench, brokers, can_stop, completions, config, console, consume, context,
    demo, deploy, explain, features, format, groups, lab, metadata, mirror, mode, produce, quorum,
    quotas, restore, roll, security, servers, status, strays, tier, topics, transactions, up,
    users,
};
use crate::contexts::{Context, Contexts};
use crate::output::{Format, Output, can_prompt, confirm};

const DATA_DEFAULT: &str = "janus-data";
const BOOTSTRAP_DEFAULT: &str = "localhost:9092";

/// Run and manage Kafka-compatible event streaming clusters
#[derive(Debug, Parser)]
#[command(
    name = "janus",
    version,
    arg_required_else_help = true,
    after_help = "Examples:\n  janus up --detach\n  janus topics create orders --partitions 6\n  \
                  echo hello | janus produce orders\n  janus consume orders --from-beginning --max 1\n  \
                  janus down --wipe --yes"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub common: GlobalOptions,
    #[command(subcommand)]
    command: Command,
}

/// The flags of every command.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Common options")]
pub(crate) struct GlobalOptions {
    /// Output format [default: table on a terminal, otherwise plain]
    #[arg(short, long, global = true, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    /// Suppress progress messages and hints on stderr
    #[arg(short, long, global = true)]
    quiet: bool,
    /// Data directory of the local cluster [default: JANUS_DATA or ./janus-data]
    #[arg(long, global = true, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Bootstrap servers to connect to [default, in order: JANUS_BOOTSTRAP, the local cluster, the
    /// current context, localhost:9092]
    #[arg(long, global = true, value_name = "HOST:PORT,...")]
    bootstrap: Option<String>,
    /// Connect to a cluster saved with `janus context add`
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "bootstrap")]
    context: Option<String>,
    #[arg(skip)]
    credentials: OnceLock<Credentials>,
    /// Java client properties with TLS and SASL settings [default, in order: those of the context
    /// or the local cluster, JANUS_COMMAND_CONFIG]
    #[arg(long, global = true, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Cluster secret file, used to authenticate to the controllers of a remote Janus cluster
    #[arg(long, global = true, value_name = "FILE", env = "JANUS_SECRET_FILE")]
    secret_file: Option<PathBuf>,
    /// Maximum time to wait for an operation that makes no progress
    #[arg(long, global = true, value_name = "SECONDS", env = "JANUS_TIMEOUT", default_value_t = util::DEFAULT_TIMEOUT_SECONDS, value_parser = clap::value_parser!(u64).range(1..))]
    timeout: u64,
}

/// The cluster that a command talks to, and how it was chosen.
#[derive(Debug)]
enum SelectedCluster {
    /// An explicit address, or that of a local cluster.
    Address(String),
    /// A cluster connection saved with `janus context add`.
    Context(Context),
    /// No cluster was specified or found, so the default address is used.
    Unnamed,
}

#[derive(Debug, Subcommand)]
enum Command {
    Up(up::Up),
    Down(up::Down),
    Status(status::StatusCommand),
    Explain(explain::Explain),
    Kill(servers::Kill),
    Stop(servers::Stop),
    Pause(servers::Pause),
    Resume(servers::Resume),
    Start(servers::Start),
    Restart(servers::Restart),
    Logs(servers::Logs),
    CanStop(can_stop::CanStop),
    Roll(roll::Roll),
    #[command(subcommand)]
    Brokers(brokers::Brokers),
    #[command(subcommand)]
    Topics(topics::Topics),
    Produce(produce::Produce),
    Consume(consume::Consume),
    #[command(subcommand)]
    Groups(groups::Groups),
    #[command(subcommand)]
    Transactions(transactions::Transactions),
    #[command(subcommand)]
    Config(config::Config),
    #[command(subcommand)]
    Acls(acls::Acls),
    #[command(subcommand)]
    Users(users::Users),
    #[command(subcommand)]
    Quotas(quotas::Quotas),
    #[command(subcommand)]
    Mode(mode::ModeCommand),
    #[command(subcommand)]
    Quorum(quorum::Quorum),
    #[command(subcommand)]
    Metadata(metadata::Metadata),
    Features(features::FeaturesCommand),
    #[command(subcommand)]
    Strays(strays::Strays),
    #[command(subcommand)]
    Tier(tier::Tier),
    #[command(subcommand)]
    Security(security::Security),
    #[command(subcommand)]
    Deploy(deploy::Deploy),
    #[command(subcommand)]
    Adopt(adopt::Adopt),
    #[command(subcommand)]
    Mirror(mirror::MirrorCommand),
    Format(format::FormatCommand),
    Backup(backup::Backup),
    Restore(restore::Restore),
    #[command(subcommand)]
    Context(context::ContextCommand),
    Console(console::Console),
    Top(console::Top),
    Demo(demo::Demo),
    #[command(subcommand)]
    Bench(bench::Bench),
    #[command(subcommand)]
    Lab(lab::Lab),
    Completions(completions::Completions),
    Man(completions::Man),
}

impl Arguments {
    /// Runs the command.
    pub(crate) async fn run(self) -> Result<()> {
        let common = &self.common;
        util::set_timeout_seconds(common.timeout);
        match self.command {
            // Load no credentials here for the commands below, which need none or load their own.
            Command::Up(_)
            | Command::Down(_)
            | Command::Format(_)
            | Command::Security(_)
            | Command::Deploy(_)
            | Command::Adopt(_)
            | Command::Backup(_)
            | Command::Restore(_)
            | Command::Context(_)
            | Command::Demo(_)
            | Command::Bench(_)
            | Command::Lab(_)
            | Command::Completions(_)
            | Command::Man(_) => {}
            _ => common.load_credentials()?,
        }
        match self.command {
            Command::Up(it) => it.run(common).await,
            Command::Down(it) => it.run(common).await,
            Command::Status(it) => it.run(common).await,
            Command::Explain(it) => it.run(common).await,
            Command::Kill(it) => it.run(common).await,
            Command::Stop(it) => it.run(common).await,
            Command::Pause(it) => it.run(common).await,
            Command::Resume(it) => it.run(common).await,
            Command::Start(it) => it.run(common).await,
            Command::Restart(it) => it.run(common).await,
            Command::Logs(it) => it.run(common).await,
            Command::CanStop(it) => it.run(common).await,
            Command::Roll(it) => it.run(common).await,
            Command::Deploy(it) => it.run(common).await,
            Command::Adopt(it) => it.run(common).await,
            Command::Mirror(it) => it.run(common).await,
            Command::Brokers(it) => it.run(common).await,
            Command::Topics(it) => it.run(common).await,
            Command::Produce(it) => it.run(common).await,
            Command::Consume(it) => it.run(common).await,
            Command::Groups(it) => it.run(common).await,
            Command::Transactions(it) => it.run(common).await,
            Command::Config(it) => it.run(common).await,
            Command::Acls(it) => it.run(common).await,
            Command::Users(it) => it.run(common).await,
            Command::Quotas(it) => it.run(common).await,
            Command::Mode(it) => it.run(common).await,
            Command::Quorum(it) => it.run(common).await,
            Command::Metadata(it) => it.run(common).await,
            Command::Features(it) => it.run(common).await,
            Command::Strays(it) => it.run(common).await,
            Command::Tier(it) => it.run(common).await,
            Command::Security(it) => it.run(common),
            Command::Format(it) => it.run(common),
            Command::Backup(it) => it.run(common).await,
            Command::Restore(it) => it.run(common).await,
            Command::Context(it) => it.run(common),
            Command::Console(it) => it.run(common).await,
            Command::Top(it) => it.run(common).await,
            Command::Demo(it) => it.run(common).await,
            Command::Bench(it) => it.run(common).await,
            Command::Lab(it) => it.run(common).await,
            Command::Completions(it) => it.run(),
            Command::Man(it) => it.run(),
        }
    }
}

impl GlobalOptions {
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    pub(crate) fn output(&self) -> Output {
        Output::new(self.output, self.quiet)
    }

    /// The local cluster, whether or not it exists.
    pub(crate) fn local_cluster_handle(&self) -> Result<LocalCluster> {
        // Ignore missing server binaries here. Commands that start servers report them.
        self.local_cluster_with_binaries(find_binaries_directory().unwrap_or_default())
    }

    /// The local cluster, with the server binaries located so that it can start servers.
    pub(crate) fn cluster_to_start(&self) -> Result<LocalCluster> {
        self.expect_local()?;
        self.local_cluster_with_binaries(find_binaries_directory()?)
    }

    fn local_cluster_with_binaries(&self, binaries: PathBuf) -> Result<LocalCluster> {
        Ok(LocalCluster::new(&self.data_directory(), binaries)?
            .with_credentials(self.credentials()))
    }

    /// The local cluster, for commands that stop servers or inject faults.
    pub(crate) fn cluster_to_change(&self) -> Result<LocalCluster> {
        self.expect_local()?;
        self.local_cluster_handle()
    }

    /// Fails if a remote cluster is selected, so that the command cannot act on the local one by
    /// accident.
    fn expect_local(&self) -> Result<()> {
        let named = match (&self.context, &self.bootstrap) {
            (Some(name), _) => format!("--context {name}"),
            (_, Some(address)) => format!("--bootstrap {address}"),
            (None, None) if self.is_bootstrap_specified() => "JANUS_BOOTSTRAP".to_owned(),
            (None, None) => return Ok(()),
        };
        let reason = format!(
            "this command only manages local clusters; remove {named} and select the cluster with --data"
        );
        Err(UsageError::new(reason).into())
    }

    fn data_directory(&self) -> PathBuf {
        choose_data_directory(self.data.as_deref(), std::env::var_os("JANUS_DATA"))
    }

    /// The local cluster, if it exists and the command targets it.
    pub(crate) fn selected_local_cluster(&self) -> Result<Option<LocalCluster>> {
        let cluster = self.local_cluster_handle()?;
        let is_meant = !self.is_bootstrap_specified() && cluster.state_if_any()?.is_some();
        Ok(is_meant.then_some(cluster))
    }

    /// Whether a flag or the environment selects the cluster by address or context.
    pub(crate) fn is_bootstrap_specified(&self) -> bool {
        self.bootstrap.is_some()
            || self.context.is_some()
            || (self.data.is_none() && environment_bootstrap().is_some())
    }

    /// The options for the cluster of a deployment, with its credentials as they are now. Only
    /// `--bootstrap` and `--command-config` override those of the deployment.
    pub(crate) fn for_deployment(&self, directory: &Path, bootstrap: String) -> Result<Self> {
        let client = Some(directory.join(CLIENT_PROPERTIES)).filter(|it| it.exists());
        let options = Self {
            data: None,
            context: None,
            bootstrap: Some(self.bootstrap.clone().unwrap_or(bootstrap)),
            credentials: OnceLock::new(),
            command_config: self.command_config.clone().or(client),
            secret_file: Some(directory.join("secret")),
            ..self.clone()
        };
        options.load_command_config(None)?;
        Ok(options)
    }

    pub(crate) fn bootstrap_flag_value(&self) -> Option<String> {
        self.bootstrap.clone()
    }

    /// The absolute path given to `--secret-file`, so that it stays valid in any directory.
    pub(crate) fn absolute_secret_file(&self) -> Result<Option<PathBuf>> {
        let path = self.secret_file.as_deref().map(std::path::absolute).transpose();
        path.context("cannot determine the current directory")
    }

    /// The absolute path given to `--command-config`.
    pub(crate) fn absolute_command_config(&self) -> Result<Option<PathBuf>> {
        let path = self.command_config.as_deref().map(std::path::absolute).transpose();
        path.context("cannot determine the current directory")
    }

    pub(crate) fn has_credential_flags(&self) -> bool {
        self.command_config.is_some()
            || (self.context.is_some() && self.saved_command_config().is_some())
    }

    /// The flags that name credentials, for a command line that works in any directory.
    pub(crate) fn credential_arguments(&self) -> Vec<String> {
        let file = self.command_config.iter().filter_map(|it| std::path::absolute(it).ok());
        let file = file.flat_map(|it| ["--command-config".to_owned(), it.display().to_string()]);
        file.chain(self.context.iter().flat_map(|it| ["--context".to_owned(), it.clone()]))
            .collect()
    }

    fn saved_command_config(&self) -> Option<PathBuf> {
        match self.select_cluster() {
            Ok(SelectedCluster::Context(context)) => context.command_config,
            // Ignore a failure to select the cluster, because a command that needs one reports the
            // error later.
            _ => None,
        }
    }

    /// The credentials that were loaded. Without any, connections are plaintext.
    pub(crate) fn credentials(&self) -> Credentials {
        self.credentials.get().cloned().unwrap_or_default()
    }

    /// Reads the credentials of the chosen cluster.
    pub(crate) fn load_credentials(&self) -> Result<()> {
        if matches!(self.selected_local_cluster(), Ok(Some(_))) {
            return self.load_local_credentials();
        }
        let variable = std::env::var_os("JANUS_COMMAND_CONFIG").filter(|it| !it.is_empty());
        self.load_command_config(self.saved_command_config().or(variable.map(PathBuf::from)))
    }

    /// Reads the credentials of the local cluster, which need not exist yet.
    pub(crate) fn load_local_credentials(&self) -> Result<()> {
        let cluster = self.local_cluster_handle()?;
        let exists = cluster.state_if_any()?.is_some();
        self.load_command_config(cluster.client_properties_path().filter(|_| exists))
    }

    /// Reads the credentials for the lab and the demo, whose clients cannot refresh tokens.
    pub(crate) fn load_workload_credentials(&self) -> Result<()> {
        self.load_credentials()?;
        if self.credentials().uses_oauthbearer() {
            let reason = "this command does not support OAUTHBEARER; use SCRAM, PLAIN or a client \
                          certificate";
            return Err(UsageError::new(reason).into());
        }
        Ok(())
    }

    fn load_command_config(&self, default: Option<PathBuf>) -> Result<()> {
        let Some(path) = self.command_config.clone().or(default) else { return Ok(()) };
        ::config::client_properties::quote_and_comment_warnings(&path)
            .iter()
            .for_each(|it| self.output().warn(it));
        let loaded = Credentials::read(&path).map_err(|it| UsageError::new(it.to_string()))?;
        let loaded = self.credentials.get_or_init(|| loaded);
        if !loaded.ignored_keys.is_empty() {
            let (path, keys) = (path.display(), loaded.ignored_keys.join(", "));
            self.output().note(format!("{path}: only security settings apply; ignoring {keys}"));
        }
        Ok(())
    }

    /// Selects the cluster to connect to. Flags take precedence over environment variables, which
    /// take precedence over a local cluster in the default data directory.
    fn select_cluster(&self) -> Result<SelectedCluster> {
        if let Some(bootstrap) = &self.bootstrap {
            return Ok(SelectedCluster::Address(bootstrap.clone()));
        }
        if let Some(name) = &self.context {
            return Ok(SelectedCluster::Context(Contexts::read()?.named(name)?.clone()));
        }
        let cluster = self.local_cluster_handle()?;
        if self.data.is_some() {
            return Ok(SelectedCluster::Address(cluster.state()?.bootstrap()));
        }
        if let Some(bootstrap) = environment_bootstrap() {
            return Ok(SelectedCluster::Address(bootstrap));
        }
        if let Some(local) = cluster.state_if_any()? {
            return Ok(SelectedCluster::Address(local.bootstrap()));
        }
        let contexts = Contexts::read()?;
        match &contexts.used {
            Some(name) => Ok(SelectedCluster::Context(contexts.named(name)?.clone())),
            None => Ok(SelectedCluster::Unnamed),
        }
    }

    /// `HOST:PORT,...` of the cluster that the command talks to.
    pub(crate) fn bootstrap(&self) -> Result<Bootstrap> {
        let list = match self.select_cluster()? {
            SelectedCluster::Address(bootstrap) => bootstrap,
            SelectedCluster::Context(context) => context.bootstrap,
            SelectedCluster::Unnamed => {
                let data = self.data_directory();
                self.output().note(format!(
                    "no cluster specified and none found in {}; connecting to {BOOTSTRAP_DEFAULT}",
                    data.display()
                ));
                BOOTSTRAP_DEFAULT.to_owned()
            }
        };
        Ok(Bootstrap::new(
            ::config::address::bootstrap_servers(&list).join(","),
            &self.credentials(),
        ))
    }

    /// Asks for confirmation before a deletion if no cluster was specified, or if the selected
    /// context (a saved connection) was added with `--ask`.
    pub(crate) fn confirm_deletion_if_required(&self, what: &str, yes: bool) -> Result<()> {
        let (where_, needs_a_person) = match self.select_cluster()? {
            SelectedCluster::Context(context) if context.ask => (context.bootstrap, true),
            SelectedCluster::Unnamed => (BOOTSTRAP_DEFAULT.to_owned(), false),
            SelectedCluster::Address(_) | SelectedCluster::Context(_) => return Ok(()),
        };
        match yes || !(needs_a_person || can_prompt()) {
            true => Ok(()),
            false => confirm(&format!("Delete {what} on {where_}?")),
        }
    }

    /// The cluster secret, which authenticates this tool to remote controllers.
    pub(crate) fn secret(&self) -> Result<Option<Secret>> {
        let saved = match self.select_cluster()? {
            SelectedCluster::Context(context) => context.secret_file,
            SelectedCluster::Address(_) | SelectedCluster::Unnamed => None,
        };
        let path = self.secret_file.clone().or(saved);
        Ok(path.as_deref().map(Secret::read).transpose()?)
    }

    /// Connects to the selected cluster. If a request has to wait long, the client prints the
    /// reason.
    pub(crate) async fn connect(&self) -> Result<Client> {
        self.connect_to(&self.bootstrap()?).await
    }

    /// Like [`Self::connect`], with other bootstrap addresses.
    pub(crate) async fn connect_to(&self, bootstrap: &Bootstrap) -> Result<Client> {
        Client::connect_with(bootstrap, self.wait_policy(&ProgressBar::hidden())).await
    }

    /// The client's timeout, with a callback that prints why a request is waiting. The callback
    /// hides `progress` while it prints.
    pub(crate) fn wait_policy(&self, progress: &ProgressBar) -> WaitPolicy {
        let (output, progress) = (self.output(), progress.clone());
        WaitPolicy::new(Duration::from_secs(self.timeout), move |reason| {
            progress.suspend(|| output.note(reason));
        })
    }
}

fn choose_data_directory(flag: Option<&Path>, environment: Option<OsString>) -> PathBuf {
    let environment = || environment.filter(|value| !value.is_empty()).map(PathBuf::from);
    flag.map(Path::to_owned).or_else(environment).unwrap_or_else(|| DATA_DEFAULT.into())
}

fn environment_bootstrap() -> Option<String> {
    std::env::var("JANUS_BOOTSTRAP").ok().filter(|value| !value.is_empty())
}

/// Parses `key=value` of a flag.
pub(crate) fn parse_key_value(text: &str) -> Result<(String, String), UsageError> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_owned(), value.to_owned()))
        }
        _ => Err(UsageError::new("expected key=value")),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_command_has_help_with_an_example() {
        fn check(command: &clap::Command) {
            if command.get_subcommands().next().is_none() {
                let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(help.contains("janus "), "{} has no example", command.get_name());
            }
            assert!(command.get_about().is_some(), "{} has no description", command.get_name());
            // Skip subcommands that only select a server, as in `kill broker`: their parent
            // documents them.
            let targets = ["kill", "stop", "pause", "resume", "start", "restart", "logs"];
            if !targets.contains(&command.get_name()) {
                command.get_subcommands().for_each(check);
            }
        }
        Arguments::command().get_subcommands().for_each(check);
    }

    #[test]
    fn a_flag_overrides_the_environment() {
        assert_eq!(choose_data_directory(None, None), Path::new("janus-data"));
        assert_eq!(choose_data_directory(None, Some("/e".into())), Path::new("/e"));
        assert_eq!(choose_data_directory(None, Some("".into())), Path::new("janus-data"));
        assert_eq!(
            choose_data_directory(Some(Path::new("/f")), Some("/e".into())),
            Path::new("/f")
        );
    }

    #[test]
    fn a_key_value_is_split_at_the_first_equals_sign() {
        assert_eq!(parse_key_value("a=b=c").unwrap(), ("a".into(), "b=c".into()));
        assert!(parse_key_value("a").is_err());
        assert!(parse_key_value("=b").is_err());
    }
}

//! `janus lab`: runs fault injection experiments and reports their results.
//!
//! `sets`, `sweep` and `test` run several experiments, `check` verifies histories, and `show`
//! prints results.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use admin_client::Credentials;
use anyhow::{Context, Result};
use clap::{Args, Subcommand, ValueEnum};
use health::Mode;
use lab::experiment::{
    BuiltInExperiment, CAMPAIGNS, Experiment, ExperimentCategory, FOR_NEWCOMERS, SUITE, Sweep,
    TEMPLATE, TimeoutPreset, built_in, line_of_key,
};
use lab::load::RECORDS_MAX;
use lab::run::{LabRunCommand, RunDirectory, RunOptions, RunPlan};
use lab::system::{
    ApacheKafka, ExternalCluster, JanusCluster, SystemUnderTest, check_distinct, unsupported_reason,
};
use local_cluster::KafkaRelease;
use serde::Serialize;
use util::words::plain_count_with_noun;
use util::{UsageError, text};

use crate::arguments::GlobalOptions;
use crate::commands::temporary_security::TemporarySecurity;
use crate::commands::up::{ShutdownSignals, validate_setting};
use crate::output::{Format, Output, Table, confirm};

mod application;
mod check;
mod check_logs;
mod sets;
mod show;
mod sweep;
mod test;
mod trials;

/// Run fault injection experiments and report the results
#[derive(Debug, Subcommand)]
pub(crate) enum Lab {
    List(List),
    New(New),
    Run(Box<Run>),
    Test(Box<test::Test>),
    Check(Check),
    CheckLogs(check_logs::CheckLogs),
    Compare(Compare),
}

/// List built-in experiments
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus lab list")]
pub(crate) struct List {}

/// Create an experiment file from a commented template
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus lab new mine.toml && janus lab run mine.toml")]
pub(crate) struct New {
    /// Path of the file to create
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Run an experiment, verify the client history and write a report
///
/// Each repeat produces records at a fixed rate, injects faults, waits for the cluster to recover,
/// and then reads back and verifies all records. Clusters are created in the temporary directory
/// and deleted afterwards.
#[derive(Debug, Default, Args)]
#[command(after_help = "Examples:\n  janus lab run leader-kill\n  \
    janus lab run leader-kill --mode both --repeats 20\n  \
    janus lab run mine.toml --out results --resume\n  \
    janus lab run leader-kill -- ./my-service --brokers {bootstrap}\n  \
    janus lab run leader-cut --set load.acks=1\n  \
    janus lab run leader-kill --sweep load.replication_factor=2,3\n  janus lab run suite\n  \
    janus lab run campaigns --out results/campaigns --resume")]
pub(crate) struct Run {
    /// A name from `janus lab list`, an experiment file, `suite` for the standard set in both
    /// modes, or `campaigns` for hundreds of faults of all types
    #[arg(value_name = "NAME_OR_FILE")]
    experiment: String,
    /// Application to test instead of the lab's clients; it receives the brokers' addresses in
    /// BOOTSTRAP_SERVERS
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "secure")]
    command: Vec<String>,
    /// Coordination mode of the Janus cluster [default: raft, or both for --sweep, `suite` and
    /// `campaigns`]
    #[arg(long, value_enum)]
    mode: Option<ModeSelection>,
    /// Additional systems to test: kafka-4.4, kafka-4.3, kafka-3.9, or files that describe existing clusters
    #[arg(long, value_name = "SYSTEM,...", value_delimiter = ',')]
    beside: Vec<String>,
    /// Number of repeats per system [default: from the experiment]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    repeats: Option<u32>,
    /// Run only the repeat with this number; pass the original --seed to reproduce it
    #[arg(long, value_name = "REPEAT", value_parser = clap::value_parser!(u32).range(1..))]
    only: Option<u32>,
    /// Random seed [default: from the experiment]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Failure detection timeouts [default: from the experiment, or else `equal` if both modes run]
    #[arg(long, value_enum)]
    timeouts: Option<TimeoutPreset>,
    /// Number of partitions in the test topic [default: from the experiment]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    partitions: Option<u32>,
    /// Override a setting of the experiment, such as load.acks=1 or load.producer.linger.ms=20
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_override)]
    set: Vec<(String, String)>,
    /// Run the experiment once for each value of a setting, and plot the results
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = Sweep::parse)]
    sweep: Option<Sweep>,
    /// Output directory for the report, results and histories [default: NAME-SEED]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Path of the `campaigns` summary table [default: campaigns.md in the output directory]
    #[arg(long, value_name = "FILE")]
    table: Option<PathBuf>,
    /// Resume an interrupted run in the output directory
    #[arg(long)]
    resume: bool,
    /// Inject faults into existing clusters without asking for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    security: TemporarySecurity,
    /// The global credential flags that were given, such as `--command-config`.
    #[arg(skip)]
    credentials: Vec<String>,
    /// The TLS and SASL credentials loaded from the flags in `credentials`.
    #[arg(skip)]
    login: Credentials,
    /// Whether the user has confirmed that faults may be injected into existing clusters.
    #[arg(skip)]
    confirmed: AtomicBool,
}

/// Verify the records in saved histories (logs of client operations)
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus lab check leader-kill-7\n  \
    janus lab check leader-kill-7/histories/raft-003.jsonl.zst -o json")]
pub(crate) struct Check {
    /// Output directory of a run, a directory of history files, or one history file
    #[arg(value_name = "HISTORY")]
    path: PathBuf,
}

/// Compare two runs in one report
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus lab compare leader-kill-7 leader-kill-8")]
pub(crate) struct Compare {
    /// Output directory of the first run
    #[arg(value_name = "A")]
    one: PathBuf,
    /// Output directory of the second run
    #[arg(value_name = "B")]
    other: PathBuf,
    /// Path of the HTML report to write
    #[arg(long, value_name = "FILE", default_value = "compare.html")]
    out: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ModeSelection {
    /// Built-in Raft quorum
    Raft,
    /// ZooKeeper ensemble
    #[value(name = "zookeeper")]
    ZooKeeper,
    /// Alternate between raft mode and ZooKeeper mode
    Both,
    /// Skip Janus and test only the systems given with --beside
    None,
}

impl ModeSelection {
    fn to_modes(self) -> Vec<Mode> {
        match self {
            Self::Raft => vec![Mode::Raft],
            Self::ZooKeeper => vec![Mode::ZooKeeper],
            Self::Both => vec![Mode::Raft, Mode::ZooKeeper],
            Self::None => Vec::new(),
        }
    }
}

impl Lab {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::List(List {}) => list(&common.output()),
            Self::New(New { file }) => create_experiment_file(&file, &common.output()),
            Self::Run(run) => run.run(common).await,
            Self::Test(test) => test.run(common).await,
            Self::Check(Check { path }) => check::verify(&path, &common.output()),
            Self::CheckLogs(it) => it.run(&common.output()),
            Self::Compare(Compare { one, other, out }) => show::print_report_and_require_pass(
                &lab::report::write_comparison_page(&one, &other, &out)?,
                &common.output(),
            ),
        }
    }
}

#[derive(Serialize)]
struct ListedExperiment {
    name: &'static str,
    about: String,
    repeats: u32,
    #[serde(skip)]
    group: ExperimentCategory,
}

fn list(output: &Output) -> Result<()> {
    let listed: Vec<ListedExperiment> = built_in()
        .map(|it| {
            let Experiment { about, repeats, .. } = it.experiment();
            ListedExperiment { name: it.name, about, repeats, group: it.group }
        })
        .collect();
    output.print_json_or_table(&listed, || {
        if output.format == Format::Table {
            return grouped_table(&listed);
        }
        let mut table = Table::new(["experiment", "description", "repeats"]);
        for it in &listed {
            table.add_row([it.name.into(), it.about.clone(), it.repeats.to_string()]);
        }
        table
    })?;
    Ok(())
}

/// The table for a terminal. Plain output keeps its columns and order for scripts.
fn grouped_table(listed: &[ListedExperiment]) -> Table {
    let rank = |it: &ListedExperiment| FOR_NEWCOMERS.iter().position(|name| *name == it.name);
    let title = |it: &ListedExperiment| rank(it).map_or(it.group.title(), |_| "start here");
    let mut sorted = Vec::from_iter(listed);
    sorted.sort_by_key(|it| (rank(it).unwrap_or(usize::MAX), it.group));
    let mut table = Table::new(["group", "experiment", "description", "repeats"]);
    for group in sorted.chunk_by(|a, b| title(a) == title(b)) {
        for (index, it) in group.iter().enumerate() {
            let title = if index == 0 { title(it) } else { "" };
            table.add_row([title.into(), it.name.into(), it.about.clone(), it.repeats.to_string()]);
        }
    }
    table.set_footer(format!(
        "`janus lab run suite` compares the two modes in {} of these experiments.\n\
         `janus lab run campaigns` repeats {} of them, with hundreds of faults in all.",
        SUITE.len(),
        CAMPAIGNS.len()
    ));
    table
}

fn create_experiment_file(file: &Path, output: &Output) -> Result<()> {
    let shown = file.display();
    util::atomic_file::save_new(file, TEMPLATE.as_bytes())
        .with_context(|| format!("cannot write {shown}"))?;
    let said = serde_json::json!({ "file": file });
    output.print_json_or_message(&said, || {
        format!("created {shown}; edit it, then run: janus lab run {shown}")
    })?;
    Ok(())
}

/// An experiment's unparsed definition, either built in or read from a file.
struct ExperimentSource {
    /// The name used in reports and output directories.
    name: String,
    /// The path of the experiment file. `None` for a built-in experiment.
    file: Option<String>,
    text: String,
}

impl From<BuiltInExperiment> for ExperimentSource {
    fn from(it: BuiltInExperiment) -> Self {
        Self { name: it.name.to_owned(), file: None, text: it.text.to_owned() }
    }
}

impl ExperimentSource {
    fn find(name_or_file: &str) -> Result<Self, UsageError> {
        if let Some(it) = BuiltInExperiment::find(name_or_file) {
            return Ok(it.into());
        }
        let path = Path::new(name_or_file);
        if !name_or_file.ends_with(".toml") && (path.is_dir() || !path.exists()) {
            let meant = BuiltInExperiment::closest_name(name_or_file);
            let meant = meant.map_or(".".to_owned(), |name| format!("; did you mean '{name}'?"));
            return Err(UsageError::new(format!(
                "unknown experiment '{name_or_file}'{meant} Run `janus lab list` to list \
                 experiments, or `janus lab new FILE` to create one"
            )));
        }
        let (experiment, text) =
            Experiment::read(path).map_err(|it| UsageError::new(it.to_string()))?;
        Ok(Self { name: experiment.name, file: Some(name_or_file.to_owned()), text })
    }

    /// The argument with which `janus lab run` reruns this experiment. For a built-in experiment,
    /// this is its name. Otherwise it is the path of the copy saved in `directory`, because the
    /// original file may change.
    fn rerun_argument(&self, directory: &Path) -> Result<String> {
        match self.file {
            Some(_) => absolute(&directory.join("experiment.toml")),
            None => Ok(self.name.clone()),
        }
    }
}

fn absolute(path: &Path) -> Result<String> {
    let path = std::path::absolute(path).context("cannot determine the current directory")?;
    Ok(path.to_string_lossy().into_owned())
}

fn parse_override(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE, such as load.acks=1")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// The command-line spelling of an enum value.
fn command_line_name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|it| it.get_name().to_owned()).unwrap_or_default()
}

impl Run {
    async fn run(mut self, common: &GlobalOptions) -> Result<()> {
        self.load_or_create_credentials(common)?;
        let output = common.output();
        match self.experiment.as_str() {
            "suite" | "campaigns" if !self.set.is_empty() || self.sweep.is_some() => {
                return Err(
                    UsageError::new("--set and --sweep apply to a single experiment").into()
                );
            }
            "suite" | "campaigns" if !self.command.is_empty() => {
                return Err(
                    UsageError::new("an application is tested with a single experiment").into()
                );
            }
            "suite" => return self.run_suite(&output).await,
            "campaigns" => return self.run_campaigns(&output).await,
            _ => {}
        }
        let source = ExperimentSource::find(&self.experiment)?;
        let experiment = self.parse_experiment(&source, &self.set)?;
        let sweep = match (self.sweep.clone(), experiment.sweep.clone()) {
            (Some(given), Some(own)) => Some(Sweep { plot: own.plot, ..given }),
            (given, own) => given.or(own),
        };
        if let Some(sweep) = sweep {
            return self.run_sweep(&source, &experiment, &sweep, &output).await;
        }
        let folder = self.output_directory(&format!("{}-{}", experiment.name, experiment.seed));
        let plan = self.confirm_and_prepare_run(
            experiment,
            &source,
            self.mode.unwrap_or(ModeSelection::Raft),
            &folder,
        )?;
        show::print_report_and_require_pass(
            &show::run_and_write_report(&plan, &mut ShutdownSignals::new()?, &output).await?,
            &output,
        )
    }

    /// Parses the experiment, and applies the overrides and the command-line flags.
    fn parse_experiment(
        &self,
        source: &ExperimentSource,
        overrides: &[(String, String)],
    ) -> Result<Experiment, UsageError> {
        let shown = source.file.as_ref().unwrap_or(&source.name);
        let mut experiment = Experiment::parse_with_overrides(shown, &source.text, overrides)
            .map_err(|error| UsageError::new(error.to_string()))?;
        experiment.name.clone_from(&source.name);
        for (key, value) in &experiment.cluster.set.0 {
            validate_setting(key, value).map_err(|error| {
                let full = format!("cluster.set.{key}");
                UsageError::new(match overrides.iter().any(|(known, _)| *known == full) {
                    true => format!("{shown} with {full}={value}: {error}"),
                    false => format!("{shown}, line {}: {error}", line_of_key(&source.text, key)),
                })
            })?;
        }
        let command = self.application_command(&experiment)?;
        if command.is_empty() && experiment.needs_application() {
            return Err(UsageError::new(format!(
                "{shown} tests an application; add its command: janus lab run {shown} -- COMMAND"
            )));
        }
        if !command.is_empty() {
            experiment.application.command = command;
            self.add_application(source, &mut experiment)?;
        }
        self.apply_flags(&mut experiment);
        Ok(experiment)
    }

    /// Builds the command line that reproduces this run, without the output flags. It also omits
    /// `--yes`, so that a command copied from a report asks for confirmation before it injects
    /// faults into an existing cluster.
    fn invocation(&self, experiment: String, modes: ModeSelection) -> Result<LabRunCommand> {
        let flags = [
            ("--repeats", self.repeats.map(|it| it.to_string())),
            ("--seed", self.seed.map(|it| it.to_string())),
            ("--timeouts", self.timeouts.map(command_line_name)),
            ("--partitions", self.partitions.map(|it| it.to_string())),
        ];
        let set = self.set.iter().map(|(key, value)| ("--set", Some(format!("{key}={value}"))));
        let given =
            flags.into_iter().chain(set).filter_map(|(flag, it)| Some([flag.to_owned(), it?]));
        let secure = self.security.secure.then(|| "--secure".to_owned());
        let beside = self.beside.iter().map(|name| match kafka_release(name) {
            Some(_) => Ok(name.clone()),
            None => absolute(Path::new(name)),
        });
        Ok(LabRunCommand {
            experiment,
            mode: command_line_name(modes),
            beside: beside.collect::<Result<_>>()?,
            options: given.flatten().chain(secure).chain(self.credentials.clone()).collect(),
            only: self.only,
            application: self.command.clone(),
        })
    }

    /// Generates credentials for the clusters that the lab creates. For existing clusters, loads
    /// those of `--command-config` or `--context`.
    fn load_or_create_credentials(&mut self, common: &GlobalOptions) -> Result<()> {
        let described = self.beside.iter().filter(|name| kafka_release(name).is_none()).count();
        let creates = self.mode != Some(ModeSelection::None) || described < self.beside.len();
        if creates && common.has_credential_flags() || !creates && self.security.secure {
            let reason = "--secure applies only to clusters that the lab creates, and \
                          --command-config and --context only to described ones (--mode none \
                          --beside FILE); to combine both, set command_config in the description";
            return Err(UsageError::new(reason).into());
        }
        if common.has_credential_flags() {
            common.load_workload_credentials()?;
            self.credentials = common.credential_arguments();
            self.login = common.credentials();
        }
        self.security.create_files_if_secure()
    }

    fn confirm_and_prepare_run(
        &self,
        mut experiment: Experiment,
        source: &ExperimentSource,
        modes: ModeSelection,
        folder: &Path,
    ) -> Result<RunPlan> {
        experiment.cluster.security = self.security.files();
        let is_set = ["suite", "campaigns"].contains(&self.experiment.as_str());
        let chooses_timeouts = !is_set && self.timeouts.is_none() && !experiment.names_timeouts;
        if chooses_timeouts {
            let saved = RunDirectory::saved_timeouts(folder).filter(|_| self.resume);
            let equal = (modes == ModeSelection::Both).then_some(TimeoutPreset::Equal);
            experiment.timeouts = saved.or(equal).unwrap_or(experiment.timeouts);
        }
        let options = RunOptions {
            experiment: experiment.name.clone(),
            seed: experiment.seed,
            timeouts: experiment.timeouts,
            partitions: experiment.load.partitions,
            overrides: experiment.overrides.clone(),
            application: experiment.application.command.clone(),
        };
        let (brokers, replicas) = (experiment.cluster.brokers, experiment.load.replication_factor);
        if let Some(replicas) = replicas.filter(|it| *it > brokers && modes != ModeSelection::None)
        {
            let reason = format!(
                "load.replication_factor is {replicas}, but the cluster has {}; increase cluster.brokers",
                plain_count_with_noun(brokers, "broker")
            );
            return Err(UsageError::new(reason).into());
        }
        let mut systems: Vec<Arc<dyn SystemUnderTest>> = Vec::new();
        for mode in modes.to_modes() {
            systems.push(Arc::new(JanusCluster::new(mode, &experiment)?));
        }
        // When running a set of experiments in both modes, skip raft mode for an experiment that
        // only ZooKeeper mode supports.
        let is_supported =
            |it: &Arc<dyn SystemUnderTest>| unsupported_reason(it.as_ref(), &experiment).is_none();
        let mut modes = modes;
        if is_set && modes == ModeSelection::Both && !is_supported(&systems[0]) {
            systems.remove(0);
            modes = ModeSelection::ZooKeeper;
        }
        for name in &self.beside {
            systems.push(comparison_system(name, &experiment, &self.login)?);
        }
        let usage = |error: anyhow::Error| UsageError::new(format!("{error:#}"));
        check_distinct(&systems).map_err(usage)?;
        if systems.is_empty() {
            return Err(UsageError::new("--mode none requires --beside").into());
        }
        let session_ms = systems.iter().map(|it| it.broker_session_timeout_ms()).max().unwrap_or(0);
        let records = experiment.expected_record_count(session_ms);
        if records > RECORDS_MAX && !experiment.application.is_used() {
            let reason = format!(
                "the experiment would produce {records} records, but the limit is {RECORDS_MAX}; \
                 reduce rate, partitions or at_s"
            );
            return Err(UsageError::new(reason).into());
        }
        if !self.yes && !self.confirmed.swap(true, Ordering::Relaxed) {
            for system in systems
                .iter()
                .filter(|it| it.external_description().is_some_and(|it| it.is_running))
            {
                let name = text::escape(&system.name()).into_owned();
                confirm(&format!(
                    "{name} is an existing cluster. Inject faults into its servers?"
                ))?;
            }
        }
        let mut invocation = self.invocation(source.rerun_argument(folder)?, modes)?;
        if chooses_timeouts
            && (modes == ModeSelection::Both || experiment.timeouts != TimeoutPreset::default())
        {
            invocation
                .options
                .extend(["--timeouts".to_owned(), command_line_name(experiment.timeouts)]);
        }
        let folder = RunDirectory::create_or_resume(folder, self.resume, &source.text, &options)
            .map_err(usage)?;
        let repeats = self.only.map_or_else(|| (1..=experiment.repeats).collect(), |one| vec![one]);
        // Apply a built-in experiment's pass/fail limits only to Janus. Other systems are measured
        // only for comparison.
        let limits_only_janus =
            source.file.is_none() && modes != ModeSelection::None && self.command.is_empty();
        let plan = RunPlan {
            experiment,
            systems,
            repeats,
            folder,
            limits_only_janus,
            runs_partially: is_set,
            invocation,
        };
        plan.check_and_save_systems().map_err(usage)?;
        Ok(plan)
    }

    /// Overrides the experiment's settings with the command-line flags.
    fn apply_flags(&self, experiment: &mut Experiment) {
        let set = |place: &mut u32, given: Option<u32>| *place = given.unwrap_or(*place);
        set(&mut experiment.repeats, self.repeats);
        set(&mut experiment.load.partitions, self.partitions);
        experiment.seed = self.seed.unwrap_or(experiment.seed);
        experiment.timeouts = self.timeouts.unwrap_or(experiment.timeouts);
    }

    /// The output directory: `--out`, or else `name`. A number is appended to `name` if that
    /// directory exists, unless the run is being resumed.
    fn output_directory(&self, name: &str) -> PathBuf {
        if let Some(out) = &self.out {
            return out.clone();
        }
        if self.resume || !Path::new(name).exists() {
            return name.into();
        }
        let numbered = (2..).map(|number| PathBuf::from(format!("{name}-{number}")));
        numbered.into_iter().find(|path| !path.exists()).expect("numbers do not end")
    }
}

fn kafka_release(name: &str) -> Option<KafkaRelease> {
    match name {
        "kafka-4.4" => Some(KafkaRelease::Kafka44),
        "kafka-4.3" => Some(KafkaRelease::Kafka43),
        "kafka-3.9" => Some(KafkaRelease::Kafka39),
        _ => None,
    }
}

/// Resolves `name` to a system to compare Janus with: an Apache Kafka release, or an existing
/// cluster described in a file.
fn comparison_system(
    name: &str,
    experiment: &Experiment,
    login: &Credentials,
) -> Result<Arc<dyn SystemUnderTest>> {
    if let Some(release) = kafka_release(name) {
        return Ok(Arc::new(ApacheKafka::new(release, experiment)?));
    }
    let described = ExternalCluster::read(Path::new(name), login)
        .map_err(|error| UsageError::new(format!("{error:#}")))?;
    Ok(Arc::new(described))
}

//! `janus lab`: break clusters on purpose, and read what happened. `sets` runs many experiments in a row.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use clap::{Args, Subcommand, ValueEnum};
use client::words::plural;
use indicatif::ProgressBar;
use lab::experiment::{BuiltIn, Experiment, FileError, TEMPLATE, Timeouts, built_in};
use lab::history::{Judgement, check};
use lab::load::RECORDS_MAX;
use lab::report::{Report, SystemReport, median, together, worst};
use lab::run::{Folder, Moment, Plan, RunOptions, read_history};
use lab::system::{ApacheKafka, Described, Janus, System};
use serde::Serialize;

use crate::arguments::Common;
use crate::commands::temporary_security::TemporarySecurity;
use crate::commands::up::{Interrupts, explain_setting};
use crate::output::{Format, Output, Table, confirm, print};
use crate::{Unknown, Usage};
use cluster::{KafkaRelease, Mode};

mod sets;

/// Run fault injection experiments and report the results
#[derive(Debug, Subcommand)]
pub(crate) enum Lab {
    List(List),
    New(New),
    Run(Box<Run>),
    Check(Check),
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
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus lab run leader-kill\n  \
    janus lab run leader-kill --mode both --repeats 20\n  \
    janus lab run mine.toml --out results --resume\n  janus lab run suite\n  \
    janus lab run campaigns --out results/campaigns --resume")]
pub(crate) struct Run {
    /// A name from `janus lab list`, an experiment file, `suite` for the standard set in both
    /// modes, or `campaigns` for hundreds of faults of all types
    #[arg(value_name = "NAME_OR_FILE")]
    experiment: String,
    /// Coordination mode of the Janus cluster [default: raft, or both for the suite]
    #[arg(long, value_enum)]
    mode: Option<Modes>,
    /// Additional systems to test: kafka-4.3, kafka-3.9, or cluster description files
    #[arg(long, value_name = "SYSTEM,...", value_delimiter = ',')]
    beside: Vec<String>,
    /// Number of repeats per system [default: from the experiment]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    repeats: Option<u32>,
    /// Run only this repeat; use the same seed to reproduce it
    #[arg(long, value_name = "REPEAT", value_parser = clap::value_parser!(u32).range(1..))]
    only: Option<u32>,
    /// Random seed [default: from the experiment]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Failure detection timeouts [default: from the experiment]
    #[arg(long, value_enum)]
    timeouts: Option<Timeouts>,
    /// Number of partitions in the test topic [default: from the experiment]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    partitions: Option<u32>,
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
}

/// Verify saved client histories
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus lab check leader-kill-7/histories\n  \
    janus lab check leader-kill-7/histories/raft-003.jsonl.zst -o json")]
pub(crate) struct Check {
    /// History file, or a directory of history files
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
enum Modes {
    /// Built-in Raft quorum
    Raft,
    /// ZooKeeper ensemble
    #[value(name = "zookeeper")]
    ZooKeeper,
    /// Alternate between both modes
    Both,
    /// Skip Janus and test only the systems given with --beside
    None,
}

impl Modes {
    fn all(self) -> Vec<Mode> {
        match self {
            Self::Raft => vec![Mode::Raft],
            Self::ZooKeeper => vec![Mode::ZooKeeper],
            Self::Both => vec![Mode::Raft, Mode::ZooKeeper],
            Self::None => Vec::new(),
        }
    }
}

impl Lab {
    pub(crate) async fn run(self, common: &Common) -> Result<()> {
        match self {
            Self::List(List {}) => list(&common.output()),
            Self::New(New { file }) => new(&file, &common.output()),
            Self::Run(run) => run.run(common).await,
            Self::Check(Check { path }) => judge_again(&path, &common.output()),
            Self::Compare(Compare { one, other, out }) => {
                show(&lab::report::compare(&one, &other, &out)?, &common.output())
            }
        }
    }
}

#[derive(Serialize)]
struct Listed {
    name: &'static str,
    about: String,
    repeats: u32,
}

fn list(output: &Output) -> Result<()> {
    let listed: Vec<Listed> = built_in()
        .map(|it| {
            let Experiment { about, repeats, .. } = it.experiment();
            Listed { name: it.name, about, repeats }
        })
        .collect();
    output.show(&listed, || {
        let mut table = Table::new(["experiment", "description", "repeats"]);
        for it in &listed {
            table.row([it.name.into(), it.about.clone(), it.repeats.to_string()]);
        }
        table
    })?;
    Ok(())
}

fn new(file: &Path, output: &Output) -> Result<()> {
    let shown = file.display();
    let mut options = std::fs::File::options();
    let made = options.write(true).create_new(true).open(file);
    let mut made = made.with_context(|| format!("cannot write {shown}"))?;
    std::io::Write::write_all(&mut made, TEMPLATE.as_bytes())?;
    let said = serde_json::json!({ "file": file });
    output.say(&said, || format!("created {shown}; edit it, then run: janus lab run {shown}"))?;
    Ok(())
}

/// Reads an experiment by its name or from its file.
fn find(name_or_file: &str) -> Result<(Experiment, String)> {
    if let Some(it) = BuiltIn::find(name_or_file) {
        return Ok((it.experiment(), it.text.to_owned()));
    }
    let (experiment, text) = read(name_or_file)?;
    for (key, value) in &experiment.cluster.set {
        explain_setting(key, value).map_err(|error| {
            let line = text.lines().position(|line| line.contains(key)).unwrap_or(0) + 1;
            Usage::new(format!("{name_or_file}, line {line}: {error}"))
        })?;
    }
    Ok((experiment, text))
}

fn read(name_or_file: &str) -> Result<(Experiment, String)> {
    Experiment::read(Path::new(name_or_file)).map_err(|error| match error {
        FileError::Io { .. } if !name_or_file.ends_with(".toml") => {
            let meant = BuiltIn::nearest(name_or_file);
            let meant = meant.map(|name| format!("; did you mean '{name}'?"));
            let meant = meant.unwrap_or_else(|| ";".to_owned());
            let reason = format!(
                "unknown experiment '{name_or_file}'{meant} Run `janus lab list` to list \
                 experiments, or `janus lab new FILE` to create one"
            );
            Usage::new(reason).into()
        }
        error => Usage::new(error.to_string()).into(),
    })
}

impl Run {
    async fn run(mut self, common: &Common) -> Result<()> {
        self.choose_credentials(common)?;
        let output = common.output();
        match self.experiment.as_str() {
            "suite" => return self.suite(&output).await,
            "campaigns" => return self.campaigns(&output).await,
            _ => {}
        }
        let (mut experiment, text) = find(&self.experiment)?;
        self.adjust(&mut experiment);
        let folder = self.folder(&format!("{}-{}", experiment.name, experiment.seed));
        let modes = self.mode.unwrap_or(Modes::Raft);
        let report = run(&self.plan(experiment, &text, modes, &folder)?, &output).await?;
        show(&report, &output)
    }

    /// All clusters of a run share one identity: a generated one, or the one that the operator names.
    fn choose_credentials(&mut self, common: &Common) -> Result<()> {
        let described = self.beside.iter().filter(|name| release(name).is_none()).count();
        let creates = self.mode != Some(Modes::None) || described < self.beside.len();
        if (creates && common.names_credentials()) || (self.security.secure && described > 0) {
            let reason = "--secure applies only to clusters that the lab creates, and \
                          --command-config and --context only to described ones (--mode none \
                          --beside FILE); run them separately and use `janus lab compare`";
            return Err(Usage::new(reason).into());
        }
        if common.names_credentials() {
            common.install_workload_credentials()?;
        }
        self.security.create()
    }

    fn plan(
        &self,
        mut experiment: Experiment,
        text: &str,
        modes: Modes,
        folder: &Path,
    ) -> Result<Plan> {
        experiment.cluster.security = self.security.files();
        let options = RunOptions {
            experiment: experiment.name.clone(),
            seed: experiment.seed,
            timeouts: experiment.timeouts,
            partitions: experiment.load.partitions,
        };
        let mut systems: Vec<Arc<dyn System>> = Vec::new();
        for mode in modes.all() {
            systems.push(Arc::new(Janus::new(mode, &experiment)?));
        }
        for name in &self.beside {
            systems.push(other(name, &experiment, self.yes)?);
        }
        if systems.is_empty() {
            return Err(Usage::new("--mode none requires --beside").into());
        }
        let session_ms = systems.iter().map(|it| it.session_ms()).max().unwrap_or(0);
        let records = experiment.records(session_ms);
        if records > RECORDS_MAX {
            let reason = format!(
                "the experiment would produce {records} records, but the limit is {RECORDS_MAX}; \
                 reduce rate, partitions or at_s"
            );
            return Err(Usage::new(reason).into());
        }
        let folder = Folder::open(folder, self.resume, text, &options)
            .map_err(|error| Usage::new(format!("{error:#}")))?;
        let repeats = self.only.map_or_else(|| (1..=experiment.repeats).collect(), |one| vec![one]);
        Ok(Plan { experiment, systems, repeats, folder })
    }

    /// What was asked for here is stronger than what the file says.
    fn adjust(&self, experiment: &mut Experiment) {
        let set = |place: &mut u32, given: Option<u32>| *place = given.unwrap_or(*place);
        set(&mut experiment.repeats, self.repeats);
        set(&mut experiment.load.partitions, self.partitions);
        experiment.seed = self.seed.unwrap_or(experiment.seed);
        experiment.timeouts = self.timeouts.unwrap_or(experiment.timeouts);
    }

    /// The folder that was named, or the next free one of this name.
    fn folder(&self, name: &str) -> PathBuf {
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

fn release(name: &str) -> Option<KafkaRelease> {
    match name {
        "kafka-4.3" => Some(KafkaRelease::Kafka43),
        "kafka-3.9" => Some(KafkaRelease::Kafka39),
        _ => None,
    }
}

/// A cluster of another kind. One that runs anyway may be needed by somebody: that is asked first.
fn other(name: &str, experiment: &Experiment, yes: bool) -> Result<Arc<dyn System>> {
    if let Some(release) = release(name) {
        return Ok(Arc::new(ApacheKafka::new(release, experiment)?));
    }
    let described =
        Described::read(Path::new(name)).map_err(|error| Usage::new(format!("{error:#}")))?;
    if described.is_somebodys() && !yes {
        let question =
            format!("{} is an existing cluster. Inject faults into its servers?", described.name());
        confirm(&question)?;
    }
    Ok(Arc::new(described))
}

/// Runs a plan and says what happens; Ctrl-C ends it in order.
async fn run(plan: &Plan, output: &Output) -> Result<Report> {
    let mut interrupts = Interrupts::new()?;
    let bar = output.progress(format!("{}: {}", plan.experiment.name, plan.experiment.about));
    let count = plan.repeats.len();
    let tell = |moment: Moment<'_>| say(&bar, output, count, &moment);
    let results = lab::run::run(plan, &tell, interrupts.next()).await;
    bar.finish_and_clear();
    let results = results?;
    if results.interrupted {
        output
            .note("interrupted; all servers were stopped, and the report contains partial results");
    }
    lab::report::write(plan, &results)
}

/// What is under way stands in one line, what is over stays.
fn say(bar: &ProgressBar, output: &Output, count: usize, moment: &Moment<'_>) {
    match moment {
        Moment::Starts { system } => bar.set_message(format!("starting {system}")),
        Moment::Told { system, repeat, what } => {
            bar.set_message(format!("{system} {repeat}/{count}: {what}"));
        }
        Moment::Ends(cycle) => {
            let what = match cycle.reasons.as_slice() {
                [] => format!(
                    "write gap {:.0} ms, {} acknowledged",
                    cycle.gaps.write_ms,
                    plural(cycle.acknowledged, "record")
                ),
                reasons => reasons.join("; "),
            };
            let line =
                format!("{} {}/{count} {}: {what}", cycle.system, cycle.repeat, cycle.verdict);
            bar.suspend(|| output.note(line));
        }
    }
}

/// Prints the report and turns the verdict into the exit status.
fn show(report: &Report, output: &Output) -> Result<()> {
    output.show(report, || table(report))?;
    output.note(format!("report written to {}", report.report.display()));
    let reasons: Vec<String> = report.runs.iter().flat_map(|run| run.reasons.clone()).collect();
    conclude(report.verdict, &reasons)
}

fn conclude(verdict: Judgement, reasons: &[String]) -> Result<()> {
    let why = match reasons {
        [] => "no history was checked".to_owned(),
        [first] => first.clone(),
        [first, rest @ ..] => format!("{first}; and {} more", rest.len()),
    };
    match verdict {
        Judgement::Pass => Ok(()),
        Judgement::Fail => Err(anyhow!("verification failed: {why}")),
        Judgement::Unknown => Err(Unknown(format!("verification was inconclusive: {why}")).into()),
    }
}

fn table(report: &Report) -> Table {
    let mut table = Table::new([
        "system",
        "repeats",
        "acknowledged",
        "lost",
        "duplicated",
        "reordered",
        "write gap",
        "read gap",
        "admin gap",
    ]);
    table.title(format!("{}: {}", report.about, report.verdict));
    for system in &report.systems {
        let SystemReport { checks, .. } = system;
        let gap = |values: &[f64]| match median(values) {
            Some(middle) => format!("{middle:.0} ms (worst {:.0})", worst(values)),
            None => "-".into(),
        };
        table.row([
            system.name.clone(),
            report.runs.iter().filter(|run| run.is_of(system)).count().to_string(),
            system.acknowledged.to_string(),
            checks.lost.to_string(),
            checks.duplicated.to_string(),
            checks.reordered.to_string(),
            gap(&system.write_gap_ms),
            gap(&system.read_gap_ms),
            gap(&system.admin_gap_ms),
        ]);
    }
    let phases = report.systems.iter().filter_map(|system| {
        let median = system.median.as_ref()?;
        let known = median.phases_ms.named().into_iter();
        let known = known.filter_map(|(name, ms)| Some(format!("{name} {:.0} ms", ms?)));
        let known = known.collect::<Vec<_>>().join(", ").to_lowercase();
        let repeat = median.repeat;
        (!known.is_empty()).then(|| format!("{}, repeat {repeat}: {known}", system.name))
    });
    let left_out = report.not_shown.iter().map(|it| format!("{}: {}", it.what, it.why));
    table.footer(phases.chain(left_out).collect::<Vec<_>>().join("\n"));
    table
}

#[derive(Serialize)]
struct Judged {
    history: PathBuf,
    #[serde(flatten)]
    verdict: lab::history::Verdict,
}

fn judge_again(path: &Path, output: &Output) -> Result<()> {
    let mut paths = vec![path.to_owned()];
    if path.is_dir() {
        let entries =
            std::fs::read_dir(path).with_context(|| format!("cannot read {}", path.display()))?;
        paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
        paths.sort();
    }
    let mut judged = Vec::new();
    for history in paths {
        let (evidence, final_read) = read_history(&history)?;
        judged.push(Judged { history, verdict: check(&evidence, final_read) });
    }
    match output.format {
        Format::Json => output.show(&judged, Default::default)?,
        _ => {
            for Judged { history, verdict } in &judged {
                print(&format!("{}\n{verdict}", history.display()))?;
            }
        }
    }
    let broken = judged.iter().flat_map(|it| it.verdict.violations());
    let reasons: Vec<String> =
        broken.map(|(name, finding)| format!("{} {name}", finding.count)).collect();
    conclude(together(judged.iter().map(|it| it.verdict.verdict)), &reasons)
}

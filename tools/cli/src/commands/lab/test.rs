//! `janus lab test -- COMMAND`: watches the user's application once without faults, runs the trials
//! that exploit what it does, and answers for each topic.

use std::path::PathBuf;

use anyhow::Result;
use application_history::FindingKind;
use clap::{Args, ValueEnum};
use history::VerdictKind;
use lab::experiment::{Trial, TrialOptions, choose_trials};
use lab::report::{GuaranteesReport, Report, write_guarantees};
use lab::run::shell_quote;
use util::{UsageError, text};

use super::show::{run_and_write_report, verdict_to_result_with_reasons};
use super::{ExperimentSource, ModeSelection, Run, parse_override};
use crate::arguments::GlobalOptions;
use crate::commands::up::ShutdownSignals;
use crate::output::{Format, Output, Table};

/// Without `--max-stall-ms`, a write that waits for longer gets a cause and a remedy, and passes.
const STALL_EXPLAINED_MS: u32 = 10_000;

/// Find out what your application guarantees for each topic
///
/// Watches one run without faults. Then it loses responses, and crashes the application and the
/// brokers at the requests that it saw, each time on a new cluster. Exits with 1 if a trial fails,
/// and with 3 if one is inconclusive.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus lab test -- python producer.py\n  \
    janus lab test --input-topic orders --output-topic invoices -- java -jar billing.jar\n  \
    janus lab test --require at-least-once --max-stall-ms 10000 -- ./my-service --brokers {bootstrap}")]
pub(crate) struct Test {
    /// Application to test; it receives the brokers' addresses in BOOTSTRAP_SERVERS
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
    /// Topic that the application consumes, and that the lab fills with numbered records
    #[arg(long, value_name = "TOPIC")]
    input_topic: Option<String>,
    /// Topic that must get one record for each input record, with the same key
    #[arg(long, value_name = "TOPIC", requires = "input_topic")]
    output_topic: Option<String>,
    /// Further topics to create before the application starts
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    topics: Vec<String>,
    /// Guarantee that the application must keep in every trial
    #[arg(long, value_enum, default_value = "exactly-once")]
    require: Guarantee,
    /// Fail if a record waits longer than this to be acknowledged or fetched
    #[arg(long, value_name = "MS")]
    max_stall_ms: Option<u32>,
    /// How long a leader hangs; 0 leaves that trial out
    #[arg(long, value_name = "SECONDS", default_value_t = 35, value_parser = clap::value_parser!(u32).range(..=3600))]
    hang_s: u32,
    /// Coordination mode of the Janus cluster
    #[arg(long, value_enum, default_value = "raft")]
    mode: ModeSelection,
    /// Override a setting of every trial, such as application.port=9092
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_override)]
    set: Vec<(String, String)>,
    /// Output directory for the report, junit.xml and the trials [default: lab-test]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Guarantee {
    /// No record is lost, duplicated or reordered
    ExactlyOnce,
    /// No record is lost
    AtLeastOnce,
}

impl Test {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        if self.mode == ModeSelection::None {
            return Err(UsageError::new("--mode must be raft, zookeeper or both").into());
        }
        let (output, (options, set)) = (common.output(), self.options_and_overrides());
        let mut run = Run {
            command: self.command,
            mode: Some(self.mode),
            out: self.out,
            set,
            ..Run::default()
        };
        run.load_or_create_credentials(common)?;
        let directory = run.output_directory("lab-test");
        if directory.join("report.json").exists() {
            let reason = format!(
                "{} already contains a report; choose a different --out",
                directory.display()
            );
            return Err(UsageError::new(reason).into());
        }
        let (mut trials, mut reports) = (vec![Trial::without_faults()], Vec::new());
        let mut interrupts = ShutdownSignals::new()?;
        while let Some(trial) = trials.get(reports.len()) {
            let name = trial.name.to_owned();
            let source = ExperimentSource {
                file: Some(name.clone()),
                name,
                text: trial.experiment_text(&options),
            };
            let experiment = run.parse_experiment(&source, &run.set)?;
            let plan = run.confirm_and_prepare_run(
                experiment,
                &source,
                self.mode,
                &directory.join(trial.name),
            )?;
            output.note(match reports.len() {
                0 => "watching the application without faults".to_owned(),
                number => format!("trial {number} of {}: {}", trials.len() - 1, trial.event),
            });
            let report = run_and_write_report(&plan, &mut interrupts, &output).await?;
            if reports.is_empty()
                && let Some(run) = report.runs.first()
                && let Some(seen) = &run.application
            {
                let startup_s =
                    (report.seconds / report.runs.len() as u64) as f64 - run.cost.seconds;
                trials.extend(choose_trials(&seen.topics, startup_s, &options));
            }
            let is_last = ends_test(&report, reports.is_empty());
            reports.push(report);
            if is_last {
                break;
            }
        }
        let arguments = Vec::from_iter(std::env::args().skip(1).map(|it| shell_quote(&it)));
        let command = format!("janus {}", arguments.join(" "));
        let report =
            GuaranteesReport::new(&trials, reports, command, directory.join("report.html"));
        write_guarantees(&report)?;
        print(&report, &output)?;
        verdict_to_result_with_reasons(report.verdict, &report.reasons())
    }

    /// A `--set` of a setting that the trials are chosen by becomes an option.
    fn options_and_overrides(&self) -> (TrialOptions, Vec<(String, String)>) {
        let mut set = self.set.clone();
        let mut take =
            |key: &str| Vec::from_iter(set.extract_if(.., |it| it.0 == key)).pop().map(|it| it.1);
        let mut allow = Vec::from_iter(
            take("application.allow")
                .iter()
                .flat_map(|it| it.split(','))
                .map(|it| it.trim().to_owned()),
        );
        let output = take("application.output").or(self.output_topic.clone());
        let input = take("application.input").or(self.input_topic.clone());
        if self.require == Guarantee::AtLeastOnce {
            allow.extend(
                [FindingKind::Duplicated, FindingKind::Reprocessed, FindingKind::Reordered]
                    .map(|it| it.to_string()),
            );
        }
        let limit_ms = self
            .max_stall_ms
            .or_else(|| set.iter().find(|it| it.0 == "limits.write_gap_ms")?.1.parse().ok());
        allow.extend(limit_ms.is_none().then(|| FindingKind::SlowWrite.to_string()));
        set.extend(
            self.max_stall_ms
                .filter(|_| input.is_some())
                .map(|it| ("limits.read_gap_ms".into(), it.to_string())),
        );
        let stall_ms = limit_ms.unwrap_or(STALL_EXPLAINED_MS);
        (
            TrialOptions {
                input,
                output,
                topics: self.topics.clone(),
                allow,
                stall_ms,
                hang_s: self.hang_s,
            },
            set,
        )
    }
}

/// Whether the remaining trials could only wait for the same result again: the application stops
/// at a fault, or cannot be checked even without one.
fn ends_test(report: &Report, is_without_faults: bool) -> bool {
    let applications = || report.runs.iter().filter_map(|it| it.application.as_ref());
    let has =
        |kind| applications().flat_map(|it| &it.findings).any(|it| it.kind == kind && !it.allowed);
    report.interrupted
        || has(FindingKind::Stopped) && applications().all(|it| it.incomplete.is_empty())
        || is_without_faults
            && (report.verdict == VerdictKind::Unknown
                || has(FindingKind::Unprocessed)
                || applications().any(|it| !it.incomplete.is_empty()))
}

fn print(report: &GuaranteesReport, output: &Output) -> Result<()> {
    let findings = report.topics.iter().flat_map(|it| {
        it.findings
            .iter()
            .map(|finding| text::escape(&format!("{}: {finding}", it.topic)).into_owned())
    });
    let findings = Vec::from_iter(findings);
    output.print_json_or_table(report, || {
        let mut table = Table::new(["topic", "use", "guarantee"]);
        for it in &report.topics {
            table.add_row([it.topic.clone(), it.role.into(), it.answer.clone()]);
        }
        if !findings.is_empty() {
            table.set_footer(findings.join("\n"));
        }
        table
    })?;
    // A pipe gets no footer, and the remedies belong in the log of a CI job.
    if output.format == Format::Plain {
        findings.iter().for_each(|it| output.note(it));
    }
    output.note(format!("report written to {}", report.report.display()));
    Ok(())
}

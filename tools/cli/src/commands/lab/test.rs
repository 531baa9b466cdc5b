//! `janus lab test -- COMMAND`: watches the user's application once without faults, runs the trials
//! that exploit what it does, and answers for each topic.

use std::path::PathBuf;

use anyhow::Result;
use application_history::FindingKind;
use clap::{Args, ValueEnum};
use lab::experiment::TrialOptions;
use lab::report::{GuaranteesReport, write_guarantees};
use lab::run::shell_quote;
use util::{UsageError, text};

use super::show::verdict_to_result_with_reasons;
use super::trials::TrialRunner;
use super::{ModeSelection, Run, parse_override};
use crate::arguments::GlobalOptions;
use crate::output::{Format, Output, Table};

/// The maximum number of lines in `--input-file`.
const SAMPLES_MAX: usize = 10_000;
/// Without `--max-stall-ms`, a write that waits for longer gets a cause and a remedy, and passes.
const STALL_EXPLAINED_MS: u32 = 10_000;

/// Find out what your application guarantees for each topic
///
/// Watches one run without faults. Then it loses responses, crashes the application and the
/// brokers at the requests that it saw, and deploys the application again, each time on a new
/// cluster. Exits with 1 if a trial fails, and with 3 if one is inconclusive or the inputs cannot
/// be traced.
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
    /// File with a sample input on each line, used in turn
    #[arg(long, value_name = "FILE", requires = "input_topic")]
    input_file: Option<PathBuf>,
    /// Topic that must get one record for each input record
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
    /// How many instances of a consumer run in the trials that stop one
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=2))]
    instances: u8,
    /// How many trials run side by side [default: from the cores and the memory]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    jobs: Option<u8>,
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
        let (output, (options, set)) = (common.output(), self.options_and_overrides()?);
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
        let mut runner = TrialRunner {
            run: &run,
            mode: self.mode,
            options: options.clone(),
            directory: &directory,
            output: &output,
        };
        let (trials, restrictions) =
            runner.run_all(self.instances == 2, self.jobs.map(usize::from)).await?;
        let arguments = Vec::from_iter(std::env::args().skip(1).map(|it| shell_quote(&it)));
        let command = format!("janus {}", arguments.join(" "));
        let report = GuaranteesReport::new(
            trials,
            &options,
            restrictions,
            command,
            directory.join("report.html"),
        );
        write_guarantees(&report)?;
        print(&report, &output)?;
        verdict_to_result_with_reasons(report.verdict, &report.reasons())
    }

    /// A `--set` of a setting that the trials are chosen by becomes an option.
    fn options_and_overrides(&self) -> Result<(TrialOptions, Vec<(String, String)>), UsageError> {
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
        let (verify, sample) = (take("application.verify"), take("application.input_value"));
        if sample.is_some() && self.input_file.is_some() {
            return Err(UsageError::new(
                "application.input_value replaces --input-file; pass only one of them",
            ));
        }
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
        let sessions =
            ["consumer", "share"].map(|it| format!("cluster.set.group.{it}.session.timeout.ms"));
        let sessions =
            set.iter().filter(|it| sessions.contains(&it.0)).filter_map(|it| it.1.parse().ok());
        let options = TrialOptions {
            input,
            input_values: sample.map_or_else(|| self.read_samples(), |it| Ok(vec![it]))?,
            output,
            topics: self.topics.clone(),
            // A `verify` command may rely on numbers from 0.
            tokens: verify.is_none(),
            verify,
            allow,
            stall_ms: limit_ms.unwrap_or(STALL_EXPLAINED_MS),
            hang_s: self.hang_s,
            session_timeout_ms: sessions.max(),
        };
        Ok((options, set))
    }

    fn read_samples(&self) -> Result<Vec<String>, UsageError> {
        let Some(path) = &self.input_file else { return Ok(Vec::new()) };
        let text = text::read(path).map_err(|error| UsageError::new(error.to_string()))?;
        if serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok() {
            return Ok(vec![text.trim().to_owned()]);
        }
        let samples = Vec::from_iter(
            text.split(['\r', '\n']).filter(|it| !it.trim().is_empty()).map(String::from),
        );
        match (1..=SAMPLES_MAX).contains(&samples.len()) {
            true => Ok(samples),
            false => Err(UsageError::new(format!(
                "{} must have 1 to {SAMPLES_MAX} samples, one on each line",
                path.display()
            ))),
        }
    }
}

fn print(report: &GuaranteesReport, output: &Output) -> Result<()> {
    let findings = report.topics.iter().flat_map(|it| {
        it.findings
            .iter()
            .map(|finding| text::escape(&format!("{}: {finding}", it.topic)).into_owned())
    });
    let untraced = report.untraced.iter().map(|it| text::escape(it).into_owned());
    let findings = Vec::from_iter(findings.chain(untraced));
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

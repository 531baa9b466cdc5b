//! `janus bench`: compares Janus with Apache Kafka, or one Janus mode with the other, on this
//! machine.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use bench::{Cluster, Janus, Kafka, Options, PerformanceTargets, ScaleReport, Scenario, Verdict};
use clap::{Args, Subcommand, ValueEnum};
use health::Mode;
use local_cluster::{KafkaOptions, KafkaRelease};
use serde_json::json;
use util::UsageError;

use crate::arguments::{GlobalOptions, parse_key_value};
use crate::commands::temporary_security::TemporarySecurity;
use crate::commands::up::{ShutdownSignals, validate_set_flag};
use crate::output::{Format, Table, print_escaped};

const TURNS_DEFAULT: u32 = 3;
const WARM_UP_DEFAULT_S: u64 = 300;

/// The divisor that derives Janus's warm-up time from Kafka's. Janus needs less warm-up because it
/// has no JIT compiler.
const JANUS_WARM_UP_PART: u64 = 10;

/// Benchmark Janus against Apache Kafka on this machine
#[derive(Debug, Subcommand)]
pub(crate) enum Bench {
    List(List),
    Run(Run),
    Scale(Scale),
}

/// List benchmark scenarios
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus bench list")]
pub(crate) struct List {}

/// Benchmark two clusters in alternating rounds with the same client and settings
///
/// A full run against Apache Kafka takes about an hour and needs an otherwise idle machine. It
/// writes about 15 GB to the temporary directory (TMPDIR).
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus bench run\n  \
    janus bench run throughput latency-5000 --turns 2 --warm-up 60\n  \
    janus bench run --mode zookeeper --peer kafka-3.9 --out zookeeper.md\n  \
    janus bench run --quick --peer none -o json")]
pub(crate) struct Run {
    /// Scenarios to run: names or name prefixes from `janus bench list` [default: all]
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// Coordination mode of the Janus cluster
    #[arg(long, value_enum, default_value = "raft")]
    mode: Mode,
    /// System to compare with [default: kafka-4.3, or kafka-3.9 in ZooKeeper mode]
    #[arg(long, value_enum)]
    peer: Option<ComparisonSystem>,
    /// Apache Kafka installation directory, containing libs/ [default: KAFKA_HOME
    /// (KAFKA_ZOOKEEPER_HOME for 3.9, KAFKA_BENCH_HOME for 4.4) or ~/.cache/janus/kafka-VERSION]
    #[arg(long, value_name = "DIR")]
    kafka_home: Option<PathBuf>,
    /// Number of rounds per cluster, run in the order A B B A A B ... [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    turns: Option<u32>,
    /// Warm-up time for Apache Kafka; Janus warms up for one tenth of it [default: 300]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=3600))]
    warm_up: Option<u64>,
    /// Run one short round to test the harness, without checking performance targets
    #[arg(long)]
    quick: bool,
    #[command(flatten)]
    security: TemporarySecurity,
    /// Configuration override for both clusters (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    set: Vec<(String, String)>,
    /// Also write the results to this Markdown file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Measure resource usage and failover time at high partition counts
///
/// Each measurement uses a temporary cluster. A run with 100,000 partitions takes a few minutes per
/// mode and 2 GB of disk space.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus bench scale\n  \
    janus bench scale --partitions 1000,10000 --mode raft --out scale.md")]
pub(crate) struct Scale {
    /// Coordination modes to measure
    #[arg(
        long,
        value_enum,
        value_name = "MODE,...",
        value_delimiter = ',',
        default_value = "raft,zookeeper"
    )]
    mode: Vec<Mode>,
    /// Total partition counts to measure, spread over 100 topics with replication factor 2
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "1000,10000,100000",
        value_parser = clap::value_parser!(i32).range(100..=1_000_000))]
    partitions: Vec<i32>,
    /// Also write the results to this Markdown file
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// The system that Janus is benchmarked against.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ComparisonSystem {
    /// Apache Kafka 4.3 in KRaft mode
    #[value(name = "kafka-4.3")]
    Kafka43,
    /// Apache Kafka 4.4 in KRaft mode
    #[value(name = "kafka-4.4")]
    Kafka44,
    /// Apache Kafka 3.9 in ZooKeeper mode
    #[value(name = "kafka-3.9")]
    Kafka39,
    /// Janus in raft mode
    Raft,
    /// Janus in ZooKeeper mode
    #[value(name = "zookeeper")]
    ZooKeeper,
    /// Measure Janus only
    None,
}

impl Bench {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::List(it) => it.run(common),
            Self::Run(it) => it.run(common).await,
            Self::Scale(it) => it.run(common).await,
        }
    }
}

impl List {
    fn run(self, common: &GlobalOptions) -> Result<()> {
        let describe = |it: &Scenario| (it.to_string(), it.description());
        let all: Vec<(String, String)> = Scenario::ALL.iter().map(describe).collect();
        let document: Vec<_> = all
            .iter()
            .map(|(name, description)| json!({"scenario": name, "description": description}))
            .collect();
        Ok(common.output().print_json_or_table(&document, || {
            let mut table = Table::new(["scenario", "description"]);
            for (name, description) in all {
                table.add_row([name, description]);
            }
            table
        })?)
    }
}

impl Scale {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let on_progress = |text: &str| output.note(text);
        let mut interrupts = ShutdownSignals::new()?;
        let report =
            ScaleReport::measure(&self.mode, &self.partitions, &on_progress, interrupts.next())
                .await?;
        if let Some(path) = &self.out {
            write_report(path, &report)?;
        }
        match output.format {
            Format::Json => output.print_json_or_table(&report, Table::default)?,
            Format::Plain | Format::Table => print_escaped(&report.to_string())?,
        }
        Ok(())
    }
}

impl Run {
    async fn run(mut self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        for (key, value) in &self.set {
            validate_set_flag(key, value)?;
        }
        let peer = self.peer.unwrap_or(match self.mode {
            Mode::Raft => ComparisonSystem::Kafka43,
            Mode::ZooKeeper => ComparisonSystem::Kafka39,
        });
        let options = self.options(peer)?;
        self.security.create_files_if_secure()?;
        if self.security.files().is_some() {
            self.set.extend(bench::SECURE_SETTINGS.map(|(key, value)| (key.into(), value.into())));
        }
        let mut janus = Janus::new(self.mode, &self.set, self.security.files())?;
        let mut peer = self.comparison_cluster(peer)?;
        let mut interrupts = ShutdownSignals::new()?;
        let on_progress = |text: &str| output.note(text);
        let report = tokio::select! {
            report = bench::run(&options, &mut janus, as_cluster(&mut peer), &on_progress) => report,
            () = interrupts.next() => Err(anyhow!("interrupted")),
        };
        // Stop both clusters, even after an error or an interruption.
        let stopped = (
            janus.kill_and_delete_data().await,
            match &mut peer {
                Some(peer) => peer.kill_and_delete_data().await,
                None => Ok(()),
            },
        );
        let report = report?;
        stopped.0.and(stopped.1)?;
        if let Some(path) = &self.out {
            write_report(path, &report)?;
            output.note(format!("results written to {}", path.display()));
        }
        match output.format {
            Format::Json => output.print_json_or_table(&report, Table::default)?,
            Format::Plain | Format::Table => print_escaped(&report.to_string())?,
        }
        match report.verdict {
            Verdict::Pass | Verdict::None => Ok(()),
            Verdict::Fail => {
                Err(anyhow!("the benchmark failed: a target was missed or a measurement failed"))
            }
        }
    }

    fn options(&self, peer: ComparisonSystem) -> Result<Options> {
        let mut scenarios = Vec::new();
        for name in &self.scenarios {
            let named = Scenario::matching_name_or_prefix(name);
            if named.is_empty() {
                let all = Scenario::ALL.map(|it| it.to_string()).join(", ");
                let reason = format!("unknown scenario '{name}'; available scenarios: {all}");
                return Err(UsageError::new(reason).into());
            }
            scenarios.extend(named);
        }
        let is_unsupported =
            |it: &Scenario| self.security.secure && matches!(it, Scenario::Replay(_));
        if let Some(scenario) = scenarios.iter().find(|it| is_unsupported(it)) {
            return Err(UsageError::new(format!(
                "{scenario} has only a plaintext client; omit --secure"
            ))
            .into());
        }
        if scenarios.is_empty() {
            scenarios.extend(Scenario::ALL.into_iter().filter(|it| !is_unsupported(it)));
        }
        let (turns, warm_up_s) =
            if self.quick { (1, 10) } else { (TURNS_DEFAULT, WARM_UP_DEFAULT_S) };
        let warm_up_s = self.warm_up.unwrap_or(warm_up_s);
        let janus_warm_up_s = warm_up_s.div_ceil(JANUS_WARM_UP_PART);
        Ok(Options {
            scenarios,
            turns: self.turns.unwrap_or(turns),
            warm_up_s: match peer {
                ComparisonSystem::Kafka43
                | ComparisonSystem::Kafka44
                | ComparisonSystem::Kafka39 => warm_up_s,
                ComparisonSystem::Raft | ComparisonSystem::ZooKeeper | ComparisonSystem::None => {
                    janus_warm_up_s
                }
            },
            janus_warm_up_s,
            quick: self.quick,
            marks: match (self.mode, peer) {
                // The performance targets apply only to plaintext clusters.
                _ if self.security.secure => PerformanceTargets::None,
                (Mode::Raft, ComparisonSystem::Kafka43 | ComparisonSystem::Kafka44) => {
                    PerformanceTargets::Kafka
                }
                (Mode::ZooKeeper, ComparisonSystem::Raft) => PerformanceTargets::Modes,
                _ => PerformanceTargets::None,
            },
        })
    }

    fn comparison_cluster(&self, peer: ComparisonSystem) -> Result<Option<Box<dyn Cluster>>> {
        let kafka = |release| -> Result<Option<Box<dyn Cluster>>> {
            let mut options = KafkaOptions::new(release);
            options.settings = self.set.clone();
            options.security = self.security.files();
            if let Some(home) = &self.kafka_home {
                options.home = home.clone();
            }
            let kafka = Kafka::new(options).map_err(|error| {
                UsageError::new(format!(
                    "{error}; or specify the installation directory with --kafka-home"
                ))
            })?;
            Ok(Some(Box::new(kafka)))
        };
        let janus = |mode| -> Result<Option<Box<dyn Cluster>>> {
            if mode == self.mode {
                return Err(UsageError::new(format!(
                    "--mode and --peer must differ, but both are {mode}"
                ))
                .into());
            }
            Ok(Some(Box::new(Janus::new(mode, &self.set, self.security.files())?)))
        };
        match peer {
            ComparisonSystem::Kafka43 => kafka(KafkaRelease::Kafka43),
            ComparisonSystem::Kafka44 => kafka(KafkaRelease::Kafka44),
            ComparisonSystem::Kafka39 => kafka(KafkaRelease::Kafka39),
            ComparisonSystem::Raft => janus(Mode::Raft),
            ComparisonSystem::ZooKeeper => janus(Mode::ZooKeeper),
            ComparisonSystem::None => Ok(None),
        }
    }
}

fn as_cluster(peer: &mut Option<Box<dyn Cluster>>) -> Option<&mut dyn Cluster> {
    match peer {
        Some(peer) => Some(peer.as_mut()),
        None => None,
    }
}

fn write_report(path: &Path, report: &impl std::fmt::Display) -> Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("cannot create directory {}", folder.display()))?;
    }
    util::atomic_file::save(path, format!("{report:#}").as_bytes())
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(scenarios: &[&str]) -> Run {
        Run {
            scenarios: scenarios.iter().map(|name| (*name).to_owned()).collect(),
            mode: Mode::Raft,
            peer: None,
            kafka_home: None,
            turns: None,
            warm_up: None,
            quick: false,
            set: Vec::new(),
            out: None,
            security: Default::default(),
        }
    }

    #[test]
    fn scenarios_are_selected_by_name_or_group() {
        let options = run(&["requests", "latency"]).options(ComparisonSystem::Kafka43).unwrap();
        assert_eq!(options.scenarios.len(), 4);
        assert_eq!(options.marks, PerformanceTargets::Kafka);
        assert_eq!(run(&[]).options(ComparisonSystem::None).unwrap().scenarios, Scenario::ALL);
        let error = run(&["throughputt"]).options(ComparisonSystem::None).unwrap_err().to_string();
        assert!(error.contains("throughput-plain"), "{error}");
    }

    #[test]
    fn a_mode_is_not_compared_with_itself() {
        assert!(run(&[]).comparison_cluster(ComparisonSystem::Raft).is_err());
    }
}

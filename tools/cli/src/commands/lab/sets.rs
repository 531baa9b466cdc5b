//! Runs sets of experiments: the standard suite, which compares ZooKeeper mode with raft mode, and
//! campaigns, which repeat faults many times to find bugs.

use anyhow::{Context, Result};
use lab::experiment::{BuiltInExperiment, CAMPAIGNS, Experiment, Limits, SUITE, TimeoutPreset};
use lab::report::{
    Campaign, SuiteReport, campaigns_table, combine_verdicts, write_combined_csv_and_junit,
};
use lab::run::RunPlan;

use super::show::{run_and_write_report, verdict_to_result};
use super::{ModeSelection, Run, command_line_name};
use crate::commands::up::ShutdownSignals;
use crate::output::{Output, Table};

/// The experiment that the standard suite runs a second time, with each system's default timeouts.
const HANGS: &str = "leader-pause";
const DELIVERED_REPEATS: u32 = 1;
/// The number of rounds into which each campaign (many repetitions of one experiment) is split.
/// Each round runs a part of every campaign, so that an interrupted run still covers every kind of
/// fault.
const ROUNDS: u32 = 10;

impl Run {
    /// Runs the standard suite of experiments with equal timeouts on all systems. Then repeats the
    /// `leader-pause` experiment with each system's default timeouts.
    pub(super) async fn run_suite(self, output: &Output) -> Result<()> {
        let modes = self.mode.unwrap_or(ModeSelection::Both);
        let mut experiments: Vec<(BuiltInExperiment, Experiment)> =
            SUITE.iter().map(|it| (*it, it.experiment())).collect();
        for (_, experiment) in &mut experiments {
            experiment.timeouts = TimeoutPreset::Equal;
            self.apply_flags(experiment);
        }
        let folder = self.output_directory(&format!("suite-{}", experiments[0].1.seed));
        let hangs = experiments.iter().find(|(it, _)| it.name == HANGS).cloned();
        let delivered = hangs.map(|(it, experiment)| {
            let timeouts = TimeoutPreset::Default;
            // Cap the number of repetitions, because each fault lasts up to 30 s with default
            // timeouts.
            let repeats = experiment.repeats.min(DELIVERED_REPEATS);
            // Drop the experiment's pass/fail limits, which assume shorter timeouts.
            let limits = Limits::default();
            (it, Experiment { timeouts, repeats, limits, ..experiment })
        });
        let (mut reports, mut others) = (Vec::new(), Vec::new());
        let mut interrupts = ShutdownSignals::new()?;
        for (part, (built_in, experiment)) in experiments.into_iter().chain(delivered).enumerate() {
            let last = part == SUITE.len();
            let name = if last { format!("{HANGS}-as-delivered") } else { built_in.name.into() };
            output.note(format!("{name}: {}", experiment.about));
            let mut plan = self.confirm_and_prepare_run(
                experiment,
                &built_in.into(),
                modes,
                &folder.join(name),
            )?;
            self.add_settings_to_invocation(&mut plan)?;
            let report = run_and_write_report(&plan, &mut interrupts, output).await?;
            let interrupted = report.interrupted;
            if last {
                others.push(report)
            } else {
                reports.push(report)
            }
            if interrupted {
                break;
            }
        }
        write_combined_csv_and_junit(&folder, reports.iter().chain(&others))?;
        let command = self.invocation("suite".into(), modes)?.command_line();
        let suite = SuiteReport::new(reports, &others, folder.join("report.html"), command);
        lab::report::write_suite(&suite)?;
        output.print_json_or_table(&suite, || suite_table(&suite))?;
        output.note(format!("report written to {}", suite.report.display()));
        verdict_to_result(suite.verdict, &suite.runs)
    }

    /// Adds the timeouts, repetition count and limits of `plan` to the command line that reproduces
    /// it. This is needed because a set of experiments overrides these settings of each experiment.
    fn add_settings_to_invocation(&self, plan: &mut RunPlan) -> Result<()> {
        let RunPlan { experiment, invocation, .. } = plan;
        let options = &mut invocation.options;
        for (flag, value) in [
            ("--timeouts", command_line_name(experiment.timeouts)),
            ("--repeats", experiment.repeats.to_string()),
        ] {
            match options.iter().position(|it| it == flag) {
                Some(at) => options[at + 1] = value,
                None => options.extend([flag.to_owned(), value]),
            }
        }
        let own = BuiltInExperiment::find(&experiment.name)
            .context("not a built-in experiment")?
            .experiment()
            .limits;
        if own != experiment.limits {
            options.extend(["--set".to_owned(), "limits=none".to_owned()]);
        }
        Ok(())
    }

    /// Runs `janus lab run campaigns`, which repeats every kind of fault many times. Each result is
    /// saved immediately, so that `--resume` can continue an interrupted run.
    pub(super) async fn run_campaigns(mut self, output: &Output) -> Result<()> {
        let modes = self.mode.unwrap_or(ModeSelection::Both);
        let campaigns = CAMPAIGNS.iter().map(|(name, repeats)| {
            let built_in = BuiltInExperiment::find(name).expect("a test finds every campaign");
            let mut experiment = Experiment { repeats: *repeats, ..built_in.experiment() };
            self.apply_flags(&mut experiment);
            (built_in, experiment)
        });
        let campaigns: Vec<(BuiltInExperiment, Experiment)> = campaigns.collect();
        let folder = self.output_directory(&format!("campaigns-{}", campaigns[0].1.seed));
        let table = self.table.clone().unwrap_or_else(|| folder.join("campaigns.md"));
        let mut done: Vec<Campaign> = Vec::new();
        let mut interrupts = ShutdownSignals::new()?;
        'rounds: for round in 1..=ROUNDS {
            for (number, (built_in, experiment)) in campaigns.iter().enumerate() {
                let planned = experiment.repeats;
                let until = |round: u32| (planned * round).div_ceil(ROUNDS);
                let repeats = until(round);
                if repeats == until(round - 1) {
                    continue;
                }
                output.note(format!("{}: {}", built_in.name, experiment.about));
                let experiment = Experiment { repeats, ..experiment.clone() };
                let mut plan = self.confirm_and_prepare_run(
                    experiment,
                    &(*built_in).into(),
                    modes,
                    &folder.join(built_in.name),
                )?;
                self.add_settings_to_invocation(&mut plan)?;
                let report = run_and_write_report(&plan, &mut interrupts, output).await?;
                let interrupted = report.interrupted;
                let campaign = Campaign { report, planned };
                match done.get_mut(number) {
                    Some(known) => *known = campaign,
                    None => done.push(campaign),
                }
                util::atomic_file::save(&table, campaigns_table(&done).as_bytes())
                    .with_context(|| format!("cannot write {}", table.display()))?;
                write_combined_csv_and_junit(
                    &folder,
                    done.iter().map(|campaign| &campaign.report),
                )?;
                if interrupted {
                    break 'rounds;
                }
            }
            // Turn on `--resume`, so that the next pass over the experiments adds its results to
            // the existing output directories.
            self.resume = true;
        }
        output.note(format!("results written to {}", table.display()));
        let runs = || done.iter().flat_map(|campaign| &campaign.report.runs);
        output.print_json_or_table(&runs().collect::<Vec<_>>(), || {
            let mut shown = Table::new(["experiment", "repeats", "verdict"]);
            for Campaign { report, planned } in &done {
                let repeats = format!("{} of {planned}", report.completed_repeats());
                shown.add_row([report.about.clone(), repeats, report.verdict.to_string()]);
            }
            shown
        })?;
        verdict_to_result(
            combine_verdicts(done.iter().map(|campaign| campaign.report.verdict)),
            runs(),
        )
    }
}

fn suite_table(suite: &SuiteReport) -> Table {
    let mut table =
        Table::new(["experiment", "metric", "raft", "zookeeper", "ratio", "result", "verdict"]);
    for it in suite.experiments.iter().chain(&suite.delivered) {
        table.add_row([
            it.about.clone(),
            format!("{:?}", it.measure).to_lowercase(),
            format!("{:.0} ms", it.raft_ms),
            format!("{:.0} ms", it.zookeeper_ms),
            format!("{:.2} ({:.2} to {:.2})", it.ratio, it.low, it.high),
            format!("{:?}", it.answer).to_lowercase(),
            it.verdict.to_string(),
        ]);
    }
    table
}

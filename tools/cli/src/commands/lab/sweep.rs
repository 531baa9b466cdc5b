//! Runs an experiment once for each value of a setting.

use anyhow::Result;
use lab::experiment::{Experiment, Sweep};
use lab::report::{SweepPoint, SweepReport, write_sweep};
use util::UsageError;

use super::show::{run_and_write_report, verdict_to_result};
use super::{ExperimentSource, ModeSelection, Run};
use crate::commands::up::ShutdownSignals;
use crate::output::{Output, Table};

impl Run {
    pub(super) async fn run_sweep(
        &self,
        source: &ExperimentSource,
        experiment: &Experiment,
        sweep: &Sweep,
        output: &Output,
    ) -> Result<()> {
        let (modes, setting) = (self.mode.unwrap_or(ModeSelection::Both), &sweep.setting);
        let directory = self.output_directory(&format!("{}-{}", experiment.name, experiment.seed));
        let flags = [
            ("load.partitions", self.partitions.is_some()),
            ("repeats", self.repeats.is_some()),
            ("seed", self.seed.is_some()),
            ("timeouts", self.timeouts.is_some()),
        ];
        let mut fixed = self.set.iter().map(|(key, _)| (key.as_str(), true)).chain(flags);
        if fixed.any(|(key, is_fixed)| is_fixed && key == setting) {
            let reason = format!("the sweep varies {setting}, so no other flag can set it");
            return Err(UsageError::new(reason).into());
        }
        if directory.join("run.json").exists()
            || (directory.join("report.json").exists() && !self.resume)
        {
            let reason = format!(
                "{} already contains a run; continue the same sweep with --resume, or choose a \
                 different --out",
                directory.display()
            );
            return Err(UsageError::new(reason).into());
        }
        // Build the experiment for every value first, so that an invalid value is rejected before
        // any cluster starts.
        let mut experiments = Vec::new();
        for value in &sweep.values {
            let overrides = [self.set.clone(), vec![(setting.clone(), value.clone())]].concat();
            experiments.push(self.parse_experiment(source, &overrides)?);
        }
        let mut plans = Vec::new();
        for (index, (experiment, value)) in experiments.into_iter().zip(&sweep.values).enumerate() {
            // Choose the flag that sets this value in the command line that reproduces the run. If
            // the experiment file defines a sweep (a list of values to try), `--set` does not
            // override it, so use `--sweep`.
            let flag = if experiment.sweep.is_some() { "--sweep" } else { "--set" };
            let folder = directory.join(SweepPoint::directory_name(index, value));
            let mut plan = self.confirm_and_prepare_run(experiment, source, modes, &folder)?;
            plan.invocation.options.extend([flag.to_owned(), format!("{setting}={value}")]);
            plans.push(plan);
        }
        let mut invocation =
            self.invocation(source.rerun_argument(plans[0].folder.path())?, modes)?;
        if self.sweep.is_some() {
            let values = sweep.values.join(",");
            invocation.options.extend(["--sweep".to_owned(), format!("{setting}={values}")]);
        }
        let (mut reports, mut ended) = (Vec::new(), Ok(()));
        let mut interrupts = ShutdownSignals::new()?;
        for (plan, value) in plans.iter().zip(&sweep.values) {
            output.note(format!("{setting}={value}"));
            match run_and_write_report(plan, &mut interrupts, output).await {
                Ok(report) => reports.push(report),
                Err(error) => ended = Err(error.context(format!("{setting}={value}"))),
            }
            if ended.is_err() || reports.iter().any(|report| report.interrupted) {
                break;
            }
        }
        let page = directory.join("report.html");
        let report = SweepReport::new(experiment, sweep, reports, page, invocation.command_line());
        write_sweep(&report)?;
        output.print_json_or_table(&report, || table(&report))?;
        output.note(format!("report written to {}", report.report.display()));
        ended?;
        verdict_to_result(report.verdict, report.points.iter().flat_map(|point| &point.runs))
    }
}

fn table(report: &SweepReport) -> Table {
    let mut table = Table::new(["metric", "value", "system", "median", "verdict"]);
    table.set_title(format!("{}, by {}: {}", report.about, report.setting, report.verdict));
    for plot in &report.plots {
        for (index, point) in report.points.iter().enumerate() {
            for series in &plot.series {
                table.add_row([
                    plot.metric.name().into(),
                    point.value.clone(),
                    series.name.clone(),
                    plot.metric.format_value(series.medians[index]).replace('\u{a0}', " "),
                    point.verdict.to_string(),
                ]);
            }
        }
    }
    table
}

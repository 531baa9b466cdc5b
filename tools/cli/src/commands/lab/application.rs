//! `janus lab run EXPERIMENT -- COMMAND`: tests the user's application.

use anyhow::Result;
use lab::experiment::{Experiment, FaultKind, Limits, WorkloadConfig};
use lab::report::ApplicationReport;
use lab::run::ProgressEvent;
use lab::system::unsupported_reason;
use util::{UsageError, text};

use super::show::{show_progress, verdict_to_result_with_reasons};
use super::{ExperimentSource, ModeSelection, Run, kafka_release};
use crate::Inconclusive;
use crate::commands::up::ShutdownSignals;
use crate::output::{Output, Table};

impl Run {
    pub(super) async fn test_application(
        &self,
        source: &ExperimentSource,
        mut experiment: Experiment,
        output: &Output,
    ) -> Result<()> {
        experiment.application.command.clone_from(&self.command);
        if source.file.is_none() {
            // Disable the experiment's pass/fail limits, which assume the lab's own tuned clients.
            let overrides = [vec![("limits".into(), "none".into())], self.set.clone()].concat();
            experiment.limits = self.parse_experiment(source, &overrides)?.limits;
        }
        if let Some(reason) = self.unsupported_setting(source, &experiment) {
            return Err(UsageError::new(format!("cannot test an application with {reason}")).into());
        }
        let folder = self.output_directory(&format!("{}-{}", experiment.name, experiment.seed));
        let plan = self.confirm_and_prepare_run(
            experiment,
            source,
            self.mode.unwrap_or(ModeSelection::Raft),
            &folder,
        )?;
        for system in &plan.systems {
            if let Some(reason) = unsupported_reason(system.as_ref(), &plan.experiment) {
                return Err(
                    Inconclusive(format!("{} was not tested: {reason}", system.name())).into()
                );
            }
        }
        let mut interrupts = ShutdownSignals::new()?;
        let bar = output.start_spinner(text::escape(&plan.experiment.about));
        let on_progress =
            |moment: ProgressEvent<'_>| show_progress(&bar, output, plan.repeats.len(), &moment);
        let runs = lab::run::application::run(&plan, &on_progress, interrupts.next()).await;
        bar.finish_and_clear();
        let report = ApplicationReport::new(&plan, runs?);
        lab::report::write_application(&report)?;
        output.print_json_or_table(&report, || table(&report))?;
        output.note(format!("report written to {}", report.report.display()));
        verdict_to_result_with_reasons(report.verdict, &report.reasons())
    }

    /// Describes the first experiment setting that is unsupported with a user's application.
    fn unsupported_setting(
        &self,
        source: &ExperimentSource,
        experiment: &Experiment,
    ) -> Option<&'static str> {
        let Limits { group_gap_ms, admin_gap_ms, admin_p99_ms, .. } = experiment.limits;
        let properties =
            |it: &WorkloadConfig| (it.producer_properties(), it.consumer_properties(), it.profile);
        let is_own =
            source.file.is_some() || self.set.iter().any(|(key, _)| key.starts_with("load."));
        let reasons = [
            (
                self.beside.iter().any(|it| kafka_release(it).is_none()),
                "a cluster description; each repeat needs an empty cluster",
            ),
            (experiment.sweep.is_some(), "a sweep; choose one of its values with --set"),
            (experiment.cluster.idle_partitions > 0, "cluster.idle_partitions; remove it"),
            (
                experiment.faults.iter().any(|it| it.act == FaultKind::Replace),
                "`replace`; the proxy has a fixed set of brokers",
            ),
            (
                group_gap_ms.or(admin_gap_ms).or(admin_p99_ms).is_some(),
                "this limit; use write_gap_ms, write_p99_ms or read_gap_ms",
            ),
            (
                is_own && properties(&experiment.load) != properties(&WorkloadConfig::default()),
                "client settings in [load]; set them in the application",
            ),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }
}

fn table(report: &ApplicationReport) -> Table {
    let mut table = Table::new([
        "system",
        "repeat",
        "verdict",
        "acknowledged",
        "consumed",
        "write gap",
        "findings",
    ]);
    table.set_title(format!("{}: {}", report.about, report.verdict));
    for run in &report.runs {
        let findings = run
            .records
            .findings
            .iter()
            .map(|it| it.summary() + if it.allowed { " (allowed)" } else { "" });
        table.add_row([
            run.name.clone(),
            run.repeat.to_string(),
            run.verdict.to_string(),
            run.records.acknowledged.to_string(),
            run.records.consumed.to_string(),
            run.records.write_latency.map_or("-".into(), |it| format!("{:.0} ms", it.max_ms)),
            Vec::from_iter(findings).join(", "),
        ]);
    }
    table.set_footer(
        Vec::from_iter(report.not_shown.iter().map(|it| format!("{}: {}", it.what, it.why)))
            .join("\n"),
    );
    table
}

//! `janus lab run EXPERIMENT -- COMMAND`: what an experiment with the user's application may set,
//! and the table of its results.

use lab::experiment::{Experiment, FaultKind, Limits, MeasuredOperation, WorkloadConfig};
use lab::report::Report;
use util::UsageError;

use super::{ExperimentSource, Run, kafka_release};
use crate::output::Table;

impl Run {
    /// The user's command, or else that of the experiment's share consumers. Empty without either.
    pub(super) fn application_command(
        &self,
        experiment: &Experiment,
    ) -> Result<Vec<String>, UsageError> {
        if !self.command.is_empty() || experiment.application.share_consumers.is_none() {
            return Ok(self.command.clone());
        }
        let janus = std::env::current_exe()
            .map_err(|error| UsageError::new(format!("cannot find the janus program: {error}")))?;
        Ok(experiment
            .application
            .share_consumer_command(&janus.to_string_lossy())
            .unwrap_or_default())
    }

    /// Puts the application in place of the experiment's clients.
    pub(super) fn add_application(
        &self,
        source: &ExperimentSource,
        experiment: &mut Experiment,
    ) -> Result<(), UsageError> {
        if source.file.is_none() {
            // A built-in experiment's latency limits assume the short timeouts of the lab's own
            // producer and consumer, so only the limits that the user has set apply.
            let overrides =
                [vec![("limits".into(), "none".into())], experiment.overrides.clone()].concat();
            let unlimited =
                Experiment::parse_with_overrides(&source.name, &source.text, &overrides);
            experiment.limits =
                unlimited.map_err(|error| UsageError::new(error.to_string()))?.limits;
        }
        // The lab makes no admin requests and has no group of its own.
        experiment.measure = match experiment.measure {
            MeasuredOperation::Writes | MeasuredOperation::Admin => MeasuredOperation::Writes,
            MeasuredOperation::Reads | MeasuredOperation::Group => MeasuredOperation::Reads,
        };
        match self.unsupported_setting(source, experiment) {
            Some(reason) => {
                Err(UsageError::new(format!("cannot test an application with {reason}")))
            }
            None => Ok(()),
        }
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
        let is_own = source.file.is_some()
            || experiment.overrides.iter().any(|(key, _)| key.starts_with("load."));
        let reasons = [
            (
                self.beside.iter().any(|it| kafka_release(it).is_none()),
                "a cluster description; each repeat needs an empty cluster",
            ),
            (experiment.cluster.idle_partitions > 0, "cluster.idle_partitions; remove it"),
            (
                experiment.faults.iter().any(|it| it.kind == FaultKind::Replace),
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

pub(super) fn table(report: &Report) -> Table {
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
    for (run, application) in
        report.runs.iter().filter_map(|it| Some((it, it.application.as_ref()?)))
    {
        let findings = application
            .findings
            .iter()
            .map(|it| it.summary() + if it.allowed { " (allowed)" } else { "" });
        table.add_row([
            application.name.clone(),
            run.repeat.to_string(),
            run.verdict.to_string(),
            run.acknowledged.to_string(),
            application.consumed.to_string(),
            application.write_latency.map_or("-".into(), |it| format!("{:.0} ms", it.max_ms)),
            Vec::from_iter(findings).join(", "),
        ]);
    }
    table.set_footer(
        Vec::from_iter(report.not_shown.iter().map(|it| format!("{}: {}", it.what, it.why)))
            .join("\n"),
    );
    table
}

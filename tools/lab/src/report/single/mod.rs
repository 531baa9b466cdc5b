//! The HTML report of one experiment. Its findings are generated from the results.
//!
//! `verdict` has the result and its evidence, `results` the measurements, and `setup` the
//! conditions.

mod application;
mod conditions;
mod latency;
mod phases;
mod replay;
mod results;
mod setup;
mod verdict;

use maud::{Html, html};
use serde_json::json;

use super::data::{MedianRepeat, Report, SystemReport};
use super::page::{Cell, PageFrame, caveats_section, legend_entry};
use crate::experiment::{Experiment, MeasuredOperation};
use history::VerdictKind;

/// The inputs of the HTML report of one experiment.
pub(super) struct ExperimentPage<'a> {
    pub report: &'a Report,
    pub experiment: &'a Experiment,
}

type SystemWithMedianRepeat<'a> = (&'a SystemReport, &'a MedianRepeat);

/// The display name of the kind of client stall that `measure` selects.
pub(super) fn stall_label(measure: MeasuredOperation) -> &'static str {
    match measure {
        MeasuredOperation::Writes => "write gap",
        MeasuredOperation::Reads => "read gap",
        MeasuredOperation::Group => "group gap",
        MeasuredOperation::Admin => "admin gap",
    }
}

/// The table column header for a system.
fn column_header(system: &SystemReport) -> Cell {
    Cell::number(legend_entry(&system.id, &system.name))
}

impl ExperimentPage<'_> {
    /// The whole page. If the run did not pass, the evidence comes first.
    pub(super) fn render_page(&self) -> String {
        let Report { experiment, verdict, .. } = self.report;
        let passed = *verdict == VerdictKind::Pass;
        let has_application = self.report.has_application();
        // What the servers did says nothing about an application that has crashed or was deployed.
        let faults =
            self.report.runs.iter().flat_map(|it| &it.application).flat_map(|it| &it.faults);
        let concerns_servers = !has_application
            || self.experiment.switches_the_mode()
            || faults.into_iter().any(|it| !it.servers.is_empty());
        let main: Html = html! {
            (self.render_header())
            @if has_application { (application::render_anomalies(self.report)) (application::render_repeats(self.report)) }
            @else if !passed { (self.render_anomalies()) (self.render_lost_records()) (self.render_events()) (self.render_checks()) }
            @if concerns_servers { (replay::render_section(&self.report.systems)) }
            // The page's script folds these sections.
            div.folded {
            (self.render_setup())
            @if concerns_servers {
                (conditions::render_section(self.report)) (self.render_throughput_and_latency()) (self.render_results_by_repeat())
                (phases::render_section(self.report))
                (latency::render_section(self.report)) (self.render_partition_stalls())
            }
            @if !has_application {
                @if passed { (self.render_checks()) (self.render_anomalies()) }
                (self.render_checker_self_test()) (self.render_resource_usage())
            }
            (caveats_section(&self.report.not_shown))
            }
            (self.render_reproduction_steps())
        };
        let systems = self.report.systems.iter().map(|it| {
            let timeline = it.median.as_ref().map(|it| &it.timeline);
            json!({ "id": it.id, "median": { "timeline": timeline } })
        });
        let frame = PageFrame {
            title: format!("{experiment}: {verdict}. Janus failover report"),
            top: [experiment.clone(), self.report.format_start_and_duration()],
            data: Some(json!({ "systems": Vec::from_iter(systems) })),
        };
        frame.wrap(main)
    }

    fn median_repeats(&self) -> Vec<SystemWithMedianRepeat<'_>> {
        let systems = self.report.systems.iter();
        systems.filter_map(|system| Some((system, system.median.as_ref()?))).collect()
    }
}

//! The HTML report of one experiment. Its findings are generated from the results.
//!
//! `verdict` has the result and its evidence, `results` the measurements, and `setup` the
//! conditions.

mod conditions;
mod latency;
mod phases;
mod replay;
mod results;
mod setup;
mod verdict;

use maud::{Markup, html};
use serde_json::json;

use super::data::{MedianRepeat, Report, SystemReport};
use super::page::{Cell, Frame, not_covered, who};
use crate::experiment::{Experiment, Measure};
use history::Judgement;

/// The inputs of the HTML report of one experiment.
pub(super) struct Single<'a> {
    pub report: &'a Report,
    pub experiment: &'a Experiment,
}

type Median<'a> = (&'a SystemReport, &'a MedianRepeat);

/// The display name of the kind of client stall that `measure` selects.
pub(super) fn gap_of(measure: Measure) -> &'static str {
    match measure {
        Measure::Writes => "write gap",
        Measure::Reads => "read gap",
        Measure::Group => "group gap",
        Measure::Admin => "admin gap",
    }
}

/// The table column header for a system.
fn column(system: &SystemReport) -> Cell {
    Cell::number(who(&system.id, &system.name))
}

impl Single<'_> {
    /// The whole page. If the run did not pass, the evidence comes first.
    pub(super) fn page(&self) -> String {
        let Report { experiment, verdict, .. } = self.report;
        let passed = *verdict == Judgement::Pass;
        let main: Markup = html! {
            (self.hero())
            @if !passed { (self.anomalies()) (self.records()) (self.events()) (self.checks()) }
            (self.setup()) (conditions::section_of(self.report)) (self.over_time()) (self.spread())
            (phases::section_of(self.report)) (replay::section_of(&self.report.systems))
            (latency::section_of(self.report)) (self.partitions())
            @if passed { (self.checks()) (self.anomalies()) }
            (self.proof()) (self.cost()) (not_covered(&self.report.not_shown)) (self.again())
        };
        let systems = self.report.systems.iter().map(|it| {
            let timeline = it.median.as_ref().map(|it| &it.timeline);
            json!({ "id": it.id, "median": { "timeline": timeline }, "replayed": it.replayed })
        });
        let frame = Frame {
            title: format!("{experiment}: {verdict}. Janus failover report"),
            top: [experiment.clone(), self.report.when()],
            data: Some(json!({ "systems": Vec::from_iter(systems) })),
        };
        frame.around(main)
    }

    fn medians(&self) -> Vec<Median<'_>> {
        let systems = self.report.systems.iter();
        systems.filter_map(|system| Some((system, system.median.as_ref()?))).collect()
    }
}

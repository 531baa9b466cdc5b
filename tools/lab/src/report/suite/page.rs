//! The HTML report of the standard suite.

use history::VerdictKind;
use maud::{Html, html};
use util::words::{count_with_noun, plain_count_with_noun};

use super::{BAND, ModeComparison, Significance, SuiteReport};
use crate::experiment::TimeoutPreset;
use crate::report::charts::{NO_BREAK, Scale, format_duration, format_number, svg_text};
use crate::report::page::{
    PageFrame, caveats_section, copyable_command, definition_list, lead_paragraph, legend_entry,
    report_header, section,
};
use crate::report::runs_table;
use crate::report::single::stall_label;

impl SuiteReport {
    pub fn render_page(&self) -> String {
        let seconds: u64 = self.reports.iter().map(|report| report.seconds).sum();
        let began = self.reports.first().map(|report| report.began.clone()).unwrap_or_default();
        let frame = PageFrame {
            title: "ZooKeeper compared with raft. Janus failover suite".into(),
            top: ["suite".into(), crate::report::page::format_start_and_duration(&began, seconds)],
            data: None,
        };
        frame.wrap(html! {
            (self.render_header())
            @if !self.experiments.is_empty() { (self.render_mode_comparison()) (self.render_confidence()) (self.render_test_conditions()) }
            (self.render_paused_leader_stalls()) (self.render_results_by_experiment()) (caveats_section(&self.not_shown))
            (section("again", "Reproduce this run", copyable_command(&self.command)))
        })
    }

    fn comparisons_with(&self, answer: Significance) -> Vec<&ModeComparison> {
        let mut those: Vec<&ModeComparison> =
            self.experiments.iter().filter(|it| it.answer == answer).collect();
        those.sort_by(|one, other| other.ratio.total_cmp(&one.ratio));
        those
    }

    fn render_header(&self) -> Html {
        let of = |verdict| self.runs.iter().filter(|run| run.verdict == verdict).count();
        let (passed, all) = (of(VerdictKind::Pass), self.runs.len());
        let repeats = plain_count_with_noun(all, "repeat");
        let finding = match self.verdict {
            VerdictKind::Pass if self.experiments.is_empty() => {
                "No records were lost. Run both modes to compare them.".to_owned()
            }
            VerdictKind::Pass => {
                format!("Neither mode lost a record. {}", self.describe_faster_mode())
            }
            VerdictKind::Fail => format!("{} of {repeats} failed.", of(VerdictKind::Fail)),
            VerdictKind::Unknown if passed == all => "The run is incomplete.".into(),
            VerdictKind::Unknown => {
                format!("No conclusive result for {} of {repeats}.", all - passed)
            }
        };
        let acknowledged: u64 = self.runs.iter().map(|run| run.acknowledged).sum();
        let (experiments, records) = (
            plain_count_with_noun(self.reports.len(), "experiment"),
            count_with_noun(acknowledged, "acknowledged record"),
        );
        let detail = format!(", {passed} of {all} passed");
        report_header(
            self.verdict,
            &detail,
            &finding,
            lead_paragraph(format!("{experiments}, {records}.")),
        )
    }

    fn describe_faster_mode(&self) -> String {
        let differs = self.comparisons_with(Significance::Differs);
        let raft = differs.iter().filter(|it| it.ratio > 1.0).count();
        let all = plain_count_with_noun(self.experiments.len(), "experiment");
        match (raft, differs.len() - raft) {
            (0, 0) if self.comparisons_with(Significance::Open).is_empty() => {
                "Their recovery times are equivalent.".into()
            }
            (0, 0) => "The difference in recovery time is inconclusive.".into(),
            (raft, 0) => format!("Raft recovered faster in {raft} of {all}."),
            (0, zookeeper) => format!("ZooKeeper recovered faster in {zookeeper} of {all}."),
            (raft, zookeeper) => {
                format!("Raft recovered faster in {raft} of {all}, ZooKeeper in {zookeeper}.")
            }
        }
    }

    fn render_mode_comparison(&self) -> Html {
        let widest = self.experiments.iter().map(|it| it.high).fold(2.0, f64::max);
        let least = self.experiments.iter().map(|it| it.low).fold(0.7, f64::min);
        let scale = Scale::log(least * 0.95, widest * 1.5);
        let ticks: Vec<f64> =
            (-3..=6).map(|it| 2f64.powi(it)).filter(|it| scale.contains(*it)).collect();
        let groups = [
            (self.comparisons_with(Significance::Differs), "Significant difference"),
            (self.comparisons_with(Significance::Open), "Inconclusive"),
            (self.comparisons_with(Significance::Same), "No difference"),
        ];
        let differs = &groups[0].0;
        let names: Vec<String> = differs.iter().map(|it| format!("“{}”", it.about)).collect();
        let finding = match differs.len() {
            0 => "No experiment shows a significant difference between the modes.".to_owned(),
            some => {
                format!(
                    "The modes differ in {}: {}.",
                    plain_count_with_noun(some, "experiment"),
                    names.join(", ")
                )
            }
        };
        let body = html! {
            (lead_paragraph(finding))
            table.forest {
                thead { tr {
                    th scope="col" { "Experiment" }
                    th.r scope="col" { (legend_entry("raft", "raft")) }
                    th.r scope="col" { (legend_entry("zookeeper", "ZooKeeper")) }
                    th.chart scope="col" {
                        span { "Ratio of ZooKeeper to raft" }
                        div.plot { svg height="16" aria-hidden="true" { @for tick in &ticks {
                            @if *tick == 1.0 {
                                (svg_text(&scale.position_percent(1.0), 11.0, "same", "m", 0))
                            } @else {
                                (svg_text(&scale.position_percent(*tick), 11.0, format_ratio(*tick).replace(".00", ""), "m wide", 0))
                            }
                        } } }
                    }
                } }
                @for (rows, title) in groups.iter().filter(|(rows, _)| !rows.is_empty()) { tbody {
                    tr.group { th scope="rowgroup" colspan="4" { (title) } }
                    @for it in rows { tr {
                        th scope="row" {
                            a href={ (it.experiment) "/report.html" } { (it.about) }
                            small { "longest " (stall_label(it.measure)) }
                        }
                        td.r { (format_duration(it.raft_ms)) }
                        td.r { (format_duration(it.zookeeper_ms)) }
                        td.chart { (plot_confidence_interval(it, scale, &ticks)) }
                    } }
                } }
            }
        };
        section("answer", "Mode comparison", body)
    }

    fn render_confidence(&self) -> Html {
        let (open, all) = (self.comparisons_with(Significance::Open), self.experiments.len());
        let body = html! {
            p.lead {
                "Conclusive results at 95" (NO_BREAK) "% confidence: " (all - open.len()) " of " (all) "."
                @for it in open.iter().take(3) {
                    " “" (it.about) "” is inconclusive: after " (plain_count_with_noun(it.repeats, "repeat"))
                    ", the ratio of ZooKeeper to raft is between " (format_number(it.low, 2)) " and "
                    (format_number(it.high, 2)) "."
                }
            }
            p {
                "The dot is the measured ratio, and the line is its confidence interval. Differences below "
                (format_number(100.0 * (BAND - 1.0), 0)) (NO_BREAK)
                "% (the grey band, fixed before the run) are treated as equivalent. Use "
                code { "--repeats 20" } " for narrower intervals."
            }
        };
        section("sure", "Confidence", body)
    }

    fn render_test_conditions(&self) -> Html {
        let Some(first) = self.reports.first() else { return html! {} };
        let timeouts = match first.timeouts {
            TimeoutPreset::Equal => "3 s for brokers and controllers in both modes",
            TimeoutPreset::Responsive => {
                "the defaults of janus up: 3 s for brokers; for controllers, 0.6 s with raft and \
                 3 s with ZooKeeper"
            }
            TimeoutPreset::Default => "server defaults: 9 s with raft, 18 s with ZooKeeper",
        };
        let rows = [
            ("Software", "the same broker and controller binaries"),
            (
                "Servers",
                "the same number of brokers and controllers, plus the ensemble in ZooKeeper mode",
            ),
            ("Timeouts", timeouts),
            ("Workload", "the same records at the same times, from clients with the tuned profile"),
            (
                "Order",
                "alternating (raft, ZooKeeper, ZooKeeper, raft, ...), so that drift affects both modes equally",
            ),
            ("Host", &first.host.to_string()),
            ("Seed", &first.seed.to_string()),
        ];
        let rows = rows.map(|(term, words)| (term, html! { (words) }));
        let finding = match first.timeouts {
            TimeoutPreset::Equal => "The runs differ only in the coordination mode.",
            _ => "The modes had different timeouts, which may explain a difference in the results.",
        };
        let body = html! { (lead_paragraph(finding)) (definition_list(&rows)) };
        section("equal", "Test conditions", body)
    }

    /// The section on the write stall that a paused leader causes with each mode's default
    /// timeouts.
    fn render_paused_leader_stalls(&self) -> Html {
        let Some(default) = self.delivered.first() else { return html! {} };
        let equal = self.experiments.iter().find(|it| it.experiment == default.experiment);
        let mut finding = format!(
            "With default timeouts, an unresponsive leader stalls writes for {} with raft and {} \
             with ZooKeeper.",
            format_duration(default.raft_ms),
            format_duration(default.zookeeper_ms)
        );
        if let Some(equal) = equal {
            let (raft, zookeeper) =
                (format_duration(equal.raft_ms), format_duration(equal.zookeeper_ms));
            finding += &format!(" In this run, the gaps were {raft} and {zookeeper}.");
        }
        section("timeouts", "Effect of timeouts", lead_paragraph(finding))
    }

    fn render_results_by_experiment(&self) -> Html {
        let runs = self.reports.iter().map(|it| (it.experiment.clone(), it.experiment.clone(), it));
        section("every", "Results by experiment", runs_table::render("Experiment", runs))
    }
}

/// Draws one experiment's ratio of ZooKeeper mode's stall to raft mode's, with its confidence
/// interval.
fn plot_confidence_interval(it: &ModeComparison, scale: Scale, ticks: &[f64]) -> Html {
    let label = format!(
        "{}, between {} and {}",
        format_ratio(it.ratio),
        format_ratio(it.low),
        format_ratio(it.high)
    );
    html! {
        div.plot { svg role="img" aria-label=(label) {
            rect.bandbox x=(scale.position_percent(1.0 / BAND)) width=(scale.width(1.0 / BAND, BAND)) height="100%" {}
            @for tick in ticks {
                @let class = if *tick == 1.0 { "base" } else { "grid" };
                line x1=(scale.position_percent(*tick)) x2=(scale.position_percent(*tick)) y1="0" y2="100%" class=(class) {}
            }
            line.ci x1=(scale.position_percent(it.low)) x2=(scale.position_percent(it.high)) y1="50%" y2="50%" {}
            circle.dot cx=(scale.position_percent(it.ratio)) cy="50%" r="4.5" {}
            text.ink.halo x=(scale.position_percent(it.high)) y="50%" dx="10" dy="4" { (format_ratio(it.ratio)) }
        } }
    }
}

/// For example, `2.5×`.
fn format_ratio(ratio: f64) -> String {
    match ratio {
        9.95.. => format!("{ratio:.0}×"),
        1.995.. => format!("{ratio:.1}×"),
        _ => format!("{ratio:.2}×"),
    }
}

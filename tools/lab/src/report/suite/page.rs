//! The HTML report of the standard suite.

use history::VerdictKind;
use maud::{Markup, html};
use util::words::{count_with_noun, plain_count_with_noun, with_thousands_separators};

use super::{BAND, ModeComparison, Significance, SuiteReport};
use crate::experiment::TimeoutPreset;
use crate::report::charts::{
    NO_BREAK, Scale, format_duration, format_number, horizontal_line, plot_frame, plot_marker,
    svg_text, vertical_line,
};
use crate::report::data::{RepeatSummary, Report};
use crate::report::page::{
    Cell, PageFrame, Row, caveats_section, copyable_command, definition_list, figure,
    lead_paragraph, legend_entry, report_header, row_cells, section, table,
};
use crate::report::single::stall_label;
use crate::run::cycle::IncompleteMetrics;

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

    fn render_header(&self) -> Markup {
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

    fn render_mode_comparison(&self) -> Markup {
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

    fn render_confidence(&self) -> Markup {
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

    fn render_test_conditions(&self) -> Markup {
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
    fn render_paused_leader_stalls(&self) -> Markup {
        let Some(default) = self.delivered.first() else { return html! {} };
        let equal = self.experiments.iter().find(|it| it.experiment == default.experiment);
        let rows = [("Default timeouts", Some(default)), ("In this run", equal)];
        let rows: Vec<(&str, &ModeComparison)> =
            rows.into_iter().filter_map(|(name, it)| Some((name, it?))).collect();
        let most = rows.iter().map(|(_, it)| it.raft_ms.max(it.zookeeper_ms)).fold(1.0, f64::max);
        let (scale, height) = (Scale::linear(0.0, most * 1.25), 52.0 * rows.len() as f64);
        let inner = html! {
            @for (value, label) in scale.ticks_ms() {
                (vertical_line(&scale.position_percent(value), 0.0, height, "grid"))
                (svg_text(&scale.position_percent(value), height + 16.0, label, "m", 0))
            }
            @for (index, (name, it)) in rows.iter().enumerate() {
                @let y = 34.0 + 52.0 * index as f64;
                @let (raft, zookeeper) = (format_duration(it.raft_ms), format_duration(it.zookeeper_ms));
                (svg_text("0", y - 18.0, format!("{name}: raft {raft}, ZooKeeper {zookeeper}"), "ink halo", 0))
                (horizontal_line(&scale.position_percent(it.raft_ms), &scale.position_percent(it.zookeeper_ms), y, "ci"))
                g.raft { (plot_marker("raft", &scale.position_percent(it.raft_ms), y, "mark", &raft)) }
                g.zk { (plot_marker("zk", &scale.position_percent(it.zookeeper_ms), y, "mark", &zookeeper)) }
            }
        };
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
        let title = "Write gap when a leader hangs";
        let chart =
            plot_frame(height, inner, &format!("{title}. {finding}"), "0 16px 26px 0", None);
        let body = html! { (lead_paragraph(finding)) (figure(title, "median", chart)) };
        section("timeouts", "Effect of timeouts", body)
    }

    fn render_results_by_experiment(&self) -> Markup {
        let head = ["Passed", "Acknowledged", "Lost", "Duplicated", "Reordered"];
        let row = |report: &Report| -> Row {
            let unobserved =
                IncompleteMetrics::union(report.runs.iter().map(|run| &run.unobserved));
            let sum = |field: &str, of: fn(&RepeatSummary) -> u64| {
                unobserved.format_count(
                    field,
                    report.runs.iter().map(of).sum(),
                    with_thousands_separators,
                )
            };
            let values = [
                format!(
                    "{} of {}",
                    report.count_with_verdict(VerdictKind::Pass),
                    report.runs.len()
                ),
                sum("acknowledged", |run| run.acknowledged),
                sum("lost", |run| run.checks.lost),
                sum("duplicated", |run| run.checks.duplicated),
                sum("reordered", |run| run.checks.reordered),
            ];
            let name =
                html! { a href={ (report.experiment) "/report.html" } { (report.experiment) } };
            (report.verdict == VerdictKind::Fail, row_cells(name, values.map(Cell::number)))
        };
        let rows: Vec<Row> = self.reports.iter().map(row).collect();
        let body = html! {
            (lead_paragraph("Select an experiment to open its full report."))
            (table(&row_cells("Experiment", head.map(Cell::number)), &rows, None))
        };
        section("every", "Results by experiment", body)
    }
}

/// Draws one experiment's ratio of ZooKeeper mode's stall to raft mode's, with its confidence
/// interval.
fn plot_confidence_interval(it: &ModeComparison, scale: Scale, ticks: &[f64]) -> Markup {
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

//! The report sections that only a run with a user's application has: its headline, the counts of
//! each repeat, and each anomaly with the requests that caused it.

use application_history::Finding;
use history::VerdictKind;
use maud::{Markup, html};
use util::words::{capitalize, plain_count_with_noun, with_thousands_separators};

use crate::report::charts::{
    Scale, bar, format_duration, format_number, horizontal_line, plot_frame, svg_text,
};
use crate::report::data::{RepeatSummary, Report};
use crate::report::page::{
    Cell, Row, definition_list, figure, lead_paragraph, legend_entry, note, report_header,
    row_cells, section, table,
};
use crate::run::cycle::{ApplicationResult, FaultSummary};

/// The maximum number of anomalies that are drawn.
const DRAWN_MAX: usize = 20;
/// The height of a request's row, and of its bar, in pixels.
const ROW: f64 = 14.0;
const BAR: f64 = 8.0;

fn repeats(report: &Report) -> impl Iterator<Item = (&RepeatSummary, &ApplicationResult)> {
    report.runs.iter().filter_map(|it| Some((it, it.application.as_ref()?)))
}

fn repeat_title(report: &Report, run: &RepeatSummary) -> String {
    format!("{}, repeat {}", report.system_name_of(run), run.repeat)
}

pub(super) fn render_header(report: &Report, more: Markup) -> Markup {
    let failure = repeats(report).flat_map(|it| &it.1.findings).find(|it| !it.allowed);
    let headline = match (report.verdict, failure) {
        (_, Some(finding)) => format!("{}.", capitalize(&finding.summary())),
        (VerdictKind::Pass, _) => "The application's records passed the checks.".into(),
        (VerdictKind::Fail, _) => "The application did not pass.".into(),
        (VerdictKind::Unknown, _) => "The application could not be verified.".into(),
    };
    let detail = format!(
        ", {} of {}",
        report.count_with_verdict(report.verdict),
        plain_count_with_noun(report.runs.len(), "repeat")
    );
    let cause = failure.and_then(|it| it.cause.zip(it.remedy.as_ref()));
    let reason = html! {
        (report.about) ". "
        @if let Some((cause, remedy)) = cause { "Cause: " (cause.description()) ". Remedy: " b { (remedy) } "." }
        @if report.interrupted { " Not all repeats were run." }
    };
    report_header(report.verdict, &detail, &headline, html! { (lead_paragraph(reason)) (more) })
}

pub(super) fn render_anomalies(report: &Report) -> Markup {
    let all = repeats(report)
        .flat_map(|(run, it)| it.findings.iter().map(move |finding| (run, it, finding)));
    let mut drawn = Vec::from_iter(all);
    drawn.sort_by_key(|it| it.2.allowed);
    drawn.truncate(DRAWN_MAX);
    let body = html! {
        @for (run, application, finding) in &drawn {
            @let title = html! { (capitalize(&finding.summary())) @if finding.allowed { " (allowed)" } };
            (figure(title, &repeat_title(report, run), render_anomaly(finding, &application.faults)))
        }
        (note("Each drawing shows the first instance. Bars are requests, red ones got no acknowledgement, and shading is a fault."))
    };
    html! { @if !drawn.is_empty() { (section("anomalies", "Anomalies", body)) } }
}

fn render_anomaly(finding: &Finding, faults: &[FaultSummary]) -> Markup {
    let rows = Vec::from_iter((1..).zip(&finding.evidence).map(|(number, it)| -> Row {
        let what = html! { b { (it.who) } " " (it.what) };
        (
            it.has_failed,
            vec![
                Cell::number(number),
                Cell::number(format_number(it.from_ms / 1000.0, 3)),
                Cell::text(what),
            ],
        )
    }));
    let head = [Cell::number("Step"), Cell::number("Seconds"), Cell::text("What happened")];
    html! {
        @if finding.example != finding.summary() { p { (finding.example) "." } }
        @if let Some((cause, remedy)) = finding.cause.zip(finding.remedy.as_ref()) {
            p { "Cause: " (cause.description()) ". Remedy: " b { (remedy) } "." }
        }
        @if !rows.is_empty() { (plot_evidence(finding, faults)) (table(&head, &rows, Some("events"))) }
    }
}

/// A numbered row per request, over the time since the first fault.
fn plot_evidence(finding: &Finding, faults: &[FaultSummary]) -> Markup {
    let times = || finding.evidence.iter().flat_map(|it| [it.from_ms, it.to_ms]);
    let (from_ms, to_ms) = (times().fold(0.0, f64::min), times().fold(0.0, f64::max));
    let margin_ms = ((to_ms - from_ms) / 20.0).max(1.0);
    let scale = Scale::linear(from_ms - margin_ms, to_ms + margin_ms);
    let height = ROW * finding.evidence.len() as f64;
    // An instant still gets a visible mark.
    let span = |from_ms: f64, to_ms: f64| {
        (
            scale.position_percent(from_ms),
            scale.width(from_ms, to_ms.max(from_ms + margin_ms / 6.0).min(scale.to)),
        )
    };
    let inner = html! {
        @for fault in faults.iter().filter(|it| scale.contains(it.at_s * 1000.0)) {
            @let (x, width) = span(fault.at_s * 1000.0, fault.until_s.unwrap_or(fault.at_s) * 1000.0);
            (bar(&x, &width, 0.0, height, "box2", &fault.what))
        }
        @for (value, label) in scale.ticks_ms() { (svg_text(&scale.position_percent(value), height + 16.0, label, "m", 0)) }
        @for (index, it) in finding.evidence.iter().enumerate() {
            @let ((x, width), y) = (span(it.from_ms, it.to_ms), ROW * (index as f64 + 0.5));
            (horizontal_line("0", "100%", y, "grid"))
            (svg_text("0", y + 4.0, index + 1, "e", -8))
            (bar(&x, &width, y - BAR / 2.0, BAR, if it.has_failed { "wrong" } else { "box" }, &it.what))
        }
    };
    plot_frame(height, inner, "the requests behind the anomaly", "8px 18px 26px 24px", None)
}

/// For example, `jobs: 12 records after a leader change`.
fn describe_redeliveries(application: &ApplicationResult) -> Vec<String> {
    let topics = application.topics.iter();
    let topics =
        topics.filter_map(|(name, it)| Some((name, it.read.as_ref()?.redeliveries.as_ref()?)));
    let lines = topics.flat_map(|(name, counts)| {
        counts.iter().map(move |(cause, count)| {
            format!(
                "{name}: {} after {}",
                plain_count_with_noun(*count, "record"),
                cause.description()
            )
        })
    });
    lines.collect()
}

pub(super) fn render_repeats(report: &Report) -> Markup {
    let head = [
        "Verdict",
        "Acknowledged",
        "Unacknowledged",
        "Consumed",
        "Write p50",
        "Write p99",
        "Write gap",
        "Read gap",
    ];
    let rows = repeats(report).map(|(run, it)| -> Row {
        let write = it.write_latency;
        let counts =
            [run.acknowledged, it.unacknowledged, it.consumed].map(with_thousands_separators);
        let times = [
            write.map(|it| it.p50_ms),
            write.map(|it| it.p99_ms),
            write.map(|it| it.max_ms),
            run.read_gap_ms,
        ];
        let values = [run.verdict.to_string()]
            .into_iter()
            .chain(counts)
            .chain(times.map(|it| it.map_or("-".into(), format_duration)));
        let title = legend_entry(&run.system_id, &repeat_title(report, run));
        (run.verdict == VerdictKind::Fail, row_cells(title, values.map(Cell::number)))
    });
    let body = html! {
        (table(&row_cells("", head.map(Cell::number)), &Vec::from_iter(rows), None))
        @for (run, it) in repeats(report) {
            @let facts = [
                ("Reasons", html! { @for it in &run.reasons { (it) br; } }),
                ("Faults", html! { @for it in &it.faults { (format_number(it.at_s, 1)) " s: " (it.what) br; } }),
                ("Redeliveries", html! { @for line in describe_redeliveries(it) { (line) br; } }),
                ("Output", html! { code { (it.logs.display()) } }),
            ];
            @let facts = Vec::from_iter(facts.into_iter().filter(|it| !it.1.0.is_empty()));
            details { summary { (repeat_title(report, run)) } (definition_list(&facts)) }
        }
    };
    section("repeats", "Repeats", body)
}

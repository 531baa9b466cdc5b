//! The report sections that only a run with a user's application has: its headline, the counts of
//! each repeat, and each anomaly with the requests that caused it.

use history::VerdictKind;
use maud::{Html, html};
use util::words::{capitalize, plain_count_with_noun, with_thousands_separators};

use crate::report::anomaly;
use crate::report::charts::{format_duration, format_number};
use crate::report::data::{RepeatSummary, Report};
use crate::report::page::{
    Cell, Row, definition_list, lead_paragraph, legend_entry, report_header, row_cells, section,
    table,
};
use crate::run::results::ApplicationResult;

fn repeats(report: &Report) -> impl Iterator<Item = (&RepeatSummary, &ApplicationResult)> {
    report.runs.iter().filter_map(|it| Some((it, it.application.as_ref()?)))
}

fn repeat_title(report: &Report, run: &RepeatSummary) -> String {
    format!("{}, repeat {}", report.system_name_of(run), run.repeat)
}

pub(super) fn render_header(report: &Report, more: Html) -> Html {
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
    let reason = html! {
        (report.about) ". "
        @if failure.is_none() { @for it in report.runs.iter().flat_map(|it| &it.reasons).take(1) { (capitalize(it)) "." } }
        @if report.interrupted { " Not all repeats were run." }
    };
    report_header(report.verdict, &detail, &headline, html! { (lead_paragraph(reason)) (more) })
}

pub(super) fn render_anomalies(report: &Report) -> Html {
    let all = repeats(report).flat_map(|(run, it)| {
        it.findings.iter().map(move |finding| (repeat_title(report, run), finding, &*it.faults))
    });
    anomaly::render_section(all.collect())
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

pub(super) fn render_repeats(report: &Report) -> Html {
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
                ("Reasons", html! { @for reason in run.reasons.iter().filter(|reason| it.findings.iter().all(|it| it.to_string() != **reason)) { (reason) br; } }),
                ("Faults", html! { @for it in &it.faults { (format_number(it.at_s, 1)) " s: " (it.what) br; } }),
                ("Redeliveries", html! { @for line in describe_redeliveries(it) { (line) br; } }),
                ("Output", html! { code { (it.logs.display()) } }),
            ];
            @let facts = Vec::from_iter(facts.into_iter().filter(|it| !it.1.clone().into_string().is_empty()));
            details { summary { (repeat_title(report, run)) } (definition_list(&facts)) }
        }
    };
    section("repeats", "Repeats", body)
}

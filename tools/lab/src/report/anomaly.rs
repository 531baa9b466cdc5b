//! Draws the anomalies of an application, each with the requests that caused it.

use application_history::Finding;
use maud::{Html, html};
use util::words::capitalize;

use super::charts::{Scale, bar, format_number, horizontal_line, plot_frame, svg_text};
use super::page::{Cell, Row, figure, note, section, table};
use crate::run::results::FaultSummary;

/// The maximum number of anomalies that are drawn.
const DRAWN_MAX: usize = 20;
/// The height of a request's row, and of its bar, in pixels.
const ROW: f64 = 14.0;
const BAR: f64 = 8.0;

/// Each anomaly comes with its caption and the faults of its run.
pub(super) fn render_section(mut all: Vec<(String, &Finding, &[FaultSummary])>) -> Html {
    all.sort_by_key(|it| it.1.allowed);
    let body = html! {
        @for (caption, finding, faults) in all.iter().take(DRAWN_MAX) {
            @let title = html! { (capitalize(&finding.summary())) @if finding.allowed { " (allowed)" } };
            (figure(title, caption, render_anomaly(finding, faults)))
        }
        (note("Each drawing shows the first occurrence. Bars are requests, red ones got no acknowledgement, and shading is a fault."))
    };
    html! { @if !all.is_empty() { (section("anomalies", "Anomalies", body)) } }
}

fn render_anomaly(finding: &Finding, faults: &[FaultSummary]) -> Html {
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
        @if let Some(cause) = finding.cause {
            p { "Cause: " (cause.description()) "." @if let Some(it) = &finding.remedy { " Remedy: " b { (it) } "." } }
        }
        @if !rows.is_empty() { (plot_evidence(finding, faults)) (table(&head, &rows, Some("events"))) }
    }
}

/// A numbered row per request, over the time since the first fault.
fn plot_evidence(finding: &Finding, faults: &[FaultSummary]) -> Html {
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

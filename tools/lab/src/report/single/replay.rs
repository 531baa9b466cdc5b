//! The report section that plays back a failover: its controls, and a table of each outage's steps.
//! `replay.js` draws the per-server timelines.

use maud::{Markup, PreEscaped, html};

use super::phases::format_limiting_settings;
use crate::report::charts::format_duration;
use crate::report::data::SystemReport;
use crate::report::page::{
    Cell, Row, figure, legend_entry, note, section, system_css_class, table,
};
use crate::run::CriticalPath;

const SCRIPT: PreEscaped<&str> = PreEscaped(include_str!("replay.js"));
const STYLE: PreEscaped<&str> = PreEscaped(include_str!("replay.css"));

pub(super) fn render_section(systems: &[SystemReport]) -> Markup {
    let systems = systems.iter().enumerate();
    let systems: Vec<_> =
        systems.filter_map(|(index, it)| Some((index, it, it.replayed.as_ref()?))).collect();
    if systems.is_empty() {
        return html! {};
    }
    let body = html! {
        style { (STYLE) }
        div.controls {
            input #replay-time type="range" step="any" aria-label="Time since the fault";
            output #replay-now for="replay-time" {}
            button #replay-back type="button" { "Previous event" }
            button #replay-next type="button" { "Next event" }
            label { input #replay-whole type="checkbox"; " Whole repeat" }
        }
        div.pair[systems.len() > 1] { @for (index, system, it) in &systems {
            @let detail = format!("repeat {}, partition {}", it.repeat, it.replay.partition);
            (figure(legend_entry(&system.id, &system.name), &detail, html! {
                div class={ "lanes " (system_css_class(&system.id)) } data-replay=(index) {}
                @if it.replay.is_partial { (note("Some events are not shown.")) }
                @if it.critical_path.is_none() { (note("No recorded events explain this repeat.")) }
            }))
        } }
        (note("Bars are the critical path, dots are events, ticks are heartbeats, and shading is a fault. \
               Offsets are sampled, and each shows the time of its sample."))
        div.pair[systems.len() > 1] { @for (_, system, it) in &systems {
            @if let Some(path) = &it.critical_path {
                (figure(legend_entry(&system.id, &system.name), "critical path", render_critical_path_table(system, path)))
            }
        } }
        script type="module" { (SCRIPT) }
    };
    section("replay", "Replay", body)
}

fn render_critical_path_table(system: &SystemReport, path: &CriticalPath) -> Markup {
    let rows = path.steps.steps.iter().map(|step| -> Row {
        let event = html! {
            (step.server) " " (step.event)
            @if let Some(bounds) = format_limiting_settings(system, &step.settings) { small { "bounded by " (bounds) } }
        };
        let length = Cell::number(format_duration(step.length_us() as f64 / 1000.0));
        (false, vec![Cell::text(step.phase.name_and_explanation().0), length, Cell::text(event)])
    });
    table(
        &[Cell::text("Phase"), Cell::number("Time"), Cell::text("Until")],
        &rows.collect::<Vec<_>>(),
        Some("path"),
    )
}

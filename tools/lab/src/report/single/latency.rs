//! The report sections on latency percentiles, elections, and round-trip times between servers.

use maud::{Html, html};

use crate::report::charts::{format_duration, format_number};
use crate::report::data::{RepeatSummary, Report, SystemReport, median};
use crate::report::page::{Cell, Row, legend_entry, note, row_cells, section, table};

type MetricRow = (&'static str, fn(&RepeatSummary) -> Option<f64>, fn(f64) -> String);

const FIGURES: [MetricRow; 6] = [
    ("Writes, p50", |it| Some(it.latency.write?.p50_ms), format_duration),
    ("Writes, p99", |it| Some(it.latency.write?.p99_ms), format_duration),
    ("Metadata changes, p50", |it| Some(it.latency.admin?.p50_ms), format_duration),
    ("Metadata changes, p99", |it| Some(it.latency.admin?.p99_ms), format_duration),
    ("Controller elections", |it| Some(it.elections.controller? as f64), |it| format_number(it, 1)),
    (
        "New ZooKeeper leaders",
        |it| Some(it.elections.zookeeper_leaders.len().checked_sub(1)? as f64),
        |it| format_number(it, 1),
    ),
];

pub(super) fn render_section(report: &Report) -> Html {
    let Report { systems, runs, .. } = report;
    let known = FIGURES.into_iter().filter(|(_, of, _)| runs.iter().any(|it| of(it).is_some()));
    let rows = Vec::from_iter(known.map(|(title, of, show)| -> Row {
        let cell = |system| {
            let values = Vec::from_iter(runs.iter().filter(|it| it.ran_on(system)).filter_map(of));
            Cell::number(median(&values).map_or("-".into(), show))
        };
        (false, row_cells(title, systems.iter().map(cell)))
    }));
    let body = html! {
        (table(&row_cells("", systems.iter().map(|it| Cell::number(legend_entry(&it.id, &it.name)))), &rows, None))
        (note("Medians of the repeats. Latencies are of the requests that were due during the faults."))
        @for system in systems {
            @if let Some(run) = runs.iter().find(|it| it.ran_on(system) && !it.latency.links.is_empty()) {
                (render_round_trips(system, run))
            }
        }
    };
    html! { @if !rows.is_empty() { (section("latency", "Latency and elections", body)) } }
}

fn render_round_trips(system: &SystemReport, run: &RepeatSummary) -> Html {
    let rows = run.latency.links.iter().map(|it| -> Row {
        (
            false,
            row_cells(
                it.between.join(" and "),
                [it.configured_ms, it.measured_ms].map(format_duration).map(Cell::number),
            ),
        )
    });
    let head = row_cells("Between", ["Configured", "Measured"].map(Cell::number));
    html! { details {
        summary { "Round trips: " (system.name) ", repeat " (run.repeat) }
        (table(&head, &Vec::from_iter(rows), None))
    } }
}

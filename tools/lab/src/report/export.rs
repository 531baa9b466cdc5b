//! Results for other tools: CSV with a row per repeat, and JUnit XML with a test case per repeat.

use critical_path::OutagePhase;
use history::VerdictKind;
use maud::{Html, html};
use util::text;

use super::data::{RepeatSummary, Report};

/// The columns that come first in a run with a user's application.
const APPLICATION_COLUMNS: &str = "experiment system repeat verdict acknowledged unacknowledged consumed \
                                   write_p50_ms write_p99_ms write_gap_ms read_gap_ms reasons";

/// One experiment's results within a CSV or JUnit export.
pub(super) struct ExportedExperiment<'a> {
    /// The experiment's name.
    pub name: &'a str,
    /// The setting that a sweep varies, and its value in this run.
    pub point: Option<(&'a str, &'a str)>,
    pub report: &'a Report,
}

/// The CSV columns for one repeat, as (name, value) pairs. The value is `None` if it was not
/// measured.
fn csv_cells_of_repeat(
    part: &ExportedExperiment<'_>,
    run: &RepeatSummary,
) -> Vec<(String, Option<String>)> {
    let (setting, value) = part.point.unzip();
    let (verdict, reasons) = (run.verdict.to_string(), run.reasons.join("; "));
    let (repeat, seed) = (run.repeat.to_string(), run.seed.to_string());
    let (checks, cost) = (&run.checks, &run.cost);
    let words = [
        ("experiment", Some(part.name)),
        ("setting", setting),
        ("value", value),
        ("system", Some(part.report.system_name_of(run))),
        ("mode", run.mode.as_deref()),
        ("repeat", Some(&repeat)),
        ("seed", Some(&seed)),
        ("verdict", Some(&verdict)),
    ];
    let numbers = [
        ("acknowledged", Some(run.acknowledged as f64)),
        ("lost", Some(checks.lost as f64)),
        ("duplicated", Some(checks.duplicated as f64)),
        ("reordered", Some(checks.reordered as f64)),
        ("phantom", Some(checks.phantom as f64)),
        ("false_failovers", run.false_failovers.map(|it| it as f64)),
        ("outage_ms", run.outage_ms),
        ("write_gap_ms", Some(run.write_gap_ms)),
        ("read_gap_ms", run.read_gap_ms),
        ("admin_gap_ms", Some(run.admin_gap_ms)),
        ("complete_ms", run.complete_ms),
        ("cpu_s", Some(cost.cpu_s)),
        ("memory_mb", Some(cost.memory_mb)),
        ("zookeeper_cpu_s", cost.zookeeper.map(|it| it.cpu_s)),
        ("zookeeper_memory_mb", cost.zookeeper.map(|it| it.memory_mb)),
    ];
    let phase = |name: &str| format!("{}_ms", name.to_lowercase().replace(' ', "_"));
    let phases = run.phases_ms.with_display_names().map(|(name, length)| (phase(name), length));
    let numbers = numbers.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(phases);
    let numbers = numbers.map(|(name, value)| {
        let value = run.unobserved.if_complete(&name, value).flatten();
        (name, value.map(|it| super::charts::format_number(it, 2)))
    });
    let words = words.into_iter().map(|(name, it)| (name.to_owned(), it.map(str::to_owned)));
    let phase_ms = |phase| run.critical_path.as_ref().map(|it| it.phase_ms(phase));
    // Add new CSV columns at the end, so that existing columns keep their positions across
    // releases.
    let later = [
        ("group_gap_ms", run.group.map(|it| it.gap_ms)),
        ("rebalances", run.group.map(|it| it.rebalances as f64)),
        ("redelivered", run.group.map(|it| it.redelivered as f64)),
        ("downtime_ms", phase_ms(OutagePhase::Downtime)),
        ("isr_recovery_ms", phase_ms(OutagePhase::IsrRecovery)),
        ("client_ms", phase_ms(OutagePhase::Client)),
        ("replicate_ms", phase_ms(OutagePhase::Replicate)),
        ("unexplained_ms", phase_ms(OutagePhase::Unexplained)),
        ("write_p50_ms", run.latency.write.map(|it| it.p50_ms)),
        ("write_p99_ms", run.latency.write.map(|it| it.p99_ms)),
        ("admin_p50_ms", run.latency.admin.map(|it| it.p50_ms)),
        ("admin_p99_ms", run.latency.admin.map(|it| it.p99_ms)),
        ("needless_elections", run.elections.needless.map(|it| it as f64)),
        ("store_ms", phase_ms(OutagePhase::Store)),
    ];
    let later = later.map(|(name, value)| {
        (name.to_owned(), value.map(|it| super::charts::format_number(it, 2)))
    });
    let mut cells = Vec::from_iter(
        words.chain(numbers).chain([("reasons".to_owned(), Some(reasons))]).chain(later),
    );
    if let Some(application) = &run.application {
        let own =
            [("unacknowledged", application.unacknowledged), ("consumed", application.consumed)];
        cells.extend(own.map(|(name, count)| (name.to_owned(), Some(count.to_string()))));
        cells.sort_by_key(|(name, _)| {
            APPLICATION_COLUMNS.split(' ').position(|it| it == name).unwrap_or(usize::MAX)
        });
    }
    cells
}

/// Renders a header and one row per repeat. Empty if no repeat was run.
pub(super) fn csv(parts: &[ExportedExperiment<'_>]) -> String {
    let mut table = String::new();
    for part in parts {
        for run in &part.report.runs {
            let (names, values): (Vec<_>, Vec<_>) =
                csv_cells_of_repeat(part, run).into_iter().unzip();
            if table.is_empty() {
                table = text::csv_row(names);
            }
            table += &text::csv_row(values.into_iter().map(Option::unwrap_or_default));
        }
    }
    table
}

/// Renders JUnit XML. A failed repeat is a `failure`. An unknown result is an `error`, so that no
/// CI system counts it as a pass. So is each of the reasons in `untraced`.
pub(super) fn junit(parts: &[ExportedExperiment<'_>], untraced: &[String]) -> String {
    junit_document(html! {
        @for part in parts { (test_suite(part)) }
        @for reason in untraced {
            testsuite name="tracing" tests="1" errors="1" {
                testcase classname="tracing" name="inputs are traced" { error type="unknown" message=(reason) {} }
            }
        }
    })
}

fn junit_document(suites: Html) -> String {
    let document = html! { testsuites name="janus lab" { (suites) } };
    // Replace control characters, most of which XML cannot represent even as entities.
    let document = document.into_string().replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}");
    format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{}\n", text::escape_lines(&document))
}

fn test_suite(part: &ExportedExperiment<'_>) -> Html {
    let report = part.report;
    let name = match part.point {
        Some((setting, value)) => format!("{} {setting}={value}", part.name),
        None => part.name.to_owned(),
    };
    let incomplete = report.interrupted
        || (report.verdict == VerdictKind::Unknown
            && report.count_with_verdict(VerdictKind::Unknown) == 0);
    let errors = report.count_with_verdict(VerdictKind::Unknown) + usize::from(incomplete);
    let tests = report.runs.len() + report.left_out.len() + usize::from(incomplete);
    html! {
        testsuite name=(name) tests=(tests) failures=(report.count_with_verdict(VerdictKind::Fail)) errors=(errors)
            skipped=(report.left_out.len()) time=(report.seconds) {
            @for run in &report.runs {
                @let message = run.reasons.first().map_or("", String::as_str);
                @let details = run.reasons.iter().chain(&run.command).cloned().collect::<Vec<_>>().join("\n");
                testcase classname=(name) name={ (report.system_name_of(run)) ", repeat " (run.repeat) }
                    time=(format!("{:.3}", run.cost.seconds)) {
                    @match run.verdict {
                        VerdictKind::Pass => {}
                        VerdictKind::Fail => { failure type="fail" message=(message) { (details) } }
                        VerdictKind::Unknown => { error type="unknown" message=(message) { (details) } }
                    }
                }
            }
            @for system in &report.left_out {
                testcase classname=(name) name=(system.what) { skipped message=(system.why) {} }
            }
            @if incomplete {
                testcase classname=(name) name="remaining repeats" {
                    error type="unknown" message="the run is incomplete" {}
                }
            }
        }
    }
}

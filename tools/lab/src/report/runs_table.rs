//! The table that sums up several runs, each with a link to its report.

use history::VerdictKind;
use maud::{Html, html};
use util::words::with_thousands_separators;

use super::data::{RepeatSummary, Report};
use super::page::{Cell, Row, row_cells, table};
use crate::run::results::IncompleteMetrics;

/// Each run comes with its label and its subdirectory.
pub(super) fn render<'a>(
    head: &str,
    runs: impl Iterator<Item = (String, String, &'a Report)>,
) -> Html {
    let row = |(label, directory, report): (String, String, &Report)| -> Row {
        let unobserved = IncompleteMetrics::union(report.runs.iter().map(|run| &run.unobserved));
        let sum = |field: &str, of: fn(&RepeatSummary) -> u64| {
            unobserved.format_count(
                field,
                report.runs.iter().map(of).sum(),
                with_thousands_separators,
            )
        };
        let values = [
            report.verdict.to_string(),
            format!("{} of {}", report.count_with_verdict(VerdictKind::Pass), report.runs.len()),
            sum("acknowledged", |run| run.acknowledged),
            sum("lost", |run| run.checks.lost),
            sum("duplicated", |run| run.checks.duplicated),
            sum("reordered", |run| run.checks.reordered),
        ];
        let link = html! { a href={ (directory) "/report.html" } { (label) } };
        (report.verdict == VerdictKind::Fail, row_cells(link, values.map(Cell::number)))
    };
    let columns = ["Verdict", "Passed", "Acknowledged", "Lost", "Duplicated", "Reordered"];
    table(&row_cells(head, columns.map(Cell::number)), &Vec::from_iter(runs.map(row)), None)
}

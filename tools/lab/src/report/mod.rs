//! The report of a run: one document (`data`), rendered as JSON, HTML, CSV and JUnit XML.
//!
//! `single`, `suite` and `sweep` are the pages. `page`, `charts` and `figures` are their parts.

mod anomaly;
mod answers;
mod campaigns;
mod charts;
mod comparison;
mod data;
mod differences;
mod export;
mod figures;
mod guarantees;
mod incident;
mod merge;
mod not_shown;
mod page;
mod replay;
mod runs_table;
mod single;
mod suite;
mod sweep;
#[cfg(test)]
mod tests;

use std::path::Path;

use anyhow::{Context, Result};

use crate::run::{RunDirectory, RunPlan, RunResults, read_experiment, read_json, write_json};
use export::ExportedExperiment;

pub use answers::TopicAnswer;
pub use campaigns::{Campaign, campaigns_table};
pub use data::{
    Caveat, RepeatSummary, Report, SystemReport, combine_verdicts, max_or_zero, median,
};
pub use differences::ConditionDifference;
pub use guarantees::GuaranteesReport;
pub use incident::incident_page;
pub use suite::SuiteReport;
pub use sweep::{SweepPoint, SweepReport};

fn write_text(path: &Path, text: &str) -> Result<()> {
    util::atomic_file::save(path, text.as_ref())
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Writes `results.csv` and `junit.xml` to the directory of `page`.
fn write_csv_and_junit(page: &Path, parts: &[ExportedExperiment<'_>]) -> Result<()> {
    write_text(&page.with_file_name("results.csv"), &export::csv(parts))?;
    write_text(&page.with_file_name("junit.xml"), &export::junit(parts, &[]))
}

/// Writes one CSV and one JUnit file for the runs in the subdirectories of `directory`. Each run is
/// named after its subdirectory.
pub fn write_combined_csv_and_junit<'a>(
    directory: &Path,
    reports: impl Iterator<Item = &'a Report>,
) -> Result<()> {
    let part = |report: &'a Report| {
        let name = report.report.parent().and_then(|it| it.file_name()?.to_str());
        ExportedExperiment { name: name.unwrap_or(&report.experiment), point: None, report }
    };
    write_csv_and_junit(&directory.join("report.html"), &reports.map(part).collect::<Vec<_>>())
}

/// Writes the report of a run to its output directory.
pub fn write(plan: &RunPlan, results: &RunResults) -> Result<Report> {
    let report = Report::new(plan, results);
    write_json(&plan.folder.path().join("report.json"), &report)?;
    let page =
        single::ExperimentPage { report: &report, experiment: &plan.experiment }.render_page();
    write_text(&report.report, &page)?;
    write_csv_and_junit(
        &report.report,
        &[ExportedExperiment { name: &report.experiment, point: None, report: &report }],
    )?;
    Ok(report)
}

/// Writes the report of `janus lab test` to its output directory.
pub fn write_guarantees(report: &GuaranteesReport) -> Result<()> {
    write_json(&report.report.with_extension("json"), report)?;
    write_text(&report.report, &report.render_page())?;
    let trials = report.trials.iter().zip(&report.reports);
    let parts = Vec::from_iter(trials.map(|(it, report)| ExportedExperiment {
        name: &it.name,
        point: None,
        report,
    }));
    write_text(&report.report.with_file_name("results.csv"), &export::csv(&parts))?;
    write_text(&report.report.with_file_name("junit.xml"), &export::junit(&parts, &report.untraced))
}

/// Writes the report of the standard suite to its output directory.
pub fn write_suite(suite: &SuiteReport) -> Result<()> {
    write_json(&suite.report.with_extension("json"), suite)?;
    write_text(&suite.report, &suite.render_page())
}

/// Writes a sweep's report and plots to its output directory.
pub fn write_sweep(sweep: &SweepReport) -> Result<()> {
    write_json(&sweep.report.with_extension("json"), sweep)?;
    write_text(&sweep.report, &sweep.render_page())?;
    for plot in &sweep.plots {
        let path = sweep.report.with_file_name(format!("{}.svg", plot.metric.name()));
        write_text(&path, &sweep.svg(plot))?;
    }
    let parts = sweep.points.iter().zip(&sweep.reports).map(|(point, report)| ExportedExperiment {
        name: &sweep.experiment,
        point: Some((&sweep.setting, &point.value)),
        report,
    });
    write_csv_and_junit(&sweep.report, &parts.collect::<Vec<_>>())
}

/// Reads the report in a run's output directory.
fn read(folder: &Path) -> Result<Report> {
    let mut report: Report = read_json(&folder.join("report.json"))
        .context("specify the output directory of one experiment, or of one value of a sweep")?;
    // Fill in `unobserved`, the names of the metrics that were not fully measured, from the result
    // files of the individual repeats. A `report.json` from an earlier release lacks these names.
    for system in &mut report.systems {
        for run in report.runs.iter_mut().filter(|run| run.ran_on(system)).collect::<Vec<_>>() {
            if let Ok(Some(cycle)) =
                RunDirectory::open_existing(folder).load_result(&system.id, run.repeat)
            {
                system.unobserved.0.extend(cycle.unobserved.0.iter().cloned());
                run.unobserved = cycle.unobserved;
            }
        }
    }
    Ok(report)
}

/// Combines the reports of two runs in one page. `one` and `other` are their output directories.
pub fn write_comparison_page(one: &Path, other: &Path, page: &Path) -> Result<Report> {
    let (first, second) = (read(one)?, read(other)?);
    let (experiment, with) = (read_experiment(one)?, read_experiment(other)?);
    let mut report = first.merge_with(second, [one, other], page.to_owned());
    report.not_shown.extend(experiment.describe_difference(&with).map(|what| Caveat {
        what: "Identical conditions".into(),
        why: format!(
            "The runs differ in {what}. The \"Setup\" section describes the workload of {}",
            one.display()
        ),
    }));
    write_text(
        page,
        &single::ExperimentPage { report: &report, experiment: &experiment }.render_page(),
    )?;
    Ok(report)
}

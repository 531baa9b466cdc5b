//! What a run says in the end: one document (`data`), shown as JSON, as a table, and as a page.
//!
//! `single` is the page of one experiment. `page` and `charts` are what pages are made of.

mod campaigns;
mod charts;
mod comparison;
mod data;
mod figures;
mod page;
mod single;
mod suite;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::run::{Plan, Results, read_experiment, write_json};

pub use campaigns::{Campaign, campaigns_table};
pub use data::{NotShown, Report, SystemReport, median, together, worst};
pub use suite::Suite;

/// Puts the report of a run into its folder.
pub fn write(plan: &Plan, results: &Results) -> Result<Report> {
    let report = Report::new(plan, results);
    write_json(&plan.folder.path().join("report.json"), &report)?;
    let page = single::Single { report: &report, experiment: &plan.experiment }.page();
    fs::write(&report.report, page)
        .with_context(|| format!("cannot write {}", report.report.display()))?;
    Ok(report)
}

/// Puts the report of the standard set into its folder.
pub fn write_suite(suite: &Suite) -> Result<()> {
    write_json(&suite.report.with_extension("json"), suite)?;
    fs::write(&suite.report, suite.page())
        .with_context(|| format!("cannot write {}", suite.report.display()))
}

/// Puts the reports of two runs into one page. `one` and `other` are their folders.
pub fn compare(one: &Path, other: &Path, page: &Path) -> Result<Report> {
    let read = |folder: &Path| -> Result<Report> {
        let path = folder.join("report.json");
        let text = fs::read(&path).with_context(|| {
            format!("cannot read {}; specify the output directory of a run", path.display())
        })?;
        serde_json::from_slice(&text).with_context(|| format!("cannot parse {}", path.display()))
    };
    let (first, second) = (read(one)?, read(other)?);
    let (experiment, with) = (read_experiment(one)?, read_experiment(other)?);
    let mut report = first.beside(second, [one, other], page.to_owned());
    report.not_shown.extend(experiment.differs_from(&with).map(|what| NotShown {
        what: "Identical conditions".into(),
        why: format!(
            "The runs differ in {what}. The \"Setup\" section describes {}",
            one.display()
        ),
    }));
    let text = single::Single { report: &report, experiment: &experiment }.page();
    fs::write(page, text).with_context(|| format!("cannot write {}", page.display()))?;
    Ok(report)
}

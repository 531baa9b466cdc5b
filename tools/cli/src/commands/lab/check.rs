//! `janus lab check`: verifies saved histories, the logs of client operations in an experiment.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use anyhow::Result;
use history::{VerdictKind, check};
use lab::report::combine_verdicts;
use lab::run::{read_application_history, read_history};
use serde::Serialize;
use util::{UsageError, text};

use super::show::verdict_to_result_with_reasons;
use crate::Inconclusive;
use crate::output::{Format, Output, print_escaped};

#[derive(Serialize)]
struct CheckedHistory {
    history: PathBuf,
    #[serde(flatten)]
    verdict: Verdict,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Verdict {
    Workload(Box<history::Verdict>),
    Application {
        verdict: VerdictKind,
        #[serde(flatten)]
        records: application_history::Verdict,
    },
}

impl Verdict {
    fn of(path: &Path) -> Result<Self> {
        if let Some(history) = read_application_history(path)? {
            let records = application_history::check(&history);
            return Ok(Self::Application { verdict: records.kind(), records });
        }
        let (history, final_read) = read_history(path)?;
        Ok(Self::Workload(Box::new(check(&history, final_read))))
    }

    fn kind(&self) -> VerdictKind {
        match self {
            Self::Workload(it) => it.verdict,
            Self::Application { verdict, .. } => *verdict,
        }
    }

    fn reasons(&self) -> Vec<String> {
        match self {
            Self::Workload(it) => {
                it.violations().map(|(name, it)| format!("{} {name}", it.count)).collect()
            }
            Self::Application { records, .. } => records.reasons(),
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Workload(it) => it.fmt(f),
            Self::Application { verdict, records } => {
                writeln!(
                    f,
                    "{verdict}: {} acknowledged, {} consumed",
                    records.acknowledged, records.consumed
                )?;
                records.reasons().iter().try_for_each(|it| writeln!(f, "  {}", text::escape(it)))
            }
        }
    }
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<PathBuf> = entries.collect::<io::Result<_>>()?;
    paths.sort();
    Ok(paths)
}

/// Finds the client history files at `path`: a file, or a run, suite, sweep or plain directory.
fn find_histories(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.metadata()?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let inside = entries(path)?;
    let runs = inside.iter().map(PathBuf::as_path).chain([path]).map(|it| it.join("histories"));
    let mut directories: Vec<PathBuf> = runs.filter(|it| it.is_dir()).collect();
    if directories.is_empty() {
        directories.push(path.to_owned());
    }
    let files = directories.iter().map(|it| entries(it)).collect::<io::Result<Vec<_>>>()?;
    Ok(files.into_iter().flatten().filter(|it| it.is_file()).collect())
}

/// Verifies the histories (logs of client operations) at `path`. An unreadable file does not cause
/// exit status 1, which is reserved for violations.
pub(super) fn verify(path: &Path, output: &Output) -> Result<()> {
    let paths = find_histories(path)
        .map_err(|error| UsageError::new(format!("cannot read {}: {error}", path.display())))?;
    let mut checked = Vec::new();
    for history in paths {
        let verdict = Verdict::of(&history).map_err(|error| Inconclusive(format!("{error:#}")))?;
        checked.push(CheckedHistory { history, verdict });
    }
    match output.format {
        Format::Json => output.print_json_or_table(&checked, Default::default)?,
        _ => {
            for CheckedHistory { history, verdict } in &checked {
                print_escaped(&text::escape_lines(&format!("{}\n{verdict}", history.display())))?;
            }
        }
    }
    output.note(
        "this verifies only the records; the verdict of a run, in its report, also covers faults, \
         recovery and limits",
    );
    let mut reasons = Vec::from_iter(checked.iter().flat_map(|it| it.verdict.reasons()));
    if reasons.is_empty() {
        let why = match checked.is_empty() {
            true => "no history was checked",
            false => "a history has no acknowledged record or no complete final read",
        };
        reasons.push(why.into());
    }
    verdict_to_result_with_reasons(
        combine_verdicts(checked.iter().map(|it| it.verdict.kind())),
        &reasons,
    )
}

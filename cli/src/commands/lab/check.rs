//! `janus lab check`: verifies the records in saved histories.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Result;
use history::{Verdict, check};
use lab::report::together;
use lab::run::read_history;
use serde::Serialize;

use super::show::conclude_with;
use crate::output::{Format, Output, print};
use crate::{Unknown, Usage};

#[derive(Serialize)]
struct Checked {
    history: PathBuf,
    #[serde(flatten)]
    verdict: Verdict,
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<PathBuf> = entries.collect::<io::Result<_>>()?;
    paths.sort();
    Ok(paths)
}

/// The histories of a run, of the runs in a suite or sweep, or in a plain directory; or one file.
fn histories(path: &Path) -> io::Result<Vec<PathBuf>> {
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

/// Exit status 1 means that records are wrong, so a file that cannot be read has another one.
pub(super) fn verify(path: &Path, output: &Output) -> Result<()> {
    let paths = histories(path)
        .map_err(|error| Usage::new(format!("cannot read {}: {error}", path.display())))?;
    let mut checked = Vec::new();
    for history in paths {
        let (evidence, final_read) =
            read_history(&history).map_err(|error| Unknown(format!("{error:#}")))?;
        checked.push(Checked { history, verdict: check(&evidence, final_read) });
    }
    match output.format {
        Format::Json => output.show(&checked, Default::default)?,
        _ => {
            for Checked { history, verdict } in &checked {
                print(&text::escape_lines(&format!("{}\n{verdict}", history.display())))?;
            }
        }
    }
    output.note(
        "this verifies only the records; the verdict of a run, in its report, also covers faults, \
         recovery and limits",
    );
    let broken = checked.iter().flat_map(|it| it.verdict.violations());
    let mut reasons: Vec<String> =
        broken.map(|(name, finding)| format!("{} {name}", finding.count)).collect();
    if reasons.is_empty() {
        let why = match checked.is_empty() {
            true => "no history was checked",
            false => "a history has no acknowledged record or no complete final read",
        };
        reasons.push(why.into());
    }
    conclude_with(together(checked.iter().map(|it| it.verdict.verdict)), &reasons)
}

//! Runs saved histories, and compares each result with what its file expects.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::campaign::{Campaign, RunResult, read_history};
use crate::history::{ExpectedResult, FaultFamily, History, SCHEDULES};
use crate::worker::Worker;
use crate::{coverage, detection};

/// Returns whether every history had the expected result.
pub fn run_saved_scenarios(campaign: &Campaign, files: &[PathBuf]) -> Result<bool, String> {
    let failures = AtomicU64::new(0);
    let is_in_time = campaign.run_in_parallel(0..files.len() as u64, |worker, index| {
        let RunResult { passed, text } =
            run_saved_scenario(campaign, worker, &files[index as usize])?;
        print!(
            "{}",
            if passed && files.len() > 1 { coverage::without_coverage_line(&text) } else { text }
        );
        failures.fetch_add(u64::from(!passed), Relaxed);
        Ok(true)
    })?;
    Ok(is_in_time && failures.into_inner() == 0)
}

fn run_saved_scenario(
    campaign: &Campaign,
    worker: &mut Worker,
    file: &Path,
) -> Result<RunResult, String> {
    let history = read_history(file)?;
    let name = file.file_stem().unwrap_or_default().to_string_lossy();
    let mut played = match &history.expectation {
        Some(ExpectedResult::Detects { mutant, kind }) => {
            detection::check_mutant_is_detected(worker, &name, &history, mutant, kind)?
        }
        Some(ExpectedResult::Reaches(family)) => {
            run_until_family_covered(campaign, worker, &name, &history, *family)?
        }
        _ => campaign.run_history(worker, &name, &history)?,
    };
    match history.expectation {
        Some(ExpectedResult::FailsUntil { .. }) if played.passed => {
            played.passed = false;
            played.text += &format!("{name}: FAILED obsolete: remove its line \"fails with\"\n");
        }
        Some(ExpectedResult::FailsUntil { symptom, reason })
            if played.is_violation()
                && played.failure_message().is_some_and(|it| it.starts_with(&symptom)) =>
        {
            played.passed = true;
            played.text = format!(
                "{name}: is known to fail until {reason}\n  {}\n",
                played.failure_message().unwrap_or_default()
            );
        }
        _ => {}
    }
    if !played.passed {
        played.text += &campaign.reproduction_command(&format!("play {}", file.display()));
    }
    Ok(played)
}

/// Runs `history` with one seed after another, until a run fails or reaches `family`.
fn run_until_family_covered(
    campaign: &Campaign,
    worker: &mut Worker,
    name: &str,
    history: &History,
    family: FaultFamily,
) -> Result<RunResult, String> {
    for history in history.with_successive_seeds() {
        let played = campaign.run_history(
            worker,
            &format!("{name} with seed {}", history.seed),
            &history,
        )?;
        if !played.passed || coverage::covers_family(&played.text, family) {
            return Ok(played);
        }
    }
    let events = family.coverage_events().join(" or ");
    let text = format!("{name}: FAILED unreached: {SCHEDULES} seeds do not reach {events}\n");
    Ok(RunResult { passed: false, text })
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    fn expectation(file: String) -> Option<ExpectedResult> {
        read_history(&Path::new("histories").join(file)).ok()?.expectation
    }

    #[test]
    fn every_fault_family_has_a_saved_scenario() {
        for family in FaultFamily::value_variants() {
            let expected = Some(ExpectedResult::Reaches(*family));
            assert_eq!(expectation(format!("families/{family}.txt")), expected);
        }
    }

    #[test]
    fn every_mutant_has_a_saved_scenario() {
        let has_history = |name: &str| {
            let found = expectation(format!("mutants/{name}.txt"));
            matches!(found, Some(ExpectedResult::Detects { mutant, .. }) if mutant == name)
        };
        let simulated = mutants::ALL.iter().filter(|it| detection::is_simulated(it.0));
        let missing = Vec::from_iter(simulated.map(|it| it.1).filter(|it| !has_history(it)));
        assert!(missing.is_empty(), "run `simulation mutants NAME --keep DIR` for {missing:?}");
    }
}

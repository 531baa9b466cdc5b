//! Minimizes a failing scenario by removing every part that is not needed to reproduce the failure.

use std::path::Path;

use crate::campaign::{Campaign, RunResult, read_history, write_creating_dirs};
use crate::detection;
use crate::history::{ExpectedResult, History};
use crate::worker::Worker;

/// Minimizes the failing scenario in `file`. Saves it after every removal, so that an interrupted
/// run keeps its progress.
pub fn shrink(file: &Path, campaign: &Campaign) -> Result<(), String> {
    let mut worker = Worker::start(campaign.limits)?;
    let mut failure_of = |history: &History| -> Result<Option<String>, String> {
        let played = match &history.expectation {
            Some(ExpectedResult::Detects { mutant, .. }) => {
                detection::detect_mutant(&mut worker, history, mutant)?
            }
            _ => Some(campaign.run_history(&mut worker, "history", history)?),
        };
        // Strip the digits from the failure message before it is compared, because offsets and
        // times change as the scenario shrinks.
        Ok(played
            .as_ref()
            .and_then(RunResult::failure_message)
            .map(|it| it.replace(|c: char| c.is_ascii_digit(), "")))
    };
    let mut history = read_history(file)?;
    let failure = failure_of(&history)?
        .ok_or_else(|| format!("{} passes, so there is nothing to shrink", file.display()))?;
    let (mut runs, mut is_shorter) = (1, true);
    'passes: while std::mem::take(&mut is_shorter) {
        let mut index = 0;
        while let Some(less) = without_part(&history, index) {
            if campaign.is_over_budget() {
                println!("stopped early; see --budget, or run it again to continue");
                break 'passes;
            }
            runs += 1;
            if failure_of(&less)?.as_ref() == Some(&failure) {
                // Keep the smaller scenario. Do not advance `index`, which refers to the next part
                // after the removal.
                (history, is_shorter) = (less, true);
                write_creating_dirs(file, &history.to_string())?;
            } else {
                index += 1;
            }
        }
    }
    let lines = history.to_string().lines().count();
    println!("{}: {failure}, {lines} lines remain after {runs} runs", file.display());
    Ok(())
}

/// Returns a copy of the scenario without the part (such as a client or fault) at `index`, or
/// `None` if `index` is out of range. Large parts have the lowest indexes.
fn without_part(history: &History, index: usize) -> Option<History> {
    let mut left = history.clone();
    let mut index = index;
    /// Removes the element at `index` if it is in range. Otherwise subtracts the list's length from
    /// `index`.
    fn remove<T>(list: &mut Vec<T>, index: &mut usize) -> bool {
        if *index < list.len() {
            list.remove(*index);
            return true;
        }
        *index -= list.len();
        false
    }
    let mut removed = remove(&mut left.clients, &mut index) || remove(&mut left.faults, &mut index);
    for client in &mut left.clients {
        removed = removed || remove(&mut client.steps, &mut index);
    }
    for step in
        left.clients.iter_mut().flat_map(|client| &mut client.steps).filter(|it| it.times > 1)
    {
        if !removed && index == 0 {
            step.times /= 2;
            removed = true;
        } else if !removed {
            index -= 1;
        }
    }
    removed = removed || remove(&mut left.late_brokers, &mut index);
    removed = removed || remove(&mut left.settings, &mut index);
    for topic in &mut left.topics {
        removed = removed || remove(&mut topic.settings, &mut index);
    }
    removed.then_some(left)
}

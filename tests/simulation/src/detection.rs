//! Shows that the checkers detect each mutant, with generated or saved histories.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use mutants::Mutant;
use util::locks;

use crate::campaign::{Campaign, NO_PANIC, RunResult, write_creating_dirs};
use crate::cluster::Mode;
use crate::history::{ExpectedResult, FaultFamily, History, SCHEDULES, generate};
use crate::worker::{Job, Worker};

/// The metadata stores that exist in production, which excludes the simulation's in-memory store.
const REAL_MODES: [Mode; 2] = [Mode::Raft, Mode::Zookeeper];

#[derive(clap::Args)]
pub struct MutantSearch {
    /// Test only the mutant with this name.
    only: Option<String>,
    /// Fail if a mutant is not detected within this many seeds.
    #[arg(long, default_value_t = 4000)]
    within: u64,
    /// Write the scenario that detects each mutant to DIR/MUTANT.txt. A mutant whose file exists is
    /// skipped.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

enum MutantEffect {
    Unnoticed,
    /// A check failed, and passes without the mutant.
    Detected(RunResult),
    /// The run also fails without the mutant.
    Unrelated(RunResult),
}

pub fn is_simulated(mutant: Mutant) -> bool {
    !mutants::FOUND_WITH_ZOOKEEPER.contains(&mutant)
}

fn mutant_effect(
    worker: &mut Worker,
    name: &str,
    history: &History,
    mode: Mode,
    mutant: &str,
) -> Result<MutantEffect, String> {
    let mut run = |mutant: &str| {
        let (name, history, mutant) = (name.into(), history.to_string(), Some(mutant.into()));
        let (passed, text) = worker.run(&Job { name, history, mode, mutant, plant: None })?;
        Ok::<_, String>(RunResult { passed, text })
    };
    let mutated = run(mutant)?;
    if !mutated.is_violation() {
        return Ok(MutantEffect::Unnoticed);
    }
    let plain = run("")?;
    Ok(if plain.passed { MutantEffect::Detected(mutated) } else { MutantEffect::Unrelated(plain) })
}

/// Passes if `history` fails the check `kind` because of `mutant`, in either mode.
pub fn check_mutant_is_detected(
    worker: &mut Worker,
    name: &str,
    history: &History,
    mutant: &str,
    kind: &str,
) -> Result<RunResult, String> {
    let mut text = String::new();
    for history in history.with_successive_seeds() {
        for mode in modes_in_seed_order(history.seed) {
            let run = format!("{name} with seed {} in {mode:?} mode", history.seed);
            match mutant_effect(worker, &run, &history, mode, mutant)? {
                MutantEffect::Unnoticed => {}
                MutantEffect::Unrelated(failed) => return Ok(failed),
                MutantEffect::Detected(found) if found.failure_kind() == kind => {
                    let failure = found.failure_message().unwrap_or_default();
                    let text = format!("{run}: detected as {failure}\n");
                    return Ok(RunResult { passed: true, text });
                }
                MutantEffect::Detected(found) => {
                    text = format!("  another check fails: {}\n", found.failure_kind())
                }
            }
        }
    }
    let text = format!(
        "{name}: FAILED undetected: {SCHEDULES} seeds do not detect {mutant} as {kind}\n{text}"
    );
    Ok(RunResult { passed: false, text })
}

/// The failure that `mutant` causes in `history`, in the mode in which a search runs its seed.
pub fn detect_mutant(
    worker: &mut Worker,
    history: &History,
    mutant: &str,
) -> Result<Option<RunResult>, String> {
    Ok(
        match mutant_effect(
            worker,
            "history",
            history,
            modes_in_seed_order(history.seed)[0],
            mutant,
        )? {
            MutantEffect::Detected(found) => Some(found),
            MutantEffect::Unnoticed | MutantEffect::Unrelated(_) => None,
        },
    )
}

/// Both modes. Consecutive seeds start with different ones.
fn modes_in_seed_order(seed: u64) -> [Mode; 2] {
    let mut modes = REAL_MODES;
    modes.rotate_left((seed % 2) as usize);
    modes
}

impl MutantSearch {
    /// For each mutant, runs seeds until one detects it. Returns whether all were detected.
    pub fn run(&self, campaign: &Campaign) -> Result<bool, String> {
        let only = self.only.as_deref();
        if let Some(only) = only.filter(|only| mutants::ALL.iter().all(|it| it.1 != *only)) {
            let names: Vec<&str> = mutants::ALL.iter().map(|it| it.1).collect();
            return Err(format!("unknown mutant {only}; use one of {}", names.join(", ")));
        }
        let mut all_found = true;
        let wanted = |(mutant, name, _): &&(Mutant, &str, &str)| match (only, campaign.family) {
            (Some(only), _) => only == *name,
            (None, Some(family)) => family.mutants().contains(mutant),
            (None, None) => is_simulated(*mutant),
        };
        for (mutant, name, what) in mutants::ALL.iter().filter(wanted) {
            let file = self.keep.as_ref().map(|it| it.join(format!("{name}.txt")));
            if file.as_deref().is_some_and(Path::exists) {
                continue;
            }
            let family = campaign.family.or(FaultFamily::for_mutant(*mutant));
            let source = family.map(|it| format!(" of family {it}")).unwrap_or_default();
            match self.find_detecting_seed(campaign, name, family)? {
                Some((seed, found)) => {
                    println!(
                        "{seed:>5} seeds{source}: {name}: {what}\n             {}",
                        found.summary_line()
                    );
                    let (mutant, kind) = ((*name).to_owned(), found.failure_kind().to_owned());
                    let expectation = Some(ExpectedResult::Detects { mutant, kind });
                    let history = History { expectation, ..generate(seed, family) };
                    file.map_or(Ok(()), |file| write_creating_dirs(&file, &history.to_string()))?;
                }
                None if campaign.is_over_budget() => return Ok(false),
                None => {
                    all_found = false;
                    println!("NOT DETECTED by {} seeds{source}: {name}: {what}", self.within);
                }
            }
        }
        Ok(all_found)
    }

    /// Returns the first seed that detects `mutant`, and its failure.
    fn find_detecting_seed(
        &self,
        campaign: &Campaign,
        mutant: &str,
        family: Option<FaultFamily>,
    ) -> Result<Option<(u64, RunResult)>, String> {
        let (found, unrelated) = (Mutex::new(Vec::new()), AtomicUsize::new(0));
        campaign.run_in_parallel(1..self.within.saturating_add(1), |worker, seed| {
            if campaign.skips_seed(seed) {
                return Ok(true);
            }
            let (name, history) = (format!("seed {seed}"), generate(seed, family));
            match mutant_effect(
                worker,
                &name,
                &history,
                modes_in_seed_order(history.seed)[0],
                mutant,
            )? {
                MutantEffect::Unnoticed => Ok(true),
                MutantEffect::Unrelated(_) => {
                    let count = unrelated.fetch_add(1, Relaxed) + 1;
                    let error =
                        format!("{count} seeds fail without a mutant; run `simulation seeds`");
                    if count < campaign.max_failures { Ok(true) } else { Err(error) }
                }
                MutantEffect::Detected(result) => {
                    locks::strict::lock(&found).push((seed, result));
                    Ok(false)
                }
            }
        })?;
        Ok(found.into_inner().expect(NO_PANIC).into_iter().min_by_key(|(seed, _)| *seed))
    }
}

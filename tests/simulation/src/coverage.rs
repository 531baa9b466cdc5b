//! Counts which faults, fault families (groups of generated scenarios) and recovery code paths the
//! simulation runs have covered.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};

use clap::ValueEnum;
use mutants::RecoveryPath;

use crate::history::FaultFamily;

/// The prefix of the output line that lists the faults and recovery paths that a run covered.
const LINE: &str = "  reached:";

/// The names of the faults and operations that must occur under `--require-coverage`.
const FAULTS: &str = "any-byte backup bad-sector broken-disk clock corrupt corrupt-log cut damage \
    delay-connections delays distance drop read-error refuse roll-back \
    disk-size downgrade elect-unclean exchange exposed failed-directory freeze full-disk isolate kill \
    losses missing-directory power-cut power-cut-during recover relocate replace slow-disk \
    stall-recovery swap-addresses terminate unreadable upgrade wrong-chroot \
    bucket-outage corrupt-uploads late-writes lost-responses slow-bucket take-bucket";

/// The faults and recovery code paths that one simulation run has exercised.
#[derive(Default)]
pub struct RunCoverage(BTreeSet<String>);

impl RunCoverage {
    pub fn add(&mut self, name: &str) {
        self.0.insert(name.to_owned());
    }

    /// Records that the run covered fault `name`, and its overlap with the active faults `others`.
    pub fn add_fault(&mut self, name: &str, others: impl Iterator<Item = String>) {
        self.add(name);
        self.0.extend(others.filter(|other| other != name).map(|other| pair_name(name, &other)));
    }

    /// Adds the recovery code paths that the simulated servers have executed.
    pub fn with_recovery_paths(mut self) -> Self {
        let taken = RecoveryPath::ALL.iter().filter(|(path, _)| path.was_reached());
        self.0.extend(taken.map(|(_, name)| (*name).to_owned()));
        self
    }
}

impl Display for RunCoverage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(LINE)?;
        self.0.iter().try_for_each(|name| write!(f, " {name}"))
    }
}

fn pair_name(one: &str, other: &str) -> String {
    format!("{}+{}", one.min(other), one.max(other))
}

/// Returns a simulation run's output without the line that lists its coverage.
pub fn without_coverage_line(output: &str) -> String {
    output.split_inclusive('\n').filter(|line| !line.starts_with(LINE)).collect()
}

fn covered_events(output: &str) -> impl Iterator<Item = &str> {
    output.lines().find_map(|line| line.strip_prefix(LINE)).unwrap_or_default().split_whitespace()
}

/// Whether a run's output lists the event `name`.
pub fn covers(output: &str, name: &str) -> bool {
    covered_events(output).any(|it| it == name)
}

/// Whether a run's output lists one of the family's events.
pub fn covers_family(output: &str, family: FaultFamily) -> bool {
    covered_events(output).any(|name| family.coverage_events().contains(&name))
}

/// The number of runs that covered each fault family, fault or recovery path.
#[derive(Default)]
pub struct CoverageCounts(BTreeMap<String, u64>);

impl CoverageCounts {
    /// Adds the coverage line in one run's output to the counts.
    pub fn add_run_output(&mut self, output: &str) {
        let families =
            FaultFamily::value_variants().iter().filter(|it| covers_family(output, **it));
        for name in
            covered_events(output).map(str::to_owned).chain(families.map(FaultFamily::to_string))
        {
            *self.0.entry(name).or_default() += 1;
        }
    }

    /// Prints how many runs covered each fault family. With `is_required`, also prints the counts
    /// of faults and recovery paths, and returns false if any count is 0.
    pub fn print_and_check(&self, is_required: bool) -> bool {
        let families =
            self.print_counts_and_find_missing("Families", FaultFamily::value_variants().iter());
        if !is_required {
            return true;
        }
        let faults = self.print_counts_and_find_missing("Faults", FAULTS.split(' '));
        let paths = self.print_counts_and_find_missing(
            "Recovery paths",
            RecoveryPath::ALL.iter().map(|it| it.1),
        );
        let missing = [families, faults, paths].concat();
        if !missing.is_empty() {
            println!("NEVER REACHED: {}", missing.join(", "));
        }
        missing.is_empty()
    }

    /// Prints the count of each of `names`, and returns those that no run covered.
    fn print_counts_and_find_missing(
        &self,
        title: &str,
        names: impl Iterator<Item: ToString>,
    ) -> Vec<String> {
        let names: Vec<String> = names.map(|it| it.to_string()).collect();
        let counts: Vec<String> =
            names.iter().map(|it| format!("{it} {}", self.count(it))).collect();
        println!("  {title} reached: {}", counts.join(", "));
        names.into_iter().filter(|it| self.count(it) == 0).collect()
    }

    fn count(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_family_counts_once_per_run_that_covers_it() {
        let mut coverage = CoverageCounts::default();
        for (new, active) in [
            ("kill", ["power-cut", "power-cut-during"]),
            ("power-cut", ["kill", "kill"]),
            ("power-cut", ["cut", "freeze"]),
        ] {
            let mut reached = RunCoverage::default();
            reached.add_fault(new, active.map(str::to_owned).into_iter());
            coverage.add_run_output(&format!("seed 1: passed\n{reached}\n"));
        }
        assert_eq!(["overlap", "roll"].map(|it| coverage.count(it)), [2, 0]);
        assert!(coverage.print_and_check(false) && !coverage.print_and_check(true));
    }
}

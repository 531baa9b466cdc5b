//! Runs many simulation scenarios (called histories) in parallel.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use util::locks;

use crate::cluster::Mode;
use crate::coverage::CoverageCounts;
use crate::history::{FaultFamily, History, generate};
use crate::supervisor::Limits;
use crate::worker::{Job, Worker};
use crate::{history, phases, supervisor};

pub const NO_PANIC: &str = "nothing panics while it holds the lock";

#[derive(clap::Args)]
pub struct Campaign {
    /// Initial coordination mode of the cluster.
    #[arg(long, global = true, default_value = "memory")]
    mode: Mode,
    /// Number of scenarios to run in parallel.
    #[arg(long, global = true, default_value_t = 2)]
    jobs: usize,
    /// Run only the seeds whose generated scenario contains this text, such as the name of a fault.
    #[arg(long, global = true, value_name = "TEXT")]
    matching: Option<String>,
    /// Generate every scenario from this family (a group of related faults).
    #[arg(long, global = true)]
    pub family: Option<FaultFamily>,
    /// Total time limit, after which no new scenario starts. Unfinished seeds and mutants count as
    /// failures.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 3 * 3600)]
    budget: u64,
    /// Stop after this many seeds have failed.
    #[arg(long, global = true, value_name = "COUNT", default_value_t = 20)]
    pub max_failures: usize,
    #[command(flatten)]
    pub limits: Limits,
    #[arg(skip = Instant::now())]
    started: Instant,
}

#[derive(clap::Args)]
pub struct SeedRangeArgs {
    /// First random seed of the range to run.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Number of consecutive seeds to run.
    #[arg(long, default_value_t = 1000)]
    count: u64,
    /// Run each seed twice and verify that both runs send the same bytes.
    #[arg(long)]
    twice: bool,
    /// Count how often each fault and recovery code path occurs, and fail if one never does.
    #[arg(long)]
    require_coverage: bool,
    /// Resume from the seed stored in this file, and store the first seed that has not passed in it.
    #[arg(long)]
    resume: Option<PathBuf>,
    /// Directory in which failing scenarios are saved.
    #[arg(long, default_value = "/tmp/janus-histories")]
    keep: PathBuf,
}

/// The result of one simulation run.
pub struct RunResult {
    pub passed: bool,
    pub text: String,
}

impl RunResult {
    /// The failure, as `KIND: MESSAGE`.
    pub fn failure_message(&self) -> Option<&str> {
        self.text.lines().find_map(|line| Some(line.split_once(": FAILED ")?.1))
    }

    /// Whether a check failed. A crash or an exceeded resource limit does not count.
    pub fn is_violation(&self) -> bool {
        !self.passed && !supervisor::STOP_KINDS.contains(&self.failure_kind())
    }

    pub fn failure_kind(&self) -> &str {
        self.failure_message().and_then(|it| it.split(':').next()).unwrap_or("crash")
    }

    pub fn summary_line(&self) -> String {
        let failure = self.text.lines().find(|line| line.contains(": FAILED "));
        failure.or(self.text.lines().next()).unwrap_or_default().to_owned()
    }

    /// Turns the result into a failure if the second run of the same seed differs.
    fn fail_if_trace_differs(self, second: &Self, seed: u64) -> Self {
        let (ours, theirs) = (self.trace_hash(), second.trace_hash());
        if ours == theirs {
            return self;
        }
        let text = format!(
            "seed {seed}: FAILED nondeterministic: first run {ours}, second run {theirs}\n"
        );
        Self { passed: false, text }
    }

    /// The hash of the run's network traffic, parsed from the output of
    /// [`crate::story::format_outcome`].
    fn trace_hash(&self) -> &str {
        self.text.split(", ").find(|part| part.starts_with("trace ")).unwrap_or("no trace")
    }
}

impl Campaign {
    pub fn is_over_budget(&self) -> bool {
        self.started.elapsed() >= Duration::from_secs(self.budget)
    }

    pub fn skips_seed(&self, seed: u64) -> bool {
        let history = || generate(seed, self.family).to_string();
        self.matching.as_ref().is_some_and(|text| !history().contains(text))
    }

    pub fn run_history(
        &self,
        worker: &mut Worker,
        name: &str,
        history: &History,
    ) -> Result<RunResult, String> {
        let (name, history) = (name.into(), history.to_string());
        let (passed, text) =
            worker.run(&Job { name, history, mode: self.mode, mutant: None, plant: None })?;
        Ok(RunResult { passed, text })
    }

    /// Tests the analysis that splits a failover into phases: injects a delay into one phase at a
    /// time, in raft and ZooKeeper mode. Returns whether every delay was attributed to the right
    /// phase.
    pub fn check_phase_attribution(&self) -> Result<bool, String> {
        let (mut worker, mut passed) = (Worker::start(self.limits)?, true);
        for (mode, phase) in [Mode::Raft, Mode::Zookeeper]
            .into_iter()
            .flat_map(|mode| phases::PLANTED.map(|it| (mode, it)))
        {
            let name = format!("{mode:?}, {} ms in {phase:?}", phases::DELAY_MS);
            let [plain, delayed] = [0, phases::DELAY_MS].map(|delay_ms| {
                let plant = Some(phases::DelayedFailover { phase, delay_ms });
                let (_, output) = worker.run(&Job {
                    name: name.clone(),
                    history: phases::HISTORY.into(),
                    mode,
                    mutant: None,
                    plant,
                })?;
                serde_json::from_str(&output).map_err(|_| format!("{name}: {output}"))
            });
            let delayed = delayed?;
            let (is_expected, growth) = phases::compare_phase_durations(phase, &plain?, &delayed);
            println!("{name}: {growth}");
            if !is_expected {
                delayed.steps.iter().for_each(|step| println!("  FAILED: {step:?}"));
                passed = false;
            }
        }
        Ok(passed)
    }

    pub fn run_seed(&self, worker: &mut Worker, seed: u64) -> Result<RunResult, String> {
        let mut played =
            self.run_history(worker, &format!("seed {seed}"), &generate(seed, self.family))?;
        if !played.passed {
            let family = self.family.map(|it| format!(" --family {it}")).unwrap_or_default();
            played.text += &self.reproduction_command(&format!("run {seed}{family}"));
        }
        Ok(played)
    }

    pub fn reproduction_command(&self, command: &str) -> String {
        format!("  reproduce: simulation {command} --mode {}\n", self.mode_name())
    }

    fn mode_name(&self) -> String {
        self.mode.to_possible_value().expect("every mode has a name").get_name().to_owned()
    }

    /// Calls `work` for each number, with one worker per job, until it returns false or an error.
    /// Returns false if the time budget ended first.
    pub fn run_in_parallel(
        &self,
        numbers: Range<u64>,
        work: impl Fn(&mut Worker, u64) -> Result<bool, String> + Sync,
    ) -> Result<bool, String> {
        let (next, is_in_time) = (AtomicU64::new(numbers.start), AtomicBool::new(true));
        let job = || {
            let mut worker = Worker::start(self.limits)?;
            loop {
                let number = next.fetch_add(1, Relaxed);
                if !numbers.contains(&number) {
                    return Ok(());
                }
                if self.is_over_budget() {
                    is_in_time.store(false, Relaxed);
                    return Ok(());
                }
                let result = work(&mut worker, number);
                if result != Ok(true) {
                    next.store(numbers.end, Relaxed);
                    return result.map(drop);
                }
            }
        };
        std::thread::scope(|scope| {
            let jobs: Vec<_> = (0..self.jobs.max(1)).map(|_| scope.spawn(job)).collect();
            jobs.into_iter().try_for_each(|it| it.join().expect("a job does not panic"))
        })?;
        let is_in_time = is_in_time.into_inner();
        if !is_in_time {
            println!("STOPPED after {} s; see --budget", self.budget);
        }
        Ok(is_in_time)
    }

    /// Runs the scenarios generated from a range of seeds, and saves those that fail. Returns
    /// whether all of them ran and passed.
    pub fn run_seeds(&self, options: &SeedRangeArgs) -> Result<bool, String> {
        let progress = SeedProgress::load(options.resume.as_deref(), options.from);
        let (from, progress) = (progress.next, Mutex::new(progress));
        let seeds = from..from.saturating_add(options.count);
        let (done, failed) = (AtomicU64::new(0), Mutex::new(Vec::new()));
        let coverage = Mutex::new(CoverageCounts::default());
        let is_in_time = self.run_in_parallel(seeds.clone(), |worker, seed| {
            if self.skips_seed(seed) {
                return locks::strict::lock(&progress).complete(seed).map(|()| true);
            }
            let mut played = self.run_seed(worker, seed)?;
            if options.twice && played.passed {
                played = played.fail_if_trace_differs(&self.run_seed(worker, seed)?, seed);
            }
            done.fetch_add(1, Relaxed);
            locks::strict::lock(&coverage).add_run_output(&played.text);
            let mut failed = locks::strict::lock(&failed);
            if played.passed {
                locks::strict::lock(&progress).complete(seed)?;
            } else {
                print!("{}", played.text);
                let file = options.keep.join(format!("{}-{seed}.txt", played.failure_kind()));
                let comment = vec![played.summary_line()];
                write_creating_dirs(
                    &file,
                    &History { comment, ..generate(seed, self.family) }.to_string(),
                )?;
                println!("  saved: {}", file.display());
                failed.push((played.failure_kind().to_owned(), seed));
            }
            Ok(played.passed || failed.len() < self.max_failures)
        })?;
        let (done, mut failed) = (done.into_inner(), failed.into_inner().expect(NO_PANIC));
        if done == 0 {
            return Err("no seed was run; check --count, --matching and --budget".into());
        }
        if failed.len() >= self.max_failures.max(1) {
            println!("STOPPED after {} failures; see --max-failures", failed.len());
        }
        println!(
            "{} mode, seeds {from} to {}: {} of {done} failed, {:.0} per minute",
            self.mode_name(),
            seeds.end - 1,
            failed.len(),
            done as f64 * 60.0 / self.started.elapsed().as_secs_f64()
        );
        failed.sort();
        for same in failed.chunk_by(|(one, _), (other, _)| one == other) {
            let seeds: Vec<String> =
                same.iter().take(10).map(|(_, seed)| seed.to_string()).collect();
            println!("  {}: {} ({})", same[0].0, same.len(), seeds.join(", "));
        }
        let is_covered =
            coverage.into_inner().expect(NO_PANIC).print_and_check(options.require_coverage);
        Ok(is_in_time && failed.is_empty() && is_covered)
    }
}

/// Where a later campaign resumes: at the first seed that has failed, or was interrupted.
struct SeedProgress<'a> {
    file: Option<&'a Path>,
    next: u64,
    /// The completed seeds above `next`.
    ahead: BTreeSet<u64>,
}

impl<'a> SeedProgress<'a> {
    fn load(file: Option<&'a Path>, first: u64) -> Self {
        let text = file.and_then(|it| std::fs::read_to_string(it).ok());
        let next = text.and_then(|it| it.trim().parse().ok()).unwrap_or(first);
        Self { file, next, ahead: BTreeSet::new() }
    }

    fn complete(&mut self, seed: u64) -> Result<(), String> {
        let Some(file) = self.file else { return Ok(()) };
        self.ahead.insert(seed);
        while self.ahead.remove(&self.next) {
            self.next += 1;
        }
        write_creating_dirs(file, &format!("{}\n", self.next))
    }
}

pub fn read_history(file: &Path) -> Result<History, String> {
    let text =
        std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
    history::parse(&text).map_err(|error| format!("{}: {error}", file.display()))
}

/// Writes a file, and creates its directory if necessary.
pub fn write_creating_dirs(file: &Path, text: &str) -> Result<(), String> {
    let created = file.parent().map_or(Ok(()), std::fs::create_dir_all);
    let written = created.and_then(|()| std::fs::write(file, text));
    written.map_err(|error| format!("{}: {error}", file.display()))
}

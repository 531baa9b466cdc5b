//! A worker process, which runs one scenario after another, each in a fork of itself.
//!
//! Every scenario needs its own process. Loading libraries and computing tables would take a third
//! of the time of a short scenario, so a worker does that once, before it forks.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Instant;

use serde::{Deserialize, Serialize};

use crate::cluster::Mode;
use crate::phases::DelayedFailover;
use crate::supervisor::{self, Limits};
use crate::system_calls::try_with_kernel;
use crate::{history, logs, play, scratch, story, system_calls};

/// A request to a worker process to run one simulation scenario.
#[derive(Serialize, Deserialize)]
pub struct Job {
    /// The seed or file name that labels this run in the output.
    pub name: String,
    /// The scenario to run, in the format of `history/text`.
    pub history: String,
    pub mode: Mode,
    /// The mutant to enable. If `None`, the worker's `JANUS_MISTAKE` environment variable selects
    /// it.
    pub mutant: Option<String>,
    /// If set, the worker runs this leader failover with an injected delay instead of the scenario,
    /// and prints the phases' durations as JSON.
    pub plant: Option<DelayedFailover>,
}

/// The parent process's handle to a worker process.
pub struct Worker {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Worker {
    pub fn start(limits: Limits) -> Result<Self, String> {
        let mut process = Command::new("/proc/self/exe")
            .arg0("simulation")
            .arg("work")
            .arg(format!("--time-limit={}", limits.time_limit))
            .arg(format!("--cpu-limit={}", limits.cpu_limit))
            .arg(format!("--memory-limit={}", limits.memory_limit))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Use a separate process group, so that Ctrl-C does not kill the worker before it
            // cleans up.
            .process_group(0)
            .spawn()
            .map_err(|error| format!("cannot start a worker: {error}"))?;
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        Ok(Self { process, output })
    }

    /// Runs `job` in the worker process. Returns whether the simulation passed, and its output.
    pub fn run(&mut self, job: &Job) -> Result<(bool, String), String> {
        self.exchange(job).map_err(|error| format!("{}: the worker exited: {error}", job.name))
    }

    fn exchange(&mut self, job: &Job) -> io::Result<(bool, String)> {
        let requests = self.process.stdin.as_mut().expect("it is piped");
        writeln!(requests, "{}", serde_json::to_string(job)?)?;
        let mut response = String::new();
        self.output.read_line(&mut response)?;
        Ok(serde_json::from_str(&response)?)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Close the worker's stdin, which makes it exit.
        drop(self.process.stdin.take());
        self.process.wait().ok();
    }
}

pub fn worker_main(limits: Limits) -> io::Result<()> {
    scratch::remove_abandoned();
    for request in io::stdin().lines() {
        let job: Job = serde_json::from_str(&request?)?;
        // SAFETY: a worker has one thread.
        let result =
            unsafe { supervisor::run_in_fork(&job.name, limits, || run_in_process(&job)) }?;
        writeln!(io::stdout(), "{}", serde_json::to_string(&result)?)?;
    }
    Ok(())
}

/// Runs the job's scenario in this process, and returns whether it passed. Call it only once.
fn run_in_process(Job { name, history, mode, mutant, plant }: &Job) -> bool {
    if let Some(mutant) = mutant {
        // SAFETY: no other thread has started yet.
        unsafe { std::env::set_var("JANUS_MISTAKE", mutant) };
    }
    mutants::enable_from_environment();
    mutants::enable_invariant_checks();
    mutants::stall_log_recovery_while(|| {
        try_with_kernel(|it| it.nodes[it.current].is_recovery_stalled) == Some(true)
    });
    logs::init();
    logs::fail_on_panic(name.clone());
    if history.contains("corrupt-log") {
        logs::expect_raft_assertions();
    }
    let (history, mode) = (history::parse(history).expect("a printed history parses"), *mode);
    if let Some(plant) = *plant {
        let explain = move || {
            system_calls::reset_random_seed();
            plant.run(&history, mode)
        };
        return std::thread::spawn(explain)
            .join()
            .map(|path| print!("{}", serde_json::json!(path)))
            .is_ok();
    }
    let started = Instant::now();
    // Run the scenario on a new thread, so that std's per-thread random state is also derived from
    // the seed.
    let played = std::thread::spawn(move || {
        system_calls::reset_random_seed();
        let outcome = play::run_scenario(&history, mode);
        let threads = std::fs::read_dir("/proc/self/task").map_or(0, Iterator::count);
        (outcome, threads)
    });
    match played.join() {
        Ok((outcome, 2)) => {
            print!("{}", story::format_outcome(name, &outcome, started.elapsed()));
            return outcome.violation.is_none();
        }
        Ok((_, threads)) => {
            println!("{name}: FAILED nondeterministic: {threads} threads instead of 2")
        }
        Err(_) => println!("{name}: FAILED panic: a server or the simulation panicked"),
    }
    false
}

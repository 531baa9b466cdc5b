//! Tests that a simulation run always terminates, reports the failing scenario, and cleans up.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use tempfile::TempDir;

struct Fixture {
    files: TempDir,
    scratch: TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self { files: TempDir::new().unwrap(), scratch: TempDir::new_in("/dev/shm").unwrap() }
    }

    fn write_scenario(&self, name: &str, lines: &str) -> PathBuf {
        let file = self.files.path().join(name);
        std::fs::write(&file, format!("seed 1\ncontrollers 1\n{lines}\n")).unwrap();
        file
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_simulation"));
        command.args(words.split(' ')).current_dir(self.files.path());
        command.env("JANUS_SIMULATION_DIR", self.scratch.path()).env_remove("JANUS_LOG");
        command
    }

    fn run_and_assert_output(&self, words: &str, code: i32, expected: &[&str]) {
        let output = self.command(words).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(expected.iter().all(|it| text.contains(it)), "{text}");
        assert_eq!(entries(self.scratch.path()), [] as [PathBuf; 0]);
    }
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(directory).unwrap().map(|it| it.unwrap().path()).collect()
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(100);
    while !condition() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_deadlock_fails_at_the_time_limit() {
    let run = Fixture::new();
    run.write_scenario("stuck", "client once\n  plant deadlock");
    run.run_and_assert_output(
        "play stuck --time-limit 3",
        1,
        &["stuck: FAILED timeout: stopped after 3 s"],
    );
}

#[test]
fn each_runner_fault_is_reported_and_the_next_scenario_runs() {
    let run = Fixture::new();
    for defect in ["memory-leak", "endless-output", "abort"] {
        run.write_scenario(defect, &format!("client once\n  plant {defect}"));
    }
    run.write_scenario("idle", "");
    let expected = [
        "memory-leak: FAILED memory:",
        "endless-output: FAILED output:",
        "abort: FAILED crash:",
        "idle: passed",
    ];
    run.run_and_assert_output(
        "play memory-leak endless-output abort idle --jobs 1 --memory-limit 500",
        1,
        &expected,
    );
}

#[test]
fn a_killed_campaign_leaves_no_process_and_no_file() {
    let run = Fixture::new();
    run.write_scenario("stuck", "client once\n  plant deadlock");
    let mut campaign = run.command("play stuck --time-limit 1000").spawn().unwrap();
    let is_running = || {
        let processes = entries(Path::new("/proc")).into_iter();
        processes.flat_map(|it| it.join("cwd").read_link()).any(|it| it.starts_with(&run.scratch))
    };
    wait_until("the history starts", is_running);
    campaign.kill().unwrap();
    campaign.wait().unwrap();
    wait_until("it is cleaned up", || !is_running() && entries(run.scratch.path()).is_empty());
}

#[test]
fn an_empty_or_inconclusive_run_does_not_pass() {
    let run = Fixture::new();
    run.run_and_assert_output("seeds --count 0", 2, &["no seed was run"]);
    run.run_and_assert_output("seeds --count 3 --matching no-such-fault", 2, &["no seed was run"]);
    run.run_and_assert_output("play", 2, &["required"]);
    run.run_and_assert_output("mutants --budget 0", 1, &["see --budget"]);
    run.run_and_assert_output(
        "seeds --time-limit 0 --max-failures 2 --jobs 1 --keep .",
        1,
        &["2 of 2 failed"],
    );
    run.write_scenario("fixed", "fails with loss until it is fixed");
    run.run_and_assert_output("play fixed", 1, &["fixed: FAILED obsolete"]);
    run.run_and_assert_output("play fixed --time-limit 0", 1, &["fixed: FAILED timeout"]);
    run.write_scenario("calm", "reaches unclean");
    run.run_and_assert_output("play calm", 1, &["calm: FAILED unreached"]);
    run.write_scenario("slow", "detects forget-producers as timeout");
    run.run_and_assert_output("play slow --time-limit 0", 1, &["slow: FAILED undetected"]);
}

#[test]
fn a_resumed_campaign_starts_at_the_first_seed_that_has_not_passed() {
    let run = Fixture::new();
    let seeds = "seeds --from 7 --count 1 --keep . --resume progress";
    run.run_and_assert_output(&format!("{seeds} --time-limit 0"), 1, &["seeds 7 to 7: 1 of 1"]);
    run.run_and_assert_output(seeds, 0, &["seeds 7 to 7: 0 of 1"]);
    run.run_and_assert_output(&format!("{seeds} --time-limit 0"), 1, &["seeds 8 to 8"]);
}

#[test]
fn shrinking_stops_at_its_budget_and_can_continue() {
    let run = Fixture::new();
    let file = run.write_scenario("crash", "client once\n  wait until 1\n  plant abort");
    run.run_and_assert_output("shrink crash --budget 0", 0, &["see --budget"]);
    assert!(std::fs::read_to_string(&file).unwrap().contains("wait"));
    run.run_and_assert_output("shrink crash", 0, &["lines remain"]);
    assert!(std::fs::read_to_string(&file).unwrap().ends_with("client once\n  plant abort\n"));
}

#[test]
fn a_delay_in_one_step_of_a_failover_shows_in_that_phase_alone() {
    Fixture::new().run_and_assert_output(
        "phases",
        0,
        &["Raft, 500 ms in Detect", "Zookeeper, 500 ms in Client"],
    );
}

//! A panic in a server's log fails a lab run, and a test of the Rust or the Python harness.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::panic::catch_unwind;

use tempfile::TempDir;
use tests::{binaries, janus_of_release, python, with_cluster_of_release};

const REPORT: &str = "thread 'planted' (7) panicked at broker/src/main.rs:1:1:";

/// A binary directory whose `janus-broker` prints a Rust panic message, and then runs the real broker.
fn programs_with_a_panic() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for name in ["janus", "janus-controller"] {
        symlink(binaries().join(name), folder.path().join(name)).unwrap();
    }
    let (real, wrapper) = (binaries().join("janus-broker"), folder.path().join("janus-broker"));
    let script = format!("#!/bin/sh\necho \"{REPORT}\" >&2\nexec {} \"$@\"\n", real.display());
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(wrapper, fs::Permissions::from_mode(0o755)).unwrap();
    folder
}

#[test]
fn a_panic_fails_an_experiment() {
    let programs = programs_with_a_panic();
    let file = programs.path().join("pause.toml");
    let load = "about = 'x'\nrepeats = 1\nload.partitions = 1\nload.rate = 20\nload.members = 0\n";
    fs::write(&file, format!("{load}[[fault]]\nat_s = 0\npause = 'leader 0'\nfor_s = 1\n"))
        .unwrap();
    let lab =
        janus_of_release(programs.path(), "lab run --out").argument(programs.path().join("out"));
    let error = lab.argument(file).run().expect_failure(1);
    assert!(error.contains(&format!("broker 1 has panicked: {REPORT}")), "{error}");
}

#[test]
fn a_panic_fails_a_test_and_a_scenario() {
    let programs = programs_with_a_panic();
    let small = ["--brokers 1 --controllers 1"];
    let test = || with_cluster_of_release(programs.path(), &small, |it| it.allow_logged_error(""));
    let failure = catch_unwind(test).unwrap_err();
    assert!(failure.downcast_ref::<String>().unwrap().contains(REPORT));

    let scenario = python("scenarios/run.py", "security leftovers.private_directories raft");
    let scenario = scenario.env("JANUS_BIN_DIR", programs.path().to_str().unwrap());
    let error = scenario.run().expect_failure(1);
    assert!(error.contains(&format!("broker-1.log: {REPORT}")), "{error}");
}

//! The Testcontainers modules for Kafka start the image through Podman's socket and exchange a
//! record.
//!
//! `tests/setup/testcontainers` installs the modules and builds the programs in `modules`.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use tests::{Program, eventually, print_uncaptured};

use crate::project::podman;

const RAFT_INSTEAD: &str = "no ZooKeeper server, so the cluster uses raft mode";

fn installed_path(path: &str) -> PathBuf {
    let default = || Path::new(env!("HOME")).join(".cache/janus/testcontainers");
    let home = std::env::var_os("TESTCONTAINERS_HOME").map_or_else(default, PathBuf::from);
    assert!(home.is_dir(), "{} is missing; run `make run NAME=containers`", home.display());
    home.join(path)
}

/// Runs a program of `modules`, and returns its output, which includes the container's log.
fn run_module(name: &str, program: Program) -> String {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("podman.sock");
    let host = format!("unix://{}", socket.display());
    let _service = podman("system service --time 0").argument(&host).start();
    eventually("Podman's socket", || UnixStream::connect(&socket).ok());
    let output = program
        .argument(name)
        .env("DOCKER_HOST", &host)
        .env("TESTCONTAINERS_HOST_OVERRIDE", "localhost")
        // Set the connection mode explicitly. If these tests run in a container, Python's
        // Testcontainers would otherwise assume Docker-in-Docker.
        .env("TESTCONTAINERS_CONNECTION_MODE", "docker_host")
        // Disable the Testcontainers features that would pull an image.
        .env("TESTCONTAINERS_RYUK_DISABLED", "true")
        .env("TESTCONTAINERS_CHECKS_DISABLE", "true")
        .run_successfully();
    assert!(output.contains(&format!("received {name}\n")), "{output}");
    for problem in ["Permission denied", "not found", "No such file", "error:", "ERROR"] {
        assert!(!output.contains(problem), "{problem} in the container's log:\n{output}");
    }
    let ready = output.lines().find(|line| line.starts_with("ready in ")).unwrap();
    print_uncaptured(format!("  {name}: {ready}"));
    output
}

fn run_java_module(module: &str) -> String {
    let classes =
        std::env::join_paths([installed_path("classes"), installed_path("libs/*")]).unwrap();
    let java = Program::new("java").split_args("-XX:TieredStopAtLevel=1 -cp").argument(classes);
    run_module(&format!("java-{module}"), java.split_args("Exchange").split_args(module))
}

fn run_python_module(module: &str) -> String {
    let python = Program::new(installed_path("python/bin/python"));
    let program =
        python.split_args("-B platforms/containers/modules/exchange.py").split_args(module);
    run_module(&format!("python-{module}"), program)
}

#[test]
fn java_kafka_container() {
    run_java_module("apache");
}

#[test]
fn java_confluent_kafka_container() {
    run_java_module("confluent");
}

#[test]
fn java_deprecated_container_gets_raft_instead_of_zookeeper() {
    let log = run_java_module("deprecated");
    assert!(log.contains(RAFT_INSTEAD), "{log}");
}

#[test]
fn go_module() {
    run_module("go", Program::new(installed_path("exchange")));
}

#[test]
fn python_with_kraft() {
    podman("tag janus janus:7.0.0").run_successfully();
    let log = run_python_module("kraft");
    assert!(!log.contains(RAFT_INSTEAD), "{log}");
}

#[test]
fn python_default_gets_raft_instead_of_zookeeper() {
    let log = run_python_module("default");
    assert!(log.contains(RAFT_INSTEAD), "{log}");
}

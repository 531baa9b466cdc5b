//! The Testcontainers modules for Kafka start the image through Podman's socket and exchange a
//! record.
//!
//! `tests/setup/testcontainers` installs the modules and builds the programs in `modules`.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use tests::{Program, eventually, report};

use crate::project::podman;

const RAFT_INSTEAD: &str = "no ZooKeeper server, so the cluster uses raft mode";

fn installed(path: &str) -> PathBuf {
    let default = || Path::new(env!("HOME")).join(".cache/janus/testcontainers");
    let home = std::env::var_os("TESTCONTAINERS_HOME").map_or_else(default, PathBuf::from);
    assert!(home.is_dir(), "{} is missing; run `make containers`", home.display());
    home.join(path)
}

/// Runs a program of `modules`, and returns its output, which includes the container's log.
fn exchange(name: &str, program: Program) -> String {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("podman.sock");
    let host = format!("unix://{}", socket.display());
    let _service = podman("system service --time 0").argument(&host).start();
    eventually("Podman's socket", || UnixStream::connect(&socket).ok());
    let output = program
        .argument(name)
        .variable("DOCKER_HOST", &host)
        .variable("TESTCONTAINERS_HOST_OVERRIDE", "localhost")
        // Set the connection mode explicitly. If these tests run in a container, Python's
        // Testcontainers would otherwise assume Docker-in-Docker.
        .variable("TESTCONTAINERS_CONNECTION_MODE", "docker_host")
        // Disable the Testcontainers features that would pull an image.
        .variable("TESTCONTAINERS_RYUK_DISABLED", "true")
        .variable("TESTCONTAINERS_CHECKS_DISABLE", "true")
        .success();
    assert!(output.contains(&format!("received {name}\n")), "{output}");
    for problem in ["Permission denied", "not found", "No such file", "error:", "ERROR"] {
        assert!(!output.contains(problem), "{problem} in the container's log:\n{output}");
    }
    let ready = output.lines().find(|line| line.starts_with("ready in ")).unwrap();
    report(format!("  {name}: {ready}"));
    output
}

fn java(module: &str) -> String {
    let classes = std::env::join_paths([installed("classes"), installed("libs/*")]).unwrap();
    let java = Program::new("java").words("-XX:TieredStopAtLevel=1 -cp").argument(classes);
    exchange(&format!("java-{module}"), java.words("Exchange").words(module))
}

fn python(module: &str) -> String {
    let python = Program::new(installed("python/bin/python"));
    let program = python.words("-B platforms/containers/modules/exchange.py").words(module);
    exchange(&format!("python-{module}"), program)
}

#[test]
fn java_kafka_container() {
    java("apache");
}

#[test]
fn java_confluent_kafka_container() {
    java("confluent");
}

#[test]
fn java_deprecated_container_gets_raft_instead_of_zookeeper() {
    let log = java("deprecated");
    assert!(log.contains(RAFT_INSTEAD), "{log}");
}

#[test]
fn go_module() {
    exchange("go", Program::new(installed("exchange")));
}

#[test]
fn python_with_kraft() {
    podman("tag janus janus:7.0.0").success();
    let log = python("kraft");
    assert!(!log.contains(RAFT_INSTEAD), "{log}");
}

#[test]
fn python_default_gets_raft_instead_of_zookeeper() {
    let log = python("default");
    assert!(log.contains(RAFT_INSTEAD), "{log}");
}

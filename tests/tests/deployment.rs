//! The files of `deploy/` say only what servers understand. Those of `deploy/docker` have tests of their own there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use config::{Role, Server, Settings};

fn deploy() -> PathBuf {
    PathBuf::from("../deploy")
}

/// What a server of this role reads. A secret is there, which the files only name.
fn load(role: &str, file: &Path) -> Settings {
    let role = if role == "broker" { Role::Broker } else { Role::Controller };
    let secret = tempfile::NamedTempFile::new().unwrap();
    let overrides = [format!("janus.cluster.secret.file={}", secret.path().display())];
    let server = Server::load(role, file, &overrides, std::iter::empty());
    let settings = server.unwrap_or_else(|error| panic!("{error}")).settings;
    assert!(settings.warnings().is_empty(), "{:?}", settings.warnings());
    settings
}

#[test]
fn sample_files_have_an_effect_and_fit_together() {
    for mode in ["raft", "zookeeper"] {
        let mut ids = BTreeSet::new();
        for machine in 1..=3 {
            let folder = deploy().join(mode).join(format!("machine-{machine}"));
            for (role, first) in [("broker", 0), ("controller", 100)] {
                let file = folder.join(format!("{role}.properties"));
                let settings = load(role, &file);
                assert_eq!(settings.node_id(), first + machine, "{}", file.display());
                assert!(ids.insert(settings.node_id()));
                let advertised = settings.list("advertised.listeners").join(" ");
                let host = format!("//machine-{machine}.example:");
                assert!(advertised.contains(&host), "{}: {advertised}", file.display());
                let of_zookeeper = role == "controller" && mode == "zookeeper";
                assert_eq!(settings.is_set("zookeeper.connect"), of_zookeeper);
            }
        }
    }
}

/// The blocks of a page that are `server.properties` files.
fn files_of_page(page: &str) -> Vec<String> {
    let path = deploy().with_file_name("docs").join(page);
    let text = std::fs::read_to_string(path).unwrap();
    let blocks = text.split("```properties\n").skip(1);
    blocks.map(|block| block.split("```").next().unwrap().to_owned()).collect()
}

#[test]
fn the_smallest_configuration_is_understood() {
    let files = files_of_page("operations/single-node.md");
    let folder = tempfile::tempdir().unwrap();
    for (role, text) in ["controller", "broker"].into_iter().zip(&files) {
        let file = folder.path().join(role);
        std::fs::write(&file, text).unwrap();
        load(role, &file);
    }
    assert_eq!(files.len(), 2);
}

#[test]
fn machines_of_a_role_differ_in_their_numbers_only() {
    for mode in ["raft", "zookeeper"] {
        let own = |machine: u32, file: &str| {
            let path = deploy().join(mode).join(format!("machine-{machine}")).join(file);
            let text = std::fs::read_to_string(path).unwrap();
            let lines = text.lines().filter(|line| {
                let shared = ["voters=", "bootstrap.servers=", "connect=", "server."];
                !shared.iter().any(|key| line.contains(key))
            });
            let own: Vec<String> = lines
                .map(|line| {
                    let line = line.replace(&format!("10{machine}"), "CONTROLLER");
                    let places = ["machine-", "node.id=", "Broker ", "server "];
                    places.into_iter().fold(line, |line, place| {
                        line.replace(&format!("{place}{machine}"), &format!("{place}N"))
                    })
                })
                .collect();
            own
        };
        let ensemble = (mode == "zookeeper").then_some("zoo.cfg");
        for file in ["broker.properties", "controller.properties"].into_iter().chain(ensemble) {
            assert_eq!(own(1, file), own(2, file), "{mode} {file}");
            assert_eq!(own(1, file), own(3, file), "{mode} {file}");
        }
    }
}

//! Tests of the plans, for hosts that a model stands in for.

use std::collections::BTreeMap;
use std::fs;

use health::{Mode, Role, ServerId};
use tempfile::TempDir;

use super::cluster::Member;
use super::host::{ChangedFile, Unit};
use super::wanted::{ROLES, file_name};
use super::*;
use crate::new_ca::certificates;
use crate::secure::{CertificateOptions, SecurityFiles};
use crate::{Deployment, InitOptions, NewCa, UpdateOptions};

/// The files that the model compares.
const COMPARED: [(Part, &str); 6] = [
    (Part::Trust, "ca.pem"),
    (Part::Keys, "server.pem"),
    (Part::Keys, "jaas.conf"),
    (Part::Server(Role::ZooKeeper), "zoo.cfg"),
    (Part::Server(Role::Controller), "controller.properties"),
    (Part::Server(Role::Broker), "broker.properties"),
];

const RELEASE_0_4: &str = "janus 0.4.0 (build x, janus.version 1-5)";
const RELEASE_0_5: &str = "janus 0.5.0 (build 1-2, janus.version 1-6)";
const RELEASE_0_6: &str = "janus 0.6.0 (build y, janus.version 6-7)";

/// A secured deployment on the hosts a, b and c, and a cluster that runs it.
struct World {
    directory: TempDir,
    hosts: BTreeMap<String, HostState>,
    cluster: Option<ClusterState>,
}

fn names(list: &str) -> Vec<String> {
    list.split(',').filter(|it| !it.is_empty()).map(Into::into).collect()
}

impl World {
    fn blank(mode: Mode) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let options = InitOptions {
            hosts: names("a,b,c"),
            mode: Some(mode),
            secure: true,
            ..Default::default()
        };
        Deployment::create(directory.path(), options).unwrap();
        Self { directory, hosts: BTreeMap::new(), cluster: None }
    }

    fn running(mode: Mode) -> Self {
        let mut world = Self::blank(mode);
        let wanted = world.wanted();
        let mut members = BTreeMap::new();
        for server in wanted.servers() {
            let state = world.hosts.entry(server.host.clone()).or_default();
            for (name, contents) in &wanted.files[&server.host] {
                state.texts.insert(name.clone(), String::from_utf8_lossy(contents).into());
            }
            let reports_reloads = server.role() != Role::ZooKeeper;
            let unit =
                Unit { has_ever_run: true, is_running: true, is_outdated: false, reports_reloads };
            state.units.insert(server.role(), unit);
            let member = Member { is_running: true, is_up: true, ..Member::default() };
            members.extend(reports_reloads.then_some((server.id, member)));
        }
        let zookeeper_connect = (mode == Mode::ZooKeeper).then(|| wanted.zookeeper_connect());
        let (switching_to, active_controller, level) = (None, 101, 6);
        world.cluster = Some(ClusterState {
            mode,
            switching_to,
            zookeeper_connect,
            active_controller,
            level,
            members,
        });
        world
    }

    /// A cluster at `level` whose hosts have the programs `installed`, and are offered `package`.
    fn upgrading(mode: Mode, installed: &str, level: i16, package: &str) -> Self {
        let mut world = Self::running(mode);
        world.cluster().level = level;
        for it in world.hosts.values_mut() {
            (it.version, it.new_version) = (Some(installed.into()), Some(package.into()));
        }
        world
    }

    fn update(&self, changes: UpdateOptions) {
        Deployment::update(self.directory.path(), changes).unwrap();
    }

    fn set(&self, line: &str) {
        let path = self.directory.path().join("cluster.properties");
        fs::write(&path, fs::read_to_string(&path).unwrap() + line + "\n").unwrap();
    }

    fn wanted(&self) -> Wanted {
        let deployment = Deployment::update(self.directory.path(), UpdateOptions::default());
        Wanted::read(self.directory.path(), deployment.unwrap()).unwrap()
    }

    fn host(&mut self, name: &str) -> &mut HostState {
        self.hosts.get_mut(name).unwrap()
    }

    fn cluster(&mut self) -> &mut ClusterState {
        self.cluster.as_mut().unwrap()
    }

    fn try_plan(&self) -> Result<Plan, Refusal> {
        let (wanted, mut hosts) = (self.wanted(), self.hosts.clone());
        for name in wanted.files.keys() {
            hosts.entry(name.clone()).or_default();
        }
        let inspected = hosts.clone();
        for (host, state) in &mut hosts {
            let files =
                wanted.next_files(host, &inspected, self.cluster.as_ref()).unwrap_or_default();
            for (part, name) in COMPARED {
                let installed = state.texts.get(name).map(String::as_bytes);
                if files.get(name).is_some_and(|it| Some(&**it) != installed) {
                    let target = format!("/etc/janus/{name}");
                    state.changed_files.push(ChangedFile { part, name: name.into(), target });
                }
            }
        }
        Plan::new(&wanted, &hosts, self.cluster.as_ref(), false)
    }

    fn steps(&self) -> Vec<String> {
        self.try_plan().unwrap().steps.iter().map(Step::to_string).collect()
    }

    fn refusal(&self) -> String {
        self.try_plan().unwrap_err().to_string()
    }
}

#[test]
fn a_cluster_that_runs_its_files_needs_nothing() {
    for mode in [Mode::Raft, Mode::ZooKeeper] {
        let plan = World::running(mode).try_plan().unwrap();
        assert!(plan.steps.is_empty() && plan.hosts.is_empty(), "{plan:?}");
    }
}

#[test]
fn a_first_start_begins_with_the_ensemble() {
    assert_eq!(
        World::blank(Mode::ZooKeeper).steps()[2..],
        [
            "set up c, and format its directories",
            "start zookeeper 1, zookeeper 2 and zookeeper 3",
            "start controller 101, broker 1, controller 102, broker 2, controller 103 and broker 3",
            "wait until the cluster responds, and plan the rest",
        ]
    );
}

#[test]
fn a_setting_of_the_brokers_restarts_no_controller_and_shows_no_value() {
    for mode in [Mode::Raft, Mode::ZooKeeper] {
        let world = World::running(mode);
        world.set("log.retention.hours=77777");
        let restarts = ["restart broker 2 on b", "restart broker 3 on c", "restart broker 1 on a"];
        assert_eq!(world.steps(), restarts);
        let plan = world.try_plan().unwrap();
        assert!(plan.hosts.iter().all(|it| it.keys == ["log.retention.hours"]), "{plan:?}");
        assert!(!format!("{plan:?}").contains("77777"));
    }
}

#[test]
fn what_an_interrupted_run_or_an_operator_has_left_is_completed() {
    let mut world = World::running(Mode::Raft);
    world.host("a").unconfirmed.insert(Part::Server(Role::Broker));
    world.host("b").units.get_mut(&Role::Controller).unwrap().is_outdated = true;
    world.host("c").units.get_mut(&Role::Broker).unwrap().is_running = false;
    world.cluster().members.get_mut(&ServerId::broker(2)).unwrap().has_pending_restart = true;
    assert_eq!(
        world.steps(),
        [
            "start broker 3",
            "restart controller 102 on b",
            "restart broker 2 on b",
            "check broker 1 on a, which an earlier run restarted",
        ]
    );
}

#[test]
fn no_running_server_is_stopped_while_the_cluster_does_not_respond() {
    let mut world = World::running(Mode::Raft);
    world.set("log.retention.hours=1");
    world.update(UpdateOptions { added_hosts: names("d"), ..Default::default() });
    world.cluster = None;
    assert!(world.refusal().contains("does not respond"));
    world.host("b").units.get_mut(&Role::Controller).unwrap().is_running = false;
    assert_eq!(world.steps()[..1], ["start controller 102"]);
    // Two of three machines were lost, which needs a recovery.
    world.hosts.retain(|name, _| name == "a");
    world.host("a").units.values_mut().for_each(|it| it.is_running = false);
    assert!(world.refusal().contains("lost-machines"));
}

#[test]
fn a_new_host_joins_before_the_one_that_it_replaces_leaves() {
    let world = World::running(Mode::Raft);
    world.update(UpdateOptions {
        added_hosts: names("d"),
        removed_hosts: names("c"),
        controller_hosts: Some(names("a,b,d")),
        ..Default::default()
    });
    let steps = world.steps();
    assert_eq!(
        steps[..5],
        [
            "set up d, and format its directories",
            "start controller 104 and broker 4",
            "make controller 104 a voter",
            "drain, stop and unregister broker 3 on c; the data stays",
            "stop and unregister controller 103 on c; the data stays",
        ]
    );
    assert_eq!(steps.last().unwrap(), "move hosts/c to removed/c");
}

#[test]
fn only_the_deployments_own_servers_are_removed() {
    let mut world = World::running(Mode::Raft);
    world.cluster().members.insert(ServerId::broker(9), Member::default());
    let plan = world.try_plan().unwrap();
    assert!(plan.steps.is_empty() && plan.warnings[0].starts_with("broker 9 is not"), "{plan:?}");

    world.update(UpdateOptions {
        added_hosts: names("d"),
        removed_hosts: names("c"),
        ids: vec![("d".into(), 3)],
        controller_hosts: Some(names("a,b,d")),
        ..Default::default()
    });
    assert!(world.refusal().contains("its ID was given to another host"));
    // The successor of a lost host inherits its replicas.
    world.hosts.remove("c");
    assert!(!world.steps().concat().contains("unregister"), "{:?}", world.steps());
}

#[test]
fn the_files_name_the_new_store_and_the_ensemble_stops_only_after_the_switch() {
    let mut world = World::running(Mode::ZooKeeper);
    let ensemble_hosts = Some(Vec::new());
    world.update(UpdateOptions { mode: Some(Mode::Raft), ensemble_hosts, ..Default::default() });
    assert_eq!(world.steps(), ["switch to raft mode"]);
    world.cluster().switching_to = Some(Mode::Raft);
    assert_eq!(world.steps(), ["switch to raft mode"]);
    let cluster = world.cluster();
    (cluster.mode, cluster.switching_to, cluster.zookeeper_connect) = (Mode::Raft, None, None);
    let steps = world.steps();
    assert!(steps[..3].iter().all(|it| it.ends_with("without a restart")), "{steps:?}");
    assert_eq!(steps[3..4], ["stop zookeeper 1 on a for good; the data stays"]);
    // A setting that fails must not bring back a file from before the switch.
    world.set("broker.session.timeout.ms=9000");
    assert_eq!(world.steps(), steps);
}

#[test]
fn a_restart_before_a_switch_keeps_the_store_that_has_the_metadata() {
    let world = World::running(Mode::Raft);
    let ensemble_hosts = Some(names("a,b,c"));
    world.update(UpdateOptions {
        mode: Some(Mode::ZooKeeper),
        ensemble_hosts,
        ..Default::default()
    });
    let steps = world.steps();
    assert_eq!(steps[0], "start zookeeper 1, zookeeper 2 and zookeeper 3");
    assert_eq!(
        steps[3..],
        ["restart controller 101 on a", "switch to zookeeper mode, at a:2181,b:2181,c:2181/janus"]
    );
    let files = world.wanted().next_files("a", &world.hosts, world.cluster.as_ref()).unwrap();
    let file = wanted::properties(&files, Role::Controller).unwrap();
    assert_eq!(wanted::mode_of(&file), Mode::Raft);
    assert!(file.get("janus.zookeeper.dedicated.connect").is_some());
}

#[test]
fn a_switch_that_the_directory_did_not_ask_for_is_not_undone() {
    let mut world = World::running(Mode::Raft);
    world.cluster().switching_to = Some(Mode::ZooKeeper);
    assert!(world.refusal().contains("janus mode abort"));
    (world.cluster().mode, world.cluster().switching_to) = (Mode::ZooKeeper, None);
    assert!(world.refusal().contains("janus deploy update --mode zookeeper"));

    let world = World::running(Mode::ZooKeeper);
    for (mode, hosts) in [(Mode::Raft, ""), (Mode::ZooKeeper, "a")] {
        world.update(UpdateOptions {
            mode: Some(mode),
            ensemble_hosts: Some(names(hosts)),
            ..Default::default()
        });
    }
    assert!(world.refusal().contains("apply raft mode before you change the ensemble"));
}

#[test]
fn a_package_is_installed_host_by_host_unless_it_is_too_old() {
    for (installed, package) in [(RELEASE_0_5, RELEASE_0_6), (RELEASE_0_6, RELEASE_0_5)] {
        let steps = World::upgrading(Mode::Raft, installed, 6, package).try_plan().unwrap().steps;
        assert!(
            steps.len() == 12 && matches!(&steps[3], Step::Package { host, .. } if host == "c"),
            "{steps:?}"
        );
    }
    let rollback = World::upgrading(Mode::Raft, RELEASE_0_6, 7, RELEASE_0_5).try_plan();
    assert!(matches!(rollback, Err(Refusal::PackageTooOld { level: 7, .. })), "{rollback:?}");
}

#[test]
fn a_rolling_upgrade_needs_a_finalized_cluster() {
    let mut world = World::upgrading(Mode::Raft, RELEASE_0_5, 5, RELEASE_0_6);
    let is_refused = |world: &World| {
        matches!(world.try_plan(), Err(Refusal::Upgrade(UpgradeRefusal::NotFinalized { level: 5 })))
    };
    assert!(is_refused(&world));
    assert!(world.refusal().contains("run `janus features finalize`"));
    // The new programs were installed by hand, but the old ones still run.
    for it in world.hosts.values_mut() {
        it.version = it.new_version.take();
    }
    world.host("b").units.get_mut(&Role::Broker).unwrap().is_outdated = true;
    assert!(is_refused(&world));
}

#[test]
fn a_rolling_upgrade_spans_one_release() {
    for installed in [RELEASE_0_4, "janus 0.1.0"] {
        let mut world = World::upgrading(Mode::Raft, installed, 1, RELEASE_0_6);
        let expected = UpgradeRefusal::OlderRelease { host: "a".into(), version: installed.into() };
        assert!(matches!(world.try_plan(), Err(Refusal::Upgrade(it)) if it == expected));
        assert!(world.refusal().contains("upgrading.md#migrating-older-data"));
        // One running server is enough, even if the cluster does not respond.
        world.cluster = None;
        world
            .hosts
            .values_mut()
            .flat_map(|it| it.units.values_mut())
            .for_each(|it| it.is_running = false);
        world.host("a").units.get_mut(&Role::Controller).unwrap().is_running = true;
        assert!(matches!(world.try_plan(), Err(Refusal::Upgrade(it)) if it == expected));
    }
    assert_eq!(World::upgrading(Mode::Raft, RELEASE_0_4, 5, RELEASE_0_5).steps().len(), 12);
}

#[test]
fn a_stopped_cluster_is_upgraded_from_any_release() {
    for mode in [Mode::Raft, Mode::ZooKeeper] {
        let mut world = World::upgrading(mode, RELEASE_0_4, 5, RELEASE_0_6);
        let cluster = world.cluster.take();
        let units = world.hosts.values_mut().flat_map(|it| &mut it.units);
        units.for_each(|(role, it)| it.is_running = *role == Role::ZooKeeper);
        let steps = world.try_plan().unwrap().steps;
        assert!(steps[..3].iter().all(|it| matches!(it, Step::Package { .. })), "{steps:?}");
        assert!(matches!(&steps[3..], [Step::Start(all), Step::AwaitCluster] if all.len() == 6));
        // The run goes on when the cluster responds, although it is not finalized.
        for it in world.hosts.values_mut() {
            it.version = it.new_version.take();
            it.units.values_mut().for_each(|it| it.is_running = true);
        }
        world.cluster = cluster;
        assert_eq!(world.steps(), [""; 0]);
    }
}

#[test]
fn a_server_that_cannot_confirm_a_reload_is_restarted() {
    let mut world = World::running(Mode::Raft);
    let renewal =
        CertificateOptions { hosts: &names("a,b"), install_directory: None, days: 9, renew: true };
    SecurityFiles::create_or_update(world.directory.path(), &renewal).unwrap();
    world.host("b").units.get_mut(&Role::Broker).unwrap().reports_reloads = false;
    world.host("c").texts.insert("jaas.conf".into(), String::new());
    assert_eq!(
        world.steps(),
        [
            "install the keys on a",
            "install the keys on b, and restart broker 2",
            "install the keys on c, and restart controller 103 and broker 3",
        ]
    );
    // A key store and its password change with one restart.
    world.set("ssl.keystore.password=new");
    let steps = world.steps();
    assert!(
        steps.len() == 3 && steps.iter().all(|it| it.contains("restart controller")),
        "{steps:?}"
    );
}

#[test]
fn every_stage_of_a_new_ca_is_installed_before_the_next() {
    let mut world = World::running(Mode::Raft);
    let directory = world.directory.path().to_owned();
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    let (old, old_key) = (read("ca.pem"), read("ca-key.pem"));
    NewCa::begin(&directory, 9).unwrap();
    assert!(NewCa::begin(&directory, 9).is_err());
    let before = world.hosts.clone();
    for (first, trusted) in [
        ("install the trust store on a", 2),
        ("install the keys on a", 2),
        ("install the trust store on a", 1),
    ] {
        let steps = world.steps();
        assert_eq!((&*steps[0], certificates(&read("hosts/a/ca.pem")).count()), (first, trusted));
        assert_eq!(steps.len(), 2 + trusted, "{steps:?}");
        for (host, state) in &mut world.hosts {
            let files = ["ca.pem", "server.pem"];
            state.texts.extend(files.map(|it| (it.into(), read(&format!("hosts/{host}/{it}")))));
        }
        if trusted == 2 {
            world.wanted().advance_ca().unwrap();
        }
    }
    assert_eq!(world.steps(), [""; 0]);
    assert!(!read("ca.pem").contains(old.trim()) && read("ca-key.pem") != old_key);
    // All stages at once would cut the servers off from each other.
    world.hosts = before;
    assert!(world.refusal().contains("drops an authority"));
}

#[test]
fn a_directory_that_was_moved_uses_its_own_certificates() {
    let (world, parent) = (World::blank(Mode::Raft), tempfile::tempdir().unwrap());
    let moved = parent.path().join("caf\u{e9} 2");
    fs::rename(world.directory.path(), &moved).unwrap();
    Wanted::read(&moved, Deployment::update(&moved, UpdateOptions::default()).unwrap()).unwrap();
    admin_client::Credentials::read(&moved.join("client.properties")).unwrap();
    let librdkafka = fs::read_to_string(moved.join("librdkafka.properties")).unwrap();
    assert!(librdkafka.contains(&format!("={}/ca.pem", moved.display())), "{librdkafka}");
}

#[test]
fn a_report_of_the_agent_is_read() {
    let mut state = HostState::default();
    state.read_report(
        "text cluster-id .eAo=\ninstalled broker\nrunning broker\ninstalled controller\nunconfirmed keys\n\
         file broker broker.properties /etc/janus/broker.properties\nformat /disk 2\noutdated copies\nnoise\n\
         version janus 0.1.0\n",
    );
    assert_eq!(state.version.as_deref(), Some("janus 0.1.0"));
    assert_eq!(state.text("cluster-id"), Some("x"));
    assert_eq!(
        ROLES.map(|it| (state.is_installed(it), state.is_running(it))),
        [(false, false), (true, false), (true, true)]
    );
    assert!(state.unconfirmed.contains(&Part::Keys) && state.has_outdated_copies);
    assert_eq!(state.changed_files[0].name, file_name(Role::Broker));
    assert_eq!(state.new_disks, ["/disk 2"]);
}

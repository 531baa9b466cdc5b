//! A cluster of the previous release is upgraded, rolled back and upgraded again, all under load.
//!
//! `JANUS_RELEASED_BIN_DIR` holds the programs of that release; `make previous-release` builds them.

mod below_floor;
mod defaults;
mod lower_level;

use std::path::{Path, PathBuf};
use std::time::Duration;

use grpc::client::connect;
use grpc::{DescribeQuorumReply, TransferLeadershipRequest};
use lab::load::RunningWorkload;
use local_cluster::LocalCluster;
use metadata::features::LATEST;
use tests::{
    Cluster, Mode, Program, binaries, eventually, print_uncaptured, with_cluster_of_release,
};
use tokio::runtime::Runtime;

use crate::support::load::{assert_no_violations, under_load, wait_for_acknowledgements};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const BROKERS: [&str; 3] = ["broker 1", "broker 2", "broker 3"];
const CONTROLLERS: [&str; 3] = ["controller 101", "controller 102", "controller 103"];
/// The id of the controller that runs the new release while the other two controllers run the old
/// one.
const NEW: i32 = 101;
const OLD: i32 = 102;

/// A setting for frequent metadata snapshots, so that each release reads those of the other.
const FREQUENT_SNAPSHOTS: &str = "metadata.log.max.record.bytes.between.snapshots=2048";
const SETTINGS: [&str; 2] = [
    FREQUENT_SNAPSHOTS,
    // Use a long timeout: a spurious election would look like a failed leadership transfer.
    "controller.quorum.election.timeout.ms=3000",
];
/// The number of commits between raft snapshots under this test's settings. The raft log also keeps
/// this many entries before the latest snapshot.
const SNAPSHOT_COMMITS: usize = 100;
/// The default filter, plus openraft's report of a snapshot that it received.
const LOG_FILTER: &str = "info,openraft=error,openraft::raft=off,openraft::core::heartbeat=off,\
    zookeeper_client=error,openraft::core::sm::worker=info";
const SNAPSHOT_INSTALLED: &str = "Done install complete snapshot";

struct Operator<'a> {
    cluster: &'a Cluster,
    load: &'a RunningWorkload,
    old: &'a Path,
    new: &'a Path,
}

#[test]
#[ignore = "slow"]
fn soak_a_released_cluster_is_upgraded_rolled_back_and_finalized() {
    let old = std::env::var_os("JANUS_RELEASED_BIN_DIR").expect("JANUS_RELEASED_BIN_DIR is set");
    let (old, new) = (PathBuf::from(old), binaries());
    assert_ne!(version(&old), version(&new));
    with_cluster_of_release(&old, &SETTINGS, |cluster| {
        let report = under_load(cluster, |load| {
            let operator = Operator { cluster, load, old: &old, new: &new };
            operator.upgrade_brokers_first();
            operator.roll_back();
            operator.upgrade_controllers_first();
            operator.finalize();
            operator.change_and_verify_metadata(&new);
        });
        assert_no_violations(&report);
        for (server, log) in cluster.logs() {
            // Check that no controller logged this text, which means that it could not decode a
            // raft message.
            assert!(!log.contains("raft message from 10"), "{server}");
        }
    });
}

fn version(release: &Path) -> String {
    Program::new(release.join("janus-controller")).split_args("--version").run_successfully()
}

impl Operator<'_> {
    fn upgrade_brokers_first(&self) {
        self.restart_on_release(self.new, &BROKERS[..2]);
        self.restart_on_release(self.new, &CONTROLLERS[..1]);
        self.make_active_controller(NEW);
        self.assert_finalize_blocked_by("controller 102");
        // Let a controller of each release start one mode switch, to cover both ZooKeeper and raft.
        for controller in [NEW, OLD] {
            self.exchange_leadership();
            if self.is_raft() {
                self.force_snapshot_transfer(OLD, NEW);
                self.force_snapshot_transfer(NEW, OLD);
            }
            self.make_active_controller(controller);
            self.change_and_verify_metadata(self.new);
            self.switch_mode();
        }
        self.restart_on_release(self.new, &BROKERS[2..]);
        self.restart_on_release(self.new, &CONTROLLERS[1..]);
        self.change_and_verify_metadata(self.old);
        self.commit_metadata_changes(SNAPSHOT_COMMITS);
    }

    fn roll_back(&self) {
        self.restart_on_release(self.old, &BROKERS[..1]);
        self.restart_on_release(self.old, &CONTROLLERS);
        self.restart_on_release(self.old, &BROKERS[1..]);
        self.change_and_verify_metadata(self.old);
        self.commit_metadata_changes(SNAPSHOT_COMMITS);
    }

    fn upgrade_controllers_first(&self) {
        self.restart_on_release(self.new, &CONTROLLERS);
        self.change_and_verify_metadata(self.new);
        self.restart_on_release(self.new, &BROKERS);
        self.change_and_verify_metadata(self.new);
    }

    fn finalize(&self) {
        self.cluster
            .wait_for_status("it can be finalized", |it| it["features"]["can_finalize"] == true);
        self.load.start_phase("finalize");
        assert_eq!(self.cluster.janus_json("features finalize")["result"], "finalized");
        assert_eq!(self.cluster.janus_json("features")["finalized"]["janus.version"], LATEST);
    }

    /// Transfers raft leadership from a controller of the old release to one of the new release,
    /// and back.
    ///
    /// The third controller is stopped, so the new leader needs the old leader's vote, which it
    /// gets only in a transfer. An election after a timeout would show up as a higher term.
    fn exchange_leadership(&self) {
        self.make_active_controller(OLD);
        self.stop_controller(103);
        for (from, to) in [(OLD, NEW), (NEW, OLD)] {
            self.load.start_phase(&format!("transfer from {from} to {to}"));
            let before = self.describe_quorum();
            assert_eq!(before.active_id, from);
            assert!(self.request_transfer(&before, to), "controller {from} refused the transfer");
            let after = eventually("another controller is active", || {
                Some(self.describe_quorum()).filter(|view| view.active_id != from)
            });
            let [old_term, term] = [&before, &after].map(|view| view.epoch.unwrap().term);
            assert_eq!((after.active_id, term), (to, old_term + 1));
            print_uncaptured(format!(
                "  {}: {from} transferred leadership to {to} in term {term}",
                after.mode
            ));
            self.wait_until_healthy();
        }
        self.start_controller(103);
    }

    /// Forces a raft snapshot transfer: keeps controller `to` stopped until the leader `from` has
    /// purged the entries that `to` lacks.
    fn force_snapshot_transfer(&self, from: i32, to: i32) {
        self.make_active_controller(from);
        self.stop_controller(to);
        let (installed, leader) = (self.snapshots_installed_by(to), self.describe_quorum());
        assert_eq!(leader.active_id, from);
        self.commit_metadata_changes(3 * SNAPSHOT_COMMITS);
        self.start_controller(to);
        eventually("a snapshot is installed", || {
            (self.snapshots_installed_by(to) > installed).then_some(())
        });
        assert_eq!(self.describe_quorum().epoch, leader.epoch, "only {from} can have sent it");
        print_uncaptured(format!("  raft: {to} installed a snapshot from {from}"));
        self.change_and_verify_metadata(self.new);
    }

    fn snapshots_installed_by(&self, controller: i32) -> usize {
        let log = self.cluster.data_dir().join(format!("controller-{controller}/server.log"));
        std::fs::read_to_string(log).unwrap().matches(SNAPSHOT_INSTALLED).count()
    }

    fn stop_controller(&self, controller: i32) {
        self.load.start_phase(&format!("stop controller {controller}"));
        self.cluster.janus_json(&format!("stop controller {controller}"));
    }

    /// Starts a controller: `NEW` with the new release, and any other with the old one.
    fn start_controller(&self, controller: i32) {
        let release = if controller == NEW { self.new } else { self.old };
        let start =
            self.cluster.janus_of_release(release, &format!("start controller {controller}"));
        start.env("RUST_LOG", LOG_FILTER).run_successfully();
        self.assert_runs(release, &format!("controller {controller}"));
        self.wait_until_healthy();
    }

    fn restart_on_release(&self, release: &Path, servers: &[&str]) {
        let verb = if release == self.new { "upgrade" } else { "roll back" };
        for server in servers {
            self.load.start_phase(&format!("{verb} {server}"));
            self.cluster.janus_of_release(release, &format!("restart {server}")).run_successfully();
            self.assert_runs(release, server);
            self.wait_until_healthy();
        }
    }

    fn assert_runs(&self, release: &Path, server: &str) {
        let (role, id) = server.split_once(' ').unwrap();
        let status = self.cluster.status();
        let servers = status[format!("{role}s")].as_array().unwrap();
        let pid = &servers.iter().find(|it| it["id"] == id.parse::<i32>().unwrap()).unwrap()["pid"];
        let program = release.join(format!("janus-{role}")).canonicalize().unwrap();
        assert_eq!(std::fs::read_link(format!("/proc/{pid}/exe")).unwrap(), program);
    }

    fn make_active_controller(&self, controller: i32) {
        self.load.start_phase(&format!("elect controller {controller}"));
        eventually("the controller is active", || {
            let view = self.describe_quorum();
            if view.active_id != controller {
                self.request_transfer(&view, controller);
            }
            (view.active_id == controller).then_some(())
        });
        self.wait_until_healthy();
    }

    /// The quorum as the active controller describes it.
    fn describe_quorum(&self) -> DescribeQuorumReply {
        let (local, runtime) = (self.local_cluster(), Runtime::new().unwrap());
        eventually("a controller is active", || {
            let view = runtime.block_on(local.describe_quorum()).unwrap().view;
            view.filter(|view| view.active_id == view.answered_by)
        })
    }

    /// Returns whether the active controller of `view` gave up its leadership.
    fn request_transfer(&self, view: &DescribeQuorumReply, to_id: i32) -> bool {
        let active = view.members.iter().find(|it| it.id == view.active_id).unwrap();
        let credentials = self.local_cluster().controller_credentials(&view.cluster_id).unwrap();
        let request = TransferLeadershipRequest { cluster_id: view.cluster_id.clone(), to_id };
        let reply = Runtime::new().unwrap().block_on(async {
            let mut client = connect(&active.endpoint, CONNECT_TIMEOUT, credentials).await.ok()?;
            client.transfer_leadership(request).await.ok()
        });
        reply.is_some_and(|reply| reply.get_ref().not_active.is_none())
    }

    fn local_cluster(&self) -> LocalCluster {
        LocalCluster::new(&self.cluster.data_dir(), self.new.into()).unwrap()
    }

    fn is_raft(&self) -> bool {
        self.cluster.status()["mode"] == "raft"
    }

    fn switch_mode(&self) {
        let to = if self.is_raft() { Mode::ZooKeeper } else { Mode::Raft };
        self.load.start_phase(&format!("switch to {to}"));
        assert_eq!(
            self.cluster.janus_json(&format!("mode switch --to {to}"))["result"],
            "switched"
        );
        self.wait_until_healthy();
    }

    /// Changes metadata with the `janus` binary in `release`, and verifies that all controllers
    /// have identical metadata.
    fn change_and_verify_metadata(&self, release: &Path) {
        for words in [
            "topics create scratch --partitions 20",
            "config set topic scratch retention.ms=1000000",
            "topics delete scratch --yes",
            "metadata verify",
        ] {
            self.cluster.janus_of_release(release, words).run_successfully();
            self.cluster.wait_for_metadata();
        }
    }

    fn commit_metadata_changes(&self, count: usize) {
        for commit in 0..count {
            self.cluster.janus_json(&format!(
                "config set topic orders max.message.bytes={}",
                2_000_000 + commit
            ));
        }
    }

    fn wait_until_healthy(&self) {
        self.cluster.wait_until_in_sync();
        wait_for_acknowledgements(self.load);
    }
}

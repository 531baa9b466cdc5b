//! A cluster of the previous release is upgraded, rolled back, upgraded again and finalized, all under load.
//!
//! `JANUS_RELEASED_BIN_DIR` holds the programs of that release; `make soak` builds them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster::LocalCluster;
use grpc::TransferLeadershipRequest;
use grpc::client::connect;
use lab::load::Load;
use metadata::features::LATEST;
use tests::{Cluster, Mode, Program, binaries, eventually, with_cluster_of};
use tokio::runtime::Runtime;

use crate::load::{assert_nothing_broken, under_load, wait_until_it_flows};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const BROKERS: [&str; 3] = ["broker 1", "broker 2", "broker 3"];
const CONTROLLERS: [&str; 3] = ["controller 101", "controller 102", "controller 103"];
/// Each release must read snapshots that the other one wrote.
const FREQUENT_SNAPSHOTS: &str = "metadata.log.max.record.bytes.between.snapshots=2048";
/// With that setting, a raft quorum takes a snapshot after this many commits.
const SNAPSHOT_COMMITS: usize = 100;

struct Operator<'a> {
    cluster: &'a Cluster,
    load: &'a Load,
    old: &'a Path,
    new: &'a Path,
}

#[test]
#[ignore = "make soak"]
fn soak_a_released_cluster_is_upgraded_rolled_back_and_finalized() {
    let old = std::env::var_os("JANUS_RELEASED_BIN_DIR").expect("JANUS_RELEASED_BIN_DIR is set");
    let (old, new) = (PathBuf::from(old), binaries());
    with_cluster_of(&old, &[FREQUENT_SNAPSHOTS], |cluster| {
        let report = under_load(cluster, |load| {
            let operator = Operator { cluster, load, old: &old, new: &new };
            operator.upgrade_brokers_first();
            operator.roll_back();
            operator.upgrade_controllers_first();
            operator.finalize();
            operator.start_outdated_servers();
            // The lockout must also hold in a store that a switch has prepared.
            operator.switch_mode();
            operator.start_outdated_servers();
        });
        assert_nothing_broken(&report);
    });
}

impl Operator<'_> {
    fn upgrade_brokers_first(&self) {
        self.restart(self.new, &BROKERS[..2]);
        self.assert_blocked_by("broker 3");
        self.restart(self.new, &CONTROLLERS[..1]);
        // Each release is the active controller once, and starts one switch.
        for controller in [101, 102] {
            self.elect(controller);
            self.administer(self.new);
            self.assert_blocked_by("controller 103");
            self.switch_mode();
        }
        self.restart(self.new, &BROKERS[2..]);
        // A new broker forwards the request to a controller that cannot decode it.
        self.elect(102);
        let remote = format!("features finalize --bootstrap {}", self.cluster.bootstrap);
        let error = self.cluster.janus(&remote).run().failure(1);
        assert!(error.contains("upgrade the controllers"), "{error}");
        self.restart(self.new, &CONTROLLERS[1..]);
        self.cluster
            .wait_for_status("it can be finalized", |it| it["features"]["can_finalize"] == true);
        assert_eq!(self.cluster.json("features finalize --dry-run")["result"], "ready");
        self.administer(self.old);
        self.take_snapshot();
    }

    fn roll_back(&self) {
        self.restart(self.old, &BROKERS[..1]);
        self.assert_blocked_by("broker 1");
        self.restart(self.old, &CONTROLLERS);
        self.restart(self.old, &BROKERS[1..]);
        self.administer(self.old);
        self.take_snapshot();
    }

    fn upgrade_controllers_first(&self) {
        self.restart(self.new, &CONTROLLERS);
        self.administer(self.new);
        self.restart(self.new, &BROKERS);
    }

    fn finalize(&self) {
        self.cluster
            .wait_for_status("it can be finalized", |it| it["features"]["can_finalize"] == true);
        self.load.mark_fault("finalize");
        assert_eq!(self.cluster.json("features finalize")["result"], "finalized");
        self.administer(self.new);
    }

    fn start_outdated_servers(&self) {
        let cluster = self.cluster;
        assert_eq!(cluster.json("features")["finalized"]["janus.version"], LATEST);
        self.load.mark_fault("start outdated servers");
        let outdated = |role: &str, id: i32| {
            cluster.json(&format!("stop {role} {id}"));
            let properties = cluster.data().join(format!("{role}-{id}/server.properties"));
            Program::new(self.old.join(format!("janus-{role}"))).argument(properties)
        };
        outdated("broker", 3)
            .start()
            .wait_for("rejection", |line| line.contains("upgrade this server"));
        let controller = outdated("controller", 103).run();
        assert!(!controller.status.success(), "{controller}");
        assert!(controller.stderr.contains(&format!("has format {LATEST}")), "{controller}");
        cluster.json("start controller 103");
        cluster.json("start broker 3");
        self.wait_until_healthy();
    }

    fn restart(&self, release: &Path, servers: &[&str]) {
        let verb = if release == self.new { "upgrade" } else { "roll back" };
        for server in servers {
            self.load.mark_fault(&format!("{verb} {server}"));
            self.cluster.janus_of(release, &format!("restart {server}")).success();
            self.wait_until_healthy();
        }
    }

    fn elect(&self, controller: i32) {
        self.load.mark_fault(&format!("elect controller {controller}"));
        let local = LocalCluster::new(&self.cluster.data(), self.new.into()).unwrap();
        let runtime = Runtime::new().unwrap();
        eventually("the controller is active", || {
            runtime.block_on(async {
                let view = local.describe_quorum().await.unwrap().view?;
                if (view.active_id, view.answered_by) == (controller, controller) {
                    return Some(());
                }
                let active = view.members.iter().find(|it| it.id == view.active_id)?;
                let credentials = local.credentials(&view.cluster_id).unwrap();
                let mut client =
                    connect(&active.endpoint, CONNECT_TIMEOUT, credentials).await.ok()?;
                let request =
                    TransferLeadershipRequest { cluster_id: view.cluster_id, to_id: controller };
                client.transfer_leadership(request).await.ok()?;
                None
            })
        });
        self.wait_until_healthy();
    }

    fn switch_mode(&self) {
        let to = if self.cluster.status()["mode"] == "raft" { Mode::ZooKeeper } else { Mode::Raft };
        self.load.mark_fault(&format!("switch to {to}"));
        assert_eq!(self.cluster.json(&format!("mode switch --to {to}"))["result"], "switched");
        self.wait_until_healthy();
    }

    /// Changes metadata with the tool of a release, and checks that all controllers have the same fingerprint.
    fn administer(&self, release: &Path) {
        for words in [
            "topics create scratch --partitions 20",
            "config set topic scratch retention.ms=1000000",
            "topics delete scratch --yes",
            "metadata verify",
        ] {
            self.cluster.janus_of(release, words).success();
            self.cluster.wait_for_metadata();
        }
    }

    fn take_snapshot(&self) {
        for commit in 0..SNAPSHOT_COMMITS {
            self.cluster
                .json(&format!("config set topic orders max.message.bytes={}", 2_000_000 + commit));
        }
    }

    fn assert_blocked_by(&self, server: &str) {
        eventually(&format!("the error names {server}"), || {
            self.cluster.janus("features finalize").run().failure(1).contains(server).then_some(())
        });
        assert_eq!(self.cluster.json("features")["finalized"]["janus.version"], 1);
    }

    fn wait_until_healthy(&self) {
        self.cluster.wait_until_in_sync();
        wait_until_it_flows(self.load);
    }
}

//! Tests an upgrade from a release with a lower feature level. Servers of that release prevent
//! finalizing a higher level, and are rejected once it is finalized.

use std::path::PathBuf;

use metadata::features::{FLOOR, LATEST};
use tests::{Program, binaries, eventually, with_cluster_of_release};

use super::{BROKERS, CONTROLLERS, FREQUENT_SNAPSHOTS, Operator, SNAPSHOT_COMMITS};
use crate::support::load::{assert_no_violations, under_load};

#[test]
#[ignore = "slow"]
fn soak_servers_of_the_previous_release_block_finalizing_and_are_then_locked_out() {
    let old = std::env::var_os("JANUS_RELEASED_BIN_DIR").expect("JANUS_RELEASED_BIN_DIR is set");
    let (old, new) = (PathBuf::from(old), binaries());
    with_cluster_of_release(&old, &[FREQUENT_SNAPSHOTS], |cluster| {
        let report = under_load(cluster, |load| {
            let operator = Operator { cluster, load, old: &old, new: &new };
            operator.upgrade_while_blocked();
            operator.roll_back_while_blocked();
            operator.upgrade_controllers_first();
            operator.finalize();
            operator.change_and_verify_metadata(&new);
            operator.check_outdated_servers_are_rejected();
            // Switch modes, to check that servers of the old release are also rejected with the new
            // metadata store.
            operator.switch_mode();
            operator.check_outdated_servers_are_rejected();
        });
        assert_no_violations(&report);
    });
}

impl Operator<'_> {
    fn upgrade_while_blocked(&self) {
        self.restart_on_release(self.new, &BROKERS[..2]);
        self.assert_finalize_blocked_by("broker 3");
        self.restart_on_release(self.new, &CONTROLLERS[..1]);
        // Make a controller of the new release active, and then one of the old release. Let each
        // start one mode switch.
        for controller in [101, 102] {
            self.make_active_controller(controller);
            self.change_and_verify_metadata(self.new);
            self.assert_finalize_blocked_by("controller 103");
            self.switch_mode();
        }
        self.restart_on_release(self.new, &BROKERS[2..]);
        // Elect a controller of the old release. It rejects the request to finalize features that
        // an upgraded broker forwards.
        self.make_active_controller(102);
        let remote = format!("features finalize --bootstrap {}", self.cluster.bootstrap);
        let error = self.cluster.janus(&remote).run().expect_failure(1);
        let expected = format!("the supported levels are 1 to {FLOOR}");
        assert!(error.contains(&expected), "{error}");
        self.restart_on_release(self.new, &CONTROLLERS[1..]);
        self.cluster
            .wait_for_status("it can be finalized", |it| it["features"]["can_finalize"] == true);
        assert_eq!(self.cluster.janus_json("features finalize --dry-run")["result"], "ready");
        self.change_and_verify_metadata(self.old);
        self.commit_metadata_changes(SNAPSHOT_COMMITS);
    }

    fn roll_back_while_blocked(&self) {
        self.restart_on_release(self.old, &BROKERS[..1]);
        self.assert_finalize_blocked_by("broker 1");
        self.restart_on_release(self.old, &CONTROLLERS);
        self.restart_on_release(self.old, &BROKERS[1..]);
        self.change_and_verify_metadata(self.old);
        self.commit_metadata_changes(SNAPSHOT_COMMITS);
    }

    fn check_outdated_servers_are_rejected(&self) {
        let cluster = self.cluster;
        assert_eq!(cluster.janus_json("features")["finalized"]["janus.version"], LATEST);
        self.load.start_phase("start outdated servers");
        let outdated = |role: &str, id: i32| {
            cluster.janus_json(&format!("stop {role} {id}"));
            let properties = cluster.data_dir().join(format!("{role}-{id}/server.properties"));
            Program::new(self.old.join(format!("janus-{role}"))).argument(properties)
        };
        outdated("broker", 3)
            .start()
            .wait_for_line("rejection", |line| line.contains("upgrade this server"));
        let controller = outdated("controller", 103).run();
        assert!(!controller.status.success(), "{controller}");
        assert!(controller.stderr.contains(&format!("has format {LATEST}")), "{controller}");
        cluster.janus_json("start controller 103");
        cluster.janus_json("start broker 3");
        self.wait_until_healthy();
    }

    pub(super) fn assert_finalize_blocked_by(&self, server: &str) {
        eventually(&format!("the error names {server}"), || {
            self.cluster
                .janus("features finalize")
                .run()
                .expect_failure(1)
                .contains(server)
                .then_some(())
        });
        assert_eq!(self.cluster.janus_json("features")["finalized"]["janus.version"], FLOOR);
    }
}

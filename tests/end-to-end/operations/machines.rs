//! Tests on three machines that are set up as in `docs/operations/deployment.md`. One machine is
//! partitioned from the network. Connections to it hang instead of being refused, so only session
//! timeouts detect the failure.

mod backups;
mod changes;
mod defaults;
mod exposure;
mod image_backups;
mod incidents;
mod scheduled_backups;

use std::fs;
use std::net::TcpStream;

use lab::load::LoadOptions;
use tests::{
    FOURTH_MACHINE, Machines, Mode, eventually, host, kafka_tool, print_uncaptured, with_machines,
    with_secured_machines,
};

use crate::support::load::{assert_no_violations, run_under_load, wait_for_acknowledgements};

/// Selects the active controller's machine as the one to partition from the network.
const ACTIVE_CONTROLLER: &str = "the active controller's machine";
const ANOTHER: &str = "a standby's machine";
const ENSEMBLE_LEADER: &str = "the ensemble leader's machine";

#[test]
#[ignore = "slow"]
fn soak_a_partitioned_machine_fails_over_and_rejoins() {
    with_machines(|machines| {
        assert_systemd_accepts_the_units(machines);
        machines.wait_until_in_sync();
        let options = LoadOptions::new(&machines.bootstrap, "orders");
        let report_of_load = run_under_load(options, |load| {
            let roles = [ACTIVE_CONTROLLER, ANOTHER].into_iter();
            let ensemble = (machines.mode == Mode::ZooKeeper).then_some(ENSEMBLE_LEADER);
            for role in roles.chain(ensemble) {
                let machine = machine_of(machines, role);
                load.start_phase(role);
                machines.disconnect(machine);
                machines.wait_for_status("the others took over", |status| {
                    let cut = &status["brokers"][machine - 1];
                    cut["state"] == "fenced" && cut["leaders"] == 0 && status["offline"] == 0
                });
                wait_for_acknowledgements(load);
                load.start_phase("back");
                machines.reconnect(machine);
                machines.wait_until_in_sync();
                wait_for_acknowledgements(load);
            }
        });
        let session_ms = session_ms(machines);
        print_uncaptured(format!("  the session, and a second: {:>31} ms", session_ms + 1000));
        assert_no_violations(&report_of_load);
    });
}

#[test]
#[ignore = "slow"]
fn soak_brokers_are_added_disks_replaced_and_servers_upgraded_while_clients_write() {
    with_machines(|machines| {
        machines.wait_until_in_sync();
        let options = LoadOptions::new(&machines.bootstrap, "orders");
        let report_of_load = run_under_load(options, |load| {
            load.start_phase("a broker is added");
            add_a_broker(machines);
            wait_for_acknowledgements(load);

            load.start_phase("a broker's disk is replaced");
            machines.stop_unit(1, "janus-broker");
            machines.shell(1, "rm -r /var/lib/janus/broker").run_successfully();
            format_as_in_runbook(machines, 1, "Lost disk");
            machines.start_unit(1, "janus-broker");
            machines.wait_until_in_sync();
            wait_for_acknowledgements(load);

            load.start_phase("a controller's disk is replaced");
            machines.stop_unit(2, "janus-controller");
            machines.shell(2, "rm -r /var/lib/janus/controller").run_successfully();
            format_as_in_runbook(machines, 2, "Lost controller disk");
            machines.start_unit(2, "janus-controller");
            if machines.mode == Mode::Raft {
                // Restore the third voter: with only two, the restarts below would lose the
                // majority.
                eventually("the controller answers", || TcpStream::connect((host(2), 9093)).ok());
                machines.run_admin_script(2, "janus quorum replace 102");
            }
            wait_for_controllers(machines);
            wait_for_acknowledgements(load);

            load.start_phase("all are restarted");
            assert_eq!(machines.rolling_restart(|_| {})["servers"].as_array().unwrap().len(), 7);
            for machine in (1..=3).filter(|_| machines.mode == Mode::ZooKeeper) {
                machines.janus(&format!("can-stop zookeeper {machine} --wait")).run_successfully();
                machines.stop_unit(machine, "zookeeper");
                machines.start_unit(machine, "zookeeper");
                machines.wait_for_the_ensemble();
                wait_for_controllers(machines);
                machines.wait_until_in_sync();
            }
            wait_for_acknowledgements(load);
        });
        assert_no_violations(&report_of_load);
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_secured_deployment_is_rolled_switched_and_resized_under_load() {
    with_secured_machines(|machines| {
        let janus = |words: &str| machines.janus(words).run_successfully();
        janus("status --wait");
        let report_of_load =
            run_under_load(LoadOptions::new(&machines.bootstrap, "orders"), |load| {
                load.start_phase("roll with slow followers");
                janus("config set topic orders follower.replication.throttled.replicas=*");
                janus("config set broker default follower.replication.throttled.rate=250000");
                machines.rolling_restart(|unit| {
                    if unit == "janus-broker" {
                        let status = machines.status().unwrap();
                        assert_eq!(
                            status["under_min_isr_partitions"],
                            serde_json::json!([]),
                            "{status}"
                        );
                        // Build a backlog that the throttled follower needs seconds to replicate.
                        (0..6).for_each(|_| wait_for_acknowledgements(load));
                    }
                });
                janus("config unset broker default follower.replication.throttled.rate");

                load.start_phase("switch both ways");
                janus("mode switch --to raft");
                wait_for_acknowledgements(load);
                let ensemble = [1, 2, 3].map(|it| format!("{}:2181", host(it))).join(",");
                janus(&format!("mode switch --to zookeeper --zookeeper {ensemble}/janus"));
                janus("status --wait");

                load.start_phase("a machine is replaced");
                machines.wipe_and_reinstall(2);
                janus("status --wait");

                load.start_phase("a broker comes and goes");
                machines.add_host(FOURTH_MACHINE);
                machines.wait_for_status("the fourth broker runs", |it| {
                    it["brokers"][3]["state"] == "running"
                });
                janus("topics move --balance --throttle 10MB");
                assert_ne!(machines.status().unwrap()["brokers"][3]["replicas"], 0);
                janus("brokers cordon 4");
                janus("brokers drain 4");
                machines.stop_unit(FOURTH_MACHINE, "janus-broker");
                janus("brokers remove 4");
                janus("status --wait");
                wait_for_acknowledgements(load);
            });
        assert_no_violations(&report_of_load);
    });
}

/// A fourth machine gets a broker, and the first partition of the load moves there.
fn add_a_broker(machines: &Machines) {
    machines.add_host(FOURTH_MACHINE);
    machines.wait_for_status("the fourth broker runs", |status| {
        status["brokers"]
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["id"] == 4 && it["state"] == "running")
    });
    let file = machines.scratch_dir().join("move.json");
    let moved = r#"{"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [4, 2, 3]}]}"#;
    fs::write(&file, moved).unwrap();
    let words = format!(
        "--bootstrap-server {} --reassignment-json-file {}",
        machines.bootstrap,
        file.display()
    );
    kafka_tool("kafka-reassign-partitions", &format!("{words} --execute --throttle 5000000"))
        .run_successfully();
    eventually("the replica has moved", || {
        let verified = kafka_tool("kafka-reassign-partitions", &format!("{words} --verify"));
        verified.run_successfully().contains("is completed").then_some(())
    });
    machines.wait_until_in_sync();
}

/// Waits until one controller leads and the others stand by.
fn wait_for_controllers(machines: &Machines) {
    machines.wait_for_status("the controllers are back", |status| {
        let controllers = status["controllers"].as_array().unwrap();
        let are = |role: &str| controllers.iter().filter(|it| it["role"] == role).count();
        (are("active"), are("standby")) == (1, 2)
    });
}

fn assert_systemd_accepts_the_units(machines: &Machines) {
    for unit in machines.units() {
        let file = format!("/etc/systemd/system/{unit}.service");
        let verified =
            machines.shell(1, &format!("systemd-analyze verify {file}")).run().assert_success();
        // Check stderr too: `systemd-analyze` only warns about unknown keys.
        assert!(!verified.stderr.contains(".service:"), "{verified}");
    }
}

/// The number of the machine that currently has `role`. Broker N and controller 100 + N run on
/// machine N.
fn machine_of(machines: &Machines, role: &str) -> usize {
    let status = machines.wait_until_in_sync();
    let active = status["controller"]["id"].as_u64().unwrap() as usize - 100;
    match role {
        ACTIVE_CONTROLLER => active,
        ENSEMBLE_LEADER => machines.zookeeper_leader(),
        _ => active % 3 + 1,
    }
}

/// The session timeout in the generated files.
fn session_ms(machines: &Machines) -> u64 {
    let file = machines.root(1).join("etc/janus/controller.properties");
    let text = fs::read_to_string(file).unwrap();
    let key = "broker.session.timeout.ms=";
    text.lines().find_map(|line| line.strip_prefix(key)).unwrap().parse().unwrap()
}

/// Formats a disk with the first `machine` code block under `heading` in the recovery runbook. The
/// caller stops and starts the server.
fn format_as_in_runbook(machines: &Machines, number: usize, heading: &str) {
    let steps = tests::manual::examples("docs/operations/recovery.md");
    let step = steps.iter().find(|it| it.heading == heading && it.is_for_machine).unwrap();
    let commands = Vec::from_iter(step.commands.lines().filter(|it| !it.contains("systemctl")));
    let script = format!("CLUSTER_ID=$(cat /etc/janus/cluster-id)\n{}", commands.join("\n"));
    machines.run_admin_script(number, &script);
}

//! Kills servers under load, and verifies the records with the history checker.
//!
//! How long clients waited is printed, not asserted: it depends on the machine.

use lab::load::LoadOptions;
use tests::{FULL_ENSEMBLE, Mode, SHORT_TIMEOUTS, eventually, quick_or_soak, with_cluster};

use crate::support::load::{
    assert_no_violations, under_custom_load, under_load, wait_for_acknowledgements,
};

#[test]
fn nothing_is_lost_when_brokers_and_controllers_are_killed_one_after_the_other() {
    let (broker_kills, controller_kills) = (quick_or_soak(3, 10), quick_or_soak(2, 5));
    with_cluster(&[], |cluster| {
        let report = under_load(cluster, |load| {
            for number in 0..broker_kills {
                load.start_phase(&format!("{}. leader dies", number + 1));
                let broker = cluster.kill(&format!("leader orders {}", number % 6));
                cluster.wait_for_status("every partition is led", |it| it["offline"] == 0);
                cluster.janus_json(&format!("start broker {broker}"));
                cluster.wait_until_in_sync();
                wait_for_acknowledgements(load);
                if number * controller_kills / broker_kills
                    < (number + 1) * controller_kills / broker_kills
                {
                    load.start_phase("active controller dies");
                    let controller = cluster.kill("controller active");
                    cluster.janus_json(&format!("start controller {controller}"));
                    cluster.wait_until_in_sync();
                    wait_for_acknowledgements(load);
                }
            }
        });
        assert_no_violations(&report);
        let faults = report.write_gaps.iter().filter(|gap| gap.name.ends_with("dies"));
        assert_eq!(faults.count(), broker_kills + controller_kills);
    });
}

#[test]
fn a_broker_and_the_active_controller_may_die_together() {
    with_cluster(&[], |cluster| {
        let report = under_load(cluster, |load| {
            load.start_phase("leader and controller die");
            let controller = cluster.kill("controller active");
            let broker = cluster.kill("leader orders 0");
            cluster.wait_for_status("every partition is led", |it| {
                it["offline"] == 0 && !it["controller"].is_null()
            });
            cluster.janus_json(&format!("start broker {broker}"));
            cluster.janus_json(&format!("start controller {controller}"));
            cluster.wait_until_in_sync();
        });
        assert_no_violations(&report);
    });
}

#[test]
fn paused_servers_are_replaced_and_do_no_harm_when_they_resume() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        let report = under_load(cluster, |load| {
            for number in 0..quick_or_soak(1, 3) {
                load.start_phase(&format!("{}. leader pauses", number + 1));
                let leader = cluster.wait_for_leader("orders", number);
                cluster.janus_json(&format!("pause broker {leader}"));
                cluster.wait_for_status("the leader is replaced", |status| {
                    let of_leader = &status["brokers"][leader as usize - 1];
                    of_leader["leaders"] == 0 && status["offline"] == 0
                });
                cluster.janus_json(&format!("resume broker {leader}"));
                cluster.wait_until_in_sync();
                wait_for_acknowledgements(load);

                load.start_phase(&format!("{}. active controller pauses", number + 1));
                let active = cluster.wait_for_active_controller();
                cluster.janus_json(&format!("pause controller {active}"));
                cluster.wait_for_status("the controller is replaced", |status| {
                    status["controller"]["id"].is_i64() && status["controller"]["id"] != active
                });
                cluster.janus_json(&format!("resume controller {active}"));
                // Force a partition leader election. The new active controller must perform it, not
                // the deposed controller that was just resumed.
                let broker = cluster.kill(&format!("leader orders {number}"));
                cluster.wait_for_status("every partition is led", |it| it["offline"] == 0);
                cluster.janus_json(&format!("start broker {broker}"));
                cluster.wait_until_in_sync();
                wait_for_acknowledgements(load);
            }
        });
        assert_no_violations(&report);
    });
}

#[test]
#[ignore = "slow"]
fn soak_all_servers_are_restarted_one_by_one_under_load() {
    with_cluster(&[FULL_ENSEMBLE], |cluster| {
        let busy = |options| LoadOptions { rate: 5_000, ..options };
        let report = under_custom_load(busy, cluster, |load| {
            load.start_phase("rolling restart");
            cluster.janus_json("restart all");
            cluster.wait_until_in_sync();
            wait_for_acknowledgements(load);
        });
        assert_no_violations(&report);
    });
}

#[test]
fn a_write_is_rejected_below_the_minimum_isr() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        let produce = |timeout_ms: u32, value: &'static str| {
            cluster
                .kcat(&format!("-P -t orders -X acks=all -X message.timeout.ms={timeout_ms}"))
                .input(value)
                .run()
        };
        produce(30_000, "three replicas\n").assert_success();
        let leader = cluster.wait_for_leader("orders", 0);
        let [first, second] = [leader % 3 + 1, (leader + 1) % 3 + 1];
        cluster.kill(&format!("broker {first}"));
        produce(30_000, "two replicas\n").assert_success();
        cluster.kill(&format!("broker {second}"));
        let isr_is_one = || {
            let isr = &cluster.janus_json("topics describe orders")[0]["partitions"][0]["isr"];
            (isr.as_array().unwrap().len() == 1).then_some(())
        };
        eventually("only the leader is in sync", isr_is_one);
        let refused = produce(2_000, "one replica\n");
        assert_eq!(refused.status.code(), Some(1), "{refused}");
        cluster.janus_json("start all");
        cluster.wait_until_in_sync();
        produce(30_000, "three again\n").assert_success();
        let read = cluster.kcat("-C -t orders -o beginning -e -q").run_successfully();
        assert_eq!(read, "three replicas\ntwo replicas\nthree again\n");
    });
}

#[test]
fn everything_acknowledged_survives_the_death_of_all_processes() {
    with_cluster(&[FULL_ENSEMBLE], |cluster| {
        cluster.create_topic("numbers", 1, &[]);
        let numbers = |from: usize, to: usize| -> String {
            (from..to).map(|number| format!("{number}\n")).collect()
        };
        let group = "-G counters -X auto.offset.reset=earliest -e -q numbers";
        cluster.kcat("-P -t numbers -X acks=all").input(numbers(0, 100)).run_successfully();
        assert_eq!(cluster.kcat(group).run_successfully(), numbers(0, 100));
        cluster.kcat("-P -t numbers -X acks=all").input(numbers(100, 150)).run_successfully();

        let report = under_load(cluster, |load| {
            load.start_phase("all processes die");
            let killed = cluster.janus_json("kill all");
            let servers = killed["servers"].as_array().unwrap().len();
            assert_eq!(servers, if cluster.mode == Mode::ZooKeeper { 9 } else { 6 });
            cluster.janus_json("start all");
            cluster.wait_until_in_sync();
        });
        assert_no_violations(&report);
        assert_eq!(cluster.kcat(group).run_successfully(), numbers(100, 150));
    });
}

#[test]
fn a_dead_broker_is_fenced_by_session_expiry_if_death_detection_is_off() {
    with_cluster(&[SHORT_TIMEOUTS, "janus.fence.on.process.death=false"], |cluster| {
        let report_of_load = under_load(cluster, |load| {
            load.start_phase("leader dies");
            let broker = cluster.kill("leader orders 0");
            cluster.wait_for_status("the leader is replaced", |status| {
                status["brokers"][broker as usize - 1]["leaders"] == 0 && status["offline"] == 0
            });
            cluster.janus_json(&format!("start broker {broker}"));
            cluster.wait_until_in_sync();
        });
        assert_no_violations(&report_of_load);
        let said = |words: &str| cluster.logs().iter().any(|(_, log)| log.contains(words));
        assert!(said("its session expired"));
        assert!(!said("its process has exited"));
    });
}

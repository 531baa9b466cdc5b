//! Tests changing a deployment's settings, disks, controllers and mode with the documented
//! commands.

use std::fs;

use serde_json::json;
use tests::{Machines, Mode, eventually, host, with_secured_machines_in};

/// Runs `janus deploy update` with `flags`, and returns its warnings.
fn run_deploy_update(machines: &Machines, flags: &str) -> String {
    let update = machines.janus(&format!("deploy update {flags} --out"));
    update.argument(machines.deployment_dir()).run().assert_success().stderr
}

fn install(machines: &Machines, number: usize, flags: &str) {
    machines.copy_files(number);
    machines.run_admin_script(number, &format!("./start {flags}"));
}

fn wait_for_problem(machines: &Machines, text: &str) {
    machines.wait_for_status(text, |it| it["problems"].to_string().contains(text));
}

#[test]
fn settings_and_a_disk_are_installed_without_losing_edits() {
    with_secured_machines_in(Mode::Raft, |machines| {
        machines.wait_for_status("nothing is wrong or left out", |status| {
            ["problems", "unchecked", "uncompared"].iter().all(|it| status[it] == json!([]))
        });
        let shared = "log.retention.hours=-1\nlog.dirs = /var/lib/janus/broker, /disk1\n";
        fs::write(machines.deployment_dir().join("cluster.properties"), shared).unwrap();
        assert_eq!(run_deploy_update(machines, ""), "");

        machines.copy_files(1);
        machines.run_admin_script(
            1,
            "mkdir -p -m 700 /disk1/lost+found; echo '#' >>/etc/janus/broker.properties",
        );
        let error = machines.shell(1, "./start --update").run().expect_failure(1);
        assert!(error.contains("may have been edited on this host"), "{error}");
        machines.run_admin_script(1, "./start --overwrite; test ! -e /disk1/meta.properties");
        machines.run_admin_script(1, "./start --format; systemctl restart janus-broker");
        wait_for_problem(
            machines,
            "log.retention.ms is -1 on broker 1, and unset on brokers 2 and 3",
        );
        machines.janus("status --wait").run_successfully();

        let without_disk = "cp broker.properties saved; sed -i 's|, /disk1||' broker.properties
            ./start --update && status=0 || status=$?; mv saved broker.properties; exit $status";
        let error = machines.shell(1, without_disk).run().expect_failure(1);
        assert!(error.contains("no longer lists /disk1"), "{error}");

        let without_keys = "cp broker.properties saved; sed -i s/server.pem/none/ broker.properties
            ./start --update && status=0 || status=$?; mv saved broker.properties; exit $status";
        let error = machines.shell(1, without_keys).run().expect_failure(1);
        assert!(error.contains("the broker cannot run with its new files"), "{error}");
        // A unit that an earlier run has installed is replaced, but not an edit of it.
        let old_unit = "unit=/etc/systemd/system/janus-broker.service
            sed 's/ mincore//' janus-broker.service >old; cp old /etc/janus/.installed/janus-broker.service
            cp old $unit; echo '#' >>$unit; ./start --update; ! cmp -s janus-broker.service $unit || exit 1
            cp old $unit; ./start --update; cmp janus-broker.service $unit";
        machines.run_admin_script(1, old_unit);
        machines.run_admin_script(2, "echo num.io.threads=3 >>/etc/janus/broker.properties");
        wait_for_problem(machines, "/etc/janus/broker.properties changes num.io.threads");

        machines.allow_logged_error("log directory /disk1 is offline");
        for (cause, advice) in [
            ("rm -r /etc/systemd/system/janus-broker.service.d", "ReadWritePaths"),
            ("./start; chown -R root:root /disk1", "chown -R janus:janus"),
        ] {
            machines.kill_unit(1, "janus-broker");
            machines.run_admin_script(1, &format!("{cause}; systemctl start janus-broker"));
            eventually(advice, || {
                fs::read_to_string(machines.log_path(1, "janus-broker"))
                    .ok()
                    .filter(|it| it.contains(advice))
            });
        }
        // Make the fake `systemctl` report pid 0, as systemd does for a unit that has exited.
        let error = machines
            .shell(1, "echo 'echo 0' >>/usr/local/bin/systemctl; ./start")
            .run()
            .expect_failure(1);
        assert!(error.contains("exited after its start"), "{error}");
        let other = format!("rm /etc/janus/cluster-id; echo {} >host; ./start", host(2));
        assert!(machines.shell(1, &other).run().expect_failure(1).contains("is another machine"));
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_removed_broker_stays_away_and_a_certificate_is_renewed() {
    with_secured_machines_in(Mode::Raft, |machines| {
        let janus = |words: &str| machines.janus(words).run_successfully();
        janus("status --wait");
        run_deploy_update(machines, &format!("--add {0} --racks {0}=east", host(4)));
        machines.add_machine(4);
        machines.wait_for_status("broker 4 runs", |it| it["brokers"][3]["rack"] == "east");
        janus("brokers cordon 1");
        janus("brokers drain 1");
        machines.run_admin_script(1, "systemctl disable --now janus-broker");
        janus("brokers remove 1");

        // Neither the old files nor the new ones bring the broker back.
        install(machines, 1, "--update");
        assert!(!machines.is_running(1, "janus-broker"));
        run_deploy_update(machines, &format!("--brokers {}", [2, 3, 4].map(host).join(",")));
        let renew = machines.janus("security init --renew --out");
        renew.argument(machines.deployment_dir()).run_successfully();
        let certificate = || fs::read(machines.root(1).join("etc/janus/server.pem")).unwrap();
        let old = certificate();
        install(machines, 1, "--update");
        assert_ne!(certificate(), old);
        machines.run_admin_script(1, "./start; systemctl restart janus-controller");
        assert!(!machines.is_running(1, "janus-broker"));
        let status = machines.wait_for_status("only the racks of two brokers are missing", |it| {
            let reasons = it["reasons"].as_array().unwrap();
            reasons.len() == 1 && reasons[0]["condition"] == "broker_without_rack"
        });
        assert_eq!(status["brokers"].as_array().unwrap().len(), 3);
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_machine_is_replaced_after_the_controllers_and_the_mode_have_changed() {
    with_secured_machines_in(Mode::Raft, |machines| {
        let janus = |words: &str| machines.janus(words).run_successfully();
        janus("status --wait");
        janus("topics create orders");
        machines.janus("produce orders").input("kept\n").run_successfully();
        machines.add_host(4);

        let hosts = [2, 3, 4].map(host);
        let warnings = run_deploy_update(machines, &format!("--controllers {}", hosts.join(",")));
        assert!(warnings.contains("but the files have [102, 103, 104]"), "{warnings}");
        install(machines, 4, "--update");
        eventually("the controller is added", || {
            machines
                .janus(&format!("quorum add 104@{}:9093", host(4)))
                .run()
                .status
                .success()
                .then_some(())
        });
        machines.run_admin_script(1, "systemctl disable --now janus-controller");
        janus("quorum remove 101");
        (1..=3).for_each(|it| install(machines, it, "--update"));
        assert!(!machines.is_running(1, "janus-controller"));
        machines.rolling_restart(|_| {});

        run_deploy_update(machines, &format!("--ensemble {}", hosts.join(",")));
        (2..=4).for_each(|it| install(machines, it, "--update"));
        let target = format!("--to zookeeper --zookeeper {}:2181/janus", hosts.join(":2181,"));
        eventually("the ensemble serves", || {
            machines.janus(&format!("mode plan {target}")).run().status.success().then_some(())
        });
        janus(&format!("mode switch {target}"));
        assert!(run_deploy_update(machines, "").contains("the cluster runs in zookeeper mode"));
        run_deploy_update(machines, "--mode zookeeper");

        machines.wipe_and_reinstall(3);
        let status = machines.wait_for_status("all is well", |it| it["problems"] == json!([]));
        assert_eq!(status["zookeeper"]["servers"].as_array().unwrap().len(), 3);
        assert_eq!(janus("consume orders --from-beginning --until-end"), "kept\n");
    });
}

//! Follows the recovery runbooks on three machines with TLS, SCRAM, ACLs and two disks per broker.

use std::cell::Cell;
use std::fs;

use tests::manual::{Example, examples, missing_lines};
use tests::{Machines, Mode, Program, binaries, eventually, host, with_secured_machines_in};

const RECOVERY: &str = "docs/operations/recovery.md";
const BROKER: &str = "janus-broker";
const CONTROLLER: &str = "janus-controller";
const ALL: &[usize] = &[1, 2, 3];

/// A simulated operator, who runs the manual's commands with the shell variables that they need.
struct Operator<'a> {
    machines: &'a Machines,
    variables: Vec<(&'static str, String)>,
    records: Cell<usize>,
}

/// The steps of a runbook for a deployed cluster.
fn runbook_steps(page: &str, heading: &str) -> Vec<Example> {
    let mut steps = examples(page);
    steps.retain(|it| it.heading == heading && (it.is_for_machine || !it.is_for_local));
    assert!(!steps.is_empty(), "{page} has no runbook {heading}");
    for step in &mut steps {
        // Drop the expected output lines that name the newest copy of the metadata, because they
        // vary with the incident. The tests on local clusters check those lines.
        let is_general =
            |line: &&str| !line.contains(", offset ") && !line.contains("recovered from");
        step.shown = Vec::from_iter(step.shown.lines().filter(is_general)).join("\n");
        for number in ALL {
            step.commands =
                step.commands.replace(&format!("kafka{number}.example"), &host(*number));
        }
    }
    steps
}

fn lockout_runbook_steps() -> Vec<Example> {
    runbook_steps("docs/security/users.md", "Locked out")
}

impl<'a> Operator<'a> {
    /// Customizes the brokers' config files as an operator might, then produces records and commits
    /// a group offset.
    fn set_up_cluster(machines: &'a Machines) -> Self {
        machines.allow_logged_error("metadata store rejected");
        for number in ALL {
            machines.kill_unit(*number, BROKER);
            let script = "sed -i 's|^log.dirs=.*|&,/disk1|; s|listeners=|listeners = |' /etc/janus/broker.properties
                printf offsets.topic.num.partitions=2 >>/etc/janus/broker.properties
                ./start --format";
            machines.run_admin_script(*number, script);
        }
        let path = |name: &str| machines.deployment_dir().join(name).display().to_string();
        let cluster_id = fs::read_to_string(machines.root(1).join("etc/janus/cluster-id")).unwrap();
        let variables = vec![
            ("JANUS_BOOTSTRAP", machines.bootstrap.to_string()),
            ("JANUS_SECRET_FILE", path("secret")),
            ("JANUS_COMMAND_CONFIG", path("client.properties")),
            ("CLUSTER_ID", cluster_id.trim().to_owned()),
            ("CONTROLLERS", [1, 2, 3].map(|it| format!("10{it}@{}:9093", host(it))).join(",")),
            ("CONFIG", "/etc/janus/broker.properties".into()),
            ("RESCUE", format!("{}:9099", host(1))),
            ("SECURITY", path("")),
        ];
        let operator = Self { machines, variables, records: Cell::new(0) };
        machines.wait_until_in_sync();
        machines.janus("topics create orders --partitions 1").run_successfully();
        operator.produce();
        machines
            .janus("groups reset-offsets billing --topic orders --to earliest --execute")
            .run_successfully();
        operator.produce_and_verify();
        operator
    }

    /// Runs runbook steps and returns the last output. `targets` lists the machines for each step
    /// that runs on a server's machine.
    fn run_steps(&self, steps: &[Example], targets: &[&[usize]]) -> String {
        let path = format!("{}:{}", binaries().display(), std::env::var("PATH").unwrap());
        let shell = || {
            let shell = Program::new("bash").env("PATH", &path);
            self.variables.iter().fold(shell, |shell, (name, value)| shell.env(name, value))
        };
        let variables =
            Vec::from_iter(self.variables.iter().map(|(name, value)| format!("{name}={value}")));
        let (mut targets, mut output) = (targets.iter(), String::new());
        for step in steps {
            if !step.is_for_machine {
                output = step.run_and_check_output(shell);
                eprintln!("$ {}{output}", step.commands);
                continue;
            }
            for number in *targets.next().expect("machines for every such step") {
                self.machines.run_admin_script(
                    *number,
                    &format!("{}\n{}", variables.join(" "), step.commands),
                );
            }
        }
        assert_eq!(targets.next(), None);
        output
    }

    fn produce(&self) {
        let start = self.records.replace(self.records.get() + 10);
        let values: String = (start..start + 10).map(|it| format!("{it}\n")).collect();
        self.machines.janus("produce orders").input(values).run_successfully();
    }

    fn produce_and_verify(&self) {
        self.machines.janus("status --wait").run_successfully();
        self.produce();
        let expected: String = (0..self.records.get()).map(|it| format!("{it}\n")).collect();
        assert_eq!(
            self.machines.janus("consume orders --from-beginning --until-end").run_successfully(),
            expected
        );
        let group = self.machines.janus("groups describe billing -o json").run_successfully();
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&group).unwrap()["lag"],
            self.records.get()
        );
    }

    fn lose_disks(&self, numbers: &[usize], unit: &str) {
        numbers.iter().for_each(|it| self.machines.kill_unit(*it, unit));
        let paths = match unit {
            BROKER => "/var/lib/janus/broker /disk1",
            CONTROLLER => "/var/lib/janus/controller",
            _ => "/var/lib/zookeeper/version-2",
        };
        for number in numbers {
            self.machines.run_admin_script(*number, &format!("rm -r {paths}"));
        }
    }

    /// Runs `script` while the brokers are down.
    fn restart_brokers_with_script(&self, script: &str) {
        for number in ALL {
            // Wait for the broker's metadata checkpoint, which is written in the background.
            let copy =
                self.machines.root(*number).join("var/lib/janus/broker/janus-metadata-checkpoint");
            eventually("the broker has saved the metadata", || {
                fs::read(&copy)
                    .ok()?
                    .windows(18)
                    .any(|it| it == b"__consumer_offsets")
                    .then_some(())
            });
            self.machines.kill_unit(*number, BROKER);
            self.machines.run_admin_script(*number, &format!("{script}\nsystemctl start {BROKER}"));
        }
    }

    fn recover_quorum(&self) {
        let mut steps = runbook_steps(RECOVERY, "Lost quorum");
        // Accept two variants of the output. The manual shows a recovery from a broker's copy of
        // the metadata, but the surviving controller's copy may be newer.
        let of_broker = std::mem::take(&mut steps[2].shown);
        let of_controller = of_broker
            .replace("no responding broker had received", "only lost or silent servers had");
        let output = self.run_steps(&steps[..3], &[ALL]);
        let shown =
            if output.contains("recovered from broker") { of_broker } else { of_controller };
        assert_eq!(missing_lines(&shown, &output), [] as [&str; 0], "{output}");
        self.machines.wait_for_status("the missing voters are reported", |status| {
            status["health"] == "degraded" && status["problems"].to_string().contains("has 1 voter")
        });
        self.run_steps(&steps[3..], &[&[2, 3]]);
        self.produce_and_verify();
    }
}

fn with_operator(mode: Mode, test: impl FnOnce(&Operator<'_>)) {
    with_secured_machines_in(mode, |machines| test(&Operator::set_up_cluster(machines)));
}

#[test]
fn lost_store_with_restarted_brokers() {
    with_operator(Mode::Raft, lose_and_recover_store);
}

#[test]
#[ignore = "slow"]
fn soak_lost_ensemble_with_restarted_brokers() {
    with_operator(Mode::ZooKeeper, lose_and_recover_store);
}

fn lose_and_recover_store(operator: &Operator<'_>) {
    operator.lose_disks(ALL, CONTROLLER);
    if operator.machines.mode == Mode::ZooKeeper {
        operator.lose_disks(ALL, "zookeeper");
        ALL.iter().for_each(|it| operator.machines.start_unit(*it, "zookeeper"));
    }
    operator.restart_brokers_with_script("");
    let steps = runbook_steps(RECOVERY, "Lost store");
    operator.run_steps(&steps[..3], &[ALL, ALL]);
    let [(_, id), (_, controllers)] = &operator.variables[3..5] else { unreachable!() };
    eventually("status names the cause without a broker", || {
        let status = operator
            .machines
            .janus(&format!("status --controllers {controllers} --cluster-id {id}"));
        status.run().stderr.contains("metadata store rejected").then_some(())
    });
    operator.run_steps(&steps[3..], &[]);
    operator.produce_and_verify();
}

#[test]
#[ignore = "slow"]
fn soak_lost_quorum_with_running_and_with_restarted_brokers() {
    with_operator(Mode::Raft, |operator| {
        // The runbook starts all controllers, and says that those without a disk exit again.
        operator.machines.allow_logged_error("/var/lib/janus/controller is not formatted");
        operator.lose_disks(&[2, 3], CONTROLLER);
        operator.recover_quorum();
        operator.lose_disks(&[2, 3], CONTROLLER);
        operator.restart_brokers_with_script("");
        operator.recover_quorum();
    });
}

#[test]
#[ignore = "slow"]
fn soak_lost_disk_lost_password_and_lost_machines() {
    with_operator(Mode::Raft, |operator| {
        operator.lose_disks(&[2], BROKER);
        let mut lost_disk = runbook_steps(RECOVERY, "Lost disk");
        // Skip steps 3 to 5 of the "Lost disk" runbook: they are needed only if the disk held a
        // partition's last in-sync replica.
        lost_disk.drain(2..5);
        operator.run_steps(&lost_disk, &[&[2], ALL]);
        operator.produce_and_verify();

        operator.machines.janus("users delete admin --yes").run_successfully();
        operator.run_steps(&lockout_runbook_steps(), &[&[1], &[1], &[1]]);
        operator.produce_and_verify();
        assert!(std::net::TcpStream::connect((host(1), 9099)).is_err());

        operator.lose_disks(&[2, 3], CONTROLLER);
        operator.lose_disks(&[2, 3], BROKER);
        operator.run_steps(&runbook_steps(RECOVERY, "Lost machines"), &[&[1], &[2, 3]]);
        operator.produce_and_verify();
    });
}

#[test]
#[ignore = "slow"]
fn soak_lost_store_without_a_copy() {
    with_operator(Mode::Raft, |operator| {
        operator.lose_disks(ALL, CONTROLLER);
        operator.restart_brokers_with_script(
            "find /var/lib/janus /disk1 -name 'janus-metadata-checkpoint*' -delete",
        );
        let (from_logs, locked_out) =
            (runbook_steps(RECOVERY, "If no copy is left"), lockout_runbook_steps());
        operator.run_steps(&runbook_steps(RECOVERY, "Lost store")[..3], &[ALL, ALL]);
        operator.run_steps(&from_logs[..2], &[]);
        operator.run_steps(&locked_out[1..], &[&[1], &[1], &[1]]);
        operator.run_steps(&from_logs[2..], &[]);
        operator.produce_and_verify();
    });
}

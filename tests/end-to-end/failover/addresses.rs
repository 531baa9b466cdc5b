//! Tests server addresses and node ids that operators duplicate, abbreviate or change later.

use std::fs;

use serde_json::Value;
use tests::{
    Cluster, Machines, Program, binaries, eventually, janus, with_bare_machines, with_cluster,
};

const MACHINES: [usize; 3] = [1, 2, 3];
const UNITS: [&str; 2] = ["janus-broker", "janus-controller"];

/// Builds the command for a new broker that has an empty disk and broker 1's config file, with
/// `changes` applied.
fn format_copy_of_broker_1(cluster: &Cluster, name: &str, changes: &[(&str, &str)]) -> Program {
    let directory = cluster.scratch_dir().join(name);
    let own = [
        ("log.dirs", directory.to_str().unwrap()),
        ("listeners", "PLAINTEXT://127.0.0.1:0,REPLICATION://127.0.0.1:0"),
        ("janus.metrics.listener", ""),
    ];
    let text = fs::read_to_string(cluster.data_dir().join("broker-1/server.properties")).unwrap();
    let text = own
        .iter()
        .chain(changes)
        .fold(text, |text, (key, value)| config::set_in_text(&text, key, value));
    let file = directory.with_extension("properties");
    fs::write(&file, text).unwrap();
    let id = cluster.status()["cluster_id"].take();
    janus(&format!("format --cluster-id={} --config", id.as_str().unwrap()))
        .argument(&file)
        .run_successfully();
    Program::new(binaries().join("janus-broker")).argument(file)
}

#[test]
fn a_copied_id_or_address_is_reported_on_both_sides() {
    with_cluster(
        &["--brokers 1", "--controllers 1", "broker.session.timeout.ms=4000"],
        |cluster| {
            let problem = |text: &str| {
                cluster.wait_for_status(text, |it| it["problems"].to_string().contains(text))
            };
            let is_logged = |text| {
                cluster
                    .logs()
                    .iter()
                    .any(|(name, log)| name == "controller-101" && log.contains(text))
            };
            let duplicate = "a second process with the id of broker 1";
            cluster.allow_logged_error(duplicate);
            let copy = format_copy_of_broker_1(cluster, "waiting", &[]).start();
            let timeout = [("initial.broker.registration.timeout.ms", "500")];
            let error =
                format_copy_of_broker_1(cluster, "exiting", &timeout).run().expect_failure(2);
            assert!(error.contains("another process is registered as broker 1"), "{error}");
            assert_ne!(problem("cannot register as broker 1")["health"], "healthy");
            assert!(is_logged(duplicate));
            cluster.janus("stop broker 1").run_successfully();
            cluster.janus("start broker 1").run_successfully();
            cluster.wait_until_in_sync();
            copy.kill();
            let log = copy.close_stdin_and_wait().1.join("\n");
            assert!(
                log.contains("WARN the registration was rejected") && !log.contains("is unfenced"),
                "{log}"
            );

            let advertised = format!("PLAINTEXT://{}", cluster.bootstrap);
            let changes = [("node.id", "2"), ("advertised.listeners", &advertised)];
            let mut second = format_copy_of_broker_1(cluster, "second", &changes).start();
            let shared = "brokers 2 and 1 both advertise";
            second.wait_for_line("a warning", |line| line.contains(shared));
            assert!(is_logged(shared));
            assert_eq!(problem("2 advertise the same address")["health"], "failing");
        },
    );
}

/// Three test machines without DNS, with consecutive IP addresses after `192.0.2.{base}`.
struct MachinesWithoutDns<'a> {
    machines: &'a Machines,
    base: usize,
}

impl MachinesWithoutDns<'_> {
    fn ip(&self, number: usize) -> String {
        format!("192.0.2.{}", self.base + number)
    }

    fn join_per_machine(&self, entry: impl Fn(usize, String) -> String) -> String {
        MACHINES.map(|number| entry(number, self.ip(number))).join(", ")
    }

    fn voters_setting(&self) -> String {
        format!(
            "controller.quorum.voters={}",
            self.join_per_machine(|n, ip| format!("10{n}@{ip}:9093"))
        )
    }

    /// Writes all files and starts Janus. `store` is the line that selects the mode.
    fn install_and_start(&self, store: &str) {
        let machines = self.machines;
        for n in MACHINES {
            machines.set_address(n, &self.ip(n));
            machines.write_file(n, "/etc/janus/secret", "a secret that is only used by this test");
            let broker = format!(
                "node.id={n}\nlisteners=PLAINTEXT://{}:9092\n{}",
                self.ip(n),
                self.voters_setting()
            );
            let host = ["0.0.0.0", "", "[::]"][n - 1];
            let controller = format!("node.id=10{n}\nlisteners=CONTROLLER://{host}:9093\n{store}");
            for (unit, own) in UNITS.into_iter().zip([broker, controller]) {
                let file = format!("/etc/janus/{unit}.properties");
                let text = format!(
                    "{own}\nlog.dirs=/srv/{unit}\njanus.cluster.secret.file=/etc/janus/secret\n"
                );
                machines.write_file(n, &file, &text);
                machines.write_unit(n, unit, &format!("/usr/local/bin/{unit} {file}"));
                let format = "janus format --ignore-formatted --cluster-id MkU3OEVBNTcwNTJENDM2Qg";
                machines.shell(n, &format!("{format} --config {file}")).run_successfully();
                machines.start_unit(n, unit);
            }
        }
    }

    fn stop(&self) {
        for unit in UNITS {
            MACHINES.into_iter().for_each(|n| self.machines.stop_unit(n, unit));
        }
    }

    /// Starts the ZooKeeper ensemble. The name `zk.test` resolves to all its servers.
    fn start_ensemble(&self) {
        let machines = self.machines;
        machines.write_hosts(&MACHINES.map(|n| format!("{} zk.test\n", self.ip(n))).concat());
        let servers = MACHINES.map(|n| format!("server.{n}={}:2888:3888\n", self.ip(n))).concat();
        let config = "tickTime=1000\ninitLimit=20\nsyncLimit=5\ndataDir=/srv/zk\nclientPort=2181\n\
                      admin.enableServer=false\n";
        let command = "/usr/bin/java -XX:TieredStopAtLevel=1 -cp /usr/share/java/zookeeper.jar \
                       org.apache.zookeeper.server.quorum.QuorumPeerMain /srv/zoo.cfg";
        for n in MACHINES {
            machines.write_file(n, "/srv/zoo.cfg", &format!("{config}{servers}"));
            machines.write_file(n, "/srv/zk/myid", &n.to_string());
            machines.write_unit(n, "zookeeper", command);
            machines.start_unit(n, "zookeeper");
        }
    }

    fn janus(&self, words: &str) -> Program {
        let bootstrap = self.join_per_machine(|_, ip| format!("PLAINTEXT://{ip}:9092"));
        self.machines.shell(3, &format!("janus --bootstrap '{bootstrap}' {words}"))
    }

    /// Waits until `janus status` shows the given mode and health, and every server's current
    /// address.
    fn wait_for_mode_and_health(&self, mode: &str, health: &str) -> Value {
        eventually(&format!("{health} in {mode} mode at {}", self.ip(1)), || {
            let status: Value =
                serde_json::from_str(&self.janus("status -o json").run().stdout).ok()?;
            let is_current = |n: usize| {
                let broker = &status["brokers"][n - 1];
                status["controllers"][n - 1]["endpoint"] == format!("{}:9093", self.ip(n))
                    && broker["host"] == self.ip(n)
                    && broker["state"] == "running"
            };
            (status["mode"] == mode
                && status["health"] == health
                && MACHINES.into_iter().all(is_current))
            .then_some(status)
        })
    }
}

#[test]
#[ignore = "slow"]
fn soak_three_machines_change_all_addresses_and_switch_both_ways() {
    with_bare_machines(|machines| {
        let mut written = String::new();
        let mut write_and_read = |site: &MachinesWithoutDns<'_>, line: &str| {
            site.janus("produce orders").input(line).run_successfully();
            written.push_str(line);
            assert_eq!(
                site.janus("consume orders --from-beginning --until-end").run_successfully(),
                written
            );
        };
        let start_at = |base| {
            let site = MachinesWithoutDns { machines, base };
            site.install_and_start(&site.voters_setting());
            site.wait_for_mode_and_health("raft", "healthy");
            site
        };
        machines.write_hosts("127.0.0.1 localhost\n");
        let site = start_at(0);
        site.janus("topics create orders --partitions 1 --replication-factor 3").run_successfully();
        write_and_read(&site, "first\n");
        site.stop();

        let site = start_at(10);
        write_and_read(&site, "moved\n");

        site.start_ensemble();
        let target =
            format!("--to zookeeper --zookeeper '{},/janus'", site.join_per_machine(|_, ip| ip));
        eventually("the ensemble serves", || {
            site.janus(&format!("mode plan {target}")).run().status.success().then_some(())
        });
        site.janus(&format!("mode switch {target}")).run_successfully();
        site.wait_for_mode_and_health("zookeeper", "healthy");
        write_and_read(&site, "in ZooKeeper mode\n");
        site.stop();

        // Restart in a harder setup: no controller's config file has its own address, and the first
        // ZooKeeper server that `zk.test` resolves to is paused.
        machines.pause_unit(1, "zookeeper");
        site.install_and_start("zookeeper.connect=zk.test/janus");
        let status = site.wait_for_mode_and_health("zookeeper", "degraded");
        assert_eq!(status["zookeeper"]["servers"].as_array().unwrap().len(), 3, "{status}");
        write_and_read(&site, "with one name\n");

        site.janus("mode switch --to raft").run_successfully();
        site.wait_for_mode_and_health("raft", "healthy");
        site.stop();

        // Change the IP addresses again. This time the raft voters come from a mode switch instead
        // of a config file.
        write_and_read(&start_at(20), "moved again\n");
    });
}

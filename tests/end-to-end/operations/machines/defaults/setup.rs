//! Starts a cluster in each way that the manual offers, with only addresses and directories.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::Value;
use tests::{Machines, Program, eventually, host, janus, janus_of_release};

use super::disk::Disk;
use crate::operations::machines::image_backups::{AS_USER, install_image};

pub(super) const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const ROLES: [&str; 2] = ["controller", "broker"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Way {
    /// Files written by hand, and `janus format`.
    Files,
    /// `janus up`, with the directories of broker N and controller 100 + N on disk N.
    Up,
    /// The same in ZooKeeper mode, with ZooKeeper server N on disk N.
    UpWithZooKeeper,
    /// The same as `Up`, but the previous release has created the cluster.
    Upgraded,
    Deploy,
    /// The entry point of the image, with both roles in each container.
    Image,
}

/// A cluster whose machines each have one disk, one broker and one controller.
pub(super) struct Setup<'a> {
    machines: &'a Machines,
    way: Way,
    pub(super) disks: Vec<Disk>,
    pub(super) bootstrap: String,
}

impl<'a> Setup<'a> {
    pub(super) fn start(machines: &'a Machines, way: Way, size: usize) -> Self {
        let disk = |number| {
            let image = machines.scratch_dir().join(format!("disk-{number}"));
            Disk::create(image, machines.root(number).join("var/lib/janus"))
        };
        let disks = (1..=size).map(disk).collect();
        let mut setup = Self { machines, way, disks, bootstrap: String::new() };
        setup.bootstrap = setup.list(|number| format!("{}:9092", host(number)));
        match way {
            Way::Files => setup.numbers().for_each(|number| setup.write_files(number)),
            Way::Up | Way::UpWithZooKeeper | Way::Upgraded => {
                setup.bootstrap = setup.create_local_cluster();
            }
            Way::Deploy => setup.deploy(),
            Way::Image => setup.numbers().for_each(|number| setup.create_container(number)),
        }
        setup.start_stopped_servers();
        setup
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = usize> + use<> {
        1..=self.disks.len()
    }

    fn list(&self, entry: impl Fn(usize) -> String) -> String {
        Vec::from_iter(self.numbers().map(entry)).join(",")
    }

    fn write_files(&self, number: usize) {
        let (machines, name) = (self.machines, host(number));
        let voters = self.list(|it| format!("{}@{}:9093", 100 + it, host(it)));
        machines.write_file(number, "/etc/janus/secret", "a secret that all servers share\n");
        machines.write_file(number, "/etc/janus/cluster-id", CLUSTER_ID);
        for (role, id, listener) in [
            ("controller", 100 + number, format!("CONTROLLER://{name}:9093")),
            ("broker", number, format!("PLAINTEXT://{name}:9092")),
        ] {
            let text = format!(
                "node.id={id}\nlog.dirs=/var/lib/janus/{role}\nlisteners={listener}\n\
                 controller.quorum.voters={voters}\njanus.cluster.secret.file=/etc/janus/secret\n"
            );
            let (unit, file) = (format!("janus-{role}"), format!("/etc/janus/{role}.properties"));
            machines.write_file(number, &file, &text);
            machines.write_unit(number, &unit, &format!("/usr/local/bin/{unit} {file}"));
            self.format(number, role, "root");
        }
    }

    fn format(&self, number: usize, role: &str, user: &str) {
        let script = format!(
            "install -d -o {user} /var/lib/janus/{role}\n\
             runuser -u {user} -- janus format --config /etc/janus/{role}.properties \
             --cluster-id \"$(cat /etc/janus/cluster-id)\""
        );
        self.machines.shell(number, &script).run_successfully();
    }

    /// Returns the bootstrap servers.
    fn create_local_cluster(&self) -> String {
        let size = self.disks.len();
        let mut words = format!("up --detach -o json --brokers {size} --controllers {size}");
        let mut roles = Vec::from(ROLES);
        if self.way == Way::UpWithZooKeeper {
            words += &format!(" --mode zookeeper --zookeepers {size}");
            roles.push("zookeeper");
        }
        let up = match self.way {
            Way::Upgraded => {
                let old = std::env::var_os("JANUS_RELEASED_BIN_DIR").unwrap();
                let data = self.machines.scratch_dir().join("local");
                janus_of_release(old.as_ref(), "--data").argument(data).split_args(&words)
            }
            _ => self.local(&words),
        };
        let up: Value = serde_json::from_str(&up.run_successfully()).unwrap();
        self.local("down").run_successfully();
        for (number, disk) in self.numbers().zip(&self.disks) {
            for (role, id) in roles.iter().zip([100 + number, number, number]) {
                let data = self.machines.scratch_dir().join(format!("local/{role}-{id}/data"));
                let moved = disk.mount_point.join(role);
                Program::new("mv").argument(&data).argument(&moved).run_successfully();
                symlink(moved, data).unwrap();
            }
            Program::new("sync").argument("-f").argument(&disk.mount_point).run_successfully();
        }
        up["bootstrap"].as_str().unwrap().to_owned()
    }

    fn local(&self, words: &str) -> Program {
        janus("--data").argument(self.machines.scratch_dir().join("local")).split_args(words)
    }

    fn deploy(&self) {
        let init = janus(&format!("deploy init --insecure --hosts {} --out", self.list(host)));
        init.argument(self.machines.deployment_dir()).run_successfully();
        for number in self.numbers() {
            self.machines.copy_files(number);
            self.machines.run_guide_commands(number, "start");
        }
    }

    fn create_container(&self, number: usize) {
        install_image(self.machines, number);
        let mut variables = format!("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://{}:9092", host(number));
        if self.disks.len() > 1 {
            let voters = self.list(|it| format!("{it}@{}:9093", host(it)));
            variables +=
                &format!(" KAFKA_NODE_ID={number} KAFKA_CONTROLLER_QUORUM_VOTERS={voters}");
        }
        let command = format!("{AS_USER} env PATH=/usr/local/bin {variables} janus-server");
        self.machines.write_unit(number, "janus-server", &command);
    }

    fn units(&self) -> &'static [&'static str] {
        match self.way {
            Way::Files | Way::Deploy => self.machines.units(),
            Way::Up | Way::UpWithZooKeeper | Way::Upgraded => &[],
            Way::Image => &["janus-server"],
        }
    }

    /// Waits until the units of a machine have ended, after its servers were killed.
    pub(super) fn reap(&self, number: usize) {
        self.units().iter().for_each(|unit| self.machines.kill_unit(number, unit));
    }

    /// Also waits until all brokers run, and all replicas are in sync.
    pub(super) fn start_stopped_servers(&self) {
        if matches!(self.way, Way::Up | Way::UpWithZooKeeper | Way::Upgraded) {
            self.local("up --detach").run_successfully();
        }
        for number in self.numbers() {
            let units = self.units().iter().filter(|it| !self.machines.is_running(number, it));
            units.for_each(|unit| self.machines.start_unit(number, unit));
        }
        eventually("all replicas are in sync", || {
            let status = self.janus("status -o json").run().stdout;
            let status: Value = serde_json::from_str(&status).ok()?;
            let running =
                status["brokers"].as_array()?.iter().filter(|it| it["state"] == "running");
            let is_whole = status["under_replicated"] == 0 && status["offline"] == 0;
            (running.count() == self.disks.len() && is_whole).then_some(())
        });
    }

    /// Gives a stopped broker an empty log directory.
    pub(super) fn replace_log_directory(&self, number: usize) {
        let directory = self.disks[number - 1].mount_point.join("broker");
        let meta = fs::read_to_string(directory.join("meta.properties")).unwrap();
        fs::remove_dir_all(&directory).unwrap();
        match self.way {
            Way::Files => self.format(number, "broker", "root"),
            Way::Deploy => self.format(number, "broker", "janus"),
            Way::Up | Way::UpWithZooKeeper | Way::Upgraded => {
                fs::create_dir(directory).unwrap();
                let id = meta.lines().find_map(|it| it.strip_prefix("cluster.id=")).unwrap();
                let file = format!("local/broker-{number}/server.properties");
                let format = janus(&format!("format --cluster-id {id} --config"));
                format.argument(self.machines.scratch_dir().join(file)).run_successfully();
            }
            // The entry point formats an empty volume.
            Way::Image => {}
        }
    }

    pub(super) fn janus(&self, words: &str) -> Program {
        janus(&format!("--bootstrap {} {words}", self.bootstrap))
    }
}

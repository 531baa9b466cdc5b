//! Generates the configuration files and scripts of one host in a deployment.

use std::path::Path;

use health::{Mode, Role};

use crate::INSTALL_DIRECTORY;
use crate::backup::BackupSchedule;
use crate::description::Deployment;
use crate::hosts::Host;
use crate::java::LOGGING;
use crate::keys::needs_security_key;
use crate::secure::{DEDICATED_ENSEMBLE, server_settings};

const START: &str = include_str!("start.sh");
const FIND_ZOOKEEPER: &str = "#!/bin/sh
# Prints the java program and ZooKeeper's class path, one per line.
exec janus deploy zookeeper --output plain
";
const ZOO_CFG: &str = include_str!("zoo.cfg");
const BROKER_UNIT: &str = include_str!("../../../deploy/systemd/janus-broker.service");
const CONTROLLER_UNIT: &str = include_str!("../../../deploy/systemd/janus-controller.service");
const ZOOKEEPER_UNIT: &str = include_str!("../../../deploy/systemd/zookeeper.service");
const SYSCTL: &str = include_str!("../../../deploy/sysctl/janus.conf");

impl Deployment {
    /// `HOST:PORT,...` of the brokers.
    pub fn bootstrap(&self) -> String {
        self.endpoints(&self.broker_hosts, 9092)
    }

    /// `ID@HOST:PORT,...` of the controllers.
    pub fn voters(&self) -> String {
        let hosts = self.select_hosts(&self.controller_hosts).into_iter();
        let voters = hosts.map(|it| format!("{}@{}", it.controller_id(), it.endpoint(9093)));
        Vec::from_iter(voters).join(",")
    }

    pub(crate) fn connect_string(&self) -> String {
        let own = || format!("{}/janus", self.endpoints(&self.ensemble_hosts, 2181));
        self.zookeeper_connect.clone().unwrap_or_else(own)
    }

    fn endpoints(&self, names: &[String], port: u16) -> String {
        Vec::from_iter(self.select_hosts(names).iter().map(|it| it.endpoint(port))).join(",")
    }

    /// The content of the file `name` of the host called `host`.
    pub(crate) fn file(&self, host: &str, name: &str) -> Option<String> {
        self.files(host).into_iter().find(|it| it.0 == name).map(|it| it.1)
    }

    /// The names and contents of a host's files, except credentials.
    pub(crate) fn files(&self, host: &str) -> Vec<(&'static str, String)> {
        let Some(host) = self.hosts.iter().find(|it| it.name == host) else { return Vec::new() };
        let mut files = vec![
            ("host", format!("{}\n", host.name)),
            ("start", START.to_owned()),
            ("cluster-id", format!("{}\n", self.cluster_id)),
            ("sysctl.conf", SYSCTL.to_owned()),
        ];
        if self.broker_hosts.contains(&host.name) {
            files.push(("broker.properties", self.broker_properties(host)));
            files.push(("janus-broker.service", BROKER_UNIT.to_owned()));
        }
        if self.controller_hosts.contains(&host.name) {
            files.push(("controller.properties", self.controller_properties(host)));
            files.push(("janus-controller.service", CONTROLLER_UNIT.to_owned()));
        }
        if self.broker_hosts.contains(&host.name) || self.controller_hosts.contains(&host.name) {
            files.extend(self.backup.iter().flat_map(BackupSchedule::units));
        }
        if self.ensemble_hosts.contains(&host.name) {
            files.extend(self.zookeeper_files(host));
            files.push(("find-zookeeper", FIND_ZOOKEEPER.to_owned()));
            files.extend(LOGGING.map(|(name, text)| (name, text.to_owned())));
        }
        files
    }

    fn broker_properties(&self, host: &Host) -> String {
        let id = host.id;
        let clients = if self.secure { "CLIENT" } else { "PLAINTEXT" };
        let rack = host.rack.as_ref().map(|it| format!("broker.rack={it}\n")).unwrap_or_default();
        let replication = self.replication_settings(|replicas, min_isr| {
            format!(
                "offsets.topic.replication.factor={replicas}\n\
                 transaction.state.log.replication.factor={replicas}\n\
                 transaction.state.log.min.isr={min_isr}\n\n"
            )
        });
        let backup =
            self.backup.as_ref().map(BackupSchedule::broker_properties).unwrap_or_default();
        format!(
            "# Broker {id} on {}. This file is the same in both modes.\n\
             node.id={id}\n{rack}log.dirs=/var/lib/janus/broker\n\n\
             # Port 9092 serves clients. Port 9094 serves other brokers and requires the cluster secret.\n\
             listeners={clients}://:9092,REPLICATION://:9094\n\
             advertised.listeners={clients}://{},REPLICATION://{}\n\
             janus.metrics.listener=0.0.0.0:9404\n{backup}\n{replication}{}",
            host.name,
            host.endpoint(9092),
            host.endpoint(9094),
            self.common_server_properties(Role::Broker)
        )
    }

    fn controller_properties(&self, host: &Host) -> String {
        let id = host.controller_id();
        let store = match self.mode {
            Mode::Raft => format!("controller.quorum.voters={}", self.voters()),
            Mode::ZooKeeper if self.secure && self.zookeeper_connect.is_none() => {
                let connect = self.connect_string();
                format!("zookeeper.connect={connect}\n{DEDICATED_ENSEMBLE}={connect}")
            }
            Mode::ZooKeeper => format!("zookeeper.connect={}", self.connect_string()),
        };
        format!(
            "# Controller {id} on {}.\n\
             node.id={id}\nlog.dirs=/var/lib/janus/controller\n\n\
             listeners=CONTROLLER://:9093\n\
             advertised.listeners=CONTROLLER://{}\n\
             janus.metrics.listener=0.0.0.0:9405\n\n\
             # Where the metadata is at the first start.\n{store}\n\n\
             # Timeouts for an unreachable host, in both modes. A crashed process is detected immediately. The\n\
             # ZooKeeper session is shorter because it restarts whenever the ensemble elects a leader.\n\
             broker.session.timeout.ms=3000\n\
             broker.heartbeat.interval.ms=500\n\
             controller.quorum.election.timeout.ms=500\n\
             zookeeper.session.timeout.ms=2500\n\n{}",
            host.name,
            host.endpoint(9093),
            self.common_server_properties(Role::Controller)
        )
    }

    /// The settings that brokers and controllers must agree on.
    fn common_server_properties(&self, role: Role) -> String {
        let mut security = match self.secure {
            true => server_settings(Path::new(INSTALL_DIRECTORY)),
            false => vec![("inter.broker.listener.name", "REPLICATION".to_owned())],
        };
        if self.secure {
            security.push(("janus.metrics.ssl.enable", "true".into()));
        } else if role == Role::Broker {
            let map = "PLAINTEXT:PLAINTEXT,REPLICATION:PLAINTEXT";
            security.push(("listener.security.protocol.map", map.into()));
        }
        security.retain(|(key, _)| needs_security_key(key, role));
        let security: String =
            security.iter().flat_map(|(key, value)| [*key, "=", value, "\n"]).collect();
        let replication = self.replication_settings(|replicas, min_isr| {
            format!("default.replication.factor={replicas}\nmin.insync.replicas={min_isr}\n")
        });
        format!(
            "# Keep the rest the same on all brokers and controllers.\n\
             controller.quorum.bootstrap.servers={}\n\
             {replication}janus.cluster.secret.file={INSTALL_DIRECTORY}/secret\n{security}",
            self.endpoints(&self.controller_hosts, 9093)
        )
    }

    /// The `lines` for the deployment's replication factor and minimum ISR, if it has its own.
    fn replication_settings(&self, lines: impl Fn(usize, usize) -> String) -> String {
        match self.has_default_replication {
            true => String::new(),
            false => lines(self.controllers, self.controllers / 2 + 1),
        }
    }

    fn zookeeper_files(&self, host: &Host) -> [(&'static str, String); 3] {
        let servers = self.select_hosts(&self.ensemble_hosts).into_iter();
        let servers = Vec::from_iter(
            servers.map(|it| format!("server.{}={}:3888\n", it.id, it.endpoint(2888))),
        );
        let (config, mut unit) = (
            ZOO_CFG.to_owned() + "\n" + &servers.concat() + &self.zookeeper_logins,
            ZOOKEEPER_UNIT.to_owned(),
        );
        if self.secure {
            let login = " -Djava.security.auth.login.config=/etc/zookeeper/jaas.conf -cp ";
            unit = unit.replacen(" -cp ", login, 1);
        }
        [("zoo.cfg", config), ("zookeeper.service", unit), ("myid", format!("{}\n", host.id))]
    }
}

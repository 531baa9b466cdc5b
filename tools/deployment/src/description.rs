//! The contents of `deployment.json` (the hosts, their roles and the metadata mode), and the rules
//! for changing them.

use std::collections::BTreeMap;

use health::{Mode, Status};
use metadata::features::{Level, RELEASE_0_6};
use serde::{Deserialize, Serialize};
use util::UsageError;
use util::words::list;

use crate::backup::{BackupChanges, BackupSchedule};
use crate::format::random_cluster_id;
use crate::hosts::{self, Host, names, spread_over_racks};

/// The arguments of `janus deploy init`.
#[derive(Debug, Default)]
pub struct InitOptions {
    pub hosts: Vec<String>,
    /// The `broker.rack` of each host, or empty for no racks.
    pub racks: Vec<String>,
    pub broker_hosts: Option<Vec<String>>,
    pub controller_hosts: Option<Vec<String>>,
    pub mode: Option<Mode>,
    pub secure: bool,
    pub backup: BackupChanges,
}

/// The arguments of `janus deploy update`. `None` keeps the current value.
#[derive(Debug, Default)]
pub struct UpdateOptions {
    pub added_hosts: Vec<String>,
    pub removed_hosts: Vec<String>,
    /// The new IDs, by host.
    pub ids: Vec<(String, usize)>,
    /// The new racks, by host. An empty one removes the rack.
    pub racks: Vec<(String, String)>,
    pub broker_hosts: Option<Vec<String>>,
    pub controller_hosts: Option<Vec<String>>,
    pub ensemble_hosts: Option<Vec<String>>,
    pub mode: Option<Mode>,
    pub zookeeper_connect: Option<String>,
    pub backup: BackupChanges,
    /// Whether to take the generated replication settings out of the files.
    pub drops_replication_settings: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Deployment {
    pub cluster_id: String,
    pub mode: Mode,
    pub secure: bool,
    /// The replication factor in the files, unless `has_default_replication`. In files from release
    /// 0.2.0, also the number of controllers.
    pub controllers: usize,
    /// Whether the files leave replication to the servers' defaults. Those of release 0.5.0 keep one
    /// copy, so a deployment that may return to that release has its own settings.
    #[serde(default)]
    pub(crate) has_default_replication: bool,
    pub hosts: Vec<Host>,
    /// The hosts that were removed. A new host does not get one of their IDs unless it is told to.
    #[serde(default)]
    pub removed_hosts: Vec<Host>,
    #[serde(default)]
    pub broker_hosts: Vec<String>,
    #[serde(default)]
    pub controller_hosts: Vec<String>,
    /// The hosts that run a ZooKeeper server. A raft deployment may have some too, to prepare a
    /// switch to ZooKeeper mode.
    #[serde(default)]
    pub ensemble_hosts: Vec<String>,
    /// A custom `zookeeper.connect`. Defaults to `ensemble_hosts` with the chroot `/janus`.
    #[serde(default)]
    pub zookeeper_connect: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSchedule>,
    /// The SASL settings of `zoo.cfg`, derived from the JAAS file.
    #[serde(skip)]
    pub(crate) zookeeper_logins: String,
    /// Warnings for the operator about the generated files.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The hosts whose files were just created or changed.
    #[serde(skip)]
    pub changed_hosts: Vec<String>,
    /// The hosts that were just given a broker.
    #[serde(skip)]
    pub(crate) new_brokers: Vec<String>,
}

impl Deployment {
    pub(crate) fn new(wanted: &InitOptions) -> Result<Self, UsageError> {
        let hosts = wanted.listed_hosts()?;
        hosts::check(&hosts)?;
        let mut new = Self {
            cluster_id: random_cluster_id().to_string(),
            mode: wanted.mode.unwrap_or(Mode::Raft),
            secure: wanted.secure,
            controllers: 0,
            has_default_replication: true,
            removed_hosts: Vec::new(),
            broker_hosts: names(&hosts),
            controller_hosts: spread_over_racks(&hosts, if hosts.len() < 3 { 1 } else { 3 }),
            hosts,
            ensemble_hosts: Vec::new(),
            zookeeper_connect: None,
            backup: wanted.backup.apply(None)?,
            zookeeper_logins: String::new(),
            warnings: Vec::new(),
            changed_hosts: Vec::new(),
            new_brokers: Vec::new(),
        };
        if let Some(hosts) = &wanted.broker_hosts {
            new.broker_hosts = new.resolve_host_names("--brokers", hosts)?;
        }
        if let Some(hosts) = &wanted.controller_hosts {
            new.controller_hosts = new.resolve_host_names("--controllers", hosts)?;
        }
        if new.mode == Mode::ZooKeeper {
            new.ensemble_hosts.clone_from(&new.controller_hosts);
        }
        new.controllers = if new.broker_hosts.len() < 3 { 1 } else { 3 };
        Ok(new)
    }

    /// Validates a loaded `deployment.json`. In files from before release 0.4.0, every host has a
    /// broker, and its ID is its position. In those from 0.2.0, the first hosts have the other roles.
    pub(crate) fn validate_and_fill_default_roles(mut self) -> Result<Self, UsageError> {
        if self.hosts.iter().all(|it| it.id == 0) {
            (1..).zip(&mut self.hosts).for_each(|(id, host)| host.id = id);
            self.broker_hosts = names(&self.hosts);
        }
        hosts::check(&self.hosts)?;
        if self.controller_hosts.is_empty() {
            self.controller_hosts = names(&self.hosts).into_iter().take(self.controllers).collect();
            if self.mode == Mode::ZooKeeper {
                self.ensemble_hosts.clone_from(&self.controller_hosts);
            }
        }
        self.resolve_host_names("broker_hosts", &self.broker_hosts)?;
        self.resolve_host_names("controller_hosts", &self.controller_hosts)?;
        self.resolve_host_names("ensemble_hosts", &self.ensemble_hosts)?;
        self.backup.iter().try_for_each(BackupSchedule::check)?;
        Ok(self)
    }

    /// Adds and removes hosts, and changes their IDs and racks. A new host gets a broker.
    fn with_host_changes(&self, changes: &UpdateOptions) -> Result<Self, UsageError> {
        let mut next = self.clone();
        let removed = self.resolve_host_names("--remove", &changes.removed_hosts)?;
        next.removed_hosts.extend(next.hosts.extract_if(.., |it| removed.contains(&it.name)));
        for name in &changes.added_hosts {
            let used = next.hosts.iter().chain(&next.removed_hosts).map(|it| it.id).max();
            next.hosts.push(Host { name: name.clone(), rack: None, id: used.unwrap_or(0) + 1 });
            next.broker_hosts.push(name.clone());
        }
        for (name, id) in &changes.ids {
            next.host_mut("--ids", name)?.id = *id;
        }
        for (name, rack) in &changes.racks {
            next.host_mut("--racks", name)?.rack = (!rack.is_empty()).then(|| rack.clone());
        }
        hosts::check(&next.hosts)?;
        next.broker_hosts.retain(|it| !removed.contains(it));
        Ok(next)
    }

    fn host_mut(&mut self, flag: &str, name: &String) -> Result<&mut Host, UsageError> {
        self.resolve_host_names(flag, std::slice::from_ref(name))?;
        Ok(self.hosts.iter_mut().find(|it| it.name == *name).expect("the name was resolved"))
    }

    pub(crate) fn with_changes(&self, changes: UpdateOptions) -> Result<Self, UsageError> {
        let mut next = self.with_host_changes(&changes)?;
        next.mode = changes.mode.unwrap_or(self.mode);
        next.backup = changes.backup.apply(self.backup.as_ref())?;
        next.has_default_replication |= changes.drops_replication_settings;
        if let Some(hosts) = &changes.broker_hosts {
            next.broker_hosts = next.resolve_host_names("--brokers", hosts)?;
        }
        if next.broker_hosts.is_empty() {
            return Err(UsageError::new("no host would have a broker; name one with --brokers"));
        }
        if let Some(hosts) = &changes.controller_hosts {
            next.controller_hosts = next.resolve_host_names("--controllers", hosts)?;
            if !next.controller_hosts.iter().any(|it| self.controller_hosts.contains(it)) {
                return Err(UsageError::new(format!(
                    "--controllers must keep one of {}, or the new controllers would form an empty \
                     quorum; add the new ones first, and remove the old ones afterwards",
                    self.controller_hosts.join(",")
                )));
            }
        }
        if let Some(hosts) = &changes.ensemble_hosts {
            next.ensemble_hosts = next.resolve_host_names("--ensemble", hosts)?;
        }
        for (flag, hosts) in
            [("--controllers", &next.controller_hosts), ("--ensemble", &next.ensemble_hosts)]
        {
            if let Some(name) = hosts.iter().find(|it| !names(&next.hosts).contains(it)) {
                return Err(UsageError::new(format!(
                    "--remove: {name} still has a role; name the hosts that remain with {flag}"
                )));
            }
        }
        if next.ensemble_members() != self.ensemble_members() {
            if (self.mode, next.mode) == (Mode::ZooKeeper, Mode::ZooKeeper) {
                return Err(UsageError::new(
                    "the ensemble cannot change while it holds the metadata; switch to raft mode first",
                ));
            }
            next.zookeeper_connect = None;
        }
        if let Some(connect) = changes.zookeeper_connect {
            let key = config::server_key("zookeeper.connect").expect("it is in the table");
            key.validate(&connect)
                .map_err(|reason| UsageError::new(format!("--zookeeper: {reason}")))?;
            if connect.is_empty() || connect.contains(|it: char| it.is_control() || it == '\\') {
                return Err(UsageError::new("--zookeeper needs HOST:PORT,.../CHROOT"));
            }
            next.zookeeper_connect = Some(connect);
        }
        let has_ensemble = !next.ensemble_hosts.is_empty() || next.zookeeper_connect.is_some();
        if next.mode == Mode::ZooKeeper && !has_ensemble {
            return Err(UsageError::new(
                "ZooKeeper mode needs an ensemble; add one with --ensemble, or name yours with --zookeeper",
            ));
        }
        Ok(next)
    }

    /// Whether the generated settings keep fewer copies than the defaults would, although a cluster
    /// at this `janus.version` cannot return to the release that needs them. Settings that do no harm
    /// stay, because removing them restarts every server.
    pub fn has_outgrown_replication_settings(&self, level: Level) -> bool {
        !self.has_default_replication
            && level >= RELEASE_0_6
            && self.controllers < self.broker_hosts.len().min(3)
    }

    pub(crate) fn select_hosts(&self, names: &[String]) -> Vec<&Host> {
        self.hosts.iter().filter(|it| names.contains(&it.name)).collect()
    }

    fn ensemble_members(&self) -> Vec<(usize, &str)> {
        self.select_hosts(&self.ensemble_hosts).into_iter().map(|it| (it.id, &*it.name)).collect()
    }

    /// Returns warnings if losing one host or rack would stop the controller quorum or the
    /// ZooKeeper ensemble.
    pub(crate) fn redundancy_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.controller_hosts.len() < 3 {
            warnings.push(match self.hosts.len() {
                ..3 => "a cluster that starts with fewer than three hosts does not tolerate the loss of one".into(),
                _ => "the cluster has fewer than three controllers; see \"Growing from one host\" in \
                      docs/operations/changing-a-cluster.md".into(),
            });
        }
        let (racked, rackless): (Vec<_>, Vec<_>) =
            self.hosts.iter().partition(|it| it.rack.is_some());
        if !racked.is_empty() && !rackless.is_empty() {
            warnings.push(format!(
                "other hosts have a rack, but not {}; set it with `janus deploy update --racks HOST=RACK`",
                list(rackless.iter().map(|it| &it.name))
            ));
        }
        for (what, names) in
            [("controllers", &self.controller_hosts), ("ZooKeeper servers", &self.ensemble_hosts)]
        {
            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            for rack in self.select_hosts(names).into_iter().filter_map(|it| it.rack.as_deref()) {
                *counts.entry(rack).or_default() += 1;
            }
            let all = names.len();
            let critical = counts.into_iter().filter(|(_, count)| all >= 3 && count * 2 >= all);
            warnings.extend(critical.map(|(rack, count)| {
                format!(
                    "rack {rack} has {count} of the {all} {what}, so losing it leaves no majority; \
                     spread them over three racks"
                )
            }));
        }
        warnings
    }

    /// Lists the differences between the running cluster and `deployment.json`.
    pub fn differences(&self, status: &Status) -> Vec<String> {
        let Some(mode) = status.mode.as_ref().filter(|_| status.cluster_id == self.cluster_id)
        else {
            return Vec::new();
        };
        let mut differences = Vec::new();
        if *mode != self.mode.to_string() {
            differences.push(format!(
                "the cluster runs in {mode} mode, but the files are for {} mode; unless you want \
                 `janus deploy apply` to switch it, run `janus deploy update --mode {mode}`",
                self.mode
            ));
        }
        let (used, own) = (status.zookeeper.as_ref().map(|it| &it.connect), self.connect_string());
        if let Some(used) = used.filter(|it| self.mode == Mode::ZooKeeper && **it != own) {
            differences.push(format!(
                "the cluster uses ZooKeeper at {used:?}, but the files have {own:?}; before you \
                 install them, run `janus deploy update --zookeeper` with the right one"
            ));
        }
        let running = Vec::from_iter(status.controllers.iter().map(|it| it.id as usize));
        let described = self.select_hosts(&self.controller_hosts).into_iter();
        let mut described = Vec::from_iter(described.map(Host::controller_id));
        described.sort_unstable();
        if running != described {
            differences.push(format!(
                "the cluster has the controllers {running:?}, but the files have {described:?}; \
                 change the quorum, or run `janus deploy update --controllers HOST,...`"
            ));
        }
        let brokers = self.select_hosts(&self.broker_hosts);
        let is_registered = |host: &Host| status.brokers.iter().any(|it| it.id as usize == host.id);
        for it in
            brokers.iter().filter(|it| !is_registered(it) && !self.new_brokers.contains(&it.name))
        {
            differences.push(format!(
                "the cluster has no broker {}, but {} has its files; if you have removed it, run \
                 `janus deploy update --brokers HOST,...` with the other hosts",
                it.id, it.name
            ));
        }
        let is_described = |id: i32| brokers.iter().any(|it| it.id == id as usize);
        for it in status.brokers.iter().filter(|it| !is_described(it.id)) {
            differences.push(format!(
                "the cluster has broker {}, but no host has its files; drain and remove it first",
                it.id
            ));
        }
        differences
    }

    /// Sorts the host names in `wanted` into deployment order. Rejects unknown or repeated names.
    fn resolve_host_names(&self, flag: &str, wanted: &[String]) -> Result<Vec<String>, UsageError> {
        let all = names(&self.hosts);
        if let Some(unknown) = wanted.iter().find(|it| !all.contains(it)) {
            return Err(UsageError::new(format!(
                "{flag}: {unknown:?} is not one of the hosts {}; `janus deploy update --add` adds a host",
                all.join(",")
            )));
        }
        let known = Vec::from_iter(all.into_iter().filter(|it| wanted.contains(it)));
        if known.len() < wanted.len() {
            return Err(UsageError::new(format!("{flag} lists a host twice")));
        }
        Ok(known)
    }
}

impl InitOptions {
    fn listed_hosts(&self) -> Result<Vec<Host>, UsageError> {
        if !self.racks.is_empty() && self.racks.len() != self.hosts.len() {
            return Err(UsageError::new(format!(
                "--racks needs one rack for each of the {} hosts",
                self.hosts.len()
            )));
        }
        let host = |(index, name): (usize, &String)| Host {
            name: name.clone(),
            rack: self.racks.get(index).cloned(),
            id: index + 1,
        };
        Ok(self.hosts.iter().enumerate().map(host).collect())
    }
}

//! The contents of `deployment.json` (the hosts, their roles and the metadata mode), and the rules
//! for changing them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use health::{Mode, Status};
use serde::{Deserialize, Serialize};
use util::UsageError;

use crate::format::random_cluster_id;
use crate::secure::check_host;

pub(crate) const FIRST_CONTROLLER_ID: usize = 101;
/// The maximum number of hosts. Broker IDs are positions in the host list, and must stay below the
/// first controller ID, 101.
const HOSTS_MAX: usize = 100;

/// The arguments of `janus deploy init`.
#[derive(Debug)]
pub struct InitOptions {
    pub hosts: Vec<String>,
    /// The `broker.rack` of each host, or empty for no racks.
    pub racks: Vec<String>,
    pub mode: Option<Mode>,
    pub secure: bool,
}

/// The arguments of `janus deploy update`. `None` keeps the current value.
#[derive(Debug, Default)]
pub struct UpdateOptions {
    pub controller_hosts: Option<Vec<String>>,
    pub ensemble_hosts: Option<Vec<String>>,
    pub mode: Option<Mode>,
    pub zookeeper_connect: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    pub name: String,
    pub rack: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Deployment {
    pub cluster_id: String,
    pub mode: Mode,
    pub secure: bool,
    /// The deployment's initial number of controllers, also used as the default replication factor.
    pub controllers: usize,
    pub hosts: Vec<Host>,
    #[serde(default)]
    pub controller_hosts: Vec<String>,
    /// The hosts that run a ZooKeeper server. A raft deployment may have some too, to prepare a
    /// switch to ZooKeeper mode.
    #[serde(default)]
    pub ensemble_hosts: Vec<String>,
    /// A custom `zookeeper.connect`. Defaults to `ensemble_hosts` with the chroot `/janus`.
    #[serde(default)]
    pub zookeeper_connect: Option<String>,
    /// The SASL settings of `zoo.cfg`, derived from the JAAS file.
    #[serde(skip)]
    pub(crate) zookeeper_logins: String,
    /// Warnings for the operator about the generated files.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The hosts whose files were just created or changed.
    #[serde(skip)]
    pub changed_hosts: Vec<String>,
}

impl Deployment {
    pub(crate) fn new(hosts: Vec<Host>, wanted: &InitOptions) -> Self {
        let controllers = if hosts.len() < 3 { 1 } else { 3 };
        let mode = wanted.mode.unwrap_or(Mode::Raft);
        let controller_hosts = spread_over_racks(&hosts, controllers);
        Self {
            cluster_id: random_cluster_id().to_string(),
            mode,
            secure: wanted.secure,
            controllers,
            hosts,
            ensemble_hosts: if mode == Mode::Raft { Vec::new() } else { controller_hosts.clone() },
            controller_hosts,
            zookeeper_connect: None,
            zookeeper_logins: String::new(),
            warnings: Vec::new(),
            changed_hosts: Vec::new(),
        }
    }

    /// Validates a loaded `deployment.json`. Files from release 0.2.0 do not record which hosts run
    /// controllers and ZooKeeper, so these roles default to the first hosts in the list.
    pub(crate) fn validate_and_fill_default_roles(mut self) -> Result<Self, UsageError> {
        self.hosts.iter().try_for_each(|it| check_host(&it.name))?;
        if self.controller_hosts.is_empty() {
            self.controller_hosts = names(&self.hosts).into_iter().take(self.controllers).collect();
            if self.mode == Mode::ZooKeeper {
                self.ensemble_hosts.clone_from(&self.controller_hosts);
            }
        }
        self.resolve_host_names("controller_hosts", &self.controller_hosts)?;
        self.resolve_host_names("ensemble_hosts", &self.ensemble_hosts)?;
        Ok(self)
    }

    pub(crate) fn with_added_hosts(
        &self,
        directory: &Path,
        hosts: Vec<Host>,
        wanted: &InitOptions,
    ) -> Result<Self, UsageError> {
        let difference = if !names(&hosts).starts_with(&names(&self.hosts)) {
            format!("the hosts {}, which must stay first", names(&self.hosts).join(","))
        } else if !hosts.starts_with(&self.hosts) {
            "other racks; repeat the earlier --racks".to_owned()
        } else if wanted.mode.is_some_and(|it| it != self.mode) {
            format!(
                "{} mode; `janus deploy update` adds ZooKeeper servers (--ensemble), and records a \
                 `janus mode switch` (--mode)",
                self.mode
            )
        } else if wanted.secure && !self.secure {
            "no security; see \"Securing a running cluster\" in the manual".to_owned()
        } else {
            return Ok(Self { hosts, ..self.clone() });
        };
        Err(UsageError::new(format!(
            "{} describes a cluster with {difference}. For a new cluster, choose another directory",
            directory.display()
        )))
    }

    pub(crate) fn with_changes(&self, changes: UpdateOptions) -> Result<Self, UsageError> {
        let mut next = Self { mode: changes.mode.unwrap_or(self.mode), ..self.clone() };
        if let Some(hosts) = &changes.controller_hosts {
            next.controller_hosts = self.resolve_host_names("--controllers", hosts)?;
            if !next.controller_hosts.iter().any(|it| self.controller_hosts.contains(it)) {
                return Err(UsageError::new(format!(
                    "--controllers must keep one of {}, or the new controllers would form an empty \
                     quorum; add the new ones first, and remove the old ones afterwards",
                    self.controller_hosts.join(",")
                )));
            }
        }
        if let Some(hosts) = &changes.ensemble_hosts {
            next.ensemble_hosts = self.resolve_host_names("--ensemble", hosts)?;
        }
        if next.ensemble_hosts != self.ensemble_hosts {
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

    /// The hosts with these names, and their indexes.
    pub(crate) fn select_hosts(&self, names: &[String]) -> Vec<(usize, &Host)> {
        self.hosts.iter().enumerate().filter(|(_, it)| names.contains(&it.name)).collect()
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
        for (what, names) in
            [("controllers", &self.controller_hosts), ("ZooKeeper servers", &self.ensemble_hosts)]
        {
            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            for rack in self.select_hosts(names).into_iter().filter_map(|it| it.1.rack.as_deref()) {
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
                "the cluster runs in {mode} mode, but the files are for {} mode; before you install \
                 them, run `janus deploy update --mode {mode}`",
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
        let described = Vec::from_iter(described.map(|(index, _)| FIRST_CONTROLLER_ID + index));
        if running != described {
            differences.push(format!(
                "the cluster has the controllers {running:?}, but the files have {described:?}; \
                 change the quorum, or run `janus deploy update --controllers HOST,...`"
            ));
        }
        differences
    }

    /// Sorts the host names in `wanted` into deployment order. Rejects unknown or repeated names.
    fn resolve_host_names(&self, flag: &str, wanted: &[String]) -> Result<Vec<String>, UsageError> {
        let all = names(&self.hosts);
        if let Some(unknown) = wanted.iter().find(|it| !all.contains(it)) {
            return Err(UsageError::new(format!(
                "{flag}: {unknown:?} is not one of the hosts {}; `janus deploy init` adds a host",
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

pub(crate) fn names(hosts: &[Host]) -> Vec<String> {
    hosts.iter().map(|it| it.name.clone()).collect()
}

/// Chooses the first host of each rack, then the second of each, and so on.
fn spread_over_racks(hosts: &[Host], count: usize) -> Vec<String> {
    let mut chosen = Vec::from_iter(0..hosts.len());
    chosen.sort_by_key(|at| hosts[..*at].iter().filter(|it| it.rack == hosts[*at].rack).count());
    chosen.truncate(count);
    chosen.sort_unstable();
    chosen.into_iter().map(|at| hosts[at].name.clone()).collect()
}

impl InitOptions {
    pub(crate) fn checked_hosts(&self) -> Result<Vec<Host>, UsageError> {
        let mut seen = BTreeSet::new();
        for host in &self.hosts {
            check_host(host)?;
            let address = host.parse::<std::net::IpAddr>();
            let is_local = host == "localhost" || address.as_ref().is_ok_and(|it| it.is_loopback());
            if address.is_ok_and(|it| it.is_unspecified()) || is_local && self.hosts.len() > 1 {
                return Err(UsageError::new(format!(
                    "other hosts cannot reach {host}; use the machine's own name"
                )));
            }
            if !seen.insert(host.to_lowercase()) {
                return Err(UsageError::new(format!("--hosts lists {host} twice")));
            }
        }
        if self.hosts.len() > HOSTS_MAX {
            return Err(UsageError::new(format!("--hosts takes at most {HOSTS_MAX} hosts")));
        }
        if !self.racks.is_empty() && self.racks.len() != self.hosts.len() {
            return Err(UsageError::new(format!(
                "--racks needs one rack for each of the {} hosts",
                self.hosts.len()
            )));
        }
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._/".contains(it);
        if let Some(rack) = self.racks.iter().find(|it| it.is_empty() || !it.chars().all(is_plain))
        {
            return Err(UsageError::new(format!(
                "invalid rack {rack:?}; use letters, digits and -._/"
            )));
        }
        let host = |(index, name): (usize, &String)| Host {
            name: name.clone(),
            rack: self.racks.get(index).cloned(),
        };
        Ok(self.hosts.iter().enumerate().map(host).collect())
    }
}

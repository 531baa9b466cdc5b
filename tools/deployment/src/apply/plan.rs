//! Decides, from what is wanted and what was observed, which steps come next. It does no I/O.

use std::collections::BTreeMap;

use health::{Mode, Role, ServerId};
use serde::Serialize;
use util::words::list;

use super::cluster::{ClusterState, Member};
use super::host::{HostState, Part};
use super::step::{Server, Step};
use super::upgrade::{self, UpgradeRefusal};
use super::wanted::{self, ROLES, Wanted, changed_keys, file_name, mode_of};
use crate::new_ca::certificates;
use crate::{CaStage, INSTALL_DIRECTORY};

#[derive(Debug, Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The steps that are known to follow, in a later plan.
    pub later: Vec<Step>,
    /// The hosts on which something changes, now or later.
    pub hosts: Vec<HostChanges>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
pub struct HostChanges {
    pub host: String,
    /// The version that is installed, if it changes.
    pub version: Option<String>,
    pub files: Vec<String>,
    /// The keys whose values change. The values may be secrets.
    pub keys: Vec<String>,
    /// The new data directories of a host that is set up.
    pub formats: Vec<String>,
    pub restarts: Vec<String>,
}

/// Why the hosts cannot safely be made to match the directory.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("{host} belongs to cluster {found}, not to this one")]
    OtherCluster { host: String, found: String },
    #[error("{host} was set up as {found}; check which machine that name leads to")]
    OtherHost { host: String, found: String },
    #[error(
        "the cluster was switched to {running} mode, but the deployment and the hosts are for \
         {wanted} mode; record that with `janus deploy update --mode {running}`, or switch back with \
         `janus mode switch`"
    )]
    UnrecordedSwitch { running: Mode, wanted: Mode },
    #[error("a switch to {0} mode is in progress; wait for it, or run `janus mode abort`")]
    OtherSwitch(Mode),
    #[error(
        "the cluster uses ZooKeeper at {running:?}, but the files have {wanted:?}; correct them with \
         `janus deploy update --zookeeper`, or apply raft mode before you change the ensemble"
    )]
    OtherEnsemble { running: String, wanted: String },
    #[error("{0} holds the metadata, but the deployment has no such server; apply raft mode first")]
    EnsembleInUse(Server),
    #[error("{0} is still installed, and its ID was given to another host; remove it first")]
    IdTaken(Server),
    #[error(
        "the ca.pem of {0} drops an authority while certificates change; apply a ca.pem with both \
         authorities first, then the certificates, and then drop the old one"
    )]
    TrustDroppedEarly(String),
    #[error("the cluster has finalized janus.version {level}, which {version} cannot run")]
    PackageTooOld { level: i16, version: String },
    #[error(transparent)]
    Upgrade(#[from] UpgradeRefusal),
    #[error("servers are running, but the cluster does not respond to this machine")]
    ClusterUnreachable,
    #[error(
        "the cluster does not respond, and the controllers of {0} would be new; if machines were \
         lost, follow docs/operations/recovery.md#lost-machines, and otherwise start the cluster first"
    )]
    MostControllersNew(String),
}

struct Planner<'a> {
    wanted: &'a Wanted,
    states: &'a BTreeMap<String, HostState>,
    cluster: Option<&'a ClusterState>,
    servers: Vec<Server>,
    plan: Plan,
}

impl Plan {
    /// `states` has the hosts that were reached. `cluster` is `None` if it does not respond; with
    /// `allow_downtime`, running servers are then restarted without a check.
    pub fn new(
        wanted: &Wanted,
        states: &BTreeMap<String, HostState>,
        cluster: Option<&ClusterState>,
        allow_downtime: bool,
    ) -> Result<Self, Refusal> {
        let servers = wanted.servers();
        let mut planner = Planner { wanted, states, cluster, servers, plan: Self::default() };
        planner.check_mode()?;
        planner.check_versions()?;
        planner.check_rolling_upgrade()?;
        match cluster {
            Some(cluster) if cluster.switching_to.is_some() => planner.plan_switch(),
            Some(cluster) => planner.plan_running_cluster(cluster)?,
            None => planner.plan_first_response(allow_downtime)?,
        }
        planner.summarize_hosts();
        Ok(planner.plan)
    }

    /// Checks that a host that is set up is the one that its name stands for.
    pub fn check_identity(wanted: &Wanted, host: &str, state: &HostState) -> Result<(), Refusal> {
        let (cluster, name, host) = (state.text("cluster-id"), state.text("host"), host.to_owned());
        match (cluster, name) {
            (Some(found), _) if found != wanted.deployment.cluster_id => {
                Err(Refusal::OtherCluster { host, found: found.into() })
            }
            (Some(_), Some(found)) if found != host && !wanted.files.contains_key(&host) => {
                Err(Refusal::OtherHost { host, found: found.into() })
            }
            _ => Ok(()),
        }
    }
}

impl Planner<'_> {
    fn check_mode(&self) -> Result<(), Refusal> {
        let (Some(cluster), wanted) = (self.cluster, self.wanted.deployment.mode) else {
            return Ok(());
        };
        let (running, connect) = (cluster.mode, self.wanted.zookeeper_connect());
        let mut installed = self.states.values().filter_map(|it| it.properties(Role::Controller));
        match (cluster.switching_to, &cluster.zookeeper_connect) {
            (Some(to), _) if to != wanted => Err(Refusal::OtherSwitch(to)),
            // Only a change of the directory asks for a switch.
            _ if running != wanted && installed.all(|it| mode_of(&it) == wanted) => {
                Err(Refusal::UnrecordedSwitch { running, wanted })
            }
            (_, Some(used)) if running == wanted && *used != connect => {
                Err(Refusal::OtherEnsemble { running: used.clone(), wanted: connect })
            }
            _ => Ok(()),
        }
    }

    fn check_versions(&self) -> Result<(), Refusal> {
        let level = self.cluster.map_or(0, |it| it.level);
        for version in self.states.values().filter_map(|it| it.new_version.as_ref()) {
            if *upgrade::supported_levels(version).end() < level {
                return Err(Refusal::PackageTooOld { level, version: version.clone() });
            }
        }
        Ok(())
    }

    /// Checks that new programs can join the servers that run. If all are stopped, the new ones
    /// migrate the data of any release.
    fn check_rolling_upgrade(&self) -> Result<(), UpgradeRefusal> {
        let is_upgraded = |server: &Server| {
            let state = &self.states[&server.host];
            // The operator may have installed the programs by hand.
            let is_outdated = state.units.get(&server.role()).is_some_and(|it| it.is_outdated);
            let next =
                state.new_version.as_ref().or(state.version.as_ref().filter(|_| is_outdated));
            server.role() != Role::ZooKeeper
                && next.is_some_and(|it| upgrade::needs_finalized_cluster(it))
        };
        if !self.servers.iter().any(is_upgraded) {
            return Ok(());
        }
        for (host, state) in self.states {
            if let Some(version) = &state.version
                && (state.is_running(Role::Broker) || state.is_running(Role::Controller))
            {
                upgrade::check_running_release(host, version)?;
            }
        }
        self.cluster.map_or(Ok(()), |it| upgrade::check_finalized_level(it.level))
    }

    /// Plans what can make a cluster respond: new certificates, and servers that do not run.
    fn plan_first_response(&mut self, allow_downtime: bool) -> Result<(), Refusal> {
        let is_new = |it: &Server| !self.states[&it.host].is_installed(it.role());
        let mut units = self.states.values().flat_map(|it| it.units.values());
        let is_first = units.all(|it| !it.has_ever_run && !it.is_running);
        // New servers could form an empty quorum or ensemble next to the survivor that has the metadata.
        let controllers = self.servers.iter().filter(|it| it.role() == Role::Controller);
        let (new, old): (Vec<_>, Vec<_>) = controllers.partition(|it| is_new(it));
        if !is_first && new.len() >= old.len() {
            return Err(Refusal::MostControllersNew(list(new.iter().map(|it| &it.host))));
        }
        let is_startable = |it: &&Server| match self.states[&it.host].is_running(it.role()) {
            true => allow_downtime && self.needs_restart(it),
            false => is_first || !is_new(it),
        };
        let servers = Vec::from_iter(self.servers.iter().filter(is_startable).cloned());
        self.plan_credentials()?;
        self.plan_starts(servers);
        if self.plan.steps.is_empty() {
            return Err(Refusal::ClusterUnreachable);
        }
        self.plan.steps.push(Step::AwaitCluster);
        Ok(())
    }

    fn plan_running_cluster(&mut self, cluster: &ClusterState) -> Result<(), Refusal> {
        let uses_ensemble = cluster.mode == Mode::ZooKeeper;
        let is_switching = cluster.mode != self.wanted.deployment.mode;
        self.plan_credentials()?;
        // An ensemble that the cluster is about to leave stays as it is until then.
        let servers = self
            .servers
            .iter()
            .filter(|it| it.role() != Role::ZooKeeper || !(uses_ensemble && is_switching));
        let (free, mut running): (Vec<_>, Vec<_>) = servers.cloned().partition(|it| {
            let is_unused = match it.role() {
                Role::ZooKeeper => !uses_ensemble,
                _ => self.member(it).is_none(),
            };
            !self.states[&it.host].is_running(it.role()) || is_unused && self.needs_restart(it)
        });
        self.plan_starts(free);
        for server in self.servers.iter().filter(|it| it.role() == Role::Controller) {
            let is_new = !self.states[&server.host].is_installed(Role::Controller);
            if !uses_ensemble && (is_new || self.member(server).is_none_or(|it| it.lacks_vote)) {
                self.plan.steps.push(Step::AddVoter(server.clone()));
            }
        }
        let ensemble = self.plan_removals(cluster)?;
        // One host after the other, so that a bad package reaches only one. Servers that are not up
        // come first, because the others cannot stop without them.
        let active = ServerId::controller(cluster.active_controller);
        let active_host = self.servers.iter().find(|it| it.id == active).map(|it| &it.host);
        running.sort_by_key(|it| {
            let is_up = it.role() == Role::ZooKeeper || self.member(it).is_some_and(|it| it.is_up);
            (is_up, it.role() != Role::ZooKeeper, Some(&it.host) == active_host)
        });
        running.into_iter().for_each(|it| self.plan_running_server(it));
        if is_switching {
            self.plan_switch();
            self.plan.later.extend(ensemble.into_iter().map(Step::RetireZooKeeper));
        } else if let Some(server) = ensemble.first().filter(|_| uses_ensemble) {
            return Err(Refusal::EnsembleInUse(server.clone()));
        } else {
            self.plan.steps.extend(ensemble.into_iter().map(Step::RetireZooKeeper));
            self.plan_finish();
        }
        self.plan_ca_stages(is_switching);
        Ok(())
    }

    /// All trust stores come before any key, so that every server trusts the new certificates.
    fn plan_credentials(&mut self) -> Result<(), Refusal> {
        let hosts =
            self.wanted.deployment.hosts.iter().map(|it| (&it.name, &self.states[&it.name]));
        let hosts = Vec::from_iter(hosts.filter(|it| it.1.is_set_up()));
        let has_new_certificate =
            hosts.iter().any(|it| it.1.changes(Part::Keys).any(|it| it.name == "server.pem"));
        for (host, state) in hosts.iter().filter(|_| has_new_certificate) {
            let next = self.wanted.files[*host].get("ca.pem").map(|it| String::from_utf8_lossy(it));
            let mut trusted = certificates(state.text("ca.pem").unwrap_or_default());
            if next.is_some_and(|next| trusted.any(|it| !next.contains(it))) {
                return Err(Refusal::TrustDroppedEarly((*host).clone()));
            }
        }
        for part in [Part::Trust, Part::Keys] {
            for (host, state) in &hosts {
                if state.changes(part).next().is_some() || state.unconfirmed.contains(&part) {
                    let servers = self.servers.iter().filter(|it| it.host == **host);
                    let restarts = servers.filter(|it| self.loads_only_by_restart(it, part));
                    let restarts = Vec::from_iter(restarts.cloned());
                    if part == Part::Keys && !restarts.is_empty() {
                        self.plan_package(host);
                    }
                    self.plan.steps.push(Step::Credentials {
                        host: (*host).clone(),
                        part,
                        restarts,
                    });
                }
            }
        }
        Ok(())
    }

    fn loads_only_by_restart(&self, server: &Server, part: Part) -> bool {
        let (state, role) = (&self.states[&server.host], server.role());
        let (Some(unit), Some(file)) = (state.units.get(&role), state.properties(role)) else {
            return false;
        };
        let is_read_once = |name: &str| {
            let path = format!("{INSTALL_DIRECTORY}/{name}");
            let mut keys =
                file.keys().filter(|it| file.get(it).is_some_and(|it| it.contains(&path)));
            keys.any(|key| !unit.reports_reloads || !key.ends_with("store.location"))
        };
        let has_new_password = || {
            let next = self.wanted.properties(&server.host, role).unwrap_or_default();
            changed_keys(&file, &next).iter().any(|it| it.ends_with(".password"))
        };
        self.cluster.is_some()
            && role != Role::ZooKeeper
            && unit.is_running
            && (state.changes(part).any(|it| is_read_once(&it.name))
                || state.unconfirmed.contains(&part) && !unit.reports_reloads
                || part == Part::Keys && has_new_password())
    }

    fn plan_starts(&mut self, servers: Vec<Server>) {
        for server in &servers {
            let set_up = Step::SetUp { host: server.host.clone() };
            self.plan_package(&server.host);
            if !self.states[&server.host].is_set_up() && !self.plan.steps.contains(&set_up) {
                self.plan.steps.push(set_up);
            }
        }
        let (ensemble, others): (Vec<_>, Vec<_>) =
            servers.into_iter().partition(|it| it.role() == Role::ZooKeeper);
        let groups = [ensemble, others].into_iter().filter(|it| !it.is_empty());
        self.plan.steps.extend(groups.map(Step::Start));
    }

    fn plan_package(&mut self, host: &str) {
        let version = self.states[host].new_version.clone();
        let step = version.map(|version| Step::Package { host: host.into(), version });
        let step = step.filter(|it| !self.plan.steps.contains(it));
        self.plan.steps.extend(step);
    }

    fn plan_running_server(&mut self, server: Server) {
        let (state, part) = (&self.states[&server.host], Part::Server(server.role()));
        let is_restarted = self.plan.steps.iter().any(|it| {
            matches!(it, Step::Credentials { part: Part::Keys, restarts, .. } if restarts.contains(&server))
        });
        if is_restarted {
            return;
        }
        if self.needs_restart(&server) {
            if server.role() != Role::ZooKeeper {
                self.plan_package(&server.host);
            }
            self.plan.steps.push(Step::Restart(server));
        } else if state.unconfirmed.contains(&part) {
            self.plan.steps.push(Step::Confirm(server));
        } else if state.changes(part).next().is_some() {
            self.plan.steps.push(Step::Install(server));
        }
    }

    fn needs_restart(&self, server: &Server) -> bool {
        let (state, role) = (&self.states[&server.host], server.role());
        let has_new_setting = || {
            let next = self.wanted.next_files(&server.host, self.states, self.cluster);
            let files =
                state.properties(role).zip(next.and_then(|it| wanted::properties(&it, role)));
            files.is_none_or(|(old, new)| wanted::needs_restart(&old, &new))
        };
        state.units.get(&role).is_some_and(|it| it.is_outdated)
            || state.new_version.is_some() && role != Role::ZooKeeper
            || self.member(server).is_some_and(|it| it.has_pending_restart)
            || state
                .changes(Part::Server(role))
                .any(|it| it.name != file_name(role) || has_new_setting())
    }

    /// Plans to remove the brokers and controllers that the deployment has dropped. Returns the
    /// ZooKeeper servers that it has dropped.
    fn plan_removals(&mut self, cluster: &ClusterState) -> Result<Vec<Server>, Refusal> {
        let mut leaving = Vec::new();
        for host in self.wanted.deployment.hosts.iter().chain(self.wanted.removed_hosts()) {
            let state = self.states.get(&host.name);
            for role in
                ROLES.into_iter().filter(|it| self.wanted.properties(&host.name, *it).is_none())
            {
                let is_installed = state.is_some_and(|it| it.is_installed(role));
                let file = state.filter(|_| is_installed).and_then(|it| it.properties(role));
                let server = wanted::server(host, role, file.as_ref());
                let is_taken = self.servers.iter().any(|it| it.id == server.id);
                if is_taken && is_installed && role != Role::ZooKeeper {
                    return Err(Refusal::IdTaken(server));
                } else if is_installed || !is_taken && cluster.members.contains_key(&server.id) {
                    leaving.push(server);
                }
            }
        }
        for id in cluster.members.keys() {
            if self.servers.iter().chain(&leaving).all(|it| it.id != *id) {
                self.plan
                    .warnings
                    .push(format!("{id} is not of this deployment, and stays as it is"));
            }
        }
        let of_role = |role| leaving.iter().filter(move |it| it.role() == role).cloned();
        let brokers = Vec::from_iter(of_role(Role::Broker));
        self.plan.steps.extend((!brokers.is_empty()).then_some(Step::RemoveBrokers(brokers)));
        self.plan.steps.extend(of_role(Role::Controller).map(Step::RemoveController));
        Ok(of_role(Role::ZooKeeper).collect())
    }

    fn plan_switch(&mut self) {
        let (to, connect) = (self.wanted.deployment.mode, self.wanted.zookeeper_connect());
        self.plan.steps.push(Step::Switch { to, connect });
        let controllers = self.servers.iter().filter(|it| it.role() == Role::Controller);
        self.plan.later.extend(controllers.cloned().map(Step::Install));
    }

    fn plan_finish(&mut self) {
        for host in self.wanted.deployment.hosts.iter().map(|it| it.name.clone()) {
            let state = &self.states[&host];
            self.plan_package(&host);
            if state.is_set_up()
                && (state.has_outdated_copies
                    || state.changes(Part::Other).next().is_some()
                    || state.new_version.is_some()
                    || state.unconfirmed.contains(&Part::Package))
            {
                self.plan.steps.push(Step::Finish { host });
            }
        }
        let hosts = self.wanted.unforgotten.iter().cloned();
        self.plan.steps.extend(hosts.map(|host| Step::Forget { host }));
    }

    fn plan_ca_stages(&mut self, is_switching: bool) {
        let Some(stage) = self.wanted.ca_stage else { return };
        let Plan { steps, later, .. } = &mut self.plan;
        if is_switching { &mut *later } else { steps }.push(Step::AdvanceCa(stage));
        later.extend((stage != CaStage::Signed).then_some(Step::AdvanceCa(CaStage::Signed)));
    }

    fn summarize_hosts(&mut self) {
        for host in self.wanted.deployment.hosts.iter().map(|it| &it.name) {
            let state = &self.states[host];
            let mut files = Vec::from_iter(state.changed_files.iter().map(|it| it.target.clone()));
            let mut keys = Vec::new();
            for role in ROLES {
                let both = state.properties(role).zip(self.wanted.properties(host, role));
                let changed = both.map(|(old, new)| changed_keys(&old, &new)).unwrap_or_default();
                if !changed.is_empty() && role == Role::Controller {
                    files.push(format!("{INSTALL_DIRECTORY}/{}", file_name(role)));
                }
                keys.extend(changed);
            }
            if self.wanted.ca_stage.is_some() {
                files
                    .extend(["ca.pem", "server.pem"].map(|it| format!("{INSTALL_DIRECTORY}/{it}")));
            }
            let restarts = self.plan.steps.iter().flat_map(Step::restarts);
            let mut restarts =
                Vec::from_iter(restarts.filter(|it| it.host == *host).map(|it| it.id.to_string()));
            for names in [&mut files, &mut keys, &mut restarts] {
                names.sort();
                names.dedup();
            }
            let (version, formats) = (state.new_version.clone(), state.new_disks.clone());
            if version.is_some() || !files.is_empty() || !restarts.is_empty() {
                let host = host.clone();
                self.plan.hosts.push(HostChanges { host, version, files, keys, formats, restarts });
            }
            self.plan.warnings.extend(state.warnings.iter().map(|it| format!("{host}: {it}")));
        }
    }

    fn member(&self, server: &Server) -> Option<&Member> {
        self.cluster?.members.get(&server.id)
    }
}

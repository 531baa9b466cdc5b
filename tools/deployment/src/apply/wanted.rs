//! What a deployment's directory says that the hosts should have.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use config::{PropertiesFile, ServerConfig};
use health::{Mode, Role, ServerId};

use super::cluster::ClusterState;
use super::host::{HostConnection, HostState};
use super::remote::RemoteError;
use super::step::Server;
use crate::edits::{CONNECT, VOTERS};
use crate::secure::{DEDICATED_ENSEMBLE, follow_move};
use crate::{CaStage, Deployment, Host, NewCa, Package};

const FILE_BYTES_MAX: u64 = 16 << 20;
/// In the order in which a host's servers start.
pub(super) const ROLES: [Role; 3] = [Role::ZooKeeper, Role::Controller, Role::Broker];

/// The contents of a host's files, by name.
pub(super) type Files = BTreeMap<String, Arc<[u8]>>;

pub struct Wanted {
    pub deployment: Deployment,
    pub package: Option<Package>,
    pub(super) directory: PathBuf,
    pub(super) files: BTreeMap<String, Files>,
    pub(super) ca_stage: Option<CaStage>,
    /// The removed hosts that still have a directory in `hosts`.
    pub(super) unforgotten: Vec<String>,
}

pub(super) fn file_name(role: Role) -> &'static str {
    match role {
        Role::Broker => "broker.properties",
        Role::Controller => "controller.properties",
        Role::ZooKeeper => "zoo.cfg",
    }
}

/// The mode in which a controller with this file starts on a new disk.
pub(super) fn mode_of(file: &PropertiesFile) -> Mode {
    if file.get(CONNECT).is_some_and(|it| !it.is_empty()) { Mode::ZooKeeper } else { Mode::Raft }
}

impl Wanted {
    /// Reads the files once, so that an edit during a run is left to the next one.
    pub fn read(directory: &Path, deployment: Deployment) -> Result<Self> {
        follow_move(directory)?;
        let new_ca = NewCa::read(directory)?;
        new_ca.iter().try_for_each(|it| it.add_to_trust_stores(directory))?;
        let mut wanted = Self {
            package: Package::of_deployment(directory)?,
            directory: directory.into(),
            files: BTreeMap::new(),
            ca_stage: new_ca.map(|it| it.stage),
            unforgotten: Vec::new(),
            deployment,
        };
        for Host { name, .. } in &wanted.deployment.hosts {
            wanted.files.insert(name.clone(), read_files(&wanted.host_directory(name))?);
        }
        let removed = wanted.removed_hosts().map(|it| it.name.clone());
        wanted.unforgotten = removed.filter(|it| wanted.host_directory(it).exists()).collect();
        Ok(wanted)
    }

    /// The administrator's trust store as it will be without the old CA.
    pub fn final_trust_store(&self) -> Result<String> {
        let new = NewCa::read(&self.directory)?.context("the new CA is gone")?;
        Ok(new.without_old_authority(&util::text::read(self.directory.join("ca.pem"))?))
    }

    pub fn advance_ca(&mut self) -> Result<()> {
        NewCa::read(&self.directory)?.context("the new CA is gone")?.advance(&self.directory)?;
        self.ca_stage = NewCa::read(&self.directory)?.map(|it| it.stage);
        for (host, files) in &mut self.files {
            let mut now = read_files(&self.directory.join("hosts").join(host))?;
            files.extend(["ca.pem", "server.pem"].iter().filter_map(|it| now.remove_entry(*it)));
        }
        Ok(())
    }

    /// Records that a host has left.
    pub fn forget(&mut self, host: &str) -> Result<()> {
        let (from, removed) = (self.host_directory(host), self.directory.join("removed"));
        let to = removed.join(host);
        let moved = fs::create_dir_all(&removed)
            .and_then(|()| if to.exists() { fs::remove_dir_all(&to) } else { Ok(()) })
            .and_then(|()| util::atomic_file::rename_durably(&from, &to));
        moved.with_context(|| format!("cannot move {} to {}", from.display(), to.display()))?;
        self.unforgotten.retain(|it| it != host);
        Ok(())
    }

    pub fn host_directory(&self, host: &str) -> PathBuf {
        self.directory.join("hosts").join(host)
    }

    /// The removed hosts that a run has to reach. Deleting its directory declares a host lost, which
    /// the cluster may disprove.
    pub fn leaving_hosts(&self, cluster: Option<&ClusterState>) -> Vec<String> {
        let wanted = Vec::from_iter(self.servers().into_iter().map(|it| it.id));
        let runs = |host: &Host| {
            let ids = [Role::Broker, Role::Controller].map(|it| server(host, it, None).id);
            let mut ids = ids.into_iter().filter(|it| !wanted.contains(it));
            ids.any(|id| cluster.and_then(|it| it.members.get(&id)).is_some_and(|it| it.is_running))
        };
        let leaving =
            self.removed_hosts().filter(|it| self.unforgotten.contains(&it.name) || runs(it));
        leaving.map(|it| it.name.clone()).collect()
    }

    /// `HOST:PORT,...` of the brokers, including those that are about to leave.
    pub fn bootstrap(&self) -> String {
        let hosts = self.deployment.hosts.iter();
        let others = hosts.filter(|it| !self.deployment.broker_hosts.contains(&it.name));
        let leaving = self.removed_hosts().filter(|it| self.unforgotten.contains(&it.name));
        let others = others.chain(leaving).map(|it| server(it, Role::Broker, None));
        let brokers = self.servers().into_iter().filter(|it| it.role() == Role::Broker);
        Vec::from_iter(brokers.chain(others).map(|it| it.endpoint)).join(",")
    }

    pub fn servers(&self) -> Vec<Server> {
        let of_host = |host: &Host| {
            let files = ROLES.map(|role| Some((role, self.properties(&host.name, role)?)));
            Vec::from_iter(files.iter().flatten().map(|(role, it)| server(host, *role, Some(it))))
        };
        self.deployment.hosts.iter().flat_map(of_host).collect()
    }

    /// Copies to a host the files that it should have next, and adds to its state what they change.
    pub async fn stage(
        &self,
        connection: &HostConnection,
        host: &str,
        states: &BTreeMap<String, HostState>,
        cluster: Option<&ClusterState>,
    ) -> Result<HostState, RemoteError> {
        let mut state = states[host].clone();
        if let Some(files) = self.next_files(host, states, cluster) {
            connection.stage(&files, self.package.as_ref(), &mut state).await?;
        }
        Ok(state)
    }

    /// The files of a host. Around a mode switch, a controller gets either its new store or its other
    /// changes, never both at once. So no file that a rollback restores names the wrong store.
    pub(super) fn next_files(
        &self,
        host: &str,
        states: &BTreeMap<String, HostState>,
        cluster: Option<&ClusterState>,
    ) -> Option<Files> {
        let (mut files, mode) = (self.files.get(host)?.clone(), self.deployment.mode);
        let installed = |state: &HostState| state.properties(Role::Controller);
        let unswitched = states.values().filter_map(installed).find(|it| mode_of(it) != mode);
        let (Some(unswitched), Some(wanted)) =
            (unswitched, self.properties(host, Role::Controller))
        else {
            return Some(files);
        };
        let own = installed(&states[host]);
        let next = if cluster.is_none_or(|it| it.mode != mode) {
            let current = own.as_ref().unwrap_or(&unswitched);
            let mut next = with_store_of(wanted, current);
            if next.get(DEDICATED_ENSEMBLE).is_none() {
                next.copy_key(DEDICATED_ENSEMBLE, current);
            }
            next
        } else {
            match own.clone().filter(|it| mode_of(it) != mode && needs_restart(it, &wanted)) {
                Some(own) => with_store_of(own, &wanted),
                None => return Some(files),
            }
        };
        // The order of the lines must not make the file look changed.
        let is_same = own.is_some_and(|it| changed_keys(&it, &next).is_empty());
        let name = file_name(Role::Controller);
        let text = if is_same { states[host].texts[name].clone() } else { next.to_string() };
        files.insert(name.into(), text.into_bytes().into());
        Some(files)
    }

    pub(super) fn properties(&self, host: &str, role: Role) -> Option<PropertiesFile> {
        properties(self.files.get(host)?, role)
    }

    /// The hosts that were removed, and not added again.
    pub(super) fn removed_hosts(&self) -> impl Iterator<Item = &Host> {
        let removed = &self.deployment.removed_hosts;
        let is_last =
            |at: usize, it: &Host| removed[at + 1..].iter().all(|later| later.name != it.name);
        let removed = removed.iter().enumerate().filter(move |(at, it)| is_last(*at, it));
        removed
            .map(|it| it.1)
            .filter(|it| self.deployment.hosts.iter().all(|own| own.name != it.name))
    }

    pub(super) fn zookeeper_connect(&self) -> String {
        let hosts = self.deployment.controller_hosts.iter();
        let mut files = hosts.filter_map(|it| self.properties(it, Role::Controller));
        files.find_map(|it| it.get(CONNECT).map(String::from)).unwrap_or_default()
    }
}

pub(super) fn properties(files: &Files, role: Role) -> Option<PropertiesFile> {
    PropertiesFile::parse(&util::text::decode_lossy(files.get(file_name(role))?)).ok()
}

fn with_store_of(mut file: PropertiesFile, other: &PropertiesFile) -> PropertiesFile {
    [VOTERS, CONNECT].into_iter().for_each(|key| file.copy_key(key, other));
    file
}

pub(super) fn needs_restart(old: &PropertiesFile, new: &PropertiesFile) -> bool {
    let mut keys = old.keys().chain(new.keys());
    keys.any(|key| config::restart::is_needed(key, old.get(key), new.get(key)))
}

pub(super) fn changed_keys(old: &PropertiesFile, new: &PropertiesFile) -> Vec<String> {
    let keys = std::collections::BTreeSet::from_iter(old.keys().chain(new.keys()));
    keys.into_iter().filter(|key| old.get(key) != new.get(key)).map(String::from).collect()
}

/// A server of `host`, with the ID and the address that its file gives it, or else the generated ones.
pub(super) fn server(host: &Host, role: Role, file: Option<&PropertiesFile>) -> Server {
    let (id, port, checked_role) = match role {
        Role::Broker => (host.id, 9092, Some(config::Role::Broker)),
        Role::Controller => (host.controller_id(), 9093, Some(config::Role::Controller)),
        Role::ZooKeeper => (host.id, 2181, None),
    };
    let get = |key| file?.get(key);
    let id =
        get("node.id").or(get("broker.id")).and_then(|it| it.parse().ok()).unwrap_or(id as i32);
    let port = get("clientPort").and_then(|it| it.parse().ok()).unwrap_or(port);
    let listeners = file.zip(checked_role).and_then(|(file, role)| {
        get("advertised.listeners")?;
        Some(ServerConfig::for_another_machine(role, &file.to_string(), "").ok()??.listeners)
    });
    let advertised = |is_replication: bool| {
        let all = listeners.as_ref()?;
        let it = all.listeners.iter().find(|it| (it.name == all.inter_broker) == is_replication)?;
        Some((it.advertised_host.clone(), it.advertised_port))
    };
    let endpoint = advertised(false).map(|it| config::address::format_host_port(&it.0, it.1));
    Server {
        id: ServerId { role, id },
        host: host.name.clone(),
        endpoint: endpoint.unwrap_or_else(|| host.endpoint(port)),
        replication: advertised(true).filter(|_| get("janus.peer.address.map").is_none()),
    }
}

/// Reads the files whose names are plain words.
fn read_files(directory: &Path) -> Result<Files> {
    let (mut files, failed) =
        (Files::new(), |path: &Path| format!("cannot read {}", path.display()));
    for entry in fs::read_dir(directory).with_context(|| failed(directory))? {
        let path = entry.with_context(|| failed(directory))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let is_plain = name.chars().all(|it| it.is_ascii_alphanumeric() || "._@-".contains(it));
        if is_plain && !name.starts_with(['.', '-']) && path.is_file() {
            let size = fs::metadata(&path).with_context(|| failed(&path))?.len();
            ensure!(
                size <= FILE_BYTES_MAX,
                "{} is above 16 MiB; move it elsewhere",
                path.display()
            );
            files.insert(name, fs::read(&path).with_context(|| failed(&path))?.into());
        }
    }
    Ok(files)
}

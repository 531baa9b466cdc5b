//! Opens this controller's metadata stores, and persists the hint (a note of which store holds the
//! metadata) in `coordination.json`.
//!
//! The configuration names the store of a new cluster. After a mode switch the file takes
//! precedence, so a server with an old configuration starts in the cluster's current mode. Only the
//! addresses of the ensemble and the voters can still be changed there, because hosts may move.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use anyhow::{Context, anyhow};
use async_trait::async_trait;
use config::directory::FormattedDirectory;
use config::initial_users::InitialUser;
use config::{Settings, initial_users, setting};
use controller_core::quorum::{CoordinationBackend, StoreError};
use controller_core::switch::{CredentialCleaner, IsSettled, StoreProvider};
use grpc::ZnodeLease;
use metadata::switch::{FIRST_GENERATION, InitialVoter, StoreHint};
use metadata::target::TargetContents;
use metadata::{ClusterImage, Controller, ControllerId, StoreLocation, Uuid};
use metadata_raft::{Groups, RaftConfig, Voter};
use serde::{Deserialize, Serialize};
use startup::ServerCredentials;
use tonic::service::Routes;
use tracing::{info, warn};
use util::atomic_file;

use crate::copied_credentials::RemovalContext;
use crate::{CopiedCredentials, FatalError, raft, zookeeper};

const FILE: &str = StoreHint::FILE;
/// The extension of an empty marker file next to a raft log directory. It shows that a mode switch
/// has copied that log's metadata, so the directory is safe to delete.
const COPIED_EXTENSION: &str = "copied";

#[derive(Serialize, Deserialize)]
struct HintFile {
    #[serde(flatten)]
    hint: StoreHint,
    /// The value of `zookeeper.connect` when this file was written, used to detect a later config
    /// change. Absent in files that older releases wrote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    zookeeper_connect: Option<String>,
}

/// Everything that this controller needs to open a store.
pub struct ControllerStores {
    pub settings: Settings,
    pub directory: Arc<FormattedDirectory>,
    pub me: Controller,
    pub security: ServerCredentials,
    /// Overrides for the controllers' advertised addresses.
    pub addresses: BTreeMap<ControllerId, String>,
    pub groups: Groups,
    /// Whether to record the states of the ZooKeeper servers.
    pub observes_ensemble: bool,
    pub copied_credentials: CopiedCredentials,
}

impl ControllerStores {
    /// Returns which store holds the metadata, from `coordination.json` or else the configuration.
    pub fn load_store_hint(&self) -> Result<StoreHint, FatalError> {
        let path = self.directory.path.join(FILE);
        match fs::read_to_string(&path) {
            Ok(text) => {
                let hint_file: HintFile = serde_json::from_str(&text).map_err(|error| {
                    let advice =
                        "restore it, or remove this controller's directory and add it to the quorum again";
                    FatalError::Configuration(anyhow!("{}: {error}; {advice}", path.display()))
                })?;
                Ok(self.upgrade_hint_and_apply_connect(hint_file))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let home = self.configured_store();
                Ok(StoreHint { generation: FIRST_GENERATION, home, target: None, lost_before: 0 })
            }
            Err(error) => {
                Err(FatalError::Runtime(anyhow!(error).context(format!("read {}", path.display()))))
            }
        }
    }

    /// Returns the saved metadata location, with a new ensemble address if the operator has changed
    /// `zookeeper.connect` since it was saved.
    fn upgrade_hint_and_apply_connect(&self, hint_file: HintFile) -> StoreHint {
        let HintFile { mut hint, zookeeper_connect } = hint_file;
        if zookeeper_connect.is_none()
            && let Err(error) = self.write_hint(&hint)
        {
            warn!("Cannot write {FILE}: {error}");
        }
        if let (StoreLocation::ZooKeeper { connect }, Some(before)) =
            (&mut hint.home, zookeeper_connect)
            && let Some(now) = self.zookeeper_connect().filter(|now| *now != before)
        {
            info!("zookeeper.connect has changed: {now} instead of {connect}");
            *connect = now.to_owned();
        }
        hint
    }

    /// Reads the SCRAM users created by `janus format --add-scram`. Fails if their credentials
    /// would have to be stored in ZooKeeper although the settings forbid that.
    pub fn initial_users(&self, hint: &StoreHint) -> Result<Vec<InitialUser>, FatalError> {
        let users = initial_users::read(&self.directory.path).map_err(FatalError::configuration)?;
        let starts_in_zookeeper = hint.generation == FIRST_GENERATION
            && matches!(hint.home, StoreLocation::ZooKeeper { .. });
        if starts_in_zookeeper
            && !users.is_empty()
            && !zookeeper::allows_scram_credentials(&self.settings)
        {
            return Err(FatalError::configuration(metadata_zookeeper::UnprotectedCredentials));
        }
        Ok(users)
    }

    /// Saves which store holds the metadata. This is the blocking form of [`StoreProvider::persist_hint`].
    pub fn write_hint(&self, hint: &StoreHint) -> io::Result<()> {
        write_hint_file_and_markers(&self.directory.path, &self.hint_file(hint))
    }

    fn hint_file(&self, hint: &StoreHint) -> HintFile {
        let zookeeper_connect = self.zookeeper_connect().unwrap_or_default().to_owned();
        HintFile { hint: hint.clone(), zookeeper_connect: Some(zookeeper_connect) }
    }

    fn zookeeper_connect(&self) -> Option<&str> {
        self.settings.get(setting!("zookeeper.connect")).filter(|it| !it.is_empty())
    }

    fn configured_store(&self) -> StoreLocation {
        if let Some(connect) = self.zookeeper_connect() {
            return StoreLocation::ZooKeeper { connect: connect.to_owned() };
        }
        let initial_voter = |voter: Voter| InitialVoter { id: voter.id, endpoint: voter.endpoint };
        let voters =
            raft::configured_voters(&self.settings).into_iter().map(initial_voter).collect();
        StoreLocation::Raft { group: Uuid::nil(), voters }
    }

    /// Opens a raft or ZooKeeper metadata store. `generation` numbers the cluster's successive
    /// stores, and increases with every mode switch or recovery.
    pub async fn open_store(
        &self,
        store: &StoreLocation,
        generation: u32,
    ) -> Result<Arc<dyn CoordinationBackend>, FatalError> {
        match store {
            StoreLocation::Raft { group, voters } => {
                self.retire_unused_raft_logs(*group);
                let store = raft::open(self.raft_config(*group, voters, generation)?).await?;
                store.register_in(&self.groups);
                Ok(Arc::new(raft::RaftQuorum(Arc::new(store))))
            }
            StoreLocation::ZooKeeper { connect } => {
                let config = self.zookeeper_config(connect, generation);
                let quorum = zookeeper::open(config).await?;
                if self.observes_ensemble {
                    quorum.store.observe_ensemble();
                }
                Ok(Arc::new(quorum))
            }
        }
    }

    /// Builds the configuration of a raft metadata store. `generation` is its number in the
    /// cluster's sequence of stores.
    pub fn raft_config(
        &self,
        group: Uuid,
        voters: &[InitialVoter],
        generation: u32,
    ) -> Result<RaftConfig, FatalError> {
        let Self { settings, directory, me, security, addresses, .. } = self;
        let config = raft::configuration(settings, directory, me, security, addresses)?;
        let voter = |it: &InitialVoter| Voter {
            id: it.id,
            endpoint: it.endpoint.clone(),
            directory_id: None,
        };
        Ok(RaftConfig {
            group,
            directory: self.raft_log_directory(group),
            initial_controllers: voters.iter().map(voter).collect(),
            generation,
            ..config
        })
    }

    pub(crate) fn zookeeper_config(
        &self,
        connect: &str,
        generation: u32,
    ) -> metadata_zookeeper::ZooKeeperConfig {
        let Self { settings, directory, me, addresses, .. } = self;
        let config = zookeeper::configuration(
            settings,
            connect,
            directory,
            me,
            addresses,
            &self.security.zookeeper,
        );
        metadata_zookeeper::ZooKeeperConfig { generation, ..config }
    }

    fn raft_log_directory(&self, group: Uuid) -> PathBuf {
        let first = self.directory.path.join("metadata");
        if group.is_nil() { first } else { first.with_file_name(format!("metadata-{group}")) }
    }

    /// Deletes or renames the log directories of raft groups that the cluster no longer uses. The
    /// cluster's first group is kept, because it belongs to the configured quorum.
    pub fn retire_unused_raft_logs(&self, opening: Uuid) {
        let Ok(hint) = self.load_store_hint() else { return };
        let stores = [Some(hint.home), hint.target];
        let needed = stores.into_iter().flatten().filter_map(|store| match store {
            StoreLocation::Raft { group, .. } => Some(self.raft_log_directory(group)),
            StoreLocation::ZooKeeper { .. } => None,
        });
        let needed: Vec<PathBuf> = needed.chain([self.raft_log_directory(opening)]).collect();
        let groups = later_raft_log_directories(&self.directory.path).unwrap_or_default();
        for path in groups.iter().filter(|path| !needed.contains(path)) {
            if let Err(error) = delete_or_rename_raft_log(path) {
                warn!("Cannot remove {}: {error}", path.display());
            }
        }
    }
}

/// Lists the `metadata-<group id>` directories: the raft logs of all quorums except the first.
fn later_raft_log_directories(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut groups = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        let id = name.to_str().and_then(|name| name.strip_prefix("metadata-"));
        if id.is_some_and(|id| Uuid::parse_str(id).is_ok()) {
            groups.push(directory.join(name));
        }
    }
    groups.sort();
    Ok(groups)
}

/// Deletes the raft log directory of a quorum that is no longer used, if a mode switch has copied
/// its metadata to another store. Otherwise only renames the directory.
fn delete_or_rename_raft_log(group: &Path) -> io::Result<()> {
    // Remove the checkpoint first, or the raft store would treat the missing directory as lost
    // data.
    remove_if_present(&group.with_extension("checkpoint"))?;
    let proof = group.with_extension(COPIED_EXTENSION);
    if proof.try_exists()? {
        fs::remove_dir_all(group)?;
        info!("Removed {}, the log of a previous quorum", group.display());
        return fs::remove_file(proof);
    }
    let kept = group.with_extension("abandoned");
    fs::rename(group, &kept)?;
    warn!(
        "Kept the log of a previous quorum as {}; delete it when it is no longer needed",
        kept.display()
    );
    Ok(())
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Updates the `.copied` marker files, which show that an old raft log is safe to delete. If `hint`
/// (the new metadata location) completes a mode switch, the previous store's log is marked, because
/// the new store has a verified copy. If `hint` records a recovery, all markers are removed,
/// because the store that held the copies was lost.
fn update_copied_markers(directory: &Path, hint: &StoreHint) -> io::Result<()> {
    let stored = fs::read(directory.join(FILE)).ok();
    let stored = stored.and_then(|bytes| serde_json::from_slice::<HintFile>(&bytes).ok());
    let Some(before) = stored.map(|it| it.hint).filter(|it| it.lost_before == hint.lost_before)
    else {
        let groups = later_raft_log_directories(directory)?;
        return groups
            .iter()
            .try_for_each(|it| remove_if_present(&it.with_extension(COPIED_EXTENSION)));
    };
    if let StoreLocation::Raft { group, .. } = before.home
        && !group.is_nil()
        && before.lost_before <= before.generation
        && hint.generation == before.generation + 1
        && before.target.as_ref() == Some(&hint.home)
    {
        fs::File::create(directory.join(format!("metadata-{group}.{COPIED_EXTENSION}")))?;
    }
    Ok(())
}

#[async_trait]
impl StoreProvider for ControllerStores {
    async fn open(
        &self,
        store: &StoreLocation,
        generation: u32,
    ) -> Result<Arc<dyn CoordinationBackend>, StoreError> {
        Ok(self.open_store(store, generation).await?)
    }

    fn single_voter_store(&self) -> StoreLocation {
        let initial_voter = InitialVoter { id: self.me.id, endpoint: self.me.endpoint.clone() };
        StoreLocation::Raft { group: Uuid::new_v4(), voters: vec![initial_voter] }
    }

    async fn check_usable_as_target(&self, store: &StoreLocation) -> Result<(), StoreError> {
        let StoreLocation::ZooKeeper { connect } = store else { return Ok(()) };
        let mut config = self.zookeeper_config(connect, FIRST_GENERATION);
        config.adopted_metadata.clear();
        Ok(metadata_zookeeper::check_ensemble_requirements(&config)
            .await
            .map_err(zookeeper::classify_open_error)?)
    }

    async fn read_contents(&self, store: &StoreLocation) -> Result<TargetContents, StoreError> {
        // Report a raft target as empty, because a switch always creates a new raft group.
        let StoreLocation::ZooKeeper { connect } = store else {
            return Ok(TargetContents::default());
        };
        let config = self.zookeeper_config(connect, FIRST_GENERATION);
        Ok(metadata_zookeeper::contents(&config).await.map_err(zookeeper::classify_open_error)?)
    }

    async fn check_image_fits(
        &self,
        store: &StoreLocation,
        image: Arc<ClusterImage>,
    ) -> Result<(), StoreError> {
        let StoreLocation::ZooKeeper { .. } = store else { return Ok(()) };
        if !image.credentials.is_empty() && !zookeeper::allows_scram_credentials(&self.settings) {
            return Err(StoreError::rejected(metadata_zookeeper::UnprotectedCredentials));
        }
        let fits =
            tokio::task::spawn_blocking(move || metadata_zookeeper::check_image_fits(&image));
        fits.await.map_err(StoreError::unavailable)?.map_err(StoreError::rejected)
    }

    fn credential_cleaner(self: Arc<Self>, is_settled: IsSettled) -> Option<CredentialCleaner> {
        Some(Box::pin(async move {
            let context = RemovalContext {
                directory: &self.directory.path,
                load_hint: &|| self.load_store_hint().ok(),
                config_of: &|connect| self.zookeeper_config(connect, FIRST_GENERATION),
                is_settled: &*is_settled,
            };
            self.copied_credentials.remove(&context).await;
        }))
    }

    async fn persist_hint(&self, hint: &StoreHint) -> Result<(), StoreError> {
        let (directory, hint_file) = (self.directory.path.clone(), self.hint_file(hint));
        let copies = zookeeper::allows_scram_credentials(&self.settings)
            .then(|| self.copied_credentials.clone());
        let written = tokio::task::spawn_blocking(move || {
            copies.map_or(Ok(()), |it| it.note(&directory, &hint_file.hint))?;
            write_hint_file_and_markers(&directory, &hint_file)
        });
        let written = written.await.map_err(io::Error::other).flatten();
        written
            .with_context(|| format!("write {FILE}"))
            .map_err(|error| FatalError::Runtime(error).into())
    }

    fn broker_lease_znodes(&self, store: &StoreLocation) -> Vec<ZnodeLease> {
        match store {
            StoreLocation::Raft { .. } => Vec::new(),
            StoreLocation::ZooKeeper { connect } => {
                let session_timeout_ms = zookeeper::session_timeout_ms(&self.settings);
                vec![ZnodeLease { connect: connect.clone(), session_timeout_ms, counts: None }]
            }
        }
    }

    fn grpc_routes(&self) -> Routes {
        let cluster_id = self.directory.cluster_id.to_string();
        Routes::new(self.groups.service(self.security.secret.clone(), &cluster_id))
    }

    fn controller_endpoints(&self) -> Vec<String> {
        let bootstrap = self.settings.get(setting!("controller.quorum.bootstrap.servers"));
        let voters = raft::configured_voters(&self.settings);
        let address = |it: Voter| self.addresses.get(&it.id).cloned().unwrap_or(it.endpoint);
        let voters = voters.into_iter().map(address);
        bootstrap
            .into_iter()
            .map(str::to_owned)
            .chain(voters)
            .filter(|it| *it != self.me.endpoint)
            .collect()
    }
}

/// Writes `coordination.json` atomically, and syncs it before returning.
fn write_hint_file_and_markers(directory: &Path, hint_file: &HintFile) -> io::Result<()> {
    update_copied_markers(directory, &hint_file.hint)?;
    let text = serde_json::to_string_pretty(hint_file).expect("a hint is JSON");
    atomic_file::write(&directory.join(FILE), text.as_bytes())
}

#[cfg(test)]
mod tests {
    use config::directory::{self, ClusterId};

    use super::*;

    fn stores(root: &Path, connect: &str) -> ControllerStores {
        let text = format!("node.id=101\nzookeeper.connect={connect}\n");
        let directory = Arc::new(directory::lock_and_open(root, 101, None).unwrap());
        let endpoint = "127.0.0.1:1".into();
        ControllerStores {
            settings: Settings::from_text(&text, "test", &[]).unwrap(),
            me: Controller {
                id: 101,
                incarnation: Uuid::nil(),
                endpoint,
                directory_id: directory.directory_id,
            },
            directory,
            security: ServerCredentials::default(),
            addresses: BTreeMap::new(),
            observes_ensemble: false,
            copied_credentials: CopiedCredentials::default(),
            groups: Groups::default(),
        }
    }

    #[test]
    fn a_quorum_log_is_removed_only_after_an_observed_switch() {
        let root = tempfile::tempdir().unwrap();
        let id = ClusterId::from_random_bytes([7; 16]);
        directory::format(root.path(), id, 101, Uuid::nil()).unwrap();
        let stores = stores(root.path(), "zk1:2181");
        let open = |generation: u32, lost_before| {
            let group = Uuid::from_u128(generation.into());
            let home = StoreLocation::Raft { group, voters: Vec::new() };
            stores.write_hint(&StoreHint { generation, home, target: None, lost_before }).unwrap();
            stores.retire_unused_raft_logs(group);
            let path = stores.raft_log_directory(group);
            fs::create_dir(&path).unwrap();
            fs::write(path.join("log"), "entries").unwrap();
            path
        };
        let switch = || {
            let (hint, home) = (
                stores.load_store_hint().ok().unwrap(),
                StoreLocation::ZooKeeper { connect: "zk1:2181".into() },
            );
            stores.write_hint(&StoreHint { target: Some(home.clone()), ..hint.clone() }).unwrap();
            stores
                .write_hint(&StoreHint { generation: hint.generation + 1, home, ..hint })
                .unwrap();
        };
        let (lost, unexplained, copied) = (open(2, 0), open(4, 4), open(6, 4));
        switch();
        let copy_lost = open(8, 4);
        switch();
        let current = open(11, 11);
        for kept in [lost, unexplained, copy_lost] {
            assert_eq!(fs::read(kept.with_extension("abandoned").join("log")).unwrap(), b"entries");
        }
        assert!(!copied.with_extension("abandoned").exists());
        assert_eq!(later_raft_log_directories(root.path()).unwrap(), [current]);
    }

    #[test]
    fn only_a_changed_zookeeper_connect_overrides_the_hint() {
        let root = tempfile::tempdir().unwrap();
        let id = ClusterId::from_random_bytes([7; 16]);
        directory::format(root.path(), id, 101, Uuid::nil()).unwrap();
        let home = |connect: &str| StoreLocation::ZooKeeper { connect: connect.into() };
        // Simulate a cluster that has switched to a different ZooKeeper ensemble than the
        // configured one.
        let hint =
            StoreHint { generation: 3, home: home("new:2181"), target: None, lost_before: 0 };
        stores(root.path(), "old:2181").write_hint(&hint).unwrap();
        assert_eq!(stores(root.path(), "old:2181").load_store_hint().ok(), Some(hint.clone()));
        let moved = StoreHint { home: home("newer:2181"), ..hint };
        assert_eq!(stores(root.path(), "newer:2181").load_store_hint().ok(), Some(moved));
    }
}

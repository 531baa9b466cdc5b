//! Raft mode, in which the controllers form their own quorum.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::watch;
use tonic::service::Routes;

use config::directory::{self, FormattedDirectory};
use config::{Settings, setting};
use controller_core::quorum::{CoordinationBackend, QuorumChange, QuorumState, StoreError};
use grpc::QuorumMember;
use metadata::identity::StoreConflict;
use metadata::switch::FIRST_GENERATION;
use metadata::{
    ClusterImage, Controller, ControllerId, MetadataStore, Mode, ModeRecord, Position, Uuid,
};
use metadata_raft::{ConfiguredAddresses, OpenError, QuorumError, RaftConfig, RaftStore, Voter};
use startup::ServerCredentials;

use crate::{FatalError, non_negative_setting};

/// The delay before a controller first warns that it belongs to no quorum. The warning repeats
/// every `NO_QUORUM_INTERVAL`.
const NO_QUORUM_DELAY: Duration = Duration::from_secs(5);
const NO_QUORUM_INTERVAL: Duration = Duration::from_secs(60);

/// Logs a periodic warning until this controller is added to a quorum, or its metadata store
/// closes. Used for a controller that is not an initial voter.
pub async fn warn_without_quorum(quorum: Weak<dyn CoordinationBackend>, me: Controller) {
    let Controller { id, endpoint, .. } = me;
    tokio::time::sleep(NO_QUORUM_DELAY).await;
    while quorum.upgrade().is_some_and(|it| it.state().members.is_empty()) {
        tracing::warn!(
            "Controller {id} is not in controller.quorum.voters, and no quorum has added it. For a \
             new cluster, set controller.quorum.voters=ID@HOST:PORT,... on every controller (in a \
             container, KAFKA_INITIAL_CONTROLLERS) and restart them. To join a running cluster, \
             run `janus quorum add {id}@{endpoint}`"
        );
        tokio::time::sleep(NO_QUORUM_INTERVAL).await;
    }
}

/// Opens a raft metadata store, and classifies any failure as a runtime or a configuration error.
pub async fn open(config: RaftConfig) -> Result<RaftStore, FatalError> {
    RaftStore::open(config).await.map_err(|error| match error {
        OpenError::Corrupt(_) | OpenError::Io(_) => FatalError::Runtime(error.into()),
        _ => FatalError::configuration(error),
    })
}

/// Builds the raft configuration for a cluster that has never switched mode.
pub fn configuration(
    settings: &Settings,
    directory: &FormattedDirectory,
    me: &Controller,
    security: &ServerCredentials,
    addresses: &BTreeMap<ControllerId, String>,
) -> Result<RaftConfig, FatalError> {
    let election_timeout_ms = non_negative_setting(
        settings,
        setting!("controller.quorum.election.timeout.ms").widen_to_i64(),
    );
    // Kafka sets the snapshot interval in bytes. Convert it to raft entries of about 2 KiB each.
    let snapshot_bytes =
        non_negative_setting(settings, setting!("metadata.log.max.record.bytes.between.snapshots"));
    let bootstrap_servers = settings.get(setting!("controller.quorum.bootstrap.servers"));
    Ok(RaftConfig {
        node_id: me.id,
        cluster_id: directory.cluster_id.to_string(),
        group: Uuid::nil(),
        directory: directory.path.join("metadata"),
        directory_id: directory.directory_id,
        initial_controllers: configured_voters(settings),
        election_timeout_ms,
        // Heartbeats are most of an idle controller's work, so there are few.
        heartbeat_interval_ms: (election_timeout_ms / 4).max(1),
        snapshot_after_entries: (snapshot_bytes / 2048).max(100),
        generation: FIRST_GENERATION,
        addresses: ConfiguredAddresses {
            own: Some(me.endpoint.clone()),
            voters: settings.voters().iter().map(|it| (it.id, it.endpoint())).collect(),
            bootstrap_servers: bootstrap_servers.into_iter().map(str::to_owned).collect(),
        },
        peer_address_map: addresses.clone(),
        secret: security.secret.clone(),
        tls: security.controllers.connector.clone(),
        fast_failover: settings.get(setting!("janus.fence.on.process.death")),
    })
}

/// The raft quorum that this controller is a member of, or is waiting to join.
pub struct RaftQuorum(pub Arc<RaftStore>);

#[async_trait]
impl CoordinationBackend for RaftQuorum {
    fn store(&self) -> Arc<dyn MetadataStore> {
        self.0.clone()
    }

    fn state(&self) -> QuorumState {
        quorum_state(&self.0)
    }

    fn log_divergence(&self) -> Option<StoreConflict> {
        self.0.divergence()
    }

    fn is_leader_silent(&self) -> bool {
        self.0.is_leader_silent()
    }

    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError> {
        self.0.transfer_leadership(to).await.map_err(store_error)
    }

    async fn change_voters(&self, change: QuorumChange) -> Result<(), StoreError> {
        let changed = match change {
            QuorumChange::Add { id, endpoint } => {
                self.0.add_voter(Voter { id, endpoint, directory_id: None }).await
            }
            QuorumChange::Remove { id, directory_id } => {
                self.0.remove_voter(id, directory_id).await
            }
        };
        changed.map_err(store_error)
    }

    async fn read_metadata(&self) -> Result<(Position, ClusterImage), StoreError> {
        self.0.read_including_uncommitted().map_err(StoreError::unavailable)
    }

    fn subscribe_mode_record(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.0.mode()
    }

    fn routes(&self) -> Routes {
        Routes::new(self.0.raft_service())
    }

    async fn close(&self) {
        self.0.close().await;
    }
}

fn store_error(error: QuorumError) -> StoreError {
    match error {
        QuorumError::Invalid(reason) => StoreError::Rejected(reason),
        _ => StoreError::unavailable(error),
    }
}

fn quorum_state(store: &RaftStore) -> QuorumState {
    let view = store.describe();
    let now = util::clock::unix_time();
    let offset = |offset: Option<u64>| offset.and_then(|it| i64::try_from(it).ok()).unwrap_or(-1);
    let since = |age: Option<Duration>| {
        age.map_or(-1, |age| now.saturating_sub(age).as_millis().try_into().unwrap_or(i64::MAX))
    };
    let member = |member: metadata_raft::QuorumMember| QuorumMember {
        id: member.id,
        endpoint: member.endpoint,
        directory_id: directory::format_uuid(&member.directory_id),
        voter: member.voter,
        log_end_offset: offset(member.log_end_offset),
        last_fetch_timestamp_ms: since(member.last_contact),
        last_caught_up_timestamp_ms: since(member.last_caught_up),
    };
    let too_distant = view.members.iter().filter_map(|it| Some((it.id, it.excessive_round_trip?)));
    QuorumState {
        too_distant: too_distant.collect(),
        mode: Some(Mode::Raft),
        committed_offset: view.committed_offset.unwrap_or(0),
        members: view.members.into_iter().map(member).collect(),
        zookeeper_connect: String::new(),
    }
}

pub fn configured_voters(settings: &Settings) -> Vec<Voter> {
    let voters = settings.voters().into_iter();
    voters.map(|it| Voter { id: it.id, endpoint: it.endpoint(), directory_id: None }).collect()
}

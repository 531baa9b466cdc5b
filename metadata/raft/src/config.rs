//! The configuration of a controller's raft store, and the mapping of Kafka's timeouts to
//! openraft's.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use grpc::auth::Secret;
use metadata::ControllerId;
use mutants::Mutant;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use uuid::Uuid;

use crate::types::NodeKey;
use crate::wire::CHUNK_BYTES_MAX;

/// One controller of the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The controller's `node.id`.
    pub id: ControllerId,
    /// The `host:port` of the voter's gRPC services.
    pub endpoint: String,
    /// The voter's directory id. `None` accepts the id that the controller reports.
    pub directory_id: Option<Uuid>,
}

/// The controller addresses from the local configuration. They may differ from the addresses stored
/// in the raft membership.
#[derive(Clone, Debug, Default)]
pub struct ConfiguredAddresses {
    /// The address that this controller advertises.
    pub own: Option<String>,
    /// The address of each voter in `controller.quorum.voters`.
    pub voters: BTreeMap<ControllerId, String>,
    /// The addresses in `controller.quorum.bootstrap.servers`.
    pub bootstrap_servers: Vec<String>,
}

/// The configuration for [`crate::RaftStore::open`].
#[derive(Clone, Debug)]
pub struct RaftConfig {
    pub node_id: ControllerId,
    pub cluster_id: String,
    /// The id of the raft group: nil for the quorum that the cluster was bootstrapped with, and
    /// random for each quorum that a mode switch created.
    pub group: Uuid,
    /// The directory for this store's raft log, vote and snapshots, which must hold nothing else.
    /// The file `<directory>.checkpoint` next to it records how far the log was synced.
    pub directory: PathBuf,
    /// This controller's directory id, from `meta.properties`.
    pub directory_id: Uuid,
    /// The controllers that bootstrap the quorum. Used only by a store that has never belonged to a
    /// quorum. Empty for a controller that will be added to an existing one.
    pub initial_controllers: Vec<Voter>,
    /// `controller.quorum.election.timeout.ms`: an unresponsive leader is replaced after this time,
    /// or at most a fifth later. A long round trip adds to that.
    pub election_timeout_ms: u64,
    /// The interval of the leader's heartbeats. At most a third of the election timeout.
    pub heartbeat_interval_ms: u64,
    /// The number of log entries between snapshots. The log before a snapshot is then purged.
    pub snapshot_after_entries: u64,
    /// The sequence number of this metadata store, which increases with every mode switch or
    /// recovery. A controller epoch is the pair (generation, raft term).
    pub generation: u32,
    pub addresses: ConfiguredAddresses,
    /// Overrides the endpoints of peers, for example to put a proxy between two controllers.
    pub peer_address_map: BTreeMap<ControllerId, String>,
    /// The cluster secret with which controllers authenticate each other.
    pub secret: Option<Secret>,
    /// The TLS connector for connections to other controllers.
    pub tls: Option<tls::Connector>,
    /// Whether to start an election as soon as the leader's process has exited (its stream broke
    /// and its port refuses connections), instead of waiting for the election timeout.
    pub fast_failover: bool,
}

/// An error from opening a store.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The configuration is invalid.
    #[error("raft configuration: {0}")]
    Config(String),
    /// Another process uses the directory, and must be stopped first.
    #[error("{0} is in use by another process")]
    Locked(PathBuf),
    /// The directory belongs to another controller or cluster. Configure the correct one.
    #[error("{directory} belongs to {found}, not to {expected}")]
    Foreign { directory: PathBuf, found: String, expected: String },
    /// Written by a newer version: upgrade this controller.
    #[error(
        "{what} has format {found}, but this version supports up to {known}: upgrade this controller"
    )]
    Newer { what: String, found: u32, known: u32 },
    /// The disk lost synced data. Remove this voter from the quorum, format its directory and add
    /// it again.
    #[error(
        "{0}. This controller must not vote with an incomplete log: move its whole directory aside, \
         format a new one and start it. Then replace the voter with `janus quorum remove` and \
         `janus quorum add`, or run `janus quorum recover` if no majority is left"
    )]
    Corrupt(String),
    /// The disk or the system failed.
    #[error("cannot open the raft store: {0}")]
    Io(#[from] std::io::Error),
}

impl RaftConfig {
    pub(crate) fn key(&self) -> NodeKey {
        NodeKey { id: self.node_id, directory_id: self.directory_id }
    }

    pub(crate) fn timing(&self) -> Timing {
        let timeout = Duration::from_millis(self.election_timeout_ms);
        Timing {
            election_timeout: timeout,
            lease: timeout * 3 / 5,
            heartbeat: Duration::from_millis(self.heartbeat_interval_ms),
        }
    }

    pub(crate) fn check(&self) -> Result<(), OpenError> {
        let fail = |message: String| Err(OpenError::Config(message));
        if !(100..=600_000).contains(&self.election_timeout_ms) {
            return fail(format!(
                "the election timeout must be between 100 and 600000 ms, not {}",
                self.election_timeout_ms
            ));
        }
        if self.heartbeat_interval_ms == 0
            || self.heartbeat_interval_ms * 3 > self.election_timeout_ms
        {
            return fail(format!(
                "the heartbeat interval of {} ms must be between 1 ms and a third of the election \
                 timeout of {} ms",
                self.heartbeat_interval_ms, self.election_timeout_ms
            ));
        }
        if self.snapshot_after_entries == 0 {
            return fail("snapshots must be at least one entry apart".into());
        }
        let mut seen = BTreeMap::new();
        for voter in &self.initial_controllers {
            if seen.insert(voter.id, voter).is_some() {
                return fail(format!("controller {} is listed twice", voter.id));
            }
            if voter.id == self.node_id
                && voter.directory_id.is_some_and(|it| it != self.directory_id)
            {
                return fail(format!(
                    "controller {} is listed with a directory id other than its own {}",
                    voter.id, self.directory_id
                ));
            }
        }
        Ok(())
    }

    /// Validates the configuration and converts it to openraft's. Every field is listed, so that a
    /// new one does not compile until it has a value.
    pub(crate) fn to_openraft_config(&self) -> Result<Config, OpenError> {
        self.check()?;
        let millis = |duration: Duration| duration.as_millis() as u64;
        // The `lease` and `failover` modules time the elections. openraft rejects writes once its
        // own lease has expired, so that lease lasts as long as a commit may take.
        let own_lease_ms = millis(self.timing().commit_timeout());
        let config = Config {
            cluster_name: self.cluster_id.clone(),

            election_timeout_min: own_lease_ms - 1,
            election_timeout_max: own_lease_ms,
            // openraft still elects a sole voter, and ends a transfer that nobody completes.
            enable_elect: true,
            enable_pre_vote: Some(true),
            // A leader without a majority asks for no lease, so its heartbeats block no election.
            // Pausing them would only delay its return.
            quorum_loss_probe_interval: None,
            // Require a restarted leader to win a new election. Its state machine restarts from a
            // snapshot, and a controller must never lead in the same epoch before and after a
            // restart.
            enable_leader_restore: Some(false),
            // The delay lets the other voters learn that the removal is committed.
            removed_leader_step_down: StepDownPolicy::After(150),
            reset_backoff_on_transfer_leader: Some(true),

            enable_tick: true,
            enable_heartbeat: true,
            heartbeat_interval: self.heartbeat_interval_ms,
            // Appends cannot replace heartbeats: their responses wait for the follower's disk.
            heartbeat_min_interval: Some(0),
            // Cap the retry backoff at the heartbeat interval, so that the leader promptly reaches
            // a follower that comes back.
            backoff: Some(format!("10ms 20ms ...{}ms", self.heartbeat_interval_ms.max(40))),
            // A follower that returns with an older disk gets its entries back. Otherwise the
            // leader would never send it another one.
            allow_log_reversion: Some(!mutants::active(Mutant::IgnoreLogReversion)),
            max_payload_entries: 1024,
            max_append_entries: Some(4096),
            broadcast_submitted_on_append: Some(true),
            replication_lag_threshold: self.snapshot_after_entries.saturating_mul(2) + 1000,

            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_after_entries),
            install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
            snapshot_max_chunk_size: CHUNK_BYTES_MAX as u64,
            max_in_snapshot_log_to_keep: self.snapshot_after_entries.min(1000),
            purge_batch_size: (self.snapshot_after_entries / 4).clamp(1, 1024),

            // The active controller already batches metadata records, and proposes one raft entry
            // at a time. openraft therefore need not linger to fill a batch.
            api_batch_capacity: Some(4096),
            api_batch_linger_ms: Some(0),
            api_channel_size: Some(4096),
            notification_channel_size: Some(65_536),
            state_machine_channel_size: Some(1024),
            enable_unbounded_state_machine_buffer: Some(false),
            // Janus uses neither openraft's reads nor its statistics.
            enable_local_lease_read: Some(false),
            enable_relaxed_read: Some(false),
            log_stage_capacity: Some(1),
        };
        config.validate().map_err(|error| OpenError::Config(error.to_string()))
    }
}

/// The timeout for transferring a whole snapshot.
pub(crate) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// How long voters wait without a message from the leader before they may elect another.
    pub election_timeout: Duration,
    /// The shortest leader lease, which applies to a voter with a short round-trip time.
    pub lease: Duration,
    pub heartbeat: Duration,
}

impl Timing {
    /// The lease that a leader asks of a voter. Only one heartbeat is in flight, so the lease must
    /// last from sending one until the response to the next.
    pub(crate) fn lease_for(&self, round_trip: Duration) -> Duration {
        (round_trip * 5 / 2 + self.heartbeat).clamp(self.lease, self.lease_max())
    }

    /// The inverse of [`Self::lease_for`]: the round-trip time that makes a leader request `lease`.
    /// Zero for the shortest lease.
    pub(crate) fn round_trip_for(&self, lease: Duration) -> Duration {
        match lease > self.lease {
            true => lease.saturating_sub(self.heartbeat) * 2 / 5,
            false => Duration::ZERO,
        }
    }

    /// With the longest lease, a failover still takes less than five election timeouts.
    pub(crate) fn lease_max(&self) -> Duration {
        self.election_timeout * 7 / 2
    }

    /// The longest round trip at which the lease has no gaps, with a small margin.
    pub(crate) fn round_trip_max(&self) -> Duration {
        self.election_timeout * 17 / 10
    }

    /// A voter campaigns this long after the end of the lease, or up to half as long again.
    pub(crate) fn campaign_delay(&self) -> Duration {
        self.election_timeout.saturating_sub(self.lease)
    }

    /// The timeout of a raft RPC to another controller, on an established connection.
    pub(crate) fn response_timeout(&self) -> Duration {
        self.election_timeout * 2
    }

    /// The timeout for connecting to another controller. The TCP and TLS handshakes take a round
    /// trip each.
    pub(crate) fn connect_timeout(&self) -> Duration {
        self.response_timeout() * 2
    }

    /// The timeout of a call that may have to connect first.
    pub(crate) fn call_timeout(&self) -> Duration {
        self.connect_timeout() + self.response_timeout()
    }

    /// What to do if a peer's responses take too long.
    pub(crate) fn distance_advice(&self) -> String {
        let limit_ms = self.round_trip_max().as_millis();
        format!(
            "If the round trip exceeds {limit_ms} ms, raise controller.quorum.election.timeout.ms"
        )
    }

    /// A commit that is not known to be durable after this time fails with an unknown outcome. It
    /// grows with the election timeout, which is how a quorum is configured for slow machines.
    pub(crate) fn commit_timeout(&self) -> Duration {
        (self.election_timeout * 5).max(Duration::from_secs(5))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> RaftConfig {
        RaftConfig {
            node_id: 1,
            cluster_id: "cluster".into(),
            group: Uuid::nil(),
            directory: PathBuf::new(),
            directory_id: Uuid::from_u128(1),
            initial_controllers: Vec::new(),
            election_timeout_ms: 1000,
            heartbeat_interval_ms: 166,
            snapshot_after_entries: 10_000,
            generation: 1,
            addresses: Default::default(),
            peer_address_map: BTreeMap::new(),
            secret: None,
            tls: None,
            fast_failover: true,
        }
    }

    #[test]
    fn a_commit_outlasts_any_election_timeout() {
        let seconds = [300, 1000, 10_000].map(|election_timeout_ms| {
            RaftConfig { election_timeout_ms, ..config() }.timing().commit_timeout().as_secs()
        });
        assert_eq!(seconds, [5, 5, 50]);
    }

    #[test]
    fn the_election_timeout_is_the_lease_plus_the_campaign_delay() {
        let timing = config().timing();
        let nearby = timing.lease_for(Duration::from_millis(100));
        assert_eq!((nearby + timing.campaign_delay()).as_millis(), 1000);
    }

    #[test]
    fn openraft_accepts_writes_beyond_the_longest_lease() {
        let own_lease = config().to_openraft_config().unwrap().election_timeout_max;
        assert!(Duration::from_millis(own_lease) > config().timing().lease_max());
    }

    #[test]
    fn invalid_values_are_rejected() {
        let voter = Voter { id: 1, endpoint: "a:1".into(), directory_id: None };
        let other = Voter { directory_id: Some(Uuid::from_u128(2)), ..voter.clone() };
        for bad in [
            RaftConfig { election_timeout_ms: 0, ..config() },
            RaftConfig { election_timeout_ms: u64::MAX, ..config() },
            RaftConfig { heartbeat_interval_ms: 0, ..config() },
            RaftConfig { heartbeat_interval_ms: 400, ..config() },
            RaftConfig { snapshot_after_entries: 0, ..config() },
            RaftConfig { initial_controllers: vec![voter.clone(), voter.clone()], ..config() },
            RaftConfig { initial_controllers: vec![other], ..config() },
        ] {
            assert!(matches!(bad.to_openraft_config(), Err(OpenError::Config(_))), "{bad:?}");
        }
        assert!(
            RaftConfig { initial_controllers: vec![voter], ..config() }
                .to_openraft_config()
                .is_ok()
        );
    }
}

//! The controller's logic as a pure function from an image and a command to records. It uses no
//! clock, I/O or locks.
//!
//! `election` is the core: broker and partition events become requested changes to individual
//! partitions, and `edit_partition_and_elect` computes the ISR, ELR, leader and epochs by one set of rules.
//! Read it first, then `broker` and `partition`.

mod access;
mod balance;
mod broker;
mod configs;
mod election;
mod features;
pub mod healing;
mod min_isr;
mod mirror;
mod mode;
mod partition;
mod placement;
mod precondition;
mod producer_ids;
mod reassignment;
mod reconcile;
mod recover;
mod replica_states;
mod state;
mod tier;
mod tier_settings;
mod topic;

use std::collections::BTreeMap;
use std::sync::Arc;

use security::{AclBinding, ResourceType};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::access::{AlterClientQuota, validate_new_acl};
pub use self::configs::is_internal_config;
pub use self::features::{
    OlderReleaseRunning, Server, SupportedLevelReport, UpdateFeatures, check_command_level,
    restrict_outcome_to_level,
};
pub use self::min_isr::{DeclareSettings, describe_min_isr_difference, without_derived_configs};
pub use self::mirror::{MirrorChange, MirrorCommand, check_mirror_name};
pub use self::precondition::check_disruption;
use self::state::CommandContext;
pub use self::state::{ControllerSettings, effective_min_isr};
pub use self::tier::TierCommand;
pub use self::tier_settings::is_enabled as enables_tiering;
pub use self::topic::check_name as check_topic_name;
use crate::{
    BrokerId, ClusterImage, ConfigResource, Controller, ControllerId, Listener, ModeRecord, Record,
    ReplicaState, TopicPartition, UserCredential, deletion_proof,
};
use crate::{access_rules, deletion_defaults};
pub use placement::{
    brokers_without_rack, can_grow, default_replication_factor, empty_brokers,
    topics_lacking_replicas,
};

/// The message of the [`ControlError::PolicyViolation`] for `delete.topic.enable=false`.
pub const DELETION_DISABLED: &str = "Topic deletion is disabled.";

/// A request to the controller to change the metadata. Commands are sent over gRPC, so variants are
/// only ever appended, as for records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    RegisterBroker(RegisterBroker),
    RegisterController(Controller),
    UnregisterBroker {
        id: BrokerId,
    },
    /// Fences a broker: it leaves every ISR and loses its leaderships.
    FenceBroker {
        id: BrokerId,
        epoch: i64,
    },
    /// Unfences a broker that has recovered its logs and caught up with the metadata.
    UnfenceBroker {
        id: BrokerId,
        epoch: i64,
    },
    /// Moves leaderships away from the broker, and removes it from ISRs that have another active
    /// member.
    BeginControlledShutdown {
        id: BrokerId,
        epoch: i64,
    },
    CreateTopic(CreateTopic),
    DeleteTopic {
        topic: TopicSelector,
    },
    CreatePartitions {
        topic: Arc<str>,
        /// The new total number of partitions.
        count: i32,
        assignments: Option<Vec<Vec<BrokerId>>>,
        validate_only: bool,
    },
    AlterPartition(AlterPartition),
    ElectLeader {
        partition: TopicPartition,
        election: Election,
    },
    /// Preferred elections for brokers whose imbalance exceeds this percentage
    /// (`leader.imbalance.per.broker.percentage`). At most `limit` partitions move.
    BalanceLeaders {
        imbalance_percentage: i32,
        limit: usize,
    },
    /// Allocates a block of 1000 producer ids to a broker. The block ends just before `next` in the
    /// resulting `ProducerIds` record.
    AllocateProducerIds {
        broker: BrokerId,
        broker_epoch: i64,
    },
    AlterConfigs(AlterConfigs),
    /// The first command of a new active controller. It completes its predecessor's interrupted
    /// changes: partitions without a topic are removed, and leaderless partitions get a leader
    /// where possible.
    Reconcile,
    /// Initializes the metadata of a new cluster with its cluster id.
    FormCluster {
        cluster_id: String,
    },
    /// Reassigns a partition to these replicas (AlterPartitionReassignments). `None` cancels the
    /// reassignment in progress.
    ReassignPartition {
        partition: TopicPartition,
        replicas: Option<Vec<BrokerId>>,
    },
    /// Starts or aborts a switch between ZooKeeper and raft. The argument is the current
    /// `ModeRecord`, with `next` set to the target store, or to `None` to abort.
    ChangeMode(ModeRecord),
    /// Unregisters a decommissioned controller. If it is still running, it registers again with the
    /// next active controller.
    RemoveController {
        id: ControllerId,
    },
    UpdateFeatures(UpdateFeatures),
    /// A step of a metadata recovery.
    Recover(crate::recovery::RecoveryCommand),
    /// Makes `broker` the partition's leader by an unclean election, for `janus strays restore`.
    /// `log_epoch` is the last leader epoch in the log that the broker will serve.
    ElectReplica {
        topic_id: Uuid,
        partition: i32,
        broker: BrokerId,
        log_epoch: i32,
    },
    CreateAcls(Vec<AclBinding>),
    /// Deletes exactly these ACLs. The broker resolves the request's filters first, so that a
    /// resent command removes nothing else.
    DeleteAcls(Vec<AclBinding>),
    AlterUserCredential(UserCredential),
    AlterClientQuota(AlterClientQuota),
    SetReplicaState(SetReplicaState),
    /// Reports that the follower on `broker` has committed records that the leader of
    /// `leader_epoch` lacks. That leader steps down, and `log_election` chooses the next one.
    CompareLogs {
        broker: BrokerId,
        topic_id: Uuid,
        partition: i32,
        leader_epoch: i32,
    },
    /// Reports that the leader on `broker` has deleted the records below `offset`, for a
    /// DeleteRecords request or by retention.
    RecordDeletion {
        broker: BrokerId,
        topic_id: Uuid,
        partition: i32,
        leader_epoch: i32,
        offset: i64,
    },
    /// Like [`Self::ReassignPartition`], for replicas that the planner chose, so that they do not
    /// become an explicit assignment. With `releases`, the partition stops having one.
    PlanReassignment {
        partition: TopicPartition,
        replicas: Vec<BrokerId>,
        releases: bool,
    },
    Mirror(MirrorCommand),
    Tier(TierCommand),
    /// The active controller adds this after a registration. It is never sent, so it stays last.
    #[serde(skip)]
    DeclareSettings(DeclareSettings),
    /// The active controller adds this after a heartbeat. It is never sent either.
    #[serde(skip)]
    PublishDeletionDefaults(deletion_defaults::Files),
    /// Like [`Self::DeclareSettings`], for a broker.
    #[serde(skip)]
    DeclareAccessRules(access_rules::Declaration),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RegisterBroker {
    pub id: BrokerId,
    pub incarnation: Uuid,
    pub listeners: Vec<Listener>,
    pub rack: Option<String>,
    pub log_dirs: Vec<Uuid>,
    /// The broker epoch from the broker's clean shutdown file, or `None` after an unclean shutdown.
    /// After an unclean shutdown the broker is removed from each ISR and ELR, unless it is the
    /// partition's only remaining member of either.
    pub previous_epoch: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CreateTopic {
    pub name: Arc<str>,
    /// The topic id. The caller generates it, because `decide` uses no random numbers.
    pub id: Uuid,
    /// The number of partitions, or -1 for `num.partitions`.
    pub partitions: i32,
    /// The replication factor, or -1 for `default.replication.factor`. If that is not set, or the
    /// topic is internal, -1 means [`default_replication_factor`].
    pub replication_factor: i16,
    /// The replicas of each partition. If empty, the controller places them.
    pub assignments: Vec<Vec<BrokerId>>,
    pub configs: BTreeMap<String, String>,
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicSelector {
    Name(Arc<str>),
    Id(Uuid),
}

/// The leader of a partition, as the sender of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionLeader {
    pub broker: BrokerId,
    pub topic_id: Uuid,
    pub partition: i32,
    pub leader_epoch: i32,
}

/// An ISR change that a partition leader proposes (AlterPartition, KIP-497 and KIP-903).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlterPartition {
    pub broker: BrokerId,
    pub broker_epoch: i64,
    pub topic_id: Uuid,
    pub partition: i32,
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    /// The proposed ISR members, each with the broker epoch that the leader saw in its fetches, or
    /// -1 if unknown.
    pub isr: Vec<(BrokerId, i64)>,
    pub recovering: bool,
}

/// A broker's report that one of its replicas has changed its state. A fenced broker may send it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SetReplicaState {
    pub broker: BrokerId,
    pub broker_epoch: i64,
    pub topic_id: Uuid,
    pub partition: i32,
    /// The partition's leader epoch as last seen by the reporting broker. The controller uses it to
    /// detect a delayed report, which could otherwise undo an operator's election of an offline
    /// replica.
    pub leader_epoch: i32,
    pub state: ReplicaState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Election {
    Preferred,
    Unclean,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlterConfigs {
    pub resource: ConfigResource,
    /// Replace everything (AlterConfigs) instead of changing single keys (IncrementalAlterConfigs).
    pub replace: bool,
    pub operations: Vec<(String, ConfigOperation)>,
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigOperation {
    Set(String),
    Delete,
    /// `Append` and `Subtract` add and remove elements of a list value.
    Append(String),
    Subtract(String),
}

/// The result of a command: the records that were committed for it, in order. The caller builds its
/// response from them (topic id, new ISR, block of producer ids).
pub type CommandResult = Result<Vec<Record>, ControlError>;

/// Computes the records for a command. Every prefix of the records is a valid state.
pub fn decide(
    defaults: &ControllerSettings,
    image: &ClusterImage,
    command: &Command,
) -> CommandResult {
    let mut records = decide_changes(defaults, image, command)?;
    deletion_proof::append_proofs_and_evict_oldest(image, &mut records);
    Ok(records)
}

fn decide_changes(
    defaults: &ControllerSettings,
    image: &ClusterImage,
    command: &Command,
) -> CommandResult {
    let state = CommandContext { defaults, image };
    match command {
        Command::RegisterBroker(it) => broker::register(state, it),
        Command::RegisterController(it) => Ok(broker::register_controller(state, it)),
        Command::DeclareSettings(it) => Ok(min_isr::declare(state, it)),
        Command::PublishDeletionDefaults(files) => {
            Ok(Vec::from_iter(deletion_defaults::publish(image, files)))
        }
        Command::DeclareAccessRules(it) => Ok(Vec::from_iter(access_rules::declare(image, it))),
        Command::UnregisterBroker { id } => {
            let records = min_isr::with_consequences(state, broker::unregister(state, *id)?);
            Ok(access_rules::after_removal(image, records))
        }
        Command::FenceBroker { id, epoch } => broker::fence(state, *id, *epoch),
        Command::UnfenceBroker { id, epoch } => broker::unfence(state, *id, *epoch),
        Command::BeginControlledShutdown { id, epoch } => {
            broker::begin_controlled_shutdown(state, *id, *epoch)
        }
        Command::CreateTopic(it) => topic::create(state, it),
        Command::DeleteTopic { topic } => topic::delete(state, topic),
        Command::CreatePartitions { topic, count, assignments, validate_only } => {
            let records = topic::create_partitions(state, topic, *count, assignments.as_deref())?;
            Ok(if *validate_only { Vec::new() } else { records })
        }
        Command::AlterPartition(it) => partition::alter(state, it),
        Command::ElectLeader { partition, election } => {
            partition::elect_leader(state, partition, *election)
        }
        Command::BalanceLeaders { imbalance_percentage, limit } => {
            Ok(balance::balance_leaders(state, *imbalance_percentage, *limit))
        }
        Command::AllocateProducerIds { broker, broker_epoch } => {
            producer_ids::allocate(state, *broker, *broker_epoch)
        }
        Command::AlterConfigs(it) => configs::alter(state, it),
        Command::Recover(step) => recover::decide(state, step),
        Command::Reconcile => Ok(reconcile::complete_interrupted_changes(state)),
        Command::FormCluster { cluster_id } => reconcile::form_cluster(state, cluster_id),
        Command::ReassignPartition { partition, replicas } => {
            let is_explicit = replicas.is_some().then_some(true);
            reassignment::reassign(state, partition, replicas.as_deref(), is_explicit)
        }
        Command::PlanReassignment { partition, replicas, releases } => {
            reassignment::reassign(state, partition, Some(replicas), releases.then_some(false))
        }
        Command::ElectReplica { topic_id, partition, broker, log_epoch } => {
            reassignment::elect_replica_uncleanly(
                state,
                (*topic_id, *partition),
                *broker,
                *log_epoch,
            )
        }
        Command::Mirror(it) => mirror::decide(state, it),
        Command::Tier(it) => tier::decide(state, it),
        Command::ChangeMode(wanted) => mode::start_or_abort_switch(state, wanted),
        Command::RemoveController { id } => {
            Ok(min_isr::with_consequences(state, broker::remove_controller(state, *id)))
        }
        Command::UpdateFeatures(it) => {
            features::update(image, it).map(|it| min_isr::with_consequences(state, it))
        }
        Command::CreateAcls(it) => access::create_acls(image, it),
        Command::DeleteAcls(it) => Ok(access::delete_acls(image, it)),
        Command::AlterUserCredential(it) => access::alter_credential(image, it),
        Command::AlterClientQuota(it) => access::alter_quota(image, it),
        Command::SetReplicaState(it) => partition::set_replica_state(state, it),
        Command::CompareLogs { broker, topic_id, partition, leader_epoch } => {
            partition::compare_logs(state, (*topic_id, *partition), *broker, *leader_epoch)
        }
        Command::RecordDeletion { broker, topic_id, partition, leader_epoch, offset } => {
            let key = (*topic_id, *partition);
            partition::record_deletion(state, key, *broker, *leader_epoch, *offset)
        }
    }
}

/// Why a command was rejected. Each variant corresponds to one Kafka error code, and to one way for
/// the caller to handle it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ControlError {
    #[error("topic '{0}' already exists")]
    TopicAlreadyExists(Arc<str>),
    #[error("unknown topic or partition{}", quoted(.0.as_deref()))]
    UnknownTopicOrPartition(Option<String>),
    #[error("unknown topic id {0}")]
    UnknownTopicId(Uuid),
    #[error("{0}")]
    InvalidTopic(String),
    #[error("{0}")]
    InvalidPartitions(String),
    #[error("{0}")]
    InvalidReplicationFactor(String),
    #[error("{0}")]
    InvalidReplicaAssignment(String),
    #[error("{0}")]
    InvalidConfig(String),
    #[error("{0}")]
    InvalidRequest(String),
    #[error("{0}")]
    PolicyViolation(String),
    /// The sender's registration is not the current one: it must register again.
    #[error("broker {id} is registered with {}, not with epoch {got}", describe_epoch(*.current))]
    StaleBrokerEpoch { id: BrokerId, got: i64, current: Option<i64> },
    #[error("broker {0} is not registered")]
    BrokerIdNotRegistered(BrokerId),
    #[error("another process is registered as broker {0} and alive")]
    DuplicateBrokerRegistration(BrokerId),
    #[error("leader epoch {got} is behind {current}")]
    FencedLeaderEpoch { got: i32, current: i32 },
    #[error("partition epoch {got} is behind {current}")]
    InvalidUpdateVersion { got: i32, current: i32 },
    /// The sender has a newer epoch than this controller knows, so this controller is stale.
    #[error("this controller is behind the sender")]
    NotController,
    #[error("replica {0} may not join the ISR")]
    IneligibleReplica(BrokerId),
    #[error("the preferred leader is not available")]
    PreferredLeaderNotAvailable,
    #[error("no eligible leader is available")]
    EligibleLeadersNotAvailable,
    #[error("the partition already has its leader")]
    ElectionNotNeeded,
    #[error("{0}")]
    UnsupportedVersion(String),
    #[error("no reassignment of {0} is in progress")]
    NoReassignmentInProgress(String),
    #[error("{0}")]
    InvalidFeatureUpdate(String),
    #[error("{0} authorization failed at the controller")]
    AuthorizationFailed(ResourceType),
    #[error("the controller mutation quota is exceeded; retry after the throttle time")]
    ThrottlingQuotaExceeded,
    /// Only a broker that has declared its rules gets this.
    #[error("{0}")]
    WeakerAccessRules(security::WeakerRules),
}

fn quoted(name: Option<&str>) -> String {
    name.map(|name| format!(" '{name}'")).unwrap_or_default()
}

fn describe_epoch(current: Option<i64>) -> String {
    current.map_or("no epoch".into(), |epoch| format!("epoch {epoch}"))
}

//! The cluster metadata, and the logic that changes it.
//!
//! ```text
//!  command --> control::decide --> records --> MetadataStore::commit --> ClusterImage::apply
//!              (pure)                          (ZooKeeper | raft)        (pure)
//! ```
//!
//! Read `record`, `image`, `control` and `store` in this order. Then read `switch`, which moves a
//! cluster from one store to another, and `recovery`, which replaces a lost store. `features`
//! defines which formats a cluster may use, and `migration` how older metadata gets there. `memory`
//! is a store for tests, and `contract` the test that every store must pass. Nothing here uses a
//! clock, a socket or a random number (`clippy.toml` enforces that).

pub mod access_rules;
pub mod adopted;
mod assignment_size;
pub mod backup;
pub mod can_stop;
pub mod codec;
mod commit;
#[cfg(feature = "contract")]
pub mod contract;
pub mod control;
pub mod deleted_users;
pub mod deletion_defaults;
pub mod deletion_proof;
mod delta;
pub mod features;
mod fingerprint;
pub mod identity;
mod image;
mod internal_topics;
mod levels;
mod lineage;
pub mod log_election;
pub mod log_report;
pub mod memory;
pub mod migration;
mod mirror;
mod name;
mod partition_states;
mod record;
pub mod recovery;
mod replication;
mod store;
mod stored;
pub mod switch;
pub mod target;
mod tier;
mod tier_lookup;

pub use codec::BATCH_BYTES_MAX;
pub use commit::{CommitError, ControllerEpoch, Offset, Position};
pub use control::{
    Command, CommandResult, ControlError, ControllerSettings, decide, effective_min_isr, healing,
};
pub use features::FeatureLevels;
pub use fingerprint::Fingerprint;
pub use image::ClusterImage;
pub use internal_topics::{
    INTERNAL_TOPICS, InternalTopic, OFFSETS_TOPIC, SHARE_GROUP_STATE_TOPIC,
    TRANSACTION_STATE_TOPIC, internal_topic, is_internal_topic, restored_topic_configs,
};
pub use lineage::{Lineage, TermStart};
pub use mirror::{Mirror, MirrorSource, MirrorState, MirroredName, RESTORE_PREFIX, StopReason};
pub use partition_states::{
    LogFacts, RemovedReplica, ReplicaState, ReplicaStates, SharedReplicaStates,
};
pub use record::*;
pub use replication::{FULL_REPLICATION_FACTOR, FactorSource, MinIsr, ReplicaCounts};
pub use store::{Leadership, MetadataStore, PreparedCommit};
pub use switch::{Mode, ModeRecord, StoreLocation};
pub use tier::{
    BucketTokens, LastBatch, ManifestId, ManifestSummary, OldestObject, REMOTE_STORAGE_ENABLE,
    Tier, TierName, TierState,
};

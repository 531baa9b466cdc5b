//! The lowest `janus.version` at which each record, command and error may be written.
//!
//! Every match is exhaustive, nested enums included, so a new variant does not compile until it has
//! a level.

use crate::control::{
    ConfigOperation, Election, MirrorChange, MirrorCommand, TierCommand, TopicSelector,
};
use crate::features::{
    DATA_SAFETY, INITIAL, JANUS_VERSION, Level, RELEASE_0_4, RELEASE_0_5, REPLICA_STATES, SECURITY,
};
use crate::recovery::RecoveryCommand;
use crate::{
    Command, ConfigResource, ControlError, DeletionCause, MirrorState, ModeRecord, Record,
    ReplicaState, StopReason, StoreLocation, TierState,
};

impl Record {
    pub fn required_janus_version(&self) -> Level {
        match self {
            Self::Partition(it) => it.states.required_janus_version(),
            Self::Cluster(_)
            | Self::Broker(_)
            | Self::BrokerRemoved(_)
            | Self::Controller(_)
            | Self::ControllerRemoved(_)
            | Self::Topic(_)
            | Self::TopicRemoved(_)
            | Self::ProducerIds(_)
            | Self::Feature(_)
            | Self::LastBrokerEpoch(_)
            | Self::Copied(_) => INITIAL,
            Self::Config(it) => resource_level(&it.resource),
            Self::Mode(it) => mode_level(it),
            // A `FeatureLevels` record requires the `janus.version` that it finalizes, so that a
            // server which does not support that version fails to decode it.
            Self::FeatureLevels(it) => it.level(JANUS_VERSION).max(DATA_SAFETY),
            Self::Lineage(_) | Self::DeletionProofRemoved(_) => DATA_SAFETY,
            Self::Acls(_) | Self::UserCredential(_) | Self::ClientQuota(_) => SECURITY,
            Self::Mirror(it) => mirror_state_level(it.state),
            Self::FormerMirror(_)
            | Self::FormerMirrorRemoved(_)
            | Self::TierRemoved(_)
            | Self::Bucket(_) => RELEASE_0_5,
            Self::Tier(it) => match it.state {
                TierState::Active
                | TierState::Unverified { .. }
                | TierState::Stray
                | TierState::Deleted => RELEASE_0_5,
            },
            Self::DeletionProof(it) => match it.cause {
                DeletionCause::TopicDeleted
                | DeletionCause::Reassigned { .. }
                | DeletionCause::UncleanElection { .. } => DATA_SAFETY,
            },
        }
    }
}

impl Command {
    pub fn required_janus_version(&self) -> Level {
        match self {
            Self::RegisterBroker(_)
            | Self::RegisterController(_)
            | Self::UnregisterBroker { .. }
            | Self::FenceBroker { .. }
            | Self::UnfenceBroker { .. }
            | Self::BeginControlledShutdown { .. }
            | Self::CreateTopic(_)
            | Self::DeleteTopic { topic: TopicSelector::Name(_) | TopicSelector::Id(_) }
            | Self::CreatePartitions { .. }
            | Self::AlterPartition(_)
            | Self::ElectLeader { election: Election::Preferred | Election::Unclean, .. }
            | Self::BalanceLeaders { .. }
            | Self::AllocateProducerIds { .. }
            | Self::Reconcile
            | Self::FormCluster { .. }
            | Self::DeclareSettings(_)
            | Self::DeclareAccessRules(_)
            | Self::PublishDeletionDefaults(_)
            | Self::ReassignPartition { .. }
            | Self::RemoveController { .. } => INITIAL,
            Self::AlterConfigs(it) => {
                let operations = it.operations.iter().map(|(_, it)| operation_level(it));
                operations.fold(resource_level(&it.resource), Level::max)
            }
            Self::ChangeMode(it) => mode_level(it),
            Self::Recover(RecoveryCommand::Elect { reports, .. }) => {
                reports.values().map(|it| it.required_janus_version()).fold(DATA_SAFETY, Level::max)
            }
            Self::CompareLogs { .. }
            | Self::RecordDeletion { .. }
            | Self::PlanReassignment { .. } => RELEASE_0_4,
            Self::Mirror(
                MirrorCommand::Create { .. }
                | MirrorCommand::Change(
                    MirrorChange::TakeOver { .. }
                    | MirrorChange::Resume(_)
                    | MirrorChange::Promote(_),
                )
                | MirrorCommand::RestartLog { .. }
                | MirrorCommand::ElectForTruncation(_),
            ) => RELEASE_0_4,
            Self::Mirror(MirrorCommand::Change(MirrorChange::Stop(_, reason))) => {
                mirror_state_level(MirrorState::Stopped(*reason))
            }
            Self::Tier(
                TierCommand::Commit { .. }
                | TierCommand::Doubt { .. }
                | TierCommand::Verify { .. }
                | TierCommand::Purged(_)
                | TierCommand::Rotate { .. }
                | TierCommand::Claim { .. }
                | TierCommand::Attach { .. },
            )
            | Self::Mirror(MirrorCommand::ElectForTieredTruncation { .. }) => RELEASE_0_5,
            Self::UpdateFeatures(_)
            | Self::Recover(RecoveryCommand::ClearIsr { .. } | RecoveryCommand::Restore(_))
            | Self::ElectReplica { .. } => DATA_SAFETY,
            Self::CreateAcls(_)
            | Self::DeleteAcls(_)
            | Self::AlterUserCredential(_)
            | Self::AlterClientQuota(_) => SECURITY,
            Self::SetReplicaState(it) => match it.state {
                ReplicaState::Online | ReplicaState::ReadOnly | ReplicaState::Offline => {
                    REPLICA_STATES
                }
            },
        }
    }
}

impl ControlError {
    pub fn required_janus_version(&self) -> Level {
        match self {
            Self::TopicAlreadyExists(_)
            | Self::UnknownTopicOrPartition(_)
            | Self::UnknownTopicId(_)
            | Self::InvalidTopic(_)
            | Self::InvalidPartitions(_)
            | Self::InvalidReplicationFactor(_)
            | Self::InvalidReplicaAssignment(_)
            | Self::InvalidConfig(_)
            | Self::InvalidRequest(_)
            | Self::PolicyViolation(_)
            | Self::StaleBrokerEpoch { .. }
            | Self::BrokerIdNotRegistered(_)
            | Self::DuplicateBrokerRegistration(_)
            | Self::FencedLeaderEpoch { .. }
            | Self::InvalidUpdateVersion { .. }
            | Self::NotController
            | Self::IneligibleReplica(_)
            | Self::PreferredLeaderNotAvailable
            | Self::EligibleLeadersNotAvailable
            | Self::ElectionNotNeeded
            | Self::UnsupportedVersion(_)
            | Self::NoReassignmentInProgress(_) => INITIAL,
            Self::InvalidFeatureUpdate(_) => DATA_SAFETY,
            Self::AuthorizationFailed(_) | Self::ThrottlingQuotaExceeded => SECURITY,
            Self::WeakerAccessRules(_) => crate::features::RELEASE_0_6,
        }
    }
}

fn resource_level(resource: &ConfigResource) -> Level {
    match resource {
        ConfigResource::Topic(_)
        | ConfigResource::Broker(_)
        | ConfigResource::BrokerDefault
        | ConfigResource::Group(_)
        | ConfigResource::ClientMetrics(_) => INITIAL,
    }
}

fn mirror_state_level(state: MirrorState) -> Level {
    use StopReason::{Diverged, Replaced, Stale, Unreadable, Unverified};
    match state {
        MirrorState::Following
        | MirrorState::Stopped(Diverged | Stale | Replaced | Unreadable | Unverified)
        | MirrorState::Promoted { .. } => RELEASE_0_4,
    }
}

fn operation_level(operation: &ConfigOperation) -> Level {
    match operation {
        ConfigOperation::Set(_)
        | ConfigOperation::Delete
        | ConfigOperation::Append(_)
        | ConfigOperation::Subtract(_) => INITIAL,
    }
}

fn mode_level(mode: &ModeRecord) -> Level {
    let store = |store: &StoreLocation| match store {
        StoreLocation::Raft { .. } | StoreLocation::ZooKeeper { .. } => INITIAL,
    };
    mode.next.iter().map(store).fold(store(&mode.serves), Level::max)
}

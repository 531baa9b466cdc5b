//! The error for one item of a request, and its conversions from internal errors. This is the only
//! mapping of [`ControlError`] to Kafka error codes.

use kafka::{ErrorCode, Str};
use metadata::ControlError;
use security::ResourceType;

use crate::control::SubmitError;
use crate::replica::ReplicaError;

/// The error code and message for one item of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ApiError {
    pub(super) code: ErrorCode,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(super) fn invalid_request(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }

    /// The `error_code` and `error_message` fields of a response.
    pub(super) fn fields(&self) -> (i16, Option<Str>) {
        (self.code.code(), Some(Str::from(self.message.as_str())))
    }
}

/// The `error_code` and `error_message` fields for a success or a failure.
pub(super) fn error_fields<T>(outcome: &Result<T, ApiError>) -> (i16, Option<Str>) {
    match outcome {
        Ok(_) => (ErrorCode::None.code(), None),
        Err(error) => error.fields(),
    }
}

/// The error for a denied operation on a resource of this type.
pub(super) fn authorization_error(resource_type: ResourceType) -> ErrorCode {
    match resource_type {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::DelegationToken | ResourceType::User => {
            ErrorCode::DelegationTokenAuthorizationFailed
        }
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.message())
    }
}

impl From<ReplicaError> for ApiError {
    fn from(error: ReplicaError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl From<ControlError> for ApiError {
    fn from(error: ControlError) -> Self {
        let code = match &error {
            ControlError::TopicAlreadyExists(_) => ErrorCode::TopicAlreadyExists,
            ControlError::UnknownTopicOrPartition(_) => ErrorCode::UnknownTopicOrPartition,
            ControlError::UnknownTopicId(_) => ErrorCode::UnknownTopicId,
            ControlError::InvalidTopic(_) => ErrorCode::InvalidTopicException,
            ControlError::InvalidPartitions(_) => ErrorCode::InvalidPartitions,
            ControlError::InvalidReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
            ControlError::InvalidReplicaAssignment(_) => ErrorCode::InvalidReplicaAssignment,
            ControlError::InvalidConfig(_) => ErrorCode::InvalidConfig,
            ControlError::InvalidRequest(_) => ErrorCode::InvalidRequest,
            ControlError::PolicyViolation(_) => ErrorCode::PolicyViolation,
            ControlError::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
            ControlError::BrokerIdNotRegistered(_) => ErrorCode::BrokerIdNotRegistered,
            ControlError::DuplicateBrokerRegistration(_) => ErrorCode::DuplicateBrokerRegistration,
            ControlError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            ControlError::InvalidUpdateVersion { .. } => ErrorCode::InvalidUpdateVersion,
            ControlError::InvalidFeatureUpdate(_) => ErrorCode::InvalidUpdateVersion,
            ControlError::AuthorizationFailed(resource_type) => authorization_error(*resource_type),
            ControlError::WeakerAccessRules(_) => ErrorCode::ClusterAuthorizationFailed,
            ControlError::ThrottlingQuotaExceeded => ErrorCode::ThrottlingQuotaExceeded,
            ControlError::NotController => ErrorCode::NotController,
            ControlError::IneligibleReplica(_) => ErrorCode::IneligibleReplica,
            ControlError::PreferredLeaderNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
            ControlError::EligibleLeadersNotAvailable => ErrorCode::EligibleLeadersNotAvailable,
            ControlError::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
            ControlError::UnsupportedVersion(_) => ErrorCode::UnsupportedVersion,
            ControlError::NoReassignmentInProgress(_) => ErrorCode::NoReassignmentInProgress,
        };
        match error {
            ControlError::TopicAlreadyExists(name) => {
                Self::new(code, format!("Topic '{name}' already exists."))
            }
            error => Self::new(code, error.to_string()),
        }
    }
}

impl From<SubmitError> for ApiError {
    fn from(error: SubmitError) -> Self {
        let code = match error {
            SubmitError::TimedOut => ErrorCode::RequestTimedOut,
            // NOT_CONTROLLER makes the client refresh its metadata and try another broker.
            SubmitError::Disconnected => ErrorCode::NotController,
            SubmitError::Unsupported(_) => ErrorCode::UnsupportedVersion,
            SubmitError::Denied(_) => ErrorCode::ClusterAuthorizationFailed,
            SubmitError::InvalidResponse(_) => ErrorCode::UnknownServerError,
        };
        Self::new(code, error.to_string())
    }
}

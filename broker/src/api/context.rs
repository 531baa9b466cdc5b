//! The request context that every handler receives along with the request body.

use std::sync::Arc;
use std::time::Duration;

use kafka::{ApiKey, Str};
use metadata::ClusterImage;
use security::{Action, Authorizer, Client, Decision, Operation, ResourceType};

use super::caller::ConnectionState;
use crate::broker::Broker;
use crate::clock::monotonic_ms;
use crate::control::Requester;
use crate::limits::SHARED_FRAME_BYTES;

/// How often a long-polling request checks whether other requests need the memory that it holds.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The broker, the caller and the header fields of one request.
#[derive(Clone)]
pub(super) struct RequestContext {
    pub(super) broker: Arc<Broker>,
    pub(super) caller: Arc<ConnectionState>,
    pub(super) api: ApiKey,
    pub(super) version: i16,
    pub(super) client_id: Str,
    pub(super) request_bytes: usize,
    /// The number of array elements in the request. Set once the body is decoded.
    pub(super) request_elements: usize,
}

impl RequestContext {
    /// Resolves when a long poll or similar wait must end early: the client's SASL session has
    /// expired, or other requests need the memory that this request holds.
    pub(super) async fn wait_for_session_end_or_memory_demand(&self) {
        let memory = &self.broker.memory;
        let holds_memory = self.request_bytes > SHARED_FRAME_BYTES
            && self.caller.authenticated_broker_id().is_none();
        while !self.caller.has_session_expired() {
            let checks =
                [self.caller.session_time_left(), holds_memory.then_some(MEMORY_CHECK_INTERVAL)];
            match checks.into_iter().flatten().min() {
                Some(time) => tokio::time::sleep(time).await,
                None => std::future::pending().await,
            }
            if holds_memory
                && (memory.has_waiters(self.request_bytes) || memory.is_under_pressure())
            {
                return;
            }
        }
    }

    /// The client's identity, which the controller uses for authorization, quotas and logging.
    pub(super) fn requester(&self) -> Requester {
        let Client { principal, address, id } = self.client();
        let forwarded = grpc::ForwardedClient {
            principal: principal.to_string(),
            address: address.to_string(),
            client_id: id.to_owned(),
            // Reject requests over the mutation quota only in versions that support
            // THROTTLING_QUOTA_EXCEEDED (KIP-599).
            strict_quota: matches!(
                (self.api, self.version),
                (ApiKey::CreateTopics, 6..)
                    | (ApiKey::DeleteTopics, 5..)
                    | (ApiKey::CreatePartitions, 3..)
            ),
        };
        Requester {
            principal: principal.as_str().escape_debug().to_string(),
            client: format!("{} at {address}", id.escape_debug()),
            forwarded: self.caller.authenticated_broker_id().is_none().then_some(forwarded),
            throttle: self.caller.throttle.clone(),
        }
    }

    /// Writes `action` to the audit log. Used for destructive actions that this broker performs
    /// without involving the controller.
    pub(super) fn audit(&self, action: std::fmt::Arguments<'_>) {
        let Requester { principal, client, .. } = self.requester();
        tracing::info!(target: security::AUDIT_TARGET, "{principal} ({client}) {action}");
    }

    pub(super) fn client(&self) -> Client<'_> {
        Client {
            principal: self.caller.principal(),
            address: self.caller.address.ip(),
            id: &self.client_id,
        }
    }

    /// The broker's authorizer, or `None` if no ACLs apply to the caller.
    pub(super) fn authorizer(&self) -> Option<&Authorizer> {
        let configured = self.broker.access.configured_authorizer();
        configured.filter(|_| self.caller.authenticated_broker_id().is_none())
    }

    fn decide(&self, image: &ClusterImage, action: Action<'_>) -> Decision {
        let authorizer = self.broker.access.authorizer();
        let decide = |it: &Authorizer| it.decide(&image.acls, self.client(), action);
        authorizer.as_deref().map_or(Decision::Allowed, decide)
    }

    /// Authorizes an action that the client asked for, and records the decision in the audit log.
    pub(super) fn authorize_and_audit(&self, image: &ClusterImage, action: Action<'_>) -> bool {
        let Some(authorizer) = self.authorizer() else { return true };
        let decision = self.decide(image, action);
        let now = || Duration::from_millis(monotonic_ms().unsigned_abs());
        let audit_only = authorizer.audit_only;
        self.broker.metrics.audit.record(
            self.api.name(),
            self.client(),
            action,
            &decision,
            audit_only,
            now,
        );
        audit_only || decision == Decision::Allowed
    }

    /// Whether the ACLs allow an action, even if they are not enforced. Nothing is logged.
    pub(super) fn is_granted_by_acls(&self, image: &ClusterImage, action: Action<'_>) -> bool {
        self.authorizer().is_none() || self.decide(image, action) == Decision::Allowed
    }

    /// Like [`Self::authorize_and_audit`], but logs nothing. For filtering lists.
    pub(super) fn is_allowed_without_audit(
        &self,
        image: &ClusterImage,
        action: Action<'_>,
    ) -> bool {
        self.authorizer().is_none_or(|it| it.audit_only) || self.is_granted_by_acls(image, action)
    }

    pub(super) fn can_describe_topic(&self, image: &ClusterImage, name: &str) -> bool {
        self.is_allowed_without_audit(image, Operation::Describe.on(ResourceType::Topic, name))
    }
}

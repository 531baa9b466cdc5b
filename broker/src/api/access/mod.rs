//! The authorization rule of every request type. A type without an [`Authorize`] implementation cannot
//! be routed.
//!
//! A rule removes the denied items from the request, so a handler sees only the permitted items and
//! cannot reveal whether the denied resources exist. After the handler has run, the rule amends the
//! response, using the ACLs current at that time: it adds the authorization errors, filters lists
//! and fills in authorized operations. Rules do not run without an authorizer, or for requests from
//! other brokers.

mod cluster;
mod configs;
mod groups;
mod offsets;
mod records;
mod share;
mod streams;
mod topics;
mod transactions;

use std::sync::Arc;

use kafka::{ErrorCode, Request, Str};
use metadata::{ClusterImage, Uuid};
use security::{Action, CLUSTER_NAME, Operation, ResourceType};

use super::RequestContext;
use super::error::authorization_error;

pub(super) trait Authorize: Request {
    /// Removes the denied parts of the request. `Err` holds the complete response to a denied
    /// request, for which the handler is not called.
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<Self::Response>;
}

pub(super) type AuthorizeResult<M> = Result<Option<ResponseFilter<M>>, M>;
pub(super) type ResponseFilter<M> = Box<dyn FnOnce(&mut M, &RequestAuthorizer) + Send>;

fn filter_response<M>(
    response_filter: impl FnOnce(&mut M, &RequestAuthorizer) + Send + 'static,
) -> AuthorizeResult<M> {
    Ok(Some(Box::new(response_filter)))
}

/// Appends the error entries of the `denied` items to the response field that `list` selects, once
/// the handler has run.
fn append_denied<M: 'static, T: Send + 'static>(
    denied: Vec<T>,
    list: fn(&mut M) -> &mut Vec<T>,
) -> AuthorizeResult<M> {
    if denied.is_empty() {
        Ok(None)
    } else {
        filter_response(move |response, _| list(response).extend(denied))
    }
}

fn allow_or_deny_request<M>(
    check: Result<(), ErrorCode>,
    denial: impl FnOnce(ErrorCode) -> M,
) -> AuthorizeResult<M> {
    check.map(|()| None).map_err(denial)
}

/// Requires Read on the group for a request that may wait for a rebalance. The permission is
/// checked again after the wait, because it may have been revoked.
fn require_group_read_and_recheck<M>(
    gate: &RequestAuthorizer,
    group_id: &Str,
    denial: impl Fn(ErrorCode) -> M + Send + 'static,
) -> AuthorizeResult<M> {
    gate.check_group(Operation::Read, group_id).map_err(&denial)?;
    let group_id = group_id.clone();
    filter_response(move |response, gate| {
        if !gate.context.is_allowed_without_audit(
            &gate.image,
            Operation::Read.on(ResourceType::Group, &group_id),
        ) {
            *response = denial(ErrorCode::GroupAuthorizationFailed);
        }
    })
}

/// Removes the request items that fail the authorization check, and returns an error entry for
/// each.
fn remove_denied<T, D>(
    items: &mut Vec<T>,
    check: impl Fn(&T) -> Result<(), ErrorCode>,
    denial: impl Fn(&T, ErrorCode) -> D,
) -> Vec<D> {
    let mut denied = Vec::new();
    items.retain(|item| check(item).map_err(|error| denied.push(denial(item, error))).is_ok());
    denied
}

fn map_to_vec<T, U>(items: &[T], convert: impl Fn(&T) -> U) -> Vec<U> {
    items.iter().map(convert).collect()
}

fn error_message(error: ErrorCode) -> Option<Str> {
    Some(Str::from_static(error.message()))
}

/// Implements [`Authorize`] for a request that needs one permission, and whose response has a
/// top-level error code.
macro_rules! requires {
    ($request:ty, |$it:pat_param, $gate:ident| $check:expr $(, $message:ident)?) => {
        impl Authorize for $request {
            fn authorize(&mut self, $gate: &RequestAuthorizer) -> AuthorizeResult<Self::Response> {
                type Response = <$request as kafka::Request>::Response;
                let $it = &*self;
                super::allow_or_deny_request($check, |error| Response {
                    error_code: error.code(),
                    $($message: super::error_message(error),)?
                    ..Default::default()
                })
            }
        }
    };
}
use requires;

/// Authorizes the actions of one request against the ACLs of one metadata image.
pub(super) struct RequestAuthorizer {
    context: RequestContext,
    image: Arc<ClusterImage>,
}

impl RequestAuthorizer {
    /// Creates the authorization gate for a request, or `None` if no ACLs apply to the caller.
    pub(super) fn new(context: &RequestContext) -> Option<Self> {
        context
            .authorizer()
            .map(|_| Self { context: context.clone(), image: context.broker.image() })
    }

    fn check(&self, action: Action<'_>) -> Result<(), ErrorCode> {
        let is_allowed = self.context.authorize_and_audit(&self.image, action);
        is_allowed.then_some(()).ok_or(authorization_error(action.resource_type))
    }

    fn check_cluster(&self, operation: Operation) -> Result<(), ErrorCode> {
        self.check(operation.on_cluster())
    }

    fn check_group(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        self.check(operation.on(ResourceType::Group, id))
    }

    fn check_transactional_id(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        self.check(operation.on(ResourceType::TransactionalId, id))
    }

    fn check_topic(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        self.check(operation.on(ResourceType::Topic, name))
    }

    pub(super) fn check_topic_creation(&self, name: &str) -> Result<(), ErrorCode> {
        match self.has_cluster_permission(Operation::Create) {
            true => Ok(()),
            false => self.check_topic(Operation::Create, name),
        }
    }

    /// Authorizes an operation on a topic given by name or id. An unknown id is rejected, because
    /// the handler might otherwise find it in a newer metadata image and serve the topic without
    /// authorization.
    pub(super) fn check_topic_or_id(
        &self,
        operation: Operation,
        name: &str,
        id: Uuid,
    ) -> Result<(), ErrorCode> {
        self.check_topic(operation, self.topic_name(name, id).ok_or(ErrorCode::UnknownTopicId)?)
    }

    fn topic_name<'a>(&'a self, name: &'a str, id: Uuid) -> Option<&'a str> {
        if id.is_nil() { Some(name) } else { self.image.topic_names.get(&id).map(|it| &**it) }
    }

    /// Whether the caller has `operation` on the cluster. A denial is not logged, because the check
    /// then falls back to a permission on the individual resource.
    fn has_cluster_permission(&self, operation: Operation) -> bool {
        self.context.is_granted_by_acls(&self.image, operation.on_cluster())
    }

    fn can_describe(&self, resource_type: ResourceType, name: &str) -> bool {
        self.context
            .is_allowed_without_audit(&self.image, Operation::Describe.on(resource_type, name))
    }

    /// The bit field of authorized operations (KIP-430).
    fn authorized_operations(&self, resource_type: ResourceType, name: &str) -> i32 {
        let all = resource_type.operations().iter();
        let allowed = all.filter(|it| {
            self.context.is_allowed_without_audit(&self.image, it.on(resource_type, name))
        });
        allowed.fold(0, |bits, it| bits | (1 << it.code()))
    }

    fn authorized_cluster_operations(&self) -> i32 {
        self.check_cluster(Operation::Describe)
            .map_or(0, |()| self.authorized_operations(ResourceType::Cluster, CLUSTER_NAME))
    }
}

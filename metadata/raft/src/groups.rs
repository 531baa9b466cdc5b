//! Serves several raft groups at one address: the cluster's quorum, and the new quorum that a mode
//! switch is copying the metadata to.
//!
//! Every request identifies its group. A request for a group that is not open is rejected. A
//! controller opens a group for a switch only when the metadata announces that switch, never on a
//! peer's request.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};

use futures::Stream;
use grpc::auth::{AuthGuard, Role, Secret};
use grpc::raft_server::{Raft as Service, RaftServer};
use grpc::{MESSAGE_BYTES_MAX, RaftFrame};
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};
use util::locks;
use uuid::Uuid;

use crate::sender::HEADER;
use crate::service::RaftService;

/// The groups that this controller has open. Clones share them. A store stays registered until it
/// is dropped.
#[derive(Clone, Default)]
pub struct Groups(Arc<Mutex<BTreeMap<Uuid, Weak<RaftService>>>>);

impl Groups {
    /// Routes the requests for `group` to `service` from now on.
    pub(crate) fn add(&self, group: Uuid, service: &Arc<RaftService>) {
        let mut groups = locks::lock(&self.0);
        groups.retain(|_, service| service.strong_count() > 0);
        groups.insert(group, Arc::downgrade(service));
    }

    /// The gRPC service through which the other controllers reach all groups. It checks each
    /// caller's authentication token.
    pub fn service(
        &self,
        secret: Option<Secret>,
        cluster_id: &str,
    ) -> InterceptedService<RaftServer<impl Service + use<>>, AuthGuard> {
        let server = RaftServer::new(self.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        InterceptedService::new(
            server,
            AuthGuard::new(secret, cluster_id).restrict_to(Role::Controller),
        )
    }

    fn service_for_request<T>(&self, request: &Request<T>) -> Result<Arc<RaftService>, Status> {
        let group = match request.metadata().get(HEADER) {
            None => Uuid::nil(),
            Some(name) => {
                name.to_str().ok().and_then(|name| Uuid::parse_str(name).ok()).ok_or_else(|| {
                    Status::invalid_argument(format!("{HEADER} is not a valid group id"))
                })?
            }
        };
        let groups = locks::lock(&self.0);
        let missing = || Status::unavailable(format!("raft group {group} {NOT_OPEN}"));
        groups.get(&group).and_then(Weak::upgrade).ok_or_else(missing)
    }
}

#[tonic::async_trait]
impl Service for Groups {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<RaftFrame, Status>> + Send>>;

    async fn hello(&self, request: Request<RaftFrame>) -> Result<Response<RaftFrame>, Status> {
        self.service_for_request(&request)?.hello(request).await
    }

    async fn append(
        &self,
        request: Request<Streaming<RaftFrame>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.service_for_request(&request)?.append(request).await
    }

    async fn vote(&self, request: Request<RaftFrame>) -> Result<Response<RaftFrame>, Status> {
        self.service_for_request(&request)?.vote(request).await
    }

    async fn pre_vote(&self, request: Request<RaftFrame>) -> Result<Response<RaftFrame>, Status> {
        self.service_for_request(&request)?.pre_vote(request).await
    }

    async fn transfer_leader(
        &self,
        request: Request<RaftFrame>,
    ) -> Result<Response<RaftFrame>, Status> {
        self.service_for_request(&request)?.transfer_leader(request).await
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<RaftFrame>>,
    ) -> Result<Response<RaftFrame>, Status> {
        self.service_for_request(&request)?.snapshot(request).await
    }
}

const NOT_OPEN: &str = "is not open on this controller";

/// Whether a controller rejected a raft request because it has not opened that raft group.
pub(crate) fn is_group_not_open_error(status: &Status) -> bool {
    status.message().ends_with(NOT_OPEN)
}

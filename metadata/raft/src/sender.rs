//! Adds the controller's credentials and the raft group id to every call to a peer.

use grpc::auth::Credentials;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};
use uuid::Uuid;

/// The header with the raft group id. It is omitted for the group that the cluster was bootstrapped
/// with.
pub(crate) const HEADER: &str = "janus-raft-group";

#[derive(Clone)]
pub(crate) struct RequestInterceptor {
    pub(crate) credentials: Credentials,
    group: Option<AsciiMetadataValue>,
}

impl RequestInterceptor {
    pub(crate) fn new(credentials: Credentials, group: Uuid) -> Self {
        let name = || group.to_string().parse().expect("an id is printable");
        Self { credentials, group: (!group.is_nil()).then(name) }
    }
}

impl Interceptor for RequestInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(group) = &self.group {
            request.metadata_mut().insert(HEADER, group.clone());
        }
        self.credentials.call(request)
    }
}

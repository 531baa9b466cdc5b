//! What a controller says with every call to its peers: who it is, and which group it means.

use grpc::auth::Credentials;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};
use uuid::Uuid;

/// Names the group of a call. It is missing for the group with which a cluster was founded.
pub(crate) const HEADER: &str = "janus-raft-group";

#[derive(Clone)]
pub(crate) struct Sender {
    pub(crate) credentials: Credentials,
    group: Option<AsciiMetadataValue>,
}

impl Sender {
    pub(crate) fn new(credentials: Credentials, group: Uuid) -> Self {
        let name = || group.to_string().parse().expect("an id is printable");
        Self { credentials, group: (!group.is_nil()).then(name) }
    }
}

impl Interceptor for Sender {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(group) = &self.group {
            request.metadata_mut().insert(HEADER, group.clone());
        }
        self.credentials.call(request)
    }
}

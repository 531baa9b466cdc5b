//! Converts controller epochs to and from their gRPC form.

use metadata::ControllerEpoch;

/// Converts a controller epoch from its gRPC form. `None` becomes an epoch that is older than all
/// others.
pub fn from_wire(epoch: Option<grpc::Epoch>) -> ControllerEpoch {
    let epoch = epoch.unwrap_or_default();
    ControllerEpoch { generation: epoch.generation, term: epoch.term }
}

pub fn to_wire(epoch: ControllerEpoch) -> grpc::Epoch {
    grpc::Epoch { generation: epoch.generation, term: epoch.term }
}

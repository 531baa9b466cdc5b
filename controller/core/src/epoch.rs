//! Converts controller epochs to and from their gRPC form.

use metadata::ControllerEpoch;

/// Converts a gRPC epoch. Returns `None` if it is absent or has term 0, which no controller has.
pub(crate) fn from_wire(epoch: Option<grpc::Epoch>) -> Option<ControllerEpoch> {
    epoch
        .filter(|epoch| epoch.term > 0)
        .map(|epoch| ControllerEpoch { generation: epoch.generation, term: epoch.term })
}

pub(crate) fn to_wire(epoch: ControllerEpoch) -> grpc::Epoch {
    grpc::Epoch { generation: epoch.generation, term: epoch.term }
}

//! Why a metadata recovery did not start, or did not finish.

use metadata::{ControlError, ControllerId};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "controller {active} is active and its store matches the brokers: {}",
        if *.is_complete { "nothing is lost" } else { "there is nothing to recover, but review what the plan omits" }
    )]
    NothingLost { active: ControllerId, is_complete: bool },
    #[error(
        "controller {0} does not respond here, but the others follow it: nothing is lost. If it has failed, \
         another one takes over when its session expires"
    )]
    LeaderUnreachable(ControllerId),
    #[error(
        "no controller responds: start at least one controller (after `janus format`, if its disk is lost), \
         and check the secret file, and that its meta.properties has the brokers' cluster.id"
    )]
    NoController,
    #[error("no controller is active: check their logs, then run the command again")]
    NoActiveController,
    #[error(
        "no running server has a copy of the metadata: start all brokers, or pass an export with --from. If all \
         brokers are running and there is no export, `--use logs` rebuilds the topics from their logs"
    )]
    NoCopy,
    #[error("there is no copy '{name}'; --use accepts: {}", .known.join(", "))]
    UnknownCopy { name: String, known: Vec<String> },
    #[error("{name} is an export of cluster {cluster_id}, not of this one")]
    ForeignExport { name: String, cluster_id: String },
    #[error("the copy cannot be migrated, so recover it with the release that wrote it: {0}")]
    NotMigratable(String),
    #[error("the recovery was not confirmed")]
    Declined,
    #[error(
        "controller {controller} failed to {action}: {reason}; fix or stop it, then run the command again"
    )]
    Request { controller: ControllerId, action: &'static str, reason: String },
    #[error("the controller rejected a step of the recovery: {0}; run the command again")]
    Rejected(ControlError),
    #[error(
        "the metadata is recovered, but controller {id} is not a voter ({reason}); run `janus quorum add \
         {id}@{endpoint}`, and check the others with `janus quorum status`"
    )]
    NotAdded { id: ControllerId, endpoint: String, reason: String },
}

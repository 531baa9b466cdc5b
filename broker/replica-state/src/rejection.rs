//! The reasons for which a replica rejects a request. Each requires a different reaction from the
//! sender.

/// An error that follows from the replica's role, leader epoch or ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("this broker is not the leader of the partition")]
    NotLeader,
    #[error("the leader epoch is behind")]
    FencedLeaderEpoch,
    #[error("the leader epoch is ahead")]
    UnknownLeaderEpoch,
    #[error("fewer replicas in sync than min.insync.replicas")]
    NotEnoughReplicas,
    #[error("the ISR shrank below min.insync.replicas before the records were replicated")]
    NotEnoughReplicasAfterAppend,
}

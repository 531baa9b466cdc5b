//! Why a replica refuses a request: one variant for each way in which the sender has to react.

/// What is wrong with a request, as far as roles, epochs and the ISR go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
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

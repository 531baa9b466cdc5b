//! Asks the in-sync replicas of a partition whether they have some retired records.

use std::time::Duration;

use metadata::{BrokerId, ClusterImage};
use replica_state::RetiredRecords;
use strays::{StraysRequest, Verdict, VerifyRequest};

use super::verifying::verify;
use crate::peer::{PeerOptions, RoundConnections};
use crate::replica::ReplicaManager;

const COMPARE_TIMEOUT: Duration = Duration::from_secs(5);
/// A replica scans a whole segment for one request, possibly after those of other brokers.
const SCAN_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) enum Copies {
    Enough,
    TooFew,
    /// The leader has other records, as in [`Verdict::Differs`].
    Differ {
        epoch: i32,
        end_offset: i64,
    },
    /// The leader has deleted what would show whether it had the same records.
    Unknowable,
}

/// Finds the replicas that have retired records, during one round.
pub(super) struct CopyFinder<'a> {
    pub(super) peer: &'a PeerOptions,
    pub(super) replicas: &'a ReplicaManager,
    pub(super) image: &'a ClusterImage,
    pub(super) connections: RoundConnections,
}

impl CopyFinder<'_> {
    /// Has `required` of the partition's in-sync replicas verify `records`, which end as `request`
    /// says.
    pub(super) async fn find(
        &mut self,
        partition: &metadata::Partition,
        records: &RetiredRecords,
        request: &VerifyRequest,
        required: usize,
    ) -> Copies {
        // Scans are slow, so first find out whether they can succeed.
        let mut holders = Vec::new();
        let followers = partition.isr.iter().copied().filter(|id| Some(*id) != partition.leader);
        for broker in partition.leader.into_iter().chain(followers) {
            let comparison = VerifyRequest { from_offset: request.end_offset, ..request.clone() };
            match self.ask(broker, comparison).await {
                Verdict::Verified {
                    is_compared, log_start_offset, ordered_start_offset, ..
                } => {
                    if records.is_copy(is_compared, log_start_offset, ordered_start_offset) {
                        holders.push(broker);
                    } else if Some(broker) == partition.leader {
                        return Copies::Unknowable;
                    }
                }
                Verdict::Differs { epoch, end_offset } => {
                    return Copies::Differ { epoch, end_offset };
                }
                Verdict::NotYet => {}
            }
        }
        // The leader is the busiest, so it comes last.
        let mut missing = required;
        while (1..=holders.len()).contains(&missing)
            && let Some(broker) = holders.pop()
        {
            missing -= usize::from(self.has_verified(broker, request.clone()).await);
        }
        if missing == 0 { Copies::Enough } else { Copies::TooFew }
    }

    async fn has_verified(&mut self, broker: BrokerId, mut request: VerifyRequest) -> bool {
        while request.from_offset < request.end_offset {
            match self.ask(broker, request.clone()).await {
                Verdict::Verified { up_to, .. } if up_to > request.from_offset => {
                    request.from_offset = up_to;
                }
                _ => return false,
            }
        }
        true
    }

    async fn ask(&mut self, broker: BrokerId, request: VerifyRequest) -> Verdict {
        match broker == self.peer.me {
            true => verify(self.replicas, request).await,
            false => self.ask_peer(broker, request).await.unwrap_or(Verdict::NotYet),
        }
    }

    /// An older release closes the connection, so the records stay until it is upgraded.
    async fn ask_peer(&mut self, broker: BrokerId, request: VerifyRequest) -> Option<Verdict> {
        let scans = request.from_offset < request.end_offset;
        let limit = if scans { SCAN_TIMEOUT } else { COMPARE_TIMEOUT };
        let (peer, request) = ((self.peer, self.image, broker), StraysRequest::Verify(request));
        self.connections.call(peer, &request, 0, limit).await?.ok()?.verdict
    }
}

//! Asks the in-sync replicas of a partition whether they have some retired records.

use std::ops::Range;
use std::time::Duration;

use metadata::{BrokerId, ClusterImage};
use partition_log::{LogConfig, stray};
use replica_state::RetiredRecords;
use strays::{StraysRequest, Verdict, VerifyRequest};

use super::read;
use super::verifying::verify;
use crate::logs::StrayEntry;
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
    /// The leader has deleted records that have not expired here, or what would show whether it
    /// had the same ones.
    Deleted,
}

/// A retired log or a stray, and what the rule needs to know about its partition.
pub(super) struct Subject<'a> {
    pub(super) entry: &'a StrayEntry,
    pub(super) records: RetiredRecords,
    pub(super) partition: &'a metadata::Partition,
    pub(super) config: LogConfig,
    /// The tier has the partition's records below this offset, so no replica needs them.
    pub(super) tiered_end: i64,
    /// How many replicas must have verified the records.
    pub(super) required: usize,
    pub(super) now_ms: i64,
}

impl Subject<'_> {
    /// Whether this broker's own retention would delete `offsets` from a log whose later records take
    /// `later_bytes`.
    async fn has_expired(&self, offsets: Range<i64>, later_bytes: u64) -> bool {
        let LogConfig { delete, retention_bytes, .. } = self.config;
        let retention_ms = self.config.effective_retention_ms();
        if !delete || u64::try_from(retention_bytes).is_ok_and(|it| later_bytes >= it) {
            return delete;
        }
        let time_ms = self.now_ms.saturating_sub(retention_ms);
        let is_older =
            move |it: &StrayEntry| Ok(stray::is_older_than(it.path(), offsets, time_ms)?);
        retention_ms >= 0 && read(self.entry, is_older).await.unwrap_or(false)
    }
}

/// Finds the replicas that have retired records, during one round.
pub(super) struct CopyFinder<'a> {
    pub(super) peer: &'a PeerOptions,
    pub(super) replicas: &'a ReplicaManager,
    pub(super) image: &'a ClusterImage,
    pub(super) connections: RoundConnections,
}

impl CopyFinder<'_> {
    /// Has enough of the partition's in-sync replicas verify the records, which end as `request` says.
    pub(super) async fn find(&mut self, subject: &Subject<'_>, request: &VerifyRequest) -> Copies {
        let Subject { records, partition, required, .. } = subject;
        // Scans are slow, so first find out whether they can succeed.
        let (mut holders, mut expired_below) = (Vec::new(), partition.states.log.deleted_below);
        let followers = partition.isr.iter().copied().filter(|id| Some(*id) != partition.leader);
        for broker in partition.leader.into_iter().chain(followers) {
            let comparison = VerifyRequest { from_offset: request.end_offset, ..request.clone() };
            match self.ask(broker, comparison).await {
                Verdict::Verified {
                    is_compared,
                    log_start_offset,
                    ordered_start_offset,
                    size_bytes,
                    ..
                } => {
                    let deleted = ordered_start_offset.max(expired_below).max(subject.tiered_end);
                    let lacked = records.lacked_by(log_start_offset, deleted);
                    // A torn write has no batch to compare, so it is enough that its offset is still stored.
                    let is_tiered_torn_write =
                        request.last_epoch.is_none() && request.end_offset <= subject.tiered_end;
                    if records.is_same_log(is_compared || is_tiered_torn_write)
                        && (lacked.is_empty() || subject.has_expired(lacked, size_bytes).await)
                    {
                        expired_below = expired_below.max(log_start_offset);
                        holders.push(broker);
                    } else if Some(broker) == partition.leader {
                        return Copies::Deleted;
                    }
                }
                Verdict::Differs { epoch, end_offset } => {
                    return Copies::Differ { epoch, end_offset };
                }
                Verdict::NotYet => {}
            }
        }
        // The leader is the busiest, so it comes last.
        let mut missing = *required;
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

    async fn ask_peer(&mut self, broker: BrokerId, request: VerifyRequest) -> Option<Verdict> {
        let scans = request.from_offset < request.end_offset;
        let limit = if scans { SCAN_TIMEOUT } else { COMPARE_TIMEOUT };
        let (peer, request) = ((self.peer, self.image, broker), StraysRequest::Verify(request));
        self.connections.call(peer, &request, 0, limit).await?.ok()?.verdict
    }
}

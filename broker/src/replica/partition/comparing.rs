//! Compares a replica's log with records that a broker has retired.

use records::BatchHeader;
use strays::{Verdict, VerifyRequest};

use super::Partition;
use super::fork::conflicts;

impl Partition {
    /// Whether this log has committed the records that end as `request` says. Logs with the same
    /// leader epoch at an offset are the same up to it. Blocks.
    pub(crate) fn compare_with_retired(&self, request: &VerifyRequest) -> Verdict {
        let end_offset = request.end_offset;
        let own = self.batch_at(end_offset - 1);
        let retired = request.last_header.as_deref().and_then(|it| BatchHeader::parse(it).ok());
        let mut state = self.lock_keeping_idle();
        let is_leader = state.replica.leader_in_epoch(-1).is_ok();
        let is_current =
            state.replica.leader_epoch() >= request.leader_epoch && state.halt.is_none();
        let is_committed = end_offset <= state.replica.high_watermark();
        let Some(log) = state.log.as_mut().filter(|_| is_current) else { return Verdict::NotYet };
        let (log_start_offset, ordered_start_offset, size_bytes) =
            (log.local_start_offset(), log.ordered_start_offset(), log.size_bytes());
        let verified = |is_compared| match is_committed {
            true => Verdict::Verified {
                up_to: end_offset,
                is_compared,
                log_start_offset,
                ordered_start_offset,
                size_bytes,
            },
            false => Verdict::NotYet,
        };
        let Some(last_epoch) = request.last_epoch.filter(|_| end_offset > log_start_offset) else {
            return verified(end_offset > log_start_offset);
        };
        if log.verify_leader_epochs().is_err() {
            return Verdict::NotYet;
        }
        // After a metadata store was restored from a backup, two leaders may have had one epoch.
        let is_forked = retired.zip(own).is_some_and(|(retired, own)| {
            conflicts(&retired, &own, log.config().compact || log.cleaned_offset().is_some())
        });
        let has_offset = end_offset <= log.log_end_offset();
        if !is_forked && has_offset && log.epoch_of(end_offset - 1).unwrap_or(-1) == last_epoch {
            return verified(true);
        }
        // Compaction can remove all records of an epoch before a replica copies them.
        let is_compacted = end_offset <= log.compaction_offsets().compacted;
        if !is_forked && is_compacted && log.epoch_of(end_offset - 1) < Some(last_epoch) {
            return verified(false);
        }
        let epoch = last_epoch - i32::from(is_forked);
        let later = log.leader_epochs().iter().find(|it| it.epoch > epoch);
        let shared = log.leader_epochs().iter().rfind(|it| it.epoch <= epoch);
        match is_leader {
            true => Verdict::Differs {
                epoch: shared.map_or(epoch, |it| it.epoch),
                end_offset: later.map_or(log.log_end_offset(), |it| it.start_offset),
            },
            false => Verdict::NotYet,
        }
    }
}

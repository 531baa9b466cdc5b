//! Decides when the active controller pauses metadata changes (a freeze), so that the target store
//! of a mode switch can catch up with the current store.

use std::time::Duration;

use metadata::switch::{CopyConfirmation, switch_commit_record};
use metadata::{BrokerId, ClusterImage, ModeRecord, Offset, Position};
use tokio::time::Instant;

use super::progress::{BrokerReadiness, SwitchPhase, SwitchReadiness};
use crate::watch::CommittedImage;

/// How long a mode switch may pause metadata changes. The controller then resumes them and retries
/// later.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum backoff before a mode switch pauses metadata changes again, after a pause has timed
/// out. The backoff doubles up to this limit, so that an unavailable target store delays few
/// commands.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// The maximum number of commits by which the target store of a mode switch may lag when metadata
/// changes are paused. The target catches up on them in one write. The value is about what a busy
/// cluster commits during one write to a slow ZooKeeper ensemble.
const LAG_COMMITS_MAX: u64 = 100;

/// Tracks whether metadata changes are paused for a mode switch.
#[derive(Debug, Default)]
pub(crate) struct MetadataWriteFreeze {
    began: Option<FreezeStart>,
    /// The earliest time to pause metadata changes again, after a pause has timed out.
    not_before: Option<Instant>,
    /// The current backoff before metadata changes are paused again for a mode switch. It grows
    /// each time a pause times out.
    backoff: Duration,
    /// The first offset at which this term has seen the current plan.
    planned_at: Option<Offset>,
}

#[derive(Clone, Copy, Debug)]
struct FreezeStart {
    at: Instant,
    /// When the pause in metadata changes began, in milliseconds since the Unix epoch.
    wall_ms: i64,
}

impl MetadataWriteFreeze {
    pub(crate) fn is_frozen(&self) -> bool {
        self.began.is_some()
    }

    /// When [`MetadataWriteFreeze::advance`] must be called again, even if no event occurs.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.began.map(|began| began.at + FREEZE_TIMEOUT).or(self.not_before)
    }

    /// Pauses or resumes metadata changes for a mode switch. Once the target store has all of
    /// `committed`, returns the record that commits the switch. `idle` means that no other commit
    /// is in flight.
    pub(crate) fn advance(
        &mut self,
        committed: &CommittedImage,
        idle: bool,
        state: &SwitchReadiness,
        now: Instant,
        wall_ms: i64,
    ) -> Option<ModeRecord> {
        let mode = committed.image.mode.as_deref();
        let Some((mode, target)) = mode.and_then(|mode| Some((mode, mode.next.as_ref()?))) else {
            if let (Some(_), Some(mode)) = (std::mem::take(self).planned_at, mode) {
                let (generation, step) = (mode.generation + 1, "aborted".into());
                recorder::record(recorder::Event::SwitchStep { generation, step, to: None });
            }
            return None;
        };
        // Ignore the copy progress of an aborted mode switch: that of another target store, or from
        // before this plan.
        let planned_at = *self.planned_at.get_or_insert(committed.offset);
        let confirmed = state
            .confirmed
            .as_ref()
            .filter(|it| *target == it.target && planned_at <= it.holds.0.offset);
        let position = Position { epoch: committed.epoch, offset: committed.offset };
        self.not_before = self.not_before.filter(|at| now < *at);
        match self.began {
            None if self.not_before.is_some() => return None,
            None if is_ready_to_freeze(confirmed, position, &committed.image, &state.prepared) => {
                SwitchPhase::Frozen.log_reached(mode.generation + 1, target);
                self.began = Some(FreezeStart { at: now, wall_ms });
            }
            None => return None,
            Some(began) if now >= began.at + FREEZE_TIMEOUT => {
                tracing::warn!(
                    "The target store did not catch up within {FREEZE_TIMEOUT:?}; resuming metadata changes"
                );
                recorder::record(recorder::Event::SwitchStep {
                    generation: mode.generation + 1,
                    step: "unfrozen".into(),
                    to: Some(target.mode().to_string()),
                });
                let backoff = (self.backoff * 2).clamp(FREEZE_TIMEOUT, BACKOFF_MAX);
                *self = Self { began: None, not_before: Some(now + backoff), backoff, ..*self };
                return None;
            }
            Some(_) => {}
        }
        let decided = (position, committed.image.fingerprint.value());
        let left_at_ms = self.began?.wall_ms;
        switch_commit_record(mode, &decided, confirmed.filter(|_| idle), left_at_ms)
    }
}

/// Returns the unfenced brokers that would be fenced if the mode switch completed now, or `None` if
/// this controller has not opened the target store yet.
pub(crate) fn unprepared_brokers(
    image: &ClusterImage,
    prepared: &BrokerReadiness,
) -> Option<Vec<BrokerId>> {
    let unfenced = image.brokers.values().filter(|broker| !broker.fenced).map(|broker| broker.id);
    match prepared {
        BrokerReadiness::Unknown => None,
        BrokerReadiness::All => Some(Vec::new()),
        BrokerReadiness::Only(brokers) => {
            Some(unfenced.filter(|id| !brokers.contains(id)).collect())
        }
    }
}

/// Whether a mode switch is nearly ready to commit: the target store has almost all the metadata,
/// and no broker would be fenced by the switch.
fn is_ready_to_freeze(
    confirmed: Option<&CopyConfirmation>,
    position: Position,
    image: &ClusterImage,
    prepared: &BrokerReadiness,
) -> bool {
    let Some(confirmed) = confirmed else { return false };
    let (copied, _) = confirmed.holds;
    copied.epoch == position.epoch
        && position.offset - copied.offset.min(position.offset) <= LAG_COMMITS_MAX
        && unprepared_brokers(image, prepared).is_some_and(|brokers| brokers.is_empty())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use metadata::switch::StoreLocation;
    use metadata::{ControllerEpoch, Record};

    use super::*;

    #[test]
    fn the_copy_of_an_aborted_switch_does_not_begin_the_freeze_of_the_next() {
        let [serves, target] =
            ["old", "new"].map(|it| StoreLocation::ZooKeeper { connect: it.into() });
        let mode = ModeRecord { generation: 1, serves, next: Some(target.clone()), left_at_ms: 0 };
        let epoch = ControllerEpoch::default();
        let image = Arc::new(ClusterImage::from_records(&[Record::Mode(mode)]));
        let (committed, mut freeze) =
            (CommittedImage { epoch, offset: 20, image }, MetadataWriteFreeze::default());
        for (offset, freezes) in [(15, false), (20, true)] {
            let confirmed =
                CopyConfirmation { target: target.clone(), holds: (Position { epoch, offset }, 0) };
            let state = SwitchReadiness {
                confirmed: Some(confirmed),
                prepared: BrokerReadiness::All,
                ..Default::default()
            };
            freeze.advance(&committed, true, &state, Instant::now(), 0);
            assert_eq!(freeze.is_frozen(), freezes);
        }
    }
}

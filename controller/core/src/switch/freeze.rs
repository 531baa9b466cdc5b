//! When the active controller stops deciding, so that the copy of its store can become complete.

use std::time::Duration;

use metadata::switch::{Confirmation, successor};
use metadata::{BrokerId, ClusterImage, ModeRecord, Position};
use tokio::time::Instant;

use super::progress::{Prepared, State, Step};
use crate::watch::Snapshot;

/// The longest time without decisions. Then the controller goes on, and tries again later.
const LONGEST: Duration = Duration::from_secs(1);
/// Longest rest after a freeze in vain. It doubles up to this: a store that is away holds up few commands.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How far behind the copy may be when a freeze begins, in commits. It catches up with all of them in one write;
/// a busy source commits this often while a slow ensemble writes once.
const CLOSE_COMMITS: u64 = 100;

/// Whether the controller decides.
#[derive(Debug, Default)]
pub(crate) struct Freeze {
    began: Option<Began>,
    /// After one that was in vain.
    not_before: Option<Instant>,
    /// The last rest after one in vain.
    pause: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Began {
    at: Instant,
    /// Milliseconds since 1970.
    wall_ms: i64,
}

impl Freeze {
    pub(crate) fn is_on(&self) -> bool {
        self.began.is_some()
    }

    /// When [`Freeze::next`] must be asked again, whatever happens.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.began.map(|began| began.at + LONGEST).or(self.not_before)
    }

    /// Begins or ends the freeze. Returns the record with which the controller leaves its store, once the
    /// copy holds everything that was `committed`. `idle`: nothing else is being committed.
    pub(crate) fn next(
        &mut self,
        committed: &Snapshot,
        idle: bool,
        state: &State,
        now: Instant,
        wall_ms: i64,
    ) -> Option<ModeRecord> {
        let mode = committed.image.mode.as_deref().filter(|mode| mode.next.is_some());
        let Some(mode) = mode else {
            *self = Self::default();
            return None;
        };
        // The leader of a copy that was given up may still speak of that one.
        let confirmed =
            state.confirmed.as_ref().filter(|it| mode.next.as_ref() == Some(&it.target));
        let position = Position { epoch: committed.epoch, offset: committed.offset };
        self.not_before = self.not_before.filter(|at| now < *at);
        match self.began {
            None if self.not_before.is_some() => return None,
            None if is_close(confirmed, position, &committed.image, &state.prepared) => {
                Step::Frozen.reached(mode.generation + 1);
                self.began = Some(Began { at: now, wall_ms });
            }
            None => return None,
            Some(began) if now >= began.at + LONGEST => {
                tracing::warn!(
                    "The target store did not catch up within {LONGEST:?}; resuming metadata changes"
                );
                let pause = (self.pause * 2).clamp(LONGEST, PAUSE_MAX);
                *self = Self { began: None, not_before: Some(now + pause), pause };
                return None;
            }
            Some(_) => {}
        }
        let decided = (position, committed.image.fingerprint.value());
        let left_at_ms = self.began?.wall_ms;
        successor(mode, &decided, confirmed.filter(|_| idle), left_at_ms)
    }
}

/// The brokers that work now, and would be taken for dead if the next store served. `None`: it is not open here yet.
pub(crate) fn unprepared(image: &ClusterImage, prepared: &Prepared) -> Option<Vec<BrokerId>> {
    let unfenced = image.brokers.values().filter(|broker| !broker.fenced).map(|broker| broker.id);
    match prepared {
        Prepared::Unknown => None,
        Prepared::All => Some(Vec::new()),
        Prepared::Only(brokers) => Some(unfenced.filter(|id| !brokers.contains(id)).collect()),
    }
}

/// Whether the copy can be complete in a moment, and every broker is ready for its store.
fn is_close(
    confirmed: Option<&Confirmation>,
    position: Position,
    image: &ClusterImage,
    prepared: &Prepared,
) -> bool {
    let Some(confirmed) = confirmed else { return false };
    let (copied, _) = confirmed.holds;
    copied.epoch == position.epoch
        && position.offset - copied.offset.min(position.offset) <= CLOSE_COMMITS
        && unprepared(image, prepared).is_some_and(|brokers| brokers.is_empty())
}

//! Chooses the next I/O step when a controller must change which metadata stores it has open.

use metadata::StoreLocation;
use metadata::switch::StoreHint;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum StoreChangeStep {
    /// Makes the target store of a mode switch the current metadata store. This step runs before
    /// the `Persist` step writes to disk, so that a slow or full disk does not prolong the pause in
    /// metadata changes.
    PromoteTarget,
    /// Writes to disk which stores hold the metadata. This happens before they are opened, so that
    /// the controller finds them after a crash.
    Persist,
    CloseTarget,
    /// Closes the serving store, and opens the one that now holds the metadata.
    ReplaceHome,
    /// Checks that the target store of a mode switch belongs to no other cluster, then opens it.
    PrepareTarget(StoreLocation),
}

/// The metadata stores that a controller has open, and the ones that it has recorded on disk for
/// its next start.
#[derive(Clone, Copy)]
pub(super) struct CurrentStores<'a> {
    /// The on-disk record of which metadata stores to open, or `None` if writing it failed.
    pub(super) persisted: Option<&'a StoreHint>,
    pub(super) home: (&'a StoreLocation, u32),
    pub(super) target: Option<(&'a StoreLocation, u32)>,
}

impl CurrentStores<'_> {
    /// Returns the next operation needed to use the metadata stores in `wanted`, or `None` if they
    /// are already open and recorded on disk.
    pub(super) fn next_step(self, wanted: &StoreHint) -> Option<StoreChangeStep> {
        let home = (&wanted.home, wanted.generation);
        let target = wanted.target.as_ref().map(|it| (it, wanted.generation + 1));
        if self.target == Some(home) {
            Some(StoreChangeStep::PromoteTarget)
        } else if self.persisted != Some(wanted) {
            Some(StoreChangeStep::Persist)
        } else if self.target.is_some() && self.target != target {
            Some(StoreChangeStep::CloseTarget)
        } else if self.home != home {
            Some(StoreChangeStep::ReplaceHome)
        } else {
            wanted
                .target
                .clone()
                .filter(|_| self.target.is_none())
                .map(StoreChangeStep::PrepareTarget)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StoreChangeStep::*;
    use super::*;

    fn store(name: &str) -> StoreLocation {
        StoreLocation::ZooKeeper { connect: name.into() }
    }

    fn hint(generation: u32, home: &str, target: Option<&str>) -> StoreHint {
        StoreHint { generation, home: store(home), target: target.map(store), lost_before: 0 }
    }

    fn steps(from: &StoreHint, to: &StoreHint) -> Vec<StoreChangeStep> {
        let mut now = CurrentStores {
            persisted: Some(from),
            home: (&from.home, from.generation),
            target: from.target.as_ref().map(|it| (it, from.generation + 1)),
        };
        let perform = || {
            now.next_step(to).inspect(|step| match step {
                PromoteTarget => now.home = now.target.take().unwrap(),
                Persist => now.persisted = Some(to),
                CloseTarget => now.target = None,
                ReplaceHome => now.home = (&to.home, to.generation),
                PrepareTarget(_) => {
                    now.target = to.target.as_ref().map(|it| (it, to.generation + 1))
                }
            })
        };
        std::iter::from_fn(perform).take(10).collect()
    }

    #[test]
    fn only_a_promotion_happens_before_the_hint_is_persisted() {
        let (stable, switching) = (hint(1, "a", None), hint(1, "a", Some("b")));
        assert_eq!(steps(&switching, &switching), []);
        assert_eq!(steps(&stable, &switching), [Persist, PrepareTarget(store("b"))]);
        assert_eq!(steps(&switching, &stable), [Persist, CloseTarget]);
        assert_eq!(steps(&switching, &hint(2, "b", None)), [PromoteTarget, Persist]);
        assert_eq!(steps(&stable, &StoreHint { lost_before: 2, ..stable.clone() }), [Persist]);
    }

    #[test]
    fn a_store_is_reopened_for_a_later_generation() {
        assert_eq!(
            steps(&hint(1, "a", Some("b")), &hint(3, "a", Some("b"))),
            [Persist, CloseTarget, ReplaceHome, PrepareTarget(store("b"))]
        );
    }
}

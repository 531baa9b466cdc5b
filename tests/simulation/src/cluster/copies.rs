//! Checks that a mode switch is committed only once its target store holds the same metadata
//! position as the store that it replaces.
//!
//! After an early commit the target still gets the rest from the old store, so a comparison of the
//! stores would show the bug only if the old one were lost at that moment.

use std::collections::BTreeSet;

use metadata::{ClusterImage, Position, Record};

use super::succession::{StoreName, name_of};

/// The positions that each target store has held. None is forgotten, because a fault may destroy a
/// copy after it was confirmed.
#[derive(Default)]
pub struct SwitchCopyChecker(BTreeSet<(StoreName, Position)>);

impl SwitchCopyChecker {
    /// Records a load, which reveals the commits whose response was lost.
    pub fn record_load(&mut self, store: StoreName, image: &ClusterImage) {
        self.0.extend(image.copied.map(|position| (store, position)));
    }

    pub fn record_commit(&mut self, store: StoreName, records: &[Record]) {
        self.0.extend(records.iter().filter_map(|record| match record {
            Record::Copied(position) => Some((store, *position)),
            _ => None,
        }));
    }

    /// Checks `records` before they are sent to `store`, which has `image` at `position`.
    pub fn check_copied_before_switch(
        &self,
        store: StoreName,
        position: Position,
        image: &ClusterImage,
        records: &[Record],
    ) -> Result<(), String> {
        let Some(mode) = image.mode.as_deref().filter(|it| name_of(&it.serves) == store) else {
            return Ok(());
        };
        // A recovery also writes a mode record, but without `left_at_ms`.
        let leaves = |record: &Record| {
            matches!(record, Record::Mode(it)
                if mode.next.as_ref() == Some(&it.serves) && it.left_at_ms != 0)
        };
        let Some(target) = mode.next.as_ref().filter(|_| records.iter().any(leaves)) else {
            return Ok(());
        };
        if self.0.contains(&(name_of(target), position)) {
            return Ok(());
        }
        Err(format!(
            "the switch to {} mode is committed before its target has copied offset {} of epoch {}",
            target.mode(),
            position.offset,
            position.epoch
        ))
    }
}

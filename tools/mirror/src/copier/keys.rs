//! Finds a key that the copy of a compacted partition still has, and the source no longer.
//!
//! The age of the copy shows that no tombstone was missed only if `delete.retention.ms` was watched the
//! whole time. It may have been lowered and restored while no copier ran.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::ControlFlow;

use records::Record;

use super::{Copier, now};
use crate::cluster::Located;
use crate::error::Result;

/// The most keys in memory. A partition with more is read once for each part of its keys.
const KEYS_MAX: usize = 1 << 20;

pub(super) async fn compare(copier: &Copier) -> Result<()> {
    let (waiting, mut outcome) = (copier.state().pipeline.awaiting_key_comparison(), Ok(()));
    for (ticket, source, target) in waiting {
        let target = Located { topic: copier.in_target(&source.topic).into(), ..target };
        let found = find_erased(copier, &source, &target).await;
        outcome = outcome.and(found.clone().map(drop));
        copier.update(|state| state.pipeline.on_keys_compared(ticket, found, now()));
    }
    outcome
}

/// The offset of a value in the target for whose key the source has no record.
async fn find_erased(copier: &Copier, source: &Located, target: &Located) -> Result<Option<i64>> {
    // Each part has the hashes that leave this remainder by this divisor.
    let mut parts = vec![(0, 1_u64)];
    while let Some((remainder, divisor)) = parts.pop() {
        let key_of = |record: &Record| {
            let mut hasher = DefaultHasher::new();
            record.key.as_ref()?.hash(&mut hasher);
            Some(hasher.finish()).filter(|it| it % divisor == remainder)
        };
        let mut values = BTreeMap::new();
        let collect = |record: Record| {
            match key_of(&record) {
                Some(key) if record.value.is_some() => _ = values.insert(key, record.offset),
                Some(key) => _ = values.remove(&key),
                None => {}
            }
            continue_if(values.len() <= KEYS_MAX)
        };
        copier.target.scan(target, None, collect).await?;
        if values.len() > KEYS_MAX {
            parts.extend([(remainder, 2 * divisor), (remainder + divisor, 2 * divisor)]);
            continue;
        }
        let strike = |record: Record| {
            key_of(&record).inspect(|key| _ = values.remove(key));
            continue_if(!values.is_empty())
        };
        let start = copier.source.scan(source, copier.options.bytes_per_second, strike).await?;
        if let Some(offset) = values.into_values().find(|it| *it >= start) {
            return Ok(Some(offset));
        }
    }
    Ok(None)
}

fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

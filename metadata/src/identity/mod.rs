//! Detects a metadata store that was wiped, replaced or rolled back since a server last saw it.
//!
//! A server summarizes its newest metadata in a [`SeenMetadata`], and [`check_store_has_seen_changes`] compares that with a store.
//! The result is exact if the store records its controller terms in a [`Lineage`]. At
//! `janus.version` 1 it does not, so the check relies on offsets and on counters that never
//! decrease. See `docs/internals/store-identity.md`.

pub mod checkpoint;
mod conflict;
pub mod frame;
mod mark;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use mutants::Mutant;

pub use self::conflict::{ConflictKind, StoreConflict};
pub use self::mark::{SeenMetadata, digest};
use self::mark::{SeenTerm, highest_broker_epoch, next_producer_id};
use crate::{ClusterImage, Lineage, Offset, Position, TermStart};

/// The current contents of a metadata store, which [`check_store_has_seen_changes`] compares with what a server saw
/// earlier.
#[derive(Clone, Copy, Debug)]
pub struct StoreState<'a> {
    pub position: Position,
    pub image: &'a ClusterImage,
    /// The store's state when the active controller was elected. `None` on all other servers.
    pub start: Option<TermStart>,
    /// The hash ([`digest`]) of this store's metadata at the offset in the [`SeenMetadata`] being checked.
    /// `None` if the hash is unknown, or if that offset is from another controller term.
    pub digest_at_mark: Option<u64>,
}

impl<'a> StoreState<'a> {
    /// Describes a metadata store by its newest image only, without information about earlier ones.
    pub fn new(position: Position, image: &'a ClusterImage) -> Self {
        Self { position, image, start: None, digest_at_mark: None }
    }
}

/// Whether two metadata images come from the same cluster, judged by randomly generated ids rather
/// than by the cluster id.
pub fn is_same_cluster(one: &ClusterImage, other: &ClusterImage) -> bool {
    match (&one.lineage, &other.lineage) {
        (Some(one), Some(other)) => one.bootstrap_id == other.bootstrap_id,
        _ => SeenMetadata::of(Position::default(), one).shares_ids_with(other),
    }
}

/// Checks that the metadata store has every change that a server has seen (`mark`), or was
/// deliberately rebuilt by a metadata recovery since.
///
/// [`ConflictKind::Older`] may also mean that `store` is the stale view of a deposed controller.
/// Load the store again to rule that out.
pub fn check_store_has_seen_changes(
    mark: &SeenMetadata,
    store: StoreState<'_>,
) -> Result<(), StoreConflict> {
    if mutants::active(Mutant::TrustAnyStore) {
        return Ok(());
    }
    let image = store.image;
    if image.cluster_id.is_none() {
        return Err(ConflictKind::Empty.with_detail("it has no cluster id"));
    }
    if let Some(backup) = mark.restored_backup() {
        // The cluster that was backed up has the same topic ids, so they prove nothing.
        return match image.lineage.as_ref().is_some_and(|it| it.bootstrap_id == backup) {
            true => Ok(()),
            false => Err(ConflictKind::Restored.with_detail(
                "it was not restored from the backup that this broker was restored from",
            )),
        };
    }
    let generation = store.position.epoch.generation;
    let lineage = mark.term.zip(image.lineage.as_deref());
    if let Some((term, lineage)) = lineage.filter(|(a, b)| a.bootstrap_id == b.bootstrap_id) {
        if mark.position.epoch.generation < lineage.latest_recovery_generation(generation) {
            return Ok(());
        }
        check_position(mark, store)?;
        check_lineage(mark, term, lineage, store)?;
        return check_ids_and_epochs_not_rolled_back(mark, image);
    }
    let shares_ids = mark.shares_ids_with(image) && !mark.may_be_from_unused_store(image);
    if shares_ids && was_recovered_since(mark, store) {
        return Ok(());
    }
    if !shares_ids || lineage.is_some() {
        return reject_unrelated_store_unless_no_data(mark, image);
    }
    if mark.position == Position::default() {
        return Ok(());
    }
    check_position(mark, store)?;
    if mark.term.is_some() {
        return Err(ConflictKind::Older.with_detail("it has no bootstrap id"));
    }
    match store.digest_at_mark {
        Some(digest) if digest == mark.digest => {}
        Some(digest) => check_offset_and_digest(mark, mark.position.offset, digest)?,
        None => check_next_term_lost_nothing(
            mark,
            store.start.filter(|it| it.epoch > mark.position.epoch),
        )?,
    }
    check_ids_and_epochs_not_rolled_back(mark, image)
}

/// Whether the metadata store was lost and rebuilt by a recovery after a server saw the state in
/// `mark`. A recovery is recognized by the jump that it makes in the store's generation number or
/// in the broker epochs.
fn was_recovered_since(mark: &SeenMetadata, store: StoreState<'_>) -> bool {
    let skipped =
        store.image.last_broker_epoch.as_deref().is_some_and(|it| *it > mark.broker_epoch);
    match store.position.epoch.generation.saturating_sub(mark.position.epoch.generation) {
        0 => false,
        1 => skipped,
        // The store's generation number rose by two or more, which means either a recovery or
        // several mode switches. Distinguish them by `left_at_ms`, which only a mode switch sets.
        _ => skipped || store.image.mode.as_ref().is_none_or(|it| it.left_at_ms == 0),
    }
}

fn reject_unrelated_store_unless_no_data(
    mark: &SeenMetadata,
    image: &ClusterImage,
) -> Result<(), StoreConflict> {
    // The store has nothing in common with the metadata that the server saw. Accept it anyway if
    // the server saw no topics, because the server then has no data to lose. It may have joined an
    // empty store by mistake earlier.
    let saw_no_brokers = mark.brokers.is_empty() && !image.brokers.is_empty();
    if mark.topics.is_empty() && (saw_no_brokers || !image.topics.is_empty()) {
        return Ok(());
    }
    if image.topics.is_empty() {
        return Err(ConflictKind::Empty.with_detail("it was bootstrapped again and has no topics"));
    }
    Err(ConflictKind::Foreign.with_detail(match mark.term.zip(image.lineage.as_deref()) {
        Some((seen, found)) => {
            format!("its bootstrap id is {}, expected {}", found.bootstrap_id, seen.bootstrap_id)
        }
        None => "it has none of the expected topics and log directories".to_owned(),
    }))
}

fn check_position(mark: &SeenMetadata, store: StoreState<'_>) -> Result<(), StoreConflict> {
    let (seen, found) = (mark.position.epoch, store.position.epoch);
    if found < seen {
        let detail = format!("its controller epoch is {found}, expected at least {seen}");
        return Err(ConflictKind::Older.with_detail(detail));
    }
    if found.generation > seen.generation {
        return Ok(());
    }
    check_offset_and_digest(mark, store.position.offset, digest(store.image))
}

fn check_lineage(
    mark: &SeenMetadata,
    term: SeenTerm,
    lineage: &Lineage,
    store: StoreState<'_>,
) -> Result<(), StoreConflict> {
    let Some(index) = term.number.checked_sub(lineage.dropped_terms) else {
        return check_next_term_lost_nothing(mark, lineage.terms.first().copied());
    };
    let mut terms = lineage.terms.iter().skip(usize::try_from(index).unwrap_or(usize::MAX));
    if terms.next().is_none_or(|it| it.nonce != term.nonce) {
        let detail = format!("its history lacks controller epoch {}", mark.position.epoch);
        return Err(ConflictKind::Forked.with_detail(detail));
    }
    let uncommitted = store.start.filter(|start| !lineage.ends_with(start));
    check_next_term_lost_nothing(mark, terms.next().copied().or(uncommitted))
}

/// Checks that no metadata was lost at a controller failover. `mark` summarizes what a server saw
/// in one controller term. The following term (`next`) must have started with all of that metadata.
fn check_next_term_lost_nothing(
    mark: &SeenMetadata,
    next: Option<TermStart>,
) -> Result<(), StoreConflict> {
    match next.filter(|it| it.epoch.generation == mark.position.epoch.generation) {
        Some(next) => check_offset_and_digest(mark, next.offset, next.fingerprint),
        // There is nothing to check: either no term followed, or it began after a mode switch or
        // recovery, across which offsets are not comparable.
        None => Ok(()),
    }
}

fn check_offset_and_digest(
    mark: &SeenMetadata,
    offset: Offset,
    digest: u64,
) -> Result<(), StoreConflict> {
    let seen = mark.position.offset;
    match offset.cmp(&seen) {
        Ordering::Less => {
            Err(ConflictKind::Older
                .with_detail(format!("it went back from offset {seen} to {offset}")))
        }
        Ordering::Equal if digest != mark.digest => Err(ConflictKind::Edited.with_detail(format!(
            "its contents at offset {offset} differ from what was committed"
        ))),
        _ => Ok(()),
    }
}

fn check_ids_and_epochs_not_rolled_back(
    mark: &SeenMetadata,
    image: &ClusterImage,
) -> Result<(), StoreConflict> {
    if next_producer_id(image) < mark.next_producer_id {
        return Err(ConflictKind::Older.with_detail("it would assign producer ids again"));
    }
    if highest_broker_epoch(image) < mark.broker_epoch {
        return Err(ConflictKind::Older.with_detail("it would assign broker epochs again"));
    }
    let lost = mark.brokers.iter().find(|seen| match image.brokers.get(&seen.id) {
        Some(found) if found.epoch == seen.epoch => found.incarnation != seen.incarnation,
        Some(found) => found.epoch < seen.epoch,
        None => image.last_broker_epoch.as_deref().is_none_or(|last| *last < seen.epoch),
    });
    lost.map_or(Ok(()), |it| {
        let detail = format!("it lacks the registration of broker {}, epoch {}", it.id, it.epoch);
        Err(ConflictKind::Forked.with_detail(detail))
    })
}

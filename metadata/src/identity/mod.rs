//! Decides whether a metadata store continues the history that a server has seen.
//!
//! A server summarizes its newest metadata in a [`Mark`], and [`check`] compares that with a store.
//! With a [`Lineage`] the result is exact. Without one (`janus.version` 1) it relies on offsets and
//! on counters that never decrease. See `docs/internals/store-identity.md`.

mod conflict;
pub mod frame;
mod mark;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use mutants::Mutant;

pub use self::conflict::{Conflict, ConflictKind};
pub use self::mark::{Mark, digest};
use self::mark::{SeenTerm, highest_broker_epoch, next_producer_id};
use crate::{ClusterImage, Lineage, Offset, Position, TermStart};

/// The current state of a store.
#[derive(Clone, Copy, Debug)]
pub struct StoreState<'a> {
    pub position: Position,
    pub image: &'a ClusterImage,
    /// The state that the active controller loaded at the start of its term. Only that controller
    /// knows it.
    pub start: Option<TermStart>,
    /// The image's [`digest`] at the offset that the server last saw, in the current controller
    /// term, if known.
    pub digest_at_mark: Option<u64>,
}

impl<'a> StoreState<'a> {
    /// A store of which only the newest image is known.
    pub fn new(position: Position, image: &'a ClusterImage) -> Self {
        Self { position, image, start: None, digest_at_mark: None }
    }
}

/// Whether two images descend from the same bootstrap.
pub fn is_same_store(one: &ClusterImage, other: &ClusterImage) -> bool {
    match (&one.lineage, &other.lineage) {
        (Some(one), Some(other)) => one.bootstrap_id == other.bootstrap_id,
        _ => Mark::of(Position::default(), one).shares_ids_with(other),
    }
}

/// Succeeds if the store contains everything up to `mark`, or results from a later recovery.
///
/// The state of a deposed controller also fails, as [`ConflictKind::Older`]. Loading it again tells
/// the two apart.
pub fn check(mark: &Mark, store: StoreState<'_>) -> Result<(), Conflict> {
    if mutants::active(Mutant::TrustAnyStore) {
        return Ok(());
    }
    let image = store.image;
    if image.cluster_id.is_none() {
        return Err(ConflictKind::Empty.because("it has no cluster id"));
    }
    let generation = store.position.epoch.generation;
    let lineage = mark.term.zip(image.lineage.as_deref());
    if let Some((term, lineage)) = lineage.filter(|(a, b)| a.bootstrap_id == b.bootstrap_id) {
        if mark.position.epoch.generation < lineage.latest_recovery(generation) {
            return Ok(());
        }
        check_position(mark, store)?;
        check_lineage(mark, term, lineage, store)?;
        return check_counters(mark, image);
    }
    let shares_ids = mark.shares_ids_with(image) && !mark.may_be_from_unused_store(image);
    if shares_ids && was_recovered_since(mark, store) {
        return Ok(());
    }
    if !shares_ids || lineage.is_some() {
        return check_unrelated(mark, image);
    }
    if mark.position == Position::default() {
        return Ok(());
    }
    check_position(mark, store)?;
    if mark.term.is_some() {
        return Err(ConflictKind::Older.because("it has no bootstrap id"));
    }
    match store.digest_at_mark {
        Some(digest) if digest == mark.digest => {}
        Some(digest) => check_reached(mark, mark.position.offset, digest)?,
        None => check_term_end(mark, store.start.filter(|it| it.epoch > mark.position.epoch))?,
    }
    check_counters(mark, image)
}

/// Whether the store went through a metadata recovery after `mark` was taken. A recovery shows as a
/// jump in the generation or in the broker epochs.
fn was_recovered_since(mark: &Mark, store: StoreState<'_>) -> bool {
    let skipped =
        store.image.last_broker_epoch.as_deref().is_some_and(|it| *it > mark.broker_epoch);
    match store.position.epoch.generation.saturating_sub(mark.position.epoch.generation) {
        0 => false,
        1 => skipped,
        // Several mode switches also skip generations, but they set `left_at_ms`, and a recovery
        // does not.
        _ => skipped || store.image.mode.as_ref().is_none_or(|it| it.left_at_ms == 0),
    }
}

fn check_unrelated(mark: &Mark, image: &ClusterImage) -> Result<(), Conflict> {
    // A new server may have joined an empty store by mistake. It has no data to lose, so it may
    // join the correct store.
    let saw_no_brokers = mark.brokers.is_empty() && !image.brokers.is_empty();
    if mark.topics.is_empty() && (saw_no_brokers || !image.topics.is_empty()) {
        return Ok(());
    }
    if image.topics.is_empty() {
        return Err(ConflictKind::Empty.because("it was bootstrapped again and has no topics"));
    }
    Err(ConflictKind::Foreign.because(match mark.term.zip(image.lineage.as_deref()) {
        Some((seen, found)) => {
            format!("its bootstrap id is {}, expected {}", found.bootstrap_id, seen.bootstrap_id)
        }
        None => "it has none of the expected topics and log directories".to_owned(),
    }))
}

fn check_position(mark: &Mark, store: StoreState<'_>) -> Result<(), Conflict> {
    let (seen, found) = (mark.position.epoch, store.position.epoch);
    if found < seen {
        let detail = format!("its controller epoch is {found}, expected at least {seen}");
        return Err(ConflictKind::Older.because(detail));
    }
    if found.generation > seen.generation {
        return Ok(());
    }
    check_reached(mark, store.position.offset, digest(store.image))
}

fn check_lineage(
    mark: &Mark,
    term: SeenTerm,
    lineage: &Lineage,
    store: StoreState<'_>,
) -> Result<(), Conflict> {
    let Some(index) = term.number.checked_sub(lineage.dropped_terms) else {
        return check_term_end(mark, lineage.terms.first().copied());
    };
    let mut terms = lineage.terms.iter().skip(usize::try_from(index).unwrap_or(usize::MAX));
    if terms.next().is_none_or(|it| it.nonce != term.nonce) {
        let detail = format!("its history lacks controller epoch {}", mark.position.epoch);
        return Err(ConflictKind::Forked.because(detail));
    }
    let uncommitted = store.start.filter(|start| !lineage.ends_with(start));
    check_term_end(mark, terms.next().copied().or(uncommitted))
}

/// Checks that `next`, the controller term after the one in `mark`, started with all the metadata
/// that the server had seen.
fn check_term_end(mark: &Mark, next: Option<TermStart>) -> Result<(), Conflict> {
    match next.filter(|it| it.epoch.generation == mark.position.epoch.generation) {
        Some(next) => check_reached(mark, next.offset, next.fingerprint),
        // No later term in the same generation. Offsets of different generations are not
        // comparable.
        None => Ok(()),
    }
}

fn check_reached(mark: &Mark, offset: Offset, digest: u64) -> Result<(), Conflict> {
    let seen = mark.position.offset;
    match offset.cmp(&seen) {
        Ordering::Less => {
            Err(ConflictKind::Older.because(format!("it went back from offset {seen} to {offset}")))
        }
        Ordering::Equal if digest != mark.digest => Err(ConflictKind::Edited
            .because(format!("its contents at offset {offset} differ from what was committed"))),
        _ => Ok(()),
    }
}

fn check_counters(mark: &Mark, image: &ClusterImage) -> Result<(), Conflict> {
    if next_producer_id(image) < mark.next_producer_id {
        return Err(ConflictKind::Older.because("it would assign producer ids again"));
    }
    if highest_broker_epoch(image) < mark.broker_epoch {
        return Err(ConflictKind::Older.because("it would assign broker epochs again"));
    }
    let lost = mark.brokers.iter().find(|seen| match image.brokers.get(&seen.id) {
        Some(found) if found.epoch == seen.epoch => found.incarnation != seen.incarnation,
        Some(found) => found.epoch < seen.epoch,
        None => image.last_broker_epoch.as_deref().is_none_or(|last| *last < seen.epoch),
    });
    lost.map_or(Ok(()), |it| {
        let detail = format!("it lacks the registration of broker {}, epoch {}", it.id, it.epoch);
        Err(ConflictKind::Forked.because(detail))
    })
}

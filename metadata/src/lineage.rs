//! Records which cluster a metadata store belongs to, and the controller terms that wrote to it.
//!
//! A store restored from a backup reuses term numbers and offsets for different changes. Each term
//! therefore gets a random nonce, by which servers detect such a restore.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{ControllerEpoch, Offset};

/// The maximum number of controller terms that a store's history retains.
const TERMS_MAX: usize = 64;

/// A random id of the cluster and its recent controller terms, by which servers detect a replaced
/// or restored metadata store. Mode switches and recoveries preserve it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Identifies the cluster's bootstrap. It is random, and constant for the life of the cluster.
    pub bootstrap_id: Uuid,
    /// The generation (sequence number) of the metadata store that the latest recovery created, or
    /// 0 if there was no recovery.
    pub recovered_generation: u32,
    /// How many older controller terms were evicted from `terms`.
    pub dropped_terms: u64,
    /// The most recent controller terms (at most `TERMS_MAX`), oldest first.
    pub terms: Vec<TermStart>,
}

/// The start of a controller term: identifies the metadata that the newly active controller loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TermStart {
    pub epoch: ControllerEpoch,
    /// A random id, generated each time a controller loads the metadata.
    pub nonce: Uuid,
    /// The offset of the metadata that the controller loaded when it became active.
    pub offset: Offset,
    /// The hash ([`crate::identity::digest`]) of the metadata at the start of the term.
    pub fingerprint: u64,
}

impl Lineage {
    pub fn without_terms(bootstrap_id: Uuid, recovered_generation: u32) -> Self {
        Self { bootstrap_id, recovered_generation, dropped_terms: 0, terms: Vec::new() }
    }

    /// Returns `previous` with a new controller term appended. Without `previous`, the term's
    /// random nonce becomes the cluster's `bootstrap_id`.
    pub fn with_new_term(previous: Option<&Self>, start: TermStart) -> Self {
        let mut lineage = previous.cloned().unwrap_or(Self::without_terms(start.nonce, 0));
        lineage.recovered_generation = lineage.latest_recovery_generation(start.epoch.generation);
        lineage.terms.push(start);
        let excess = lineage.terms.len().saturating_sub(TERMS_MAX);
        lineage.terms.drain(..excess);
        lineage.dropped_terms = lineage.dropped_terms.saturating_add(excess as u64);
        lineage
    }

    /// Whether `start` is the most recently recorded controller term.
    pub fn ends_with(&self, start: &TermStart) -> bool {
        self.terms.last() == Some(start)
    }

    /// Returns the generation (sequence number) of the metadata store that the latest recovery
    /// created. A mode switch adds exactly one to the generation, and a recovery adds more. So the
    /// current `generation` is returned if it exceeds the last recorded term's generation by more
    /// than one.
    pub fn latest_recovery_generation(&self, generation: u32) -> u32 {
        match self.terms.last() {
            Some(last) if generation.saturating_sub(last.epoch.generation) > 1 => generation,
            _ => self.recovered_generation,
        }
    }
}

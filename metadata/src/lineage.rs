//! The identity of a metadata store and the controller terms that wrote to it.
//!
//! A store restored from a backup reuses terms and offsets, so positions cannot tell two histories
//! apart. The random nonce of each term can.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{ControllerEpoch, Offset};

/// The maximum number of controller terms that a store's history retains.
const TERMS_MAX: usize = 64;

/// The origin and recent terms of a store. Mode switches and recoveries preserve it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Identifies the cluster's bootstrap. It is random, and constant for the life of the cluster.
    pub bootstrap_id: Uuid,
    /// The store generation that the latest metadata recovery created; 0 if there was none.
    pub recovered_generation: u32,
    /// How many terms preceded `terms`.
    pub dropped_terms: u64,
    /// The latest terms, oldest first.
    pub terms: Vec<TermStart>,
}

/// The state that a controller loaded when it became active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TermStart {
    pub epoch: ControllerEpoch,
    /// A random id, generated each time a controller loads the metadata.
    pub nonce: Uuid,
    /// The offset of the loaded metadata.
    pub offset: Offset,
    /// The [`crate::identity::digest`] of the loaded metadata.
    pub fingerprint: u64,
}

impl Lineage {
    /// Appends a term. The nonce of the very first term becomes the bootstrap id.
    pub fn extended(previous: Option<&Self>, start: TermStart) -> Self {
        let mut lineage = previous.cloned().unwrap_or(Self {
            bootstrap_id: start.nonce,
            recovered_generation: 0,
            dropped_terms: 0,
            terms: Vec::new(),
        });
        lineage.recovered_generation = lineage.latest_recovery(start.epoch.generation);
        lineage.terms.push(start);
        let excess = lineage.terms.len().saturating_sub(TERMS_MAX);
        lineage.terms.drain(..excess);
        lineage.dropped_terms = lineage.dropped_terms.saturating_add(excess as u64);
        lineage
    }

    /// Whether `start` is the latest term.
    pub fn ends_with(&self, start: &TermStart) -> bool {
        self.terms.last() == Some(start)
    }

    /// The generation of the latest recovery, for a store that now serves in `generation`. A mode
    /// switch raises the generation by one, a recovery by more.
    pub fn latest_recovery(&self, generation: u32) -> u32 {
        match self.terms.last() {
            Some(last) if generation.saturating_sub(last.epoch.generation) > 1 => generation,
            _ => self.recovered_generation,
        }
    }
}

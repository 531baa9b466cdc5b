//! Which cluster may write to a bucket.
//!
//! A cluster id would not do, because a restored backup or a volume snapshot has the same one. So the
//! cluster keeps replacing a random token, first in its metadata and then in the bucket, and a copy
//! of the cluster soon has an outdated one.

use metadata::{BucketTokens, Uuid};
use mutants::Mutant;
use serde::{Deserialize, Serialize};

/// The largest `owner` that is read.
pub const OWNER_BYTES_MAX: u64 = 4096;

/// The contents of the key `owner`, in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Only for messages.
    pub cluster_id: String,
    pub token: Uuid,
    /// For how long a broker of that cluster writes after it has seen the token.
    pub lease_ms: u64,
}

impl Owner {
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data is valid JSON")
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// What a cluster concludes from the key `owner`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Current,
    /// The bucket has the previous token.
    Behind,
    /// Nobody owns the bucket, and this cluster has nothing in it.
    Vacant,
    Foreign,
}

/// `found` is the token in the bucket. A missing bucket looks like a missing key, so that counts as
/// another's once the cluster has a tier.
pub fn standing(tokens: Option<&BucketTokens>, found: Option<Uuid>, has_tiers: bool) -> Standing {
    match (tokens, found) {
        (Some(tokens), Some(found)) if tokens.token == found => Standing::Current,
        (Some(tokens), Some(found)) if tokens.contains(found) => Standing::Behind,
        (_, None) if !has_tiers => Standing::Vacant,
        (Some(_), Some(_)) if mutants::active(Mutant::IgnoreOwner) => Standing::Behind,
        _ => Standing::Foreign,
    }
}

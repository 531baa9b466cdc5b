//! A checksum of an image's contents, with which two servers can verify that their images are
//! equal.
//!
//! It is the sum of the hashes of all entries, so it does not depend on their order, and a change
//! only hashes the affected entry. A broker that applies deltas compares it with the sender's; see
//! `broker/src/control/received.rs`.
//!
//! An entry's hash is the first eight bytes of SHA-256 over its encoded kind, key and value, and
//! the sum is modulo 2^64.

use std::sync::Arc;

use imbl::OrdMap;
use security::{AclEntry, Acls, ResourcePattern};
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::codec;

/// The sum of the hashes of an image's entries. Its methods update an entry and the sum together,
/// so that they stay consistent.
///
/// Servers of different versions compare it, so `tests/codec.rs` pins the hashed bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint(u64);

impl Fingerprint {
    pub fn value(self) -> u64 {
        self.0
    }

    /// Inserts an entry into a map, and returns the previous value.
    pub(crate) fn put<K, V>(
        &mut self,
        map: &mut OrdMap<K, Arc<V>>,
        kind: &str,
        key: K,
        value: Arc<V>,
    ) -> Option<Arc<V>>
    where
        K: Ord + Clone + Serialize,
        V: Serialize,
    {
        self.add(kind, &key, &*value);
        let before = map.insert(key.clone(), value);
        if let Some(before) = &before {
            self.subtract(kind, &key, &**before);
        }
        before
    }

    /// Removes an entry from a map, and returns it.
    pub(crate) fn remove<K, V>(
        &mut self,
        map: &mut OrdMap<K, Arc<V>>,
        kind: &str,
        key: &K,
    ) -> Option<Arc<V>>
    where
        K: Ord + Clone + Serialize,
        V: Serialize,
    {
        let before = map.remove(key)?;
        self.subtract(kind, key, &*before);
        Some(before)
    }

    /// Sets a singleton value, such as the cluster id.
    pub(crate) fn set<V>(&mut self, slot: &mut Option<Arc<V>>, kind: &str, value: Arc<V>)
    where
        V: Serialize + ?Sized,
    {
        self.add(kind, &(), &*value);
        if let Some(before) = slot.replace(value) {
            self.subtract(kind, &(), &*before);
        }
    }

    /// Replaces the ACLs of a pattern. The hash is of the sorted entries.
    pub(crate) fn set_acls(
        &mut self,
        acls: &mut Acls,
        pattern: &ResourcePattern,
        entries: Vec<AclEntry>,
    ) {
        if let before @ [_, ..] = acls.get(pattern) {
            self.subtract("acls", pattern, before);
        }
        acls.set(pattern, entries);
        if let after @ [_, ..] = acls.get(pattern) {
            self.add("acls", pattern, after);
        }
    }

    fn add(&mut self, kind: &str, key: &impl Serialize, value: &(impl Serialize + ?Sized)) {
        self.0 = self.0.wrapping_add(hash(kind, key, value));
    }

    fn subtract(&mut self, kind: &str, key: &impl Serialize, value: &(impl Serialize + ?Sized)) {
        self.0 = self.0.wrapping_sub(hash(kind, key, value));
    }
}

fn hash(kind: &str, key: &impl Serialize, value: &(impl Serialize + ?Sized)) -> u64 {
    let digest = codec::with_bytes_for_hashing(&(kind, key, value), |bytes| Sha256::digest(bytes));
    u64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
}

//! A checksum of an image's contents, with which two servers can verify that their images are
//! equal.
//!
//! It is the sum of the hashes of all entries, so it does not depend on their order, and a change
//! only hashes the affected entry. A broker that applies deltas compares it with the sender's; see
//! `broker/src/control/received.rs`.
//!
//! An entry's hash is the first eight bytes of SHA-256 over its encoded kind, key and value, and
//! the sum is modulo 2^64. A failover changes very many partitions, so from
//! `janus.fingerprint.version` 1 on a partition's hash is FNV-1a over its encoded value, with the
//! finalizer of MurmurHash3. That is too cheap to be worth storing with the entry.

use std::convert::Infallible;
use std::hash::Hasher;
use std::sync::Arc;

use fnv::FnvHasher;
use imbl::OrdMap;
use postcard::ser_flavors::Flavor;
use security::{AclEntry, Acls, ResourcePattern};
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::{Partition, codec};

/// The sum of the hashes of an image's entries. Its methods update an entry and the sum together,
/// so that they stay consistent.
///
/// Servers of different versions compare it, so `tests/codec.rs` pins the hashed bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    sum: u64,
    hashes_partitions_fast: bool,
}

impl Fingerprint {
    pub fn value(self) -> u64 {
        self.sum
    }

    /// Changes the hash of partitions. `partitions` are all that the sum includes.
    pub(crate) fn set_fast<'a>(
        &mut self,
        is_fast: bool,
        partitions: impl Iterator<Item = &'a Arc<Partition>>,
    ) {
        if self.hashes_partitions_fast != is_fast {
            let difference = |it: &Arc<Partition>| {
                hash_partition(it, is_fast).wrapping_sub(hash_partition(it, !is_fast))
            };
            self.sum = partitions.map(difference).fold(self.sum, u64::wrapping_add);
            self.hashes_partitions_fast = is_fast;
        }
    }

    pub(crate) fn replace_partition(
        &mut self,
        before: Option<&Partition>,
        after: Option<&Partition>,
    ) {
        let [before, after] = [before, after]
            .map(|it| it.map_or(0, |it| hash_partition(it, self.hashes_partitions_fast)));
        self.sum = self.sum.wrapping_sub(before).wrapping_add(after);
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
        self.sum = self.sum.wrapping_add(hash(kind, key, value));
    }

    fn subtract(&mut self, kind: &str, key: &impl Serialize, value: &(impl Serialize + ?Sized)) {
        self.sum = self.sum.wrapping_sub(hash(kind, key, value));
    }
}

fn hash(kind: &str, key: &impl Serialize, value: &(impl Serialize + ?Sized)) -> u64 {
    let digest = codec::with_bytes_for_hashing(&(kind, key, value), |bytes| Sha256::digest(bytes));
    u64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
}

fn hash_partition(partition: &Partition, is_fast: bool) -> u64 {
    if !is_fast {
        return hash("partition", &partition.id, partition);
    }
    let hashed = postcard::serialize_with_flavor(partition, Hashing(FnvHasher::default()));
    // Without the finalizer, similar entries would have similar hashes, which can cancel in a sum.
    let mix = |hash: u64, factor: u64| (hash ^ (hash >> 33)).wrapping_mul(factor);
    [0xff51_afd7_ed55_8ccd, 0xc4ce_b9fe_1a85_ec53, 1]
        .into_iter()
        .fold(hashed.expect("hashing cannot fail"), mix)
}

/// Hashes an encoding instead of storing it.
struct Hashing(FnvHasher);

impl Flavor for Hashing {
    type Output = u64;
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.write(&[byte]);
        Ok(())
    }

    fn finalize(self) -> Result<u64, Infallible> {
        Ok(self.0.finish())
    }
}

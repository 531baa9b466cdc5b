//! The object store of tiered storage: one map outside all nodes, with its own clock.
//!
//! A write is queued when it is sent, and takes effect when it arrives. So it outlives a process that
//! is killed in between.

use std::collections::BTreeMap;

use bucket::{Failure, Object, Version};
use bytes::Bytes;
use tier_state::keys;

use super::{Kernel, MILLISECOND, NodeId, SECOND, Time, WALL_AT_START};

/// The range of the time that a request or a response takes without faults.
const LATENCY: (Time, Time) = (MILLISECOND / 2, 4 * MILLISECOND);
/// The longest time that a request hangs during an outage, or that a late write takes to arrive.
const DELAY_MAX: Time = 3 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketFault {
    /// Every request fails, at once or after a while.
    Outage,
    /// Requests and responses take up to 50 times as long.
    Slow,
    /// Every other write takes effect, but is reported as failed.
    LostResponses,
    /// Every other write is reported as failed, and takes effect seconds later.
    LateWrites,
    /// Every other object or manifest is stored with a wrong byte.
    CorruptUploads,
}

pub enum BucketWrite {
    Put(Bytes),
    PutIf(Bytes, Option<Version>),
    Delete,
}

/// What happens to one request.
pub struct Passage {
    /// The latency of the request to the object store, and that of its response to the broker.
    pub delays: [Time; 2],
    /// Whether the broker gets an error, whatever the store does.
    pub fails: bool,
    /// Identifies the outcome of a write.
    pub id: u64,
}

#[derive(Default)]
pub struct ObjectStore {
    objects: BTreeMap<String, Object>,
    /// The writes that have been sent, by arrival time and id.
    in_flight: BTreeMap<(Time, u64), (String, BucketWrite)>,
    outcomes: BTreeMap<u64, Result<(), Failure>>,
    /// The active faults. Each affects one broker, or all.
    pub faults: Vec<(BucketFault, Option<NodeId>)>,
    /// While another cluster owns the bucket: the time at which this cluster's leases end.
    pub foreign_from: Option<Time>,
    /// The first write that broke a rule of tiered storage.
    pub violation: Option<String>,
}

impl ObjectStore {
    fn apply(&mut self, (at, id): (Time, u64), key: String, write: BucketWrite) {
        let current = self.objects.get(&key).map(|it| &it.version);
        let bytes = match write {
            BucketWrite::PutIf(_, expected) if expected.as_ref() != current => {
                self.outcomes.insert(id, Err(Failure::Conflict));
                return;
            }
            BucketWrite::Put(bytes) | BucketWrite::PutIf(bytes, _) => Some(bytes),
            BucketWrite::Delete => None,
        };
        if key == keys::OWNER && self.foreign_from.is_some() {
            self.violation.get_or_insert("a broker replaced the token of another cluster".into());
        } else if key.starts_with(keys::TIERS) && current.is_some() && bytes.is_some() {
            self.violation.get_or_insert(format!("a broker overwrote {key}"));
        }
        self.outcomes.insert(id, Ok(()));
        match bytes {
            Some(bytes) => self.store((at, id), key, bytes),
            None => drop(self.objects.remove(&key)),
        }
    }

    fn store(&mut self, (at, id): (Time, u64), key: String, bytes: Bytes) {
        let modified_ms = ((WALL_AT_START + at) / MILLISECOND) as i64;
        self.objects.insert(key, Object { bytes, version: Version(id.to_string()), modified_ms });
    }
}

impl Kernel {
    /// The objects, with every write that has arrived by now.
    pub fn bucket_objects(&mut self) -> &BTreeMap<String, Object> {
        let (now, store) = (self.elapsed(), &mut self.bucket);
        while let Some(first) = store.in_flight.first_entry().filter(|it| it.key().0 <= now) {
            let (arrival, (key, write)) = first.remove_entry();
            store.apply(arrival, key, write);
        }
        &store.objects
    }

    fn has_bucket_fault(&self, fault: BucketFault) -> bool {
        [None, Some(self.current)].iter().any(|on| self.bucket.faults.contains(&(fault, *on)))
    }

    fn hits_every_other(&mut self, fault: BucketFault) -> bool {
        self.has_bucket_fault(fault) && self.random.below(2) == 0
    }

    /// Starts a read of the running process.
    pub fn send_bucket_request(&mut self) -> Passage {
        let factor = if self.has_bucket_fault(BucketFault::Slow) { 50 } else { 1 };
        let mut delays = [(); 2].map(|()| self.random.between((LATENCY.0, factor * LATENCY.1)));
        let fails = self.has_bucket_fault(BucketFault::Outage);
        if fails && self.random.below(4) == 0 {
            delays[1] = self.random.below(DELAY_MAX);
        }
        Passage { delays, fails, id: self.next_id() }
    }

    /// Starts a write of the running process.
    pub fn send_bucket_write(&mut self, key: &str, mut write: BucketWrite) -> Passage {
        let (mut passage, now) = (self.send_bucket_request(), self.elapsed());
        let is_of_tier = key.starts_with(keys::TIERS);
        if is_of_tier && self.bucket.foreign_from.is_some_and(|it| it < now) {
            let what = format!("a broker changed {key} in the bucket of another cluster");
            self.bucket.violation.get_or_insert(what);
        }
        if passage.fails {
            return passage;
        }
        if let BucketWrite::Put(bytes) = &mut write
            && is_of_tier
            && self.hits_every_other(BucketFault::CorruptUploads)
        {
            let mut corrupt = bytes.to_vec();
            corrupt[self.random.below(bytes.len() as u64) as usize] ^= 1 << self.random.below(8);
            *bytes = corrupt.into();
        }
        let is_late = self.hits_every_other(BucketFault::LateWrites);
        let delay = if is_late { self.random.below(DELAY_MAX) } else { passage.delays[0] };
        passage.fails = is_late || self.hits_every_other(BucketFault::LostResponses);
        self.bucket.in_flight.insert((now + delay, passage.id), (key.to_owned(), write));
        passage
    }

    /// The outcome of a write that has arrived.
    pub fn take_bucket_outcome(&mut self, id: u64) -> Result<(), Failure> {
        self.bucket_objects();
        self.bucket.outcomes.remove(&id).expect("the write has arrived")
    }

    /// Gives the bucket to another cluster. Brokers may go on writing for the time `lease`.
    pub fn take_bucket_over(&mut self, owner: Bytes, lease: Time) {
        self.bucket_objects();
        let (now, id) = (self.elapsed(), self.next_id());
        self.bucket.store((now, id), keys::OWNER.into(), owner);
        self.bucket.foreign_from = Some(now + lease);
    }
}

//! Replica placement for new partitions: spreads replicas over racks first, then over brokers.
//!
//! This is Kafka's striped placement (`StripedReplicaPlacer`). Racks are used round-robin, and so
//! are the brokers within a rack; each partition starts one rack and one broker later than the
//! previous one. Fenced brokers are used only if a rack has no unfenced broker left, and never as
//! the first replica, so a new partition has a leader. After as many partitions as there are
//! unfenced brokers the order is shuffled, so that the same brokers do not always follow each
//! other. Where Kafka uses random numbers, this derives them from a seed, so the result is
//! deterministic.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::brokers::{Availability, Brokers};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementError {
    /// The replication factor exceeds the number of brokers that are not excluded.
    TooFewBrokers { usable: usize },
    /// Every usable broker is fenced, so a new partition would have no leader.
    AllFenced,
}

/// Returns the replicas for each partition index in `partitions`. With the same brokers and `seed`,
/// partitions that are added later continue the placement pattern of the earlier ones.
pub fn stripe(
    brokers: &Brokers,
    seed: u64,
    partitions: Range<usize>,
    replication_factor: usize,
) -> Result<Vec<Vec<i32>>, PlacementError> {
    let mut racks = StripedPlacer::new(brokers, seed);
    if replication_factor > racks.total {
        return Err(PlacementError::TooFewBrokers { usable: racks.total });
    }
    if racks.unfenced == 0 {
        return Err(PlacementError::AllFenced);
    }
    let placements = (0..partitions.end).map(|_| racks.place(replication_factor));
    Ok(placements.skip(partitions.start).collect())
}

struct StripedPlacer {
    racks: Vec<Rack>,
    total: usize,
    unfenced: usize,
    /// The index of the first rack to try for the next partition's replicas.
    offset: usize,
    /// How many partitions have been placed since the last shuffle.
    round: usize,
    random: SplitMix64,
}

#[derive(Default)]
struct Rack {
    unfenced: RoundRobin,
    fenced: RoundRobin,
}

/// Brokers that are used round-robin. Each partition starts with the next broker.
#[derive(Default)]
struct RoundRobin {
    brokers: Vec<i32>,
    offset: usize,
    /// The number of brokers already used for the current partition.
    taken: usize,
}

impl StripedPlacer {
    fn new(brokers: &Brokers, seed: u64) -> Self {
        let mut random = SplitMix64(seed);
        let mut racks: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
        let (mut total, mut unfenced) = (0, 0);
        for (id, broker) in brokers.iter() {
            if broker.availability == Availability::Excluded {
                continue;
            }
            total += 1;
            let rack = racks.entry(broker.rack.as_deref()).or_default();
            if broker.availability == Availability::Fenced {
                rack.fenced.brokers.push(id);
            } else {
                unfenced += 1;
                rack.unfenced.brokers.push(id);
            }
        }
        let mut racks: Vec<Rack> = racks.into_values().collect();
        for rack in &mut racks {
            for round_robin in [&mut rack.unfenced, &mut rack.fenced] {
                round_robin.offset = random.next_below(round_robin.brokers.len());
            }
        }
        let offset = random.next_below(racks.len());
        Self { racks, total, unfenced, offset, round: 0, random }
    }

    /// Places one partition. The caller ensures that there are enough brokers, and that one is
    /// unfenced.
    fn place(&mut self, replication_factor: usize) -> Vec<i32> {
        if self.round == self.unfenced && self.unfenced > 1 {
            self.shuffle();
            self.round = 0;
        }
        for rack in &mut self.racks {
            rack.unfenced.start_partition();
            rack.fenced.start_partition();
        }
        let rack_count = self.racks.len();
        let first = (0..rack_count)
            .map(|step| (self.offset + step) % rack_count)
            .find(|rack| !self.racks[*rack].unfenced.brokers.is_empty())
            .expect("one broker is unfenced");
        let mut replicas: Vec<i32> = self.racks[first].unfenced.next().into_iter().collect();
        let mut attempt = 0;
        while replicas.len() < replication_factor {
            let rack = (self.offset + attempt) % rack_count;
            // In the first pass, skip the rack that supplied the first replica.
            if attempt >= rack_count || rack != first {
                replicas.extend(self.racks[rack].next());
            }
            attempt += 1;
        }
        self.round += 1;
        self.offset = (self.offset + 1) % rack_count;
        replicas
    }

    fn shuffle(&mut self) {
        self.random.shuffle(&mut self.racks);
        for rack in &mut self.racks {
            self.random.shuffle(&mut rack.unfenced.brokers);
            self.random.shuffle(&mut rack.fenced.brokers);
        }
    }
}

impl Rack {
    fn next(&mut self) -> Option<i32> {
        self.unfenced.next().or_else(|| self.fenced.next())
    }
}

impl RoundRobin {
    fn start_partition(&mut self) {
        self.taken = 0;
        if !self.brokers.is_empty() {
            self.offset = (self.offset + 1) % self.brokers.len();
        }
    }

    fn next(&mut self) -> Option<i32> {
        let index = (self.offset + self.taken) % self.brokers.len().max(1);
        let broker = self.brokers.get(index).filter(|_| self.taken < self.brokers.len())?;
        self.taken += 1;
        Some(*broker)
    }
}

/// A pseudorandom number generator (splitmix64).
struct SplitMix64(u64);

impl SplitMix64 {
    fn next_below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as usize % bound.max(1)
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for index in (1..items.len()).rev() {
            items.swap(index, self.next_below(index + 1));
        }
    }
}

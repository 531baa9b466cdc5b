//! The brokers' racks, disks and availability, for replica placement. Racks are tracked even for brokers
//! that may get no new replicas.

use std::collections::{BTreeMap, BTreeSet};

/// Whether a broker may get new replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Available,
    /// The broker gets no new replicas, because it is cordoned, being drained or shutting down.
    Excluded,
    /// The broker is fenced, so no existing replica is moved to it. A new partition is placed on it
    /// only if its rack has no unfenced broker left.
    Fenced,
}

/// The free space that a plan of an operator leaves on a disk of this size. The broker deletes its
/// adding replicas when half of it is used up.
pub fn free_space_margin(total_bytes: u64) -> u64 {
    (total_bytes / 10).min(1 << 30)
}

/// The space in a broker's log directories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// Zero if it is unknown.
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// The bytes that new replicas may use, or `None` if not even an empty replica fits.
    pub spare_bytes: Option<u64>,
    /// The most spare bytes in any one log directory, which must hold a whole replica. `None` if
    /// `spare_bytes` is the only limit.
    pub replica_bytes_max: Option<u64>,
}

/// A registered broker. As in Kafka, the brokers without a rack count as one rack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub rack: Option<String>,
    pub availability: Availability,
    /// `None` if the broker has not reported its space. Then any replica fits.
    pub disk: Option<Disk>,
}

/// The registered brokers, by id. A partition may have a replica on an unregistered broker, whose
/// rack is then unknown.
#[derive(Clone, Debug, Default)]
pub struct Brokers(BTreeMap<i32, Broker>);

impl Brokers {
    /// Adds or replaces a broker.
    pub fn register(&mut self, id: i32, rack: Option<&str>, availability: Availability) {
        self.0.insert(id, Broker { rack: rack.map(str::to_owned), availability, disk: None });
    }

    pub fn set_disk(&mut self, id: i32, disk: Disk) {
        self.0.entry(id).and_modify(|it| it.disk = Some(disk));
    }

    pub(crate) fn disk(&self, id: i32) -> Option<Disk> {
        self.0.get(&id)?.disk
    }

    /// Marks an available broker as excluded, so that it gets no new replicas. A fenced broker is
    /// left unchanged.
    pub fn exclude(&mut self, id: i32) {
        if let Some(broker) = self.0.get_mut(&id)
            && broker.availability == Availability::Available
        {
            broker.availability = Availability::Excluded;
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (i32, &Broker)> {
        self.0.iter().map(|(id, broker)| (*id, broker))
    }

    /// The brokers that replicas may move to.
    pub fn available(&self) -> impl Iterator<Item = i32> {
        self.iter().filter(|(_, it)| it.availability == Availability::Available).map(|(id, _)| id)
    }

    pub fn is_available(&self, id: i32) -> bool {
        self.0.get(&id).is_some_and(|it| it.availability == Availability::Available)
    }

    /// Whether a broker is fenced or not registered.
    pub fn is_down(&self, id: i32) -> bool {
        self.0.get(&id).is_none_or(|it| it.availability == Availability::Fenced)
    }

    /// The number of known racks that these replicas are in.
    pub fn rack_count(&self, replicas: &[i32]) -> usize {
        let racks = replicas.iter().filter_map(|id| self.0.get(id)).map(|it| &it.rack);
        BTreeSet::from_iter(racks).len()
    }

    /// Whether a broker has no rack although others have. It may then be in any of their racks.
    pub fn lacks_rack(&self, id: i32) -> bool {
        self.0.get(&id).is_some_and(|it| it.rack.is_none())
            && self.0.values().any(|it| it.rack.is_some())
    }

    /// Like [`Self::rack_count`], without the brokers that have no rack.
    pub(crate) fn named_rack_count(&self, replicas: &[i32]) -> usize {
        BTreeSet::from_iter(replicas.iter().filter_map(|id| self.rack(*id))).len()
    }

    pub(crate) fn rack(&self, id: i32) -> Option<&str> {
        self.0.get(&id)?.rack.as_deref()
    }

    pub(crate) fn contains(&self, id: i32) -> bool {
        self.0.contains_key(&id)
    }

    pub(crate) fn in_same_rack(&self, first: i32, second: i32) -> bool {
        self.0.get(&first).zip(self.0.get(&second)).is_some_and(|(a, b)| a.rack == b.rack)
    }
}

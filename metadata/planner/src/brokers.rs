//! The brokers' racks and availability, for replica placement. Racks are tracked even for brokers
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

/// A registered broker. As in Kafka, the brokers without a rack count as one rack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub rack: Option<String>,
    pub availability: Availability,
}

/// The registered brokers, by id. A partition may have a replica on an unregistered broker, whose
/// rack is then unknown.
#[derive(Clone, Debug, Default)]
pub struct Brokers(BTreeMap<i32, Broker>);

impl Brokers {
    /// Adds or replaces a broker.
    pub fn register(&mut self, id: i32, rack: Option<&str>, availability: Availability) {
        self.0.insert(id, Broker { rack: rack.map(str::to_owned), availability });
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

    pub(crate) fn contains(&self, id: i32) -> bool {
        self.0.contains_key(&id)
    }

    pub(crate) fn in_same_rack(&self, first: i32, second: i32) -> bool {
        self.0.get(&first).zip(self.0.get(&second)).is_some_and(|(a, b)| a.rack == b.rack)
    }
}

//! Latency percentiles during the faults, and the round-trip times measured on the simulated links
//! between servers.

use std::ops::Range;

use application_history::LatencyPercentiles;
use serde::{Deserialize, Serialize};

use super::measures::us_to_rounded_ms;
use crate::experiment::RegionTopology;
use crate::system::SystemUnderTest;

/// The produce, admin request and network round-trip latencies in one run of a lab experiment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Latencies {
    /// The time from a record's scheduled send until its acknowledgement.
    pub write: Option<LatencyPercentiles>,
    /// The latency of metadata changes (admin requests sent to a broker). A failed change counts as
    /// lasting until a later one succeeds.
    pub admin: Option<LatencyPercentiles>,
    /// The round-trip times of the simulated links that had traffic in both directions.
    pub links: Vec<RoundTrip>,
}

/// The configured and measured round-trip times between two servers, excluding the periods of
/// faults.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RoundTrip {
    /// The names of the two servers whose round-trip time was measured.
    pub between: [String; 2],
    /// The round-trip time that the topology specifies.
    pub configured_ms: f64,
    /// The median round-trip time measured on the servers' own traffic.
    pub measured_ms: f64,
}

/// Computes the latency percentiles of the operations that started within `window_us`. Each
/// operation is given as its start and end time.
pub(super) fn percentiles_in_window(
    window_us: &Range<u64>,
    operations: impl Iterator<Item = (u64, u64)>,
) -> Option<LatencyPercentiles> {
    let started = operations.filter(|(from_us, _)| window_us.contains(from_us));
    LatencyPercentiles::of(started.map(|(from_us, to_us)| to_us.saturating_sub(from_us)).collect())
}

pub(super) fn round_trips(
    system: &dyn SystemUnderTest,
    topology: &RegionTopology,
) -> Vec<RoundTrip> {
    let servers = system.server_ids();
    let pairs = servers.iter().flat_map(|one| servers.iter().map(move |other| (one, other)));
    let measured = pairs.filter(|(one, other)| one < other).filter_map(|(one, other)| {
        let (here, there) = (Some(topology.region_of(*one)?), topology.region_of(*other));
        let configured = topology.latency(here, there) + topology.latency(there, here);
        Some(RoundTrip {
            between: [one, other].map(ToString::to_string),
            configured_ms: us_to_rounded_ms(configured.as_micros() as u64),
            measured_ms: us_to_rounded_ms(
                system.network()?.measured_round_trip(one, other)?.as_micros() as u64,
            ),
        })
    });
    measured.collect()
}

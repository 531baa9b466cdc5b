//! The `[topology]` section: regions, the latency between them, and the region of each server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fault_injection::Network;
use health::{Role, ServerId};
use serde::Deserialize;

use super::file::one_or_more;

const NAME_BYTES_MAX: usize = 32;
const DELAY_MAX_MS: u32 = 10_000;
const FIRST_CONTROLLER: i32 = 101;

/// The simulated regions of a cluster. Without regions, no latency is added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RegionTopology {
    /// The region names. The servers of each role are assigned to them round-robin.
    #[serde(deserialize_with = "one_or_more")]
    pub regions: Vec<String>,
    /// The one-way latency between two different regions.
    delay_ms: Option<u32>,
    /// A matrix of one-way latencies in milliseconds: `matrix_ms[i][j]` is the latency from
    /// `regions[i]` to `regions[j]`.
    matrix_ms: Option<Vec<Vec<u32>>>,
    /// The regions to place the brokers in. Defaults to `regions`.
    #[serde(deserialize_with = "one_or_more")]
    brokers: Vec<String>,
    /// The regions to place the controllers and ZooKeeper servers in. Defaults to `regions`.
    #[serde(deserialize_with = "one_or_more")]
    controllers: Vec<String>,
}

impl RegionTopology {
    pub(crate) fn region_of(&self, server: ServerId) -> Option<&str> {
        let (own, first_id) = match server.role {
            Role::Broker => (&self.brokers, 1),
            Role::Controller => (&self.controllers, FIRST_CONTROLLER),
            Role::ZooKeeper => (&self.controllers, 1),
        };
        let regions = if own.is_empty() { &self.regions } else { own };
        Some(&regions[(server.id.abs_diff(first_id) as usize).checked_rem(regions.len())?])
    }

    /// The simulated one-way latency between two regions. Zero if either argument is `None`.
    pub(crate) fn latency(&self, from: Option<&str>, to: Option<&str>) -> Duration {
        let index =
            |name: Option<&str>| self.regions.iter().position(|it| Some(it.as_str()) == name);
        let ms = match (index(from), index(to), &self.matrix_ms) {
            (Some(from), Some(to), Some(matrix)) => matrix[from][to],
            (Some(from), Some(to), None) if from != to => self.delay_ms.unwrap_or(0),
            _ => 0,
        };
        Duration::from_millis(ms.into())
    }

    /// The longest one-way latency between two regions.
    pub(crate) fn latency_max(&self) -> Duration {
        let regions = self.regions.iter().map(|it| Some(it.as_str()));
        let all =
            regions.clone().flat_map(|from| regions.clone().map(move |to| self.latency(from, to)));
        all.max().unwrap_or_default()
    }

    /// Sets the latency of all links between these servers.
    pub(crate) fn set_link_latencies(&self, network: &Network<ServerId>, servers: &[ServerId]) {
        for from in servers {
            for to in servers {
                network.set_base_latency(
                    from,
                    to,
                    self.latency(self.region_of(*from), self.region_of(*to)),
                );
            }
        }
    }

    /// The rack of each broker, which is the name of its region.
    pub(crate) fn racks(&self, brokers: u32) -> BTreeMap<ServerId, String> {
        let brokers = (1..=brokers as i32).map(ServerId::broker);
        brokers.filter_map(|it| Some((it, self.region_of(it)?.to_owned()))).collect()
    }

    /// One line per region, with its servers and its latency to the others.
    pub(crate) fn describe(&self, servers: &[ServerId]) -> Vec<String> {
        let line = |region: &String| {
            let inside = servers.iter().filter(|it| self.region_of(**it) == Some(region));
            let latencies = self.regions.iter().map(|to| {
                format!("{} ms to {to}", self.latency(Some(region), Some(to)).as_millis())
            });
            let (inside, latencies) =
                (Vec::from_iter(inside.map(ToString::to_string)), Vec::from_iter(latencies));
            format!("{region} ({}): {}", inside.join(", "), latencies.join(", "))
        };
        self.regions.iter().map(line).collect()
    }

    /// Validates the section, and the regions `used` by other sections. An error holds the invalid
    /// key and the reason.
    pub(super) fn validate<'a>(
        &'a self,
        used: impl Iterator<Item = &'a str>,
    ) -> Result<(), (String, String)> {
        let count = self.regions.len();
        let is_name = |it: &String| {
            !it.is_empty()
                && it.len() <= NAME_BYTES_MAX
                && it.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
        };
        let is_square =
            |it: &Vec<Vec<u32>>| it.len() == count && it.iter().all(|row| row.len() == count);
        let mut delays = self.matrix_ms.iter().flatten().flatten().chain(&self.delay_ms);
        let checks = [
            (
                count > 0 || *self == Self::default(),
                "topology",
                "a topology requires regions, such as regions = [\"a\", \"b\"]",
            ),
            (
                self.regions.iter().all(is_name),
                "regions",
                "a region's name has 1 to 32 letters, digits, '-', '_' or '.'",
            ),
            (
                BTreeSet::from_iter(&self.regions).len() == count,
                "regions",
                "a region is listed twice",
            ),
            (
                self.delay_ms.is_none() || self.matrix_ms.is_none(),
                "matrix_ms",
                "specify delay_ms or matrix_ms, not both",
            ),
            (
                self.matrix_ms.as_ref().is_none_or(is_square),
                "matrix_ms",
                "matrix_ms requires one row and one column per region",
            ),
            (
                delays.all(|it| *it <= DELAY_MAX_MS),
                "topology",
                "a latency must be at most 10000 ms",
            ),
        ];
        if let Some((_, key, reason)) = checks.into_iter().find(|(holds, ..)| !holds) {
            return Err((key.into(), reason.into()));
        }
        let placed = [("brokers = [", &self.brokers), ("controllers = [", &self.controllers)];
        let placed = placed
            .into_iter()
            .flat_map(|(key, all)| all.iter().map(move |it| (key.to_owned(), it.as_str())));
        let mut named = placed.chain(used.map(|it| (format!("region {it}"), it)));
        match named.find(|(_, name)| !self.regions.iter().any(|it| it == name)) {
            Some((key, name)) => {
                Err((key, format!("the region '{name}' is not in topology.regions")))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(more: &str) -> Result<RegionTopology, String> {
        let topology: RegionTopology =
            toml::from_str(&format!("regions = ['a', 'b']\n{more}")).unwrap();
        topology.validate([].into_iter()).map_err(|it| it.1)?;
        Ok(topology)
    }

    #[test]
    fn servers_are_placed_round_robin_and_latencies_can_be_asymmetric() {
        let topology =
            parse("matrix_ms = [[1, 20], [30, 0]]\ncontrollers = ['b', 'b', 'a']").unwrap();
        let servers = [
            ServerId::broker(2),
            ServerId::broker(3),
            ServerId::controller(103),
            ServerId::zookeeper(1),
        ];
        let expected = [
            "a (broker 3, controller 103): 1 ms to a, 20 ms to b",
            "b (broker 2, zookeeper 1): 30 ms to a, 0 ms to b",
        ];
        assert_eq!(topology.describe(&servers), expected);
    }

    #[test]
    fn an_inconsistent_topology_is_rejected() {
        for (text, reason) in [
            ("matrix_ms = [[0, 1], [1]]", "one column"),
            ("brokers = ['c']", "'c' is not"),
            ("delay_ms = 10001", "at most"),
        ] {
            assert!(parse(text).unwrap_err().contains(reason), "{text}");
        }
    }
}

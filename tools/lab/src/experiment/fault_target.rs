//! Fault targets as an experiment file names them, such as `leader 0` or `controller active`.

use std::fmt;
use std::str::FromStr;

use serde::de::{SeqAccess, Visitor, value::SeqAccessDeserializer};
use serde::{Deserialize, Deserializer};

use super::file::closest_match;

/// A region name, stored inline so that `FaultTarget` is `Copy`.
pub type RegionName = arrayvec::ArrayString<32>;

/// The target of a fault, resolved when the fault is injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultTarget {
    /// The broker that leads this partition.
    Leader(i32),
    /// A broker that follows this partition.
    Follower(i32),
    /// The broker with this ID.
    Broker(i32),
    /// The coordinator of the workload's consumer group.
    GroupCoordinator,
    /// The transaction coordinator of the workload's first producer.
    TransactionCoordinator,
    /// The active controller.
    ActiveController,
    /// A standby controller: one that is not the active controller.
    StandbyController,
    /// The leader of the ZooKeeper ensemble.
    ZooKeeperLeader,
    /// A follower in the ZooKeeper ensemble.
    ZooKeeperFollower,
    /// A majority of the metadata quorum: the controllers, or the ZooKeeper ensemble if there is
    /// one.
    Majority,
    /// All brokers.
    Brokers,
    /// All controllers.
    Controllers,
    /// All ZooKeeper servers.
    ZooKeepers,
    /// Every server.
    All,
    /// The controller that was active before the switch between ZooKeeper mode and raft mode.
    OldController,
    /// The controller that is active after the switch between ZooKeeper mode and raft mode.
    NewController,
    /// The running `janus mode switch` process.
    Command,
    /// The leader of the ZooKeeper ensemble if the cluster uses one, or else the active controller.
    QuorumLeader,
    /// The servers in a region of the topology.
    Region(RegionName),
    /// The user's application.
    Application,
}

const WORDS: &str = "leader N, follower N, broker N, brokers, controller active, controller standby, controllers, \
                     zookeeper leader, zookeeper follower, zookeepers, majority, all, \
                     group coordinator, transaction coordinator, controller old, controller new, command, \
                     quorum leader, region NAME, application";

impl FaultTarget {
    pub(crate) fn region(&self) -> Option<&str> {
        if let Self::Region(name) = self { Some(name) } else { None }
    }

    pub(crate) fn requires_zookeeper(self) -> bool {
        matches!(self, Self::ZooKeeperLeader | Self::ZooKeeperFollower | Self::ZooKeepers)
    }

    pub(crate) fn is_independent_of_elections(self) -> bool {
        matches!(
            self,
            Self::Broker(_)
                | Self::Brokers
                | Self::Controllers
                | Self::ZooKeepers
                | Self::All
                | Self::Region(_)
                | Self::Application
        )
    }

    pub(crate) fn requires_mode_switch(self) -> bool {
        matches!(self, Self::OldController | Self::NewController | Self::Command)
    }
}

impl FromStr for FaultTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (word, rest) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        let number = || {
            let number = rest.trim().parse().ok().filter(|number| *number >= 0);
            number.ok_or_else(|| format!("'{text}' requires a number, for example '{word} 0'"))
        };
        Ok(match (word, rest.trim()) {
            ("leader", _) => Self::Leader(number()?),
            ("follower", _) => Self::Follower(number()?),
            ("broker", _) => Self::Broker(number()?),
            ("group", "coordinator") => Self::GroupCoordinator,
            ("transaction", "coordinator") => Self::TransactionCoordinator,
            ("brokers", "") => Self::Brokers,
            ("controller", "active") => Self::ActiveController,
            ("controller", "standby") => Self::StandbyController,
            ("controllers", "") => Self::Controllers,
            ("zookeeper", "leader") => Self::ZooKeeperLeader,
            ("zookeeper", "follower") => Self::ZooKeeperFollower,
            ("zookeepers", "") => Self::ZooKeepers,
            ("majority", "") => Self::Majority,
            ("all", "") => Self::All,
            ("controller", "old") => Self::OldController,
            ("controller", "new") => Self::NewController,
            ("quorum", "leader") => Self::QuorumLeader,
            ("region", name) => {
                Self::Region(name.parse().map_err(|_| format!("the name of '{text}' is too long"))?)
            }
            ("application", "") => Self::Application,
            ("command", "") => Self::Command,
            _ => {
                let known = WORDS
                    .split(", ")
                    .map(|word| word.trim_end_matches(" N").trim_end_matches(" NAME"));
                return Err(
                    match closest_match(
                        text.trim_end_matches(|it: char| !it.is_alphabetic()),
                        known,
                    ) {
                        Some(meant) => {
                            format!("unknown target '{text}'; did you mean '{meant}'?")
                        }
                        None => format!("unknown target '{text}'; expected one of: {WORDS}"),
                    },
                );
            }
        })
    }
}

impl fmt::Display for FaultTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader(partition) => write!(f, "the leader of partition {partition}"),
            Self::Follower(partition) => write!(f, "a follower of partition {partition}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::GroupCoordinator => f.write_str("the group coordinator"),
            Self::TransactionCoordinator => f.write_str("a transaction coordinator"),
            Self::ActiveController => f.write_str("the active controller"),
            Self::StandbyController => f.write_str("a standby controller"),
            Self::ZooKeeperLeader => f.write_str("the ZooKeeper leader"),
            Self::ZooKeeperFollower => f.write_str("a ZooKeeper follower"),
            Self::Majority => f.write_str("a majority of the metadata quorum"),
            Self::Brokers => f.write_str("all brokers"),
            Self::Controllers => f.write_str("all controllers"),
            Self::ZooKeepers => f.write_str("all ZooKeeper servers"),
            Self::All => f.write_str("all servers"),
            Self::OldController => f.write_str("the active controller from before the switch"),
            Self::NewController => f.write_str("the active controller after the switch"),
            Self::QuorumLeader => f.write_str("the leader of the metadata quorum"),
            Self::Region(name) => write!(f, "region {name}"),
            Self::Application => f.write_str("the application"),
            Self::Command => f.write_str("the switch command"),
        }
    }
}

/// One target, or a list of them.
pub(super) struct TargetList(pub Vec<FaultTarget>);

impl<'de> Deserialize<'de> for TargetList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OneOrMore;
        impl<'de> Visitor<'de> for OneOrMore {
            type Value = TargetList;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a string or a list of strings, each one of: {WORDS}")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<TargetList, E> {
                Ok(TargetList(vec![text.parse().map_err(E::custom)?]))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<TargetList, A::Error> {
                let texts = Vec::<String>::deserialize(SeqAccessDeserializer::new(list))?;
                let whom = texts.iter().map(|text| text.parse().map_err(serde::de::Error::custom));
                let whom: Vec<FaultTarget> = whom.collect::<Result<_, A::Error>>()?;
                match whom.is_empty() {
                    true => Err(serde::de::Error::custom("the list of targets is empty")),
                    false => Ok(TargetList(whom)),
                }
            }
        }
        deserializer.deserialize_any(OneOrMore)
    }
}

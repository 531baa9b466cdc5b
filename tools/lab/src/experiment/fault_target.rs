//! Fault targets as an experiment file names them, such as `leader 0` or `controller active`.

use std::fmt;
use std::str::FromStr;

use serde::de::{SeqAccess, Visitor, value::SeqAccessDeserializer};
use serde::{Deserialize, Deserializer};

use super::hints::closest_match;

/// A partition of the test topic, or of a topic of the user's application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetPartition {
    /// `None` for the test topic, or the first topic that the application used.
    pub topic: Option<String>,
    pub index: i32,
}

impl TargetPartition {
    /// Parses `0`, `orders 0` or `orders-0`.
    fn parse(text: &str) -> Option<Self> {
        let named = text.rsplit_once([' ', '-']).filter(|it| !it.0.trim().is_empty());
        let (topic, index) = named.map_or((None, text), |it| (Some(it.0.trim().to_owned()), it.1));
        Some(Self { topic, index: index.parse().ok().filter(|it| *it >= 0)? })
    }
}

impl fmt::Display for TargetPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.topic {
            Some(topic) => write!(f, "{topic}-{}", self.index),
            None => write!(f, "partition {}", self.index),
        }
    }
}

/// The target of a fault, resolved when the fault is injected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultTarget {
    /// The broker that leads this partition.
    Leader(TargetPartition),
    /// A broker that follows this partition.
    Follower(TargetPartition),
    /// The broker with this ID.
    Broker(i32),
    /// The controller with this ID.
    Controller(i32),
    /// The ZooKeeper server with this ID.
    ZooKeeper(i32),
    /// The broker that gets the request at which the fault is aimed.
    Receiver,
    /// The coordinator of the workload's consumer group.
    GroupCoordinator,
    /// The transaction coordinator of the workload's first producer.
    TransactionCoordinator,
    /// The coordinator of the state that the application's share group has in partition 0.
    ShareCoordinator,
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
    Region(String),
    /// The user's application.
    Application,
}

const WORDS: &str = "leader N, follower N, broker N, brokers, controller active, controller standby, controller N, controllers, \
                     zookeeper leader, zookeeper follower, zookeeper N, zookeepers, majority, all, \
                     group coordinator, transaction coordinator, share coordinator, controller old, controller new, command, \
                     quorum leader, region NAME, application, receiver";

impl FaultTarget {
    pub(crate) fn partition(&self) -> Option<&TargetPartition> {
        if let Self::Leader(it) | Self::Follower(it) = self { Some(it) } else { None }
    }

    pub(crate) fn region(&self) -> Option<&str> {
        if let Self::Region(name) = self { Some(name) } else { None }
    }

    pub(crate) fn requires_zookeeper(&self) -> bool {
        matches!(
            self,
            Self::ZooKeeperLeader | Self::ZooKeeperFollower | Self::ZooKeepers | Self::ZooKeeper(_)
        )
    }

    pub(crate) fn is_independent_of_elections(&self) -> bool {
        matches!(
            self,
            Self::Broker(_)
                | Self::Controller(_)
                | Self::ZooKeeper(_)
                | Self::Receiver
                | Self::Brokers
                | Self::Controllers
                | Self::ZooKeepers
                | Self::All
                | Self::Region(_)
                | Self::Application
        )
    }

    pub(crate) fn requires_mode_switch(&self) -> bool {
        matches!(self, Self::OldController | Self::NewController | Self::Command)
    }
}

impl FromStr for FaultTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (word, rest) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        let no_number = || format!("'{text}' requires a number, for example '{word} 0'");
        let number = rest.trim().parse().ok().filter(|number| *number >= 0);
        let partition = || TargetPartition::parse(rest.trim()).ok_or_else(no_number);
        Ok(match (word, rest.trim()) {
            ("leader", _) => Self::Leader(partition()?),
            ("follower", _) => Self::Follower(partition()?),
            ("broker", _) => Self::Broker(number.ok_or_else(no_number)?),
            ("controller", _) if let Some(id) = number => Self::Controller(id),
            ("zookeeper", _) if let Some(id) = number => Self::ZooKeeper(id),
            ("receiver", "") => Self::Receiver,
            ("group", "coordinator") => Self::GroupCoordinator,
            ("transaction", "coordinator") => Self::TransactionCoordinator,
            ("share", "coordinator") => Self::ShareCoordinator,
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
            ("region", name) => Self::Region(name.to_owned()),
            ("application", "") => Self::Application,
            ("command", "") => Self::Command,
            ("controller" | "zookeeper", "") => {
                let choices = WORDS.split(", ").filter(|it| it.starts_with(word));
                return Err(format!(
                    "'{text}' is ambiguous; write one of: {}",
                    Vec::from_iter(choices).join(", ")
                ));
            }
            _ => {
                let known = WORDS
                    .split(", ")
                    .filter(|word| !["controller N", "zookeeper N"].contains(word))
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
            Self::Leader(partition) => write!(f, "the leader of {partition}"),
            Self::Follower(partition) => write!(f, "a follower of {partition}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::Controller(id) => write!(f, "controller {id}"),
            Self::ZooKeeper(id) => write!(f, "ZooKeeper server {id}"),
            Self::Receiver => f.write_str("the receiver of the request"),
            Self::GroupCoordinator => f.write_str("the group coordinator"),
            Self::ShareCoordinator => f.write_str("the share coordinator"),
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
                let targets =
                    texts.iter().map(|text| text.parse().map_err(serde::de::Error::custom));
                let targets: Vec<FaultTarget> = targets.collect::<Result<_, A::Error>>()?;
                match targets.is_empty() {
                    true => Err(serde::de::Error::custom("the list of targets is empty")),
                    false => Ok(TargetList(targets)),
                }
            }
        }
        deserializer.deserialize_any(OneOrMore)
    }
}

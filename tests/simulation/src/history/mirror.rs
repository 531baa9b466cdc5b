//! Defines a scenario's mirror and the operator's commands for it, and their text form.
//!
//! The mirror copies topics within the one cluster, from `t` to `copy.t`, so that every fault hits
//! both its source and its target.
//!
//! ```text
//! mirror t,i copiers 2 tiered
//! client once
//!   resume within 3000
//!   promote within 5000
//!   failover
//! fault at 900 lasts 3000 limit-source throttle 400
//! ```

use std::fmt::{self, Display, Formatter};

use super::text::LineParser;
use super::{ClientOperation, History, Partition};
use crate::kernel::SourceLimit;

#[derive(Clone, Debug, PartialEq)]
pub struct MirrorSpec {
    /// The source topics. The offsets of all groups are copied too.
    pub topics: Vec<String>,
    /// How many copiers run at once, each on a machine of its own.
    pub copiers: usize,
    /// Whether the copiers run with `--tiered`.
    pub is_tiered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MirrorOperation {
    /// Runs `janus mirror promote` once, and interrupts it after the given time.
    Promote { within_ms: u64 },
    /// Runs `janus mirror failover` until every topic is promoted.
    Failover,
    /// Runs `janus mirror resume` once, and interrupts it after the given time.
    Resume { within_ms: u64 },
    /// Waits until a [`Self::Failover`] has ended, if the scenario has one.
    AwaitPromotion,
}

impl MirrorSpec {
    pub const NAME: &str = "standby";
    /// What the names of the copied topics and groups have in front.
    pub const PREFIX: &str = "copy.";

    /// The name of a topic or group in the target.
    pub fn copy_of(name: &str) -> String {
        format!("{}{name}", Self::PREFIX)
    }

    /// The regular expression for `--topics`.
    pub fn pattern(&self) -> String {
        self.topics.join("|")
    }
}

impl Partition {
    /// The partition to which the mirror copies this one.
    pub fn in_target(&self) -> Self {
        Self { topic: MirrorSpec::copy_of(&self.topic), index: self.index }
    }
}

impl History {
    /// The source of `topic`, if that is a copy.
    pub fn source_of<'a>(&self, topic: &'a str) -> Option<&'a str> {
        topic.strip_prefix(MirrorSpec::PREFIX).filter(|it| self.is_mirrored(it))
    }

    pub fn is_mirrored(&self, topic: &str) -> bool {
        self.mirror.iter().flat_map(|it| &it.topics).any(|it| it == topic)
    }

    pub fn has_failover(&self) -> bool {
        self.operations().any(|it| *it == ClientOperation::Mirror(MirrorOperation::Failover))
    }

    /// Each group that commits offsets in a mirrored topic, with that partition.
    pub fn mirrored_offsets(&self) -> Vec<(&str, &Partition)> {
        let all = self.operations().filter_map(|operation| match operation {
            ClientOperation::Commit { group, of } => Some((&**group, of)),
            ClientOperation::Transact(it) => Some((&*it.id, it.input.as_ref()?)),
            _ => None,
        });
        let mut all = Vec::from_iter(all.filter(|(_, of)| self.is_mirrored(&of.topic)));
        all.sort();
        all.dedup();
        all
    }
}

impl Display for MirrorSpec {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "mirror {} copiers {}", self.topics.join(","), self.copiers)?;
        f.write_str(if self.is_tiered { " tiered" } else { "" })
    }
}

impl Display for MirrorOperation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Promote { within_ms } => write!(f, "promote within {within_ms}"),
            Self::Failover => f.write_str("failover"),
            Self::Resume { within_ms } => write!(f, "resume within {within_ms}"),
            Self::AwaitPromotion => f.write_str("await-promotion"),
        }
    }
}

impl Display for SourceLimit {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quota { throttle_ms } => write!(f, "limit-source throttle {throttle_ms}"),
            Self::SlowTier { takes_ms } => write!(f, "limit-source tier {takes_ms}"),
        }
    }
}

impl LineParser<'_> {
    pub(super) fn source_limit(&mut self) -> Result<SourceLimit, String> {
        Ok(match self.consume_keyword("throttle") {
            true => SourceLimit::Quota { throttle_ms: self.read()? },
            false => SourceLimit::SlowTier { takes_ms: self.read_after_keyword("tier")? },
        })
    }

    pub(super) fn mirror(&mut self) -> Result<MirrorSpec, String> {
        let topics = self.word()?.split(',').map(str::to_owned).collect();
        let copiers = self.read_after_keyword("copiers")?;
        Ok(MirrorSpec { topics, copiers, is_tiered: self.consume_keyword("tiered") })
    }

    pub(super) fn mirror_operation(&mut self, name: &str) -> Result<MirrorOperation, String> {
        Ok(match name {
            "promote" => MirrorOperation::Promote { within_ms: self.read_after_keyword("within")? },
            "failover" => MirrorOperation::Failover,
            "resume" => MirrorOperation::Resume { within_ms: self.read_after_keyword("within")? },
            "await-promotion" => MirrorOperation::AwaitPromotion,
            other => return Err(format!("unknown operation {other}")),
        })
    }
}

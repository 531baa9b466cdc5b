//! The status of healing: what it does for each broker with lost replicas, or why it waits.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use util::words::plain_count_with_noun;

use super::losses::LostReplica;
use super::{ENABLE, MAINTENANCE, PAUSE};
use crate::{BrokerId, TopicPartition};

/// The number of brokers that the text of a status describes.
const BROKERS_SHOWN_MAX: usize = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Status {
    #[default]
    Off,
    Idle,
    /// An operator has paused healing until further notice.
    Maintenance,
    /// Healing is paused for a limited time.
    Paused,
    TooManyAbsent(Vec<BrokerId>),
    Healing(BTreeMap<BrokerId, BrokerProgress>),
}

/// The outcomes of one broker's lost replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerProgress {
    /// The number of replicas that a reassignment is replacing.
    pub moving: usize,
    /// The shortest time until one more is due.
    pub delay: Option<Duration>,
    pub blocked: Vec<Obstacle>,
}

/// Why a lost replica cannot be replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("broker {0} has not reported its disk usage yet, for which it needs {ENABLE}=true")]
    NoUsage(BrokerId),
    #[error("{0} has no leader to copy from")]
    NoLeader(TopicPartition),
    #[error("no available broker can take {0}; add or uncordon one")]
    NoBroker(TopicPartition),
    #[error("{0} does not fit on any suitable broker; free disk space, or add a broker")]
    NoSpace(TopicPartition),
}

impl Status {
    /// The prefix of the displayed status. Every status except [`Self::Off`] has it.
    pub const PREFIX: &str = "healing ";

    pub(super) fn of(
        lost: &[LostReplica],
        blocked: &BTreeMap<(TopicPartition, BrokerId), Obstacle>,
    ) -> Self {
        let mut brokers: BTreeMap<BrokerId, BrokerProgress> = BTreeMap::new();
        for it in lost {
            let (progress, id) = (brokers.entry(it.broker).or_default(), &it.partition.id);
            if it.is_being_replaced() {
                progress.moving += 1;
            } else if !it.remaining.is_zero() {
                progress.delay = Some(progress.delay.unwrap_or(Duration::MAX).min(it.remaining));
            } else if it.partition.leader.is_none() {
                progress.blocked.push(Obstacle::NoLeader(id.clone()));
            } else if let Some(obstacle) = blocked.get(&(id.clone(), it.broker)) {
                progress.blocked.push(obstacle.clone());
            } else {
                progress.delay = Some(Duration::ZERO);
            }
        }
        if brokers.is_empty() { Self::Idle } else { Self::Healing(brokers) }
    }

    /// This status without the counters that change from step to step.
    pub fn summary(&self) -> Self {
        let Self::Healing(brokers) = self else { return self.clone() };
        let summary = |it: &BrokerProgress| BrokerProgress {
            moving: it.moving.min(1),
            delay: it.delay.map(|_| Duration::ZERO),
            blocked: it.blocked.iter().take(1).cloned().collect(),
        };
        Self::Healing(brokers.iter().map(|(id, it)| (*id, summary(it))).collect())
    }
}

impl BrokerProgress {
    fn clauses(&self) -> impl Iterator<Item = String> {
        let moving = (self.moving > 0)
            .then(|| format!("is moving {}", plain_count_with_noun(self.moving, "partition")));
        let blocked = self.blocked.split_first().map(|(first, others)| match others.len() {
            0 => format!("waits: {first}"),
            more => {
                format!("waits: {first} (and {})", plain_count_with_noun(more, "more partition"))
            }
        });
        let delay = self.delay.filter(|_| self.moving == 0).map(|it| match it.is_zero() {
            true => "waits: its moves are being planned".to_owned(),
            false => format!("waits: it has {} s left to return", it.as_millis().div_ceil(1000)),
        });
        [moving, blocked, delay].into_iter().flatten()
    }
}

impl Display for Status {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let clauses = match self {
            Self::Off => return Ok(()),
            Self::Idle => vec!["is on".into()],
            Self::Maintenance => vec![format!("is paused: {MAINTENANCE} is set")],
            Self::Paused => vec![format!("is paused until {PAUSE} expires")],
            Self::TooManyAbsent(ids) => {
                vec![format!("waits: {} brokers are absent at once", ids.len())]
            }
            Self::Healing(brokers) => {
                let shown = brokers.iter().take(BROKERS_SHOWN_MAX);
                let of_broker = |id| move |clause| format!("of broker {id} {clause}");
                shown.flat_map(|(id, it)| it.clauses().map(of_broker(id))).collect()
            }
        };
        write!(f, "{}{}", Self::PREFIX, clauses.join(&format!("; {}", Self::PREFIX)))
    }
}

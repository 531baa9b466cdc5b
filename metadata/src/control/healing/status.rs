//! The status of healing (moving replicas off a lost broker): what it does, or why it waits.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use super::{ENABLE, MAINTENANCE};
use crate::{BrokerId, TopicPartition};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Status {
    #[default]
    Off,
    Idle,
    Maintenance,
    SeveralAbsent(Vec<BrokerId>),
    Waiting {
        lost: BrokerId,
        obstacle: Obstacle,
    },
    Moving {
        lost: BrokerId,
        partitions: usize,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it has {} s left to return", .0.as_millis().div_ceil(1000))]
    Delay(Duration),
    #[error("a mode switch is in progress")]
    Switch,
    #[error("a metadata recovery is in progress")]
    Recovery,
    #[error("broker {0} is starting, stopping or out of disk space")]
    Inactive(BrokerId),
    #[error("no broker of rack {0:?} is running")]
    RackDown(String),
    #[error("it is not registered, so its rack is unknown; reassign its partitions")]
    RackUnknown,
    #[error("broker {0} has not reported its disk usage yet, for which it needs {ENABLE}=true")]
    NoUsage(BrokerId),
    #[error("{0} has no leader to copy from")]
    NoLeader(TopicPartition),
    #[error("{0} is being reassigned; wait for that, or cancel it")]
    Reassigning(TopicPartition),
    #[error("no available broker can take {0} and keep its number of racks; add or uncordon one")]
    NoBroker(TopicPartition),
    #[error("{0} does not fit on any suitable broker; free disk space, or add a broker")]
    NoSpace(TopicPartition),
}

impl Status {
    /// The prefix of the displayed status of healing (moving replicas off a lost broker). Every
    /// status except [`Self::Off`] has it.
    pub const PREFIX: &str = "healing ";
}

impl Display for Status {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Off => return Ok(()),
            Self::Idle => "is on".into(),
            Self::Maintenance => format!("is paused: {MAINTENANCE} is set"),
            Self::SeveralAbsent(ids) => format!("waits: {} brokers are absent at once", ids.len()),
            Self::Waiting { lost, obstacle } => format!("of broker {lost} waits: {obstacle}"),
            Self::Moving { lost, partitions: 1 } => {
                format!("of broker {lost} is moving 1 partition")
            }
            Self::Moving { lost, partitions } => {
                format!("of broker {lost} is moving {partitions} partitions")
            }
        };
        write!(f, "{}{text}", Self::PREFIX)
    }
}

//! Formats each event as a phrase to print after a server's name, such as "fenced broker 2".

use std::fmt::{Display, Formatter, Result};

use crate::event::{
    BrokerFailure, CommitCause, ElectionTrigger, EnsembleState, Epoch, Event, PartitionId,
    ResignationCause,
};

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let vote = |pre_vote: &bool| if *pre_vote { "pre-vote" } else { "vote" };
        match self {
            Self::Started => write!(f, "started"),
            Self::ShutdownRequested => write!(f, "began to shut down"),
            Self::Resumed => write!(f, "was resumed"),
            Self::Exited => write!(f, "exited"),
            Self::WasPaused { paused_ms } => write!(f, "ran again after a pause of {paused_ms} ms"),
            Self::VoteReceived { voter, term, granted } => {
                let verb = if *granted { "received" } else { "was denied" };
                write!(f, "{verb} the vote of controller {voter} in term {term}")
            }
            Self::ControllerFollowed { controller, .. } => {
                write!(f, "began to follow controller {controller}")
            }
            Self::PartitionsUnavailable { leaderless: 0, under_min_isr: 0, .. } => {
                write!(f, "had a leader and enough in-sync replicas for every partition")
            }
            Self::PartitionsUnavailable { leaderless, under_min_isr, .. } => write!(
                f,
                "had {} without a leader, and {under_min_isr} with too few in-sync replicas",
                pluralize(*leaderless, "partition")
            ),
            Self::FencingLearned { is_fenced } => {
                write!(f, "learned that it is {}", if *is_fenced { "fenced" } else { "unfenced" })
            }
            Self::Repaired => write!(f, "had its network or disk back"),
            Self::ZookeeperDisconnected { .. } => write!(f, "lost its connection to ZooKeeper"),
            Self::ZookeeperReconnected => {
                write!(f, "reconnected to ZooKeeper, and kept its session")
            }
            Self::EnsembleServer { state, .. } => write!(f, "{state}"),
            Self::ZookeeperConnected => write!(f, "opened a ZooKeeper session"),
            Self::ZookeeperSessionEnded => write!(f, "lost its ZooKeeper session"),
            Self::ElectionStarted { cause } => write!(f, "started an election: {cause}"),
            Self::VoteRequested { voter, term, pre_vote } => {
                write!(f, "asked controller {voter} for a {} in term {term}", vote(pre_vote))
            }
            Self::Voted { candidate, term, pre_vote, granted } => {
                let verb = if *granted { "granted" } else { "denied" };
                write!(f, "{verb} controller {candidate} a {} in term {term}", vote(pre_vote))
            }
            Self::ControllerZnodeCreated { term } => {
                write!(f, "created /controller and raised /controller_epoch to {term}")
            }
            Self::ControllerLost { controller } => {
                write!(f, "stopped following controller {controller}")
            }
            Self::Elected { epoch } => {
                write!(f, "was elected the active controller in epoch {epoch}")
            }
            Self::ServingAgain { epoch } => {
                write!(
                    f,
                    "reached the metadata store again, and remained the active controller in epoch {epoch}"
                )
            }
            Self::Loaded { position, partitions } => {
                let partitions = pluralize(*partitions, "partition");
                write!(f, "loaded {partitions} at metadata offset {}", position.offset)
            }
            Self::Resigned { epoch, cause } => {
                write!(f, "stopped serving in epoch {epoch}: {cause}")
            }
            Self::SwitchStep { generation, step, .. } => {
                write!(f, "reached the step '{step}' of the switch to generation {generation}")
            }
            Self::Heartbeat { broker } => write!(f, "received a heartbeat from broker {broker}"),
            Self::BrokerFailed { broker, cause, .. } => {
                write!(f, "declared broker {broker} failed: {cause}")
            }
            Self::Requested { cause } => write!(f, "received a request for {cause}"),
            Self::Committed { position, causes, records, .. } => {
                let records = pluralize(*records, "record");
                write!(f, "committed {records} at metadata offset {}", position.offset)?;
                causes.iter().enumerate().try_for_each(|(index, cause)| {
                    write!(f, "{} {cause}", if index == 0 { ":" } else { "," })
                })
            }
            Self::BrokerFenced { broker } => write!(f, "fenced broker {broker}"),
            Self::BrokerUnfenced { broker } => write!(f, "unfenced broker {broker}"),
            Self::LeadersMoved { from, to, partitions } => {
                let partitions = pluralize(*partitions, "partition");
                match to {
                    Some(to) => write!(f, "made broker {to} the leader of {partitions}")?,
                    None => write!(f, "found no leader for {partitions}")?,
                }
                from.map_or(Ok(()), |it| write!(f, " that broker {it} had led"))
            }
            Self::ControllerConnected => write!(f, "registered with the active controller"),
            Self::ControllerDisconnected { reason, .. } => {
                write!(f, "disconnected from the controller: {reason}")
            }
            Self::PeerFenced { broker, silent_ms } => {
                write!(
                    f,
                    "learned that broker {broker} is fenced, {silent_ms} ms after its last fetch"
                )
            }
            Self::LogsRecovered { replicas } => {
                write!(f, "recovered {}", pluralize(*replicas, "log"))
            }
            Self::MetadataApplied { position, partitions, .. } => {
                let partitions = pluralize(*partitions, "partition");
                write!(f, "applied metadata offset {}, which changes {partitions}", position.offset)
            }
            Self::RequestForwarded { position, .. } => {
                write!(f, "applied metadata offset {} and responded", position.offset)
            }
            Self::PartitionChanged { partition, before, after, .. } => {
                let (epoch, isr) = (after.leader_epoch, &after.isr);
                match before.leader == after.leader {
                    true => {
                        write!(f, "changed the ISR of {partition} from {:?} to {isr:?}", before.isr)
                    }
                    false => write!(
                        f,
                        "became the leader of {partition} in epoch {epoch}, with ISR {isr:?}"
                    ),
                }
            }
            Self::FirstAppend { partition, .. } => {
                write!(f, "accepted the first batch for {partition} since the change")
            }
            Self::HighWatermarkAdvanced { partition, offset } => {
                write!(f, "advanced the high watermark of {partition} to {offset}")
            }
            Self::ProduceDelayed { partition, waited_us } => {
                write!(
                    f,
                    "acknowledged a batch for {partition} that had waited {} ms for the ISR",
                    waited_us / 1000
                )
            }
            Self::CoordinatorLoaded { partition, took_us } => {
                write!(f, "loaded the coordinator state of {partition} in {} ms", took_us / 1000)
            }
            Self::ShareStateCall { partition, group, is_read, took_us, .. } => {
                let action = if *is_read { "read" } else { "wrote" };
                write!(
                    f,
                    "{action} the state of share group {group:?} in {partition} in {} ms",
                    took_us / 1000
                )
            }
            Self::Truncated { partition, from, to, reason } => {
                write!(f, "truncated {partition} from offset {from} to {to}: {reason}")
            }
            Self::Unknown => write!(f, "recorded an event of a later release"),
        }
    }
}

impl Display for CommitCause {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Fence { broker } => write!(f, "the fencing of broker {broker}"),
            Self::Unfence { broker } => write!(f, "the unfencing of broker {broker}"),
            Self::Register { broker } => write!(f, "the registration of broker {broker}"),
            Self::ControlledShutdown { broker } => {
                write!(f, "the controlled shutdown of broker {broker}")
            }
            Self::AlterPartition { broker } => write!(f, "an ISR change by broker {broker}"),
            Self::ReplicaState { broker } => write!(f, "a replica state change on broker {broker}"),
            Self::Election => write!(f, "a requested leader election or reassignment"),
            Self::Recovery => write!(f, "an election by log end offsets"),
            Self::Reconcile => write!(f, "the election of missing leaders"),
            Self::Other => write!(f, "a metadata change"),
        }
    }
}

impl Display for BrokerFailure {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::ProcessExited => write!(f, "its process has exited"),
            Self::Restarted => write!(f, "it was restarted"),
            Self::SessionExpired { silent_ms } => {
                write!(f, "its session expired after {silent_ms} ms without a heartbeat")
            }
            Self::ZnodeDeleted => write!(f, "its session expired or was closed in ZooKeeper"),
            Self::Unknown => write!(f, "the cause is unknown"),
        }
    }
}

impl Display for ElectionTrigger {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Self::ProcessExited => "the process of the active controller has exited",
            Self::ZnodeDeleted => {
                "the previous controller's session had ended, and ZooKeeper had no /controller"
            }
            Self::Takeover => "it is to replace the owner of /controller",
            Self::Timeout => "it had heard nothing from a leader for the election timeout",
            Self::Unknown => "the cause is unknown",
        })
    }
}

impl Display for ResignationCause {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Self::StoreUnavailable => "the metadata store did not respond",
            Self::Deposed => "it lost the leadership",
            Self::ModeSwitch => "the cluster switched its mode",
            Self::StoreRejected => "the metadata store does not match the cluster",
            Self::Shutdown => "it is shutting down",
            Self::Unknown => "the cause is unknown",
        })
    }
}

impl Display for EnsembleState {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Leader { epoch } => {
                write!(f, "became the leader of the ensemble in epoch {epoch}")
            }
            Self::Follower => write!(f, "began to follow the leader of the ensemble"),
            Self::Electing => write!(f, "had no leader, stopped serving and began an election"),
            Self::Down => write!(f, "refused connections"),
            Self::Unresponsive => write!(f, "did not respond"),
            Self::Unknown => write!(f, "reported a state of a later release"),
        }
    }
}

/// Shows the term alone, which is the number that votes and `/controller_epoch` have.
impl Display for Epoch {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{}", self.term)
    }
}

impl Display for PartitionId {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

fn pluralize(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

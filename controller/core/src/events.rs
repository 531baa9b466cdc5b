//! Reports metadata commits to the server log and to the flight recorder, and serves its events.

use imbl::ordmap::DiffItem;
use metadata::{Broker, ClusterImage, Command};
use recorder::{CommitCause, Cursor, Event, EventCategory, record};
use tracing::info;

/// The maximum number of causes (the commands that led to a commit) that are listed in the commit's
/// diagnostic event.
const CAUSES_MAX: usize = 16;

/// Adds `command` to the causes listed in a commit's diagnostic event, unless the same cause is
/// already there.
pub(crate) fn add_cause(causes: &mut Vec<CommitCause>, command: &Command) {
    let cause = cause_of(command);
    if causes.len() < CAUSES_MAX && !causes.contains(&cause) {
        causes.push(cause);
    }
}

pub(crate) fn cause_of(command: &Command) -> CommitCause {
    match command {
        Command::FenceBroker { id, .. } | Command::UnregisterBroker { id } => {
            CommitCause::Fence { broker: *id }
        }
        Command::UnfenceBroker { id, .. } => CommitCause::Unfence { broker: *id },
        Command::RegisterBroker(it) => CommitCause::Register { broker: it.id },
        Command::BeginControlledShutdown { id, .. } => {
            CommitCause::ControlledShutdown { broker: *id }
        }
        Command::AlterPartition(it) => CommitCause::AlterPartition { broker: it.broker },
        Command::SetReplicaState(it) => CommitCause::ReplicaState { broker: it.broker },
        Command::ElectLeader { .. }
        | Command::ElectReplica { .. }
        | Command::CompareLogs { .. }
        | Command::BalanceLeaders { .. }
        | Command::ReassignPartition { .. }
        | Command::PlanReassignment { .. } => CommitCause::Election,
        Command::Recover(_) => CommitCause::Recovery,
        Command::Reconcile => CommitCause::Reconcile,
        _ => CommitCause::Other,
    }
}

pub(crate) fn read(controller_id: i32, request: &grpc::ReadEventsRequest) -> grpc::ReadEventsReply {
    let mut reply = grpc::ReadEventsReply { controller_id, ..Default::default() };
    let cursor = Cursor { process: request.process, after: request.after };
    let (field, json) = match request.history_age_max_us {
        Some(age_max_us) => {
            let history = recorder::history(age_max_us, request.has_store_events);
            (&mut reply.history, serde_json::to_vec(&history))
        }
        None => (
            &mut reply.page,
            serde_json::to_vec(&recorder::read(cursor, &[EventCategory::Cluster])),
        ),
    };
    *field = json.expect("plain data is valid JSON").into();
    reply
}

pub(crate) fn log_broker_changes(before: &ClusterImage, after: &ClusterImage) {
    for change in before.brokers.diff(&after.brokers) {
        match change {
            DiffItem::Add(id, broker) => {
                info!("Registered broker {id} with epoch {}", broker.epoch)
            }
            DiffItem::Remove(id, _) => info!("Unregistered broker {id}"),
            DiffItem::Update { old: (id, old), new: (_, new) } => {
                match (old.fenced, new.fenced) {
                    (false, true) => record(Event::BrokerFenced { broker: *id }),
                    (true, false) => record(Event::BrokerUnfenced { broker: *id }),
                    _ => {}
                }
                let Broker { epoch, .. } = **new;
                if old.epoch != epoch {
                    info!(
                        "Registered broker {id} with epoch {epoch} (previous epoch {})",
                        old.epoch
                    );
                } else if old.fenced != new.fenced {
                    let state = if new.fenced { "Fenced" } else { "Unfenced" };
                    info!("{state} broker {id} of epoch {epoch}");
                } else if new.in_controlled_shutdown && !old.in_controlled_shutdown {
                    info!("Broker {id} of epoch {epoch} is shutting down");
                }
            }
        }
    }
}

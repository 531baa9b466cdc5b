//! Registration of brokers and controllers; fencing and controlled shutdown of brokers.

use std::sync::Arc;

use super::election::{ElectionRules, edit_partition_and_elect};
use super::placement::CORDONED_LOG_DIRS;
use super::state::CommandContext;
use super::{CommandResult, RegisterBroker};
use crate::recovery::last_broker_epoch;
use crate::{
    Broker, BrokerId, Config, ConfigResource, ControlError, Controller, ControllerId, Partition,
    Record, codec,
};

/// The maximum encoded size of a broker registration. It is generous, because a broker has only a
/// few listeners and log directories.
const REGISTRATION_BYTES_MAX: usize = 64 * 1024;

/// The broker epoch that Apache Kafka in ZooKeeper mode writes to its clean shutdown file.
const KAFKA_EPOCH: i64 = -1;

/// Registers a broker as fenced. The caller reads the result from the [`Record::Broker`] among the
/// records.
pub(super) fn register(state: CommandContext<'_>, request: &RegisterBroker) -> CommandResult {
    let before = state.image.brokers.get(&request.id);
    validate_registration_fields(request)?;
    reject_duplicate_listeners(state, request)?;
    let registration = Broker {
        id: request.id,
        epoch: last_broker_epoch(state.image) + 1,
        incarnation: request.incarnation,
        listeners: request.listeners.clone(),
        rack: request.rack.clone(),
        log_dirs: request.log_dirs.clone(),
        fenced: true,
        in_controlled_shutdown: false,
    };
    if codec::encoded_len(&Record::Broker(registration.clone())) > REGISTRATION_BYTES_MAX {
        return Err(ControlError::InvalidRequest(format!(
            "the registration of broker {} is larger than {REGISTRATION_BYTES_MAX} bytes; give it \
             fewer listeners or log directories",
            request.id
        )));
    }
    match before {
        // The same broker process is registering again, because it missed the response or its
        // listeners changed. Update the registration, but keep its epoch and state.
        Some(before) if before.incarnation == request.incarnation => {
            let Broker { epoch, fenced, in_controlled_shutdown, .. } = **before;
            let updated = Broker { epoch, fenced, in_controlled_shutdown, ..registration };
            Ok(vec![Record::Broker(updated)])
        }
        Some(before) if !before.fenced => {
            Err(ControlError::DuplicateBrokerRegistration(request.id))
        }
        _ => {
            // Determine whether the broker shut down cleanly. A missing log directory makes the
            // shutdown count as unclean, because the replicas in that directory are lost.
            let clean = before.map_or(request.previous_epoch == Some(KAFKA_EPOCH), |it| {
                request.previous_epoch == Some(it.epoch)
                    && it.log_dirs.iter().all(|directory| request.log_dirs.contains(directory))
            });
            let mut records = match clean {
                true => remove_from_isrs_and_elect(
                    state,
                    request.id,
                    ElectionRules::new(state).with_leaving_broker(request.id),
                ),
                false => remove_from_isrs_and_elect(
                    state,
                    request.id,
                    ElectionRules::new(state).with_unclean_shutdown(request.id),
                ),
            };
            records.push(Record::Broker(registration));
            Ok(records)
        }
    }
}

/// Rejects a registration that duplicates the advertised listeners of an unfenced broker, as a
/// copied configuration does. Brokers may share some listeners, such as `localhost:9092`.
fn reject_duplicate_listeners(
    state: CommandContext<'_>,
    request: &RegisterBroker,
) -> Result<(), ControlError> {
    let mut running = state.image.brokers.values().filter(|it| it.id != request.id && !it.fenced);
    match running.find(|it| it.listeners == request.listeners) {
        Some(other) => Err(ControlError::InvalidRequest(format!(
            "broker {} advertises the addresses of broker {}, which is running; correct \
             advertised.listeners",
            request.id, other.id
        ))),
        None => Ok(()),
    }
}

fn validate_registration_fields(request: &RegisterBroker) -> Result<(), ControlError> {
    if request.id < 0 {
        let reason = format!("broker id {} is negative", request.id);
        return Err(ControlError::InvalidRequest(reason));
    }
    if request.listeners.is_empty() {
        let reason = format!("broker {} has no listener", request.id);
        return Err(ControlError::InvalidRequest(reason));
    }
    for (index, listener) in request.listeners.iter().enumerate() {
        if request.listeners[..index].iter().any(|it| it.name == listener.name) {
            let reason = format!("broker {} has two listeners {}", request.id, listener.name);
            return Err(ControlError::InvalidRequest(reason));
        }
    }
    for (index, directory) in request.log_dirs.iter().enumerate() {
        if request.log_dirs[..index].contains(directory) {
            let reason = format!("broker {} has two directories {directory}", request.id);
            return Err(ControlError::InvalidRequest(reason));
        }
    }
    Ok(())
}

/// Adds or updates a controller's registration.
pub(super) fn register_controller(
    state: CommandContext<'_>,
    controller: &Controller,
) -> Vec<Record> {
    match state.image.controllers.get(&controller.id) {
        Some(before) if **before == *controller => Vec::new(),
        _ => vec![Record::Controller(controller.clone())],
    }
}

pub(super) fn remove_controller(state: CommandContext<'_>, id: ControllerId) -> Vec<Record> {
    let known = state.image.controllers.contains_key(&id);
    known.then_some(Record::ControllerRemoved(id)).into_iter().collect()
}

/// Unregisters a broker. Its replicas stay assigned to it, because the broker may return. For the
/// same reason, a partition's last eligible leader replica stays eligible.
pub(super) fn unregister(state: CommandContext<'_>, id: BrokerId) -> CommandResult {
    if !state.image.brokers.contains_key(&id) {
        return Err(ControlError::BrokerIdNotRegistered(id));
    }
    let mut records =
        remove_from_isrs_and_elect(state, id, ElectionRules::new(state).with_unclean_shutdown(id));
    records.push(Record::LastBrokerEpoch(last_broker_epoch(state.image)));
    records.push(Record::BrokerRemoved(id));
    // Remove `cordoned.log.dirs`, so that a later broker with this id starts uncordoned.
    let resource = ConfigResource::Broker(id);
    let mut values = state.image.config_values(&resource);
    if values.remove(CORDONED_LOG_DIRS).is_some() {
        records.push(Record::Config(Config { resource, values }));
    }
    Ok(records)
}

/// Fences a broker: removes it from every ISR and elects new leaders for its partitions.
pub(super) fn fence(state: CommandContext<'_>, id: BrokerId, epoch: i64) -> CommandResult {
    let broker = broker_with_matching_epoch(state, id, epoch)?;
    if broker.fenced {
        return Ok(Vec::new());
    }
    let mut records =
        remove_from_isrs_and_elect(state, id, ElectionRules::new(state).with_leaving_broker(id));
    records.push(Record::Broker(Broker { fenced: true, ..Broker::clone(broker) }));
    Ok(records)
}

/// Unfences a broker, and elects leaders for its leaderless partitions.
pub(super) fn unfence(state: CommandContext<'_>, id: BrokerId, epoch: i64) -> CommandResult {
    let broker = broker_with_matching_epoch(state, id, epoch)?;
    if !broker.fenced && !broker.in_controlled_shutdown {
        return Ok(Vec::new());
    }
    let unfenced = Broker { fenced: false, in_controlled_shutdown: false, ..Broker::clone(broker) };
    let mut records = vec![Record::Broker(unfenced)];
    let rules = ElectionRules::new(state).with_joining_broker(id);
    let waiting = state.image.partitions_on(id).filter(|it| it.leader.is_none());
    records.extend(
        waiting.filter_map(|it| edit_partition_and_elect(it, rules, |_| {})).map(Record::from),
    );
    Ok(records)
}

/// Begins a broker's controlled shutdown. Moves its leaderships to other ISR members, and removes
/// it from every ISR that has another active member. The broker keeps leading partitions that have
/// no other candidate. A repeated request moves any of those that have gained a candidate.
pub(super) fn begin_controlled_shutdown(
    state: CommandContext<'_>,
    id: BrokerId,
    epoch: i64,
) -> CommandResult {
    let broker = broker_with_matching_epoch(state, id, epoch)?;
    if broker.fenced {
        return Ok(Vec::new());
    }
    let mut records = Vec::new();
    if !broker.in_controlled_shutdown {
        let leaving = Broker { in_controlled_shutdown: true, ..Broker::clone(broker) };
        records.push(Record::Broker(leaving));
    }
    let others = |it: &&Arc<Partition>| {
        it.isr.contains(&id)
            && it.isr.iter().any(|other| *other != id && state.image.is_active(*other))
    };
    let rules = ElectionRules::new(state).with_leaving_broker(id);
    records.extend(remove_from_isrs_of(state.image.partitions_on(id).filter(others), id, rules));
    Ok(records)
}

/// Removes a broker from the ISR of its partitions, and elects new leaders. The cost is
/// proportional to the number of partitions on that broker.
fn remove_from_isrs_and_elect(
    state: CommandContext<'_>,
    id: BrokerId,
    rules: ElectionRules<'_>,
) -> Vec<Record> {
    let partitions = state.image.partitions_on(id);
    remove_from_isrs_of(
        partitions.filter(|it| it.isr.contains(&id) || it.elr.contains(&id)),
        id,
        rules,
    )
}

/// The changes of leaders come first, because a long list is committed and published in parts.
fn remove_from_isrs_of<'a>(
    partitions: impl Iterator<Item = &'a Arc<Partition>>,
    id: BrokerId,
    rules: ElectionRules<'_>,
) -> Vec<Record> {
    let (mut elections, mut others) = (Vec::new(), Vec::new());
    for before in partitions {
        let leave = |after: &mut Partition| after.isr.retain(|member| *member != id);
        match edit_partition_and_elect(before, rules, leave) {
            Some(after) if after.leader != before.leader => elections.push(after.into()),
            after => others.extend(after.map(Record::from)),
        }
    }
    elections.append(&mut others);
    elections
}

fn broker_with_matching_epoch(
    state: CommandContext<'_>,
    id: BrokerId,
    epoch: i64,
) -> Result<&Arc<Broker>, ControlError> {
    let broker = state.image.brokers.get(&id).ok_or(ControlError::BrokerIdNotRegistered(id))?;
    state.check_broker_epoch(id, epoch)?;
    Ok(broker)
}

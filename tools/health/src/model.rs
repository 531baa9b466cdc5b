//! Computes the cluster status from the responses that a health probe collected: each server's
//! state, the partition counts and the overall health.

use std::collections::BTreeMap;

use grpc::DescribeQuorumReply;

use crate::features::Features;
use crate::observation::{
    LocalServer, Observation, ZooKeeperServerMode, ensemble_addresses, reachability_of,
};
use crate::quorum::QuorumAssessment;
use crate::server_id::{Role, ServerId};
use crate::status::{BrokerState, BrokerStatus, Status, ZooKeeperServerStatus, ZooKeeperStatus};
use crate::view::{BrokerView, PartitionView};
use crate::{Reachability, rules};

/// The maximum length of each list of partition names. The partition counts are not capped.
const NAMES_MAX: usize = 100;

/// Computes the cluster status from a probe's observation, without IO.
pub(crate) fn compute_status(seen: &Observation) -> Status {
    let controllers = QuorumAssessment::of(seen);
    let (local, reply, view) =
        (seen.local.as_ref(), controllers.reply.as_ref(), seen.view.as_ref());
    let mut brokers = broker_statuses(seen);
    if reply.is_some_and(|it| it.store_conflict.as_ref().is_some_and(|it| it.needs_migration)) {
        // The registrations are those of the previous release's processes.
        let features = reply.and_then(Features::of).unwrap_or_default();
        for broker in &mut brokers {
            let runs = broker.pid.is_some() || features.has_build_of(ServerId::broker(broker.id));
            broker.state = if runs { BrokerState::Starting } else { BrokerState::Down };
        }
    }
    let serving = brokers.iter().filter(|it| it.state == BrokerState::Running);
    let bootstrap: Vec<String> = match local {
        Some(_) => seen.local_servers(Role::Broker).map(|(_, it)| it.endpoint.clone()).collect(),
        None => serving.map(|it| format!("{}:{}", it.host, it.port)).collect(),
    };
    let partitions = || view.into_iter().flat_map(|it| &it.partitions);
    let names = |wanted: &dyn Fn(&PartitionView) -> bool| -> Vec<String> {
        partitions().filter(|it| wanted(it)).take(NAMES_MAX).map(ToString::to_string).collect()
    };
    let relayed_problem = seen.relayed.view().and_then(|it| it.store_problem.clone());
    let has_controller = controllers.active.is_some()
        || (controllers.quorum.is_none() && rules::broker_is_controller(seen));
    let mut status = Status {
        store_problem: reply
            .and_then(store_problem)
            .or(local.and_then(|it| it.store_problem.clone()))
            .or(relayed_problem.filter(|_| reply.is_none() || controllers.active.is_none())),
        cluster_id: seen.cluster_id().unwrap_or_default().to_owned(),
        mode: reply.map(|it| it.mode.clone()).or(local.map(|it| it.mode.clone())),
        generation: reply.map(|it| it.generation),
        features: reply.and_then(Features::of),
        bootstrap: bootstrap.join(","),
        controller: controllers.active,
        quorum: controllers.quorum,
        healing: controllers.healing.clone(),
        brokers,
        controllers: controllers.all.clone(),
        zookeeper: ensemble_status(seen, has_controller),
        unused_zookeeper: unused_ensemble(seen),
        topics: view.map(|it| it.topics),
        partitions: view.map(|it| it.partitions.len()),
        under_replicated: view.map(|_| partitions().filter(|it| it.is_under_replicated()).count()),
        offline: view.map(|_| partitions().filter(|it| it.leader.is_none()).count()),
        offline_partitions: names(&|it| it.leader.is_none()),
        under_replicated_partitions: names(&PartitionView::is_under_replicated),
        under_min_isr_partitions: names(&|it| rules::is_under_min_isr(seen, it)),
        is_local: local.is_some(),
        ..Status::default()
    };
    rules::apply_health_rules(&mut status, seen, &controllers);
    status
}

/// The error message if a server rejects the metadata store (ZooKeeper or the raft log), for
/// example as belonging to another cluster. It includes the ZooKeeper connect string, so that a
/// mistyped address is visible.
fn store_problem(reply: &DescribeQuorumReply) -> Option<String> {
    let problem = reply.store_rejection_message()?;
    Some(match reply.zookeeper_connect.as_str() {
        "" => problem,
        connect => format!("{problem} (controller {} uses ZooKeeper {connect})", reply.answered_by),
    })
}

fn broker_statuses(seen: &Observation) -> Vec<BrokerStatus> {
    let listed = seen.listing.as_ref().map(|it| &it.brokers);
    let registered = seen.view.as_ref().map(|it| &it.brokers).or(listed);
    let mut brokers: BTreeMap<i32, BrokerStatus> = BTreeMap::new();
    // Apache Kafka before 4.0 does not list a dead broker, so find it in the replica assignments.
    for partition in seen.view.iter().flat_map(|it| &it.partitions) {
        for id in &partition.replicas {
            let broker = brokers.entry(*id).or_default();
            broker.replicas += 1;
            broker.leaders += usize::from(partition.leader == Some(*id));
        }
    }
    let ids = registered.into_iter().flat_map(|it| it.keys().copied());
    for id in ids.chain(seen.local_servers(Role::Broker).map(|(id, _)| id)) {
        brokers.entry(id).or_default();
    }
    // Treat unreachable remote brokers as down only if at least one advertised address responds.
    // Through a tunnel, for example, only the bootstrap address works.
    let mut advertised = listed.into_iter().flat_map(|it| it.values());
    let are_reachable = seen.local.is_some()
        || advertised
            .any(|it| reachability_of(&seen.brokers, &it.address()) == Reachability::Responding);
    for (id, broker) in &mut brokers {
        let registration = registered.and_then(|it| it.get(id));
        let local = seen.local_server(ServerId::broker(*id));
        // Prefer the address from the brokers' broker list, which is for the listener that this
        // tool uses. The controller's broker registration contains all listeners, so it may give a
        // different one.
        let advertised = listed.and_then(|it| it.get(id)).or(registration);
        let address = local.map(|it| it.endpoint.clone()).or(advertised.map(BrokerView::address));
        let address = address.unwrap_or_default();
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        broker.id = *id;
        (broker.host, broker.port) = (host.to_owned(), port.parse().unwrap_or_default());
        broker.contact = match local {
            Some(LocalServer { pid: None, .. }) => Reachability::Refused,
            _ if are_reachable => reachability_of(&seen.brokers, &address),
            _ => Reachability::Unknown,
        };
        broker.state = broker_state(local, registration, broker.contact);
        broker.rack = registration.and_then(|it| it.rack.clone());
        broker.epoch = registration.and_then(|it| it.epoch);
        broker.pid = local.and_then(|it| it.pid);
        broker.metrics = local.and_then(|it| it.metrics.clone());
        if let Some(Ok(storage)) = seen.storage.get(&address)
            && storage.broker_id.is_none_or(|id| id == broker.id)
        {
            if broker.state == BrokerState::Running && storage.is_stopping == Some(true) {
                broker.state = BrokerState::Stopping;
            }
            broker.size_bytes = Some(storage.disks.size());
            (broker.free_bytes, broker.disk_bytes) = storage.disks.space.unzip();
            broker.failed_directory = storage.disks.failed.first().cloned();
            (broker.strays, broker.retired_bytes) = (storage.strays, storage.retired_bytes);
            broker.halted_replicas.clone_from(&storage.halted);
            broker.offline_replicas.clone_from(&storage.offline);
            broker.full_directories.clone_from(&storage.full_directories);
            broker.corrupt_replicas.clone_from(&storage.corrupt);
            broker.conditions.clone_from(&storage.conditions);
        }
    }
    brokers.into_values().collect()
}

fn broker_state(
    local: Option<&LocalServer>,
    registration: Option<&BrokerView>,
    contact: Reachability,
) -> BrokerState {
    match (local.map(|it| it.pid.is_some()), registration) {
        (Some(false), _) | (None, None) => BrokerState::Down,
        (Some(true), None) => BrokerState::Starting,
        (_, Some(BrokerView { fenced: true, .. })) => BrokerState::Fenced,
        (_, Some(BrokerView { stopping: true, .. })) => BrokerState::Stopping,
        (None, _) if contact == Reachability::Refused => BrokerState::Down,
        _ => BrokerState::Running,
    }
}

fn ensemble_status(seen: &Observation, has_controller: bool) -> Option<ZooKeeperStatus> {
    let connect = seen.zookeeper_connect()?;
    let resolved = seen.resolved_ensembles.get(&connect).cloned();
    let addresses = resolved.unwrap_or_else(|| ensemble_addresses(&connect));
    let local =
        |address: &str| seen.local_servers(Role::ZooKeeper).find(|it| it.1.endpoint == address);
    // If a controller is active but no ZooKeeper server responds, assume that this machine cannot
    // reach the ensemble. The ensemble must be working, because the active controller depends on
    // it.
    let are_reachable = !has_controller
        || addresses.iter().any(|it| {
            local(it).is_some() || reachability_of(&seen.zookeeper, it) == Reachability::Responding
        });
    let servers = (1..).zip(&addresses).map(|(position, address)| {
        let server = zookeeper_server(seen, position, address, local(address));
        match are_reachable {
            true => server,
            false => ZooKeeperServerStatus { role: "unknown".into(), ..server },
        }
    });
    Some(ZooKeeperStatus { servers: servers.collect(), connect })
}

fn unused_ensemble(seen: &Observation) -> Vec<ZooKeeperServerStatus> {
    let is_unused = seen.local.as_ref().is_some_and(|it| !it.needs_own_ensemble);
    let running =
        seen.local_servers(Role::ZooKeeper).filter(|(_, it)| is_unused && it.pid.is_some());
    running.map(|(id, it)| zookeeper_server(seen, id, &it.endpoint, Some((id, it)))).collect()
}

fn zookeeper_server(
    seen: &Observation,
    position: i32,
    address: &str,
    local: Option<(i32, &LocalServer)>,
) -> ZooKeeperServerStatus {
    let pid = local.and_then(|(_, it)| it.pid);
    let has_no_process = local.is_some() && pid.is_none();
    let role = match seen.zookeeper.get(address) {
        _ if has_no_process => "down",
        Some(Ok(ZooKeeperServerMode::Leader)) => "leader",
        Some(Ok(ZooKeeperServerMode::Follower)) => "follower",
        // Report a local ZooKeeper server as down if it does not return its role for the `srvr`
        // command. Local servers have that command enabled, so this one must still be starting.
        Some(Ok(ZooKeeperServerMode::Undisclosed)) if local.is_some() => "down",
        Some(Ok(ZooKeeperServerMode::NotServing) | Err(_)) => "down",
        Some(Ok(ZooKeeperServerMode::Undisclosed)) | None => "unknown",
    };
    ZooKeeperServerStatus {
        id: local.map_or(position, |(id, _)| id),
        is_local: local.is_some(),
        role: role.into(),
        contact: if has_no_process {
            Reachability::Refused
        } else {
            reachability_of(&seen.zookeeper, address)
        },
        endpoint: address.to_owned(),
        pid,
    }
}

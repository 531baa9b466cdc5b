//! Checks that a full, failed or missing log directory affects only its own replicas, and that the
//! log directories hold only known kinds of files.

use std::path::Path;

use config::directory::format_uuid;
use metadata::{ClusterImage, ReplicaState};

use super::{CheckerEvidence, files_in, now};
use crate::cluster::{Cluster, id_of};
use crate::history::{ClientOperation, FileKind, History};
use crate::kernel::{NodeId, SECOND, Time};
use crate::system_calls::try_with_kernel;

/// How long a broker may take to reconnect to a controller after a fault other than a log directory
/// fault.
const RECONNECT_MAX: Time = 4 * SECOND;
/// How long a broker may take to free space in a full log directory by deleting a partially
/// re-replicated log.
const DROP_MAX: Time = 2 * SECOND;

/// Checks that log directory faults affect only their own replicas. `last_fault` is when any other
/// kind of fault was last active.
pub fn check_directories(
    history: &History,
    cluster: &Cluster,
    last_fault: Time,
    evidence: &mut CheckerEvidence,
) {
    // Skip scenarios without overlapping faults or a second log directory.
    if !history.overlap || !history.has_two_directories() {
        return;
    }
    let image = cluster.metadata.image();
    let has_moves = history.operations().any(|it| matches!(it, ClientOperation::Relocate { .. }));
    for node in cluster.layout.broker_nodes() {
        let (broker, directories) = (id_of(node), cluster.directories(node));
        for (one, other) in [(&directories[0], &directories[1]), (&directories[1], &directories[0])]
        {
            let problem = match cluster.missing_directory.as_ref() == Some(other) {
                true => find_leader_in_missing_dir(&image, broker, one, other)
                    .or_else(|| find_incomplete_copy_on_full_disk(&image, broker, one, last_fault)),
                false if has_moves || cluster.missing_directory.as_ref() == Some(one) => None,
                false => {
                    find_unserved_replica_on_healthy_disk(&image, node, one, other, last_fault)
                }
            };
            if let Some(what) = problem {
                evidence.report_violation("directory", "", what);
            }
        }
    }
}

/// Checks that every file of every broker is of a kind whose damage is tested.
pub fn check_file_kinds(cluster: &Cluster, evidence: &mut CheckerEvidence) {
    let directories = cluster.layout.broker_nodes().flat_map(|it| cluster.directories(it));
    let entries = directories.flat_map(|it| files_in(&it)).flat_map(|it| files_in(&it).chain([it]));
    if let Some(file) = entries.filter(|it| it.is_file() && FileKind::of(it).is_none()).min() {
        let what = format!("{} is not listed in history/file_kinds.rs", file.display());
        evidence.report_violation("file-kind", "", what);
    }
}

/// Returns an error message if `broker` leads a partition that is stored in the log directory
/// `missing`, although it registered without that directory.
fn find_leader_in_missing_dir(
    image: &ClusterImage,
    broker: i32,
    left: &Path,
    missing: &Path,
) -> Option<String> {
    let registered = &image.brokers.get(&broker)?.log_dirs;
    let properties = std::fs::read_to_string(left.join("meta.properties")).ok()?;
    if !matches!(&registered[..], [id] if properties.contains(&format_uuid(id))) {
        return None;
    }
    let led = image.partitions_on(broker).filter(|it| it.leader == Some(broker));
    let is_offline = |name: &String| missing.join(name).is_dir() && !left.join(name).is_dir();
    let offline = led.map(|it| it.id.to_string()).find(is_offline)?;
    Some(format!("broker {broker} leads {offline}, whose log is in a directory that it lacks"))
}

fn find_incomplete_copy_on_full_disk(
    image: &ClusterImage,
    broker: i32,
    left: &Path,
    last_fault: Time,
) -> Option<String> {
    let full_since = try_with_kernel(|it| it.log_dir_faults(left).full_since)??;
    if now() < full_since.max(last_fault + RECONNECT_MAX / 2) + DROP_MAX {
        return None;
    }
    let replaceable = image
        .partitions_on(broker)
        .filter(|it| it.leader.is_some() && !it.isr.contains(&broker) && !it.elr.contains(&broker));
    let is_copy =
        |name: &String| files_in(&left.join(name)).any(|it| it.ends_with("janus-repair-copy"));
    let copy = replaceable.map(|it| it.id.to_string()).find(is_copy)?;
    Some(format!("broker {broker} keeps an incomplete copy of {copy} on a full disk"))
}

fn find_unserved_replica_on_healthy_disk(
    image: &ClusterImage,
    node: NodeId,
    healthy: &Path,
    full: &Path,
    last_fault: Time,
) -> Option<String> {
    let full_since = try_with_kernel(|it| it.log_dir_faults(full).full_since)??;
    let broker = id_of(node);

    if now() < full_since.max(last_fault) + RECONNECT_MAX
        || try_with_kernel(|it| it.log_dir_faults(healthy).was_limited)?
    {
        return None;
    }
    let mut here =
        image.partitions_on(broker).filter(|it| healthy.join(it.id.to_string()).is_dir());
    let is_active = image.is_active(broker);
    let affected =
        here.find(|it| !is_active || it.replica_state(broker) == ReplicaState::ReadOnly)?;
    Some(format!(
        "broker {broker} does not serve {}, although only its other directory is full",
        affected.id
    ))
}

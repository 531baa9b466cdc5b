//! Lists all logs of this broker. Controllers use the list to rebuild lost cluster metadata.

use std::io;

use metadata::ClusterImage;
use metadata::log_report::{LogState, ReplicaLog, Retention};
use partition_log::LogConfig;

use super::topic_config::TopicConfigs;
use super::{ReplicaError, ReplicaManager};
use crate::logs::Inventory;

/// Lists the logs of this broker. `image` must have been applied. May read the disk.
pub fn inventory(replicas: &ReplicaManager, image: &ClusterImage) -> io::Result<Inventory> {
    let mut logs = replicas.logs().inventory_unopened_logs_and_strays()?;
    for partition in image.partitions_on(replicas.options().me) {
        let Some(topic) = image.topics.get(&partition.id.topic) else { continue };
        let state = match replicas.find(topic.id, partition.id.partition) {
            Ok(replica) => replica.log_state(),
            Err(ReplicaError::NotLeader) => None,
            Err(_) => Some(LogState::Offline),
        };
        if let Some(state) = state {
            let log = ReplicaLog { topic: topic.name.clone(), state };
            logs.insert((topic.id, partition.id.partition), log);
        }
    }
    Ok(logs)
}

/// Detects topics whose retention became shorter when lost cluster metadata was recovered, and adds
/// the longer retention to their entries in `logs`. `superseded` is the metadata from before the
/// recovery. Only partitions that still await their first leader election after the recovery are
/// checked.
pub fn add_pre_recovery_retention(
    replicas: &ReplicaManager,
    image: &ClusterImage,
    superseded: &ClusterImage,
    logs: &mut Inventory,
) {
    let (settings, me) = (&replicas.options().settings, replicas.options().me);
    let (mut now, mut before) =
        (TopicConfigs::new(settings, image, me), TopicConfigs::new(settings, superseded, me));
    for (id, partition) in
        image.awaiting_log_ends().filter(|(_, it)| it.last_known_leader.is_none())
    {
        if let Some(ReplicaLog { topic, state: LogState::Open(log) }) =
            logs.get_mut(&(id, partition.id.partition))
            && let Some(name) = superseded.topic_names.get(&id)
        {
            let current = retention(&now.of(topic).log);
            log.retention =
                Some(current.union(retention(&before.of(name).log))).filter(|it| *it != current);
        }
    }
}

fn retention(config: &LogConfig) -> Retention {
    let limit =
        |value: i64| u64::try_from(value).ok().filter(|_| config.delete).unwrap_or(u64::MAX);
    Retention {
        ms: limit(config.retention_ms),
        bytes: limit(config.retention_bytes),
        compact: config.compact,
    }
}

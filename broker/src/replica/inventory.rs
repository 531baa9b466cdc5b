//! Lists all logs of this broker for a metadata recovery.

use std::collections::BTreeMap;
use std::io;

use metadata::log_report::{LogEnd, LogState, ReplicaLog, Retention};
use metadata::{ClusterImage, Uuid};
use partition_log::{LogConfig, PartitionDirectory};

use super::ReplicaError;
use super::replicas::Replicas;
use super::topic_config::TopicConfigs;

type Logs = BTreeMap<(Uuid, i32), ReplicaLog>;

impl Replicas {
    /// Lists the logs of this broker. `image` must have been applied. May read the disk.
    pub fn inventory(&self, image: &ClusterImage) -> io::Result<Logs> {
        let mut logs = Logs::new();
        if !self.has_recovered() {
            self.add_unopened(&mut logs)?;
        }
        self.add_strays(&mut logs);
        for partition in image.partitions_on(self.options.me) {
            let Some(topic) = image.topics.get(&partition.id.topic) else { continue };
            let state = match self.find(topic.id, partition.id.partition) {
                Ok(replica) => replica.log_state(),
                Err(ReplicaError::NotLeader) => None,
                Err(_) => Some(LogState::Offline),
            };
            if let Some(state) = state {
                logs.insert(
                    (topic.id, partition.id.partition),
                    ReplicaLog { topic: topic.name.clone(), state },
                );
            }
        }
        Ok(logs)
    }

    /// For partitions that await an election after a metadata recovery: if the metadata from before
    /// it (`superseded`) retained more data than `image`, adds the longer retention to `logs`.
    pub fn compare_retention(
        &self,
        image: &ClusterImage,
        superseded: &ClusterImage,
        logs: &mut Logs,
    ) {
        let (settings, me) = (&self.options.settings, self.options.me);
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
                log.retention = Some(current.union(retention(&before.of(name).log)))
                    .filter(|it| *it != current);
            }
        }
    }

    fn add_unopened(&self, logs: &mut Logs) -> io::Result<()> {
        for directory in self.directories() {
            for entry in std::fs::read_dir(&directory.path)? {
                let entry = entry?;
                let name = entry.file_name().to_str().and_then(PartitionDirectory::parse);
                if let Some(PartitionDirectory::Partition { topic, partition }) = name
                    && let Ok(Some(id)) = partition_log::topic_id_of(&entry.path())
                {
                    logs.insert(
                        (id, partition),
                        ReplicaLog { topic: topic.into(), state: LogState::Unopened },
                    );
                }
            }
        }
        Ok(())
    }

    /// Adds the strays (logs kept but not served) that would be used again if their partition were
    /// assigned to this broker. Of several for one partition, it reports the most complete.
    fn add_strays(&self, logs: &mut Logs) {
        for stray in self.strays().into_iter().filter(|it| it.reason.returns()) {
            let Some(id) = stray.topic_id else { continue };
            let epoch =
                (stray.start_offset < stray.end_offset).then(|| stray.last_epoch.unwrap_or(-1));
            let end = LogEnd { epoch, offset: stray.end_offset };
            let log = ReplicaLog { topic: stray.topic.into(), state: LogState::Stray(end) };
            if let LogState::Stray(best) =
                &mut logs.entry((id, stray.partition)).or_insert(log).state
            {
                *best = end.max(*best);
            }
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

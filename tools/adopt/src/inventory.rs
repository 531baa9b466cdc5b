//! Compares a broker's partition directories with the KRaft metadata. A mismatch reveals a metadata
//! log that has lost records, or a configuration file that omits a log directory.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use config::kraft_directory;
use metadata::{BrokerId, ClusterImage, TopicPartition};
use partition_log::{PartitionDirectoryKind, topic_id_of};
use util::words::plain_count_with_noun;

/// Describes the logs that `image` does not know, and the replicas of `broker` that have no log.
pub(crate) fn find_log_mismatches(
    image: &ClusterImage,
    broker: BrokerId,
    log_dirs: &[PathBuf],
) -> Vec<String> {
    let assigned = image.partitions.values().filter(|it| it.replicas.contains(&broker));
    let mut missing = BTreeSet::from_iter(assigned.map(|it| it.id.clone()));
    let mut unknown = BTreeSet::new();
    let metadata_logs =
        Vec::from_iter(log_dirs.iter().map(|it| kraft_directory::metadata_log_path(it)));
    // Skip unreadable directories, which `Findings::check_directory` reports.
    for entry in log_dirs.iter().flat_map(fs::read_dir).flatten().flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        let Some(PartitionDirectoryKind::Partition { topic, partition }) =
            PartitionDirectoryKind::parse(&name.to_string_lossy())
        else {
            continue;
        };
        if metadata_logs.contains(&path) || !path.is_dir() {
            continue;
        }
        let stored_id = topic_id_of(&path).ok().flatten();
        let is_known = image
            .topics
            .get(&*topic)
            .is_some_and(|it| partition < it.partitions && stored_id.is_none_or(|id| id == it.id));
        if !is_known {
            unknown.insert(path);
        }
        missing.remove(&TopicPartition::new(topic, partition));
    }
    let unknown = unknown.first().map(|first| {
        format!(
            "log.dirs has logs that the metadata does not know ({}, such as {}); if their topics \
             were deleted, move them away; otherwise the metadata log has lost records, see \
             docs/operations/migrate-from-kafka.md#a-corrupt-metadata-log",
            plain_count_with_noun(unknown.len(), "partition"),
            first.display()
        )
    });
    let missing = missing.first().map(|first| {
        format!(
            "log.dirs lacks replicas of this broker ({}, such as {first}); add the directory that \
             has them, or run Kafka until they are in sync",
            plain_count_with_noun(missing.len(), "partition")
        )
    });
    unknown.into_iter().chain(missing).collect()
}

//! Checks that a topic with `flush.messages=1` acknowledges no record that a power failure could
//! still lose.
//!
//! The checker inspects the unsynced data on the simulated disks, so it needs no precisely timed
//! power failure.

use std::path::Path;

use bytes::Bytes;
use metadata::BrokerId;

use super::last_copy::decode_intact_records;
use crate::cluster::id_of;
use crate::history::Partition;
use crate::system_calls::try_with_kernel;

/// Finds one of `brokers` that has appended record `number` to its log but not synced it. Ignores
/// logs in the unavailable log directory `missing`.
pub fn find_unsynced(
    brokers: &[BrokerId],
    partition: &Partition,
    number: u64,
    missing: Option<&Path>,
) -> Option<BrokerId> {
    let directory = format!("{}-{}", partition.topic, partition.index);
    let tails: Vec<_> = try_with_kernel(|kernel| kernel.disk.unsynced_tails().collect())?;
    tails.into_iter().find_map(|(node, path, tail)| {
        let is_segment = path.extension().is_some_and(|it| it == "log")
            && path.parent().is_some_and(|it| it.ends_with(&directory))
            && missing.is_none_or(|missing| !path.ancestors().any(|it| it.ends_with(missing)));
        let has_record =
            || decode_intact_records(&Bytes::from(tail)).any(|(_, found)| found == number);
        (is_segment && brokers.contains(&id_of(node)) && has_record()).then(|| id_of(node))
    })
}

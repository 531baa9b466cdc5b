//! Leaves the part of a batch behind that a broker was appending when it was killed.

use std::fs::{self, File};
use std::io::Write;

use super::file_damage::draw;
use crate::cluster::{Cluster, id_of};
use crate::judge::segments_in;
use crate::kernel::NodeId;

/// Appends the beginning of a batch to each log of a killed broker. Its threads write in parallel.
pub(super) fn tear_logs(cluster: &Cluster, node: NodeId) {
    for partition in cluster.metadata.image().partitions_on(id_of(node)) {
        for directory in cluster.directories(node) {
            let Some(path) = segments_in(&directory.join(partition.id.to_string())).pop() else {
                continue;
            };
            let segment = fs::read(&path).unwrap_or_default();
            let Some(Ok((bytes, header))) = records::batches(&segment).last() else { continue };
            let mut next = segment[bytes].to_vec();
            records::set_base_offset(&mut next, header.next_offset());
            next.truncate(1 + draw(next.len() - 1).unwrap_or(0));
            let file = File::options().append(true).open(path);
            file.and_then(|mut it| it.write_all(&next)).expect("a file in memory");
        }
    }
}

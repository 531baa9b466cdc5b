//! Metrics of the disks that hold the log directories.

use rustix::fs::{StatVfs, statvfs};
use telemetry::{Kind, Page};

use crate::replica::Replicas;

/// Writes the disk metrics of each log directory, skipping those for which `statvfs` fails.
pub(super) fn write(page: &mut Page, replicas: &Replicas) {
    let disks: Vec<(String, StatVfs)> = replicas
        .directories()
        .iter()
        .filter_map(|it| Some((it.path.display().to_string(), statvfs(&it.path).ok()?)))
        .collect();
    page.gauge(
        "kafka_log_logmanager_offlinelogdirectorycount",
        "Number of log directories that are not in use because their disk has failed",
        replicas.disks().offline().len(),
    );
    let mut gauge = |name: &str, help: &str, blocks: fn(&StatVfs) -> u64| {
        let mut family = page.family(name, Kind::Gauge, help);
        for (directory, disk) in &disks {
            let bytes = blocks(disk).saturating_mul(disk.f_frsize);
            family.sample(&[("directory", directory)], bytes);
        }
    };
    gauge("janus_disk_free_bytes", "Space left for the logs in a directory", |it| it.f_bavail);
    gauge("janus_disk_size_bytes", "Size of the disk behind a log directory", |it| it.f_blocks);
}

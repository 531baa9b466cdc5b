//! Metrics of the disks that hold the log directories.

use std::collections::BTreeMap;

use partition_log::DiskSpace;
use telemetry::{Kind, MetricsPage};
use util::procinfo;

use crate::metrics::Metrics;
use crate::replica::ReplicaManager;

/// Writes the metrics of each log directory. Sizes that cannot be read are omitted.
pub(super) fn write(page: &mut MetricsPage, replicas: &ReplicaManager) {
    let (directories, health) = (replicas.logs().directories(), replicas.logs().health());
    let disks: BTreeMap<usize, (String, Option<DiskSpace>)> = directories
        .healthy()
        .map(|(at, it)| (at, (it.path.display().to_string(), health.disk_space(at).ok())))
        .collect();
    page.write_gauge(
        "kafka_log_logmanager_offlinelogdirectorycount",
        "Number of log directories that are not in use because their disk has failed",
        directories.offline().len(),
    );
    let mut gauge = |name: &str, help: &str, value: &dyn Fn(usize) -> Option<u64>| {
        let mut family = page.start_family(name, Kind::Gauge, help);
        for (&at, (directory, _)) in &disks {
            if let Some(value) = value(at) {
                family.write_sample(&[("directory", directory)], value);
            }
        }
    };
    gauge("janus_disk_free_bytes", "Space left for the logs in a directory", &|at| {
        disks[&at].1.map(|it| it.free_bytes)
    });
    gauge("janus_disk_size_bytes", "Size of the disk behind a log directory", &|at| {
        disks[&at].1.map(|it| it.total_bytes)
    });
    gauge("janus_log_directory_full", "Whether a log directory is out of space", &|at| {
        Some(u64::from(!health.has_space(at)))
    });
}

/// Writes the counters of the background corruption scan (scrubber) and of log repairs.
pub(super) fn write_corruption(page: &mut MetricsPage, metrics: &Metrics) {
    for (name, help, counter) in [
        (
            "janus_corrupt_ranges_found_total",
            "Corrupt ranges of logs that the scrubber or a reader has found",
            &metrics.corrupt_ranges_found,
        ),
        (
            "janus_corrupt_ranges_repaired_total",
            "Corrupt ranges that were replaced with another replica's copy",
            &metrics.corrupt_ranges_repaired,
        ),
        ("janus_scrubber_bytes_total", "Bytes that the scrubber has read", &metrics.scrubbed_bytes),
        (
            "janus_scrubber_passes_total",
            "Times that the scrubber has gone through all logs",
            &metrics.scrub_passes,
        ),
        (
            "janus_scrubber_errors_total",
            "Segments that the scrubber could not read",
            &metrics.scrub_errors,
        ),
    ] {
        page.write_counter(name, help, counter.get());
    }
}

/// Writes this process's disk read and write totals, as gauges like Kafka. They have no samples if
/// the kernel lacks I/O accounting.
pub(super) fn write_disk_io_bytes(page: &mut MetricsPage) {
    let (read, written) = procinfo::own_disk_bytes().unzip();
    for (kind, help, bytes) in [
        ("read", "Bytes that this process has read from disks", read),
        ("write", "Bytes that this process has written to disks", written),
    ] {
        let name = format!("kafka_server_kafkaserver_linux_disk_{kind}_bytes");
        let mut family = page.start_family(&name, Kind::Gauge, help);
        if let Some(bytes) = bytes {
            family.write_sample(&[], bytes);
        }
    }
}

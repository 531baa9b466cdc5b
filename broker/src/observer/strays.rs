//! Metrics of strays (logs that this broker keeps but does not serve), and of followers that
//! stopped replicating because their leader lacks committed records.

use metadata::ClusterImage;
use telemetry::MetricsPage;

use crate::replica::ReplicaManager;

pub(super) fn write(page: &mut MetricsPage, replicas: &ReplicaManager, image: &ClusterImage) {
    let (strays, retired) = replicas.logs().strays().strays_and_retired(image);
    let [bytes, retired_bytes] = [&strays, &retired]
        .map(|all| all.iter().map(|it| it.size_bytes).fold(0, u64::saturating_add));
    page.write_gauge("janus_stray_logs", "Logs and log suffixes kept as strays", strays.len());
    page.write_gauge("janus_stray_bytes", "Size of the records in strays", bytes);
    page.write_gauge(
        "janus_retired_bytes",
        "Size of the displaced records that are kept until enough replicas have them",
        retired_bytes,
    );
    page.write_gauge(
        "janus_halted_replicas",
        "Followers that stopped replicating because the leader lacks committed records",
        replicas.halted().len(),
    );
}

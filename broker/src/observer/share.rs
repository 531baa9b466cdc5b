//! The metrics of share groups: deliveries on this leader, and positions on this share coordinator.

use std::time::Duration;

use metadata::ClusterImage;
use telemetry::{Kind, MetricsPage};

use crate::share::ShareDelivery;

/// How long a scrape waits for the share coordinator's shards.
const SHARDS_TIMEOUT: Duration = Duration::from_secs(2);
/// The label of each acknowledgement type, in the order of their numbers.
const ACKNOWLEDGE_TYPES: [&str; 5] = ["gap", "accept", "release", "reject", "renew"];

/// Blocks the calling thread.
pub(super) fn write(page: &mut MetricsPage, share: &ShareDelivery, image: &ClusterImage) {
    let counters = share.counters();
    let help = "Records that this leader has delivered to share groups";
    let mut family = page.start_family("janus_share_deliveries_total", Kind::Counter, help);
    family.write_sample(&[("attempt", "first")], counters.delivered.get());
    family.write_sample(&[("attempt", "repeated")], counters.redelivered.get());
    let help = "Records that share consumers have acknowledged";
    let mut family = page.start_family("janus_share_acknowledgements_total", Kind::Counter, help);
    for (name, counter) in ACKNOWLEDGE_TYPES.into_iter().zip(&counters.acknowledged) {
        family.write_sample(&[("type", name)], counter.get());
    }
    page.write_counter(
        "janus_share_expired_locks_total",
        "Records whose lock expired before a share consumer acknowledged them",
        counters.expired_locks.get(),
    );
    page.write_counter(
        "janus_share_dead_letters_total",
        "Dead letters that this leader has produced",
        counters.dead_letters.get(),
    );
    let help = "Records that share groups have passed without an accept or a dead letter";
    let mut family = page.start_family("janus_share_dropped_records_total", Kind::Counter, help);
    family.write_sample(&[("reason", "rejected")], counters.dropped_rejected.get());
    family.write_sample(&[("reason", "delivery_limit")], counters.dropped_at_delivery_limit.get());
    family.write_sample(&[("reason", "deleted")], counters.dropped_deleted.get());
    page.write_gauge("janus_share_sessions", "Open share sessions", share.sessions.count());
    page.write_gauge(
        "janus_share_partitions",
        "Pairs of a share group and a partition whose state this leader holds",
        share.partition_count(),
    );

    let positions = tokio::time::timeout(SHARDS_TIMEOUT, share.coordinator().positions());
    let Ok(positions) = tokio::runtime::Handle::current().block_on(positions) else { return };
    let help = "Start offset of a share group plus the finished records above it; the lag is the rest up to the high watermark";
    let mut family = page.start_family("janus_share_group_position", Kind::Gauge, help);
    for (key, position) in positions {
        let Some(topic) = image.topic_names.get(&key.topic_id) else { continue };
        let partition = key.partition.to_string();
        let labels = [("group", &*key.group_id), ("topic", &**topic), ("partition", &partition)];
        family.write_sample(&labels, position);
    }
}

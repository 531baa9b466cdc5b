//! The metrics of tiered storage.

use metadata::{BrokerId, ClusterImage};
use telemetry::MetricsPage;
use tier_store::TierStore;

/// Without a `store`, every value is 0.
pub(super) fn write(
    page: &mut MetricsPage,
    store: Option<&TierStore>,
    image: &ClusterImage,
    me: BrokerId,
) {
    let none = Default::default();
    let counters = store.map_or(&none, |it| &it.counters);
    for (name, help, counter) in [
        (
            "janus_tier_uploaded_bytes_total",
            "Bytes written to the bucket",
            &counters.uploaded_bytes,
        ),
        (
            "janus_tier_downloaded_bytes_total",
            "Bytes read from the bucket, for consumers and to check uploads",
            &counters.downloaded_bytes,
        ),
        ("janus_tier_requests_total", "Requests to the bucket", &counters.requests),
        (
            "janus_tier_failed_requests_total",
            "Requests to the bucket that have failed",
            &counters.failed_requests,
        ),
    ] {
        page.write_counter(name, help, counter.get());
    }
    let cached_bytes = store.map_or(0, TierStore::cached_bytes);
    page.write_gauge(
        "janus_tier_cached_bytes",
        "Memory of what was downloaded from the bucket",
        cached_bytes,
    );
    let attached = image.tiers.values().filter(|it| it.is_attached());
    let led =
        attached.filter(|it| image.partition_of_tier(it).is_some_and(|it| it.leader == Some(me)));
    let sizes = Vec::from_iter(led.map(|it| it.manifest.map_or(0, |it| it.size_bytes)));
    page.write_gauge(
        "janus_tier_partitions",
        "Tiered partitions that this broker leads",
        sizes.len(),
    );
    let help = "Size in the bucket of the partitions that this broker leads";
    page.write_gauge("janus_tier_size_bytes", help, sizes.into_iter().fold(0, u64::saturating_add));
}

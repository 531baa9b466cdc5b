//! Partition metrics, read at each scrape: replication, offsets and log sizes.

use std::sync::Arc;

use config::setting;
use metadata::ClusterImage;
use telemetry::{Kind, MetricsPage};

use crate::broker::Broker;
use crate::clock::now_ms;
use crate::limits::MEASURED_PARTITIONS;
use crate::replica::ReplicaMetrics;

/// As in Kafka, a transaction counts as late once it has been open for `transaction.max.timeout.ms`
/// plus this margin.
const LATE_TRANSACTION_MARGIN_MS: i64 = 5 * 60 * 1000;

/// One replica on this broker, with its metadata and its local measurements.
struct Replica<'a> {
    partition: &'a Arc<metadata::Partition>,
    /// The replica's metrics, or `None` if its log could not be opened.
    measured: Option<ReplicaMetrics>,
    leads: bool,
}

impl Replica<'_> {
    fn is_under_replicated(&self) -> bool {
        self.leads && self.partition.isr.len() < self.partition.replicas.len()
    }

    fn leads_and_isr_vs_min_isr_is(&self, how: std::cmp::Ordering) -> bool {
        let min_isr = self.measured.map_or(1, |it| it.min_isr);
        self.leads && self.partition.isr.len().cmp(&min_isr) == how
    }

    fn is_under_min_isr(&self) -> bool {
        self.leads_and_isr_vs_min_isr_is(std::cmp::Ordering::Less)
    }

    fn is_at_min_isr(&self) -> bool {
        self.leads_and_isr_vs_min_isr_is(std::cmp::Ordering::Equal)
    }

    fn is_reassigning(&self) -> bool {
        self.leads && self.partition.is_reassigning()
    }
}

pub(super) fn write(page: &mut MetricsPage, broker: &Broker, image: &ClusterImage) {
    let me = broker.options.id;
    let replicas: Vec<Replica<'_>> = image
        .partitions_on(me)
        .filter_map(|partition| {
            let topic = image.topics.get(&partition.id.topic)?;
            let hosted = broker.replicas.find(topic.id, partition.id.partition).ok();
            let measured = hosted.and_then(|it| it.metrics_snapshot());
            Some(Replica { partition, measured, leads: partition.leader == Some(me) })
        })
        .collect();
    write_counts(page, &replicas);
    write_transactions(
        page,
        &replicas,
        broker.settings.get(setting!("transaction.max.timeout.ms").widen_to_i64()),
    );
    let shown = &replicas[..replicas.len().min(MEASURED_PARTITIONS)];
    page.write_gauge(
        "janus_metrics_partitions_left_out",
        "Replicas omitted from the per-partition metrics because of the series limit",
        replicas.len() - shown.len(),
    );
    write_per_partition(page, shown);
}

fn write_counts(page: &mut MetricsPage, replicas: &[Replica<'_>]) {
    let mut gauge = |name: &str, help: &str, which: fn(&Replica<'_>) -> bool| {
        let count = replicas.iter().filter(|it| which(it)).count();
        page.write_gauge(&format!("kafka_server_replicamanager_{name}"), help, count);
    };
    gauge("partitioncount", "Replicas on this broker", |it| it.measured.is_some());
    gauge("leadercount", "Partitions that this broker leads", |it| it.leads);
    gauge("underreplicatedpartitions", "Under-replicated leader partitions", |it| {
        it.is_under_replicated()
    });
    gauge("underminisrpartitioncount", "Leader partitions below min.insync.replicas", |it| {
        it.is_under_min_isr()
    });
    gauge("atminisrpartitioncount", "Leader partitions at min.insync.replicas", |it| {
        it.is_at_min_isr()
    });
    gauge("offlinereplicacount", "Replicas that this broker could not open", |it| {
        it.measured.is_none()
    });
    gauge("reassigningpartitions", "Leader partitions being reassigned", |it| it.is_reassigning());
    let corrupt = replicas.iter().filter_map(|it| Some(it.measured?.corrupt_ranges));
    page.write_gauge(
        "janus_corrupt_ranges",
        "Corrupt ranges of logs that are known and not yet repaired",
        corrupt.sum::<usize>(),
    );
    let lag = replicas.iter().filter_map(|it| it.measured?.follower_lag).max().unwrap_or(0);
    page.start_family(
        "kafka_server_replicafetchermanager_maxlag",
        Kind::Gauge,
        "Maximum lag in records of the follower replicas on this broker",
    )
    .write_sample(&[("clientid", "Replica")], lag);
}

fn write_transactions(page: &mut MetricsPage, replicas: &[Replica<'_>], timeout_max_ms: i64) {
    let now_ms = now_ms();
    let ages_ms = replicas.iter().filter(|it| it.leads).filter_map(|it| {
        Some(now_ms.saturating_sub(it.measured?.oldest_transaction_start_ms?).max(0))
    });
    page.write_gauge(
        "janus_oldest_open_transaction_age_seconds",
        "Age of the oldest open transaction in the leader partitions, or 0",
        ages_ms.clone().max().unwrap_or(0) as f64 / 1000.0,
    );
    page.write_gauge(
        "kafka_server_replicamanager_partitionswithlatetransactionscount",
        "Leader partitions with a transaction open for 5 minutes beyond transaction.max.timeout.ms",
        ages_ms.filter(|age_ms| *age_ms > timeout_max_ms + LATE_TRANSACTION_MARGIN_MS).count(),
    );
}

fn write_per_partition(page: &mut MetricsPage, replicas: &[Replica<'_>]) {
    let mut each = |name: &str, help: &str, value: &dyn Fn(&Replica<'_>) -> Option<i64>| {
        let mut family = page.start_family(name, Kind::Gauge, help);
        for replica in replicas {
            if let Some(value) = value(replica) {
                let id = &replica.partition.id;
                let index = id.partition.to_string();
                family.write_sample(&[("topic", &id.topic), ("partition", &index)], value);
            }
        }
    };
    let led = |it: &Replica<'_>, value: i64| it.leads.then_some(value);
    each("kafka_cluster_partition_replicascount", "Number of assigned replicas", &|it| {
        led(it, it.partition.replicas.len() as i64)
    });
    each("kafka_cluster_partition_insyncreplicascount", "Number of in-sync replicas", &|it| {
        led(it, it.partition.isr.len() as i64)
    });
    each("kafka_cluster_partition_underreplicated", "Whether a replica is out of sync", &|it| {
        led(it, i64::from(it.is_under_replicated()))
    });
    each("kafka_cluster_partition_underminisr", "Whether the ISR is below its minimum", &|it| {
        led(it, i64::from(it.is_under_min_isr()))
    });
    each("kafka_cluster_partition_atminisr", "Whether the ISR is at its minimum", &|it| {
        led(it, i64::from(it.is_at_min_isr()))
    });
    each(
        "kafka_cluster_partition_laststableoffsetlag",
        "High watermark minus last stable offset",
        &|it| {
            let offsets = it.measured?.offsets;
            led(it, offsets.high_watermark - offsets.last_stable_offset)
        },
    );
    each("janus_partition_leader", "ID of the leader, reported by itself", &|it| {
        led(it, it.partition.leader?.into())
    });
    each("janus_partition_leader_is_preferred", "Whether the preferred replica leads", &|it| {
        led(it, i64::from(it.partition.leader == it.partition.replicas.first().copied()))
    });
    each("kafka_log_log_size", "Bytes of a replica's log", &|it| {
        Some(it.measured?.size_bytes as i64)
    });
    each("kafka_log_log_numlogsegments", "Segments of a replica's log", &|it| {
        Some(it.measured?.segments as i64)
    });
    each("kafka_log_log_logstartoffset", "First offset of a replica's log", &|it| {
        Some(it.measured?.offsets.log_start_offset)
    });
    each("kafka_log_log_logendoffset", "Next offset of a replica's log", &|it| {
        Some(it.measured?.offsets.log_end_offset)
    });
    // These metrics use the same names as kafka_exporter, so that its dashboards work without
    // running the exporter.
    each("kafka_topic_partition_oldest_offset", "Log start offset of the leader", &|it| {
        it.leads.then_some(it.measured?.offsets.log_start_offset)
    });
    each("kafka_topic_partition_current_offset", "High watermark of the leader", &|it| {
        it.leads.then_some(it.measured?.offsets.high_watermark)
    });
}

//! Incoming and outgoing traffic by topic (`kafka_server_brokertopicmetrics_*`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use telemetry::{Counter, Kind, MetricsPage};
use util::locks;

/// The traffic of one topic on this broker. All local replicas of the topic share it.
#[derive(Debug, Default)]
pub struct Traffic {
    pub messages_in: Counter,
    pub bytes_in: Counter,
    /// Bytes sent to consumers.
    pub bytes_out: Counter,
    /// Bytes fetched from leaders.
    pub replication_bytes_in: Counter,
    /// Bytes sent to followers.
    pub replication_bytes_out: Counter,
    /// Produce requests, counted once per partition.
    pub produce_requests: Counter,
    /// Partition reads for Fetch requests. A long poll may read a partition several times.
    pub fetch_requests: Counter,
    /// The number of partition-level failures, excluding errors that only mean that the request
    /// had the wrong broker, topic, leader epoch or offset.
    pub failed_produce_requests: Counter,
    pub failed_fetch_requests: Counter,
}

/// A traffic metric: its name, its help text, and the accessor of its counter.
type MetricFamily = (&'static str, &'static str, fn(&Traffic) -> &Counter);

/// Metrics that are reported both per topic and in total.
const FAMILIES: [MetricFamily; 7] = [
    ("messagesin", "Records that producers sent", |it| &it.messages_in),
    ("bytesin", "Bytes of record batches that producers sent", |it| &it.bytes_in),
    ("bytesout", "Bytes of record batches sent to consumers", |it| &it.bytes_out),
    ("totalproducerequests", "Partitions in Produce requests", |it| &it.produce_requests),
    ("totalfetchrequests", "Reads of partitions for Fetch requests", |it| &it.fetch_requests),
    ("failedproducerequests", "Partitions in Produce requests that failed", |it| {
        &it.failed_produce_requests
    }),
    ("failedfetchrequests", "Reads of partitions that failed", |it| &it.failed_fetch_requests),
];

/// Metrics that are reported only in total, as in Kafka.
const REPLICATION: [MetricFamily; 2] = [
    ("replicationbytesin", "Bytes fetched from leaders", |it| &it.replication_bytes_in),
    ("replicationbytesout", "Bytes sent to followers", |it| &it.replication_bytes_out),
];

#[derive(Debug, Default)]
pub struct TrafficByTopic {
    hosted: Mutex<BTreeMap<Arc<str>, Arc<Traffic>>>,
    /// The combined traffic of all topics without a local replica. Removed topics are folded in
    /// here, so that the totals never decrease.
    other: Traffic,
}

impl TrafficByTopic {
    /// Returns the counters of a topic, for a replica that is being opened.
    pub fn of(&self, topic: &Arc<str>) -> Arc<Traffic> {
        let mut hosted = locks::lock(&self.hosted);
        hosted.entry(topic.clone()).or_default().clone()
    }

    /// The counters for requests to partitions that this broker does not host.
    pub fn unhosted(&self) -> &Traffic {
        &self.other
    }

    /// Returns the hosted topics, after merging the counters of topics without a remaining replica
    /// into `other`.
    fn prune_and_list_hosted(&self) -> BTreeMap<Arc<str>, Arc<Traffic>> {
        let mut hosted = locks::lock(&self.hosted);
        hosted.retain(|_, traffic| {
            let used = Arc::strong_count(traffic) > 1;
            if !used {
                for (_, _, counter) in FAMILIES.iter().chain(&REPLICATION) {
                    counter(&self.other).add(counter(traffic).get());
                }
            }
            used
        });
        hosted.clone()
    }

    pub fn write(&self, page: &mut MetricsPage) {
        let hosted = self.prune_and_list_hosted();
        let total = |counter: fn(&Traffic) -> &Counter| {
            let sum: u64 = hosted.values().map(|traffic| counter(traffic).get()).sum();
            sum + counter(&self.other).get()
        };
        for (name, help, counter) in FAMILIES {
            let name = format!("kafka_server_brokertopicmetrics_{name}_total");
            let mut family = page.start_family(&name, Kind::Counter, help);
            family.write_sample(&[], total(counter));
            for (topic, traffic) in &hosted {
                family.write_sample(&[("topic", topic)], counter(traffic).get());
            }
        }
        for (name, help, counter) in REPLICATION {
            let name = format!("kafka_server_brokertopicmetrics_{name}_total");
            page.write_counter(&name, help, total(counter));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(topics: &TrafficByTopic, labels: &str) -> Option<u64> {
        let mut page = MetricsPage::default();
        topics.write(&mut page);
        let text = page.finish();
        let begin = format!("kafka_server_brokertopicmetrics_bytesin_total{labels} ");
        text.lines().find_map(|line| line.strip_prefix(&begin)?.parse().ok())
    }

    #[test]
    fn totals_include_deleted_topics() {
        let topics = TrafficByTopic::default();
        let orders = topics.of(&"orders".into());
        orders.bytes_in.add(10);
        topics.of(&"orders".into()).bytes_in.add(5);
        topics.of(&"prices".into()).bytes_in.add(1);
        let labels = r#"{topic="orders"}"#;
        assert_eq!([sample(&topics, labels), sample(&topics, "")], [Some(15), Some(16)]);
        drop(orders);
        assert_eq!([sample(&topics, labels), sample(&topics, "")], [None, Some(16)]);
    }
}

//! The controller's metrics and health checks. Metrics use Kafka's names where Kafka has one.
//!
//! As in Kafka, a standby reports 0 for values that only the active controller knows, so aggregate
//! them by sum or maximum.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use tokio::sync::watch;

use metadata::features::{Build, TABLE};
use metadata::{ClusterImage, ControllerId, Leadership, Mode, Partition};
use telemetry::{
    Counter, HealthCheckFuture, Histogram, Kind, MetricsPage, MonitoredServer, ProcessMetrics,
};

use crate::condition_source::ControllerConditions;
use crate::identity::StoreConsistencyGuard;
use crate::peers::Peers;
use crate::quorum::CoordinationBackend;
use crate::switch::SwitchProgress;
use crate::watch::{BrokerStreams, MetadataPublisher};

/// The counters and histograms that are updated as events occur.
#[derive(Debug, Default)]
pub struct Metrics {
    /// The number of times that this controller was elected.
    pub elections: Counter,
    /// The time taken to turn a batch of commands into metadata records. Of the next two fields,
    /// `committing` is the time to commit those records, and `processing` is the total time.
    pub deciding: Histogram,
    pub committing: Histogram,
    pub processing: Histogram,
    pub records: Counter,
    leader_elections: Counter,
    unclean_elections: Counter,
    fences: Counter,
}

impl Metrics {
    /// Counts the leader elections and fenced brokers between two images.
    pub(crate) fn record_elections_and_fences(&self, before: &ClusterImage, after: &ClusterImage) {
        let mut moves = BTreeMap::new();
        for change in before.partitions.diff(&after.partitions) {
            if let DiffItem::Update { old: (_, old), new: (_, new) } = change
                && new.leader != old.leader
            {
                *moves.entry((old.leader, new.leader)).or_insert(0) += 1;
                if new.leader.is_none() {
                    continue;
                }
                self.leader_elections.increment();
                // Count an unclean leader election if the partition's `recovering` flag is set.
                // Only an unclean election leaves that flag set.
                self.unclean_elections.add(u64::from(new.recovering));
            }
        }
        for ((from, to), partitions) in moves {
            recorder::record(recorder::Event::LeadersMoved { from, to, partitions });
        }
        for change in before.brokers.diff(&after.brokers) {
            if let DiffItem::Update { old: (_, old), new: (_, new) } = change {
                self.fences.add(u64::from(new.fenced && !old.fenced));
            }
        }
    }
}

/// The data sources of the metrics page and the health checks.
pub(crate) struct MetricsSource {
    pub(crate) id: ControllerId,
    pub(crate) build: Build,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) quorum: Arc<dyn CoordinationBackend>,
    pub(crate) publication: Arc<MetadataPublisher>,
    pub(crate) connections: BrokerStreams,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) store_guard: Arc<StoreConsistencyGuard>,
    pub(crate) process: ProcessMetrics,
    pub(crate) switch: Arc<SwitchProgress>,
    pub(crate) peers: Peers,
    pub(crate) conditions: Arc<ControllerConditions>,
}

impl MonitoredServer for MetricsSource {
    /// Reports readiness. The controller is not ready if its metadata store conflicts with metadata
    /// that servers have seen, if no controller is elected, or if it is elected but still loading
    /// the metadata.
    fn check_ready(&self) -> Result<(), String> {
        if let Some(conflict) = self.store_guard.conflict() {
            return Err(conflict);
        }
        match self.leadership.borrow().leader {
            None => Err("no active controller is known".into()),
            Some(leader) if leader == self.id && self.publication.current().is_none() => {
                Err("this controller is elected and still loading metadata".into())
            }
            Some(_) => Ok(()),
        }
    }

    fn is_cluster_secured(&self) -> bool {
        let newest = self.publication.newest_cached_image();
        newest.is_some_and(|it| metadata::access_rules::of_cluster(&it.image).is_secured())
    }

    fn can_stop(&self, allow_downtime: bool) -> HealthCheckFuture {
        Box::pin(crate::can_stop::check(self.peers.clone(), allow_downtime))
    }

    fn write_metrics(&self, page: &mut MetricsPage) {
        self.write_cluster(page);
        self.write_features(page);
        self.write_activity(page);
        self.write_quorum(page);
        telemetry::write_condition_metrics(page, &self.conditions.check());
        self.process.write_runtime(page);
        self.process.write(page);
    }
}

impl MetricsSource {
    /// Writes the cluster metrics, which only the active controller has.
    fn write_cluster(&self, page: &mut MetricsPage) {
        let current = self.publication.current();
        let mut gauge = |name: &str, help: &str, value: fn(&ClusterImage) -> usize| {
            let value = current.as_ref().map_or(0, |it| value(&it.image));
            page.write_gauge(&format!("kafka_controller_kafkacontroller_{name}"), help, value);
        };
        gauge("activecontrollercount", "Whether this is the active controller", |_| 1);
        gauge("activebrokercount", "Brokers that are registered and not fenced", |image| {
            image.brokers.values().filter(|broker| !broker.fenced).count()
        });
        gauge("fencedbrokercount", "Brokers that are registered and fenced", |image| {
            image.brokers.values().filter(|broker| broker.fenced).count()
        });
        gauge("globaltopiccount", "Number of topics", |image| image.topics.len());
        gauge("globalpartitioncount", "Number of partitions", |image| image.partitions.len());
        gauge("offlinepartitionscount", "Partitions without a leader", |it| it.leaderless.len());
        gauge(
            "preferredreplicaimbalancecount",
            "Partitions whose leader is not the preferred replica",
            |image| {
                let preferred = |it: &Partition| it.replicas.first().copied() == it.leader;
                image.partitions.values().filter(|partition| !preferred(partition)).count()
            },
        );
        page.write_gauge(
            "janus_controller_underreplicated_partitions",
            "Partitions with fewer in-sync replicas than replicas",
            current.as_ref().map_or(0, |it| it.image.under_replicated),
        );
        page.write_gauge(
            "kafka_controller_kafkacontroller_lastappliedrecordoffset",
            "Offset of the latest metadata published to brokers; 0 on a standby",
            current.as_ref().map_or(0, |it| it.offset),
        );
        page.write_gauge(
            "janus_controller_streams",
            "Open metadata streams from this controller to brokers",
            self.connections.total_stream_count(),
        );
    }

    fn write_features(&self, page: &mut MetricsPage) {
        let current = self.publication.current();
        let finalized = current.map(|it| it.image.feature_levels.clone().unwrap_or_default());
        let supported = TABLE.supported(self.build.max_level);
        let level = |feature: &str| finalized.as_ref().map(|it| it.level(feature));
        telemetry::write_build_metrics(page, &self.build.id, &supported, level);
    }

    /// Writes this controller's activity counters and timings.
    fn write_activity(&self, page: &mut MetricsPage) {
        let metrics = &self.metrics;
        let prefix = "kafka_controller_controllerstats";
        page.write_counter(
            &format!("{prefix}_uncleanleaderelections_total"),
            "Unclean leader elections",
            metrics.unclean_elections.get(),
        );
        for (name, help, counter) in [
            ("elections", "Elections won by this controller", &metrics.elections),
            ("leader_elections", "Partition leader elections", &metrics.leader_elections),
            ("fences", "Brokers fenced", &metrics.fences),
            ("records", "Metadata records committed", &metrics.records),
        ] {
            page.write_counter(&format!("janus_controller_{name}_total"), help, counter.get());
        }
        let name = "kafka_controller_controllereventmanager_eventqueueprocessingtimems";
        let help = "Time to process and commit a batch of commands, in milliseconds";
        let mut family = page.start_family(name, Kind::Summary, help);
        metrics.processing.write_summary_ms(&mut family, &[]);
        for (name, help, histogram) in [
            ("decide", "Time to process a batch of commands", &metrics.deciding),
            ("commit", "Time to commit a batch of records", &metrics.committing),
        ] {
            let name = format!("janus_controller_{name}_seconds");
            histogram
                .write_histogram_seconds(&mut page.start_family(&name, Kind::Histogram, help), &[]);
        }
    }

    /// Writes the leadership, quorum and mode switch metrics.
    fn write_quorum(&self, page: &mut MetricsPage) {
        let Leadership { epoch, leader } = *self.leadership.borrow();
        let quorum = self.quorum.state();
        for (name, help, value) in [
            ("janus_controller_leader", "ID of the active controller, or -1", leader.unwrap_or(-1)),
            (
                "janus_ready",
                "Whether the server is ready (/readyz)",
                i32::from(self.check_ready().is_ok()),
            ),
        ] {
            page.write_gauge(name, help, value);
        }
        page.write_gauge(
            "janus_controller_generation",
            "Metadata store generation; increases with each mode switch or recovery",
            epoch.generation,
        );
        page.write_gauge(
            "janus_controller_term",
            "Controller term; increases with each controller election",
            epoch.term,
        );
        page.write_gauge(
            "janus_metadata_store_rejected",
            "Whether this server rejects the metadata store as empty, outdated, forked, foreign or edited",
            u8::from(self.store_guard.conflict().is_some()),
        );
        let (frozen, copied) = {
            let report = self.switch.lock_status();
            (report.freeze.map_or(0, |(_, freeze_ms)| freeze_ms), report.records_copied)
        };
        page.write_gauge(
            "janus_controller_switch_freeze_milliseconds",
            "Duration of the metadata write pause in the last mode switch that this controller completed",
            frozen,
        );
        page.write_gauge(
            "janus_controller_switch_freeze_seconds",
            "The same as janus_controller_switch_freeze_milliseconds, in the base unit",
            frozen as f64 / 1000.0,
        );
        let mode = self.publication.current().and_then(|it| it.image.mode.clone());
        page.write_gauge(
            "janus_controller_switch_in_progress",
            "Whether this controller is active and a mode switch has not reached its commit point",
            u8::from(mode.is_some_and(|it| it.next.is_some())),
        );
        page.write_counter(
            "janus_controller_switch_records_copied_total",
            "Metadata records copied to the target store of a mode switch",
            copied,
        );
        page.write_gauge(
            "janus_metadata_offset",
            "Latest committed metadata offset known to this controller",
            quorum.committed_offset,
        );
        page.write_gauge(
            "janus_quorum_members",
            "Controllers that are eligible for election",
            quorum.members.iter().filter(|member| member.voter).count(),
        );
        if quorum.mode != Some(Mode::Raft) {
            return;
        }
        let mut gauge = |name: &str, help: &str, value: f64| {
            page.write_gauge(&format!("kafka_server_raftmetrics_{name}"), help, value);
        };
        let mine = quorum.members.iter().find(|member| member.id == self.id);
        let (_, recent) = self.metrics.committing.total_and_recent_snapshots();
        gauge("current_leader", "ID of the quorum leader, or -1", leader.unwrap_or(-1).into());
        gauge("current_epoch", "Current quorum epoch", epoch.term as f64);
        gauge(
            "high_watermark",
            "High watermark of the metadata log",
            quorum.committed_offset as f64,
        );
        let end = mine.map_or(-1, |member| member.log_end_offset);
        gauge("log_end_offset", "End offset of the local metadata log", end as f64);
        gauge("commit_latency_avg", "Average commit time in milliseconds", recent.mean_ms());
        gauge("commit_latency_max", "Maximum commit time in milliseconds", recent.quantile_ms(1.0));
        let state = match leader {
            Some(leader) if leader == self.id => "leader",
            Some(_) => "follower",
            None => "unattached",
        };
        let name = "kafka_server_raftmetrics_current_state";
        let mut family =
            page.start_family(name, Kind::Gauge, "Current state of this quorum member");
        // Repeat the state as the label `current_state`, which Strimzi's dashboards use.
        family.write_sample(&[("state", state), ("current_state", state)], 1);
    }
}

#[cfg(test)]
mod tests {
    use metadata::{Record, TopicPartition};

    use super::*;

    fn image(leader: Option<i32>, isr: &[i32], recovering: bool) -> ClusterImage {
        let partition = Partition {
            id: TopicPartition::new("orders", 0),
            replicas: vec![1, 2, 3].into(),
            isr: isr.into(),
            elr: Default::default(),
            last_known_leader: None,
            leader,
            leader_epoch: 0,
            partition_epoch: 0,
            recovering,
            adding_replicas: Default::default(),
            removing_replicas: Default::default(),
            states: Default::default(),
        };
        ClusterImage::from_records(&[Record::Partition(partition.into())])
    }

    #[test]
    fn only_unclean_elections_are_counted_as_unclean() {
        let metrics = Metrics::default();
        let steps = [
            image(Some(1), &[1, 2], false),
            image(Some(2), &[2], false),
            image(None, &[2], false),
            image(Some(2), &[2], false),
            // Simulate a completed partition reassignment, in which broker 1 becomes the leader.
            image(Some(1), &[1], false),
            image(Some(3), &[3], true),
            // Simulate a restart of broker 3 before it has finished the leader recovery that
            // follows its unclean election.
            image(None, &[3], false),
            image(Some(3), &[3], false),
            image(Some(2), &[2], true),
        ];
        let counted = steps.windows(2).map(|pair| {
            metrics.record_elections_and_fences(&pair[0], &pair[1]);
            (metrics.leader_elections.get(), metrics.unclean_elections.get())
        });
        assert_eq!(
            counted.collect::<Vec<_>>(),
            [(1, 0), (1, 0), (2, 0), (3, 0), (4, 1), (4, 1), (5, 1), (6, 2)]
        );
    }
}

//! The copier's metrics and health checks.

use std::collections::BTreeMap;

use metadata::MirrorState;
use telemetry::{HealthCheckFuture, Kind, MetricsPage, MonitoredServer};

use super::{Copier, now};
use crate::status::TopicStatus;

type Gauge = (&'static str, &'static str, fn(&TopicStatus) -> Option<f64>);

const PER_TOPIC: [Gauge; 4] = [
    ("janus_mirror_lag_records", "Offsets that the source has and the mirror lacks.", |it| {
        Some(it.lag_records? as f64)
    }),
    ("janus_mirror_lag_seconds", "Time since the mirror last had all that the source had.", |it| {
        Some(it.lag_ms? as f64 / 1e3)
    }),
    (
        "janus_mirror_skipped_records",
        "Offsets that the source deleted before they were copied.",
        |it| Some(it.skipped_records as f64),
    ),
    (
        "janus_mirror_left_records",
        "Offsets that the source has beyond those of a promoted topic.",
        |it| Some(it.left_records? as f64),
    ),
];

impl MonitoredServer for Copier {
    fn check_ready(&self) -> Result<(), String> {
        Ok(())
    }

    /// The next copier continues wherever this one stops.
    fn can_stop(&self, _allow_downtime: bool) -> HealthCheckFuture {
        Box::pin(std::future::ready(Ok(())))
    }

    fn write_metrics(&self, page: &mut MetricsPage) {
        let (mut state, now_ms, name) = (self.state(), now().unix_ms, &*self.options.name);
        let (progress, mirrors) = (state.progress(now_ms), state.mirrors.clone());
        let topics = Vec::from_iter(mirrors.iter().map(|it| {
            let partitions =
                state.target.as_ref().and_then(|layout| layout.topic(&it.topic, it.topic_id));
            TopicStatus::new(
                it,
                partitions.map_or(0, |it| it.leaders.len()),
                &progress,
                &BTreeMap::new(),
                now_ms,
                now_ms,
            )
        }));
        let groups = state.groups.progress();
        let own = [
            (
                "janus_mirror_copied_bytes_total",
                Kind::Counter,
                "Bytes that this copier has appended.",
                Some(state.pipeline.copied_bytes as f64),
            ),
            (
                "janus_mirror_rejected_topics",
                Kind::Gauge,
                "Selected topics that cannot be mirrored.",
                Some(state.rejected.len() as f64),
            ),
            (
                "janus_mirror_group_offsets_age_seconds",
                Kind::Gauge,
                "Time since the source had the group offsets that the target has.",
                mirrors.iter().any(|it| it.state == MirrorState::Following).then(|| {
                    (now_ms - state.groups.waiting_since_ms().unwrap_or(state.started_ms)) as f64
                        / 1e3
                }),
            ),
            (
                "janus_mirror_failed_groups",
                Kind::Gauge,
                "Selected groups whose offsets or settings cannot be copied.",
                Some(groups.failed as f64),
            ),
        ];
        drop(state);
        for (metric, kind, help, value) in own {
            let mut family = page.start_family(metric, kind, help);
            value.inspect(|value| family.write_sample(&[("mirror", name)], value));
        }
        for (metric, help, value) in PER_TOPIC {
            let mut family = page.start_family(metric, Kind::Gauge, help);
            for topic in &topics {
                value(topic).inspect(|value| {
                    family.write_sample(&[("mirror", name), ("topic", &topic.topic)], value)
                });
            }
        }
        let mut family = page.start_family(
            "janus_mirror_topic_state",
            Kind::Gauge,
            "1 for the state of each topic, with the reason of a stop.",
        );
        for it in &topics {
            family.write_sample(
                &[
                    ("mirror", name),
                    ("topic", &it.topic),
                    ("state", it.state),
                    ("reason", it.reason.unwrap_or_default()),
                ],
                1,
            );
        }
    }
}

//! The latest push of each client instance, within a memory limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use telemetry::{Kind, MetricsPage};
use uuid::Uuid;

use crate::PushError;
use crate::series::{Decoded, IDENTITY_LABELS, Series, label_value};
use crate::subscriptions::{ClientIdentity, Selection};

/// A report stays for this many push intervals, and at least long enough to be scraped.
const INTERVALS_KEPT: i64 = 3;
const RETENTION_MS_MIN: i64 = 60_000;
/// What a report and a series take besides their text. For a series, this also covers the rest of its
/// line on the metrics page.
const REPORT_BYTES: usize = 512;
const SERIES_BYTES: usize = 100;

#[derive(Debug)]
pub struct Report {
    pub client_id: String,
    pub instance_name: String,
    pub software: String,
    pub received_ms: i64,
    pub series: Vec<Series>,
    subscription_id: i32,
    is_last: bool,
    expires_ms: i64,
    bytes: usize,
}

#[derive(Debug)]
pub struct Reports {
    by_instance: BTreeMap<Uuid, Arc<Report>>,
    by_expiry: BTreeSet<(i64, Uuid)>,
    bytes: usize,
    bytes_max: usize,
    dropped_series: u64,
}

impl Reports {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            by_instance: BTreeMap::new(),
            by_expiry: BTreeSet::new(),
            bytes: 0,
            bytes_max,
            dropped_series: 0,
        }
    }

    /// Checks what can be known of a push before it is decoded.
    pub fn admit(
        &mut self,
        instance_id: Uuid,
        (selection, subscription_id): (&Selection, i32),
        is_last: bool,
        now_ms: i64,
    ) -> Result<(), PushError> {
        self.expire(now_ms);
        let previous = self.by_instance.get(&instance_id);
        // A client's timer may run a little faster than this clock.
        let pause_ms = i64::from(selection.interval_ms) * 9 / 10;
        let is_recent = |it: &Arc<Report>| {
            it.subscription_id == subscription_id && now_ms < it.received_ms + pause_ms
        };
        if instance_id.as_u128() <= 1 {
            Err(PushError::ReservedId)
        } else if previous.is_some_and(|it| it.is_last) {
            Err(PushError::Terminated)
        } else if subscription_id != selection.id(instance_id) {
            Err(PushError::UnknownSubscription)
        } else if !is_last && previous.is_some_and(is_recent) {
            Err(PushError::TooFrequent)
        } else {
            Ok(())
        }
    }

    /// Replaces the instance's report. What does not fit is dropped, so known clients keep their series.
    pub fn store(
        &mut self,
        client: &ClientIdentity<'_>,
        selection: &Selection,
        decoded: Decoded,
        is_last: bool,
        now_ms: i64,
    ) {
        self.remove(client.instance_id);
        let Decoded { mut series, dropped } = decoded;
        let software =
            label_value(&format!("{} {}", client.software_name, client.software_version));
        let (offered, room) = (series.len(), self.bytes_max - self.bytes);
        let client_id = label_value(client.client_id);
        let mut bytes = REPORT_BYTES + client_id.len() + software.len();
        series.retain(|it| {
            let total = bytes + SERIES_BYTES + client_id.len() + it.key_bytes();
            bytes = if total <= room { total } else { bytes };
            total <= room
        });
        series.shrink_to_fit();
        self.dropped_series += dropped + (offered - series.len()) as u64;
        if bytes > room || selection.prefixes.is_empty() {
            return;
        }
        let intervals = if is_last { 0 } else { INTERVALS_KEPT };
        let expires_ms =
            now_ms + (intervals * i64::from(selection.interval_ms)).max(RETENTION_MS_MIN);
        let report = Report {
            client_id,
            instance_name: client.instance_name(),
            software,
            received_ms: now_ms,
            series,
            subscription_id: selection.id(client.instance_id),
            is_last,
            expires_ms,
            bytes,
        };
        self.bytes += bytes;
        self.by_expiry.insert((expires_ms, client.instance_id));
        self.by_instance.insert(client.instance_id, Arc::new(report));
    }

    pub fn current(&mut self, now_ms: i64) -> Vec<Arc<Report>> {
        self.expire(now_ms);
        self.by_instance.values().cloned().collect()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn dropped_series(&self) -> u64 {
        self.dropped_series
    }

    fn expire(&mut self, now_ms: i64) {
        while let Some((_, id)) = self.by_expiry.first().copied().filter(|it| it.0 <= now_ms) {
            self.remove(id);
        }
    }

    fn remove(&mut self, instance_id: Uuid) {
        if let Some(report) = self.by_instance.remove(&instance_id) {
            self.by_expiry.remove(&(report.expires_ms, instance_id));
            self.bytes -= report.bytes;
        }
    }
}

/// Writes the series of all reports, one family after the other.
pub fn write_series(reports: &[Arc<Report>], page: &mut MetricsPage) {
    let mut families: BTreeMap<&str, Vec<(&Report, &[Series])>> = BTreeMap::new();
    for report in reports {
        for series in report.series.chunk_by(|a, b| a.name() == b.name()) {
            families.entry(series[0].name()).or_default().push((report, series));
        }
    }
    let mut labels = Vec::new();
    for (name, members) in families {
        let kind = if members[0].1[0].is_counter() { Kind::Counter } else { Kind::Gauge };
        let mut family = page.start_family(name, kind, "Pushed by clients");
        for (report, series) in members {
            for it in series {
                labels.clear();
                let identity =
                    IDENTITY_LABELS.into_iter().zip([&*report.client_id, &report.instance_name]);
                labels.extend(identity.chain(it.labels()));
                family.write_sample(&labels, format_args!("{:?}", it.value));
            }
        }
    }
}

//! The subscriptions that this broker offers to clients, and the metrics that they have pushed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use client_metrics::{Reports, Subscriptions};
use config::{Settings, setting};
use metadata::{ClusterImage, ConfigResource};
use telemetry::MetricsPage;
use util::locks;

use crate::blocking::BackgroundPool;
use crate::clock::monotonic_ms;

/// How many pushes are decoded at a time. A decoded push can be far larger than its bytes.
const DECODERS: usize = 2;

type StoredSubscriptions = Vec<(Arc<str>, Arc<BTreeMap<String, String>>)>;

pub struct PushedMetrics {
    /// The compiled subscriptions, and what they were compiled from.
    subscriptions: Mutex<(StoredSubscriptions, Arc<Subscriptions>)>,
    reports: Mutex<Reports>,
    pub(crate) decoders: BackgroundPool,
    /// `telemetry.max.bytes`.
    pub(crate) push_bytes_max: i32,
}

impl PushedMetrics {
    pub fn new(settings: &Settings) -> Self {
        let bytes_max = settings.get(setting!("janus.telemetry.memory.bytes"));
        Self {
            subscriptions: Mutex::default(),
            reports: Mutex::new(Reports::new(bytes_max as usize)),
            decoders: BackgroundPool::new(DECODERS),
            push_bytes_max: settings.get(setting!("telemetry.max.bytes")),
        }
    }

    pub(crate) fn subscriptions(&self, image: &ClusterImage) -> Arc<Subscriptions> {
        let configs = image.configs.range(ConfigResource::ClientMetrics("".into())..);
        let stored = Vec::from_iter(configs.map_while(|(resource, config)| match resource {
            ConfigResource::ClientMetrics(name) => Some((name.clone(), config.clone())),
            _ => None,
        }));
        let mut compiled = locks::lock(&self.subscriptions);
        if compiled.0 != stored {
            let mut subscriptions = Subscriptions::default();
            for (name, config) in &stored {
                if let Err(error) = subscriptions.add(config) {
                    tracing::warn!("the metrics subscription {name:?} matches no client: {error}");
                }
            }
            *compiled = (stored, Arc::new(subscriptions));
        }
        compiled.1.clone()
    }

    pub(crate) fn reports(&self) -> MutexGuard<'_, Reports> {
        locks::lock(&self.reports)
    }

    pub(crate) fn write(&self, page: &mut MetricsPage) {
        let (current, bytes, dropped) = {
            let mut reports = self.reports();
            (reports.current(monotonic_ms()), reports.bytes(), reports.dropped_series())
        };
        let help = "Client instances whose metrics this broker has";
        page.write_gauge("janus_client_metrics_instances", help, current.len());
        let help =
            "Memory of the clients' metrics, as it counts against janus.telemetry.memory.bytes";
        page.write_gauge("janus_client_metrics_bytes", help, bytes);
        let help = "Pushed series that were unrequested, unsupported, repeated or over a limit";
        page.write_counter("janus_client_metrics_dropped_series_total", help, dropped);
        if !current.is_empty() {
            page.defer(move |page| client_metrics::write_series(&current, page));
        }
    }
}

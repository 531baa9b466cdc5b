//! Lists the clients that push metrics, and the series of one client id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use kafka::client_metrics::{ClientInstance, ClientMetricsRequest};
use serde::Serialize;

use super::{Listing, ListingWarning, ListingWarningKind, list_from_all_brokers};
use crate::observe::ClusterMonitor;

#[derive(Debug, Default, Serialize)]
pub(crate) struct ClientRow {
    client_id: String,
    software: BTreeSet<String>,
    instances: usize,
    series: i64,
    /// The time since the latest push of any instance.
    age_ms: i64,
}

#[derive(Debug, Serialize)]
pub(crate) struct SeriesRow {
    name: String,
    labels: String,
    instance: String,
    value: f64,
    age_ms: i64,
}

impl ClusterMonitor {
    pub(crate) async fn list_clients(&self, find: &str) -> Listing<ClientRow> {
        let (instances, gaps) = self.client_instances(None).await;
        let rows = instances.map(|instances| {
            let mut rows: BTreeMap<&str, ClientRow> = BTreeMap::new();
            for it in &instances {
                let new = || ClientRow {
                    client_id: it.client_id.to_string(),
                    age_ms: it.age_ms,
                    ..Default::default()
                };
                let row = rows.entry(&it.client_id).or_insert_with(new);
                row.software.insert(it.software.to_string());
                row.instances += 1;
                row.series += i64::from(it.series_count);
                row.age_ms = row.age_ms.min(it.age_ms);
            }
            rows.into_values().collect()
        });
        let text = |it: &ClientRow| {
            format!("{} {}", it.client_id, Vec::from_iter(it.software.clone()).join(" "))
        };
        Listing::new(rows, gaps, find, text)
    }

    pub(crate) async fn list_client_series(
        &self,
        client_id: &str,
        find: &str,
    ) -> Listing<SeriesRow> {
        let (instances, gaps) = self.client_instances(Some(client_id)).await;
        let rows = instances.map(|instances| {
            let mut rows = Vec::from_iter(instances.iter().flat_map(|instance| {
                instance.series.iter().map(|it| SeriesRow {
                    name: it.name.to_string(),
                    labels: it.labels.to_string(),
                    instance: instance.instance_id.to_string(),
                    value: it.value,
                    age_ms: instance.age_ms,
                })
            }));
            rows.sort_by(|a, b| a.name.cmp(&b.name));
            rows
        });
        Listing::new(rows, gaps, find, |it| format!("{} {} {}", it.name, it.labels, it.instance))
    }

    /// A client that has moved to another broker is on both for a while. Its latest push counts.
    async fn client_instances(
        &self,
        client_id: Option<&str>,
    ) -> (Option<Vec<ClientInstance>>, Vec<ListingWarning>) {
        let layout = self.lock_model().layout.clone();
        let (pool, is_partial) = (self.broker_connections(&layout), AtomicBool::new(false));
        let request = ClientMetricsRequest { client_id: client_id.map(Into::into) };
        let (mut all, mut gaps) =
            list_from_all_brokers(&pool, "clients", &request, |_, response| {
                is_partial.fetch_or(response.is_partial, Ordering::Relaxed);
                (response.error_code, response.instances)
            })
            .await;
        if let Some(all) = &mut all {
            all.sort_by(|a, b| (&a.instance_id, a.age_ms).cmp(&(&b.instance_id, b.age_ms)));
            all.dedup_by(|a, b| a.instance_id == b.instance_id);
        }
        if is_partial.into_inner() {
            let message =
                "A broker has more client instances than it lists. Its metrics page has all.";
            gaps.push(ListingWarning::new(ListingWarningKind::Failed, message));
        }
        (all, gaps)
    }
}

//! Fuzzes the metrics that clients push. The first byte of the input is the compression type.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use bytes::Bytes;
use client_metrics::otlp::*;
use client_metrics::{ClientIdentity, Reports, Selection};
use prost::Message;
use records::Codec;
use telemetry::MetricsPage;
use uuid::Uuid;

const BYTES_MAX: usize = 64 << 10;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let value = Some(AnyValue { scalar: Some(Scalar::Text("orders".into())) });
    let attributes = vec![KeyValue { key: "topic".into(), value }];
    let data_points = vec![DataPoint { value: Some(Number::Double(1.5)), attributes }; 2];
    let points = Points { data_points, aggregation_temporality: CUMULATIVE, is_monotonic: true };
    let metrics = [Data::Gauge(points.clone()), Data::Sum(points)]
        .map(|it| Metric { name: "a.b".into(), data: Some(it) });
    let resource =
        ResourceMetrics { scope_metrics: vec![ScopeMetrics { metrics: metrics.into() }] };
    let plain = MetricsData { resource_metrics: vec![resource] }.encode_to_vec();
    Codec::ALL.map(|it| [&[it.id()][..], &records::compress(it, &plain)].concat()).into()
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let (compression, metrics) = input.split_first()?;
    let selection = Selection { prefixes: ["*".into()].into(), interval_ms: 100 };
    let metrics = Bytes::copy_from_slice(metrics);
    let decoded =
        client_metrics::decode(&metrics, compression.cast_signed(), BYTES_MAX, &selection).ok()?;
    let client = ClientIdentity {
        instance_id: Uuid::max(),
        client_id: "c",
        software_name: "n",
        software_version: "v",
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
    };
    let (mut reports, mut page) = (Reports::new(1 << 20), MetricsPage::default());
    reports.store(&client, &selection, decoded, false, 0);
    client_metrics::write_series(&reports.current(0), &mut page);
    let (text, mut seen) = (page.finish(), BTreeSet::new());
    for line in text.lines().filter(|it| !it.starts_with('#')) {
        let (series, value) = line.rsplit_once(' ').unwrap();
        let (name, _) = series.split_once('{').unwrap();
        assert!(
            name.starts_with("clients_")
                && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
        );
        assert!(seen.insert(series) && series.ends_with("\"}") && value.parse::<f64>().is_ok());
    }
    Some(())
}

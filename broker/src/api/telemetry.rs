//! GetTelemetrySubscriptions and PushTelemetry (KIP-714), and JanusClientMetrics, which reads the
//! pushed metrics.

use client_metrics::{ClientIdentity, PushError, Report, Selection, Series};
use kafka::client_metrics::{
    ClientInstance, ClientMetricsRequest, ClientMetricsResponse, ClientSeries,
};
use kafka::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
    PushTelemetryResponse,
};
use kafka::{ErrorCode, Str};
use metadata::Uuid;
use records::Codec;

use super::RequestContext;
use crate::clock::monotonic_ms;

/// In order of preference, as in Kafka.
const CODECS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];
/// A JanusClientMetrics response ends once it has this many instances and series.
const LISTED_MAX: usize = 20_000;

pub(super) async fn get_subscriptions(
    context: RequestContext,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let instance_id = Some(request.client_instance_id).filter(|it| !it.is_nil());
    let instance_id = instance_id.unwrap_or_else(Uuid::new_v4);
    let selection = select(&context, instance_id);
    GetTelemetrySubscriptionsResponse {
        client_instance_id: instance_id,
        subscription_id: selection.id(instance_id),
        accepted_compression_types: CODECS.map(|it| it.id().cast_signed()).into(),
        push_interval_ms: selection.interval_ms,
        telemetry_max_bytes: context.broker.pushed_metrics.push_bytes_max,
        // Prometheus needs cumulative values.
        delta_temporality: false,
        requested_metrics: selection.prefixes.into_iter().map(Str::from).collect(),
        ..Default::default()
    }
}

pub(super) async fn push(
    context: RequestContext,
    request: PushTelemetryRequest,
) -> PushTelemetryResponse {
    let error = accept(&context, request).await.err().map_or(ErrorCode::None, |error| {
        tracing::debug!("rejected the metrics of client {:?}: {error}", &*context.client_id);
        error.into()
    });
    PushTelemetryResponse { error_code: error.code(), ..Default::default() }
}

async fn accept(context: &RequestContext, request: PushTelemetryRequest) -> Result<(), PushError> {
    let (pushed, now_ms) = (&context.broker.pushed_metrics, monotonic_ms());
    let (instance_id, is_last) = (request.client_instance_id, request.terminating);
    let (selection, bytes_max) = (select(context, instance_id), pushed.push_bytes_max as usize);
    pushed.reports().admit(instance_id, (&selection, request.subscription_id), is_last, now_ms)?;
    let decode = move || {
        client_metrics::decode(&request.metrics, request.compression_type, bytes_max, &selection)
            .map(|decoded| (decoded, selection))
    };
    let (decoded, selection) = pushed.decoders.clone().run(decode).await?;
    pushed.reports().store(&identity(context, instance_id), &selection, decoded, is_last, now_ms);
    Ok(())
}

fn select(context: &RequestContext, instance_id: Uuid) -> Selection {
    let subscriptions = context.broker.pushed_metrics.subscriptions(&context.broker.image());
    subscriptions.select(&identity(context, instance_id))
}

fn identity(context: &RequestContext, instance_id: Uuid) -> ClientIdentity<'_> {
    let [software_name, software_version] = context.caller.software();
    let (client_id, address) = (&*context.client_id, context.caller.address);
    ClientIdentity { instance_id, client_id, software_name, software_version, address }
}

pub(super) async fn list(
    context: RequestContext,
    request: ClientMetricsRequest,
) -> ClientMetricsResponse {
    let now_ms = monotonic_ms();
    let reports = context.broker.pushed_metrics.reports().current(now_ms);
    let wanted = request.client_id.as_deref();
    let (mut response, mut listed) = (ClientMetricsResponse::default(), 0);
    for report in reports.iter().filter(|it| wanted.is_none_or(|id| id == it.client_id)) {
        response.is_partial = listed >= LISTED_MAX;
        if response.is_partial {
            break;
        }
        let series = if wanted.is_some() { &report.series[..] } else { &[] };
        listed += 1 + series.len();
        response.instances.push(describe(report, series, now_ms));
    }
    response
}

fn describe(report: &Report, series: &[Series], now_ms: i64) -> ClientInstance {
    let series = series.iter().map(|it| {
        let labels = Vec::from_iter(it.labels().map(|(name, value)| format!("{name}={value}")));
        ClientSeries { name: it.name().into(), labels: labels.join(", ").into(), value: it.value }
    });
    ClientInstance {
        client_id: report.client_id.as_str().into(),
        instance_id: report.instance_name.as_str().into(),
        software: report.software.as_str().into(),
        age_ms: now_ms - report.received_ms,
        series_count: report.series.len() as i32,
        series: series.collect(),
    }
}

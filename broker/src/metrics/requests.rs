//! Request counts by API and version, request latencies, and error counts
//! (`kafka_network_requestmetrics_*`).

use std::time::Instant;

use kafka::{ApiKey, ErrorCode, SERVED};
use telemetry::{Counter, Histogram, HistogramSnapshot, Kind, MetricsPage};

/// The number of per-version counters for each API. It exceeds the highest version of any API.
const VERSIONS: usize = 32;
/// The APIs whose partition-level errors are counted.
const COUNTED_ERRORS: [ApiKey; 2] = [ApiKey::Produce, ApiKey::Fetch];

/// Kafka also reports Fetch under these names, split into consumers and followers.
const FETCH_CONSUMER: &str = "FetchConsumer";
const FETCH_FOLLOWER: &str = "FetchFollower";

/// The metrics of all requests since the broker started.
#[derive(Debug)]
pub struct RequestMetrics {
    /// The metrics of each API, indexed like [`SERVED`]. The Fetch row counts only consumers.
    rows: Vec<ApiMetrics>,
    /// The metrics of Fetch requests from followers.
    follower_fetches: ApiMetrics,
    /// The error counts, indexed like [`COUNTED_ERRORS`], then by error code + 1.
    errors: [Vec<Counter>; COUNTED_ERRORS.len()],
    /// Requests whose API or version is not served. Each closes its connection.
    pub unsupported: Counter,
}

#[derive(Debug, Default)]
struct ApiMetrics {
    versions: [Counter; VERSIONS],
    time: Histogram,
}

/// The API and arrival time of a request in progress.
#[derive(Clone, Copy, Debug)]
pub struct RequestStart {
    /// The index of this request's metrics in `RequestMetrics::rows`, or `rows.len()` for a follower's
    /// Fetch, which is counted in `follower_fetches`.
    row: usize,
    at: Instant,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        let codes = ErrorCode::ALL.iter().map(|it| it.code() + 1).max().unwrap_or(0) as usize + 1;
        let counters = || (0..codes).map(|_| Counter::default()).collect();
        Self {
            rows: SERVED.iter().map(|_| ApiMetrics::default()).collect(),
            follower_fetches: ApiMetrics::default(),
            errors: std::array::from_fn(|_| counters()),
            unsupported: Counter::default(),
        }
    }
}

impl RequestMetrics {
    /// Counts a request by the API key and version at the start of its frame. Returns `None` for an
    /// API that is not served.
    pub fn record_arrival(&self, frame: &[u8], from_broker: bool) -> Option<RequestStart> {
        let [a, b, c, d] = *frame.first_chunk::<4>()?;
        let key = ApiKey::try_from(i16::from_be_bytes([a, b])).ok()?;
        let row = match key {
            ApiKey::Fetch if from_broker => self.rows.len(),
            _ => SERVED.binary_search_by_key(&key, |served| served.key).ok()?,
        };
        let version = usize::try_from(i16::from_be_bytes([c, d])).ok()?;
        self.api_metrics(row).versions.get(version)?.increment();
        Some(RequestStart { row, at: Instant::now() })
    }

    /// Records the latency of a request when its response is queued for sending.
    pub fn record_completion(&self, arrival: Option<RequestStart>) {
        if let Some(RequestStart { row, at }) = arrival {
            self.api_metrics(row).time.record(at.elapsed());
        }
    }

    /// Counts a partition-level error.
    pub fn record_error(&self, key: ApiKey, code: ErrorCode) {
        let api = COUNTED_ERRORS.iter().position(|it| *it == key);
        let counter = api.and_then(|api| self.errors[api].get((code.code() + 1) as usize));
        if let Some(counter) = counter {
            counter.increment();
        }
    }

    fn api_metrics(&self, row: usize) -> &ApiMetrics {
        self.rows.get(row).unwrap_or(&self.follower_fetches)
    }

    /// The metrics of each API that has received a request, with Kafka's name for that API.
    fn used_apis(&self) -> impl Iterator<Item = (&'static str, &ApiMetrics)> {
        let served = SERVED.iter().zip(&self.rows).map(|(served, row)| match served.key {
            ApiKey::Fetch => (FETCH_CONSUMER, row),
            key => (key.name(), row),
        });
        let all = served.chain([(FETCH_FOLLOWER, &self.follower_fetches)]);
        all.filter(|(_, row)| row.versions.iter().any(|it| it.get() > 0))
    }

    pub fn write(&self, page: &mut MetricsPage) {
        let name = "janus_unsupported_requests_total";
        let help = "Requests with an API or version that is not served";
        page.start_family(name, Kind::Counter, help).write_sample(&[], self.unsupported.get());
        let name = "kafka_network_requestmetrics_requests_total";
        let mut family = page.start_family(name, Kind::Counter, "Requests");
        for (request, row) in self.used_apis() {
            let versions = row.versions.iter().enumerate().filter(|(_, count)| count.get() > 0);
            for (version, count) in versions {
                let version = version.to_string();
                family.write_sample(&[("request", request), ("version", &version)], count.get());
            }
        }
        let name = "kafka_network_requestmetrics_errors_total";
        let help = "Partition-level errors in responses";
        let mut family = page.start_family(name, Kind::Counter, help);
        for (key, counters) in COUNTED_ERRORS.iter().zip(&self.errors) {
            for error in ErrorCode::ALL {
                let count = counters[(error.code() + 1) as usize].get();
                if count > 0 {
                    family.write_sample(&[("request", key.name()), ("error", error.name())], count);
                }
            }
        }
        let name = "kafka_network_requestmetrics_totaltimems";
        let help = "Milliseconds from receiving a request to sending its response";
        let mut family = page.start_family(name, Kind::Summary, help);
        let mut fetches = [HistogramSnapshot::default(), HistogramSnapshot::default()];
        for (request, row) in self.used_apis() {
            let (all, recent) = row.time.total_and_recent_snapshots();
            all.write_summary_ms(&recent, &mut family, &[("request", request)]);
            if [FETCH_CONSUMER, FETCH_FOLLOWER].contains(&request) {
                fetches[0].merge(&all);
                fetches[1].merge(&recent);
            }
        }
        let [all, recent] = fetches;
        all.write_summary_ms(&recent, &mut family, &[("request", ApiKey::Fetch.name())]);
        let name = "janus_network_request_seconds";
        let help = "Seconds from receiving a request to sending its response";
        let mut family = page.start_family(name, Kind::Histogram, help);
        for (request, row) in self.used_apis() {
            row.time.write_histogram_seconds(&mut family, &[("request", request)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_sender_and_error() {
        let requests = RequestMetrics::default();
        let fetch = [0, 1, 0, 17, 0, 0];
        requests.record_completion(requests.record_arrival(&fetch, true));
        requests.record_completion(requests.record_arrival(&fetch, false));
        requests.record_error(ApiKey::Produce, ErrorCode::NotLeaderOrFollower);
        requests.record_error(ApiKey::Produce, ErrorCode::UnknownServerError);
        for invalid in [&[0, 1][..], &[0, 1, 0, 99], &[0, 1, 255, 255], &[99, 99, 0, 0]] {
            assert!(requests.record_arrival(invalid, false).is_none());
        }
        let mut page = MetricsPage::default();
        requests.write(&mut page);
        let text = page.finish();
        for line in [
            r#"requests_total{request="FetchConsumer",version="17"} 1"#,
            r#"requests_total{request="FetchFollower",version="17"} 1"#,
            r#"errors_total{request="Produce",error="NOT_LEADER_OR_FOLLOWER"} 1"#,
            r#"errors_total{request="Produce",error="UNKNOWN_SERVER_ERROR"} 1"#,
            r#"totaltimems_count{request="Fetch"} 2"#,
        ] {
            let line = format!("\nkafka_network_requestmetrics_{line}\n");
            assert!(text.contains(&line), "{line} is missing in {text}");
        }
        assert!(!text.contains("Metadata"), "{text}");
    }
}

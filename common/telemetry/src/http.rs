//! Serves `/metrics`, `/recorder`, `/events`, `/healthz`, `/readyz`, `/in-sync` and `/can-stop` over HTTP/1.1.
//!
//! The number of connections, the request size and the duration of an exchange are bounded. A connection is
//! closed after one response. New connections evict silent ones, and health probes never wait for scrapes.
//!
//! In a secured cluster, a request needs a bearer token or a client certificate. Without one, a probe
//! still gets its status, but not the reason, which may name a topic.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use recorder::{Cursor, EventCategory, ReplicaSample};
use subtle::ConstantTimeEq;
use tls::{HandshakeLimiter, HandshakeSlot};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use util::procinfo;

use crate::{MetricsPage, events};

/// The limit on connections that are idle, queued or serving a health probe. At the limit, a new
/// connection evicts the oldest.
const PENDING_MAX: usize = 1_024;
const GRACE_PERIOD: Duration = Duration::from_millis(10);
/// The maximum number of concurrent HTTP requests other than health probes. Their responses can be
/// large or slow.
const PAGES_MAX: usize = 8;
const PROBES: [&str; 3] = ["/healthz", "/readyz", "/in-sync"];
const LOGIN_REQUIRED: &str = "this cluster is secured; send the bearer token that `janus security \
                              metrics-token` prints (docs/operations/monitoring.md)\n";
/// The maximum size of an HTTP request line and its headers.
const REQUEST_BYTES_MAX: usize = 8 << 10;
/// The time limit for reading a request and sending its response.
const EXCHANGE_DEADLINE: Duration = Duration::from_secs(10);
/// Backoff after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A broker or controller whose health and metrics are served over HTTP.
pub trait MonitoredServer: Send + Sync + 'static {
    /// Checks that the server is ready for traffic (`/readyz`). The error is the reason why not.
    fn check_ready(&self) -> Result<(), String>;

    /// Checks that the server is ready and has caught up after a restart (`/in-sync`).
    fn check_in_sync(&self) -> Result<(), String> {
        self.check_ready()
    }

    /// Whether the metadata says that the cluster is secured, whatever this server's settings say.
    fn is_cluster_secured(&self) -> bool {
        false
    }

    /// Checks that the server can stop without an outage (`/can-stop`). `allow_downtime` accepts
    /// the outage of anything that is not replicated.
    fn can_stop(&self, allow_downtime: bool) -> HealthCheckFuture;

    /// Returns the current offsets of this server's replicas of a topic, for `/recorder`. The
    /// number of replicas is capped. Never blocks.
    fn sample_replicas(&self, _topic: &str) -> Vec<ReplicaSample> {
        Vec::new()
    }

    /// Writes all metrics for a scrape. It may block, and is never called concurrently.
    fn write_metrics(&self, page: &mut MetricsPage);
}

/// An asynchronous health check that may query other servers. Its error is shown to the user.
pub type HealthCheckFuture = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

type MetricsWriter = Arc<dyn Fn(&mut MetricsPage) + Send + Sync>;

/// Who may see more than the status of a probe.
#[derive(Clone)]
pub struct MetricsLogin {
    /// See also [`MonitoredServer::is_cluster_secured`].
    pub is_required: bool,
    /// Returns the bearer tokens that are valid now.
    pub tokens: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
}

struct Gate {
    login: MetricsLogin,
    observed: Arc<dyn MonitoredServer>,
}

impl Gate {
    fn admits(&self, headers: &HeaderMap) -> bool {
        let sent = headers.get(AUTHORIZATION).and_then(|it| it.to_str().ok()?.split_once(' '));
        let is_valid = |(scheme, sent): (&str, &str)| {
            let matches = |it: &String| it.as_bytes().ct_eq(sent.trim().as_bytes()).into();
            scheme.eq_ignore_ascii_case("bearer") && (self.login.tokens)().iter().any(matches)
        };
        sent.is_some_and(is_valid)
            || !(self.login.is_required || self.observed.is_cluster_secured())
    }
}

/// A bound metrics listener.
pub struct MetricsListener {
    pub login: MetricsLogin,
    pub listener: TcpListener,
    pub tls: Option<tls::Acceptor>,
    /// Writes the metrics that do not depend on the server's role.
    pub extra_metrics: MetricsWriter,
}

/// Serves metrics and health checks over HTTP until the task is dropped.
pub async fn serve(endpoint: MetricsListener, observed: Arc<dyn MonitoredServer>) {
    let MetricsListener { login, listener, tls, extra_metrics } = endpoint;
    let gate = Arc::new(Gate { login, observed: observed.clone() });
    let capacity =
        (procinfo::open_file_limit().unwrap_or(usize::MAX) / 32).clamp(PAGES_MAX, PENDING_MAX);
    let mut slots =
        HandshakeLimiter::new(capacity, EXCHANGE_DEADLINE).with_grace_period(GRACE_PERIOD);
    let pages = Arc::new(Semaphore::new(PAGES_MAX));
    let router = router(observed, extra_metrics);
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!("Failed to accept a connection on the metrics listener: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let slot = slots.acquire_or_evict().await;
        let exchange = serve_one_request(
            stream,
            slot,
            tls.clone(),
            router.clone(),
            gate.clone(),
            pages.clone(),
        );
        tokio::spawn(async move {
            match timeout(EXCHANGE_DEADLINE, exchange).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!("Metrics request failed: {error}"),
                Err(_) => tracing::debug!("Metrics request timed out"),
            }
        });
    }
}

/// Serves one HTTP request. A new connection may evict this one, except while it serves a large or
/// slow response, for which it holds a permit of the `pages` semaphore.
async fn serve_one_request(
    socket: TcpStream,
    slot: HandshakeSlot,
    tls: Option<tls::Acceptor>,
    router: Router,
    gate: Arc<Gate>,
    pages: Arc<Semaphore>,
) -> std::io::Result<()> {
    let (router, pages, permit) = (&TowerToHyperService::new(router), &pages, &OnceLock::new());
    let gate = &gate;
    let respond = move |request: Request<Incoming>, has_certificate: bool| async move {
        let is_admitted = has_certificate || gate.admits(request.headers());
        let path = request.uri().path();
        if !PROBES.contains(&path) {
            if !is_admitted && path != "/can-stop" {
                let challenge = [(WWW_AUTHENTICATE, "Bearer")];
                return Ok((StatusCode::UNAUTHORIZED, challenge, LOGIN_REQUIRED).into_response());
            }
            permit.set(pages.clone().acquire_owned().await).ok();
        }
        router.call(request).await.map(|response| match response.status() {
            status @ StatusCode::SERVICE_UNAVAILABLE if !is_admitted => {
                (status, "the reason needs a login\n").into_response()
            }
            _ => response,
        })
    };
    let served = async {
        let stream: tls::Stream = match tls {
            Some(tls) => tls.accept(socket).await?,
            None => socket.into(),
        };
        let (respond, has_certificate) = (&respond, stream.peer_chain().is_some());
        let service = service_fn(move |request| respond(request, has_certificate));
        http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .title_case_headers(true)
            .max_buf_size(REQUEST_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service)
            .await
            .map_err(std::io::Error::other)
    };
    tokio::select! {
        biased;
        served = served => served,
        (error, None) = async { (slot.await, permit.get()) } => Err(error),
    }
}

#[derive(Clone)]
struct HandlerState {
    observed: Arc<dyn MonitoredServer>,
    extra_metrics: MetricsWriter,
    /// Serializes metrics scrapes. It stays locked until a scrape ends, even if the client
    /// disconnects.
    scraping: Arc<Mutex<()>>,
}

fn router(observed: Arc<dyn MonitoredServer>, extra_metrics: MetricsWriter) -> Router {
    let not_found = "not found; available paths: /metrics, /events, /healthz, /readyz, /in-sync, /can-stop, /recorder\n";
    Router::new()
        .route("/metrics", get(metrics))
        .route("/events", get(event_summary))
        .route("/recorder", get(recorded_events))
        .route("/healthz", get("ok\n"))
        .route("/readyz", get(readiness))
        .route("/in-sync", get(in_sync))
        .route("/can-stop", get(can_stop))
        .fallback((StatusCode::NOT_FOUND, not_found))
        .with_state(HandlerState { observed, extra_metrics, scraping: Arc::default() })
}

async fn metrics(
    State(HandlerState { observed, extra_metrics, scraping }): State<HandlerState>,
) -> Response {
    let guard = scraping.lock_owned().await;
    let page = tokio::task::spawn_blocking(move || {
        let _guard = guard;
        let mut page = MetricsPage::default();
        observed.write_metrics(&mut page);
        extra_metrics(&mut page);
        page
    });
    match page.await {
        Ok(page) => ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], body(page))
            .into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}

/// A slow client holds a thread until the exchange's deadline, but delays no other scrape.
fn body(page: MetricsPage) -> Body {
    if !page.has_deferred() {
        return page.finish().into();
    }
    let (sender, parts) = mpsc::channel(1);
    tokio::task::spawn_blocking(move || {
        page.send_in_parts(move |part| drop(sender.blocking_send(Ok::<_, Infallible>(part))));
    });
    Body::from_stream(ReceiverStream::new(parts))
}

async fn event_summary() -> Response {
    json_response(
        events::failover_events_json(&recorder::read(Cursor::default(), &[EventCategory::Cluster]))
            .to_string(),
    )
}

async fn recorded_events(State(site): State<HandlerState>, uri: Uri) -> Response {
    let Some(query) = events::RecorderQuery::parse(uri.query().unwrap_or_default()) else {
        return (StatusCode::BAD_REQUEST, events::RecorderQuery::USAGE).into_response();
    };
    let mut page = recorder::read_with_store(query.cursor, &EventCategory::ALL);
    page.replicas = query.topic.map(|it| site.observed.sample_replicas(it)).unwrap_or_default();
    json_response(serde_json::to_string(&page).expect("plain data is valid JSON"))
}

fn json_response(body: String) -> Response {
    ([(CONTENT_TYPE, "application/json")], body + "\n").into_response()
}

async fn readiness(State(site): State<HandlerState>) -> (StatusCode, String) {
    match site.observed.check_ready() {
        Ok(()) => (StatusCode::OK, "ready\n".into()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}

async fn in_sync(State(site): State<HandlerState>) -> (StatusCode, String) {
    match site.observed.check_in_sync() {
        Ok(()) => (StatusCode::OK, "in sync\n".into()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}

async fn can_stop(State(site): State<HandlerState>, uri: Uri) -> (StatusCode, String) {
    let allow_downtime = match uri.query() {
        None => false,
        Some("allow-downtime") => true,
        Some(_) => {
            return (StatusCode::BAD_REQUEST, "the only parameter is allow-downtime\n".into());
        }
    };
    match site.observed.can_stop(allow_downtime).await {
        Ok(()) => (StatusCode::OK, "can stop\n".into()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    struct UnhealthyServer;

    impl MonitoredServer for UnhealthyServer {
        fn check_ready(&self) -> Result<(), String> {
            Err("not well".into())
        }

        fn can_stop(&self, allow_downtime: bool) -> HealthCheckFuture {
            Box::pin(async move { allow_downtime.then_some(()).ok_or("needed".into()) })
        }

        fn write_metrics(&self, page: &mut MetricsPage) {
            page.write_gauge("temperature", "In degrees", 39.5);
        }
    }

    async fn send_request(address: std::net::SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    async fn start(is_required: bool) -> (std::net::SocketAddr, tokio::task::JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let login = MetricsLogin { is_required, tokens: Arc::new(|| vec!["right".into()]) };
        let extra_metrics = Arc::new(|_: &mut _| {});
        let endpoint = MetricsListener { login, listener, tls: None, extra_metrics };
        (address, tokio::spawn(serve(endpoint, Arc::new(UnhealthyServer))))
    }

    #[tokio::test]
    async fn without_a_login_only_the_status_of_a_probe_is_served() {
        let (address, serving) = start(true).await;
        for (path, token, status, shown) in [
            ("/metrics", "", 401, "metrics-token"),
            ("/recorder", "righ", 401, "metrics-token"),
            ("/metrics", "right", 200, "temperature"),
            ("/healthz", "", 200, "ok"),
            ("/in-sync", "wrong", 503, "the reason needs a login"),
            ("/can-stop", "", 503, "the reason needs a login"),
            ("/in-sync", "right", 503, "not well"),
        ] {
            let request = format!("GET {path} HTTP/1.1\r\nAuthorization: Bearer {token}\r\n\r\n");
            let response = send_request(address, &request).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {response}");
            assert!(response.contains(shown), "{path}: {response}");
        }
        serving.abort();
    }

    #[tokio::test]
    async fn only_the_known_paths_are_served() {
        let (address, serving) = start(false).await;
        let get =
            async |path: &str| send_request(address, &format!("GET {path} HTTP/1.1\r\n\r\n")).await;
        assert!(get("/metrics").await.ends_with(
            "\r\n\r\n# HELP temperature In degrees\n# TYPE temperature gauge\ntemperature 39.5\n"
        ));
        assert!(get("/metrics?a=b").await.contains("Content-Type: text/plain; version=0.0.4"));
        assert!(get("/healthz").await.starts_with("HTTP/1.1 200 OK\r\n"));
        assert!(get("/events").await.contains("Content-Type: application/json"));
        let sick = get("/readyz").await;
        assert!(
            sick.starts_with("HTTP/1.1 503 ") && sick.ends_with("\r\n\r\nnot well\n"),
            "{sick}"
        );
        for (query, status) in [("", 503), ("?allow-downtime", 200), ("?allow", 400)] {
            let response = get(&format!("/can-stop{query}")).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
        }
        assert!(get("/in-sync").await.starts_with("HTTP/1.1 503 "));
        assert!(get("/").await.starts_with("HTTP/1.1 404 "));
        let head = send_request(address, "HEAD /healthz HTTP/1.1\r\n\r\n").await;
        assert!(head.ends_with("\r\n\r\n"), "{head}");
        assert!(
            send_request(address, "POST /metrics HTTP/1.1\r\n\r\n")
                .await
                .starts_with("HTTP/1.1 405 ")
        );
        let endless = send_request(address, &"x".repeat(REQUEST_BYTES_MAX)).await;
        assert!(endless.starts_with("HTTP/1.1 431 "), "{endless}");
        serving.abort();
    }
}

//! The console's HTTP server: embedded assets and a stream of views.

use std::borrow::Cow;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, COOKIE, HOST, LOCATION, ORIGIN,
    REFERRER_POLICY, SET_COOKIE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use futures::StreamExt;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};
use tls::HandshakeLimiter;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_stream::wrappers::{ReceiverStream, WatchStream};

use crate::guard::{AccessGuard, Rejection, RequestInfo};
use crate::observe::ClusterMonitor;
use crate::read::{RecordQuery, read};

/// The maximum number of HTTP connections. A browser opens several per page.
const CONNECTIONS_MAX: usize = 128;
/// The maximum number of HTTP connections that have not made a successful request yet. At the
/// limit, a new connection evicts the oldest of them.
const PENDING_MAX: usize = 256;
const GRACE_PERIOD: Duration = Duration::from_millis(20);
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The timeout for handling one request from the console's web page.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How many JSON lines a record stream buffers. Small, so that a slow browser applies backpressure.
const LINES_MAX: usize = 4;
const COOKIE_NAME: &str = "janus-console";
/// The Content-Security-Policy: no other origins, and no scripts or styles except the assets below.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A static file that the web console serves, such as a script or stylesheet.
struct Asset {
    path: &'static str,
    kind: &'static str,
    text: &'static str,
}

macro_rules! assets {
    ($($path:literal $kind:literal)*) => {
        [$(Asset { path: $path, kind: $kind, text: include_str!(concat!("../", $path)) }),*]
    };
}

const ASSETS: [Asset; 28] = assets! {
    "../style/style.css" "text/css"
    "../style/replay.css" "text/css"
    "../style/replay.js" "text/javascript"
    "../style/stores.js" "text/javascript"
    "assets/console.css" "text/css"
    "assets/console.js" "text/javascript"
    "assets/talk.js" "text/javascript"
    "assets/draw.js" "text/javascript"
    "assets/cluster.js" "text/javascript"
    "assets/failovers.js" "text/javascript"
    "assets/topic.js" "text/javascript"
    "assets/records.js" "text/javascript"
    "assets/groups.js" "text/javascript"
    "assets/navigation.js" "text/javascript"
    "assets/parts.js" "text/javascript"
    "assets/input.js" "text/javascript"
    "assets/download.js" "text/javascript"
    "assets/settings.js" "text/javascript"
    "assets/brokers.js" "text/javascript"
    "assets/controllers.js" "text/javascript"
    "assets/transactions.js" "text/javascript"
    "assets/clients.js" "text/javascript"
    "assets/mirrors.js" "text/javascript"
    "assets/access.js" "text/javascript"
    "assets/changes.js" "text/javascript"
    "assets/mode.js" "text/javascript"
    "assets/store.js" "text/javascript"
    "assets/shop.js" "text/javascript"
};
const PAGE: Asset = Asset {
    path: "assets/page.html",
    kind: "text/html",
    text: include_str!("../assets/page.html"),
};
/// The SVG icons, which the HTML reports also use.
const MARKS: &str = include_str!("../../style/marks.svg");

impl Asset {
    /// The asset's content. Debug builds read it from disk, so that edits need no recompilation.
    fn read(&self) -> Cow<'static, str> {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(self.path);
        match cfg!(debug_assertions).then(|| std::fs::read_to_string(file)) {
            Some(Ok(text)) => text.into(),
            _ => self.text.into(),
        }
    }
}

/// The console's listener and URL.
#[derive(Debug)]
pub struct ConsoleListener {
    listener: TcpListener,
    token: Option<String>,
    /// The console's URL, for opening in a browser.
    pub url: String,
}

impl ConsoleListener {
    /// Binds `port`, or any port if it is 0. Requires a token if other hosts can reach the address,
    /// or if the console has credentials, which other local users must not be able to use.
    pub async fn bind(
        ip: IpAddr,
        port: u16,
        credentials: &admin_client::Credentials,
    ) -> Result<Self> {
        let listener = TcpListener::bind(SocketAddr::new(ip, port)).await.with_context(|| {
            format!(
                "cannot listen on {ip}, port {port}; choose a different port with --port, or \
                     use 0 for any free port"
            )
        })?;
        let port = listener.local_addr().context("cannot determine the listening port")?.port();
        let needs_token = !ip.is_loopback() || credentials.is_secure();
        let token = needs_token.then(|| uuid::Uuid::new_v4().simple().to_string());
        let url = match &token {
            None => format!("http://localhost:{port}/"),
            Some(token) => format!("http://{}:{port}/?token={token}", url_host(ip)),
        };
        Ok(Self { listener, token, url })
    }
}

/// The host name for the console's URL.
fn url_host(ip: IpAddr) -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match ip {
        _ if ip.is_unspecified() && !name.trim().is_empty() => name.trim().to_owned(),
        IpAddr::V6(ip) => format!("[{ip}]"),
        IpAddr::V4(ip) => ip.to_string(),
    }
}

struct AppState {
    observer: Arc<ClusterMonitor>,
    guard: AccessGuard,
    /// Whether the console's users may modify the cluster.
    changes: bool,
}

/// Serves the web console until the future is dropped. `changes` allows its users to modify the
/// cluster.
pub async fn serve(address: ConsoleListener, observer: Arc<ClusterMonitor>, changes: bool) {
    let site =
        Arc::new(AppState { observer, guard: AccessGuard { token: address.token }, changes });
    let router = Router::new()
        .route("/", get(page))
        .route("/live", get(stream_snapshots))
        .route("/ask", post(handle_query))
        .route("/read", post(stream_records))
        .route("/change", post(handle_change))
        .fallback(asset)
        .layer(from_fn_with_state(site.clone(), guard))
        .with_state(site);
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut slots =
        HandshakeLimiter::new(PENDING_MAX, Duration::MAX).with_grace_period(GRACE_PERIOD);
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok((stream, _)) = address.listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let (slot, permit) = (slots.acquire_or_evict().await, Arc::new(OnceLock::new()));
        let (permits, admitted) = (permits.clone(), permit.clone());
        let admit = map_response(move |response: Response| {
            if response.status().is_success()
                && let Ok(permit) = permits.clone().try_acquire_owned()
            {
                admitted.set(permit).ok();
            }
            std::future::ready(response)
        });
        let service = TowerToHyperService::new(router.clone().layer(admit));
        connections.spawn(async move {
            let mut server = auto::Builder::new(TokioExecutor::new()).http1_only();
            server.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
            tokio::select! {
                // Ignore connection errors, because a browser may disconnect at any time.
                _ = server.serve_connection(TokioIo::new(stream), service) => {}
                (_, None) = async { (slot.await, permit.get()) } => {}
            }
        });
    }
}

/// Access control middleware that runs before every handler.
async fn guard(State(site): State<Arc<AppState>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let text = |name: HeaderName| headers.get(name).and_then(|it| it.to_str().ok());
    let is_page = request.method() == Method::GET && request.uri().path() == "/";
    let query = request.uri().query().unwrap_or_default();
    let given = query.split('&').find_map(|it| it.strip_prefix("token=")).filter(|_| is_page);
    let visitor = RequestInfo {
        host: text(HOST).unwrap_or_default(),
        origin: text(ORIGIN),
        site: text(HeaderName::from_static("sec-fetch-site")),
        follows_link: is_page
            && text(HeaderName::from_static("sec-fetch-mode")) == Some("navigate"),
        token: given.or_else(|| cookie(headers)),
    };
    let mut response = match (site.guard.check(visitor), given) {
        (Ok(()), None) => next.run(request).await,
        // Move the access token from the URL into a cookie, and redirect to the URL without the
        // token.
        (Ok(()), Some(token)) => {
            let cookie = format!("{COOKIE_NAME}={token}; HttpOnly; SameSite=Lax; Path=/");
            (StatusCode::SEE_OTHER, [(SET_COOKIE, cookie), (LOCATION, "/".into())]).into_response()
        }
        (Err(refusal), _) => reject(refusal),
    };
    let headers = response.headers_mut();
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

fn cookie(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get(COOKIE)?.to_str().ok()?.split(';');
    cookies.filter_map(|it| it.trim().split_once('=')).find(|it| it.0 == COOKIE_NAME).map(|it| it.1)
}

fn reject(refusal: Rejection) -> Response {
    let (status, why) = match refusal {
        Rejection::Host => (
            StatusCode::MISDIRECTED_REQUEST,
            "The console only accepts requests for localhost. To use another hostname, start it \
             with --listen.",
        ),
        Rejection::Origin => (StatusCode::FORBIDDEN, "Cross-origin requests are not allowed."),
        Rejection::Token => (
            StatusCode::UNAUTHORIZED,
            "Missing or invalid access token. Open the URL printed by `janus console`.",
        ),
    };
    (status, [(CONTENT_TYPE, "text/plain")], format!("{why}\n")).into_response()
}

async fn page(State(site): State<Arc<AppState>>) -> Response {
    let rights = match (site.changes, &site.observer.local) {
        (false, _) => "",
        (true, None) => "change",
        (true, Some(cluster)) if cluster.network().is_some() => "change break cut",
        (true, Some(_)) => "change break",
    };
    let html = PAGE.read().replace("<!-- marks -->", MARKS);
    let html = html.replace("data-rights=\"\"", &format!("data-rights=\"{rights}\""));
    let html = html.replace("<!-- version -->", env!("CARGO_PKG_VERSION"));
    ([(CONTENT_TYPE, "text/html; charset=utf-8")], html).into_response()
}

async fn asset(request: Request) -> Response {
    let name = request.uri().path().trim_start_matches('/');
    // Scripts import a shared one by its path in the source tree, so that the type checker finds it.
    let name = name.strip_prefix("style/").unwrap_or(name);
    let file = |it: &&Asset| it.path.rsplit('/').next() == Some(name);
    match ASSETS.iter().find(file) {
        Some(it) => {
            let kind = format!("{}; charset=utf-8", it.kind);
            ([(CONTENT_TYPE, kind)], it.read().into_owned()).into_response()
        }
        None => (StatusCode::NOT_FOUND, "Page not found.\n").into_response(),
    }
}

/// Streams cluster snapshots to the browser as server-sent events. A slow browser skips some.
async fn stream_snapshots(State(site): State<Arc<AppState>>) -> Response {
    let views = WatchStream::new(site.observer.subscribe()).map(|view| {
        let json = serde_json::to_string(&*view).expect("a view is plain data");
        Ok::<_, Infallible>(Bytes::from(format!("data: {json}\n\n")))
    });
    ([(CONTENT_TYPE, "text/event-stream")], Body::from_stream(views)).into_response()
}

async fn handle_query(State(site): State<Arc<AppState>>, body: Bytes) -> Response {
    match serde_json::from_slice(&body) {
        Ok(question) => {
            let answer =
                tokio::time::timeout(RESPONSE_TIMEOUT, site.observer.run_query(question)).await;
            json_response(
                answer.unwrap_or_else(|_| Err(anyhow!("the request to the cluster timed out"))),
            )
        }
        Err(error) => json_response(Err(error.into())),
    }
}

async fn handle_change(State(site): State<Arc<AppState>>, body: Bytes) -> Response {
    if !site.changes {
        return json_response(Err(anyhow!(
            "the console is read-only; restart it with --allow-changes"
        )));
    }
    let change = match serde_json::from_slice(&body) {
        Ok(change) => change,
        Err(error) => return json_response(Err(error.into())),
    };
    // Spawn a task, so that the change completes even if the browser disconnects.
    let work = tokio::spawn(async move { site.observer.apply_change(change).await });
    json_response(work.await.unwrap_or_else(|error| Err(error.into())))
}

fn json_response(answer: Result<Value>) -> Response {
    let (status, json) = match answer {
        Ok(value) => (StatusCode::OK, value),
        Err(error) => (StatusCode::UNPROCESSABLE_ENTITY, json!({ "error": format!("{error:#}") })),
    };
    (status, [(CONTENT_TYPE, "application/json")], json.to_string()).into_response()
}

/// Streams records as JSON lines while they are found. Stops when the browser disconnects.
async fn stream_records(State(site): State<Arc<AppState>>, body: Bytes) -> Response {
    let wanted: RecordQuery = match serde_json::from_slice(&body) {
        Ok(wanted) => wanted,
        Err(error) => return json_response(Err(error.into())),
    };
    let (told, lines) = tokio::sync::mpsc::channel(LINES_MAX);
    tokio::spawn(async move { read(&site.observer, &wanted, &told).await });
    let lines = ReceiverStream::new(lines).map(|told| {
        let json = serde_json::to_string(&told).expect("it is plain data");
        Ok::<_, Infallible>(Bytes::from(json + "\n"))
    });
    ([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

//! The client or broker at the other end of a connection.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use kafka::Str;
use metadata::BrokerId;
use security::{Principal, Quotas, resolve_quota};
use tokio::time::Instant;
use util::locks;

use super::rejected_batches::RejectedBatches;
use crate::clock::monotonic_ms;
use crate::replica::fetch_session::ConnectionSession;
use crate::share::ConnectionSessions;
use crate::throttle::ConnectionThrottle;

/// The maximum stored length of a client id. A longer id is accepted, but truncated.
const CLIENT_ID_BYTES_MAX: usize = 512;

const NEVER: i64 = i64::MAX;

static ANONYMOUS: LazyLock<Principal> = LazyLock::new(Principal::anonymous);

#[derive(Debug)]
pub struct ConnectionState {
    /// The listener that accepted the connection. Responses contain the endpoints of this listener.
    pub listener: Arc<str>,
    pub address: SocketAddr,
    /// Whether batches may be sent to a consumer straight from their file, and so unchecked.
    pub is_zero_copy: bool,
    /// See [`Self::on_next_request_arrived`].
    has_next_request: AtomicBool,
    fetch_session: Mutex<Option<Box<ConnectionSession>>>,
    pub(super) throttle: ConnectionThrottle,
    pub(super) share_sessions: ConnectionSessions,
    /// The client id of the first request.
    client_id: OnceLock<Str>,
    /// The name and version of the client's library, from ApiVersions.
    software: OnceLock<[Box<str>; 2]>,
    principal: OnceLock<Principal>,
    broker: OnceLock<BrokerId>,
    /// When the SASL session expires, on the monotonic clock.
    session_end_ms: AtomicI64,
    /// The rejected Produce batches that the client is expected to resend. Only the connection's
    /// own task locks this mutex.
    rejected_batches: Mutex<RejectedBatches>,
}

impl ConnectionState {
    pub fn new(listener: Arc<str>, address: SocketAddr) -> Self {
        Self {
            listener,
            address,
            is_zero_copy: false,
            has_next_request: AtomicBool::new(false),
            fetch_session: Mutex::default(),
            throttle: ConnectionThrottle::default(),
            share_sessions: ConnectionSessions::default(),
            client_id: OnceLock::new(),
            software: OnceLock::new(),
            principal: OnceLock::new(),
            broker: OnceLock::new(),
            session_end_ms: AtomicI64::new(NEVER),
            rejected_batches: Mutex::default(),
        }
    }

    /// Returns an owned copy of a request's client id, because a slice would keep the whole request
    /// buffer in memory. The copy made for the connection's first request is reused, since clients
    /// send the same id every time.
    pub(super) fn intern_client_id(&self, sent: &str) -> Str {
        let sent = &sent[..sent.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
        let first = self.client_id.get_or_init(|| Str::from(sent));
        if **first == *sent { first.clone() } else { Str::from(sent) }
    }

    pub(super) fn set_software(&self, name_and_version: [&Str; 2]) {
        let kept = |it: &Str| it[..it.floor_char_boundary(CLIENT_ID_BYTES_MAX)].into();
        self.software.get_or_init(|| name_and_version.map(kept));
    }

    pub(super) fn software(&self) -> [&str; 2] {
        self.software.get().map_or(["unknown"; 2], |[name, version]| [name, version])
    }

    /// Makes the long-polling Fetch of a peer broker return when the connection next polls it.
    pub fn on_next_request_arrived(&self) {
        self.has_next_request.store(true, Ordering::Relaxed);
    }

    pub(super) fn take_next_request_arrived(&self) -> bool {
        self.has_next_request.swap(false, Ordering::Relaxed)
    }

    /// The session that is kept between this connection's sessionless Fetch requests.
    pub(super) fn fetch_session(&self) -> MutexGuard<'_, Option<Box<ConnectionSession>>> {
        locks::lock(&self.fetch_session)
    }

    pub(super) fn rejected_batches(&self) -> MutexGuard<'_, RejectedBatches> {
        locks::lock(&self.rejected_batches)
    }

    pub fn principal(&self) -> &Principal {
        self.principal.get().unwrap_or_else(|| &ANONYMOUS)
    }

    /// Sets the connection's principal. Returns false if it already has a different principal.
    pub fn try_set_principal(&self, principal: Principal) -> bool {
        *self.principal.get_or_init(|| principal.clone()) == principal
    }

    /// The caller's broker id, if it has authenticated as a broker with the cluster secret. ACLs
    /// and quotas do not apply to brokers.
    pub fn authenticated_broker_id(&self) -> Option<BrokerId> {
        self.broker.get().copied()
    }

    /// Records that the caller is broker `id`. Returns false if a broker has already authenticated
    /// on this connection.
    pub fn try_set_broker_id(&self, id: BrokerId) -> bool {
        self.broker.set(id).is_ok()
    }

    /// Starts or renews the SASL session. Without a lifetime, it does not expire.
    pub fn start_sasl_session(&self, lifetime_ms: Option<i64>) {
        let end_ms =
            lifetime_ms.map_or(NEVER, |ms| monotonic_ms().saturating_add(ms).min(NEVER - 1));
        self.session_end_ms.store(end_ms, Ordering::Relaxed);
    }

    /// The time until the SASL session expires, or `None` if it never does.
    pub fn session_time_left(&self) -> Option<Duration> {
        let end_ms = self.session_end_ms.load(Ordering::Relaxed);
        (end_ms != NEVER)
            .then(|| Duration::from_millis((end_ms - monotonic_ms()).max(0).unsigned_abs()))
    }

    pub fn has_session_expired(&self) -> bool {
        self.session_time_left() == Some(Duration::ZERO)
    }

    /// Shortens the throttle time if the quota that caused it was raised or removed.
    pub fn recompute_throttle(&self, quotas: &Quotas) {
        let user = self.principal().name();
        self.throttle.shorten_if_quota_raised(|key, client_id| {
            Some(resolve_quota(quotas, key, user, client_id)?.1)
        });
    }

    /// The end of the throttle time, during which no further requests are dispatched.
    pub fn muted_until(&self) -> Option<Instant> {
        self.throttle.remaining().map(|remaining| Instant::now() + remaining)
    }
}

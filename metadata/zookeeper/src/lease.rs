//! The session lease: how long a server may rely on the ensemble's last response.
//!
//! A session expires when the ensemble receives nothing from it for the session timeout. The client
//! library reports that late or not at all, so the lease is tracked here on the monotonic clock. It
//! starts at the *send* time of the last request that the ensemble's leader responded to. Once it
//! expires, a controller assumes that there is no leader, not even itself. A later response starts
//! a new lease, unless the session has ended.
//!
//! The request is `sync`, which a ZooKeeper leader with no pending proposal serves without its
//! quorum. A partitioned leader can therefore renew leases for up to `syncLimit` times `tickTime`;
//! the session timeout must be well above that. Commits do not depend on the lease: version checks
//! fence them.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use zookeeper_client::{Client, Error};

use crate::session::is_connection_loss;

/// A lease renewal, obtained from a response of the ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewal {
    /// When the ZooKeeper request that renewed the lease was sent.
    pub sent: Instant,
    /// The duration of the lease, measured from `sent`. It is shorter than the session timeout.
    pub lease: Duration,
}

/// The renewal interval and the duration of the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Timing {
    interval: Duration,
    lease: Duration,
}

impl Timing {
    /// Derives the lease timing from the session timeout. The lease lasts only 3/4 of the timeout,
    /// because the ZooKeeper leader may learn of a session's activity a quarter of the timeout
    /// late: servers report every half tick, and a session lasts at least two ticks.
    fn of(session_timeout: Duration) -> Self {
        Self { interval: renewal_interval(session_timeout), lease: session_timeout * 3 / 4 }
    }
}

pub(crate) fn renewal_interval(session_timeout: Duration) -> Duration {
    session_timeout / 8
}

/// Renews the lease until the session ends. Calls `notify` with every renewal, and with `None` when
/// the lease expires.
pub(crate) async fn keep_renewing(
    client: &Client,
    mut notify: impl FnMut(Option<Renewal>),
) -> Error {
    let Timing { interval, lease } = Timing::of(client.session_timeout());
    let mut valid_until = None;
    loop {
        let sent =
            match sync_notifying_on_expiry(client, valid_until, interval / 8, &mut notify).await {
                Ok(sent) => sent,
                Err(error) => {
                    notify(None);
                    return error;
                }
            };
        valid_until = Some(sent + lease).filter(|until| Instant::now() < *until);
        notify(valid_until.map(|_| Renewal { sent, lease }));
        if valid_until.is_some() {
            sleep(interval).await;
        }
    }
}

/// Waits for the next response, and returns the time at which its request was sent. Calls `notify`
/// with `None` if the lease expires first.
async fn sync_notifying_on_expiry(
    client: &Client,
    valid_until: Option<Instant>,
    pause: Duration,
    notify: &mut impl FnMut(Option<Renewal>),
) -> Result<Instant, Error> {
    let request = sync_with_retries(client, pause);
    tokio::pin!(request);
    let Some(valid_until) = valid_until else { return request.await };
    match timeout_at(valid_until, &mut request).await {
        Ok(result) => result,
        Err(_) => {
            tracing::warn!("The ZooKeeper lease expired: the ensemble did not respond in time");
            notify(None);
            request.await
        }
    }
}

/// Retries `sync` until it succeeds, and returns the send time of the successful request.
async fn sync_with_retries(client: &Client, pause: Duration) -> Result<Instant, Error> {
    loop {
        let sent = Instant::now();
        // Renew the lease with `sync`, because it reaches the ZooKeeper leader and a ping does not.
        match client.sync("/").await {
            Ok(()) => return Ok(sent),
            Err(error) if is_connection_loss(&error) => sleep(pause).await,
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_before_its_session_and_outlives_lost_responses() {
        let timing = Timing::of(Duration::from_secs(18));
        assert_eq!(timing.lease, Duration::from_millis(13_500));
        assert!(timing.interval * 5 < timing.lease);
    }
}

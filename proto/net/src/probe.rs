//! Detects that the process that listened on a port has exited.
//!
//! A process that exits closes its sockets: its connections break, and from then on its port
//! refuses new ones. A network that drops packets does neither, nor does a paused process. A
//! firewall or a stopped proxy also refuses connections, so a refused connection is only a hint:
//! callers act on it for a peer that they have reached before ([`accepts_connections`]), and epochs and leases
//! keep a false positive safe.
//!
//! - [`is_refused_within_short_timeout`]: controllers of a raft quorum probe their leader before they vote.
//! - [`until_refused`]: the active controller probes a broker whose stream broke.
//! - [`wait_for_process_exit`]: in ZooKeeper mode a standby watches the active controller.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::resolver;

/// The timeouts of one probe.
struct Timeouts {
    deadline: Duration,
    /// A connection that is still open after this time shows that the process is alive.
    open_for: Duration,
}

/// The short timeouts, for a probe that delays a raft election while it runs.
const SHORT: Timeouts =
    Timeouts { deadline: Duration::from_millis(100), open_for: Duration::from_millis(10) };
const LONG: Timeouts =
    Timeouts { deadline: Duration::from_secs(1), open_for: Duration::from_millis(100) };

/// The minimum backoff between connection attempts. It is short, because an exiting process may
/// close its listener just after its connections.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The interval between probes of a process that is alive.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Whether a connection can be established.
pub async fn accepts_connections(address: &str) -> bool {
    matches!(timeout(LONG.deadline, connect(address)).await, Ok(Ok(_)))
}

/// Whether the port currently refuses connections. Returns within 100 ms plus twice the expected
/// `round_trip`.
pub async fn is_refused_within_short_timeout(address: &str, round_trip: Duration) -> bool {
    let timeouts = Timeouts { deadline: SHORT.deadline + round_trip * 2, ..SHORT };
    refuses_connections(address, &timeouts).await
}

/// Waits until the port refuses connections. Calls `on_alive` once if the first probe is not
/// refused.
pub async fn until_refused(address: &str, on_alive: impl FnOnce()) {
    if refuses_connections(address, &LONG).await {
        return;
    }
    on_alive();
    loop {
        sleep(PROBE_INTERVAL).await;
        if refuses_connections(address, &LONG).await {
            return;
        }
    }
}

/// Holds a connection to `address`, and returns when no process listens there any more.
///
/// Never returns unless a connection has succeeded at least once. The address may simply be wrong,
/// and controllers would then keep deposing each other.
pub async fn wait_for_process_exit(address: &str) {
    let mut has_connected = false;
    let mut backoff = BACKOFF_MIN;
    loop {
        match timeout(LONG.deadline, connect(address)).await {
            Ok(Ok(mut stream)) => {
                let opened = Instant::now();
                has_connected = true;
                while let Ok(1..) = stream.read(&mut [0; 512]).await {}
                let lasted = opened.elapsed() > BACKOFF_MAX;
                backoff = if lasted { BACKOFF_MIN } else { (backoff * 2).min(BACKOFF_MAX) };
            }
            Ok(Err(error)) if has_connected && is_refusal(&error) => return,
            // A failed name lookup or an unreachable network does not prove that the process has
            // exited.
            Ok(Err(_)) | Err(_) => backoff = BACKOFF_MAX,
        }
        sleep(backoff).await;
    }
}

async fn refuses_connections(address: &str, timeouts: &Timeouts) -> bool {
    timeout(timeouts.deadline, probe_for_refusal(address, timeouts.open_for)).await.unwrap_or(false)
}

async fn probe_for_refusal(address: &str, open_for: Duration) -> bool {
    let started = Instant::now();
    loop {
        match connect(address).await {
            Err(error) => return is_refusal(&error),
            // A successful connect does not prove that the process is alive, so wait to see whether
            // the connection stays open. The kernel still accepts connections for an exiting
            // process, and resets them a moment later.
            Ok(mut stream) => match timeout(open_for, stream.read(&mut [0])).await {
                Err(_) | Ok(Ok(1..)) => return false,
                // The connection was accepted and then closed, so try again. Back off, because a
                // proxy may behave this way indefinitely.
                Ok(Ok(0) | Err(_)) => sleep(BACKOFF_MIN.max(started.elapsed() / 2)).await,
            },
        }
    }
}

/// Connects after a fresh DNS lookup. A refused connection to a cached address would prove nothing,
/// because the peer may have moved.
async fn connect(address: &str) -> std::io::Result<TcpStream> {
    TcpStream::connect(&*resolver::resolve_fresh(address).await?).await
}

fn is_refusal(error: &std::io::Error) -> bool {
    error.kind() == ErrorKind::ConnectionRefused
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    #[tokio::test]
    async fn only_a_closed_port_refuses() {
        let (listener, address) = listen().await;
        // The listener never calls accept, like a paused process, which must count as alive.
        assert!(!is_refused_within_short_timeout(&address, Duration::ZERO).await);
        drop(listener);
        assert!(is_refused_within_short_timeout(&address, Duration::ZERO).await);
        assert!(!is_refused_within_short_timeout("no such address", Duration::ZERO).await);
    }

    #[tokio::test]
    async fn an_exit_during_the_probe_is_detected() {
        for timeouts in [SHORT, LONG] {
            let (listener, address) = listen().await;
            let timeouts = Timeouts { deadline: Duration::from_secs(60), ..timeouts };
            let probe = tokio::spawn(async move { refuses_connections(&address, &timeouts).await });
            drop(listener.accept().await.unwrap());
            drop(listener);
            assert!(probe.await.unwrap());
        }
    }

    #[tokio::test]
    async fn an_exit_after_the_first_probe_is_detected() {
        let (listener, address) = listen().await;
        let (on_alive, is_alive) = tokio::sync::oneshot::channel();
        let probe = tokio::spawn(async move {
            until_refused(&address, || on_alive.send(()).unwrap()).await;
        });
        is_alive.await.unwrap();
        assert!(!probe.is_finished());
        drop(listener);
        probe.await.unwrap();
    }

    #[tokio::test]
    async fn a_process_ends_when_its_connections_break_and_its_port_refuses() {
        let (listener, address) = listen().await;
        let watching = tokio::spawn(async move { wait_for_process_exit(&address).await });
        let (first, _) = listener.accept().await.unwrap();
        // Close the connection but keep listening: the probe must not report that the process
        // exited.
        drop(first);
        let (second, _) = listener.accept().await.unwrap();
        assert!(!watching.is_finished());
        drop(listener);
        drop(second);
        timeout(Duration::from_secs(60), watching).await.expect("it is noticed").unwrap();
    }

    #[tokio::test]
    async fn an_address_that_never_accepted_a_connection_proves_nothing() {
        let (listener, refusing) = listen().await;
        drop(listener);
        for address in ["no such address", &refusing] {
            let waited = timeout(Duration::from_millis(50), wait_for_process_exit(address)).await;
            assert!(waited.is_err(), "{address}");
        }
    }
}

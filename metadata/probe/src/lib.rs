//! Has the process behind a port ended?
//!
//! A process that dies closes its sockets: its connections break, and from then on its port refuses new
//! ones. A network that drops packets does neither, nor does a paused process. A firewall or a stopped proxy
//! also refuses connections, so a refusal is only a hint: callers act on it for a peer that they have reached
//! before ([`accepts`]), and epochs and leases keep a wrong guess safe.
//!
//! - [`refuses_at_once`]: is my leader dead? Controllers of a raft quorum ask before they vote.
//! - [`until_refused`]: the active controller asks about a broker whose stream broke.
//! - [`until_ended`]: in ZooKeeper mode a standby watches the active controller.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// How long one attempt goes on, and what it takes for a sign of life.
struct Timeouts {
    deadline: Duration,
    /// A connection that is still open after this time has a process behind it.
    open_for: Duration,
}

/// While an election waits for the answer.
const SHORT: Timeouts =
    Timeouts { deadline: Duration::from_millis(100), open_for: Duration::from_millis(10) };
const LONG: Timeouts =
    Timeouts { deadline: Duration::from_secs(1), open_for: Duration::from_millis(100) };

/// A dying process closes its sockets one after the other.
const PAUSE: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Between two attempts at a process that lives.
const AGAIN_AFTER: Duration = Duration::from_millis(250);

/// Whether a connection can be established.
pub async fn accepts(address: &str) -> bool {
    matches!(timeout(LONG.deadline, connect(address)).await, Ok(Ok(_)))
}

/// True iff the port refuses connections, now. The answer comes within 100 ms.
pub async fn refuses_at_once(address: &str) -> bool {
    refuses(address, &SHORT).await
}

/// Waits until the port refuses connections; `answered` is told once that it did not at first.
pub async fn until_refused(address: &str, answered: impl FnOnce()) {
    if refuses(address, &LONG).await {
        return;
    }
    answered();
    loop {
        sleep(AGAIN_AFTER).await;
        if refuses(address, &LONG).await {
            return;
        }
    }
}

/// Holds a connection to `address` and returns when nobody listens there any more.
///
/// Of a process that never answered nothing is known: its address may be wrong, and controllers would
/// depose each other without end.
pub async fn until_ended(address: &str) {
    let mut has_answered = false;
    let mut pause = PAUSE;
    loop {
        match timeout(LONG.deadline, connect(address)).await {
            Ok(Ok(mut stream)) => {
                let opened = Instant::now();
                has_answered = true;
                while let Ok(1..) = stream.read(&mut [0; 512]).await {}
                let lasted = opened.elapsed() > PAUSE_MAX;
                pause = if lasted { PAUSE } else { (pause * 2).min(PAUSE_MAX) };
            }
            Ok(Err(error)) if has_answered && is_refusal(&error) => return,
            // A name that is unknown, a network that is away: no proof.
            Ok(Err(_)) | Err(_) => pause = PAUSE_MAX,
        }
        sleep(pause).await;
    }
}

async fn refuses(address: &str, timeouts: &Timeouts) -> bool {
    timeout(timeouts.deadline, refused(address, timeouts.open_for)).await.unwrap_or(false)
}

async fn refused(address: &str, open_for: Duration) -> bool {
    let started = Instant::now();
    loop {
        match connect(address).await {
            Err(error) => return is_refusal(&error),
            // While the listener of a dying process is still open, the kernel accepts for it, and
            // resets the connection a moment later.
            Ok(mut stream) => match timeout(open_for, stream.read(&mut [0])).await {
                Err(_) | Ok(Ok(1..)) => return false,
                // A proxy may accept and close indefinitely, so back off.
                Ok(Ok(0) | Err(_)) => sleep(PAUSE.max(started.elapsed() / 2)).await,
            },
        }
    }
}

/// A refusal at a cached address would prove nothing: the peer may have moved.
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
        // Nobody accepts: the process might be paused, but it is there.
        assert!(!refuses_at_once(&address).await);
        drop(listener);
        assert!(refuses_at_once(&address).await);
        assert!(!refuses_at_once("no such address").await);
    }

    #[tokio::test]
    async fn a_process_that_is_just_dying_is_found_dead() {
        for timeouts in [SHORT, LONG] {
            let (listener, address) = listen().await;
            let timeouts = Timeouts { deadline: Duration::from_secs(60), ..timeouts };
            let probe = tokio::spawn(async move { refuses(&address, &timeouts).await });
            drop(listener.accept().await.unwrap());
            drop(listener);
            assert!(probe.await.unwrap());
        }
    }

    #[tokio::test]
    async fn a_process_that_dies_later_is_found_dead_then() {
        let (listener, address) = listen().await;
        let (answered, lived) = tokio::sync::oneshot::channel();
        let probe = tokio::spawn(async move {
            until_refused(&address, || answered.send(()).unwrap()).await;
        });
        lived.await.unwrap();
        assert!(!probe.is_finished());
        drop(listener);
        probe.await.unwrap();
    }

    #[tokio::test]
    async fn a_process_ends_when_its_connections_break_and_its_port_refuses() {
        let (listener, address) = listen().await;
        let watching = tokio::spawn(async move { until_ended(&address).await });
        let (first, _) = listener.accept().await.unwrap();
        // A connection that breaks is no proof while somebody listens.
        drop(first);
        let (second, _) = listener.accept().await.unwrap();
        assert!(!watching.is_finished());
        drop(listener);
        drop(second);
        timeout(Duration::from_secs(60), watching).await.expect("it is noticed").unwrap();
    }

    #[tokio::test]
    async fn an_address_where_nobody_ever_answered_proves_nothing() {
        let (nobody, refusing) = listen().await;
        drop(nobody);
        for address in ["no such address", &refusing] {
            let waited = timeout(Duration::from_millis(50), until_ended(address)).await;
            assert!(waited.is_err(), "{address}");
        }
    }
}

//! Tells a distant server from one that hangs, by how long its machine takes to accept a connection.

use std::future::Future;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// A server that responds within this time is not measured.
const NEARBY: Duration = Duration::from_millis(100);
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// TCP, TLS and the request take one round trip each, and one is spare.
const ROUND_TRIPS: u32 = 4;

/// Waits for `limit`, or for as long as a request to a distant `address` takes. Returns that time.
pub(crate) async fn time_out_by_distance(address: &str, limit: Duration) -> Duration {
    time_out_by(async { TcpStream::connect(address).await.is_ok() }, limit).await
}

async fn time_out_by(connect: impl Future<Output = bool>, limit: Duration) -> Duration {
    let started = Instant::now();
    sleep(NEARBY.min(limit)).await;
    let connecting = Instant::now();
    let is_connected = timeout(ROUND_TRIP_MAX, connect).await == Ok(true);
    let limit = if is_connected { limit.max(connecting.elapsed() * ROUND_TRIPS) } else { limit };
    sleep_until(started + limit).await;
    limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_connection_lengthens_the_timeout() {
        for (connect_ms, expected_ms) in [(0, 1_500), (800, 3_200), (60_000, 1_500)] {
            let connect = async {
                sleep(Duration::from_millis(connect_ms)).await;
                true
            };
            let started = Instant::now();
            time_out_by(connect, Duration::from_millis(1_500)).await;
            assert_eq!(started.elapsed().as_millis(), expected_ms);
        }
    }
}

//! Keeps a delayed transaction marker of the classic (pre-KIP-890) protocol from ending the
//! producer's next transaction.
//!
//! Consecutive transactions have the same producer and coordinator epochs, so the log cannot tell
//! their markers apart. However, the next transaction starts only after a retry of the delayed
//! marker has succeeded, either at this broker on a newer connection or at another leader. A broker
//! sends markers on one connection, one request at a time. So a WriteTxnMarkers request is accepted
//! if both conditions hold:
//!
//! - The sender's previous request arrived on the same connection.
//! - This broker already led the partition at that time.
//!
//! Other requests are rejected, which costs one retry after each new connection or leader change.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;

use metadata::BrokerId;
use util::locks;

/// The connection and the time of each broker's latest WriteTxnMarkers request.
#[derive(Debug, Default)]
pub struct DelayedMarkerGuard(Mutex<BTreeMap<BrokerId, (SocketAddr, i64)>>);

impl DelayedMarkerGuard {
    /// Records a WriteTxnMarkers request. Returns false if it may be a delayed duplicate.
    /// `led_since_ms` is the latest time at which this broker became leader of a partition that
    /// gets a pre-KIP-890 marker, or `None` if the request has no such marker.
    pub fn record_and_check_not_delayed(
        &self,
        sender: BrokerId,
        connection: SocketAddr,
        led_since_ms: Option<i64>,
        now_ms: i64,
    ) -> bool {
        let previous = locks::strict::lock(&self.0).insert(sender, (connection, now_ms));
        led_since_ms.is_none_or(|led_since_ms| {
            previous.is_some_and(|(address, at_ms)| address == connection && at_ms > led_since_ms)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[test]
    fn a_marker_that_its_retry_has_overtaken_is_rejected() {
        let fence = DelayedMarkerGuard::default();
        assert!(
            fence.record_and_check_not_delayed(2, port(1), None, 10),
            "epochs protect the new protocol"
        );
        assert!(fence.record_and_check_not_delayed(2, port(1), Some(0), 20));
        assert!(
            !fence.record_and_check_not_delayed(2, port(2), Some(0), 30),
            "the first request of a connection"
        );
        assert!(fence.record_and_check_not_delayed(2, port(2), Some(0), 31));
        assert!(
            !fence.record_and_check_not_delayed(2, port(1), Some(0), 40),
            "the delayed request"
        );
    }

    #[test]
    fn a_marker_that_may_predate_the_leadership_is_rejected() {
        let fence = DelayedMarkerGuard::default();
        assert!(fence.record_and_check_not_delayed(2, port(1), None, 10));
        assert!(!fence.record_and_check_not_delayed(2, port(1), Some(15), 20));
        assert!(fence.record_and_check_not_delayed(2, port(1), Some(15), 21));
    }
}

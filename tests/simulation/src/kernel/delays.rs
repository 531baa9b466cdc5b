//! Delays individual TCP connections, selected by the type of Kafka request that they carry.

use kafka::ApiKey;

use super::{NodeId, Time};

/// Holds back the next `count` matching connections until `until`.
pub struct ConnectionDelay {
    pub count: u32,
    pub api_key: i16,
    pub responses: bool,
    /// The server that receives the request. `None` matches any.
    pub server: Option<NodeId>,
    pub ports: &'static [u16],
    pub until: Time,
}

/// The last request on a connection.
pub(super) struct LastRequest {
    pub api_key: i16,
    pub server: NodeId,
    pub port: u16,
}

impl ConnectionDelay {
    /// Returns the delayed arrival time of `request` or its response, or `None` if this delay does
    /// not apply. `earliest` is the undelayed arrival time.
    pub(super) fn claim_delayed_arrival(
        &mut self,
        request: &LastRequest,
        earliest: Time,
    ) -> Option<Time> {
        let matches = self.api_key == request.api_key
            && self.server.is_none_or(|it| it == request.server)
            && self.ports.contains(&request.port);
        (matches && self.count > 0 && earliest < self.until).then(|| {
            self.count -= 1;
            self.until
        })
    }
}

/// The API key, if `bytes` look like the start of a request: a size below 16 MiB, a key and a
/// version.
pub(super) fn api_key(bytes: &[u8]) -> Option<i16> {
    match bytes {
        [0, _, _, _, 0, key, 0, _, ..] => Some(i16::from(*key)),
        [0, _, _, _, high, low, 0, _, ..] => {
            Some(i16::from_be_bytes([*high, *low])).filter(|it| *it == ApiKey::JanusMirror as i16)
        }
        _ => None,
    }
}

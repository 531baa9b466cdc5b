//! Makes the brokers answer a copier's fetches as Kafka does, where Janus would return records.

use bytes::Bytes;
use kafka::messages::{FetchRequest, FetchResponse};
use kafka::{ApiKey, Decoder, Message, RequestHeader};

const COPIER_CLIENT_ID: &str = "janus-mirror";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceLimit {
    /// A quota is exceeded, so each response has a throttle time and no partitions.
    Quota { throttle_ms: i32 },
    /// The records are in tiered storage, so a fetch that waits for less than this gets none.
    SlowTier { takes_ms: i32 },
}

/// What becomes of a fetch.
pub(super) enum Limited {
    /// The broker never sees it, and this is the response.
    Answered(Vec<u8>),
    Emptied(PendingFetch),
}

/// A fetch whose response loses its records.
#[derive(Clone, Copy)]
pub(super) struct PendingFetch {
    correlation_id: i32,
    version: i16,
}

impl SourceLimit {
    /// `None` unless `frame` is a copier's fetch that the limit affects.
    pub(super) fn apply(self, frame: &[u8]) -> Option<Limited> {
        let mut decoder = Decoder::new(body_of(frame)?);
        let RequestHeader { api_key, api_version: version, correlation_id, client_id } =
            RequestHeader::decode(&mut decoder).ok()?;
        (api_key == ApiKey::Fetch && client_id.as_deref() == Some(COPIER_CLIENT_ID))
            .then_some(())?;
        let request = FetchRequest::decode(&mut decoder, version).ok()?;
        let pending = PendingFetch { correlation_id, version };
        match self {
            Self::Quota { throttle_ms: throttle_time_ms } => {
                let session_id = if request.session_epoch > 0 { request.session_id } else { 0 };
                let response = FetchResponse { throttle_time_ms, session_id, ..Default::default() };
                pending.encode(&response).map(Limited::Answered)
            }
            Self::SlowTier { takes_ms } => {
                (request.max_wait_ms < takes_ms).then_some(Limited::Emptied(pending))
            }
        }
    }
}

impl PendingFetch {
    /// `None` unless `frame` is the whole response.
    pub(super) fn without_records(self, frame: &[u8]) -> Option<Vec<u8>> {
        let (id, version) = (self.correlation_id, self.version);
        let mut response =
            kafka::decode_response::<FetchRequest>(body_of(frame)?, id, version).ok()?;
        for partition in response.responses.iter_mut().flat_map(|it| &mut it.partitions) {
            partition.records = Some(Bytes::new().into());
        }
        self.encode(&response)
    }

    fn encode(self, response: &FetchResponse) -> Option<Vec<u8>> {
        let frame = kafka::encode_response(self.correlation_id, response, self.version).ok()?;
        Some(frame.to_bytes().to_vec())
    }
}

fn body_of(frame: &[u8]) -> Option<Bytes> {
    let (length, body) = frame.split_first_chunk()?;
    (u32::from_be_bytes(*length) as usize == body.len()).then(|| Bytes::copy_from_slice(body))
}

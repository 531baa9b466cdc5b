//! Fuzzes the request decoders of every API and version. The body is also decoded as a response.

use bytes::Bytes;
use kafka::messages::*;
use kafka::{ApiKey, Decoder, Encoder, Message, Request, RequestHeader};
use strays::StraysRequest;

/// The request without its length prefix; `None` if the version cannot express it.
pub(crate) fn frame(request: &impl Request, version: i16) -> Option<Vec<u8>> {
    Some(
        kafka::encode_request(1, Some("fuzz".into()), request, version).ok()?.to_bytes()[4..]
            .to_vec(),
    )
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    macro_rules! defaults {
        ($($request:ident $response:ident;)*) => {
            $(seeds.extend($request::VERSIONS.filter_map(|version| frame(&$request::default(), version)));)*
        };
    }
    kafka::with_every_api!(defaults);
    seeds
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let frame = Bytes::copy_from_slice(input);
    let mut decoder = Decoder::new(frame.clone());
    let RequestHeader { api_key, api_version, .. } = RequestHeader::decode(&mut decoder).ok()?;
    let body = frame.slice(frame.len() - decoder.remaining()..);
    macro_rules! dispatch {
        ($($request:ident $response:ident;)*) => {
            match api_key.code() {
                $($request::API_KEY => round_trip_request_and_response::<$request>(body, api_version),)*
                _ if api_key == ApiKey::JanusStrays => round_trip_request_and_response::<StraysRequest>(body, api_version),
                _ if api_key == ApiKey::JanusEventHistory => round_trip_request_and_response::<kafka::event_history::EventHistoryRequest>(body, api_version),
                _ if api_key == ApiKey::JanusClientMetrics => round_trip_request_and_response::<kafka::client_metrics::ClientMetricsRequest>(body, api_version),
                _ if api_key == ApiKey::JanusBackup => round_trip_request_and_response::<kafka::backup::BackupRequest>(body, api_version),
                _ if api_key == ApiKey::JanusEvents => round_trip_request_and_response::<kafka::events::EventsRequest>(body, api_version),
                _ if api_key == ApiKey::JanusMirror => round_trip_request_and_response::<mirror_protocol::MirrorRequest>(body, api_version),
                _ if api_key == ApiKey::JanusTier => round_trip_request_and_response::<tier_protocol::TierRequest>(body, api_version),
                _ => None,
            }
        };
    }
    kafka::with_every_api!(dispatch)
}

fn round_trip_request_and_response<R: Request>(body: Bytes, version: i16) -> Option<()> {
    round_trip(recode::<R::Response>, body.clone(), version);
    round_trip(recode::<R>, body, version)
}

fn round_trip(recode: fn(Bytes, i16) -> Option<Bytes>, body: Bytes, version: i16) -> Option<()> {
    let canonical = recode(body, version)?;
    assert_eq!(recode(canonical.clone(), version), Some(canonical));
    Some(())
}

fn recode<M: Message>(body: Bytes, version: i16) -> Option<Bytes> {
    let mut encoder = Encoder::new();
    M::decode(&mut Decoder::new(body), version).ok()?.encode(&mut encoder, version).ok()?;
    Some(encoder.finish().to_bytes())
}

//! JanusEvents, a Janus-specific API. A tool sends it to any broker to read the recent events that
//! the active controller keeps in memory (its flight recorder).

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::{ApiKey, DecodeError, DecodeReason, Decoder, EncodeError, Encoder, Message, Request};

/// Requests a page of controller events. `process` and `after` form the paging cursor: zeros for
/// the first page, then the `next` value of the previous page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventsRequest {
    pub process: i64,
    pub after: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventsResponse {
    pub error_code: i16,
    pub controller_id: i32,
    /// A page of controller events, in the JSON format of the `/recorder` HTTP endpoint.
    pub page: Bytes,
}

impl Request for EventsRequest {
    type Response = EventsResponse;
}

impl Message for EventsRequest {
    const NAME: &'static str = "EventsRequest";
    const API_KEY: i16 = ApiKey::JanusEvents.code();
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: i16 = i16::MAX;

    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(d.error(DecodeReason::UnsupportedVersion { message: Self::NAME, version }));
        }
        Ok(Self { process: d.i64()?, after: d.i64()? })
    }

    fn encode(&self, e: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
        e.i64(self.process);
        e.i64(self.after);
        Ok(())
    }
}

impl Message for EventsResponse {
    const NAME: &'static str = "EventsResponse";
    const API_KEY: i16 = EventsRequest::API_KEY;
    const VERSIONS: RangeInclusive<i16> = EventsRequest::VERSIONS;
    const FLEXIBLE_FROM: i16 = i16::MAX;

    fn decode(d: &mut Decoder, _version: i16) -> Result<Self, DecodeError> {
        Ok(Self { error_code: d.i16()?, controller_id: d.i32()?, page: d.bytes(false)? })
    }

    fn encode(&self, e: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
        e.i16(self.error_code);
        e.i32(self.controller_id);
        e.bytes(&self.page, false)
    }
}

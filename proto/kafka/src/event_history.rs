//! JanusEventHistory, a Janus-specific API. A tool sends it to a broker to read the cluster events
//! of that broker or of a controller, including those from before a restart.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::{ApiKey, DecodeError, DecodeReason, Decoder, EncodeError, Encoder, Message, Request};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventHistoryRequest {
    /// The controller whose events the broker is to relay, or [`Self::THIS_BROKER`].
    pub controller_id: i32,
    pub age_max_us: i64,
}

impl EventHistoryRequest {
    pub const THIS_BROKER: i32 = -1;
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventHistoryResponse {
    pub error_code: i16,
    /// The time from the arrival of the request until the events were read.
    pub delay_us: i64,
    /// The registered brokers, including fenced ones.
    pub brokers: Vec<i32>,
    pub controllers: Vec<i32>,
    /// A JSON list of the server's processes, each with its events.
    pub processes: Bytes,
}

impl Request for EventHistoryRequest {
    type Response = EventHistoryResponse;
}

impl Message for EventHistoryRequest {
    const NAME: &'static str = "EventHistoryRequest";
    const API_KEY: i16 = ApiKey::JanusEventHistory.code();
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: i16 = i16::MAX;

    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(d.error(DecodeReason::UnsupportedVersion { message: Self::NAME, version }));
        }
        Ok(Self { controller_id: d.i32()?, age_max_us: d.i64()? })
    }

    fn encode(&self, e: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
        e.i32(self.controller_id);
        e.i64(self.age_max_us);
        Ok(())
    }
}

impl Message for EventHistoryResponse {
    const NAME: &'static str = "EventHistoryResponse";
    const API_KEY: i16 = EventHistoryRequest::API_KEY;
    const VERSIONS: RangeInclusive<i16> = EventHistoryRequest::VERSIONS;
    const FLEXIBLE_FROM: i16 = i16::MAX;

    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        Ok(Self {
            error_code: d.i16()?,
            delay_us: d.i64()?,
            brokers: d.array(false, version, 4, |d, _| d.i32())?,
            controllers: d.array(false, version, 4, |d, _| d.i32())?,
            processes: d.bytes(false)?,
        })
    }

    fn encode(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        e.i16(self.error_code);
        e.i64(self.delay_us);
        for ids in [&self.brokers, &self.controllers] {
            e.array(ids, false, version, |id, e, _| {
                e.i32(*id);
                Ok(())
            })?;
        }
        e.bytes(&self.processes, false)
    }
}

//! Request and response headers.
//!
//! The API and its version determine the header version, with two special cases. The client id is
//! never a compact string, even in flexible versions. An ApiVersions response always has header
//! version 0, because the client does not yet know the broker's versions (KIP-511).

use crate::{ApiKey, DecodeError, DecodeReason, Decoder, EncodeError, Encoder, Str};

/// The header that precedes every request body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API that is called.
    pub api_key: ApiKey,
    /// The API version. Decoding does not check that the broker supports it.
    pub api_version: i16,
    /// The id that the response echoes, so that the client can match it to the request.
    pub correlation_id: i32,
    /// The client's name for itself, used in quotas and logs.
    pub client_id: Option<Str>,
}

impl RequestHeader {
    /// Reads the header of any API of the protocol; the body follows in the decoder.
    pub fn decode(d: &mut Decoder) -> Result<Self, DecodeError> {
        let position = d.position();
        let api_key = ApiKey::try_from(d.i16()?)
            .map_err(|key| DecodeError { position, reason: DecodeReason::UnknownApiKey(key) })?;
        let api_version = d.i16()?;
        let correlation_id = d.i32()?;
        let client_id = d.nullable_string(false)?;
        if api_version >= api_key.flexible_from() {
            d.skip_tags()?;
        }
        Ok(Self { api_key, api_version, correlation_id, client_id })
    }

    /// Writes the header; the body has to follow.
    pub fn encode(&self, e: &mut Encoder) -> Result<(), EncodeError> {
        e.i16(self.api_key.code());
        e.i16(self.api_version);
        e.i32(self.correlation_id);
        e.nullable_string(self.client_id.as_ref(), false)?;
        if self.api_version >= self.api_key.flexible_from() {
            e.no_tags();
        }
        Ok(())
    }
}

/// Returns the response header version: 1 if the header has tagged fields, otherwise 0.
pub fn response_header_version(api_key: ApiKey, api_version: i16) -> i16 {
    let flexible = api_version >= api_key.flexible_from();
    i16::from(flexible && api_key != ApiKey::ApiVersions)
}

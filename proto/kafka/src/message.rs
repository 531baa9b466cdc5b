//! The traits that the generated message types implement.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::{DecodeError, Decoder, EncodeError, Encoder};

/// A request or response body.
pub trait Message: Sized {
    /// The name in Kafka's schemas, `ProduceRequest` for example.
    const NAME: &'static str;
    /// The API that the message belongs to.
    const API_KEY: i16;
    /// The versions that can be read and written.
    const VERSIONS: RangeInclusive<i16>;
    /// The first version with compact lengths and tagged fields (KIP-482), or `i16::MAX`.
    const FLEXIBLE_FROM: i16;

    /// Reads a body. Fields that the version lacks get their default; unknown tagged fields are
    /// skipped.
    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError>;

    /// Writes a body. If the version lacks a field, an ignorable field is omitted. For any other
    /// field, a non-default value is an error.
    fn encode(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError>;
}

/// A request body, linked to its response type.
pub trait Request: Message {
    /// The response type, which is encoded in the same version as the request.
    type Response: Message;
}

/// A versioned structure that is stored in a record or embedded in a byte field, instead of being
/// sent as a request or response.
pub trait Data: Sized {
    /// The name in Kafka's schemas, `OffsetCommitValue` for example.
    const NAME: &'static str;
    /// The versions that can be read and written.
    const VERSIONS: RangeInclusive<i16>;
    /// The first version with compact lengths and tagged fields (KIP-482), or `i16::MAX`.
    const FLEXIBLE_FROM: i16;

    /// Reads the value without the version that precedes it; see [`Message::decode`].
    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError>;

    /// Writes the value without the version that precedes it; see [`Message::encode`].
    fn encode(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError>;

    /// Decodes a value that is prefixed with its two-byte schema version.
    fn from_versioned(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(bytes);
        let version = d.i16()?;
        Self::decode(&mut d, version)
    }

    /// Like [`Data::from_versioned`], but decodes an unknown newer version as the latest known one.
    /// This suits the consumer protocol, whose new versions only append fields.
    fn from_versioned_or_newer(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut d = Decoder::new(bytes);
        let version = d.i16()?.min(*Self::VERSIONS.end());
        Self::decode(&mut d, version)
    }

    /// Encodes the value, prefixed with its two-byte schema version.
    fn to_versioned(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut e = Encoder::new();
        e.i16(version);
        self.encode(&mut e, version)?;
        Ok(e.finish().to_bytes())
    }
}

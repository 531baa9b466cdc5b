//! Kafka's wire protocol: every message that clients, tools and brokers exchange.
//!
//! ```text
//! schemas/*.schema -------build/--------> messages
//!                                             |
//! socket bytes -> Decoder -> RequestHeader -> ProduceRequest  -> broker
//! socket bytes <- Chunks  <- Encoder       <- ProduceResponse <-
//! ```
//!
//! Read [`messages`] for what exists, `decoder` and `encoder` for how the wire types look and what
//! keeps hostile input harmless, `header` and `frame` for whole requests, `served` for what is served.
//!
//! Strings ([`Str`]) and byte fields are slices of the received frame; record sets ([`Chunks`])
//! leave without being copied. A value that is kept for long keeps its whole frame, so copy it
//! then.
//!
//! What this crate does not do: it neither looks into record batches nor opens sockets, and it has
//! no RPCs of controllers. Unknown tagged fields are not kept.

mod json;
pub mod messages;

mod api;
pub mod backup;
mod chunks;
pub mod client_metrics;
mod decoder;
mod encoder;
mod error_code;
pub mod event_history;
pub mod events;
mod frame;
mod header;
mod message;
mod offsets_key;
mod served;

pub use bytestring::ByteString as Str;

pub use api::ApiKey;
pub use chunks::{Chunks, FileRegion, Piece, RegionFile};
pub use decoder::{DecodeError, DecodeReason, Decoder, HEAP_ALLOWANCE, HEAP_PER_FRAME_BYTE, Tag};
pub use encoder::{EncodeError, Encoder, Tags};
pub use error_code::ErrorCode;
pub use frame::{decode_response, encode_request, encode_response};
pub use header::{RequestHeader, response_header_version};
pub use message::{Data, Message, Request};
pub use offsets_key::OffsetsKey;
pub use served::{
    SERVED, SupportedApi, api_versions_response, encode_api_versions_fallback, find_supported_api,
};

/// A topic id and a partition index. A topic id, unlike a topic name, is never reused.
pub type PartitionId = (uuid::Uuid, i32);

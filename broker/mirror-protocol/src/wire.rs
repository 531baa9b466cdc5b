//! The encoding: a message in postcard, followed by the record set of each append.

use std::ops::RangeInclusive;

use kafka::{ApiKey, DecodeError, DecodeReason, Decoder, EncodeError, Encoder, Message, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{MirrorRequest, MirrorResponse};

/// The limit on a request without its record sets, which is checked before it is authorized.
const REQUEST_BYTES_MAX: usize = 1 << 20;
const RESPONSE_BYTES_MAX: usize = 256 << 20;

impl Request for MirrorRequest {
    type Response = MirrorResponse;
}

impl Message for MirrorRequest {
    const NAME: &'static str = "MirrorRequest";
    const API_KEY: i16 = ApiKey::JanusMirror.code();
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: i16 = i16::MAX;

    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        let mut request = decode_fields(d, version, REQUEST_BYTES_MAX)?;
        if let Self::Append(appends) = &mut request {
            for append in appends {
                append.records = d.records(false)?;
            }
        }
        Ok(request)
    }

    fn encode(&self, e: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
        encode_fields(self, e)?;
        match self {
            Self::Append(appends) => {
                appends.iter().try_for_each(|it| e.records(&it.records, false))
            }
            _ => Ok(()),
        }
    }
}

impl Message for MirrorResponse {
    const NAME: &'static str = "MirrorResponse";
    const API_KEY: i16 = MirrorRequest::API_KEY;
    const VERSIONS: RangeInclusive<i16> = MirrorRequest::VERSIONS;
    const FLEXIBLE_FROM: i16 = i16::MAX;

    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        decode_fields(d, version, RESPONSE_BYTES_MAX)
    }

    fn encode(&self, e: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
        encode_fields(self, e)
    }
}

fn decode_fields<M: Message + DeserializeOwned>(
    d: &mut Decoder,
    version: i16,
    bytes_max: usize,
) -> Result<M, DecodeError> {
    if !M::VERSIONS.contains(&version) {
        return Err(d.error(DecodeReason::UnsupportedVersion { message: M::NAME, version }));
    }
    let bytes = d.bytes(false)?;
    if bytes.len() > bytes_max {
        return Err(d.error(DecodeReason::TooMuchMemory));
    }
    postcard::from_bytes(&bytes).map_err(|_| d.error(DecodeReason::InvalidPayload))
}

fn encode_fields(message: &impl Serialize, e: &mut Encoder) -> Result<(), EncodeError> {
    e.bytes(&postcard::to_vec(message).expect("plain data can be encoded"), false)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use metadata::Uuid;

    use super::*;
    use crate::{Append, PartitionId};

    #[test]
    fn an_append_keeps_its_bytes_and_a_cut_one_is_an_error() {
        let request = MirrorRequest::Append(vec![Append {
            partition: PartitionId { topic_id: Uuid::from_u128(1), index: 2 },
            leader_epoch: 3,
            log_end_offset: 4,
            source_start_offset: 1,
            records: Bytes::from_static(b"ab").into(),
        }]);
        let mut encoder = Encoder::new();
        request.encode(&mut encoder, 0).unwrap();
        let bytes = encoder.finish().to_bytes();
        let id = [&[16][..], &[0; 15], &[1]].concat();
        assert_eq!(
            bytes,
            [&[0, 0, 0, 23, 4, 1], &id[..], &[4, 6, 8, 2, 0, 0, 0, 2], b"ab"].concat()
        );
        assert_eq!(MirrorRequest::decode(&mut Decoder::new(bytes.clone()), 0).unwrap(), request);
        for len in 0..bytes.len() {
            assert!(MirrorRequest::decode(&mut Decoder::new(bytes.slice(..len)), 0).is_err());
        }
    }
}

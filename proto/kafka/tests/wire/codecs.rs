//! One table with the codec of every message, and its schema.

use bytes::{Bytes, BytesMut};
use kafka::messages::*;
use kafka::{Data, DecodeError, Decoder, EncodeError, Encoder, Message};

use crate::schema;

/// The result of decoding a message and encoding it again.
#[derive(Debug)]
pub(crate) enum RecodeOutcome {
    Written(Bytes),
    Unreadable(DecodeError),
    Unwritable(EncodeError),
}

/// The schema and the generated codec of one message type, as function pointers, so that tests can
/// iterate over all message types.
pub(crate) struct Codec {
    pub(crate) schema: schema::Message,
    /// Decodes a message in one version and encodes it in another. Given `None`, it encodes the
    /// default message.
    pub(crate) recode: fn(Option<&Bytes>, i16, i16) -> RecodeOutcome,
    /// Decodes the bytes completely, re-encodes the value and decodes it again. Asserts that the
    /// two decoded values are equal.
    pub(crate) read_twice: fn(&Bytes, i16),
    /// Reads bytes and drops the value.
    pub(crate) read: fn(Bytes, i16) -> Result<(), DecodeError>,
    /// The codec of the third-party crate `kafka-protocol` for this message, and the versions that
    /// it supports. `None` for data that is neither a request nor a response.
    pub(crate) reference: Option<ReferenceCodec>,
}

pub(crate) struct ReferenceCodec {
    pub(crate) versions: kafka_protocol::protocol::VersionRange,
    pub(crate) recode: fn(&Bytes, i16) -> Result<Bytes, String>,
}

pub(crate) fn all_codecs() -> Vec<Codec> {
    let files = schema::read_directory("schemas".as_ref());
    let mut schemas: Vec<_> = files.into_iter().flat_map(|file| file.messages).collect();
    let mut codecs = Vec::new();
    let mut take = |name: &str| {
        let at = schemas.iter().position(|schema| schema.name == name).expect("a schema");
        schemas.swap_remove(at)
    };

    macro_rules! apis {
        ($($request:ident $response:ident;)*) => { $(
            let (request, response) = (take(stringify!($request)), take(stringify!($response)));
            let reference = reference_codec::<kafka_protocol::messages::$request>();
            codecs.push(message_codec::<$request>(request, reference));
            let reference = reference_codec::<kafka_protocol::messages::$response>();
            codecs.push(message_codec::<$response>(response, reference));
        )* };
    }
    kafka::with_every_api!(apis);

    macro_rules! data {
        ($($name:ident)*) => { $(codecs.push(data_codec::<$name>(take(stringify!($name))));)* };
    }
    data! {
        ConsumerProtocolSubscription ConsumerProtocolAssignment
        LegacyOffsetCommitKey LegacyOffsetCommitValue
        OffsetCommitKey OffsetCommitValue
        GroupMetadataKey GroupMetadataValue
        ConsumerGroupMetadataKey ConsumerGroupMetadataValue
        ConsumerGroupPartitionMetadataKey ConsumerGroupPartitionMetadataValue
        ConsumerGroupMemberMetadataKey ConsumerGroupMemberMetadataValue
        ConsumerGroupTargetAssignmentMetadataKey ConsumerGroupTargetAssignmentMetadataValue
        ConsumerGroupTargetAssignmentMemberKey ConsumerGroupTargetAssignmentMemberValue
        ConsumerGroupCurrentMemberAssignmentKey ConsumerGroupCurrentMemberAssignmentValue
        ConsumerGroupRegularExpressionKey ConsumerGroupRegularExpressionValue
        ShareGroupMemberMetadataKey ShareGroupMemberMetadataValue
        ShareGroupMetadataKey ShareGroupMetadataValue
        ShareGroupTargetAssignmentMetadataKey ShareGroupTargetAssignmentMetadataValue
        ShareGroupTargetAssignmentMemberKey ShareGroupTargetAssignmentMemberValue
        ShareGroupCurrentMemberAssignmentKey ShareGroupCurrentMemberAssignmentValue
        ShareGroupStatePartitionMetadataKey ShareGroupStatePartitionMetadataValue
        StreamsGroupMetadataKey StreamsGroupMetadataValue
        StreamsGroupMemberMetadataKey StreamsGroupMemberMetadataValue
        StreamsGroupTargetAssignmentMetadataKey StreamsGroupTargetAssignmentMetadataValue
        StreamsGroupTargetAssignmentMemberKey StreamsGroupTargetAssignmentMemberValue
        StreamsGroupCurrentMemberAssignmentKey StreamsGroupCurrentMemberAssignmentValue
        StreamsGroupTopologyKey StreamsGroupTopologyValue
        ShareSnapshotKey ShareSnapshotValue
        ShareUpdateKey ShareUpdateValue
        TransactionLogKey TransactionLogValue
    }
    assert!(schemas.is_empty(), "schemas without a codec here: {schemas:?}");
    codecs
}

fn reference_codec<T>() -> ReferenceCodec
where
    T: kafka_protocol::protocol::Message
        + kafka_protocol::protocol::Decodable
        + kafka_protocol::protocol::Encodable,
{
    ReferenceCodec { versions: T::VERSIONS, recode: recode_with_reference::<T> }
}

fn message_codec<M>(schema: schema::Message, reference: ReferenceCodec) -> Codec
where
    M: Message + Default + PartialEq + std::fmt::Debug,
{
    assert_eq!(M::VERSIONS, schema.versions.min..=schema.versions.max, "{}", M::NAME);
    assert_eq!((M::API_KEY, M::FLEXIBLE_FROM), (schema.key, schema.flexible_from()), "{}", M::NAME);
    Codec {
        schema,
        recode: |bytes, from, to| recode(bytes, from, to, M::decode, M::encode),
        read_twice: |bytes, version| assert_round_trip(bytes, version, M::decode, M::encode),
        read: |bytes, version| M::decode(&mut Decoder::new(bytes), version).map(drop),
        reference: Some(reference),
    }
}

fn data_codec<D: Data + Default + PartialEq + std::fmt::Debug>(schema: schema::Message) -> Codec {
    assert_eq!(D::VERSIONS, schema.versions.min..=schema.versions.max, "{}", D::NAME);
    assert_eq!(D::FLEXIBLE_FROM, schema.flexible_from(), "{}", D::NAME);
    Codec {
        schema,
        recode: |bytes, from, to| recode(bytes, from, to, D::decode, D::encode),
        read_twice: |bytes, version| assert_round_trip(bytes, version, D::decode, D::encode),
        read: |bytes, version| D::decode(&mut Decoder::new(bytes), version).map(drop),
        reference: None,
    }
}

type Decode<T> = fn(&mut Decoder, i16) -> Result<T, DecodeError>;
type Encode<T> = fn(&T, &mut Encoder, i16) -> Result<(), EncodeError>;

fn recode<T: Default>(
    bytes: Option<&Bytes>,
    from: i16,
    to: i16,
    decode: Decode<T>,
    encode: Encode<T>,
) -> RecodeOutcome {
    let value = match bytes.map(|bytes| decode(&mut Decoder::new(bytes.clone()), from)) {
        None => T::default(),
        Some(Ok(value)) => value,
        Some(Err(error)) => return RecodeOutcome::Unreadable(error),
    };
    let mut e = Encoder::new();
    match encode(&value, &mut e, to) {
        Ok(()) => RecodeOutcome::Written(e.finish().to_bytes()),
        Err(error) => RecodeOutcome::Unwritable(error),
    }
}

fn assert_round_trip<T: PartialEq + std::fmt::Debug>(
    bytes: &Bytes,
    version: i16,
    decode: Decode<T>,
    encode: Encode<T>,
) {
    let mut d = Decoder::new(bytes.clone());
    let value = decode(&mut d, version).unwrap();
    assert_eq!(d.remaining(), 0, "bytes left behind {value:?}");
    let mut e = Encoder::new();
    encode(&value, &mut e, version).unwrap();
    let length = e.len();
    let written = e.finish();
    assert_eq!(written.len(), length);
    assert_eq!(decode(&mut Decoder::new(written.to_bytes()), version).unwrap(), value);
}

fn recode_with_reference<T>(bytes: &Bytes, version: i16) -> Result<Bytes, String>
where
    T: kafka_protocol::protocol::Decodable + kafka_protocol::protocol::Encodable,
{
    let mut rest = bytes.clone();
    let value = T::decode(&mut rest, version).map_err(|error| format!("{error:#}"))?;
    if !rest.is_empty() {
        return Err(format!("{} bytes left", rest.len()));
    }
    let mut written = BytesMut::new();
    value.encode(&mut written, version).map_err(|error| format!("{error:#}"))?;
    Ok(written.freeze())
}

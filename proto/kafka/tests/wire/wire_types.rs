//! Tests the exact encoding of each wire type, and the errors for invalid input.

use bytes::Bytes;
use kafka::messages::consumer_protocol_assignment::{ConsumerProtocolAssignment, TopicPartition};
use kafka::messages::{
    ConsumerProtocolSubscription, FetchRequest, GroupMetadataKey, JoinGroupResponse,
    MetadataRequest, OffsetCommitKey, OffsetCommitValue, OffsetFetchRequest, ProduceRequest,
};
use kafka::{
    Chunks, Data, DecodeError, DecodeReason, Decoder, EncodeError, Encoder, Message, OffsetsKey,
    Str,
};
use proptest::prelude::*;

fn encoded_bytes(write: impl FnOnce(&mut Encoder)) -> Vec<u8> {
    let mut e = Encoder::new();
    write(&mut e);
    e.finish().to_bytes().to_vec()
}

fn decoder(bytes: &[u8]) -> Decoder {
    Decoder::new(Bytes::copy_from_slice(bytes))
}

fn error_reason<T: std::fmt::Debug>(result: Result<T, DecodeError>) -> DecodeReason {
    result.unwrap_err().reason
}

#[test]
fn varints_match_the_protocol_buffers_encoding() {
    for (value, bytes) in [
        (0, vec![0]),
        (127, vec![0x7f]),
        (128, vec![0x80, 1]),
        (300, vec![0xac, 2]),
        (u32::MAX, vec![0xff, 0xff, 0xff, 0xff, 0x0f]),
    ] {
        assert_eq!(encoded_bytes(|e| e.unsigned_varint(value)), bytes);
        assert_eq!(decoder(&bytes).unsigned_varint(), Ok(value));
    }
    assert_eq!(encoded_bytes(|e| e.varint(-1)), [1]);
    assert_eq!(encoded_bytes(|e| e.varint(1)), [2]);
    assert_eq!(encoded_bytes(|e| e.varlong(i64::MIN)), [[0xff; 9].as_slice(), &[1]].concat());
}

proptest! {
    #[test]
    fn zigzag_varints_round_trip(int in any::<i32>(), long in any::<i64>()) {
        prop_assert_eq!(decoder(&encoded_bytes(|e| e.varint(int))).varint(), Ok(int));
        prop_assert_eq!(decoder(&encoded_bytes(|e| e.varlong(long))).varlong(), Ok(long));
    }
}

#[test]
fn overlong_varints_are_errors() {
    let bytes = [0x80; 20];
    assert_eq!(error_reason(decoder(&bytes).unsigned_varint()), DecodeReason::VarintTooLong(5));
    assert_eq!(error_reason(decoder(&bytes).varlong()), DecodeReason::VarintTooLong(10));
    let cut = error_reason(decoder(&bytes[..3]).varint());
    assert_eq!(cut, DecodeReason::Truncated { wanted: 4, remaining: 3 });
}

#[test]
fn malformed_text_is_replaced_as_kafka_replaces_it() {
    let text = decoder(&[0, 3, b'a', 0xff, b'b']).string(false).unwrap();
    assert_eq!(&text[..], "a\u{fffd}b");
}

#[test]
fn a_decode_error_reports_its_reason_and_position() {
    // The transactional id declares 200 bytes, but only three follow.
    let error = ProduceRequest::decode(&mut decoder(&[0, 200, 1, 2, 3]), 3).unwrap_err();
    assert_eq!(error.to_string(), "200 more bytes are needed but only 3 remain at byte 2");

    let null = OffsetFetchRequest::decode(&mut decoder(&[0xff, 0xff]), 1);
    assert_eq!(null.unwrap_err().to_string(), "null where a value is required at byte 0");

    let version = ProduceRequest::decode(&mut decoder(&[]), 2).unwrap_err();
    assert_eq!(version.to_string(), "unsupported version 2 of ProduceRequest at byte 0");
}

#[test]
fn an_array_length_without_elements_allocates_nothing() {
    // Declare an array of `i32::MAX` elements without any data. A decoder that trusted this length
    // would allocate gigabytes.
    let error = MetadataRequest::decode(&mut decoder(&[0x7f, 0xff, 0xff, 0xff]), 0).unwrap_err();
    assert!(matches!(error.reason, DecodeReason::Truncated { remaining: 0, .. }), "{error}");
}

#[test]
fn a_frame_of_tiny_values_exceeds_the_memory_budget() {
    // Encode a million empty strings. Each takes one byte on the wire but 32 in memory, so decoding
    // must exceed the memory budget.
    let mut bytes = encoded_bytes(|e| e.unsigned_varint((1 << 20) + 1));
    bytes.resize(bytes.len() + (1 << 20), 1);
    let strings = decoder(&bytes).array(true, 0, 1, |d, _| d.string(true));
    assert_eq!(error_reason(strings), DecodeReason::TooMuchMemory);
}

#[test]
fn unknown_tagged_fields_are_skipped_and_sizes_checked() {
    // `bytes` below encodes this request (a null topic list and three booleans), followed by an
    // unknown tagged field 9 of two bytes, which must be skipped.
    let known = MetadataRequest { topics: None, ..Default::default() };
    let bytes = [0, 1, 0, 0, 1, 9, 2, 7, 7];
    assert_eq!(MetadataRequest::decode(&mut decoder(&bytes), 9), Ok(known));

    // Append tagged field 0 (the cluster id) to a Fetch v12 request, with a declared size of three
    // bytes but a two-byte value. Decoding must fail.
    let mut e = Encoder::new();
    FetchRequest::default().encode(&mut e, 12).unwrap();
    let mut bytes = e.finish().to_bytes().to_vec();
    *bytes.last_mut().unwrap() = 1;
    bytes.extend([0, 3, 2, b'x', 0]);
    let left = FetchRequest::decode(&mut decoder(&bytes), 12);
    assert_eq!(error_reason(left), DecodeReason::TaggedFieldSize { tag: 0, left: 1 });
    bytes.pop();
    let at = bytes.len() - 3;
    bytes[at] = 2;
    let cluster_id = FetchRequest::decode(&mut decoder(&bytes), 12).unwrap().cluster_id;
    assert_eq!(cluster_id.as_deref(), Some("x"));
}

#[test]
fn encoding_a_value_that_the_version_cannot_represent_is_an_error() {
    let encode = |message: &dyn Fn(&mut Encoder) -> Result<(), EncodeError>| {
        message(&mut Encoder::new()).unwrap_err().to_string()
    };
    let null_topics = MetadataRequest { topics: None, ..Default::default() };
    assert_eq!(
        encode(&|e| null_topics.encode(e, 0)),
        "MetadataRequest.Topics must not be null in version 0"
    );
    let skipping = JoinGroupResponse { skip_assignment: true, ..Default::default() };
    assert_eq!(
        encode(&|e| skipping.encode(e, 8)),
        "JoinGroupResponse.SkipAssignment cannot be sent in version 8"
    );
    let long = FetchRequest { rack_id: Str::from("x".repeat(40_000)), ..Default::default() };
    assert_eq!(encode(&|e| long.encode(e, 11)), "length 40000 is too large to be sent");
    assert_eq!(encode(&|e| long.encode(e, 3)), "unsupported version 3 of FetchRequest");
    // Encoding succeeds in version 10, which lacks the ignorable `rack_id` field and so omits the
    // oversized value.
    assert_eq!(long.encode(&mut Encoder::new(), 10), Ok(()));
}

#[test]
fn consumer_offsets_keys_match_kafkas_encoding() {
    let key = OffsetsKey::OffsetCommit(OffsetCommitKey {
        group: Str::from("g"),
        topic: Str::from("t"),
        partition: 7,
    });
    let bytes = key.to_bytes().unwrap();
    assert_eq!(bytes[..], [0, 1, 0, 1, b'g', 0, 1, b't', 0, 0, 0, 7]);
    assert_eq!(OffsetsKey::from_bytes(bytes.clone()), Ok(key.clone()));
    // Key version 0, which brokers before Kafka 0.9 wrote, decodes to the same key.
    let legacy = Bytes::from([&[0, 0], &bytes[2..]].concat());
    assert_eq!(OffsetsKey::from_bytes(legacy), Ok(key));

    let key = OffsetsKey::GroupMetadata(GroupMetadataKey { group: Str::from("g") });
    assert_eq!(key.to_bytes().unwrap()[..], [0, 2, 0, 1, b'g']);
    assert_eq!(
        OffsetsKey::from_bytes(Bytes::from_static(&[0, 99, 1])),
        Ok(OffsetsKey::Unknown(99))
    );
    assert!(OffsetsKey::from_bytes(Bytes::from_static(&[0])).is_err());
}

#[test]
fn a_value_starts_with_its_version() {
    let value = OffsetCommitValue { offset: 5, commit_timestamp: 6, ..Default::default() };
    let bytes = value.to_versioned(3).unwrap();
    assert_eq!(bytes[..2], [0, 3]);
    assert_eq!(OffsetCommitValue::from_versioned(bytes), Ok(value));
    let newer = OffsetCommitValue::from_versioned(Bytes::from_static(&[0, 5]));
    assert!(matches!(error_reason(newer), DecodeReason::UnsupportedVersion { version: 5, .. }));
}

#[test]
fn a_newer_consumer_protocol_is_read_as_the_newest_known() {
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: vec![TopicPartition { topic: Str::from("t"), partitions: vec![1, 2] }],
        user_data: None,
    };
    let mut bytes = assignment.to_versioned(3).unwrap().to_vec();
    bytes[1] = 50;
    bytes.extend(b"appended by version 50");
    let read = ConsumerProtocolAssignment::from_versioned_or_newer(bytes.into());
    assert_eq!(read, Ok(assignment));
    let negative = Bytes::from_static(&[0xff, 0xff, 0, 0, 0, 0]);
    assert!(ConsumerProtocolSubscription::from_versioned_or_newer(negative).is_err());
}

#[test]
fn chunks_are_equal_by_content() {
    let cut = Chunks::from_iter([Bytes::from_static(b"ab"), Bytes::from_static(b"c")]);
    assert_eq!(cut, Chunks::from(Bytes::from_static(b"abc")));
    assert_ne!(cut, Chunks::from(Bytes::from_static(b"abd")));
    assert_eq!((cut.len(), cut.is_empty()), (3, false));
}

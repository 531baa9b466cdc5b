//! Tests that this codec and the crate `kafka-protocol` read and write the same bytes.

use kafka::SERVED;
use proptest::prelude::*;

use crate::codecs::{self, Codec, ReferenceCodec};
use crate::sample::{randomness, sample};

/// API versions that the broker supports but the crate `kafka-protocol` does not. They are compared
/// only with Kafka's Java classes.
const LACKING: &[(&str, i16)] = &[
    ("ListOffsetsRequest", 11),
    ("ListOffsetsResponse", 11),
    ("OffsetCommitRequest", 10),
    ("OffsetFetchRequest", 10),
    ("ApiVersionsRequest", 5),
    ("ApiVersionsResponse", 5),
    ("WriteTxnMarkersRequest", 2),
    ("WriteTxnMarkersResponse", 2),
    ("TxnOffsetCommitRequest", 6),
    ("TxnOffsetCommitResponse", 6),
    ("DescribeLogDirsRequest", 5),
    ("DescribeLogDirsResponse", 5),
    ("DeleteGroupsRequest", 3),
    ("DeleteGroupsResponse", 3),
    ("ShareFetchRequest", 2),
    ("ShareFetchResponse", 2),
    ("ShareAcknowledgeRequest", 2),
    ("ShareAcknowledgeResponse", 2),
    ("WriteShareGroupStateRequest", 1),
    ("WriteShareGroupStateResponse", 1),
    ("ReadShareGroupStateSummaryRequest", 1),
    ("ReadShareGroupStateSummaryResponse", 1),
    ("StreamsGroupHeartbeatRequest", 0),
    ("StreamsGroupHeartbeatResponse", 0),
    ("StreamsGroupHeartbeatRequest", 1),
    ("StreamsGroupHeartbeatResponse", 1),
    ("StreamsGroupDescribeRequest", 0),
    ("StreamsGroupDescribeResponse", 0),
    ("StreamsGroupDescribeRequest", 1),
    ("StreamsGroupDescribeResponse", 1),
    ("DescribeShareGroupOffsetsRequest", 1),
    ("DescribeShareGroupOffsetsResponse", 1),
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn encoding_matches_the_kafka_protocol_crate(randomness in randomness()) {
        for codec in codecs::all_codecs() {
            let Some(reference) = &codec.reference else { continue };
            for version in shared_versions(&codec, reference) {
                let schema = &codec.schema;
                let bytes = sample(schema, version, &randomness).bytes;
                let written = (reference.recode)(&bytes, version);
                prop_assert_eq!(written, Ok(bytes), "{} {}", schema.name, version);
            }
        }
    }
}

#[test]
fn every_served_version_is_compared() {
    let codecs = codecs::all_codecs();
    let mut lacking = Vec::new();
    for served in SERVED {
        let of_api = codecs.iter().filter(|codec| codec.schema.key == served.key.code());
        // The records of coordinators have keys of their own.
        let names = ["Request", "Response"].map(|it| format!("{}{it}", served.key));
        let of_api: Vec<_> = of_api.filter(|codec| names.contains(&codec.schema.name)).collect();
        assert_eq!(of_api.len(), 2, "{} has a request and a response", served.key);
        for version in served.min..=served.max {
            for codec in &of_api {
                let reference = codec.reference.as_ref();
                if !reference.is_some_and(|it| shared_versions(codec, it).contains(&version)) {
                    lacking.push((codec.schema.name.as_str(), version));
                }
            }
        }
    }
    assert_eq!(lacking, LACKING);
}

fn shared_versions(codec: &Codec, reference: &ReferenceCodec) -> std::ops::RangeInclusive<i16> {
    let ours = codec.schema.versions;
    ours.min.max(reference.versions.min)..=ours.max.min(reference.versions.max)
}

//! Tests that this codec and the crate `kafka-protocol` read and write the same bytes.

use kafka::SERVED;
use proptest::prelude::*;

use crate::codecs::{self, Codec, ReferenceCodec};
use crate::sample::{randomness, sample};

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
    assert_eq!(lacking, []);
}

fn shared_versions(codec: &Codec, reference: &ReferenceCodec) -> std::ops::RangeInclusive<i16> {
    let ours = codec.schema.versions;
    ours.min.max(reference.versions.min)..=ours.max.min(reference.versions.max)
}

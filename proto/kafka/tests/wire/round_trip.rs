//! Tests that decoding and re-encoding preserves the bytes of every message in every version.

use proptest::prelude::*;

use crate::codecs::{self, RecodeOutcome};
use crate::sample::{randomness, sample};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_message_round_trips(randomness in randomness()) {
        for codec in codecs::all_codecs() {
            let schema = &codec.schema;
            for version in schema.versions.min..=schema.versions.max {
                let bytes = sample(schema, version, &randomness).bytes;
                match (codec.recode)(Some(&bytes), version, version) {
                    RecodeOutcome::Written(written) => {
                        prop_assert_eq!(written, &bytes, "{} {}", schema.name, version);
                    }
                    other => prop_assert!(false, "{} {version}: {other:?}", schema.name),
                }
                (codec.read_twice)(&bytes, version);
            }
        }
    }
}

//! The messages of Janus's own APIs that are JSON in a Kafka frame.

/// Implements [`crate::Message`] for a serde type of at most `$bytes_max`. The caller depends on
/// `serde_json`.
#[macro_export]
macro_rules! json_message {
    ($message:ident, $api:expr, $bytes_max:expr) => {
        impl $crate::Message for $message {
            const NAME: &'static str = stringify!($message);
            const API_KEY: i16 = $api.code();
            const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
            const FLEXIBLE_FROM: i16 = i16::MAX;

            fn decode(d: &mut $crate::Decoder, version: i16) -> Result<Self, $crate::DecodeError> {
                if !Self::VERSIONS.contains(&version) {
                    let message = Self::NAME;
                    return Err(
                        d.error($crate::DecodeReason::UnsupportedVersion { message, version })
                    );
                }
                let json = d.bytes(false)?;
                if json.len() > $bytes_max {
                    return Err(d.error($crate::DecodeReason::TooMuchMemory));
                }
                serde_json::from_slice(&json)
                    .map_err(|_| d.error($crate::DecodeReason::InvalidJson))
            }

            fn encode(
                &self,
                e: &mut $crate::Encoder,
                _version: i16,
            ) -> Result<(), $crate::EncodeError> {
                e.bytes(&serde_json::to_vec(self).expect("plain data is valid JSON"), false)
            }
        }
    };
}

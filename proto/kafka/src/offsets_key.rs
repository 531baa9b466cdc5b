//! Keys of the records in `__consumer_offsets`.
//!
//! Two bytes in front of a key say what kind of record it is. The value of a record starts with
//! its schema version instead, which [`Data::from_versioned`] reads.

use bytes::Bytes;

use crate::messages::{self, LegacyOffsetCommitKey, OffsetCommitKey};
use crate::{Data, DecodeError, Decoder, EncodeError, Encoder};

const LEGACY_OFFSET_COMMIT: i16 = 0;

macro_rules! offsets_keys {
    ($($(#[$doc:meta])* $number:literal $variant:ident $key:ident;)*) => {
        /// The key of a record of `__consumer_offsets`.
        #[derive(Clone, Debug, PartialEq)]
        pub enum OffsetsKey {
            $($(#[$doc])* $variant(messages::$key),)*
            /// Any other record type, by its number.
            Unknown(i16),
        }

        impl OffsetsKey {
            /// Reads the key of a record.
            pub fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
                let mut d = Decoder::new(bytes);
                match d.i16()? {
                    LEGACY_OFFSET_COMMIT => {
                        let LegacyOffsetCommitKey { group, topic, partition } =
                            Data::decode(&mut d, 0)?;
                        Ok(Self::OffsetCommit(OffsetCommitKey { group, topic, partition }))
                    }
                    $($number => Data::decode(&mut d, 0).map(Self::$variant),)*
                    number => Ok(Self::Unknown(number)),
                }
            }

            /// Encodes the record key. For an unknown record type, only the type number is written.
            pub fn to_bytes(&self) -> Result<Bytes, EncodeError> {
                let mut e = Encoder::new();
                match self {
                    $(Self::$variant(key) => {
                        e.i16($number);
                        key.encode(&mut e, 0)?;
                    })*
                    Self::Unknown(number) => e.i16(*number),
                }
                Ok(e.finish().to_bytes())
            }
        }
    };
}

offsets_keys! {
    /// An offset that a group committed for a partition.
    1 OffsetCommit OffsetCommitKey;
    /// The state of a classic group.
    2 GroupMetadata GroupMetadataKey;
    /// The epoch of a consumer group.
    3 ConsumerGroup ConsumerGroupMetadataKey;
    /// The subscribed topics of a consumer group, which only Kafka 4.0 and older write.
    4 PartitionMetadata ConsumerGroupPartitionMetadataKey;
    /// The subscription of a member.
    5 MemberMetadata ConsumerGroupMemberMetadataKey;
    /// The epoch of a target assignment.
    6 TargetAssignmentMetadata ConsumerGroupTargetAssignmentMetadataKey;
    /// The target assignment of a member.
    7 TargetAssignmentMember ConsumerGroupTargetAssignmentMemberKey;
    /// The epoch and the current assignment of a member.
    8 CurrentMemberAssignment ConsumerGroupCurrentMemberAssignmentKey;
    /// The subscription of a share group's member.
    10 ShareMemberMetadata ShareGroupMemberMetadataKey;
    /// The epoch of a share group.
    11 ShareGroup ShareGroupMetadataKey;
    /// The epoch of a share group's target assignment.
    12 ShareTargetAssignmentMetadata ShareGroupTargetAssignmentMetadataKey;
    /// The target assignment of a share group's member.
    13 ShareTargetAssignmentMember ShareGroupTargetAssignmentMemberKey;
    /// The epoch and the current assignment of a share group's member.
    14 ShareCurrentMemberAssignment ShareGroupCurrentMemberAssignmentKey;
    /// The partitions for which a share group has state in the share coordinator.
    15 ShareStatePartitions ShareGroupStatePartitionMetadataKey;
    /// The topics that match a regular expression.
    16 RegularExpression ConsumerGroupRegularExpressionKey;
    /// The epoch of a streams group.
    17 StreamsGroup StreamsGroupMetadataKey;
    /// The identity, process and endpoint of a streams group's member.
    19 StreamsMemberMetadata StreamsGroupMemberMetadataKey;
    /// The epoch of a streams group's target assignment.
    20 StreamsTargetAssignmentMetadata StreamsGroupTargetAssignmentMetadataKey;
    /// The target assignment of a streams group's member.
    21 StreamsTargetAssignmentMember StreamsGroupTargetAssignmentMemberKey;
    /// The epoch and the current assignment of a streams group's member.
    22 StreamsCurrentMemberAssignment StreamsGroupCurrentMemberAssignmentKey;
    /// The topology of a streams group.
    23 StreamsTopology StreamsGroupTopologyKey;
}

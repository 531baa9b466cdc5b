//! A share consumer's acknowledgements for one partition, and why they can be rejected.

use kafka::ErrorCode;

use crate::ranges::RangeMap;

/// The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    Accept = 1,
    /// The record is to be delivered again.
    Release = 2,
    /// The record cannot be processed, and is not to be delivered again.
    Reject = 3,
    /// The consumer needs more time (KIP-1222).
    Renew = 4,
}

impl AcknowledgeType {
    /// Every type, at the index of its number.
    pub const ALL: [Self; 5] = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgeError {
    #[error("invalid acknowledgement batch: {0}")]
    Malformed(&'static str),
    #[error("offset {0} has not been delivered")]
    NotDelivered(i64),
    #[error(
        "this member has no lock on offset {0}; the lock has expired, or the share session or the \
         partition's leader has changed"
    )]
    NotAcquired(i64),
    #[error("share.renew.acknowledge.enable is false for this group")]
    RenewalDisabled,
}

impl AcknowledgeError {
    pub fn code(self) -> ErrorCode {
        match self {
            Self::Malformed(_) | Self::NotDelivered(_) => ErrorCode::InvalidRequest,
            Self::NotAcquired(_) | Self::RenewalDisabled => ErrorCode::InvalidRecordState,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acknowledgements(pub RangeMap<AcknowledgeType>);

impl Acknowledgements {
    /// Reads batches of a first offset, a last offset, and either one type for all offsets or one
    /// for each. `may_renew` is the request's flag that announces renewals.
    pub fn parse<'a>(
        batches: impl IntoIterator<Item = (i64, i64, &'a [i8])>,
        may_renew: bool,
    ) -> Result<Self, AcknowledgeError> {
        use AcknowledgeError::Malformed;
        let mut ranges = RangeMap::default();
        for (first, last, codes) in batches {
            if !(0..=last).contains(&first) || last == i64::MAX {
                return Err(Malformed("its offsets are not a range"));
            } else if ranges.end().is_some_and(|end| first < end) {
                return Err(Malformed("it starts before the end of the previous batch"));
            } else if codes.len() != 1 && codes.len() as i64 != last - first + 1 {
                return Err(Malformed("it needs one type, or one for each offset"));
            }
            for (offset, code) in (first..).zip(codes) {
                let kind = usize::try_from(*code).ok().and_then(|it| AcknowledgeType::ALL.get(it));
                let kind = *kind.ok_or(Malformed("it has an unknown type"))?;
                if kind == AcknowledgeType::Renew && !may_renew {
                    return Err(Malformed("it renews a lock, but IsRenewAck is not set"));
                }
                ranges.push(offset..if codes.len() == 1 { last } else { offset } + 1, kind);
            }
        }
        Ok(Self(ranges))
    }
}

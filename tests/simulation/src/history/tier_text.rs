//! The text form of the faults of the bucket.
//!
//! ```text
//! bucket-outage
//! late-writes on broker-1
//! take-bucket
//! ```

use std::fmt::{self, Display, Formatter};

use super::text::LineParser;
use super::{BucketFault, FaultKind};

impl BucketFault {
    pub const NAMES: [(Self, &'static str); 5] = [
        (Self::Outage, "bucket-outage"),
        (Self::Slow, "slow-bucket"),
        (Self::LostResponses, "lost-responses"),
        (Self::LateWrites, "late-writes"),
        (Self::CorruptUploads, "corrupt-uploads"),
    ];
}

impl Display for BucketFault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAMES[*self as usize].1)
    }
}

impl LineParser<'_> {
    /// `None` if `name` is not that of a [`BucketFault`].
    pub(super) fn bucket_fault(&mut self, name: &str) -> Result<Option<FaultKind>, String> {
        let Some((fault, _)) = BucketFault::NAMES.into_iter().find(|it| it.1 == name) else {
            return Ok(None);
        };
        let on = if self.consume_keyword("on") { Some(self.read()?) } else { None };
        Ok(Some(FaultKind::Bucket { fault, on }))
    }
}

//! The transaction coordinator's timers, with deadlines on the monotonic clock.

use coordinator_state::ReplyToken;

use crate::metadata::Name;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// A request for this transactional id times out.
    Request(ReplyToken, Name),
    /// The ongoing transaction of this id times out.
    Transaction(Name),
    /// The periodic removal of idle transactional ids.
    Expiration,
}

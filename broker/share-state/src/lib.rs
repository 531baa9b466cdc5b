//! The delivery of records to share groups (KIP-932), as pure state machines.
//!
//! ```text
//!  share consumer --ShareFetch, ShareAcknowledge--> partition leader: one SharePartition per group
//!                                                        | reads and writes its StoredState
//!  group coordinator --initializes, deletes--> share coordinator --> __share_group_state
//! ```
//!
//! | Subject | Modules |
//! |---|---|
//! | Values for ranges of offsets | `ranges`, `stored` |
//! | The partition leader | `partition`, `acknowledgement`, `session`, `settings` |
//! | The share coordinator | `operation`, `transitions`, `coordinator`, `records`, `wire` |
//!
//! The members of a share group and their assignments belong to the crate `group_state`.

mod acknowledgement;
mod coordinator;
mod operation;
mod partition;
mod ranges;
mod records;
mod session;
mod settings;
mod stored;
mod transitions;
mod wire;

pub use acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements};
pub use coordinator::{Coordinator, CoordinatorConfig};
pub use operation::{EpochStart, Operation, Reply, Request, SharePartitionKey, StateReply};
pub use partition::{
    AcquiredRange, Claim, DeadLetterCause, DeadLetters, DroppedRecords, LogBatch, LogRead,
    SessionId, SharePartition,
};
pub use ranges::RangeMap;
pub use records::RecordError;
pub use session::{FINAL_EPOCH, INITIAL_EPOCH, SessionPartitions, next_epoch};
pub use settings::{
    COPY_RECORD, DEAD_LETTER_TOPIC, DeliveryConfig, DeliveryLimits, OFFSET_RESET, OffsetReset,
    SettingError,
};
pub use stored::{Delivery, RecordState, StoredState, UNKNOWN_START};
pub use wire::StateRequest;

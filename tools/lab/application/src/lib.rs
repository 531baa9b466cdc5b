//! Records what an unmodified Kafka application sends and receives, and checks its records.
//!
//! ```text
//!  Process ──> Proxy ──> brokers <── read_back
//!                │                       │
//!                └────> Recording <──────┘
//!                           │
//!                         check ──> Verdict
//! ```
//!
//! Read `event` first. `activity`, `check`, `progress` and `proxy::session` do no I/O.

mod activity;
mod check;
pub mod event;
pub mod file;
mod library;
mod narration;
mod process;
mod progress;
mod proxy;
mod read_back;
mod recording;
pub mod token;

pub use check::{
    ClientSideCause, Evidence, Finding, LatencyPercentiles, Occasion, ReadSummary, RecordWait,
    TopicSummary, Verdict, Waits, WriteSummary, check, check_and_measure,
};
pub use event::{Allowance, FindingKind};
pub use library::Library;
pub use narration::notable_client_events;
pub use process::ProcessTree;
pub use progress::ApplicationProgress;
pub use proxy::{Aim, Interception, Proxy, Route, Side};
pub use read_back::{ReadBackError, read_back, read_topic};
pub use recording::Recording;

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
//! Read `event` first. `check` and `proxy::session` do no I/O.

mod check;
pub mod event;
pub mod file;
mod process;
mod proxy;
mod read_back;
mod recording;

pub use check::{ClientSideCause, Finding, LatencyPercentiles, Verdict, check};
pub use event::FindingKind;
pub use process::ProcessTree;
pub use proxy::Proxy;
pub use read_back::{ReadBackError, read_back};
pub use recording::{ApplicationProgress, Recording};

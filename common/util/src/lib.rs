//! Small helpers that know nothing about Kafka or Janus. Any crate may use them.

pub mod atomic_file;
pub mod clock;
pub mod errors;
pub mod locks;
pub mod procinfo;
pub mod text;
mod usage;
mod wait_limit;
pub mod words;

pub use usage::UsageError;
pub use wait_limit::{DEFAULT_TIMEOUT_SECONDS, set_timeout_seconds, wait_limit};

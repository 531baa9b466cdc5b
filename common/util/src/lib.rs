//! Small helpers that know nothing about Kafka or Janus. Any crate may use them.

pub mod atomic_file;
pub mod clock;
pub mod errors;
pub mod locks;
pub mod procinfo;
pub mod text;
mod usage;
pub mod words;

pub use usage::UsageError;

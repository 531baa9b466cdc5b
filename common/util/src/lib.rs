//! Small helpers that know nothing about Kafka or Janus. Any crate may use them.

pub mod atomic_file;
pub mod locks;
pub mod procinfo;
pub mod text;
pub mod words;

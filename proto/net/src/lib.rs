//! TCP between servers: name resolution, and the detection of a peer that has exited.

pub mod probe;
pub mod resolver;
pub mod zookeeper;

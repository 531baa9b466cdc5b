//! The test binary for the classic and consumer group protocols.

mod consumer;
mod scripts;
mod wire;

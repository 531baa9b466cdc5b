//! The test binary for all group protocols.

mod consumer;
mod scripts;
mod streams;
mod wire;

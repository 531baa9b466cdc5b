//! Helpers that speak the Kafka protocol themselves, or change how a program runs.

pub(crate) mod load;
pub(crate) mod preload;
pub(crate) mod wire;

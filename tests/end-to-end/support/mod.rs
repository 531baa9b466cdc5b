//! Helpers that speak the Kafka protocol themselves.

pub(crate) mod load;
pub(crate) mod wire;

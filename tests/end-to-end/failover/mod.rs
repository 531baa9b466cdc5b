//! Servers that are killed, paused or unreachable.

mod addresses;
mod environment;
mod gaps;
mod kills;
mod outages;
mod proxies;
pub(crate) mod zombies;

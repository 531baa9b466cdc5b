//! The Kafka port: accepts connections, cuts frames, keeps answers in the order of their requests.

mod connection;
mod frames;
mod listener;
mod quota;
mod transport;

pub use listener::{Bound, bind, serve};
pub use quota::ConnectionQuota;

//! The Kafka listeners: accepts and authenticates connections, splits the stream into frames, and
//! keeps responses in request order.
//!
//! ```text
//!  supervisor --> listener --> quota, TLS handshake --> connection --> session (SASL) --> api
//! ```

mod connection;
mod frames;
mod listener;
mod quota;
mod revocation;
mod send;
mod session;
mod supervisor;

pub use listener::{BoundListener, bind};
pub use supervisor::serve;

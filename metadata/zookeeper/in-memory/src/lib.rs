//! An in-memory fake of a ZooKeeper ensemble, which serves the real wire protocol in tests.
//!
//! ```text
//!   sockets <--> server <--> ensemble (sessions, watches) <--> tree (znodes, transactions)
//!                               protocol, jute (wire encoding)
//! ```
//!
//! Only `server` does I/O. Several servers may share one ensemble, so that clients can fail over.
//! The `comparison` test checks that random requests get the same responses from real ZooKeeper.
//!
//! Not supported: request types that Janus does not send (they panic), ACLs other than
//! `world:anyone`, and the stale reads that real followers may serve.

mod ensemble;
mod jute;
pub mod protocol;
mod server;
mod tree;

pub use ensemble::{ConnectionAction, ConnectionId, Ensemble};
pub use server::Server;

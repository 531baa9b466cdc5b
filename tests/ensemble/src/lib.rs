//! A ZooKeeper ensemble in memory, for tests: it speaks the real one's protocol to the real client
//! library.
//!
//! ```text
//!   sockets <--> server <--> ensemble (sessions, watches) <--> tree (znodes, transactions)
//!                               protocol, jute
//! ```
//!
//! Everything but `server` is pure. Several servers may share one ensemble, so that a client can
//! lose one of them. The test `comparison` plays random scripts to this one and to the real one,
//! and wants equal answers.
//!
//! What this does not do: requests that Janus does not send (it panics and names them), access
//! lists other than "anyone may do everything", and answers that are older than the last commit,
//! which followers may give.

mod ensemble;
mod jute;
pub mod protocol;
mod server;
mod tree;

pub use ensemble::{ConnectionId, Ensemble, Output};
pub use server::Server;

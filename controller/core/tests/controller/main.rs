//! Integration tests of this crate, in one program so that their support code is compiled once.

mod adoption;
mod batch;
mod driver;
mod features;
mod identity;
mod liveness;
mod migration;
mod service;
mod support;
mod switch;
mod takeover;
mod watch;

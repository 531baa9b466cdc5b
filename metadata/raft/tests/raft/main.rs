//! Integration tests of this crate, in one program so that their support code is compiled once.

mod addresses;
mod contract;
mod corruption;
mod crash;
mod faults;
mod quorum;
mod restore;
mod support;
mod voters;

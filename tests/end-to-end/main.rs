//! Real servers and real clients, in every mode. `JANUS_BIN_DIR` names the binaries under test.

mod clients;
mod failover;
mod lab;
mod mirroring;
mod modes;
mod operations;
mod protocol;
mod security;
mod storage;
mod support;
mod tiering;
mod tools;
mod upgrades;

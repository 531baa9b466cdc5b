//! Every key that a server, a topic, a group or a client metrics subscription can have.
//!
//! Names, types, defaults and checks are those of Kafka 4.4, the ZooKeeper keys those of 3.9.

mod authorization;
mod bucket;
mod controller;
mod group;
mod janus;
mod log;
mod network;
mod replication;
mod resource;
mod retired;
mod security;
mod server;
mod share;
mod tiering;
mod topic;
mod transaction;

use crate::key::Key;

/// The broker and controller config keys, grouped by documentation section.
pub const SERVER: &[(&str, &[Key])] = &[
    ("Server", server::KEYS),
    ("Network", network::KEYS),
    ("Controllers and ZooKeeper", controller::KEYS),
    ("Log", log::KEYS),
    ("Replication", replication::KEYS),
    ("Groups", group::KEYS),
    ("Share groups", share::KEYS),
    ("Janus", janus::KEYS),
    ("Object store", bucket::KEYS),
    ("Transactions", transaction::KEYS),
    ("Security", security::KEYS),
    ("Authorization", authorization::KEYS),
    ("Tiered storage", tiering::KEYS),
    ("Removed keys", retired::KEYS),
];

/// The topic config keys.
pub(crate) const TOPIC: &[Key] = topic::KEYS;

/// The keys of groups and of client metrics subscriptions.
pub(crate) const RESOURCE: &[Key] = resource::KEYS;

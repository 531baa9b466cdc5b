//! Tests of consumer groups, share groups and transactional offsets, through the group coordinator's public
//! interface.

pub(crate) mod harness;
mod heartbeats;
mod migration;
mod model;
mod recreated_topics;
pub(crate) mod requests;
mod share_groups;
mod transactions;

//! Tests of consumer groups, share groups and transactional offsets, through the group coordinator's public
//! interface.

mod harness;
mod heartbeats;
mod migration;
mod model;
mod recreated_topics;
mod requests;
mod share_groups;
mod transactions;

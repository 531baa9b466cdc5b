//! `janus mirror` between two local clusters.

mod failover;
mod invalid_input;
mod migration;
mod runbooks;
mod sites;
mod stops;

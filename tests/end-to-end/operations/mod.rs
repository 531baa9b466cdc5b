//! What an operator does to a running cluster, and what the manual says about it.

mod administration;
pub(crate) mod backups;
mod client_metrics;
mod configuration;
pub(crate) mod default_replication;
mod health;
mod listed_defaults;
mod machines;
mod manual;
mod metrics;
mod reassignments;
mod restores;
mod routine;
mod runbooks;
mod safe_restarts;

//! Checks of the manual that need no running program. `tests/end-to-end/operations/manual.rs` has the others.

mod alerts;
mod benchmarks;
mod compatibility;
mod condition_kinds;
mod configuration;
mod deployment;
mod examples;
mod guarantees;
mod lifetime;
mod links;
mod releases;

//! Checks of the manual that need no running program. `end_to_end/manual.rs` has the others.

mod compatibility;
mod configuration;
mod deployment;
mod examples;
mod guarantees;
mod links;
mod releases;

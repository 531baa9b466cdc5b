//! Tests of the metadata through its public interface, as one program.

mod access;
mod adoption;
mod codec;
mod control;
mod deletion_defaults;
mod features;
mod healing;
mod images;
mod memory;
mod migration;
mod mirror;
mod precondition;
mod properties;
mod support;
mod tier;

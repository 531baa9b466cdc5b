//! The `janus` commands that need no cluster.

mod support;
mod usage;

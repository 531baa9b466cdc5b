//! The subcommands, one module per group. Each parses its arguments, sends requests and prints the
//! result.

pub(crate) mod acls;
mod add_scram;
pub(crate) mod adopt;
pub(crate) mod bench;
pub(crate) mod brokers;
pub(crate) mod can_stop;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod consume;
pub(crate) mod context;
pub(crate) mod demo;
pub(crate) mod deploy;
pub(crate) mod features;
pub(crate) mod format;
pub(crate) mod groups;
pub(crate) mod lab;
pub(crate) mod metadata;
pub(crate) mod mode;
pub(crate) mod produce;
pub(crate) mod quorum;
pub(crate) mod quotas;
mod reassigning;
mod recover;
pub(crate) mod roll;
pub(crate) mod security;
pub(crate) mod servers;
pub(crate) mod shop_page;
pub(crate) mod status;
pub(crate) mod strays;
mod temporary_security;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod up;
pub(crate) mod users;
pub(crate) mod voters;

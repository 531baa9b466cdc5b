//! The commands, one file for each group. Each reads its arguments, asks, and shows the answer.

pub(crate) mod bench;
pub(crate) mod brokers;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod consume;
pub(crate) mod context;
pub(crate) mod demo;
pub(crate) mod features;
pub(crate) mod format;
pub(crate) mod groups;
pub(crate) mod lab;
pub(crate) mod metadata;
pub(crate) mod mode;
pub(crate) mod produce;
pub(crate) mod quorum;
mod recover;
pub(crate) mod servers;
pub(crate) mod shop_page;
pub(crate) mod status;
pub(crate) mod strays;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod up;
pub(crate) mod voters;

//! `janus tier`: inspects tiered storage, takes a bucket over, and restores topics from it. The
//! brokers do the work, so the command needs no credentials for the bucket.

mod brokers;
mod claim;
mod restore;
mod status;

use anyhow::Result;
use clap::Subcommand;
use tier_protocol::Offsets;

use crate::arguments::GlobalOptions;

/// Inspect tiered storage, take over its bucket, and restore topics from it
#[derive(Debug, Subcommand)]
pub(crate) enum Tier {
    Status(status::Status),
    Claim(claim::Claim),
    Restore(restore::Restore),
}

impl Tier {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::Status(it) => it.run(common).await,
            Self::Claim(it) => it.run(common).await,
            Self::Restore(it) => it.run(common).await,
        }
    }
}

/// The first and the last offset.
fn format_offsets(offsets: Offsets) -> String {
    super::strays::format_offset_range(offsets.start, offsets.end)
}

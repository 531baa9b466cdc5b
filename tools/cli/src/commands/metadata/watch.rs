//! `janus metadata watch`: every change of the metadata as it is committed, also after a failover.

use std::io::stdout;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use health::ReceivedMetadata;
use serde::Serialize;

use super::difference::Difference;
use crate::arguments::GlobalOptions;
use crate::commands::voters::Controllers;
use crate::output::{Format, print_escaped};

/// The backoff before looking for the next active controller.
const PAUSE: Duration = Duration::from_millis(100);

/// Print every metadata change as it happens, across failovers and mode switches
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus metadata watch --max 10")]
pub(crate) struct MetadataWatchCommand {
    /// Exit after this many changes [default: never]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max: Option<u64>,
}

#[derive(Serialize)]
struct JsonChangeLine<'a> {
    generation: u32,
    term: u64,
    offset: u64,
    #[serde(flatten)]
    change: &'a Difference,
}

impl MetadataWatchCommand {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let controllers = Controllers::find_waiting_for_active(common).await?;
        let (mut known, mut left) = (super::fetch(&controllers).await?, self.max);
        common.output().note("watching; press Ctrl-C to stop");
        loop {
            let updates = match Controllers::find_waiting_for_active(common).await {
                Ok(controllers) => super::stream_updates(&controllers, known.clone()).await,
                Err(error) => Err(error),
            };
            if let Ok(mut updates) = updates {
                while let Ok(Some(records)) = updates.next().await {
                    let mut image = known.image;
                    known = updates.received().clone();
                    for record in &records {
                        let change = Difference::of(&image, record);
                        image.apply(record);
                        print_change(common, &known, &change)?;
                        left = left.map(|left| left - 1);
                        if left == Some(0) {
                            return Ok(());
                        }
                    }
                }
            }
            // Back off, then look for the active controller again. There is no retry limit, because
            // an election can take any amount of time.
            tokio::time::sleep(PAUSE).await;
        }
    }
}

fn print_change(
    common: &GlobalOptions,
    known: &ReceivedMetadata,
    change: &Difference,
) -> Result<()> {
    let epoch = known.epoch.unwrap_or_default();
    let (generation, term, offset) = (epoch.generation, epoch.term, known.offset);
    let output = common.output();
    if output.format == Format::Json {
        output.write_json(&mut stdout(), &JsonChangeLine { generation, term, offset, change })?;
        return Ok(print_escaped("\n")?);
    }
    Ok(print_escaped(&format!("{offset}\t{change}\n"))?)
}

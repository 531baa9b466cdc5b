//! `janus consume --share-group`: prints the records that a share group delivers to this member.

use std::io::{BufWriter, Stdout, Write};
use std::time::Duration;

use admin_client::Client;
use admin_client::share_consumer::{Acknowledge, Record, ShareConsumer, ShareHandler};
use anyhow::Result;

use super::Consume;
use super::printing::PrintedRecord;
use crate::arguments::GlobalOptions;
use crate::commands::up::ShutdownSignals;
use crate::output::Output;

/// `max.poll.records` of Kafka's share consumer.
const RECORDS_PER_FETCH: u64 = 500;
/// How often `--until-end` asks for the group's lag.
const LAG_INTERVAL: Duration = Duration::from_millis(200);

struct Printer<'a> {
    options: &'a Consume,
    output: Output,
    out: BufWriter<Stdout>,
    left: u64,
}

impl ShareHandler for Printer<'_> {
    fn wanted(&self) -> i32 {
        self.left.min(RECORDS_PER_FETCH) as i32
    }

    fn process(
        &mut self,
        partition: i32,
        record: &Record,
        delivery_count: i16,
    ) -> Result<Acknowledge> {
        let printed = PrintedRecord {
            topic: &self.options.topic,
            partition,
            offset: record.offset,
            timestamp_ms: Some(record.timestamp).filter(|it| *it >= 0),
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: record
                .headers
                .iter()
                .map(|(key, it)| (String::from_utf8_lossy(key), it.as_deref()))
                .collect(),
            delivery_count: Some(delivery_count),
        };
        printed.write_line(&self.options.format, self.output, &mut self.out)?;
        self.left -= 1;
        Ok(match (self.options.release, self.options.reject) {
            (true, _) => Acknowledge::Release,
            (_, true) => Acknowledge::Reject,
            _ => Acknowledge::Accept,
        })
    }

    fn flush(&mut self) -> Result<()> {
        Ok(self.out.flush()?)
    }
}

pub(super) async fn consume(
    options: &Consume,
    group: &str,
    common: &GlobalOptions,
    mut client: Client,
    mut interrupts: ShutdownSignals,
) -> Result<()> {
    let mut consumer =
        ShareConsumer::new(common.bootstrap()?, client.wait_policy.clone(), group, &options.topic);
    // Each record that is acquired and not printed would use up one of its deliveries.
    consumer.is_exact = options.max.is_some();
    let (out, left) = (BufWriter::new(std::io::stdout()), options.max.unwrap_or(u64::MAX));
    let mut printer = Printer { options, output: common.output(), out, left };
    let mut drained = Ok(());
    let stop = async {
        tokio::select! {
            result = wait_until_drained(&mut client, group, &options.topic), if options.until_end => drained = result,
            () = interrupts.next() => {}
        }
    };
    consumer.run(&mut printer, stop).await?;
    drained
}

/// Waits until the group has finished every record of the topic.
async fn wait_until_drained(client: &mut Client, group: &str, topic: &str) -> Result<()> {
    loop {
        tokio::time::sleep(LAG_INTERVAL).await;
        if !client.is_share_group(group).await? {
            continue;
        }
        let mut positions = client.share_positions(group).await?;
        positions.retain(|(name, _), _| name == topic);
        if !positions.is_empty() && positions.values().all(|it| it.lag == Some(0)) {
            return Ok(());
        }
    }
}

//! `janus consume`: prints records as lines.

mod printing;
mod share;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufWriter, Write};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use admin_client::{
    Bootstrap, Client, ClientActivity, EARLIEST, Isolation, LATEST, PartitionName, Position,
    check_error_code,
};
use anyhow::{Context, Result, bail};
use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use futures::{FutureExt, StreamExt};
use kafka::messages::MetadataResponse;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};
use util::UsageError;
use util::words::plain_count_with_noun;

use self::printing::{PrintedRecord, Template};
use crate::arguments::GlobalOptions;
use crate::commands::up::ShutdownSignals;
use crate::librdkafka::OAuthContext;
use crate::output::Output;

/// The retry backoff for a partition without a leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How many records are printed before yielding to the runtime.
const RECORDS_IN_A_ROW: u64 = 1000;
/// How long the search for open transactions may delay the first record.
const OPEN_TRANSACTIONS_TIMEOUT: Duration = Duration::from_secs(5);

/// Consume records from a topic and print them
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus consume orders --from-beginning --max 10\n  \
    janus consume orders --partition 0 --offset 100 --format '%o %k=%v'\n  \
    janus consume orders --offset -1h --until-end\n  \
    janus consume orders --group billing -o json\n  \
    janus consume jobs --share-group workers")]
pub(crate) struct Consume {
    /// Topic name
    topic: String,
    /// Start from the earliest offset (with --group, only if there is no committed offset)
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Consume only this partition
    #[arg(long, value_name = "P", conflicts_with = "group")]
    partition: Option<i32>,
    /// Start position: earliest, latest, an offset, -N records before the end, a relative time
    /// (-1h, -90s, -2d), or a timestamp (@2026-12-17T08:00, @MILLISECONDS)
    #[arg(long, value_name = "WHERE", conflicts_with = "group", allow_hyphen_values = true)]
    offset: Option<Position>,
    /// Exit after this number of records
    #[arg(long, value_name = "N")]
    max: Option<u64>,
    /// Exit at the end of the partitions instead of waiting for new records
    #[arg(long)]
    until_end: bool,
    /// Join this consumer group and commit the offsets of printed records
    #[arg(long, value_name = "G")]
    group: Option<String>,
    /// Join this share group and accept the printed records; the group's settings decide where it
    /// starts and what it sees of transactions
    #[arg(long, value_name = "G", conflicts_with_all = ["group", "partition", "offset", "from_beginning", "isolation"])]
    share_group: Option<String>,
    /// With --share-group, release the printed records, so that they are delivered again
    #[arg(long, requires = "share_group")]
    release: bool,
    /// With --share-group, reject the printed records
    #[arg(long, requires = "share_group", conflicts_with = "release")]
    reject: bool,
    /// Skip aborted transactions and wait for open ones (committed), or print every record
    /// (uncommitted)
    #[arg(long, value_name = "LEVEL", default_value = "committed", value_parser = isolation_parser())]
    isolation: Isolation,
    /// Output template for each record: %k key, %v value, %p partition, %o offset, %t timestamp in
    /// ms, %h headers, %T topic, %d delivery count in a share group, %% a percent sign, \n, \t
    #[arg(long, default_value = "%v", value_parser = Template::parse)]
    format: Template,
}

/// Parses `--isolation`. Also accepts the values of Kafka's `isolation.level`.
fn isolation_parser() -> impl TypedValueParser<Value = Isolation> {
    PossibleValuesParser::new([
        PossibleValue::new("committed").alias("read_committed"),
        PossibleValue::new("uncommitted").alias("read_uncommitted"),
    ])
    .map(|name| {
        if name.ends_with("uncommitted") { Isolation::Uncommitted } else { Isolation::Committed }
    })
}

impl Consume {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        // Handle signals from here on, so that the consumer leaves its group before exiting.
        let mut interrupts = ShutdownSignals::new()?;
        let mut client = common.connect().await?;
        let output = common.output();
        let starts = tokio::select! {
            starts = self.start_offsets(&mut client, &output) => starts?,
            () = interrupts.next() => return Ok(()),
        };
        if let Some(group) = &self.share_group {
            return share::consume(&self, group, common, client, interrupts).await;
        }
        let search = tokio::time::timeout(
            OPEN_TRANSACTIONS_TIMEOUT,
            self.warn_and_find_partitions_past_lso(common, &starts),
        );
        let ended = tokio::select! {
            // If the lookup of open transactions fails, consume anyway and wait for them to end.
            ended = search => ended.ok().and_then(Result::ok).unwrap_or_default(),
            () = interrupts.next() => return Ok(()),
        };
        let consumer = self.consumer(&common.bootstrap()?)?;
        match &self.group {
            Some(group) => {
                // Wait for the group coordinator through the admin client, because that client
                // reports why it is waiting and has a timeout.
                tokio::select! {
                    coordinator = client.wait_for_group_coordinator(group) => drop(coordinator?),
                    () = interrupts.next() => return Ok(()),
                }
                consumer.subscribe(&[&self.topic]).context("cannot join the group")?;
            }
            None => {
                let mut list = TopicPartitionList::new();
                for (partition, start) in &starts {
                    list.add_partition_offset(&self.topic, *partition, *start)
                        .context("cannot set the start offset")?;
                }
                consumer.assign(&list).context("cannot assign the partitions")?;
            }
        }
        let read = AtomicU64::new(0);
        let work = ClientActivity::Read { topic: self.topic.clone() };
        let printed = tokio::select! {
            printed = self.consume_and_print(&consumer, ended, &read, output) => printed,
            error = client.watch_for_stall(&work, || Some(read.load(Ordering::Relaxed))) => Err(error),
            () = interrupts.next() => Ok(()),
        };
        if self.group.is_some() {
            // Commit the offsets. Ignore the `NoOffset` error, which only means that nothing was
            // consumed.
            match consumer.commit_consumer_state(CommitMode::Sync) {
                Err(error) if error.rdkafka_error_code() != Some(RDKafkaErrorCode::NoOffset) => {
                    return Err(error).context("cannot commit the offsets of the group");
                }
                _ => {}
            }
        }
        // The consumer is dropped on return, which makes it leave the group.
        printed
    }

    /// The start offset of each selected partition. Fails if the topic does not exist.
    async fn start_offsets(
        &self,
        client: &mut Client,
        output: &Output,
    ) -> Result<BTreeMap<i32, Offset>> {
        let metadata = self.fetch_selected_metadata(client).await?;
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let partitions = partitions.map(|it| it.partition_index);
        let partitions: Vec<i32> = partitions.collect();
        let start = match self.offset {
            Some(Position::Earliest) => Offset::Beginning,
            Some(Position::Latest) => Offset::End,
            // Clamp the offset, because librdkafka would reset an out-of-range one to the end.
            Some(Position::Offset(offset)) => {
                let ranges = self.offset_ranges(client, Isolation::Uncommitted).await?;
                let outside = ranges.values().filter(|range| !range.contains(&offset)).count();
                if outside > 0 {
                    output.note(format!(
                        "offset {offset} is out of range for {outside} of {}; starting from the \
                         nearest valid offset",
                        plain_count_with_noun(ranges.len(), "partition")
                    ));
                }
                let start = |(partition, range): (i32, RangeInclusive<i64>)| {
                    (partition, Offset::Offset(offset.clamp(*range.start(), *range.end())))
                };
                return Ok(ranges.into_iter().map(start).collect());
            }
            Some(Position::Shift(by)) if by <= 0 => {
                let ranges = self.offset_ranges(client, self.isolation).await?;
                let start = |(partition, range): (i32, RangeInclusive<i64>)| {
                    (partition, Offset::Offset((range.end() + by).max(*range.start())))
                };
                return Ok(ranges.into_iter().map(start).collect());
            }
            Some(Position::Shift(_)) => {
                return Err(UsageError::new(
                    "--offset +N is not supported when consuming; use N or -N",
                )
                .into());
            }
            Some(Position::TimestampMs(time_ms)) => {
                let found =
                    client.wait_for_all_offsets(&metadata, time_ms, Isolation::Uncommitted).await?;
                let start = |((_, partition), offset)| match offset {
                    0.. => (partition, Offset::Offset(offset)),
                    // Start at the end of the partition, because no record has the requested
                    // timestamp or a later one.
                    _ => (partition, Offset::End),
                };
                return Ok(found.into_iter().map(start).collect());
            }
            None if self.from_beginning => Offset::Beginning,
            None => Offset::End,
        };
        Ok(partitions.into_iter().map(|partition| (partition, start)).collect())
    }

    /// Reports the open transactions at which `--until-end` stops, and returns the partitions whose
    /// start offset is beyond the last stable offset. These partitions never get an EOF event,
    /// because librdkafka sends one only at exactly the last stable offset.
    async fn warn_and_find_partitions_past_lso(
        &self,
        common: &GlobalOptions,
        starts: &BTreeMap<i32, Offset>,
    ) -> Result<BTreeSet<i32>> {
        if !self.until_end || self.isolation == Isolation::Uncommitted {
            return Ok(BTreeSet::new());
        }
        // Use a separate client, because a timeout may cancel this function in the middle of a
        // request.
        let mut client = common.connect().await?;
        let metadata = self.fetch_selected_metadata(&mut client).await?;
        // Read the high watermarks before the last stable offsets, so that new records do not look
        // like an open transaction.
        let ends = client.list_uncommitted_offsets(&metadata, LATEST).await?;
        let stable =
            client.list_offsets_with_isolation(&metadata, LATEST, Isolation::Committed).await?;
        let open: Vec<(PartitionName, i64)> = stable
            .into_iter()
            .filter_map(|(name, offset)| Some((name, offset.ok()?)))
            .filter(|(name, offset)| matches!(ends.get(name), Some(Ok(end)) if offset < end))
            .collect();
        if open.is_empty() {
            return Ok(BTreeSet::new());
        }
        common.output().note(format!(
            "an open transaction hides the last records of {}; see `janus transactions list`, also \
             with --hanging, or use --isolation uncommitted",
            plain_count_with_noun(open.len(), "partition")
        ));
        let committed = match &self.group {
            Some(group) => client.committed_offsets(group).await?,
            None => BTreeMap::new(),
        };
        let start = |name: &PartitionName| match starts.get(&name.1) {
            Some(Offset::Offset(offset)) => Some(*offset),
            // Ignore a committed offset that is out of range, because the consumer resets it.
            _ => committed
                .get(name)
                .copied()
                .filter(|it| matches!(ends.get(name), Some(Ok(end)) if it <= end)),
        };
        Ok(open
            .iter()
            .filter(|(name, stable)| start(name) > Some(*stable))
            .map(|(name, _)| name.1)
            .collect())
    }

    /// The metadata of the selected partitions. Fails if the topic does not exist.
    async fn fetch_selected_metadata(&self, client: &mut Client) -> Result<MetadataResponse> {
        let mut metadata = client.metadata(Some(std::slice::from_ref(&self.topic))).await?;
        let topic =
            metadata.topics.first_mut().context("the response does not include the topic")?;
        check_error_code(format!("cannot read topic '{}'", self.topic), topic.error_code, None)?;
        if let Some(partition) = self.partition {
            let all = topic.partitions.len();
            topic.partitions.retain(|it| it.partition_index == partition);
            if topic.partitions.is_empty() {
                let last = all.saturating_sub(1);
                bail!(
                    "topic '{}' has no partition {partition}; valid partitions are 0 to {last}",
                    self.topic
                );
            }
        }
        Ok(metadata)
    }

    /// The log start offset and end offset of each partition. Waits for leaders.
    async fn offset_ranges(
        &self,
        client: &mut Client,
        isolation: Isolation,
    ) -> Result<BTreeMap<i32, RangeInclusive<i64>>> {
        let metadata = self.fetch_selected_metadata(client).await?;
        let first =
            client.wait_for_all_offsets(&metadata, EARLIEST, Isolation::Uncommitted).await?;
        let ends = client.wait_for_all_offsets(&metadata, LATEST, isolation).await?;
        let range = |(name, first): (PartitionName, i64)| {
            (name.1, first..=ends.get(&name).copied().unwrap_or(first))
        };
        Ok(first.into_iter().map(range).collect())
    }

    fn consumer(&self, bootstrap: &Bootstrap) -> Result<StreamConsumer<OAuthContext>> {
        let alone = format!("janus-{}", uuid::Uuid::new_v4());
        let reset = if self.from_beginning { "earliest" } else { "latest" };
        let isolation = match self.isolation {
            Isolation::Committed => "read_committed",
            Isolation::Uncommitted => "read_uncommitted",
        };
        ClientConfig::from_iter(bootstrap.credentials.to_librdkafka_settings())
            .set("bootstrap.servers", bootstrap.to_string())
            .set("client.id", "janus")
            .set("group.id", self.group.as_ref().unwrap_or(&alone))
            .set("enable.auto.commit", self.group.is_some().to_string())
            // Store offsets manually, so that only the offsets of printed records are committed.
            .set("enable.auto.offset.store", "false")
            .set("auto.offset.reset", reset)
            .set("isolation.level", isolation)
            .set("enable.partition.eof", self.until_end.to_string())
            .set("fetch.wait.max.ms", "100")
            .set_log_level(RDKafkaLogLevel::Critical)
            .create_with_context(OAuthContext(bootstrap.credentials.clone()))
            .context("cannot create the consumer")
    }

    /// Prints records until the limit or the end is reached. `read` counts them.
    async fn consume_and_print(
        &self,
        consumer: &StreamConsumer<OAuthContext>,
        mut ended: BTreeSet<i32>,
        read: &AtomicU64,
        output: Output,
    ) -> Result<()> {
        let mut records = consumer.stream();
        let mut out = BufWriter::new(std::io::stdout());
        let mut left = self.max.unwrap_or(u64::MAX);
        while left > 0 {
            // Flush only when no record is ready, so that output is prompt but still batched.
            let next = match records.next().now_or_never() {
                Some(next) => next,
                None => {
                    out.flush()?;
                    tokio::select! {
                        next = records.next() => next,
                        // Check periodically whether consumption is finished, because librdkafka
                        // sends no EOF event if all assigned partitions start past their end.
                        () = tokio::time::sleep(RETRY_INTERVAL), if !ended.is_empty() => {
                            if is_finished(consumer, &ended)? {
                                break;
                            }
                            continue;
                        }
                    }
                }
            };
            match next {
                Some(Ok(record)) => {
                    PrintedRecord::of(&record).write_line(&self.format, output, &mut out)?;
                    if self.group.is_some() {
                        // Flush the printed record before storing its offset, because librdkafka
                        // may commit a stored offset at any time.
                        out.flush()?;
                        consumer
                            .store_offset_from_message(&record)
                            .context("cannot store the offset")?;
                    }
                    left -= 1;
                    if read.fetch_add(1, Ordering::Relaxed).is_multiple_of(RECORDS_IN_A_ROW) {
                        // Yield, so that Ctrl-C is handled even if records are always ready.
                        tokio::task::yield_now().await;
                    }
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    ended.insert(partition);
                    if self.until_end && is_finished(consumer, &ended)? {
                        break;
                    }
                }
                // Ignore this error without `--group`: librdkafka looks up a group even for
                // manually assigned partitions, but can fetch without it.
                Some(Err(KafkaError::MessageConsumption(
                    RDKafkaErrorCode::GroupAuthorizationFailed,
                ))) if self.group.is_none() => {}
                // Only report a temporary error and continue, because librdkafka recovers from it
                // automatically.
                Some(Err(error)) if is_temporary(&error) => output.note(error.to_string()),
                Some(Err(error)) => {
                    return Err(error).context(format!("cannot read '{}'", self.topic));
                }
                None => break,
            }
        }
        Ok(out.flush()?)
    }
}

fn is_temporary(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error.rdkafka_error_code(),
        Some(
            Code::AllBrokersDown
                | Code::BrokerTransportFailure
                | Code::OperationTimedOut
                | Code::RequestTimedOut
                | Code::Resolve
                | Code::CoordinatorLoadInProgress
                | Code::CoordinatorNotAvailable
                | Code::NotCoordinator
        )
    )
}

/// Whether this consumer has read all its assigned partitions to the end. Other partitions do not
/// count, because other group members may read them.
fn is_finished(consumer: &StreamConsumer<OAuthContext>, ended: &BTreeSet<i32>) -> Result<bool> {
    let assigned = consumer.assignment().context("cannot get the partition assignment")?;
    Ok(assigned.count() > 0 && assigned.elements().iter().all(|it| ended.contains(&it.partition())))
}

//! Browses a topic's records: the newest, the oldest, from an offset or time, or those that contain
//! a text.
//!
//! Each round reads one offset window of every partition, so that records can be merged by
//! timestamp and a search of millions of records streams its results. Reading stops when the
//! receiver is dropped.

mod source;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_client::snapshot::MetadataSnapshot;
use admin_client::{EARLIEST, Isolation, LATEST, Pool};
use anyhow::{Context, Result, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use memchr::memmem::Finder;
use records::Record;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::Sender;

use self::source::{FetchResult, RecordSource};
use crate::observe::{ClusterMonitor, query_offsets_with_isolation};

/// The request timeout. A Fetch response may be megabytes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// How many offsets a text search reads from each partition at a time: few enough to cancel
/// promptly, enough for throughput.
const SEARCH_WINDOW: i64 = 50_000;
const SHOWN_MAX: usize = 1_000;
/// The size to which record values are truncated in a list of records. A record that is requested
/// individually is not truncated.
const VALUE_BYTES_MAX: usize = 4_000;
/// The polling interval when tailing a topic. Each poll shows at most `FOLLOWED_MAX` records.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(300);
const FOLLOWED_MAX: i64 = 100;
/// How long to retry a partition that has no leader.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A record query from the web page.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordQuery {
    pub topic: String,
    /// The partition to read, or `None` for all partitions.
    #[serde(default)]
    pub partition: Option<i32>,
    #[serde(default)]
    pub start: StartPosition,
    /// The offsets at which to resume a previous read, by partition.
    #[serde(default)]
    pub positions: BTreeMap<i32, i64>,
    /// The search text. Only records that contain it are returned.
    #[serde(default)]
    pub find: String,
    #[serde(default = "all_record_parts")]
    pub look_in: Vec<RecordPart>,
    #[serde(default)]
    pub isolation: Isolation,
    pub limit: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StartPosition {
    /// Reads backwards from the end offset.
    #[default]
    Newest,
    Oldest,
    /// Reads forwards from this offset.
    Offset(i64),
    /// Starts at the first record at or after this timestamp, in milliseconds since 1970.
    Time(i64),
    /// Tails the topic.
    Follow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RecordPart {
    Key,
    Value,
    Headers,
}

fn all_record_parts() -> Vec<RecordPart> {
    vec![RecordPart::Key, RecordPart::Value, RecordPart::Headers]
}

/// A message streamed to the page during a read.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ReadMessage {
    /// The next records, in display order.
    Records(Vec<RecordView>),
    /// The number of records read so far, and the total.
    Progress {
        read: i64,
        of: i64,
    },
    /// The number of records skipped because they arrived too fast to display.
    PassedOver(i64),
    /// The last message. `positions` has the offsets to resume at, and is empty if nothing is left.
    End {
        positions: BTreeMap<i32, i64>,
    },
    Failed(String),
}

/// A Kafka record, in the form that is sent to the web page.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RecordView {
    pub partition: i32,
    pub offset: i64,
    /// The record timestamp in milliseconds, or -1 if the producer set none.
    pub at_ms: i64,
    /// Whether the timestamp type is `LogAppendTime`.
    pub by_log: bool,
    pub key: Option<TextOrBase64>,
    pub value: Option<TextOrBase64>,
    pub headers: Vec<(String, Option<TextOrBase64>)>,
    /// The size of the value.
    pub bytes: usize,
    /// Whether the value was truncated.
    pub cut: bool,
}

/// A record's bytes in JSON: a string if they are text, otherwise an object with their base64.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum TextOrBase64 {
    Plain(String),
    Bytes { base64: String },
}

impl TextOrBase64 {
    fn of(bytes: &[u8], is_cut: bool) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Plain(text.to_owned()),
            // Drop the incomplete UTF-8 character that truncation left at the end, and treat the
            // rest as text.
            Err(error) if is_cut && error.error_len().is_none() && error.valid_up_to() > 0 => {
                Self::Plain(String::from_utf8_lossy(&bytes[..error.valid_up_to()]).into_owned())
            }
            Err(_) => Self::Bytes { base64: BASE64_STANDARD.encode(bytes) },
        }
    }
}

impl RecordView {
    fn of(partition: i32, record: &Record, by_log: bool, limit: usize) -> Self {
        let value = record.value.as_deref();
        let bytes = value.map_or(0, <[u8]>::len);
        let text = |bytes: &Bytes| TextOrBase64::of(bytes, false);
        Self {
            partition,
            offset: record.offset,
            at_ms: record.timestamp,
            by_log,
            key: record.key.as_ref().map(text),
            value: value.map(|it| TextOrBase64::of(&it[..it.len().min(limit)], it.len() > limit)),
            headers: record
                .headers
                .iter()
                .map(|(key, value)| {
                    (String::from_utf8_lossy(key).into_owned(), value.as_ref().map(text))
                })
                .collect(),
            bytes,
            cut: bytes > limit,
        }
    }
}

/// The search text, and the parts of a record to search.
struct SearchFilter {
    finder: Finder<'static>,
    look_in: Vec<RecordPart>,
}

impl SearchFilter {
    fn new(text: &str, look_in: &[RecordPart]) -> Option<Self> {
        let finder = Finder::new(text.as_bytes()).into_owned();
        (!text.is_empty()).then(|| Self { finder, look_in: look_in.to_vec() })
    }

    fn matches(&self, record: &Record) -> bool {
        let holds = |bytes: &Option<Bytes>| {
            bytes.as_deref().is_some_and(|it| self.finder.find(it).is_some())
        };
        self.look_in.iter().any(|part| match part {
            RecordPart::Key => holds(&record.key),
            RecordPart::Value => holds(&record.value),
            RecordPart::Headers => record
                .headers
                .iter()
                .any(|(key, value)| self.finder.find(key).is_some() || holds(value)),
        })
    }
}

/// The offsets of one partition that remain to be read.
#[derive(Clone, Copy, Debug)]
struct OffsetRange {
    from: i64,
    to: i64,
}

/// Reads until the range ends, the limit is reached, or the receiver is dropped.
pub(crate) async fn read(
    observer: &ClusterMonitor,
    wanted: &RecordQuery,
    sender: &Sender<ReadMessage>,
) {
    let mut reader = Reader::new(observer, wanted);
    let end = match wanted.start {
        StartPosition::Follow => reader.tail_topic(sender).await,
        _ => reader.send_page(sender).await,
    };
    if let Err(error) = end {
        // Ignore a closed response channel, because the browser may have disconnected.
        let _ = sender.send(ReadMessage::Failed(format!("{error:#}"))).await;
    }
}

/// Reads one record, untruncated.
pub(crate) async fn read_one(
    observer: &ClusterMonitor,
    topic: &str,
    partition: i32,
    offset: i64,
    isolation: Isolation,
) -> Result<RecordView> {
    let wanted = RecordQuery {
        topic: topic.to_owned(),
        partition: Some(partition),
        start: StartPosition::Offset(offset),
        positions: BTreeMap::new(),
        find: String::new(),
        look_in: Vec::new(),
        isolation,
        limit: 1,
    };
    let mut reader = Reader::new(observer, &wanted);
    reader.value_bytes_max = usize::MAX;
    let window = BTreeMap::from([(partition, OffsetRange { from: offset, to: offset + 1 })]);
    let found = reader.read_ranges(&window).await?.into_iter().next();
    found.with_context(|| {
        format!(
            "no record at offset {offset} of {topic}-{partition}: it was deleted or has not \
             been written yet, or its transaction is open or aborted"
        )
    })
}

/// Merges the partitions' records by timestamp, but keeps each partition in offset order even if
/// its timestamps are out of order. Any prefix of the result thus skips no record of a partition,
/// so the next read can resume after it.
fn merge_by_timestamp(found: &mut [RecordView], backwards: bool) {
    found.sort_by_key(|it| (it.partition, it.offset));
    if backwards {
        found.reverse();
    }
    let mut times = Vec::with_capacity(found.len());
    for records in found.chunk_by(|one, next| one.partition == next.partition) {
        let mut time = if backwards { i64::MAX } else { i64::MIN };
        for it in records {
            time = if backwards { time.min(it.at_ms) } else { time.max(it.at_ms) };
            times.push(((it.partition, it.offset), if backwards { -time } else { time }));
        }
    }
    let times: BTreeMap<(i32, i64), i64> = times.into_iter().collect();
    // The sort is stable, which preserves the order within each partition.
    found.sort_by_key(|it| times[&(it.partition, it.offset)]);
}

struct Reader<'a> {
    observer: &'a ClusterMonitor,
    wanted: &'a RecordQuery,
    needle: Option<SearchFilter>,
    pool: Pool,
    value_bytes_max: usize,
}

impl<'a> Reader<'a> {
    fn new(observer: &'a ClusterMonitor, wanted: &'a RecordQuery) -> Self {
        Self {
            observer,
            wanted,
            needle: SearchFilter::new(&wanted.find, &wanted.look_in),
            pool: observer.new_pool(RESPONSE_TIMEOUT),
            value_bytes_max: VALUE_BYTES_MAX,
        }
    }

    /// The latest metadata, because leaders may change during a read.
    fn refresh_layout(&self) -> Arc<MetadataSnapshot> {
        let layout = self.observer.lock_model().layout.clone();
        self.pool.learn_brokers(&layout);
        layout
    }

    /// Calls ListOffsets with `timestamp` for the selected partitions.
    async fn offsets(&mut self, timestamp: i64) -> Result<BTreeMap<i32, i64>> {
        let begun = Instant::now();
        loop {
            let layout = self.refresh_layout();
            let name: Arc<str> = self.wanted.topic.as_str().into();
            let topic = layout
                .topics
                .get(&name)
                .with_context(|| format!("topic '{name}' does not exist"))?;
            let partitions = topic.partitions.iter();
            let partitions =
                partitions.filter(|it| self.wanted.partition.is_none_or(|one| one == it.index));
            let partitions: Vec<_> =
                partitions.map(|it| (it.leader, (name.clone(), it.index))).collect();
            if partitions.is_empty() {
                bail!("topic '{name}' has no such partition");
            }
            let led =
                partitions.iter().filter_map(|(leader, place)| Some(((*leader)?, place.clone())));
            let found =
                query_offsets_with_isolation(&self.pool, led, timestamp, self.wanted.isolation)
                    .await
                    .remove(&name)
                    .unwrap_or_default();
            if found.len() == partitions.len() {
                return Ok(found.into_iter().collect());
            }
            if begun.elapsed() >= WAIT_TIMEOUT {
                let missing = partitions.iter().map(|(_, place)| place.1);
                let missing: Vec<i32> =
                    missing.filter(|it| found.iter().all(|(id, _)| id != it)).collect();
                bail!(
                    "the leader is not available for partition {} of '{name}'",
                    util::words::list(missing)
                );
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The offset range to read in each partition.
    async fn ranges(&mut self) -> Result<BTreeMap<i32, OffsetRange>> {
        let (first, end) = (self.offsets(EARLIEST).await?, self.offsets(LATEST).await?);
        let at_time = match self.wanted.start {
            StartPosition::Time(at_ms) => self.offsets(at_ms.max(0)).await?,
            _ => BTreeMap::new(),
        };
        let range = |(partition, end): (i32, i64)| {
            let first = first.get(&partition).copied().unwrap_or(0).min(end);
            let position = self.wanted.positions.get(&partition).copied();
            let range = match self.wanted.start {
                StartPosition::Newest => {
                    OffsetRange { from: first, to: position.unwrap_or(end).clamp(first, end) }
                }
                start => {
                    let from = match start {
                        StartPosition::Offset(offset) => offset,
                        // ListOffsets returns -1 if no record is at or after the timestamp. Use the
                        // end offset in that case.
                        StartPosition::Time(_) => {
                            at_time.get(&partition).copied().filter(|it| *it >= 0).unwrap_or(end)
                        }
                        _ => first,
                    };
                    OffsetRange { from: position.unwrap_or(from).clamp(first, end), to: end }
                }
            };
            (partition, range)
        };
        Ok(end.into_iter().map(range).collect())
    }

    async fn send_page(&mut self, sender: &Sender<ReadMessage>) -> Result<()> {
        let mut left = self.ranges().await?;
        let backwards = self.wanted.start == StartPosition::Newest;
        let limit = self.wanted.limit.clamp(1, SHOWN_MAX);
        let mut step = if self.needle.is_some() { SEARCH_WINDOW } else { limit as i64 };
        let of: i64 = left.values().map(|it| it.to - it.from).sum();
        let (mut read, mut shown) = (0, 0);
        while shown < limit && left.values().any(|it| it.from < it.to) {
            let window = |range: &OffsetRange| match backwards {
                true => OffsetRange { from: range.from.max(range.to - step), to: range.to },
                false => OffsetRange { from: range.from, to: range.to.min(range.from + step) },
            };
            let windows: BTreeMap<i32, OffsetRange> =
                left.iter().map(|(id, it)| (*id, window(it))).collect();
            let mut found = self.read_ranges(&windows).await?;
            if found.is_empty() {
                // No records were found, so read a larger offset range next time. An aborted
                // transaction or compaction may leave a long gap in the offsets.
                step = SEARCH_WINDOW.min(step * 2);
            }
            merge_by_timestamp(&mut found, backwards);
            for (id, window) in &windows {
                let range = left.get_mut(id).expect("it has a window");
                if backwards {
                    range.to = window.from
                } else {
                    range.from = window.to
                }
                read += window.to - window.from;
            }
            // Records beyond the limit are left for the next read.
            let rest = found.split_off(found.len().min(limit - shown));
            for it in rest.iter().rev() {
                let range = left.get_mut(&it.partition).expect("it has a window");
                if backwards {
                    range.to = range.to.max(it.offset + 1);
                } else {
                    range.from = range.from.min(it.offset);
                }
            }
            shown += found.len();
            let news = [ReadMessage::Records(found), ReadMessage::Progress { read, of }];
            for it in news {
                if sender.send(it).await.is_err() {
                    return Ok(());
                }
            }
        }
        let unread = left.iter().any(|(_, it)| it.from < it.to);
        let position =
            |(id, it): (&i32, &OffsetRange)| (*id, if backwards { it.to } else { it.from });
        let positions = if unread { left.iter().map(position).collect() } else { BTreeMap::new() };
        let _ = sender.send(ReadMessage::End { positions }).await;
        Ok(())
    }

    async fn tail_topic(&mut self, sender: &Sender<ReadMessage>) -> Result<()> {
        let mut positions = self.offsets(LATEST).await?;
        loop {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
            let ends = self.offsets(LATEST).await?;
            let mut passed_over = 0;
            let mut windows = BTreeMap::new();
            for (partition, end) in ends {
                let from = positions.insert(partition, end).unwrap_or(end).min(end);
                // Without a search text, skip to the newest `FOLLOWED_MAX` records. A search must
                // scan every record.
                let shown = if self.needle.is_some() { from } else { from.max(end - FOLLOWED_MAX) };
                passed_over += shown - from;
                windows.insert(partition, OffsetRange { from: shown, to: end });
            }
            let mut found = self.read_ranges(&windows).await?;
            found.sort_by_key(|it| std::cmp::Reverse((it.at_ms, it.partition, it.offset)));
            let surplus = found.split_off(found.len().min(FOLLOWED_MAX as usize)).len() as i64;
            // Send a message even if there are no new records, to detect a disconnected browser.
            let news =
                [ReadMessage::PassedOver(passed_over + surplus), ReadMessage::Records(found)];
            for it in news {
                if sender.send(it).await.is_err() {
                    return Ok(());
                }
            }
        }
    }

    /// Fetches the given offset range of each partition, from all leaders concurrently. Retries if
    /// a leader changes.
    async fn read_ranges(
        &mut self,
        windows: &BTreeMap<i32, OffsetRange>,
    ) -> Result<Vec<RecordView>> {
        let mut left: BTreeMap<i32, OffsetRange> = windows.clone();
        left.retain(|_, it| it.from < it.to);
        let mut found = Vec::new();
        let mut moved = Instant::now();
        while !left.is_empty() {
            let layout = self.refresh_layout();
            let name: Arc<str> = self.wanted.topic.as_str().into();
            let topic = layout
                .topics
                .get(&name)
                .with_context(|| format!("topic '{name}' no longer exists"))?;
            let source = RecordSource {
                name: &name,
                id: topic.id,
                isolation: self.wanted.isolation,
                needle: self.needle.as_ref(),
                value_bytes_max: self.value_bytes_max,
            };
            let mut by_leader: BTreeMap<i32, Vec<(i32, OffsetRange)>> = BTreeMap::new();
            for partition in &topic.partitions {
                if let (Some(leader), Some(range)) = (partition.leader, left.get(&partition.index))
                {
                    by_leader.entry(leader).or_default().push((partition.index, *range));
                }
            }
            let reads = self.pool.broker_ids().into_iter().filter_map(|id| {
                let ranges = by_leader.remove(&id)?;
                Some(source.read_from(&self.pool, id, ranges))
            });
            let reads = futures::future::join_all(reads).await;
            let mut reason = "the leader is not available".to_owned();
            for FetchResult { records, done, failure } in reads {
                found.extend(records);
                for partition in done {
                    left.remove(&partition);
                    moved = Instant::now();
                }
                failure.into_iter().for_each(|it| reason = it);
            }
            if left.is_empty() {
                break;
            }
            if moved.elapsed() >= WAIT_TIMEOUT {
                bail!("cannot read {name}-{}: {reason}", left.keys().next().unwrap_or(&0));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_query_is_parsed() {
        let wanted: RecordQuery = serde_json::from_str(
            r#"{"topic": "orders", "start": {"time": 1700000000000}, "find": "x", "look_in": ["key"], "limit": 50}"#,
        )
        .unwrap();
        assert_eq!(
            (wanted.start, wanted.look_in),
            (StartPosition::Time(1_700_000_000_000), vec![RecordPart::Key])
        );
        let wanted: RecordQuery =
            serde_json::from_str(r#"{"topic": "orders", "start": "follow", "limit": 1}"#).unwrap();
        assert_eq!((wanted.start, wanted.look_in.len()), (StartPosition::Follow, 3));
        assert!(
            serde_json::from_str::<RecordQuery>(r#"{"topic": "orders", "limit": 1, "and": 1}"#)
                .is_err()
        );
    }

    #[test]
    fn a_search_covers_only_the_selected_record_parts() {
        let record = Record {
            offset: 7,
            timestamp: 1,
            key: Some("k-55".into()),
            value: Some("{\"visit\":99}".into()),
            headers: vec![("trace".into(), Some("abc".into()))],
        };
        let is_in =
            |text, parts: &[RecordPart]| SearchFilter::new(text, parts).unwrap().matches(&record);
        assert!(
            is_in("55", &[RecordPart::Key])
                && !is_in("55", &[RecordPart::Value, RecordPart::Headers])
        );
        assert!(
            is_in("99", &all_record_parts())
                && is_in("abc", &all_record_parts())
                && is_in("trace", &all_record_parts())
        );
        assert!(SearchFilter::new("", &all_record_parts()).is_none());
    }

    #[test]
    fn merging_by_timestamp_keeps_each_partition_in_offset_order() {
        let shown = |partition, offset, at_ms| {
            let record =
                Record { offset, timestamp: at_ms, key: None, value: None, headers: Vec::new() };
            RecordView::of(partition, &record, false, 0)
        };
        // In partition 0, the timestamps decrease as the offsets increase.
        let all = || vec![shown(0, 0, 30), shown(0, 1, 20), shown(0, 2, 10), shown(1, 7, 25)];
        let order = |backwards| {
            let mut all = all();
            merge_by_timestamp(&mut all, backwards);
            all.iter().map(|it| (it.partition, it.offset)).collect::<Vec<_>>()
        };
        assert_eq!(order(false), [(1, 7), (0, 0), (0, 1), (0, 2)]);
        assert_eq!(order(true), [(1, 7), (0, 2), (0, 1), (0, 0)]);
    }

    #[test]
    fn binary_data_is_sent_as_base64() {
        assert_eq!(
            TextOrBase64::of(b"\xff\x00", false),
            TextOrBase64::Bytes { base64: "/wA=".into() }
        );
        assert_eq!(
            TextOrBase64::of("Gr\u{fc}".as_bytes(), false),
            TextOrBase64::Plain("Gr\u{fc}".into())
        );
        assert_eq!(
            TextOrBase64::of(&"Gr\u{fc}".as_bytes()[..3], true),
            TextOrBase64::Plain("Gr".into())
        );
        // A complete 8-byte integer must not be mistaken for truncated UTF-8 text.
        let number = TextOrBase64::Bytes { base64: "AAAAAAAAAMg=".into() };
        assert_eq!(TextOrBase64::of(&200_i64.to_be_bytes(), false), number);
    }
}

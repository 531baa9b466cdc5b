//! A blocking client that sends the same batch again and again, and reads it back.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use kafka::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use kafka::{ErrorCode, Request, Str};
use records::{BatchBuilder, BatchHeader, batches};

use crate::load::payload::{ValueGenerator, ValueHeader};

/// The API version of Produce and Fetch requests. Every benchmarked system supports it.
const VERSION: i16 = 11;
pub(super) const IN_FLIGHT: usize = 5;
pub(super) const PARTITION_FETCH_BYTES: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) struct PreEncodedBatch {
    bytes: Bytes,
    header: BatchHeader,
}

impl PreEncodedBatch {
    pub(super) fn new(value_bytes: usize, records: u64) -> Result<Self> {
        let (mut builder, mut values) = (BatchBuilder::new(0), ValueGenerator::new(value_bytes));
        let now_ms = util::clock::now_ms();
        for sequence in 0..records {
            let value = values.value(sequence, ValueHeader { run: 0, sequence, intended_us: 0 });
            builder.push_next(now_ms, None, Some(value));
        }
        let bytes = builder.build()?;
        Ok(Self { header: BatchHeader::parse(&bytes)?, bytes })
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Checks that every batch in `fetched` is the batch that was sent, at consecutive offsets from
    /// `offset`. Returns the next offset to fetch.
    fn verify_fetched_copies(&self, fetched: &[u8], mut offset: i64) -> Result<i64> {
        // Stop at the first parse error, because a fetch response may end with a partial batch.
        for (at, header) in batches(fetched).map_while(Result::ok) {
            let found = header.base_offset;
            ensure!(found == offset, "read offset {found} instead of {offset}");
            ensure!(header.crc == self.header.crc, "the batch at offset {offset} was not sent");
            if at.start == 0 {
                header.check_crc(&fetched[at])?;
            }
            offset = header.next_offset();
        }
        Ok(offset)
    }
}

/// The limits on a producer's run. It stops when it reaches either one.
#[derive(Clone, Copy)]
pub(super) struct ProduceLimit {
    pub bytes: u64,
    pub time: Duration,
}

/// The partitions that one connection writes and reads.
pub(super) struct ConnectionPartitions {
    leader: String,
    topic: Str,
    /// Each partition's index and log end offset.
    partitions: Vec<(i32, i64)>,
}

impl ConnectionPartitions {
    pub(super) fn new(leader: &str, topic: &str, partitions: &[i32]) -> Self {
        let partitions = partitions.iter().map(|it| (*it, 0)).collect();
        Self { leader: leader.into(), topic: topic.into(), partitions }
    }

    pub(super) fn produced_record_count(&self) -> u64 {
        self.partitions.iter().map(|(_, end)| *end as u64).sum()
    }

    /// Writes to the partitions in turn. Calls `progress` with the bytes sent so far.
    pub(super) fn produce(
        mut self,
        batch: &PreEncodedBatch,
        limit: ProduceLimit,
        mut progress: impl FnMut(u64) -> io::Result<()>,
    ) -> Result<Self> {
        let frames = self.partitions.iter().map(|&(index, _)| {
            let partition_data =
                vec![PartitionProduceData { index, records: Some(batch.bytes.clone().into()) }];
            let topic_data = vec![TopicProduceData {
                name: self.topic.clone(),
                partition_data,
                ..Default::default()
            }];
            let timeout_ms = TIMEOUT.as_millis() as i32;
            encode(&ProduceRequest { acks: -1, timeout_ms, topic_data, ..Default::default() })
        });
        let frames = frames.collect::<Result<Vec<_>>>()?;
        let (mut connection, end) = (Connection::open(&self.leader)?, Instant::now() + limit.time);
        let (mut sent, mut acknowledged) = (0, 0);
        loop {
            let sent_bytes = (sent * batch.bytes.len()) as u64;
            if sent - acknowledged < IN_FLIGHT && sent_bytes < limit.bytes && Instant::now() < end {
                progress(sent_bytes)?;
                connection.send(&frames[sent % frames.len()])?;
                sent += 1;
                continue;
            }
            if acknowledged == sent {
                return Ok(self);
            }
            let topics = connection.receive::<ProduceRequest>()?.responses;
            let response = topics.first().and_then(|it| it.partition_responses.first());
            let response = response.context("a Produce response is empty")?;
            check_error_code(response.error_code)?;
            let ((_, expected), found) =
                (&mut self.partitions[acknowledged % frames.len()], response.base_offset);
            ensure!(
                found == *expected,
                "a batch was stored at offset {found} instead of {expected}"
            );
            *expected += i64::from(batch.header.records_count);
            acknowledged += 1;
        }
    }

    /// Reads everything that [`Self::produce`] has written.
    pub(super) fn fetch_all_and_verify(&self, batch: &PreEncodedBatch) -> Result<()> {
        let mut connection = Connection::open(&self.leader)?;
        let mut positions = Vec::from_iter(self.partitions.iter().map(|(index, _)| (*index, 0)));
        while positions != self.partitions {
            let partitions = positions.iter().map(|&(partition, fetch_offset)| FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: PARTITION_FETCH_BYTES,
                ..Default::default()
            });
            let topics = vec![FetchTopic {
                topic: self.topic.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            }];
            connection.send(&encode(&FetchRequest { topics, ..Default::default() })?)?;
            let (before, topics) =
                (positions.clone(), connection.receive::<FetchRequest>()?.responses);
            for data in topics.into_iter().flat_map(|it| it.partitions) {
                check_error_code(data.error_code)?;
                let position = positions.iter_mut().find(|it| it.0 == data.partition_index);
                let (_, offset) = position.context("a Fetch response has another partition")?;
                *offset = batch
                    .verify_fetched_copies(&data.records.unwrap_or_default().to_bytes(), *offset)?;
            }
            ensure!(
                positions != before,
                "the logs end at {positions:?} instead of {:?}",
                self.partitions
            );
        }
        Ok(())
    }
}

fn encode(request: &impl Request) -> Result<Bytes> {
    Ok(kafka::encode_request(0, Some("janus-bench".into()), request, VERSION)?.to_bytes())
}

fn check_error_code(error_code: i16) -> Result<()> {
    ensure!(error_code == 0, "the broker responded with {}", ErrorCode::from(error_code).name());
    Ok(())
}

struct Connection {
    stream: BufReader<TcpStream>,
    /// The receive buffer. It is reused, because zeroing one per response would slow reads down.
    buffer: Bytes,
}

impl Connection {
    fn open(address: &str) -> Result<Self> {
        let stream =
            TcpStream::connect(address).with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self { stream: BufReader::new(stream), buffer: Bytes::new() })
    }

    fn send(&mut self, frame: &[u8]) -> Result<()> {
        self.stream.get_mut().write_all(frame).context("cannot send a request")
    }

    fn receive<R: Request>(&mut self) -> Result<R::Response> {
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix).context("no response from the broker")?;
        let length = u32::from_be_bytes(prefix) as usize;
        ensure!(length <= RESPONSE_BYTES_MAX, "a response has {length} bytes");
        let mut buffer = BytesMut::from(std::mem::take(&mut self.buffer));
        buffer.resize(length.max(buffer.len()), 0);
        self.stream.read_exact(&mut buffer[..length]).context("a response is incomplete")?;
        self.buffer = buffer.freeze();
        Ok(kafka::decode_response::<R>(self.buffer.slice(..length), 0, VERSION)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_repeated_or_changed_batch_is_an_error() {
        let batch = PreEncodedBatch::new(100, 3).unwrap();
        let at = |offset: i64| [&offset.to_be_bytes(), &batch.bytes[8..]].concat();
        assert_eq!(
            batch.verify_fetched_copies(&[&at(3), &at(6), &at(9)[..99]].concat(), 3).unwrap(),
            9
        );
        assert!(batch.verify_fetched_copies(&[at(0), at(6)].concat(), 0).is_err());
        assert!(batch.verify_fetched_copies(&[at(0), at(0)].concat(), 0).is_err());
        let mut changed = at(0);
        changed[99] ^= 1;
        assert!(batch.verify_fetched_copies(&changed, 0).is_err());
    }
}

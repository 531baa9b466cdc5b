//! Tests the broker's responses to invalid record batches. The same test cases also run against
//! Apache Kafka.

use std::net::TcpStream;

use kafka::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use kafka::messages::produce::{PartitionProduceData, TopicProduceData};
use kafka::messages::{DeleteRecordsRequest, ListOffsetsRequest, ProduceRequest};
use kafka::{Chunks, ErrorCode};
use local_cluster::{KafkaCluster, KafkaOptions, KafkaRelease};
use records::{BatchBuilder, Codec, HEADER_BYTES, compress, crc32c};
use tests::{Cluster, Mode, eventually, janus, with_cluster, with_cluster_in};
use util::clock::now_ms;

use crate::support::wire::call;

const DAY_MS: i64 = 86_400_000;
/// The frame descriptor of LZ4 with linked blocks of 64 KiB.
const LZ4_LINKED: [u8; 3] = [0x40, 0x40, 0xc0];

/// The error code, and the indexes of the rejected records.
type ProduceErrors = (ErrorCode, Vec<i32>);

/// Builds a batch as kafka-go does, with the last record's timestamp as the header's maximum. Only
/// the record at index 1 has a key.
fn batch_with_timestamps(codec: Codec, timestamps: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(0);
    (builder.compression, builder.max_timestamp) = (codec, timestamps.last().copied());
    for (index, timestamp) in timestamps.iter().enumerate() {
        builder.push_next(*timestamp, (index == 1).then_some(b"key"), Some(b"value"));
    }
    builder.build().unwrap().to_vec()
}

/// Builds a batch of three records, applies `edit` to its bytes, and then recomputes its length and
/// CRC.
fn edited_batch(codec: Codec, edit: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut batch = batch_with_timestamps(codec, &[now_ms(); 3]);
    edit(&mut batch);
    let (length, crc) = (batch.len() as i32 - 12, crc32c(&batch[21..]));
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// Like [`edited_batch`], but edits the records before compression.
fn batch_with_edited_records(codec: Codec, edit: fn(&mut Vec<u8>)) -> Vec<u8> {
    edited_batch(codec, |batch| {
        let mut records = batch_with_timestamps(Codec::None, &[0; 3]).split_off(HEADER_BYTES);
        edit(&mut records);
        batch.splice(HEADER_BYTES.., compress(codec, &records));
    })
}

fn batch_with_count(codec: Codec, count: i32, last_offset_delta: i32) -> Vec<u8> {
    edited_batch(codec, |batch| {
        batch[23..27].copy_from_slice(&last_offset_delta.to_be_bytes());
        batch[57..61].copy_from_slice(&count.to_be_bytes());
    })
}

/// A new topic with one partition, and a connection to its leader.
struct TopicConnection {
    name: &'static str,
    leader: TcpStream,
}

impl TopicConnection {
    fn create(bootstrap: &str, name: &'static str, config: &str) -> Self {
        janus(&format!(
            "--bootstrap {bootstrap} topics create {name} --partitions 1 --config {config}"
        ))
        .run_successfully();
        eventually("the topic has a leader", || {
            bootstrap.split(',').find_map(|address| {
                let mut topic = Self { name, leader: TcpStream::connect(address).unwrap() };
                (topic.list_offset(-1) == 0).then_some(topic)
            })
        })
    }

    /// Returns the error code and the low watermark.
    fn delete_records(&mut self, offset: i64, timeout_ms: i32) -> (i16, i64) {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: self.name.into(), partitions }];
        let response = call(&mut self.leader, &DeleteRecordsRequest { topics, timeout_ms }, 2);
        let result = &response.topics[0].partitions[0];
        (result.error_code, result.low_watermark)
    }

    fn produce(&mut self, batch: Vec<u8>, version: i16) -> ProduceErrors {
        let partition_data = vec![PartitionProduceData {
            index: 0,
            records: Some(Chunks::from_iter([batch.into()])),
        }];
        let topic_data =
            vec![TopicProduceData { name: self.name.into(), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
        let response = call(&mut self.leader, &request, version);
        let response = &response.responses[0].partition_responses[0];
        (
            response.error_code.into(),
            response.record_errors.iter().map(|it| it.batch_index).collect(),
        )
    }

    fn list_offset(&mut self, timestamp: i64) -> i64 {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: self.name.into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        call(&mut self.leader, &request, 7).topics[0].partitions[0].offset
    }
}

fn check_batch_validation_errors(bootstrap: &str) {
    use ErrorCode::{InvalidRecord, InvalidTimestamp, UnknownServerError};
    let plain = &mut TopicConnection::create(bootstrap, "plain", "retention.ms=-1");
    let recent = &mut TopicConnection::create(
        bootstrap,
        "recent",
        "message.timestamp.before.max.ms=3600000",
    );
    let compact = &mut TopicConnection::create(bootstrap, "compact", "cleanup.policy=compact");
    let stamped =
        &mut TopicConnection::create(bootstrap, "stamped", "message.timestamp.type=LogAppendTime");
    let now = now_ms();
    let mut wrong = Vec::new();
    let mut expect =
        |case: &str, topic: &mut TopicConnection, batch: Vec<u8>, code, indexes: &[i32]| {
            let attributes = batch[22];
            let outcome = topic.produce(batch, 11);
            if outcome != (code, indexes.to_vec()) {
                wrong.push(format!(
                    "{case}, attributes {attributes}: {outcome:?}, expected {code:?}"
                ));
            }
        };
    for codec in Codec::ALL {
        let around = |timestamp| batch_with_timestamps(codec, &[now, timestamp, now]);
        expect("yesterday", recent, around(now - DAY_MS), InvalidTimestamp, &[1]);
        expect("tomorrow", recent, around(now + DAY_MS), InvalidTimestamp, &[1]);
        expect("no timestamp", recent, around(-1), ErrorCode::None, &[]);
        expect("tomorrow, stamped", stamped, around(now + DAY_MS), ErrorCode::None, &[]);
        expect("no keys", compact, around(now), InvalidRecord, &[0, 2]);
        expect("no keys, tomorrow", compact, around(now + DAY_MS), InvalidTimestamp, &[0, 1, 2]);
        expect("1969", plain, batch_with_timestamps(codec, &[-DAY_MS]), ErrorCode::None, &[]);
        expect(
            "1969, stamped",
            stamped,
            batch_with_timestamps(codec, &[-DAY_MS]),
            ErrorCode::None,
            &[],
        );
        expect(
            "timestamp type",
            stamped,
            edited_batch(codec, |it| it[22] |= 8),
            InvalidTimestamp,
            &[0, 1, 2],
        );
        for (case, batch) in [
            ("count too high", batch_with_count(codec, 4, 3)),
            ("count too low", batch_with_count(codec, 2, 1)),
            ("count beyond the offsets", batch_with_count(codec, 3, 1)),
            ("negative count", batch_with_count(codec, -1, 2)),
            ("negative offset range", batch_with_count(codec, 3, -1)),
            ("base offset", edited_batch(codec, |it| it[7] = 1)),
            ("control batch", edited_batch(codec, |it| it[22] |= 0x20)),
            ("producer id without sequence", edited_batch(codec, |it| it[43..53].fill(0))),
            ("format v1", edited_batch(codec, |it| it[16] = 1)),
            ("two batches", around(now).repeat(2)),
            ("truncated record", batch_with_edited_records(codec, |it| it.truncate(it.len() - 1))),
            (
                "negative header count",
                batch_with_edited_records(codec, |it| *it.last_mut().unwrap() = 1),
            ),
        ] {
            expect(case, plain, batch, InvalidRecord, &[]);
        }
    }
    for (case, batch) in [
        ("not gzip", edited_batch(Codec::None, |it| it[22] = Codec::Gzip.id())),
        ("truncated gzip", edited_batch(Codec::Gzip, |it| it.truncate(it.len() - 12))),
        ("linked lz4", edited_batch(Codec::Lz4, |it| it[65..68].copy_from_slice(&LZ4_LINKED))),
    ] {
        expect(case, plain, batch, UnknownServerError, &[]);
    }
    let mut large = BatchBuilder::new(0);
    large.compression = Codec::Zstd;
    large.push_next(now, None, Some(&vec![0; 8 << 20]));
    expect("8 MiB decompressed", plain, large.build().unwrap().to_vec(), ErrorCode::None, &[]);
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(
        plain.produce(batch_with_timestamps(Codec::Zstd, &[now]), 6).0,
        ErrorCode::UnsupportedCompressionType
    );
    assert_eq!(plain.list_offset(-1), 6, "only accepted records are in the log");
}

fn check_offsets_by_timestamp(cluster: &Cluster) {
    let mut topic = TopicConnection::create(&cluster.bootstrap, "times", "retention.ms=-1");
    assert_eq!(
        topic.produce(batch_with_timestamps(Codec::None, &[1000, 5000, 3000, 2000]), 11).0,
        ErrorCode::None
    );
    let by_timestamp = topic.list_offset(4000);
    topic.delete_records(2, 30_000);
    assert_eq!((by_timestamp, topic.list_offset(-3)), (1, 2));
}

fn check_deletion_with_a_timeout_of_zero(bootstrap: &str) {
    let config = "retention.ms=-1 --replication-factor 1";
    let mut topic = TopicConnection::create(bootstrap, "single", config);
    let batch = batch_with_timestamps(Codec::None, &[now_ms(); 3]);
    assert_eq!(topic.produce(batch, 11).0, ErrorCode::None);
    assert_eq!(topic.delete_records(2, 0), (ErrorCode::None.code(), 2));
}

#[test]
fn a_deletion_that_waits_for_no_follower_needs_no_timeout() {
    with_cluster(&[], |cluster| check_deletion_with_a_timeout_of_zero(&cluster.bootstrap));
}

pub(crate) fn invalid_batches_are_rejected(cluster: &Cluster) {
    check_batch_validation_errors(&cluster.bootstrap);
    check_offsets_by_timestamp(cluster);
}

/// A batch of one record from an idempotent producer.
fn idempotent_batch(producer_id: i64, sequence: i32, value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(0);
    (builder.producer_id, builder.producer_epoch) = (producer_id, 0);
    builder.base_sequence = sequence;
    builder.push_next(now_ms(), None, Some(&vec![0; value_bytes]));
    builder.build().unwrap().to_vec()
}

pub(crate) fn a_rejected_first_batch_is_not_overtaken(cluster: &Cluster) {
    use ErrorCode::{CorruptMessage, MessageTooLarge, NotEnoughReplicas};
    let mut topic =
        TopicConnection::create(&cluster.bootstrap, "overtaking", "max.message.bytes=1000");
    let mut send = |batch: Vec<u8>| topic.produce(batch, 11).0;
    eventually("the log lets a producer start at any sequence", || {
        (send(idempotent_batch(1, 5, 1)) == ErrorCode::None).then_some(())
    });
    let mut corrupt = idempotent_batch(2, 0, 1);
    *corrupt.last_mut().unwrap() ^= 1;
    let rejections =
        [(2, corrupt, CorruptMessage), (3, idempotent_batch(3, 0, 2000), MessageTooLarge)];
    for (producer_id, first, error) in rejections {
        assert_eq!(send(first), error);
        assert_eq!(send(idempotent_batch(producer_id, 1, 1)), NotEnoughReplicas);
        assert_eq!(send(idempotent_batch(producer_id, 2, 1)), NotEnoughReplicas);
        for sequence in 0..3 {
            assert_eq!(send(idempotent_batch(producer_id, sequence, 1)), ErrorCode::None);
        }
    }
    assert_eq!(send(idempotent_batch(4, 0, 2000)), MessageTooLarge);
    eventually("a producer that skips its first batch gets a final error", || {
        (send(idempotent_batch(4, 1, 1)) == ErrorCode::OutOfOrderSequenceNumber).then_some(())
    });
    assert_eq!(topic.list_offset(-1), 7);
}

#[test]
fn validation_of_compressed_records_can_be_disabled() {
    with_cluster_in(Mode::Raft, &["janus.produce.validate.compressed.records=false"], |cluster| {
        let mut topic = TopicConnection::create(&cluster.bootstrap, "trusted", "retention.ms=-1");
        assert_eq!(topic.produce(batch_with_count(Codec::Lz4, 4, 3), 11).0, ErrorCode::None);
        assert_eq!(
            topic.produce(batch_with_count(Codec::None, 4, 3), 11).0,
            ErrorCode::InvalidRecord
        );
    });
}

#[test]
#[ignore = "slow"]
fn soak_apache_kafka_rejects_the_same_batches() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _in_runtime = runtime.enter();
    let mut options = KafkaOptions::new(KafkaRelease::Kafka43);
    options.small = true;
    options.launcher = ["setpriv", "--pdeathsig", "KILL"].map(str::to_owned).into();
    (options.brokers, options.coordinators) = (1, 1);
    let mut kafka = runtime.block_on(KafkaCluster::create(directory.path(), options)).unwrap();
    kafka.start_all().unwrap();
    runtime.block_on(kafka.wait_until_serving()).unwrap();
    check_batch_validation_errors(&kafka.bootstrap());
    check_deletion_with_a_timeout_of_zero(&kafka.bootstrap());
}

//! Tests the image that a broker builds from its metadata stream.

use std::sync::Arc;

use controller_core::watch::{
    BrokerStreamCount, BrokerStreams, CommittedDelta, CommittedImage, MetadataPublisher,
};
use futures::{FutureExt, Stream, StreamExt};
use grpc::{Leases, MetadataBatch};
use metadata::contract::partition;
use metadata::{ClusterImage, Controller, ControllerEpoch, Record, Topic, Uuid, codec};

const EPOCH: ControllerEpoch = ControllerEpoch { generation: 1, term: 3 };

fn topic_records(name: &str, partitions: i32) -> Vec<Record> {
    let partition = |number| Record::from(partition(name, number, &[1, 2, 3]));
    let topic = Topic { name: name.into(), id: Uuid::from_u128(name.len() as u128), partitions };
    (0..partitions).map(partition).chain([Record::Topic(topic)]).collect()
}

/// A fake controller that publishes metadata images to the streams under test.
#[derive(Default)]
struct FakeController {
    publication: MetadataPublisher,
    image: ClusterImage,
    offset: u64,
}

impl FakeController {
    fn commit(&mut self, records: &[Record]) {
        records.iter().for_each(|record| self.image.apply(record));
        let change = delta(self.offset, records.to_vec());
        self.offset += 1;
        self.publish(EPOCH, Some(change));
    }

    fn publish(&self, epoch: ControllerEpoch, change: Option<CommittedDelta>) {
        let image = Arc::new(self.image.clone());
        self.publication.publish(CommittedImage { epoch, offset: self.offset, image }, change);
    }

    fn connect_broker(&self, has: Option<(ControllerEpoch, u64)>) -> FakeBroker {
        let leases = Leases { heartbeat_interval_ms: 2000, ..Default::default() };
        let stream = self.publication.stream(has, move |_| leases.clone(), None);
        FakeBroker { stream: Box::pin(stream), image: ClusterImage::default(), messages: 0 }
    }
}

/// A fake broker that receives a metadata stream.
struct FakeBroker {
    stream: std::pin::Pin<Box<dyn Stream<Item = Result<MetadataBatch, tonic::Status>>>>,
    image: ClusterImage,
    messages: usize,
}

impl FakeBroker {
    /// Applies one update, or returns `None` if none is ready.
    fn apply_next_update(&mut self) -> Option<MetadataBatch> {
        let mut next: Option<ClusterImage> = None;
        loop {
            let batch = self.stream.next().now_or_never()??.unwrap();
            self.messages += 1;
            assert!(batch.records.len() <= 1 << 20);
            let image = next.get_or_insert_with(|| match batch.full {
                true => ClusterImage::default(),
                false => self.image.clone(),
            });
            codec::decode_records(&batch.records).unwrap().iter().for_each(|it| image.apply(it));
            let fingerprint = batch.last.then(|| image.fingerprint.value());
            assert_eq!(batch.fingerprint, fingerprint);
            if batch.last {
                assert!(batch.leases.is_some());
                self.image = next.unwrap();
                return Some(batch);
            }
        }
    }

    fn has_ended(&mut self) -> bool {
        matches!(self.stream.next().now_or_never(), Some(None))
    }
}

#[test]
fn a_new_broker_gets_the_image_in_chunks_and_then_deltas() {
    let mut source = FakeController::default();
    source.commit(&topic_records("large", 40_000));
    let mut broker = source.connect_broker(None);
    let batch = broker.apply_next_update().unwrap();
    assert!(batch.full && broker.messages > 1);
    assert_eq!(broker.image, source.image);
    assert!(broker.apply_next_update().is_none());

    source.commit(&topic_records("small", 1));
    let batch = broker.apply_next_update().unwrap();
    assert!(!batch.full && batch.records.len() < 1000);
    assert_eq!((batch.offset, &broker.image), (2, &source.image));
}

#[test]
fn a_slow_broker_gets_one_delta_for_many_changes() {
    let mut source = FakeController::default();
    source.commit(&topic_records("first", 1));
    let mut broker = source.connect_broker(None);
    broker.apply_next_update().unwrap();
    for index in 0..200 {
        source.commit(&topic_records(&format!("{index:0>width$}", width = index + 6), 1));
        source.commit(&[Record::TopicRemoved("first".into())]);
    }
    let batch = broker.apply_next_update().unwrap();
    assert_eq!((batch.full, batch.offset), (false, 401));
    assert_eq!(broker.image, source.image);
    assert!(broker.apply_next_update().is_none());
}

#[test]
fn a_broker_that_reconnects_soon_gets_a_delta() {
    let mut source = FakeController::default();
    source.commit(&topic_records("first", 1));
    let mut broker = source.connect_broker(None);
    broker.apply_next_update().unwrap();
    source.commit(&topic_records("second", 1));
    source.commit(&topic_records("third-one", 1));

    let again =
        FakeBroker { image: broker.image.clone(), ..source.connect_broker(Some((EPOCH, 1))) };
    broker = again;
    assert!(!broker.apply_next_update().unwrap().full);
    assert_eq!(broker.image, source.image);

    // An up-to-date broker still gets an empty update, with the controller epoch and lease
    // settings.
    broker = FakeBroker { image: broker.image.clone(), ..source.connect_broker(Some((EPOCH, 3))) };
    let batch = broker.apply_next_update().unwrap();
    assert!(!batch.full && codec::decode_records(&batch.records).unwrap().is_empty());
}

#[test]
fn a_broker_at_an_uncached_position_gets_the_full_image() {
    let mut source = FakeController::default();
    source.commit(&topic_records("first", 1));
    for incarnation in 0..100 {
        source.commit(&[Record::Controller(Controller {
            id: 101,
            incarnation: Uuid::from_u128(incarnation),
            endpoint: "localhost:9093".into(),
            directory_id: Uuid::from_u128(1),
        })]);
    }
    let elsewhere = ControllerEpoch { generation: 2, ..EPOCH };
    for has in [(EPOCH, 1), (EPOCH, 10_000), (elsewhere, 101)] {
        let mut broker = source.connect_broker(Some(has));
        assert!(broker.apply_next_update().unwrap().full, "{has:?}");
        assert_eq!(broker.image, source.image);
    }
}

#[test]
fn a_broker_resumes_from_its_offset_after_a_controller_failover() {
    let mut source = FakeController::default();
    source.commit(&topic_records("first", 1));
    let mut broker = source.connect_broker(None);
    broker.apply_next_update().unwrap();
    let next = ControllerEpoch { term: 4, ..EPOCH };
    source.publish(next, None);
    assert!(broker.has_ended());
    let mut again = FakeBroker { image: broker.image, ..source.connect_broker(Some((EPOCH, 1))) };
    let batch = again.apply_next_update().unwrap();
    assert_eq!((batch.full, batch.epoch.unwrap().term), (false, 4));
}

#[test]
fn an_offset_from_before_a_mode_switch_does_not_match_the_new_store() {
    let mut source = FakeController::default();
    source.commit(&topic_records("first", 1));
    let mut broker = source.connect_broker(None);
    broker.apply_next_update().unwrap();
    // Simulate a mode switch. The new metadata store numbers its offsets independently, so the same
    // offset refers to a different image than in the old store.
    let next = ControllerEpoch { generation: 2, term: 1 };
    topic_records("second", 1).iter().for_each(|record| source.image.apply(record));
    source.publish(next, None);
    let mut other = source.connect_broker(None);
    other.apply_next_update().unwrap();
    let records = topic_records("third-one", 1);
    records.iter().for_each(|record| source.image.apply(record));
    source.offset += 1;
    source.publish(next, Some(delta(1, records)));

    // Two brokers are at the same offset of different metadata stores. Each must get its own delta,
    // not the one that was cached for the other.
    let mut again = FakeBroker { image: broker.image, ..source.connect_broker(Some((EPOCH, 1))) };
    for broker in [&mut again, &mut other] {
        assert!(!broker.apply_next_update().unwrap().full);
        assert_eq!(broker.image, source.image);
    }
}

#[test]
fn streams_end_with_the_controllers_term() {
    let mut source = FakeController::default();
    assert!(source.connect_broker(None).has_ended());
    source.commit(&topic_records("first", 1));
    let mut broker = source.connect_broker(None);
    broker.apply_next_update().unwrap();
    source.publication.end_streams();
    assert!(broker.has_ended());

    let mut broker = source.connect_broker(None);
    source.publish(EPOCH, None);
    assert!(broker.has_ended());
}

#[test]
fn a_connection_counts_its_streams_and_remembers_that_it_broke() {
    let connections = BrokerStreams::default();
    let mut changes = connections.subscribe();
    let first = connections.track_stream(1, 10);
    let second = connections.track_stream(1, 10);
    assert_eq!(connections.stream_count(1, 10), Some(2));
    assert_eq!(connections.stream_count(1, 11), None);
    changes.mark_unchanged();
    drop(first);
    assert!(!changes.has_changed().unwrap());
    drop(second);
    assert!(changes.has_changed().unwrap());
    assert_eq!(connections.stream_count(1, 10), Some(0));

    // Closing a stream from an older broker epoch must not change the stream count of the current
    // broker epoch.
    let old = connections.track_stream(2, 20);
    let new = connections.track_stream(2, 21);
    drop(old);
    let expected = BrokerStreamCount { broker_epoch: 21, streams: 1 };
    assert_eq!(connections.subscribe().borrow().get(&2), Some(&expected));
    connections.clear_disconnected();
    assert_eq!(connections.stream_count(1, 10), None);
    assert_eq!(connections.stream_count(2, 21), Some(1));
    drop(new);
    assert_eq!(connections.stream_count(2, 21), Some(0));
}

fn delta(after: metadata::Offset, records: Vec<Record>) -> CommittedDelta {
    let unused = ClusterImage::default;
    let commit = metadata::PreparedCommit::new(&unused(), records, unused());
    CommittedDelta { after, commit: commit.into() }
}

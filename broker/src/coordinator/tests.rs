//! Tests the coordinator runtime on the log of a real partition, mostly with a toy coordinator that
//! sums numbers.

use std::array::TryFromSliceError;
use std::collections::HashMap;
use std::convert::Infallible;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_state::{
    BatchKind, BatchWrite, CoordinatorShard, Effects, EventContext, Record, Rejection,
    ReplayedRecord, ReplyToken, WriteError, WriteId,
};
use futures::FutureExt;
use futures::future::join_all;
use group_state::request::{DescribeGroups, Join, Protocol, Sync as SyncGroup};
use group_state::{Config, Coordinator, Reply, Request, Task};
use kafka::messages::ConsumerProtocolSubscription;
use kafka::{Data, Str};
use metadata::{ClusterImage, TopicPartition, Uuid};
use partition_log::{Log, LogConfig, RecoveryOptions, SharedLogResources};
use tokio::sync::mpsc;

use super::Runtime;
use crate::clock::monotonic_ms;
use crate::control::{ImagePublisher, PositionedImage};
use crate::replica::{Disks, LeadershipChange, Partition};

const ME: i32 = 1;
/// The topic whose id the test coordinator tracks.
const TOPIC: &str = "t";

#[derive(Default)]
struct SummingShard<const STRICT: bool> {
    sum: i64,
    adding: HashMap<WriteId, (ReplyToken, i64)>,
    alarm: Option<(i64, ReplyToken)>,
    /// The id of `TOPIC` at the last load or `topics_deleted` call.
    topic_id: Option<Uuid>,
}

#[derive(Clone)]
enum SumRequest {
    /// Adds a number, and returns the new sum once the write is replicated.
    Add(i64),
    Sum,
    /// Returns after this many milliseconds.
    Wait(i64),
    /// Returns the id of `TOPIC`, or 0 if the topic does not exist.
    Topic,
}

impl<const STRICT: bool> CoordinatorShard for SummingShard<STRICT> {
    type Config = ();
    type Request = SumRequest;
    type Reply = Result<i64, Rejection>;
    type Task = Infallible;
    type TaskResult = Infallible;
    type ReplayError = TryFromSliceError;

    const STRICT_LOAD: bool = STRICT;

    fn new((): ()) -> Self {
        Self::default()
    }

    fn replay(&mut self, record: ReplayedRecord<'_>) -> Result<(), TryFromSliceError> {
        let bytes = record.value.map_or(&[][..], |it| it).try_into()?;
        self.sum += i64::from_be_bytes(bytes);
        Ok(())
    }

    fn on_loaded(&mut self, event_context: &EventContext<'_>) -> Effects<Self::Reply> {
        self.topics_deleted(event_context)
    }

    fn handle(
        &mut self,
        token: ReplyToken,
        request: SumRequest,
        event_context: &EventContext<'_>,
    ) -> Effects<Self::Reply> {
        let reply = match request {
            SumRequest::Sum => self.sum,
            SumRequest::Topic => self.topic_id.map_or(0, |id| id.as_u128() as i64),
            SumRequest::Wait(ms) => {
                self.alarm = Some((event_context.monotonic_ms + ms, token));
                return Effects::default();
            }
            SumRequest::Add(number) => {
                let id = WriteId(token.0);
                self.adding.insert(id, (token, number));
                let value = Some(Bytes::copy_from_slice(&number.to_be_bytes()));
                let records = vec![Record { key: "number".into(), value }];
                return Effects {
                    writes: vec![BatchWrite { id, batch: BatchKind::Plain, records }],
                    ..Effects::default()
                };
            }
        };
        Effects { replies: vec![(token, Ok(reply))], ..Effects::default() }
    }

    fn on_write_completed(
        &mut self,
        id: WriteId,
        result: Result<(), WriteError>,
        _: &EventContext<'_>,
    ) -> Effects<Self::Reply> {
        let (token, number) = self.adding.remove(&id).expect("every write has one outcome");
        self.sum += if result.is_ok() { number } else { 0 };
        let reply = result.map(|()| self.sum).map_err(|_| Rejection::NotAvailable);
        Effects { replies: vec![(token, reply)], ..Effects::default() }
    }

    fn on_task_completed(
        &mut self,
        outcome: Infallible,
        _: &EventContext<'_>,
    ) -> Effects<Self::Reply> {
        match outcome {}
    }

    fn tick(&mut self, event_context: &EventContext<'_>) -> Effects<Self::Reply> {
        let due = self.alarm.take_if(|(due_ms, _)| *due_ms <= event_context.monotonic_ms);
        let replies = due.map(|(_, token)| (token, Ok(0))).into_iter().collect();
        Effects { replies, ..Effects::default() }
    }

    fn next_timer_ms(&self) -> Option<i64> {
        self.alarm.map(|(due_ms, _)| due_ms)
    }

    fn topics_deleted(&mut self, event_context: &EventContext<'_>) -> Effects<Self::Reply> {
        self.topic_id = event_context.cluster.topic(TOPIC).map(|it| it.id);
        Effects::default()
    }

    fn unload(self) -> Vec<(ReplyToken, Self::Reply)> {
        let waiting = self.alarm.into_iter().map(|(_, token)| token);
        let waiting = waiting.chain(self.adding.into_values().map(|(token, _)| token));
        waiting.map(|token| (token, Err(Rejection::NotCoordinator))).collect()
    }

    fn rejection_reply(_: &SumRequest, rejection: Rejection) -> Self::Reply {
        Err(rejection)
    }
}

/// One partition of an internal topic, and a broker that may lead it.
struct Fixture<const STRICT: bool> {
    runtime: Runtime<SummingShard<STRICT>>,
    partition: Arc<Partition>,
    images: ImagePublisher,
    image: ClusterImage,
    corrupt_partitions: mpsc::Receiver<Arc<Partition>>,
    directory: tempfile::TempDir,
}

type Broker = Fixture<false>;

impl<const STRICT: bool> Fixture<STRICT> {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a folder");
        let id = TopicPartition { topic: "__sums".into(), partition: 0 };
        let recovery = RecoveryOptions::default();
        let path = directory.path().join("__sums-0");
        // The cache of recent batches has size zero, so every read goes to the disk.
        let log = Log::open(&path, LogConfig::KAFKA, SharedLogResources::new(0, 10), recovery, 0);
        let log = log.expect("an empty log");
        let disks = Arc::new(Disks::default());
        let partition = Partition::new(
            id,
            Uuid::from_u128(1),
            log,
            0,
            metadata::MinIsr::new(Some(1)),
            Arc::default(),
            disks,
        );
        let (sender, corrupt_partitions) = mpsc::channel(1);
        let images = ImagePublisher::default();
        Self {
            runtime: Runtime::new(
                (),
                images.clone(),
                sender,
                Arc::new(|call: Infallible| match call {}),
            ),
            partition: Arc::new(partition),
            images,
            image: ClusterImage::default(),
            corrupt_partitions,
            directory,
        }
    }

    /// Makes this broker the leader, without publishing the new image.
    fn become_leader(&mut self, leader_epoch: i32) {
        self.become_leader_with_isr(leader_epoch, &[ME]);
    }

    fn become_leader_with_isr(&mut self, leader_epoch: i32, isr: &[i32]) {
        let state = metadata::Partition {
            id: self.partition.id.clone(),
            replicas: isr.into(),
            isr: isr.into(),
            elr: Default::default(),
            last_known_leader: None,
            leader: Some(ME),
            leader_epoch,
            partition_epoch: leader_epoch,
            recovering: false,
            adding_replicas: Default::default(),
            removing_replicas: Default::default(),
            states: Default::default(),
        };
        self.partition.apply_leader_and_isr(&state, ME, monotonic_ms());
        self.image.apply(&metadata::Record::Partition(state.into()));
        self.notify_leadership(leader_epoch, Some(self.partition.clone()));
    }

    fn notify_leadership(&self, leader_epoch: i32, leading: Option<Arc<Partition>>) {
        let id = self.partition.id.clone();
        self.runtime.on_leadership_change(LeadershipChange { id, leader_epoch, leading });
    }

    /// Recreates `TOPIC` with a new id.
    fn replace_topic(&mut self, id: u128) {
        let (name, id) = (TOPIC.into(), Uuid::from_u128(id));
        self.image.apply(&metadata::Record::Topic(metadata::Topic { name, id, partitions: 1 }));
    }

    fn publish(&self) {
        let image = Arc::new(self.image.clone());
        self.images.publish(PositionedImage { image, ..PositionedImage::default() });
    }

    async fn call(&self, request: SumRequest) -> Result<i64, Rejection> {
        self.runtime.call(0, request).await
    }

    /// Creates a broker whose test coordinator is loading a log of two records (42 and 1). The
    /// first record is corrupt.
    async fn with_corrupt_log() -> Self {
        let mut broker = Self::new();
        broker.become_leader(1);
        broker.publish();
        assert_eq!(broker.call_when_loaded(SumRequest::Add(42)).await, Ok(42));
        assert_eq!(broker.call(SumRequest::Add(1)).await, Ok(43));
        broker.notify_leadership(2, None);
        toggle_corruption(broker.directory.path());
        broker.become_leader(3);
        broker.publish();
        broker
    }

    /// Creates a broker whose test coordinator is loading a log of one record (42), which the
    /// follower has not replicated.
    async fn with_unreplicated_log() -> Self {
        let mut broker = Self::new();
        broker.become_leader_with_isr(1, &[ME, ME + 1]);
        broker.publish();
        assert_eq!(broker.call_when_loaded(SumRequest::Sum).await, Ok(0));
        assert_eq!(broker.call(SumRequest::Add(42)).now_or_never(), None);
        assert_eq!(broker.call(SumRequest::Sum).await, Ok(0));
        broker.become_leader_with_isr(2, &[ME, ME + 1]);
        broker.publish();
        broker
    }

    /// Sends `request`, retrying while the coordinator is loading, as clients do.
    async fn call_when_loaded(&self, request: SumRequest) -> Result<i64, Rejection> {
        loop {
            match self.call(request.clone()).await {
                Err(Rejection::Loading) => tokio::time::sleep(Duration::from_millis(1)).await,
                reply => return reply,
            }
        }
    }
}

/// Flips a bit in the first record of the log. A second call restores it.
fn toggle_corruption(directory: &Path) {
    let file = directory.join("__sums-0/00000000000000000000.log");
    let mut bytes = fs::read(&file).expect("a segment");
    bytes[62] ^= 1;
    fs::write(&file, bytes).expect("a file that can be written");
}

#[tokio::test]
async fn the_next_leader_loads_the_written_state() {
    let mut broker = Broker::new();
    assert_eq!(broker.call(SumRequest::Sum).await, Err(Rejection::NotCoordinator));
    broker.become_leader(1);
    broker.publish();
    assert_eq!(broker.call_when_loaded(SumRequest::Add(40)).await, Ok(40));
    assert_eq!(broker.call(SumRequest::Add(2)).await, Ok(42));
    assert_eq!(broker.call(SumRequest::Wait(1)).await, Ok(0));

    broker.notify_leadership(2, None);
    assert_eq!(broker.call(SumRequest::Sum).await, Err(Rejection::NotCoordinator));
    broker.become_leader(3);
    broker.publish();
    assert_eq!(broker.call_when_loaded(SumRequest::Sum).await, Ok(42));
}

#[tokio::test]
async fn a_corrupt_log_is_reported_and_the_load_is_retried() {
    let mut broker = Broker::new();
    broker.become_leader(1);
    broker.publish();
    assert_eq!(broker.call_when_loaded(SumRequest::Add(42)).await, Ok(42));
    broker.notify_leadership(2, None);

    toggle_corruption(broker.directory.path());
    broker.become_leader_with_isr(3, &[ME, ME + 1]);
    broker.publish();
    let reported = broker.corrupt_partitions.recv().await.expect("the runtime lives");
    assert_eq!(reported.id, broker.partition.id);
    assert_eq!(broker.call(SumRequest::Sum).await, Err(Rejection::Loading));

    toggle_corruption(broker.directory.path());
    assert_eq!(broker.call_when_loaded(SumRequest::Sum).await, Ok(42));
}

#[tokio::test]
async fn only_a_lenient_load_skips_corrupt_records() {
    let strict = Fixture::<true>::with_corrupt_log().await;
    let lenient = Broker::with_corrupt_log().await;
    assert_eq!(lenient.call_when_loaded(SumRequest::Sum).await, Ok(1));
    assert_eq!(strict.call(SumRequest::Sum).await, Err(Rejection::Loading));
}

#[tokio::test]
async fn only_a_lenient_load_serves_unreplicated_records() {
    let mut strict = Fixture::<true>::with_unreplicated_log().await;
    let lenient = Broker::with_unreplicated_log().await;
    assert_eq!(lenient.call_when_loaded(SumRequest::Sum).await, Ok(42));
    assert_eq!(strict.call(SumRequest::Sum).await, Err(Rejection::Loading));

    strict.become_leader(3);
    strict.publish();
    assert_eq!(strict.call_when_loaded(SumRequest::Sum).await, Ok(42));
}

#[tokio::test]
async fn a_topic_that_is_replaced_while_a_shard_loads_is_not_missed() {
    let mut broker = Broker::new();
    broker.replace_topic(1);
    broker.publish();
    // Become the leader without publishing the new metadata image. The coordinator must keep
    // loading until that image is published.
    broker.become_leader(1);
    assert_eq!(broker.call(SumRequest::Topic).await, Err(Rejection::Loading));
    broker.replace_topic(2);
    broker.publish();
    broker.runtime.topics_deleted();
    assert_eq!(broker.call_when_loaded(SumRequest::Topic).await, Ok(2));

    broker.replace_topic(3);
    broker.publish();
    broker.runtime.topics_deleted();
    while broker.call(SumRequest::Topic).await != Ok(3) {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_waiting_request_is_rejected_when_the_leadership_moves() {
    let mut broker = Broker::new();
    broker.become_leader(1);
    broker.publish();
    assert_eq!(broker.call_when_loaded(SumRequest::Sum).await, Ok(0));
    let resign = async {
        assert_eq!(
            broker.runtime.inspect_loaded_shards(|shard| shard.alarm.is_some()).await,
            [true]
        );
        broker.notify_leadership(2, None);
    };
    let (reply, ()) = tokio::join!(broker.call(SumRequest::Wait(60_000)), resign);
    assert_eq!(reply, Err(Rejection::NotCoordinator));
}

/// Makes this broker the leader, and returns a group coordinator that has loaded the partition.
async fn load_groups(broker: &mut Broker, leader_epoch: i32) -> Runtime<Coordinator> {
    broker.become_leader(leader_epoch);
    broker.notify_leadership(leader_epoch, None);
    broker.publish();
    let config = Config { group_initial_rebalance_delay_ms: 200, ..Config::kafka_defaults() };
    let calls = Arc::new(|task: Task| std::future::ready(task.run_locally()).boxed());
    let groups =
        Runtime::<Coordinator>::new(config, broker.images.clone(), mpsc::channel(1).0, calls);
    let (id, leading) = (broker.partition.id.clone(), Some(broker.partition.clone()));
    groups.on_leadership_change(LeadershipChange { id, leader_epoch, leading });
    while groups.inspect_loaded_shards(Coordinator::gauges).await.is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    groups
}

#[tokio::test]
async fn a_group_whose_metadata_exceeds_the_batch_limit_is_stored_and_loaded() {
    const MEMBERS: usize = 200;
    let topics = (0..150).map(|index| Str::from(format!("{index:039}"))).collect();
    let subscription = ConsumerProtocolSubscription { topics, ..Default::default() };
    let metadata = subscription.to_versioned(1).expect("a valid subscription");
    assert!(MEMBERS * metadata.len() > LogConfig::KAFKA.max_message_bytes as usize);
    let join = |member: usize| Join {
        group_id: "large".into(),
        member_id: "".into(),
        group_instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        new_member_uuid: Uuid::from_u128(member as u128),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: metadata.clone() }],
        reason: None,
        api_version: 3,
    };

    let mut broker = Broker::new();
    let groups = load_groups(&mut broker, 1).await;
    let joins = (0..MEMBERS).map(|member| groups.call(0, Request::Join(join(member))));
    let Some(Reply::Join(reply)) = join_all(joins).await.pop() else { panic!("wrong reply") };
    let joined = reply.result.expect("the member has joined");
    let sync = SyncGroup {
        group_id: "large".into(),
        generation_id: joined.generation_id,
        member_id: joined.leader,
        group_instance_id: None,
        protocol_type: None,
        protocol_name: None,
        assignments: Vec::new(),
        api_version: 3,
    };
    let synced = groups.call(0, Request::Sync(sync)).await;
    assert!(matches!(synced, Reply::Sync(Ok(_))), "{synced:?}");

    drop(groups);
    let groups = load_groups(&mut broker, 2).await;
    let describe = DescribeGroups { group_ids: vec!["large".into()], api_version: 5 };
    let reply = groups.call(0, Request::DescribeGroups(describe)).await;
    let Reply::DescribeGroups(mut described) = reply else { panic!("wrong reply") };
    let group = described.remove(0).1.expect("the group exists");
    assert_eq!((group.state, group.members.len()), ("Stable", MEMBERS));
}

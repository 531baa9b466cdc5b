//! Tests the driver alone, with an in-memory store, virtual time and no sockets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::support::{CLUSTER, create_topic_command, listener, registration};
use controller_core::batch::CommandRequest;
use controller_core::driver::{ActiveControllerDriver, LeaderBalanceOptions, Options};
use controller_core::heartbeat::BrokerHeartbeatManager;
use controller_core::identity::StoreConsistencyGuard;
use controller_core::liveness::Heartbeat;
use controller_core::watch::{BrokerStreams, CommittedImage, MetadataPublisher};
use metadata::control::Election;
use metadata::memory::MemoryStore;
use metadata::{
    BrokerId, ClusterImage, Command, CommandResult, ControlError, ControllerEpoch, ControllerId,
    MetadataStore, Record, TopicPartition, Uuid,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const SESSION: Duration = Duration::from_secs(9);
const INTERVAL: Duration = Duration::from_secs(2);

struct RunningDriver {
    store: Arc<MemoryStore>,
    requests: mpsc::Sender<CommandRequest>,
    heartbeats: Arc<BrokerHeartbeatManager>,
    publication: Arc<MetadataPublisher>,
    task: JoinHandle<anyhow::Result<()>>,
}

fn options(id: ControllerId) -> Options {
    crate::support::options(id, "localhost:9093")
}

/// Starts a driver. If `live` is given, it replaces heartbeats as the source of liveness.
fn start(
    store: &Arc<MemoryStore>,
    options: Options,
    live: Option<watch::Receiver<BTreeSet<BrokerId>>>,
) -> RunningDriver {
    let heartbeats =
        Arc::new(BrokerHeartbeatManager::new(SESSION, INTERVAL, watch::channel(None).1));
    let publication = Arc::new(MetadataPublisher::default());
    let (requests, receiver) = mpsc::channel(16);
    let driver = ActiveControllerDriver {
        transfer: Default::default(),
        bootstrap: Default::default(),
        options,
        store: store.clone(),
        requests: receiver,
        urgent: mpsc::channel(1).1,
        live: live.unwrap_or_else(|| heartbeats.live_brokers()),
        heartbeats: heartbeats.clone(),
        connections: BrokerStreams::default(),
        publication: publication.clone(),
        store_guard: Arc::new(StoreConsistencyGuard::new(
            publication.clone(),
            BrokerStreams::default(),
        )),
        ports: Arc::default(),
        healing: Arc::default(),
        metrics: Arc::default(),
        switch: Arc::default(),
    };
    let (store, task) = (store.clone(), tokio::spawn(driver.run()));
    RunningDriver { store, requests, heartbeats, publication, task }
}

impl RunningDriver {
    fn elect(&self) -> ControllerEpoch {
        self.store.elect(101)
    }

    async fn wait_for_image(&self, wanted: impl Fn(&ClusterImage) -> bool) -> CommittedImage {
        let mut published = self.publication.subscribe();
        let snapshot = published
            .wait_for(|it| it.as_ref().is_some_and(|it| wanted(&it.image)))
            .await
            .expect("the driver runs");
        let snapshot = snapshot.as_ref().expect("just checked");
        CommittedImage::clone(snapshot)
    }

    async fn submit(&self, command: Command) -> CommandResult {
        let (request, response) = CommandRequest::new(vec![command]);
        self.requests.send(request).await.unwrap();
        response.await.expect("the controller is active").outcomes.remove(0)
    }

    /// Registers a broker and unfences it. Returns its epoch.
    async fn register_and_unfence(&self, id: BrokerId) -> i64 {
        let listeners = vec![listener("PLAINTEXT", "localhost", 9091 + id as u16)];
        let registration = registration(id, Uuid::from_u128(id as u128), listeners);
        let records = self.submit(Command::RegisterBroker(registration)).await.unwrap();
        let Some(Record::Broker(broker)) = records.last() else { panic!("{records:?}") };
        self.send_heartbeat(id, broker.epoch);
        let epoch = broker.epoch;
        self.submit(Command::UnfenceBroker { id, epoch }).await.unwrap();
        epoch
    }

    fn send_heartbeat(&self, id: BrokerId, broker_epoch: i64) {
        let published = self.publication.current().unwrap();
        let beat = Heartbeat {
            id,
            broker_epoch,
            applied: Some(published.offset),
            want_fence: false,
            want_shutdown: false,
            read_only: false,
        };
        self.heartbeats.record_heartbeat(&beat, published.offset);
    }
}

fn is_fenced(image: &ClusterImage, id: BrokerId) -> bool {
    image.brokers.get(&id).is_some_and(|broker| broker.fenced)
}

fn leader(image: &ClusterImage, topic: &str) -> Option<BrokerId> {
    image.partition(&Arc::from(topic), 0)?.leader
}

#[tokio::test(start_paused = true)]
async fn the_first_controller_forms_the_cluster() {
    let running = start(&Arc::new(MemoryStore::new(1)), options(101), None);
    assert!(running.publication.current().is_none());
    let epoch = running.elect();
    let formed = running
        .wait_for_image(|image| image.cluster_id.is_some() && image.controllers.contains_key(&101))
        .await;
    assert_eq!(formed.epoch, epoch);
    assert_eq!(formed.image.cluster_id.as_deref(), Some(CLUSTER));

    // Elect the controller again. The new term must write only one record, which adds the term to
    // the store's list of controller terms.
    running.store.depose();
    running.publication.subscribe().wait_for(Option::is_none).await.unwrap();
    let again = running.elect();
    let found = running.wait_for_image(|image| image.lineage != formed.image.lineage).await;
    assert_eq!((found.epoch, found.offset), (again, formed.offset + 1));
    assert_eq!(found.image.hash(), formed.image.hash());
    let offset = running.store.load().await.unwrap().0;
    assert!(running.submit(Command::Reconcile).await.is_ok());
    assert_eq!(running.store.load().await.unwrap().0, offset);
}

#[tokio::test(start_paused = true)]
async fn another_clusters_store_is_not_touched() {
    let store = Arc::new(MemoryStore::new(1));
    let epoch = store.elect(100);
    let cluster = metadata::Cluster { id: "AAAAAAAAAAAAAAAAAAAAAA".into() };
    store.commit(epoch, &[Record::Cluster(cluster)]).await.unwrap();
    let running = start(&store, options(101), None);
    running.elect();
    let error = running.task.await.unwrap().unwrap_err().to_string();
    assert!(error.contains("AAAAAAAAAAAAAAAAAAAAAA") && error.contains(CLUSTER), "{error}");
    assert_eq!(store.load().await.unwrap().0, 1);
}

#[tokio::test(start_paused = true)]
async fn a_session_ends_nine_seconds_after_the_last_heartbeat() {
    let running = start(&Arc::new(MemoryStore::new(1)), options(101), None);
    running.elect();
    running.wait_for_image(|_| true).await;
    let epoch = running.register_and_unfence(1).await;
    let started = Instant::now();
    for _ in 0..10 {
        sleep(INTERVAL).await;
        running.send_heartbeat(1, epoch);
    }
    let fenced = running.wait_for_image(|image| is_fenced(image, 1)).await;
    let silent_for = started.elapsed() - 10 * INTERVAL;
    // Expect the broker to be fenced one heartbeat interval after its session timeout, because the
    // controller extends sessions while no broker is sending heartbeats.
    let due = SESSION + INTERVAL;
    assert!(silent_for >= due && silent_for < due + INTERVAL / 20, "{silent_for:?}");
    assert_eq!(fenced.image.brokers[&1].epoch, epoch);
}

#[tokio::test(start_paused = true)]
async fn a_new_controller_gives_brokers_their_whole_session() {
    let store = Arc::new(MemoryStore::new(1));
    let running = start(&store, options(101), None);
    running.elect();
    running.wait_for_image(|_| true).await;
    running.register_and_unfence(1).await;
    sleep(SESSION - Duration::from_millis(1)).await;
    let next = start(&store, options(102), None);
    store.elect(102);
    next.wait_for_image(|image| !is_fenced(image, 1)).await;
    assert!(running.publication.current().is_none());
    let took_over = Instant::now();
    next.wait_for_image(|image| is_fenced(image, 1)).await;
    assert!(took_over.elapsed() >= SESSION - Duration::from_millis(1));
}

#[tokio::test(start_paused = true)]
async fn brokers_outside_the_live_set_are_fenced() {
    let store = Arc::new(MemoryStore::new(1));
    let (live, receiver) = watch::channel(BTreeSet::from([1, 2, 3]));
    let running = start(&store, options(101), Some(receiver.clone()));
    running.elect();
    running.wait_for_image(|_| true).await;
    for id in [1, 2, 3] {
        running.register_and_unfence(id).await;
    }
    running.submit(create_topic_command("orders", vec![1, 2])).await.unwrap();
    assert!(live.send_if_modified(|live| live.remove(&1)));
    let image = running.wait_for_image(|image| is_fenced(image, 1)).await.image;
    assert_eq!(leader(&image, "orders"), Some(2));
    assert!(!is_fenced(&image, 2));

    // Broker 2 dies while no controller is active. The next controller fences it immediately.
    store.depose();
    running.publication.subscribe().wait_for(Option::is_none).await.unwrap();
    assert!(live.send_if_modified(|live| live.remove(&2)));
    let next = start(&store, options(102), Some(receiver));
    let started = Instant::now();
    store.elect(102);
    let image = next.wait_for_image(|image| is_fenced(image, 2)).await.image;
    assert_eq!(started.elapsed(), Duration::ZERO);
    assert_eq!((leader(&image, "orders"), is_fenced(&image, 3)), (None, false));

    // Broker 2 comes back and dies again before it is unfenced, so it must be fenced once more.
    assert!(live.send_if_modified(|live| live.insert(2)));
    assert!(live.send_if_modified(|live| live.remove(&2)));
    let epoch = image.brokers[&2].epoch;
    next.submit(Command::UnfenceBroker { id: 2, epoch }).await.unwrap();
    next.wait_for_image(|image| is_fenced(image, 2)).await;
}

#[tokio::test(start_paused = true)]
async fn leaders_are_rebalanced_five_seconds_after_takeover_and_then_periodically() {
    let interval = Duration::from_secs(300);
    let balance = Some(LeaderBalanceOptions { interval, imbalance_percentage: 10 });
    let options = Options { balance, ..options(101) };
    let (_live, receiver) = watch::channel(BTreeSet::from([1, 2]));
    let running = start(&Arc::new(MemoryStore::new(1)), options, Some(receiver));
    let started = Instant::now();
    running.elect();
    running.wait_for_image(|_| true).await;
    let first = running.register_and_unfence(1).await;
    running.register_and_unfence(2).await;
    running.submit(create_topic_command("orders", vec![1, 2])).await.unwrap();

    for at in [Duration::from_secs(5), Duration::from_secs(5) + interval] {
        running.submit(Command::FenceBroker { id: 1, epoch: first }).await.unwrap();
        running.submit(Command::UnfenceBroker { id: 1, epoch: first }).await.unwrap();
        let image = running.wait_for_image(|image| leader(image, "orders") == Some(2)).await.image;
        rejoin_isr(&running, &image).await;
        running.wait_for_image(|image| leader(image, "orders") == Some(1)).await;
        assert_eq!(started.elapsed().as_secs(), at.as_secs());
    }
    // A manual election is handled at once, and fails because the preferred replica already leads.
    let partition = TopicPartition::new("orders", 0);
    let elect = Command::ElectLeader { partition, election: Election::Preferred };
    assert!(running.submit(elect).await.is_err());
}

/// Makes broker 2, the leader, add broker 1 back to the ISR.
async fn rejoin_isr(running: &RunningDriver, image: &ClusterImage) {
    let partition = image.partition(&Arc::from("orders"), 0).unwrap();
    let isr = [1, 2].map(|id| (id, image.brokers[&id].epoch)).to_vec();
    let alter = Command::AlterPartition(metadata::control::AlterPartition {
        broker: 2,
        broker_epoch: image.brokers[&2].epoch,
        topic_id: image.topics["orders"].id,
        partition: 0,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        isr,
        recovering: false,
    });
    running.submit(alter).await.unwrap();
}

/// A store's encoding of a record can be larger than the size that the controller checked, so the
/// store may reject the record. Only the command that produced it must fail.
#[tokio::test(start_paused = true)]
async fn a_record_that_the_store_rejects_fails_only_its_own_command() {
    let running = start(&Arc::new(MemoryStore::new(1)), options(101), None);
    let epoch = running.elect();
    running.wait_for_image(|_| true).await;
    running.register_and_unfence(1).await;
    running.store.reject_records_above(1000);
    let describe = |name: &str, length: usize| {
        let listeners = vec![listener("PLAINTEXT", &"x".repeat(length), 9092)];
        let incarnation = Uuid::from_u128(name.len() as u128);
        Command::RegisterBroker(registration(2, incarnation, listeners))
    };
    // The commands before and after the rejected one in the same batch still succeed.
    let (first, first_response) =
        CommandRequest::new(vec![create_topic_command("a", vec![1]), describe("long", 5000)]);
    let (second, second_response) = CommandRequest::new(vec![create_topic_command("b", vec![1])]);
    running.requests.send(first).await.unwrap();
    running.requests.send(second).await.unwrap();
    let outcomes = first_response.await.unwrap().outcomes;
    assert!(outcomes[0].is_ok(), "{outcomes:?}");
    assert!(matches!(outcomes[1], Err(ControlError::InvalidRequest(_))), "{outcomes:?}");
    assert!(second_response.await.unwrap().outcomes[0].is_ok());
    let after = running.publication.current().unwrap();
    assert_eq!((after.epoch, after.image.topics.len()), (epoch, 2));
    assert!(!after.image.brokers.contains_key(&2));
    assert!(running.submit(describe("short", 10)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn requests_to_a_standby_are_dropped() {
    let running = start(&Arc::new(MemoryStore::new(1)), options(101), None);
    running.store.elect(102);
    let (request, response) = CommandRequest::new(vec![Command::Reconcile]);
    running.requests.send(request).await.unwrap();
    assert!(response.await.is_err());
    // The driver stops when all request senders are dropped.
    let RunningDriver { requests, task, .. } = running;
    drop(requests);
    assert!(task.await.unwrap().is_ok());
}

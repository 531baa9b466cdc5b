//! Tests the live switch between in-memory stores, with real controllers and fake brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{
    CLUSTER, GatedStore, TestBroker, WAIT_TIMEOUT, create_topic_command, options, voters,
};
use async_trait::async_trait;
use controller_core::node::ControllerNode;
use controller_core::quorum::{CoordinationBackend, QuorumChange, QuorumState, StoreError};
use controller_core::switch::{StoreMultiplexer, StoreProvider};
use grpc::auth::Credentials;
use grpc::client::{ControllerClient, connect};
use grpc::{
    ChangeModeRequest, DescribeModeReply, DescribeModeRequest, GiveUpStoresRequest, ZnodeLease,
};
use metadata::memory::CommitFailurePoint;
use metadata::switch::{FIRST_GENERATION, StoreHint};
use metadata::target::TargetContents;
use metadata::{
    BrokerId, ClusterImage, CommitError, ControllerId, MetadataStore, ModeRecord, Position, Record,
    StoreLocation, Topic, Uuid,
};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::service::Routes;

/// The state that the controllers of a test share, including the stores by name and generation.
#[derive(Default)]
struct SwitchCluster {
    stores: Mutex<BTreeMap<(String, u32), Arc<GatedStore>>>,
    endpoints: Mutex<BTreeMap<ControllerId, String>>,
    multiplexers: Mutex<BTreeMap<ControllerId, StoreMultiplexer>>,
    opened: watch::Sender<usize>,
    /// How many times a controller has looked up its peers.
    peer_lookups: watch::Sender<usize>,
    /// Each controller's persisted note of which store holds the metadata.
    hints: Mutex<BTreeMap<ControllerId, StoreHint>>,
    /// Whether controllers fail to persist which store holds the metadata.
    disks_are_full: AtomicBool,
    /// The controller that cannot reach the target store.
    partitioned: Mutex<Option<ControllerId>>,
    /// The brokers that hold a znode in the ensemble, if the test sets them.
    seen: Mutex<Option<watch::Receiver<BTreeSet<BrokerId>>>>,
}

/// The store in which the cluster was bootstrapped.
fn initial_store() -> StoreLocation {
    StoreLocation::Raft { group: Uuid::nil(), voters: Vec::new() }
}

impl SwitchCluster {
    /// Makes the controllers of `others` discoverable as peers. First waits until a controller has
    /// done one peer lookup without them.
    async fn discover_peers(&self, others: &Self) {
        self.peer_lookups.subscribe().wait_for(|peer_lookups| *peer_lookups > 0).await.unwrap();
        let others = others.endpoints.lock().unwrap().clone();
        self.endpoints.lock().unwrap().extend(others);
    }

    fn get_or_create_store(&self, store: &StoreLocation, generation: u32) -> Arc<GatedStore> {
        let name = match store {
            StoreLocation::Raft { group, .. } => group.to_string(),
            StoreLocation::ZooKeeper { connect } => connect.clone(),
        };
        let mut stores = self.stores.lock().unwrap();
        let new = || GatedStore::new(generation);
        stores.entry((name, generation)).or_insert_with(new).clone()
    }

    /// Waits until `controllers` controllers have opened a store, then returns the newest store.
    async fn wait_for_newest_store(&self, controllers: usize) -> Arc<GatedStore> {
        self.opened.subscribe().wait_for(|opened| *opened >= controllers).await.unwrap();
        let stores = self.stores.lock().unwrap();
        stores.iter().max_by_key(|((_, generation), _)| *generation).unwrap().1.clone()
    }

    async fn start_controller(
        self: &Arc<Self>,
        id: ControllerId,
        running: &mut JoinSet<()>,
    ) -> ControllerClient {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        self.endpoints.lock().unwrap().insert(id, endpoint.clone());
        let session_timeout = Duration::from_secs(60);
        let node = ControllerNode {
            options: options(id, &endpoint),
            heartbeat_interval: session_timeout / 4,
            session_timeout,
            secret: None,
            tls: Default::default(),
            metrics_endpoints: Vec::new(),
            condition_monitor: Default::default(),
            checkpoint: None,
        };
        let known = self.hints.lock().unwrap().get(&id).cloned();
        let hint = known.unwrap_or_else(|| StoreHint {
            generation: FIRST_GENERATION,
            home: initial_store(),
            target: None,
            lost_before: 0,
        });
        let stores = Arc::new(MemoryStores { world: self.clone(), id });
        let first = stores.quorum(&hint.home, hint.generation);
        let multiplexer = StoreMultiplexer::new(id, stores, hint, first);
        self.multiplexers.lock().unwrap().insert(id, multiplexer.clone());
        running.spawn(async move {
            node.run_with_multiplexer(listener, multiplexer, pending()).await.unwrap();
        });
        connect(&endpoint, WAIT_TIMEOUT, Credentials::none()).await.unwrap()
    }
}

struct MemoryStores {
    world: Arc<SwitchCluster>,
    /// The controller that owns these stores.
    id: ControllerId,
}

impl MemoryStores {
    fn quorum(&self, store: &StoreLocation, generation: u32) -> Arc<dyn CoordinationBackend> {
        Arc::new(MemoryQuorum {
            mode: store.mode(),
            store: self.world.get_or_create_store(store, generation),
            world: self.world.clone(),
        })
    }
}

#[async_trait]
impl StoreProvider for MemoryStores {
    async fn open(
        &self,
        store: &StoreLocation,
        generation: u32,
    ) -> Result<Arc<dyn CoordinationBackend>, StoreError> {
        let hint = self.world.hints.lock().unwrap().get(&self.id).cloned();
        let hint = hint.expect("it is remembered before it is opened");
        assert!(hint.home == *store || hint.target.as_ref() == Some(store));
        let quorum = self.quorum(store, generation);
        self.world.opened.send_modify(|opened| *opened += 1);
        Ok(quorum)
    }

    fn single_voter_store(&self) -> StoreLocation {
        StoreLocation::Raft { group: Uuid::new_v4(), voters: Vec::new() }
    }

    async fn check_usable_as_target(&self, _: &StoreLocation) -> Result<(), StoreError> {
        let is_partitioned = *self.world.partitioned.lock().unwrap() == Some(self.id);
        if is_partitioned { Err(StoreError::rejected("no way there")) } else { Ok(()) }
    }

    async fn read_contents(&self, store: &StoreLocation) -> Result<TargetContents, StoreError> {
        let found = self
            .world
            .stores
            .lock()
            .unwrap()
            .get(&(store.zookeeper_connect().to_owned(), 2))
            .cloned();
        let Some(found) = found else { return Ok(TargetContents::default()) };
        Ok(TargetContents { image: found.load().await?.1, ..TargetContents::default() })
    }

    async fn check_image_fits(
        &self,
        _: &StoreLocation,
        _: Arc<ClusterImage>,
    ) -> Result<(), StoreError> {
        Ok(())
    }

    async fn persist_hint(&self, hint: &StoreHint) -> Result<(), StoreError> {
        if self.world.disks_are_full.load(Relaxed) {
            return Err(StoreError::rejected("the disk is full"));
        }
        self.world.hints.lock().unwrap().insert(self.id, hint.clone());
        Ok(())
    }

    fn broker_lease_znodes(&self, _: &StoreLocation) -> Vec<ZnodeLease> {
        Vec::new()
    }

    fn grpc_routes(&self) -> Routes {
        Routes::default()
    }

    fn controller_endpoints(&self) -> Vec<String> {
        let known = self.world.endpoints.lock().unwrap().values().cloned().collect();
        self.world.peer_lookups.send_modify(|peer_lookups| *peer_lookups += 1);
        known
    }
}

struct MemoryQuorum {
    mode: metadata::Mode,
    store: Arc<GatedStore>,
    world: Arc<SwitchCluster>,
}

#[async_trait]
impl CoordinationBackend for MemoryQuorum {
    fn store(&self) -> Arc<dyn MetadataStore> {
        self.store.clone()
    }

    fn state(&self) -> QuorumState {
        let members = voters(&self.world.endpoints.lock().unwrap());
        QuorumState { mode: Some(self.mode), members, ..Default::default() }
    }

    async fn transfer_leadership(&self, _: Option<ControllerId>) -> Result<(), StoreError> {
        Err(StoreError::rejected("elections are in the hands of the test"))
    }

    async fn change_voters(&self, _: QuorumChange) -> Result<(), StoreError> {
        Err(StoreError::rejected("every controller of a test may lead"))
    }

    fn subscribe_mode_record(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.store.mode()
    }

    fn subscribe_leased_brokers(&self) -> Option<watch::Receiver<BTreeSet<BrokerId>>> {
        let is_ensemble = self.mode == metadata::Mode::ZooKeeper;
        self.world.seen.lock().unwrap().clone().filter(|_| is_ensemble)
    }
}

async fn describe_mode(client: &mut ControllerClient) -> DescribeModeReply {
    let request = DescribeModeRequest { cluster_id: CLUSTER.into() };
    client.describe_mode(request).await.unwrap().into_inner()
}

async fn wait_for_mode(
    client: &mut ControllerClient,
    wanted: impl Fn(&DescribeModeReply, &StoreHint) -> bool,
) {
    let reached = async {
        loop {
            let reply = describe_mode(client).await;
            let hint = serde_json::from_str(&reply.hint).unwrap();
            if wanted(&reply, &hint) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, reached).await.expect("it comes to that");
}

async fn request_switch(client: &mut ControllerClient, to: &str) {
    assert_eq!(try_request_switch(client, to).await, [""; 0]);
}

/// Requests a switch, and returns the preconditions that failed.
async fn try_request_switch(client: &mut ControllerClient, to: &str) -> Vec<String> {
    let request = ChangeModeRequest {
        cluster_id: CLUSTER.into(),
        to: to.into(),
        zookeeper_connect: "zk1:2181".into(),
        plan: false,
    };
    let reply = client.change_mode(request).await.unwrap().into_inner();
    assert!(reply.not_active.is_none());
    let problems = reply.preconditions.into_iter().map(|it| it.problem);
    problems.filter(|problem| !problem.is_empty()).collect()
}

#[tokio::test]
async fn a_cluster_moves_from_store_to_store_and_back() {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let mut first = world.start_controller(101, &mut running).await;
    let mut second = world.start_controller(102, &mut running).await;
    let home = world.get_or_create_store(&initial_store(), FIRST_GENERATION);
    home.elect(101);
    wait_for_mode(&mut first, |reply, _| reply.active).await;
    let mut broker = TestBroker::new(first.clone(), 1).await;
    broker.register_and_unfence().await;
    broker.submit(create_topic_command("before", vec![1])).await.unwrap();

    // Switch to ZooKeeper mode, and elect the standby (102) as leader of the target store, so that
    // the active controller changes with the switch.
    request_switch(&mut first, "zookeeper").await;
    let target = world.wait_for_newest_store(2).await;
    target.elect(102);
    wait_for_mode(&mut second, |reply, hint| reply.active && hint.generation == 2).await;
    wait_for_mode(&mut first, |reply, hint| !reply.active && hint.generation == 2).await;
    // Drain the broker's metadata stream, which the previously active controller must close.
    while broker.apply_next_update().await.is_some() {}

    broker.client = second.clone();
    broker.open_metadata_stream().await;
    let batch = broker.apply_next_update().await.unwrap();
    assert!(!batch.full, "a broker is told the difference only");
    assert!(broker.image.topics.contains_key("before"));
    broker.submit(create_topic_command("between", vec![1])).await.unwrap();
    broker.wait_for_image(|image| image.topics.contains_key("between")).await;

    // Switch back to raft mode. This time one controller leads both the source and the target
    // store.
    request_switch(&mut second, "raft").await;
    let target = world.wait_for_newest_store(4).await;
    target.elect(102);
    wait_for_mode(&mut second, |reply, hint| reply.active && hint.generation == 3).await;
    broker.open_metadata_stream().await;
    broker.wait_for_image(|image| image.topics.contains_key("between")).await;
    broker.submit(create_topic_command("after", vec![1])).await.unwrap();
    let (_, image) = target.load().await.unwrap();
    assert_eq!(image.topics.len(), 3);
}

#[tokio::test]
async fn the_hint_is_persisted_once_a_full_disk_has_space() {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let mut only = world.start_controller(101, &mut running).await;
    world.get_or_create_store(&initial_store(), FIRST_GENERATION).elect(101);
    wait_for_mode(&mut only, |reply, _| reply.active).await;
    request_switch(&mut only, "zookeeper").await;
    let target = world.wait_for_newest_store(1).await;
    world.disks_are_full.store(true, Relaxed);
    target.elect(101);
    wait_for_mode(&mut only, |reply, hint| reply.active && hint.generation == 2).await;
    wait_for_mode(&mut only, |reply, _| reply.problem.contains("full")).await;
    world.disks_are_full.store(false, Relaxed);
    let is_known = |hint: &StoreHint| hint.generation == 2;
    wait_for_mode(&mut only, |_, _| world.hints.lock().unwrap().get(&101).is_some_and(is_known))
        .await;
    // The status must stop reporting the disk error, or it would appear to block the next mode
    // switch.
    wait_for_mode(&mut only, |reply, _| reply.problem.is_empty()).await;
}

#[tokio::test]
async fn a_copy_that_is_behind_catches_up_at_once() {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let mut only = world.start_controller(101, &mut running).await;
    world.get_or_create_store(&initial_store(), FIRST_GENERATION).elect(101);
    wait_for_mode(&mut only, |reply, _| reply.active).await;
    let mut broker = TestBroker::new(only.clone(), 1).await;
    broker.register_and_unfence().await;
    request_switch(&mut only, "zookeeper").await;
    let target = world.wait_for_newest_store(1).await;
    let held = target.block_commits().await;
    target.elect(101);
    target.waiting.subscribe().wait_for(|waiting| *waiting > 0).await.unwrap();
    for topic in 0..50 {
        broker.submit(create_topic_command(&format!("topic-{topic}"), vec![1])).await.unwrap();
    }
    drop(held);
    wait_for_mode(&mut only, |reply, hint| reply.active && hint.generation == 2).await;
    let (commits, copy) = target.load().await.unwrap();
    assert_eq!(copy.topics.len(), 50);
    assert!(commits < 25, "{commits} commits for 50 decisions that had been sent already");
}

#[tokio::test]
async fn a_switch_reports_servers_that_cannot_reach_the_target() {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let (znode_holders, seen) = watch::channel(BTreeSet::new());
    *world.seen.lock().unwrap() = Some(seen);
    let mut active = world.start_controller(101, &mut running).await;
    world.start_controller(102, &mut running).await;
    world.get_or_create_store(&initial_store(), FIRST_GENERATION).elect(101);
    wait_for_mode(&mut active, |reply, _| reply.active).await;
    let mut broker = TestBroker::new(active.clone(), 1).await;
    broker.register_and_unfence().await;
    broker.wait_for_image(|image| image.controllers.len() == 2).await;

    *world.partitioned.lock().unwrap() = Some(102);
    assert_eq!(
        try_request_switch(&mut active, "zookeeper").await,
        ["controller 102: no way there"]
    );
    *world.partitioned.lock().unwrap() = None;
    request_switch(&mut active, "zookeeper").await;
    world.wait_for_newest_store(2).await.elect(101);
    wait_for_mode(&mut active, |reply, _| reply.problem.starts_with("broker 1 must reach")).await;
    znode_holders.send_replace(BTreeSet::from([1]));
    wait_for_mode(&mut active, |reply, hint| reply.active && hint.generation == 2).await;
    assert_eq!(describe_mode(&mut active).await.problem, "");
}

#[tokio::test]
async fn a_switch_can_be_aborted_before_it_commits() {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let mut only = world.start_controller(101, &mut running).await;
    let home = world.get_or_create_store(&initial_store(), FIRST_GENERATION);
    home.elect(101);
    wait_for_mode(&mut only, |reply, _| reply.active).await;
    request_switch(&mut only, "zookeeper").await;
    // Wait until the controller has recorded the switch. No leader is elected in the target store,
    // so the metadata is not copied.
    wait_for_mode(&mut only, |_, hint| hint.target.is_some()).await;
    request_switch(&mut only, "").await;
    wait_for_mode(&mut only, |reply, hint| reply.active && hint.target.is_none()).await;
    let mut broker = TestBroker::new(only.clone(), 1).await;
    broker.register_and_unfence().await;
}

#[tokio::test]
async fn a_switch_completes_after_a_commit_with_an_unknown_outcome() {
    for interruption in [CommitFailurePoint::BeforeCommit, CommitFailurePoint::AfterCommit] {
        let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
        let mut only = world.start_controller(101, &mut running).await;
        let home = world.get_or_create_store(&initial_store(), FIRST_GENERATION);
        home.elect(101);
        wait_for_mode(&mut only, |reply, _| reply.active).await;
        request_switch(&mut only, "zookeeper").await;
        let target = world.wait_for_newest_store(1).await;
        // Interrupt the source store's next commit, which is the one that commits the switch.
        home.interrupt_next_commit(interruption);
        target.elect(101);
        wait_for_mode(&mut only, |reply, hint| reply.active && hint.generation == 2).await;
    }
}

#[tokio::test]
async fn a_controller_that_missed_a_switch_finds_the_new_store() {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let mut first = world.start_controller(101, &mut running).await;
    world.get_or_create_store(&initial_store(), FIRST_GENERATION).elect(101);
    wait_for_mode(&mut first, |reply, _| reply.active).await;
    request_switch(&mut first, "zookeeper").await;
    world.wait_for_newest_store(1).await.elect(101);
    wait_for_mode(&mut first, |reply, hint| reply.active && hint.generation == 2).await;

    // Start controller 102 in isolation, as the active controller of a metadata store that the
    // cluster has switched away from.
    let left = Arc::new(SwitchCluster::default());
    left.get_or_create_store(&initial_store(), FIRST_GENERATION).elect(102);
    let mut alone = left.start_controller(102, &mut running).await;
    TestBroker::new(alone.clone(), 1).await.register_and_unfence().await;
    left.discover_peers(&world).await;
    wait_for_mode(&mut alone, |_, hint| hint.generation == 2).await;

    // Set up controller 103 as if it had missed the abort of a mode switch. It still has that
    // switch's target store open, and the store keeps holding elections.
    let left = Arc::new(SwitchCluster::default());
    let home = left.get_or_create_store(&initial_store(), FIRST_GENERATION);
    let next = Some(StoreLocation::ZooKeeper { connect: "gone:2181".into() });
    let planned =
        ModeRecord { generation: FIRST_GENERATION, serves: initial_store(), next, left_at_ms: 0 };
    home.commit(home.elect(9), &[Record::Mode(planned)]).await.unwrap();
    home.depose();
    let mut busy = left.start_controller(103, &mut running).await;
    let aborted_target = left.wait_for_newest_store(1).await;
    running.spawn(async move {
        loop {
            aborted_target.elect(9);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    left.discover_peers(&world).await;
    wait_for_mode(&mut busy, |_, hint| hint.generation == 2).await;
}

#[tokio::test]
async fn an_abandoned_store_does_not_serve_when_it_comes_back() {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let mut notified = world.start_controller(101, &mut running).await;
    let lost = world.get_or_create_store(&initial_store(), FIRST_GENERATION);
    // Simulate a lost metadata store that comes back online and elects a leader just before a
    // recovery abandons it.
    lost.elect(101);
    wait_for_mode(&mut notified, |reply, _| reply.active).await;
    let request = GiveUpStoresRequest { cluster_id: CLUSTER.into(), before_generation: 3 };
    notified.give_up_stores(request).await.unwrap();
    wait_for_mode(&mut notified, |reply, _| !reply.active).await;

    running.shutdown().await;
    let mut again = world.start_controller(101, &mut running).await;
    lost.elect(101);
    // Start a controller that missed the request to abandon the metadata store. It must learn of
    // that from its peers before it can become active.
    let mut late = world.start_controller(102, &mut running).await;
    wait_for_mode(&mut late, |_, hint| hint.lost_before == 3).await;
    let epoch = lost.elect(102);
    // Check that neither controller sees itself as the leader, so neither can become active.
    for (id, client) in [(101, &mut again), (102, &mut late)] {
        let multiplexer = world.multiplexers.lock().unwrap()[&id].clone();
        let seen = *multiplexer.leadership().wait_for(|now| now.epoch == epoch).await.unwrap();
        assert_eq!(seen.leader, None);
        assert!(matches!(multiplexer.load().await, Err(CommitError::Fenced { .. })));
        assert!(!describe_mode(client).await.active);
    }
}

fn zookeeper_store() -> StoreLocation {
    StoreLocation::ZooKeeper { connect: "zk1:2181".into() }
}

/// Simulates data loss in the target store of a mode switch. Stops all controllers, commits the
/// switch in the source store, and fills the target with the records that `contents` returns.
async fn simulate_target_data_loss(
    controllers: &[ControllerId],
    contents: impl Fn(Vec<Record>) -> Vec<Record>,
) -> Arc<SwitchCluster> {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let mut clients = Vec::new();
    for id in controllers {
        clients.push(world.start_controller(*id, &mut running).await);
    }
    let (active, home) =
        (&mut clients[0], world.get_or_create_store(&initial_store(), FIRST_GENERATION));
    let epoch = home.elect(101);
    wait_for_mode(active, |reply, _| reply.active).await;
    let mut broker = TestBroker::new(active.clone(), 1).await;
    broker.register_and_unfence().await;
    broker.wait_for_image(|image| image.controllers.len() == controllers.len()).await;
    request_switch(active, "zookeeper").await;
    let target = world.wait_for_newest_store(controllers.len()).await;
    let older = home.load().await.unwrap().1.records();
    broker.submit(create_topic_command("orders", vec![1])).await.unwrap();
    running.shutdown().await;
    let left = ModeRecord { generation: 2, serves: zookeeper_store(), next: None, left_at_ms: 1 };
    home.commit(epoch, &[Record::Mode(left)]).await.unwrap();
    target.commit(target.elect(101), &contents(older)).await.unwrap();
    world
}

#[tokio::test]
async fn a_target_that_lost_its_copy_is_copied_again_before_it_serves() {
    for contents in [|_| Vec::new(), |older| older] {
        let (world, mut running) =
            (simulate_target_data_loss(&[101], contents).await, JoinSet::new());
        let mut only = world.start_controller(101, &mut running).await;
        wait_for_mode(&mut only, |_, hint| hint.generation == 2).await;
        let (_, image) = world.get_or_create_store(&zookeeper_store(), 2).load().await.unwrap();
        assert!(image.topics.contains_key("orders"));
        wait_for_mode(&mut only, |reply, _| reply.active).await;
    }
}

#[tokio::test]
async fn a_target_that_lost_data_is_not_rewritten_if_it_may_have_served() {
    let (world, mut running) =
        (simulate_target_data_loss(&[101, 102], |_| Vec::new()).await, JoinSet::new());
    let mut first = world.start_controller(101, &mut running).await;
    wait_for_mode(&mut first, |reply, hint| {
        reply.problem.contains("controller 102") || hint.generation == 2
    })
    .await;
    assert_eq!(
        world.get_or_create_store(&zookeeper_store(), 2).load().await.unwrap().1,
        ClusterImage::default()
    );
}

#[tokio::test]
async fn a_target_claimed_by_another_cluster_is_not_overwritten() {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let mut only = world.start_controller(101, &mut running).await;
    let home = world.get_or_create_store(&initial_store(), FIRST_GENERATION);
    home.elect(101);
    wait_for_mode(&mut only, |reply, _| reply.active).await;
    request_switch(&mut only, "zookeeper").await;
    let target = world.wait_for_newest_store(1).await;
    let topic = Topic { name: "theirs".into(), id: Uuid::new_v4(), partitions: 0 };
    target.commit(target.elect(9), &[Record::Topic(topic)]).await.unwrap();
    let before = target.load().await.unwrap();
    target.elect(101);
    let decided = |reply: &DescribeModeReply, hint: &StoreHint| {
        reply.active && (reply.problem.contains("another cluster") || hint.generation == 2)
    };
    wait_for_mode(&mut only, decided).await;
    assert!(target.load().await.unwrap() == before, "the target was overwritten");

    // Restart the controller. It must not open the target store, which belongs to another cluster,
    // and must reject a new request to switch to that store.
    running.shutdown().await;
    home.elect(101);
    let mut only = world.start_controller(101, &mut running).await;
    wait_for_mode(&mut only, decided).await;
    assert_eq!(*world.opened.borrow(), 1);
    request_switch(&mut only, "").await;
    assert!(try_request_switch(&mut only, "zookeeper").await[0].contains("another cluster"));
}

#[tokio::test]
async fn a_complete_raft_copy_is_preferred_to_an_edited_source_store() {
    let (world, mut running) = (Arc::new(SwitchCluster::default()), JoinSet::new());
    let raft = StoreLocation::Raft { group: Uuid::new_v4(), voters: Vec::new() };
    let (source, target) =
        (world.get_or_create_store(&zookeeper_store(), 1), world.get_or_create_store(&raft, 2));
    let planned = ModeRecord {
        generation: 1,
        serves: zookeeper_store(),
        next: Some(raft.clone()),
        left_at_ms: 0,
    };
    let topic = Topic { name: "orders".into(), id: Uuid::new_v4(), partitions: 0 };
    let mut records = vec![Record::Mode(planned), Record::Topic(topic)];
    let epoch = source.elect(9);
    let offset = source.commit(epoch, &records).await.unwrap();
    records.push(Record::Copied(Position { epoch, offset }));
    target.commit(target.elect(101), &records).await.unwrap();
    // Simulate a manual deletion of the topic in ZooKeeper. Such an edit does not advance the
    // metadata offset, so put it in the commit that completes the switch.
    let left = ModeRecord { generation: 2, serves: raft.clone(), next: None, left_at_ms: 1 };
    source
        .commit(epoch, &[Record::TopicRemoved("orders".into()), Record::Mode(left)])
        .await
        .unwrap();
    let hint =
        StoreHint { generation: 1, home: zookeeper_store(), target: Some(raft), lost_before: 0 };
    world.hints.lock().unwrap().insert(101, hint);
    wait_for_mode(&mut world.start_controller(101, &mut running).await, |_, hint| {
        hint.generation == 2
    })
    .await;
    assert!(target.load().await.unwrap().1.topics.contains_key("orders"));
}

#[test]
fn a_hint_without_lost_before_is_readable() {
    let old = r#"{"generation":2,"home":{"ZooKeeper":{"connect":"zk1:2181"}},"target":null}"#;
    assert_eq!(serde_json::from_str::<StoreHint>(old).unwrap().lost_before, 0);
}

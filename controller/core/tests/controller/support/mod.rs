//! Test support: controllers with an in-memory store, and a fake broker that is only a gRPC client.

#![allow(dead_code, unreachable_pub, reason = "each test file uses a part of it")]

use std::collections::BTreeMap;
use std::future::pending;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use controller_core::driver::Options;
use controller_core::identity::CheckpointFile;
use controller_core::node::ControllerNode;
use controller_core::quorum::{CoordinationBackend, QuorumChange, QuorumState, StoreError};
use grpc::auth::{Credentials, Role, Secret};
use grpc::client::{ControllerClient, connect};
use grpc::{
    HeartbeatReply, HeartbeatRequest, MetadataBatch, QuorumMember, SubmitReply, SubmitRequest,
    WatchRequest,
};
use metadata::control::{CreateTopic, RegisterBroker};
use metadata::features::{Build, LATEST, Level};
use metadata::identity::StoreConflict;
use metadata::memory::MemoryStore;
use metadata::switch::FIRST_GENERATION;
use metadata::{
    BrokerId, ClusterImage, Command, CommandResult, CommitError, Controller, ControllerEpoch,
    ControllerId, ControllerSettings, Leadership, Listener, MetadataStore, Offset, Record, Uuid,
    codec,
};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tonic::{Status, Streaming};

pub const CLUSTER: &str = "5L6g3nShT-eMCtK--X86sw";
/// A timeout that only a failing test reaches.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// A session timeout that never expires during a test.
pub const LONG: Duration = Duration::from_secs(3600);

/// A store whose commits and loads can be blocked.
pub struct GatedStore {
    inner: MemoryStore,
    gate: Semaphore,
    loading: Semaphore,
    /// The number of commits that are blocked by [`GatedStore::block_commits`].
    pub waiting: watch::Sender<usize>,
}

impl GatedStore {
    pub fn new(generation: u32) -> Arc<Self> {
        let (gate, loading, waiting) =
            (Semaphore::new(1), Semaphore::new(1), watch::Sender::new(0));
        Arc::new(Self { inner: MemoryStore::new(generation), gate, loading, waiting })
    }

    /// Blocks commits until the returned permit is dropped.
    pub async fn block_commits(&self) -> tokio::sync::SemaphorePermit<'_> {
        self.gate.acquire().await.unwrap()
    }

    /// Blocks loads until the returned permit is dropped, so that an elected controller cannot
    /// become active.
    pub async fn block_loads(&self) -> tokio::sync::SemaphorePermit<'_> {
        self.loading.acquire().await.unwrap()
    }
}

/// Exposes the elections and fault injection of the inner store.
impl Deref for GatedStore {
    type Target = MemoryStore;

    fn deref(&self) -> &MemoryStore {
        &self.inner
    }
}

#[async_trait]
impl MetadataStore for GatedStore {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership()
    }

    async fn load(&self) -> Result<(Offset, ClusterImage), CommitError> {
        let _permit = self.loading.acquire().await.unwrap();
        self.inner.load().await
    }

    fn recent_images(&self) -> Vec<(Offset, ClusterImage)> {
        self.inner.recent_images()
    }

    async fn commit(
        &self,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> Result<Offset, CommitError> {
        self.waiting.send_modify(|waiting| *waiting += 1);
        let _permit = self.gate.acquire().await.unwrap();
        self.waiting.send_modify(|waiting| *waiting -= 1);
        self.inner.commit(epoch, records).await
    }
}

/// The state that all controllers of a test share, such as the in-memory metadata store.
pub struct TestCluster {
    pub store: Arc<GatedStore>,
    pub endpoints: Arc<Mutex<BTreeMap<ControllerId, String>>>,
    pub secret: Option<Secret>,
    pub session_timeout: Duration,
    pub fence_on_process_death: bool,
    /// The highest `janus.version` feature level that newly started test controllers support.
    pub max_level: Level,
    /// An injected raft log conflict. Controllers started after it is set report it.
    pub divergence: Option<StoreConflict>,
    /// The checkpoint file to give to the next controller that the test starts.
    pub checkpoint: Option<CheckpointFile>,
}

impl TestCluster {
    pub fn new() -> Self {
        Self {
            store: GatedStore::new(FIRST_GENERATION),
            endpoints: Arc::default(),
            secret: None,
            session_timeout: LONG,
            fence_on_process_death: true,
            max_level: LATEST,
            divergence: None,
            checkpoint: None,
        }
    }

    /// Starts a controller on a free port of the loopback interface.
    pub async fn start_controller(&self, id: ControllerId) -> TestController {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        self.endpoints.lock().unwrap().insert(id, endpoint.clone());
        let options = Options {
            fence_on_process_death: self.fence_on_process_death,
            probe_on_takeover: self.fence_on_process_death,
            plans_inline: true,
            build: Build::with_max_level(self.max_level),
            ..options(id, &endpoint)
        };
        let node = ControllerNode {
            options,
            heartbeat_interval: self.session_timeout / 4,
            session_timeout: self.session_timeout,
            secret: self.secret.clone(),
            tls: Default::default(),
            metrics_endpoints: Vec::new(),
            condition_monitor: Default::default(),
            checkpoint: self.checkpoint.clone(),
        };
        let (store, endpoints) = (self.store.clone(), self.endpoints.clone());
        let quorum = Arc::new(TestQuorum { store, endpoints, divergence: self.divergence.clone() });
        let task = tokio::spawn(async move {
            let error = node.run(listener, quorum, pending()).await.unwrap_err();
            eprintln!("controller {id} exited: {error:#}");
            error.to_string()
        });
        TestController { id, endpoint, task }
    }

    pub fn elect(&self, controller: &TestController) -> ControllerEpoch {
        self.store.elect(controller.id)
    }
}

/// Options for a controller with no periodic elections and no broker probes.
pub fn options(id: ControllerId, endpoint: &str) -> Options {
    Options {
        cluster_id: CLUSTER.into(),
        me: Controller {
            id,
            incarnation: Uuid::new_v4(),
            endpoint: endpoint.into(),
            directory_id: Uuid::from_u128(id as u128),
        },
        build: Build::default(),
        pinned_features: BTreeMap::new(),
        access: Default::default(),
        defaults: ControllerSettings::default(),
        fence_on_process_death: false,
        probe_on_takeover: false,
        plans_inline: true,
        balance: None,
        leaderless_interval: LONG,
        inter_broker_listener: String::new(),
        addresses: BTreeMap::new(),
    }
}

/// Lists all controllers of a test as voters.
pub fn voters(endpoints: &BTreeMap<ControllerId, String>) -> Vec<QuorumMember> {
    let member = |(id, endpoint): (&ControllerId, &String)| QuorumMember {
        id: *id,
        endpoint: endpoint.clone(),
        voter: true,
        ..Default::default()
    };
    endpoints.iter().map(member).collect()
}

/// The registration of a broker without a previous clean shutdown.
pub fn registration(id: BrokerId, incarnation: Uuid, listeners: Vec<Listener>) -> RegisterBroker {
    RegisterBroker {
        id,
        incarnation,
        listeners,
        rack: None,
        log_dirs: vec![Uuid::from_u128(id as u128)],
        previous_epoch: None,
    }
}

pub fn listener(name: &str, host: &str, port: u16) -> Listener {
    let (name, host) = (name.into(), host.into());
    Listener { name, host, port, security_protocol: "PLAINTEXT".into() }
}

/// One test controller's `CoordinationBackend` implementation, backed by a shared in-memory store.
struct TestQuorum {
    store: Arc<GatedStore>,
    endpoints: Arc<Mutex<BTreeMap<ControllerId, String>>>,
    divergence: Option<StoreConflict>,
}

#[async_trait]
impl CoordinationBackend for TestQuorum {
    fn store(&self) -> Arc<dyn MetadataStore> {
        self.store.clone()
    }

    fn state(&self) -> QuorumState {
        let members = voters(&self.endpoints.lock().unwrap());
        QuorumState { members, ..Default::default() }
    }

    fn log_divergence(&self) -> Option<StoreConflict> {
        self.divergence.clone()
    }

    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError> {
        let leader = self.store.leadership().borrow().leader;
        let endpoints = self.endpoints.lock().unwrap();
        let mut candidates =
            endpoints.keys().filter(|id| to.map_or(Some(**id) != leader, |to| to == **id));
        self.store.elect(
            *candidates.next().ok_or_else(|| StoreError::unavailable("nobody to hand over to"))?,
        );
        Ok(())
    }

    async fn change_voters(&self, _: QuorumChange) -> Result<(), StoreError> {
        Err(StoreError::rejected("every controller of a test may lead"))
    }
}

/// A controller in this process.
pub struct TestController {
    pub id: ControllerId,
    pub endpoint: String,
    task: JoinHandle<String>,
}

impl TestController {
    pub async fn wait_for_exit(mut self) -> String {
        tokio::time::timeout(WAIT_TIMEOUT, &mut self.task).await.expect("it exits").unwrap()
    }

    pub async fn client(&self, credentials: Credentials) -> ControllerClient {
        connect(&self.endpoint, WAIT_TIMEOUT, credentials).await.unwrap()
    }

    pub async fn new_broker(&self, id: i32) -> TestBroker {
        let client = self.client(Credentials::none()).await;
        TestBroker::new(client, id).await
    }
}

impl Drop for TestController {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A fake broker that only makes a broker's gRPC calls to the controller.
pub struct TestBroker {
    pub client: ControllerClient,
    pub id: i32,
    pub epoch: i64,
    pub incarnation: Uuid,
    /// The broker's port, which is open for probes but serves nothing.
    pub listener: Option<TcpListener>,
    pub port: u16,
    stream: Option<Streaming<MetadataBatch>>,
    pub image: ClusterImage,
    pub at: (Option<grpc::Epoch>, u64),
}

impl TestBroker {
    pub async fn new(client: ControllerClient, id: i32) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        Self {
            client,
            id,
            epoch: -1,
            incarnation: Uuid::new_v4(),
            listener: Some(listener),
            port,
            stream: None,
            image: ClusterImage::default(),
            at: (None, 0),
        }
    }

    pub fn credentials(secret: &Secret, id: i32) -> Credentials {
        Credentials::new(Some(secret), CLUSTER, Role::Broker, id)
    }

    /// Submits a command, retrying until the controller is active.
    pub async fn submit(&mut self, command: Command) -> CommandResult {
        let response = async {
            loop {
                let reply = submit(&mut self.client, std::slice::from_ref(&command)).await.unwrap();
                if reply.not_active.is_none() {
                    return codec::decode_outcome(&reply.outcomes[0]).unwrap();
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, response).await.expect("a controller is active")
    }

    pub fn registration(&self) -> RegisterBroker {
        // The first listener is for clients only. It refuses connections even while the broker is
        // alive.
        let listeners =
            vec![listener("CLIENTS", "127.0.0.1", 1), listener("BROKERS", "127.0.0.1", self.port)];
        registration(self.id, self.incarnation, listeners)
    }

    pub async fn try_register(&mut self) -> CommandResult {
        let outcome = self.submit(Command::RegisterBroker(self.registration())).await;
        if let Ok(records) = &outcome {
            let epoch = records.iter().rev().find_map(|record| match record {
                Record::Broker(broker) if broker.id == self.id => Some(broker.epoch),
                _ => None,
            });
            self.epoch = epoch.unwrap_or(self.epoch);
        }
        outcome
    }

    pub async fn open_metadata_stream(&mut self) {
        let request = WatchRequest {
            cluster_id: CLUSTER.into(),
            broker_id: self.id,
            broker_epoch: self.epoch,
            image_epoch: self.at.0,
            image_offset: self.at.1,
            image_fingerprint: None,
        };
        self.stream = Some(self.client.watch(request).await.unwrap().into_inner());
    }

    /// Waits until this many controllers have probed this broker's port, by connecting and then
    /// disconnecting.
    pub async fn wait_for_probes(&self, controllers: usize) {
        for _ in 0..controllers {
            let accepted =
                tokio::time::timeout(WAIT_TIMEOUT, self.listener.as_ref().unwrap().accept());
            accepted.await.unwrap().unwrap().0.readable().await.unwrap();
        }
    }

    pub fn close_metadata_stream(&mut self) {
        self.stream = None;
    }

    /// Receives one update and applies it. `None`: the controller is not active any more.
    pub async fn apply_next_update(&mut self) -> Option<MetadataBatch> {
        let stream = self.stream.as_mut().expect("it watches");
        let mut next = None;
        loop {
            let batch =
                tokio::time::timeout(WAIT_TIMEOUT, stream.message()).await.unwrap().unwrap()?;
            if batch.not_active.is_some() {
                return None;
            }
            let image = next.get_or_insert_with(|| match batch.full {
                true => ClusterImage::default(),
                false => self.image.clone(),
            });
            let records = codec::decode_records(&batch.records).unwrap();
            records.iter().for_each(|record| image.apply(record));
            if batch.last {
                self.at = (batch.epoch, batch.offset);
                self.image = next.unwrap();
                return Some(batch);
            }
        }
    }

    /// Applies updates until the image satisfies `wanted`.
    pub async fn wait_for_image(&mut self, wanted: impl Fn(&ClusterImage) -> bool) {
        while !wanted(&self.image) {
            self.apply_next_update().await.expect("the controller stays active");
        }
    }

    pub async fn send_heartbeat(
        &mut self,
        want_fence: bool,
        want_shutdown: bool,
    ) -> HeartbeatReply {
        let request = HeartbeatRequest {
            cluster_id: CLUSTER.into(),
            broker_id: self.id,
            broker_epoch: self.epoch,
            image_epoch: self.at.0,
            image_offset: self.at.1,
            want_fence,
            want_shutdown,
            read_only: false,
            deletion_settings: None,
            clock_ms: None,
        };
        self.client.heartbeat(request).await.unwrap().into_inner()
    }

    /// Registers this broker, applies the metadata, and waits until it is unfenced.
    pub async fn register_and_unfence(&mut self) {
        self.try_register().await.unwrap();
        self.open_metadata_stream().await;
        let id = self.id;
        self.wait_for_image(|image| image.brokers.contains_key(&id)).await;
        while self.send_heartbeat(false, false).await.fenced {
            self.apply_next_update().await.unwrap();
        }
        self.wait_for_image(|image| !image.brokers[&id].fenced).await;
    }
}

pub async fn submit(
    client: &mut ControllerClient,
    commands: &[Command],
) -> Result<SubmitReply, Status> {
    let request = SubmitRequest {
        cluster_id: CLUSTER.into(),
        commands: commands.iter().map(|it| codec::encode_command(it).into()).collect(),
        principal: "User:test".into(),
        client: String::new(),
        forwarded: None,
        declared: None,
        build: Some(grpc::Build { id: "test".into(), max_level: LATEST.into() }),
    };
    Ok(client.submit(request).await?.into_inner())
}

pub fn create_topic_command(name: &str, replicas: Vec<i32>) -> Command {
    Command::CreateTopic(CreateTopic {
        name: name.into(),
        id: Uuid::new_v4(),
        partitions: -1,
        replication_factor: -1,
        assignments: vec![replicas],
        configs: BTreeMap::new(),
        validate_only: false,
    })
}

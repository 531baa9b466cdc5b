//! Parity of the stores: the same random cluster history, written to the in-memory, raft and
//! ZooKeeper stores, reads back identically from each. This also holds after switching stores and
//! switching back.

#[path = "../../metadata/tests/support/steps.rs"]
mod steps;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::memory::MemoryStore;
use metadata::{
    ClusterImage, ControllerEpoch, ControllerSettings, MetadataStore, ModeRecord, Record,
    StoreLocation, Uuid, codec, decide,
};
use metadata_raft::memory::MemoryDisk;
use metadata_raft::{RaftConfig, RaftStore, Voter};
use metadata_zookeeper::{ZooKeeperConfig, ZooKeeperStore};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use steps::{CommandGenerator, CommandTemplate, step};
use tokio::net::TcpListener;
use tokio::time::timeout;

const CLUSTER: &str = "5L6g3nShT-eMCtK--X86sw";
const ME: i32 = 101;
/// A timeout that is not reached even on a slow machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of random command sequences to test. Each runs `STEPS` steps between consecutive
/// switches of the metadata store.
const HISTORIES: usize = 4;
const STEPS: usize = 150;
/// How many random steps run between two comparisons of the metadata stores.
const READ_EVERY: usize = 10;

/// A metadata store in which the test itself acts as the elected controller.
struct StoreUnderTest {
    store: Arc<dyn MetadataStore>,
    epoch: ControllerEpoch,
    name: StoreLocation,
    /// The concrete store, for closing it cleanly.
    opened: StoreBackend,
}

enum StoreBackend {
    Memory,
    Raft(Arc<RaftStore>),
    ZooKeeper(Arc<ZooKeeperStore>),
}

impl StoreUnderTest {
    async fn wait_until_elected(
        store: Arc<dyn MetadataStore>,
        name: StoreLocation,
        opened: StoreBackend,
    ) -> Self {
        let mut leadership = store.leadership();
        let elected =
            timeout(WAIT_TIMEOUT, leadership.wait_for(|now| now.leader == Some(ME))).await;
        let epoch = elected.expect("it is elected").unwrap().epoch;
        Self { store, epoch, name, opened }
    }

    async fn memory() -> Self {
        let store = Arc::new(MemoryStore::new(1));
        store.elect(ME);
        let name = StoreLocation::Raft { group: Uuid::nil(), voters: Vec::new() };
        Self::wait_until_elected(store, name, StoreBackend::Memory).await
    }

    /// Opens a metadata store in a newly created raft group, as a mode switch does.
    async fn raft(generation: u32, root: &std::path::Path) -> Self {
        let group = Uuid::from_u128(u128::from(generation));
        let endpoint = String::from("127.0.0.1:1");
        let config = RaftConfig {
            node_id: ME,
            cluster_id: CLUSTER.into(),
            group,
            directory: root.join(group.to_string()),
            directory_id: Uuid::from_u128(1),
            initial_controllers: vec![Voter { id: ME, endpoint, directory_id: None }],
            election_timeout_ms: 5000,
            heartbeat_interval_ms: 150,
            snapshot_after_entries: 40,
            generation,
            addresses: Default::default(),
            peer_address_map: BTreeMap::new(),
            secret: None,
            tls: None,
            fast_failover: true,
        };
        let disk = MemoryDisk::new(|| Duration::ZERO);
        let store = Arc::new(RaftStore::open_on(disk.open(), config).await.unwrap());
        let name = StoreLocation::Raft { group, voters: Vec::new() };
        Self::wait_until_elected(store.clone(), name, StoreBackend::Raft(store)).await
    }

    /// Opens the ZooKeeper store at `connect`. Unlike a new raft group, it may still hold metadata
    /// from an earlier use.
    async fn zookeeper(generation: u32, connect: &str) -> Self {
        let config = ZooKeeperConfig {
            connect: connect.into(),
            session_timeout_ms: 10_000,
            controller_id: ME,
            endpoint: "127.0.0.1:1".into(),
            cluster_id: CLUSTER.into(),
            generation,
            fast_failover: true,
            address_map: BTreeMap::new(),
            directory_id: Uuid::nil(),
            ignored_metadata: Vec::new(),
            adopted_metadata: Vec::new(),
            adoption_level: metadata::features::LATEST,
            allow_credentials: true,
            server_address_map: BTreeMap::new(),
            security: Default::default(),
        };
        let store = Arc::new(ZooKeeperStore::open(config).await.unwrap());
        let name = StoreLocation::ZooKeeper { connect: connect.into() };
        Self::wait_until_elected(store.clone(), name, StoreBackend::ZooKeeper(store)).await
    }

    async fn commit(&self, records: &[Record]) {
        for batch in codec::split_into_batches(records) {
            self.store.commit(self.epoch, batch).await.unwrap();
        }
    }

    async fn load(&self) -> ClusterImage {
        self.store.load().await.unwrap().1
    }

    /// Simulates a mode switch: brings the store `next` up to date, commits the switch in both
    /// stores, and closes this one.
    async fn switch_to(self, next: Self) -> Self {
        let image = self.load().await;
        let about_stores = |it: &Record| matches!(it, Record::Mode(_) | Record::Copied(_));
        let mut records = next.load().await.delta(&image);
        records.retain(|record| !about_stores(record));
        let generation = next.epoch.generation;
        let mode = ModeRecord { generation, serves: next.name.clone(), next: None, left_at_ms: 1 };
        next.commit(&records).await;
        self.commit(&[Record::Mode(mode.clone())]).await;
        next.commit(&[Record::Mode(mode)]).await;
        let rejected = self.store.commit(self.epoch, &[Record::BrokerRemoved(77)]).await;
        assert!(rejected.is_err(), "a store that was left takes nothing");
        self.close().await;
        next
    }

    async fn close(&self) {
        match &self.opened {
            StoreBackend::Memory => {}
            StoreBackend::Raft(store) => store.close().await,
            StoreBackend::ZooKeeper(store) => store.close().await,
        }
    }
}

/// Computes each step's metadata records from the first store's image, and commits them to all
/// stores.
async fn run_steps(
    script: &mut CommandGenerator,
    steps: &[CommandTemplate],
    stores: &[StoreUnderTest],
) {
    let mut image = stores[0].load().await;
    for (number, step) in steps.iter().enumerate() {
        let Some(command) = script.command(&image, step) else { continue };
        let Ok(records) = decide(&ControllerSettings::default(), &image, &command) else {
            continue;
        };
        records.iter().for_each(|record| image.apply(record));
        for store in stores {
            store.commit(&records).await;
        }
        if number % READ_EVERY == 0 || number + 1 == steps.len() {
            assert_stores_match(&image, stores, step).await;
        }
    }
}

async fn assert_stores_match(
    image: &ClusterImage,
    stores: &[StoreUnderTest],
    step: &CommandTemplate,
) {
    for store in stores {
        let found = store.load().await;
        assert_eq!(found.hash(), image.hash(), "{:?} after {step:?}", store.name);
        let rebuilt = ClusterImage::from_records(&found.records());
        assert_eq!(found.fingerprint, rebuilt.fingerprint, "{:?}", store.name);
    }
}

#[tokio::test]
async fn all_stores_hold_the_same_metadata_across_switches() {
    let server = in_memory_zookeeper::Server::new(500);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serving = tokio::spawn(server.serve(listener));
    let root = tempfile::tempdir().unwrap();
    let mut runner = TestRunner::deterministic();
    for number in 0..HISTORIES {
        let steps = vec(step(), 3 * STEPS).new_tree(&mut runner).unwrap().current();
        let mut steps = steps.chunks(STEPS);
        let (mut script, root) =
            (CommandGenerator::default(), root.path().join(number.to_string()));
        let [there, back] = ["there", "back"].map(|it| format!("{address}/{number}/{it}"));
        let mut stores = [
            StoreUnderTest::memory().await,
            StoreUnderTest::raft(1, &root).await,
            StoreUnderTest::zookeeper(1, &there).await,
        ];
        run_steps(&mut script, steps.next().unwrap(), &stores).await;

        let [memory, raft, zookeeper] = stores;
        let to_zookeeper = StoreUnderTest::zookeeper(2, &back).await;
        let to_raft = StoreUnderTest::raft(2, &root).await;
        stores = [memory, raft.switch_to(to_zookeeper).await, zookeeper.switch_to(to_raft).await];
        run_steps(&mut script, steps.next().unwrap(), &stores).await;

        // Switch back to the original ZooKeeper tree, and to a new raft group.
        let [memory, zookeeper, raft] = stores;
        let to_zookeeper = StoreUnderTest::zookeeper(3, &there).await;
        let to_raft = StoreUnderTest::raft(3, &root).await;
        stores = [memory, zookeeper.switch_to(to_raft).await, raft.switch_to(to_zookeeper).await];
        run_steps(&mut script, steps.next().unwrap(), &stores).await;
        for store in &stores {
            store.close().await;
        }
    }
    serving.abort();
}

//! Minimal controllers for tests: each consists of a store and a listening port.

use std::collections::BTreeMap;
use std::net::TcpListener as StdListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use metadata::{
    ClusterImage, Config, ConfigResource, ControllerEpoch, Leadership, MetadataStore, Record,
};
use metadata_zookeeper::{OpenError, ZooKeeperConfig, ZooKeeperStore};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::time::{sleep, timeout};
use zookeeper_client::Client;

use crate::server::{Server, WAIT_TIMEOUT};

/// The wait timeout while a mutant (a deliberately injected bug) is enabled. It is shorter than the
/// session timeout, so that a session expiry cannot mask the bug.
const TIMEOUT_WITH_MUTANTS: Duration = Duration::from_secs(5);

/// The cluster id that the contract test uses.
pub(crate) const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

pub(crate) struct Controller {
    pub(crate) config: ZooKeeperConfig,
    pub(crate) store: Arc<ZooKeeperStore>,
    runtime: Option<Runtime>,
}

/// Returns a connect string with a chroot that no other test uses.
pub(crate) fn unique_connect_string(server: &Server) -> String {
    static TESTS: AtomicUsize = AtomicUsize::new(0);
    format!("{}/test/{}", server.address(), TESTS.fetch_add(1, Ordering::Relaxed))
}

pub(crate) fn config(connect: &str, id: i32) -> ZooKeeperConfig {
    init_tracing();
    ZooKeeperConfig {
        connect: connect.into(),
        // Use the longest session timeout that ZooKeeper allows with a tick of 500 ms, so that a
        // slow machine does not depose a leader.
        session_timeout_ms: 10_000,
        controller_id: id,
        endpoint: String::new(),
        cluster_id: CLUSTER_ID.into(),
        directory_id: metadata::Uuid::nil(),
        ignored_metadata: Vec::new(),
        adopted_metadata: Vec::new(),
        adoption_level: metadata::features::LATEST,
        allow_credentials: true,
        generation: 1,
        fast_failover: true,
        address_map: BTreeMap::new(),
        server_address_map: BTreeMap::new(),
        security: Default::default(),
    }
}

impl Controller {
    /// Starts a test controller: binds the configured endpoint or a free port, and opens the
    /// ZooKeeper store.
    pub(crate) async fn start(config: ZooKeeperConfig) -> Self {
        Self::try_start(config).await.unwrap()
    }

    pub(crate) async fn try_start(mut config: ZooKeeperConfig) -> Result<Self, OpenError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .thread_name(format!("controller-{}", config.controller_id))
            .build()
            .unwrap();
        let listener = listen(&config.endpoint).await;
        config.endpoint = listener.local_addr().unwrap().to_string();
        let opening = config.clone();
        let store = runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            tokio::spawn(async move {
                let mut connections = Vec::new();
                loop {
                    connections.push(listener.accept().await.unwrap());
                }
            });
            ZooKeeperStore::open(opening).await
        });
        match store.await.unwrap() {
            Ok(store) => Ok(Self { config, store: Arc::new(store), runtime: Some(runtime) }),
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    /// Simulates a process crash, even if the store is still referenced: the sockets close, and the
    /// session remains until it expires.
    pub(crate) fn kill(mut self) -> ZooKeeperConfig {
        self.shut_down_runtime();
        self.config.clone()
    }

    fn shut_down_runtime(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }

    /// Waits until this controller leads in an epoch newer than `after`, and returns that epoch.
    pub(crate) async fn wait_until_leader(&self, after: ControllerEpoch) -> ControllerEpoch {
        let me = self.config.controller_id;
        self.wait_for_leadership(|now| now.leader == Some(me) && now.epoch > after).await.epoch
    }

    /// Waits until the store's leadership satisfies the condition.
    pub(crate) async fn wait_for_leadership(
        &self,
        mut condition: impl FnMut(&Leadership) -> bool,
    ) -> Leadership {
        let mut leadership = self.store.leadership();
        *eventually(leadership.wait_for(|now| condition(now))).await.expect("the store is open")
    }

    /// Loads the image. After a failure, waits for leadership and retries.
    pub(crate) async fn load_with_retries(&self) -> ClusterImage {
        eventually(async {
            loop {
                if let Ok((_, image)) = self.store.load().await {
                    break image;
                }
                self.wait_for_leadership(|now| now.leader == Some(self.config.controller_id)).await;
            }
        })
        .await
    }

    /// Loads the value that [`group_config_record`] stored under this name.
    pub(crate) async fn load_group_config_value(&self, name: &str) -> Option<String> {
        let image = self.load_with_retries().await;
        let values = image.configs.get(&ConfigResource::Group(name.into()))?;
        values.get("key").cloned()
    }

    /// Connects an external ZooKeeper client to the same chroot.
    pub(crate) async fn external_client(&self) -> Client {
        Client::connector().connect(&self.config.connect).await.unwrap()
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.shut_down_runtime();
    }
}

/// Binds `endpoint`, with retries because the sockets of a killed controller close asynchronously.
async fn listen(endpoint: &str) -> StdListener {
    let address = if endpoint.is_empty() { "127.0.0.1:0" } else { endpoint };
    eventually(async {
        loop {
            match StdListener::bind(address) {
                Ok(listener) => {
                    listener.set_nonblocking(true).unwrap();
                    return listener;
                }
                Err(_) => sleep(Duration::from_millis(5)).await,
            }
        }
    })
    .await
}

/// A config record with the given name and value.
pub(crate) fn group_config_record(name: &str, value: impl ToString) -> Record {
    let values = BTreeMap::from([("key".to_owned(), value.to_string())]);
    Record::Config(Config { resource: ConfigResource::Group(name.into()), values })
}

/// Awaits `event`, and panics instead of hanging. With a mutant enabled, a failure is expected, so
/// the timeout is short.
pub(crate) async fn eventually<T>(event: impl Future<Output = T>) -> T {
    let has_mutant = std::env::var_os("JANUS_MISTAKE").is_some();
    let time_limit = if has_mutant { TIMEOUT_WITH_MUTANTS } else { WAIT_TIMEOUT };
    timeout(time_limit, event).await.expect("it happens")
}

pub(crate) fn init_tracing() {
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "off".into());
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
}

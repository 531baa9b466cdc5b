//! Another broker of the cluster acts while this one renews its lease. That happens whenever the
//! brokers disagree for a moment about which of them is the first, as they do while a cluster starts.

use std::ops::Range;

use async_trait::async_trait;
use bucket::{Bucket, BucketError, Entry};
use bytes::Bytes;
use config::Settings;
use metadata::Command;
use tempfile::{TempDir, tempdir};
use tokio::sync::Notify;

use super::*;
use crate::control::RequestedState;
use crate::control::tests::support::{self, CLUSTER, TestController, create_topic_command};
use crate::control::tests::{TestBroker, new_test_cluster, start_broker};
use crate::replica::tests::new_replica_manager;
use crate::tier::{Dependencies, open_store};

const TOKEN: Uuid = Uuid::from_u128(7);

/// Yields after each read of a whole object, so that the test can act before the reader does.
#[derive(Debug)]
struct Watched {
    bucket: Arc<dyn Bucket>,
    has_read: Notify,
}

#[async_trait]
impl Bucket for Watched {
    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, BucketError> {
        self.bucket.get(key, range).await
    }

    async fn get_whole(&self, key: &str, max_bytes: u64) -> Result<Object, BucketError> {
        let object = self.bucket.get_whole(key, max_bytes).await;
        self.has_read.notify_one();
        tokio::task::yield_now().await;
        object
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.bucket.put(key, bytes).await
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<(), BucketError> {
        self.bucket.put_if(key, bytes, expected).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Entry>, BucketError> {
        self.bucket.list(prefix, after).await
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        self.bucket.delete(key).await
    }
}

/// The only active broker of a new cluster, with an empty bucket.
struct Fixture {
    _root: TempDir,
    controller: TestController,
    broker: TestBroker,
    watched: Arc<Watched>,
    store: Arc<TierStore>,
    ownership: Ownership,
}

impl Fixture {
    async fn start() -> Self {
        let (root, cluster) = (tempdir().unwrap(), new_test_cluster());
        let controller = cluster.start_controller(101).await;
        cluster.elect(&controller);
        let mut broker = start_broker(&controller);
        broker.spawn_applier();
        broker.membership.intent.send_replace(RequestedState::Serve);
        broker.wait_until(|image| image.is_active(1)).await;

        let directory = root.path().join("bucket");
        std::fs::create_dir(&directory).unwrap();
        let url = format!("janus.remote.url=file://{}", directory.display());
        let settings = Settings::from_text("node.id=1", "server.properties", &[url]).unwrap();
        let bucket = bucket::open(&settings).unwrap().unwrap();
        let watched = Arc::new(Watched { bucket, has_read: Notify::new() });
        let store = open_store(&settings, watched.clone());
        let ownership = Ownership::new(Arc::new(Services::new(Dependencies {
            contacts: Default::default(),
            settings: Arc::new(settings),
            cluster_id: CLUSTER.into(),
            membership: broker.membership.clone(),
            replicas: Arc::new(new_replica_manager(root.path(), &[1])),
        })));
        ownership.status().has_passed_check = true;
        Self { _root: root, controller, broker, watched, store, ownership }
    }

    /// Runs `rival` just after the broker has read `owner`, and drops its result once the broker
    /// waits again. Returns the problem that the broker would report.
    async fn renew_around<T>(&self, rival: impl Future<Output = T>) -> Option<String> {
        let mut renewal = std::pin::pin!(self.ownership.renew(&self.store));
        tokio::select! {
            biased;
            _ = &mut renewal => panic!("the broker has not read the token"),
            () = self.watched.has_read.notified() => {}
        }
        let held = rival.await;
        let (result, ()) = tokio::join!(biased; renewal, async { drop(held) });
        result.unwrap_or_else(|error| Some(error.to_string()))
    }

    async fn submit(&self, command: TierCommand) {
        let mut other: support::TestBroker = self.controller.new_broker(2).await;
        other.submit(Command::Tier(command)).await.unwrap();
    }

    async fn commit_token(&self) {
        self.submit(TierCommand::Rotate { seen: None, token: TOKEN }).await;
        self.broker.wait_until(|image| image.bucket.is_some()).await;
    }

    async fn write_token(&self, cluster_id: &str) {
        let owner = Owner { cluster_id: cluster_id.into(), token: TOKEN, lease_ms: 1 };
        self.watched.put_if(keys::OWNER, owner.encode().into(), None).await.unwrap();
    }

    async fn standing(&self) -> Standing {
        self.ownership.look(&self.store).await.unwrap().standing
    }
}

#[tokio::test]
async fn a_token_that_another_broker_commits_first_is_no_problem() {
    let fixture = Fixture::start().await;
    let rival = async {
        let pause = fixture.broker.applying.lock().await;
        fixture.submit(TierCommand::Rotate { seen: None, token: TOKEN }).await;
        pause
    };
    assert_eq!(fixture.renew_around(rival).await, None);
    assert_eq!(fixture.standing().await, Standing::Current);
}

#[tokio::test]
async fn a_token_that_another_broker_writes_first_is_no_problem() {
    let fixture = Fixture::start().await;
    fixture.commit_token().await;
    assert_eq!(fixture.renew_around(fixture.write_token(CLUSTER)).await, None);
    assert_eq!(fixture.standing().await, Standing::Current);
}

#[tokio::test]
async fn a_first_tier_that_is_newer_than_the_read_of_the_token_is_no_problem() {
    let fixture = Fixture::start().await;
    fixture.commit_token().await;
    let rival = async {
        fixture.write_token(CLUSTER).await;
        let Command::CreateTopic(topic) = create_topic_command("orders", vec![1]) else {
            unreachable!()
        };
        fixture.submit(TierCommand::Attach { topic, tiers: vec![(0, Uuid::from_u128(8))] }).await;
        fixture.broker.wait_until(|image| !image.tiers.is_empty()).await;
    };
    assert_eq!(fixture.renew_around(rival).await, None);
    assert!(!fixture.store.lease.withholds_tiers());
}

#[tokio::test]
async fn another_cluster_that_writes_first_is_named_and_keeps_the_bucket() {
    let fixture = Fixture::start().await;
    let problem = fixture.renew_around(fixture.write_token("other")).await;
    assert_eq!(problem.as_deref(), Some("the bucket belongs to cluster other"));
    assert_eq!(fixture.standing().await, Standing::Foreign);
    assert!(fixture.store.lease.check().is_err());
}

#[tokio::test]
async fn a_broker_with_stale_metadata_blames_no_other_cluster_and_claims_nothing() {
    let fixture = Fixture::start().await;
    let _pause = fixture.broker.applying.lock().await;
    fixture.submit(TierCommand::Rotate { seen: None, token: TOKEN }).await;
    fixture.write_token(CLUSTER).await;
    tokio::time::pause();
    let problem = fixture.ownership.renew(&fixture.store).await.unwrap().unwrap();
    assert!(problem.contains("cannot catch up with the controller"), "{problem}");
    assert!(fixture.store.lease.check().is_err());

    fixture.ownership.claim(&fixture.store).await.unwrap_err();
    let seen = fixture.ownership.look(&fixture.store).await.unwrap();
    assert_eq!(seen.owner.map(|it| it.token), Some(TOKEN));
}

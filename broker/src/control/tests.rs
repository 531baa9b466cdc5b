//! A broker's session with real controllers, over the loopback interface and a store in memory.

#[path = "../../../controller/core/tests/controller/support/mod.rs"]
pub(crate) mod support;

use std::collections::BTreeMap;
use std::sync::Arc;

use grpc::auth::Credentials;
use metadata::{ClusterImage, Command, Listener, Uuid};
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;

use self::support::{CLUSTER, TestCluster, TestController, WAIT_TIMEOUT, create_topic_command};
use super::membership::UPDATES_MAX;
use super::{
    ControllerAddresses, Membership, MetadataUpdate, ReceivedMetadata, Registration,
    RequestedState, Requester, SessionOptions,
};

/// A broker that consists only of its session with the controllers.
pub(crate) struct TestBroker {
    pub(crate) membership: Membership,
    /// While a test holds this, no update is applied.
    pub(crate) applying: Arc<Mutex<()>>,
    updates: Option<mpsc::Receiver<MetadataUpdate>>,
}

/// Starts broker 1, whose configuration names this controller.
pub(crate) fn start_broker(configured: &TestController) -> TestBroker {
    let listener = Listener {
        name: "PLAINTEXT".into(),
        host: "127.0.0.1".into(),
        port: 9092,
        security_protocol: "PLAINTEXT".into(),
    };
    let options = SessionOptions {
        declared: Default::default(),
        deletion_settings: Default::default(),
        other_clocks: Default::default(),
        cluster_id: CLUSTER.into(),
        credentials: Credentials::none(),
        registration_timeout_ms: 60_000,
        offers: Default::default(),
        usage_requests: Default::default(),
        registration: Registration {
            build: Default::default(),
            id: 1,
            incarnation: Uuid::from_u128(1),
            listeners: vec![listener],
            rack: None,
            log_dirs: vec![Uuid::from_u128(1)],
            previous_epoch: None,
        },
    };
    let controllers = ControllerAddresses::new(vec![configured.endpoint.clone()], BTreeMap::new());
    let (membership, session, updates) = Membership::new(
        options,
        controllers,
        BTreeMap::new(),
        Default::default(),
        ReceivedMetadata::default(),
    );
    tokio::spawn(session.run());
    TestBroker { membership, applying: Arc::default(), updates: Some(updates) }
}

impl TestBroker {
    /// Starts a task that applies every update as it arrives.
    pub(crate) fn spawn_applier(&mut self) {
        let (images, updates) = (self.membership.images.clone(), self.updates.take());
        let mut updates = updates.expect("nobody applies them yet");
        let applying = self.applying.clone();
        tokio::spawn(async move {
            while let Some(update) = updates.recv().await {
                let _turn = applying.lock().await;
                images.publish(update.published);
            }
        });
    }

    pub(crate) async fn wait_until(&self, wanted: impl Fn(&ClusterImage) -> bool) {
        let mut changes = self.membership.images.changes();
        let reached = async {
            while !wanted(&self.membership.images.load()) {
                changes.changed().await.expect("the images are there");
            }
        };
        timeout(WAIT_TIMEOUT, reached).await.expect("the image comes");
    }

    async fn can_submit(&self) -> bool {
        let (controller, requester) = (&self.membership.controller, Requester::broker());
        let submitting = controller.submit_one(Command::Reconcile, &requester, WAIT_TIMEOUT / 3);
        submitting.await.is_ok()
    }
}

pub(crate) fn new_test_cluster() -> TestCluster {
    TestCluster { fence_on_process_death: false, ..TestCluster::new() }
}

#[tokio::test]
async fn a_controller_that_joined_later_is_followed() {
    let ensemble = new_test_cluster();
    let (configured, added) =
        (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&configured);
    let mut broker = start_broker(&configured);
    broker.spawn_applier();
    broker.wait_until(|image| image.controllers.contains_key(&102)).await;
    ensemble.elect(&added);
    assert!(broker.can_submit().await);
}

#[tokio::test]
async fn the_active_controller_is_discovered_through_a_standby() {
    let ensemble = new_test_cluster();
    let (configured, active) =
        (ensemble.start_controller(101).await, ensemble.start_controller(102).await);
    ensemble.elect(&active);
    let mut broker = start_broker(&configured);
    broker.spawn_applier();
    assert!(broker.can_submit().await);
}

#[tokio::test]
async fn metadata_that_waits_to_be_applied_does_not_hold_up_heartbeats() {
    let ensemble = new_test_cluster();
    let controller = ensemble.start_controller(101).await;
    ensemble.elect(&controller);
    let mut slow = start_broker(&controller);
    let mut other = controller.new_broker(2).await;
    other.register_and_unfence().await;
    other.wait_for_image(|image| image.brokers.contains_key(&1)).await;
    // Produce more updates than the queue holds.
    for number in 0..UPDATES_MAX + 2 {
        let topic = format!("topic-{number}");
        other.submit(create_topic_command(&topic, vec![2])).await.unwrap();
        other.wait_for_image(|image| image.topics.contains_key(&*topic)).await;
    }
    slow.membership.intent.send_replace(RequestedState::ShutDown);
    let left = timeout(WAIT_TIMEOUT / 3, slow.membership.may_shutdown.wait_for(|it| *it)).await;
    assert!(left.is_ok(), "no heartbeat says that the broker wants to stop");
}

/// A broker whose metadata stream has ended must not trust its lease, because the controller may
/// fence it long before the lease expires.
#[tokio::test]
async fn a_broker_without_a_metadata_stream_does_not_rely_on_its_lease() {
    let ensemble = new_test_cluster();
    let controller = ensemble.start_controller(101).await;
    let mut broker = start_broker(&controller);
    broker.spawn_applier();
    for connected in [true, false, true] {
        if connected {
            ensemble.elect(&controller);
        } else {
            ensemble.store.depose();
        }
        let noticed = async {
            while broker.membership.has_active_lease() != connected {
                tokio::task::yield_now().await;
            }
        };
        timeout(WAIT_TIMEOUT, noticed).await.expect("the lease follows the stream");
    }
}

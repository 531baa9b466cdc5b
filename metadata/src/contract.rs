//! The contract test that every metadata store must pass.
//!
//! A store's test implements [`StoreFixture`] and calls [`check_store_contract`] with its own timeout. A
//! violation panics with a message that names the broken guarantee.

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use async_trait::async_trait;
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    BATCH_BYTES_MAX, Broker, BrokerId, Cluster, ClusterImage, CommitError, Config, ConfigResource,
    Controller, ControllerEpoch, ControllerId, Feature, Leadership, Listener, MetadataStore,
    ModeRecord, Partition, Position, ProducerIds, Record, RemovedReplica, ReplicaStates,
    SharedReplicaStates, StoreLocation, Topic, TopicPartition, codec, switch::InitialVoter,
};

/// The test fixture for a metadata store: a set of controllers that compete for leadership of one
/// initially empty store.
#[async_trait]
pub trait StoreFixture: Send {
    /// Returns each controller's id and its handle to the store.
    fn stores(&self) -> Vec<(ControllerId, Arc<dyn MetadataStore>)>;

    /// Ends the leader's term. Soon after this returns, a controller, possibly the same one, is
    /// elected in a newer epoch.
    async fn depose(&mut self);

    /// Kills all controllers at once, and restarts them from their data on disk. `stores` then
    /// returns the new handles.
    async fn restart(&mut self);
}

/// Checks every guarantee that [`MetadataStore`] documents.
pub async fn check_store_contract(contenders: &mut dyn StoreFixture) {
    let mut run = ContractChecker { elections: BTreeMap::new(), image: ClusterImage::default() };
    let first = run.wait_for_leader_after(contenders, ControllerEpoch::default()).await;
    run.everything_committed_is_loaded(&first).await;
    run.a_batch_may_be_a_mebibyte(&first).await;
    let second = run.an_older_epoch_is_fenced(contenders, &first).await;
    let third = run.a_reelected_controllers_old_epoch_is_fenced(contenders, &second).await;
    let fourth = run.a_restart_loses_nothing(contenders, &third).await;
    let last = run.interrupted_commits_are_atomic(contenders, fourth).await;
    run.a_store_rejects_commits_after_a_mode_switch(contenders, last).await;
}

/// The leader of an epoch.
#[derive(Clone)]
struct Leader {
    id: ControllerId,
    epoch: ControllerEpoch,
    store: Arc<dyn MetadataStore>,
}

struct ContractChecker {
    /// The leader of each epoch, as reported by any controller.
    elections: BTreeMap<ControllerEpoch, ControllerId>,
    /// The expected contents of the store.
    image: ClusterImage,
}

impl ContractChecker {
    /// Waits until a controller reports itself as the leader of an epoch newer than `after`.
    async fn wait_for_leader_after(
        &mut self,
        contenders: &dyn StoreFixture,
        after: ControllerEpoch,
    ) -> Leader {
        let stores = contenders.stores();
        let mut watches: Vec<watch::Receiver<Leadership>> =
            stores.iter().map(|(_, store)| store.leadership()).collect();
        loop {
            for ((id, store), watch) in stores.iter().zip(&mut watches) {
                let Leadership { epoch, leader } = *watch.borrow_and_update();
                if let Some(leader) = leader {
                    let known = *self.elections.entry(epoch).or_insert(leader);
                    assert_eq!(known, leader, "two controllers lead in epoch {epoch}");
                }
                if leader == Some(*id) && epoch > after {
                    return Leader { id: *id, epoch, store: store.clone() };
                }
            }
            any_changed(&mut watches).await;
        }
    }

    async fn commit_and_update_expected(&mut self, leader: &Leader, records: &[Record]) {
        let (before, _) = leader.store.load().await.expect("the leader loads");
        let offset = leader.store.commit(leader.epoch, records).await.expect("the leader commits");
        assert!(offset > before, "offsets rise: {offset} follows {before}");
        records.iter().for_each(|record| self.image.apply(record));
    }

    async fn assert_load_matches_expected(&self, leader: &Leader, when: &str) {
        let (_, image) = leader.store.load().await.expect("the leader loads");
        let delta = image.delta(&self.image);
        assert!(image == self.image, "{when}: the store lacks {delta:?}");
    }

    async fn everything_committed_is_loaded(&mut self, leader: &Leader) {
        self.assert_load_matches_expected(leader, "an empty store holds nothing").await;
        for (step, records) in batches_covering_all_record_kinds(leader.epoch).iter().enumerate() {
            self.commit_and_update_expected(leader, records).await;
            self.assert_load_matches_expected(leader, &format!("after step {step}")).await;
        }
        let all = self.image.records();
        self.commit_and_update_expected(leader, &all).await;
        self.assert_load_matches_expected(leader, "records applied twice change nothing").await;
    }

    async fn a_batch_may_be_a_mebibyte(&mut self, leader: &Leader) {
        let mut records = Vec::new();
        let mut bytes = codec::BATCH_OVERHEAD_BYTES;
        for number in 0.. {
            let record = Record::from(partition("large", number, &[1, 2, 3]));
            bytes += codec::encoded_len(&record);
            if bytes > BATCH_BYTES_MAX {
                break;
            }
            records.push(record);
        }
        let partitions = records.len() as i32;
        self.commit_and_update_expected(leader, &records).await;
        self.assert_load_matches_expected(leader, "after a batch of 1 MiB").await;
        let topic = Topic { name: "large".into(), id: Uuid::from_u128(99), partitions };
        self.commit_and_update_expected(leader, &[Record::Topic(topic)]).await;
        self.assert_load_matches_expected(leader, "after its topic").await;
        self.commit_and_update_expected(leader, &[Record::TopicRemoved("large".into())]).await;
        self.assert_load_matches_expected(leader, "after the removal of a large topic").await;
    }

    async fn an_older_epoch_is_fenced(
        &mut self,
        contenders: &mut dyn StoreFixture,
        old: &Leader,
    ) -> Leader {
        contenders.depose().await;
        let new = self.wait_for_leader_after(contenders, old.epoch).await;
        self.assert_load_matches_expected(&new, "a new leader sees every commit").await;
        for (id, store) in contenders.stores() {
            self.check_fenced(&*store, old.epoch, &format!("through the store of {id}")).await;
        }
        self.assert_load_matches_expected(&new, "a fenced commit changes nothing").await;
        self.commit_and_update_expected(&new, &[Record::BrokerRemoved(77)]).await;
        new
    }

    async fn a_reelected_controllers_old_epoch_is_fenced(
        &mut self,
        contenders: &mut dyn StoreFixture,
        old: &Leader,
    ) -> Leader {
        let mut new = old.clone();
        loop {
            contenders.depose().await;
            new = self.wait_for_leader_after(contenders, new.epoch).await;
            if new.id == old.id {
                break;
            }
        }
        self.check_fenced(&*new.store, old.epoch, "by the same controller, elected again").await;
        self.assert_load_matches_expected(&new, "its older epoch changes nothing").await;
        new
    }

    async fn check_fenced(&self, store: &dyn MetadataStore, ours: ControllerEpoch, how: &str) {
        let records = [Record::Broker(fenced(66, 66))];
        match store.commit(ours, &records).await {
            Err(CommitError::Fenced { ours: named, current }) => {
                assert_eq!(named, ours, "it names the epoch of the commit");
                assert!(current > ours, "{current} does not fence {ours}");
            }
            other => panic!("epoch {ours} is not fenced {how}: {other:?}"),
        }
    }

    async fn a_restart_loses_nothing(
        &mut self,
        contenders: &mut dyn StoreFixture,
        old: &Leader,
    ) -> Leader {
        self.commit_and_update_expected(old, &[Record::Broker(fenced(5, 50))]).await;
        contenders.restart().await;
        let new = self.wait_for_leader_after(contenders, old.epoch).await;
        self.assert_load_matches_expected(&new, "after a restart").await;
        self.check_fenced(&*new.store, old.epoch, "after a restart").await;
        self.commit_and_update_expected(&new, &[Record::BrokerRemoved(5)]).await;
        new
    }

    /// Deposes the leader while a commit is in flight. Whether the commit succeeds or fails, the
    /// store must contain all of its records or none.
    async fn interrupted_commits_are_atomic(
        &mut self,
        contenders: &mut dyn StoreFixture,
        mut leader: Leader,
    ) -> Leader {
        for round in 0..10 {
            let records: Vec<Record> = (0..50)
                .map(|number| broker(1000 + number, round + 1))
                .map(|broker| Record::Broker(Broker { fenced: round % 2 == 0, ..broker }))
                .collect();
            let store = leader.store.clone();
            let (result, ()) =
                tokio::join!(store.commit(leader.epoch, &records), contenders.depose());
            leader = self.wait_for_leader_after(contenders, leader.epoch).await;
            let with = records.iter().fold(self.image.clone(), |mut image, record| {
                image.apply(record);
                image
            });
            let (_, loaded) = leader.store.load().await.expect("the leader loads");
            match result {
                Ok(_) => assert!(loaded == with, "round {round}: a commit that succeeded is there"),
                Err(CommitError::Fenced { .. } | CommitError::Refused(_)) => {
                    assert!(loaded == self.image, "round {round}: a fenced commit is not there");
                }
                Err(CommitError::Unavailable(_)) => assert!(
                    loaded == with || loaded == self.image,
                    "round {round}: a commit happens as a whole or not at all"
                ),
            }
            self.image = loaded;
            contenders.depose().await;
            leader = self.wait_for_leader_after(contenders, leader.epoch).await;
            self.assert_load_matches_expected(&leader, "every later load agrees with the first")
                .await;
        }
        leader
    }

    /// Once a mode switch has committed the record that names the next store, the old store accepts
    /// no commit, even from later leaders.
    async fn a_store_rejects_commits_after_a_mode_switch(
        &mut self,
        contenders: &mut dyn StoreFixture,
        leader: Leader,
    ) {
        let left = ModeRecord { next: None, ..raft_mode_record(leader.epoch.generation + 1, None) };
        self.commit_and_update_expected(&leader, &[Record::Mode(left)]).await;
        self.check_fenced(&*leader.store, leader.epoch, "by the successor of its store").await;
        contenders.depose().await;
        let next = self.wait_for_leader_after(contenders, leader.epoch).await;
        self.check_fenced(&*next.store, next.epoch, "by the successor of its store").await;
        self.assert_load_matches_expected(&next, "after the store was left").await;
    }
}

async fn any_changed(watches: &mut [watch::Receiver<Leadership>]) {
    let mut changes: Vec<ChangeFuture<'_>> = watches.iter_mut().map(next_change).collect();
    poll_fn(|context| {
        let mut gone = 0;
        for change in &mut changes {
            match change.as_mut().poll(context) {
                Poll::Ready(true) => return Poll::Ready(()),
                Poll::Ready(false) => gone += 1,
                Poll::Pending => {}
            }
        }
        assert!(gone == 0, "a running contender's store is gone");
        Poll::Pending
    })
    .await;
}

type ChangeFuture<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

fn next_change(watch: &mut watch::Receiver<Leadership>) -> ChangeFuture<'_> {
    Box::pin(async move { watch.changed().await.is_ok() })
}

/// Batches in which every kind of record is written, changed and removed.
fn batches_covering_all_record_kinds(epoch: ControllerEpoch) -> Vec<Vec<Record>> {
    let topic = |name: &str, id: u128, partitions| {
        Record::Topic(Topic { name: name.into(), id: Uuid::from_u128(id), partitions })
    };
    let config = |resource: &ConfigResource, pairs: &[(&str, &str)]| {
        let values = pairs.iter().map(|(key, value)| (key.to_string(), value.to_string()));
        Record::Config(Config { resource: resource.clone(), values: values.collect() })
    };
    let resources = [
        ConfigResource::Topic("orders".into()),
        ConfigResource::Broker(1),
        ConfigResource::BrokerDefault,
        ConfigResource::Group("shop".into()),
        ConfigResource::ClientMetrics("all".into()),
    ];
    let orders = |number| Record::from(partition("orders", number, &[1, 2, 3]));
    // The topic `wide` has enough partitions to span several B-tree nodes in the image's partition
    // map. Each partition is later changed in its own batch.
    let wide = |number| partition("wide", number, &[1, 2, 3]);
    let created = (0..40).map(|number| Record::from(wide(number)));
    let created = created.chain([topic("wide", 4, 40)]).collect();
    let led_by_another = |number| {
        vec![Record::from(Partition {
            leader: Some(2),
            leader_epoch: 1,
            partition_epoch: 1,
            ..wide(number)
        })]
    };
    let changed = Partition {
        isr: Default::default(),
        elr: vec![2, 3].into(),
        leader: None,
        last_known_leader: Some(2),
        leader_epoch: 1,
        partition_epoch: 4,
        recovering: true,
        adding_replicas: vec![4].into(),
        removing_replicas: vec![1].into(),
        ..partition("orders", 0, &[1, 2, 3, 4])
    };
    let ensemble = StoreLocation::ZooKeeper { connect: "zk1:2181,zk2:2181/janus".into() };
    let serving =
        |id: BrokerId| Broker { in_controlled_shutdown: id == 3, ..broker(id, i64::from(id)) };
    let steps = vec![
        vec![
            Record::Mode(raft_mode_record(epoch.generation, None)),
            config(&ConfigResource::BrokerDefault, &[("min.insync.replicas", "2")]),
            Record::Cluster(Cluster { id: "5L6g3nShT-eMCtK--X86sw".into() }),
        ],
        (1..=3).map(|id| Record::Controller(controller(id, "first:1"))).collect(),
        (1..=4).map(|id| Record::Broker(fenced(id, i64::from(id)))).collect(),
        (1..=4).map(|id| Record::Broker(serving(id))).collect(),
        vec![orders(0), orders(1), topic("orders", 1, 2)],
        vec![orders(2), topic("orders", 1, 3), orders(2)],
        resources
            .iter()
            .map(|it| config(it, &[("a.b", "1"), ("c", "x, \"y\" \u{e9}=\n")]))
            .collect(),
        resources.iter().map(|it| config(it, &[("a.b", "2")])).collect(),
        resources[1..].iter().map(|it| config(it, &[])).collect(),
        vec![Record::from(changed.clone())],
        vec![Record::from(Partition { states: sample_replica_states(), ..changed.clone() })],
        vec![Record::from(changed)],
        vec![Record::ProducerIds(ProducerIds { next: 1000, broker: 1, broker_epoch: 1 })],
        vec![Record::ProducerIds(ProducerIds { next: 2000, broker: 2, broker_epoch: 9 })],
        vec![Record::LastBrokerEpoch(4)],
        vec![Record::LastBrokerEpoch(9)],
        vec![Record::Mode(raft_mode_record(epoch.generation, Some(&ensemble)))],
        vec![Record::Copied(Position { epoch, offset: 1 << 40 })],
        vec![Record::Copied(Position { epoch, offset: 7 })],
        vec![Record::Feature(Feature { name: "metadata.version".into(), level: 27 })],
        vec![Record::Feature(Feature { name: "metadata.version".into(), level: 28 })],
        vec![
            Record::BrokerRemoved(4),
            Record::BrokerRemoved(77),
            Record::ControllerRemoved(3),
            Record::ControllerRemoved(77),
            Record::Controller(controller(2, "second:2")),
        ],
        // Remove a partially created topic, and recreate another topic with a new id.
        vec![Record::from(partition("half", 0, &[1]))],
        vec![Record::TopicRemoved("half".into()), Record::TopicRemoved("nothing".into())],
        vec![Record::TopicRemoved("orders".into()), orders(0), topic("orders", 2, 1)],
        vec![Record::from(partition("a.b_c-d", 0, &[1])), topic("a.b_c-d", 3, 1)],
        vec![Record::TopicRemoved("orders".into())],
        vec![
            Record::from(Partition {
                states: sample_replica_states(),
                ..partition("kept", 0, &[1, 2, 3, 4])
            }),
            topic("kept", 5, 1),
        ],
        created,
    ];
    steps.into_iter().chain((0..40).map(led_by_another)).collect()
}

fn raft_mode_record(generation: u32, next: Option<&StoreLocation>) -> ModeRecord {
    let voter = InitialVoter { id: 101, endpoint: "controller1:9093".into() };
    let serves = StoreLocation::Raft { group: Uuid::from_u128(5), voters: vec![voter] };
    ModeRecord { generation, serves, next: next.cloned(), left_at_ms: 0 }
}

/// A partition of a new topic: all replicas are in sync, and the first is the leader.
pub fn partition(topic: &str, number: i32, replicas: &[BrokerId]) -> Partition {
    Partition {
        id: TopicPartition::new(topic, number),
        replicas: replicas.into(),
        isr: replicas.into(),
        elr: Default::default(),
        last_known_leader: None,
        leader: replicas.first().copied(),
        leader_epoch: 0,
        partition_epoch: 0,
        recovering: false,
        adding_replicas: Default::default(),
        removing_replicas: Default::default(),
        states: Default::default(),
    }
}

/// Returns sample replica states (offline, read-only and so on) with every field set, for a
/// partition on brokers 1 to 4.
pub fn sample_replica_states() -> SharedReplicaStates {
    SharedReplicaStates::from(ReplicaStates {
        offline: vec![4],
        read_only: vec![2],
        last_known_elr: vec![1, 4],
        removed: vec![RemovedReplica { broker: 5, leader_epoch: 6 }],
        log: Default::default(),
        is_explicit: false,
        factor_source: Default::default(),
        unclean_epoch: Some(7),
    })
}

/// A registered, unfenced broker.
pub fn broker(id: BrokerId, epoch: i64) -> Broker {
    let listener = |name: &str, port| Listener {
        name: name.into(),
        host: format!("broker{id}"),
        port,
        security_protocol: "PLAINTEXT".into(),
    };
    Broker {
        id,
        epoch,
        incarnation: Uuid::from_u128(u128::from(id.unsigned_abs()) << 64 | epoch as u128),
        listeners: vec![listener("PLAINTEXT", 9092), listener("INTERNAL", 19092)],
        rack: (id % 2 == 0).then(|| format!("rack \"{id}\"")),
        log_dirs: vec![Uuid::from_u128(7), Uuid::from_u128(8)],
        fenced: false,
        in_controlled_shutdown: false,
    }
}

fn fenced(id: BrokerId, epoch: i64) -> Broker {
    Broker { fenced: true, ..broker(id, epoch) }
}

fn controller(id: ControllerId, endpoint: &str) -> Controller {
    Controller {
        id,
        incarnation: Uuid::from_u128(1),
        endpoint: endpoint.into(),
        directory_id: Uuid::from_u128(2),
    }
}

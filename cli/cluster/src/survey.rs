//! How a cluster is: asked of the machine, the controllers and the brokers, whatever of it runs.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use grpc::auth::Secret;

use super::controllers::{Quorum, fetch_image, tool_credentials};
use super::features::Features;
use super::health::{self, Health};
use super::process::Process;
use super::rejected_store::RejectedStore;
use super::state::{ClusterState, Role, Server, ServerId, endpoints};
use super::status::{
    ActiveController, BrokerState, BrokerStatus, ControllerRole, ControllerStatus, Status,
    ZooKeeperStatus,
};
use super::view::{BrokerView, PartitionView, QuorumView, View};
use super::{LocalCluster, zookeeper};
use client::{Client, Connection, Disks, Resource, check};

/// For one question to brokers. Paused ones do not answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// How many partitions are named; the counts are whole.
const NAMES_MAX: usize = 100;

impl LocalCluster {
    /// How the cluster is. Works whatever of it runs.
    pub async fn status(&self) -> Result<Status> {
        let state = self.state()?;
        let quorum = self.describe_quorum().await?;
        let view = self.view(&state, &quorum).await?;
        let ensemble = zookeeper::ensemble(&state).await;
        let mut status = of_local(&state, &quorum, view.as_ref(), ensemble);
        for controller in &mut status.controllers {
            let server = ServerId::controller(controller.id);
            let is_standby = controller.role == ControllerRole::Standby;
            if is_standby && !has_vote(&quorum, server, &self.data) {
                controller.role = ControllerRole::Observer;
            }
        }
        status.store_problem =
            status.store_problem.or_else(|| wrong_cluster_id(&state, &self.data));
        status.complete(view.as_ref()).await;
        Ok(status)
    }

    /// The metadata, from the active controller or else from a broker. `None` when neither answers.
    async fn view(&self, state: &ClusterState, quorum: &Quorum) -> Result<Option<View>> {
        // The others call a controller that hangs active for a while. It would not answer.
        let active = quorum.active().filter(|id| quorum.answered.contains(id));
        let active = active.map(ServerId::controller);
        if let Some(server) = active.and_then(|id| state.server(id).ok()) {
            let credentials = self.credentials(&state.cluster_id)?;
            let image = fetch_image(&server.endpoint(), &state.cluster_id, &credentials).await;
            if let Some(image) = image {
                return Ok(Some(View::of_image(&image)));
            }
        }
        Ok(view_of_brokers(state).await)
    }
}

impl Status {
    /// Of a cluster that is not local: what its brokers tell, and its controllers to those who know
    /// its secret.
    pub async fn fetch(bootstrap: &str, secret: Option<&Secret>) -> Result<Self> {
        let mut client = match Client::connect(bootstrap).await {
            Ok(client) => client,
            Err(error) => {
                return RejectedStore::fetch(bootstrap).await.map(of_rejected).ok_or(error);
            }
        };
        let view = View::fetch(&mut client).await?;
        let quorum = QuorumView::fetch(&mut client).await?;
        let mut status = of_remote(&view, quorum.as_ref());
        if let (Some(secret), Some(quorum)) = (secret, quorum) {
            status.ask_controllers(&quorum, secret).await?;
        }
        status.complete(Some(&view)).await;
        Ok(status)
    }

    /// Adds what only brokers know: sizes, and which partitions refuse writes. Then judges it all.
    async fn complete(&mut self, view: Option<&View>) {
        let serving = self.brokers.iter_mut().filter(|it| it.state == BrokerState::Running);
        futures::future::join_all(serving.map(BrokerStatus::ask_for_disks)).await;
        if let Some(view) = view.filter(|_| !self.under_replicated_partitions.is_empty()) {
            self.under_min_isr_partitions = under_min_isr(&self.bootstrap, view).await;
        }
        (self.health, self.problems) = health::judge(self);
    }

    async fn ask_controllers(&mut self, quorum: &QuorumView, secret: &Secret) -> Result<()> {
        let credentials = tool_credentials(secret, &self.cluster_id);
        let told = quorum.ask(&self.cluster_id, &credentials).await;
        let reply = told.view.context(
            "the controllers did not respond; check that the cluster runs Janus and that the \
             secret and any TLS key store are correct",
        )?;
        let active = quorum.controllers.get(&reply.active_id);
        if let Some(active) = active {
            let image = fetch_image(&active.endpoint, &self.cluster_id, &credentials).await;
            let view = image.map(|image| View::of_image(&image)).unwrap_or_default();
            for broker in &mut self.brokers {
                broker.epoch = view.brokers.get(&broker.id).and_then(|it| it.epoch);
            }
        }
        self.features = Features::of(&reply);
        self.store_problem = store_problem(&reply).or(self.store_problem.take());
        self.mode = Some(reply.mode);
        self.generation = Some(reply.generation);
        self.zookeeper = foreign_ensemble(&reply.zookeeper_connect);
        Ok(())
    }
}

impl BrokerStatus {
    /// Leaves everything as it is when the broker does not answer at once.
    async fn ask_for_disks(&mut self) {
        let address = format!("{}:{}", self.host, self.port);
        let Ok(mut connection) = Connection::open(&address, ANSWER_TIMEOUT).await else { return };
        let Ok(disks) = Disks::fetch(&mut connection).await else { return };
        if let Ok(report) = connection.strays(&strays::StraysRequest::Status).await {
            let name = |topic: &str, partition| format!("{}-{partition}", topic.escape_debug());
            self.strays = Some(report.stray_count);
            self.halted_replicas =
                report.halted.iter().map(|it| name(&it.topic, it.partition)).collect();
            self.offline_replicas =
                report.offline.iter().map(|it| name(&it.topic, it.partition)).collect();
        }
        self.size_bytes = Some(disks.size());
        (self.free_bytes, self.disk_bytes) = disks.space.unzip();
        self.failed_directory = disks.failed.into_iter().next();
    }
}

/// The partitions that have fewer replicas in sync than their topic's `min.insync.replicas`.
async fn under_min_isr(bootstrap: &str, view: &View) -> Vec<String> {
    let behind = view.partitions.iter().filter(|it| it.misses_replicas()).take(NAMES_MAX);
    let mut by_topic: BTreeMap<&str, Vec<&PartitionView>> = BTreeMap::new();
    behind.for_each(|it| by_topic.entry(&it.topic).or_default().push(it));
    let mut found = Vec::new();
    let ask = async {
        let mut client = Client::connect(bootstrap).await?;
        for (topic, partitions) in by_topic {
            let configs = client.describe_configs(&Resource::topic(topic)).await?;
            let minimum = configs.iter().find(|it| &*it.name == "min.insync.replicas");
            let minimum = minimum.and_then(|it| it.value.as_deref()?.parse().ok()).unwrap_or(1);
            found.extend(partitions.into_iter().filter(|it| it.isr.len() < minimum));
        }
        anyhow::Ok(())
    };
    // What is not answered in time is left out.
    let _ = tokio::time::timeout(ANSWER_TIMEOUT, ask).await;
    // A partition without a leader refuses everything, and is told apart.
    found.into_iter().filter(|it| it.leader.is_some()).map(ToString::to_string).collect()
}

/// The ensemble of a connect string; its servers are known only where they are local.
fn foreign_ensemble(connect: &str) -> Option<ZooKeeperStatus> {
    let known = !connect.is_empty();
    known.then(|| ZooKeeperStatus { connect: connect.to_owned(), servers: Vec::new() })
}

/// While no controller is active the brokers still say what they heard last.
async fn view_of_brokers(state: &ClusterState) -> Option<View> {
    let brokers = endpoints(state.of_role(Role::Broker).filter(|server| server.is_alive()));
    let ask = async { View::fetch(&mut Client::connect(&brokers).await.ok()?).await.ok() };
    tokio::time::timeout(ANSWER_TIMEOUT, ask).await.ok()?
}

/// Whether a controller is the voter that the others know: a vote belongs to a number and a disk.
fn has_vote(quorum: &Quorum, server: ServerId, data: &Path) -> bool {
    let Some(view) = quorum.view.as_ref().filter(|view| view.mode == "raft") else { return true };
    let Some(member) = view.members.iter().find(|it| it.id == server.id) else { return false };
    let meta = server.folder(data).join("data/meta.properties");
    let meta = std::fs::read_to_string(meta).unwrap_or_default();
    let directory = meta.lines().find_map(|line| line.strip_prefix("directory.id="));
    member.voter && directory.is_none_or(|it| it == member.directory_id)
}

/// The leader of a partition, as the brokers name it.
pub(super) async fn leader_of(bootstrap: &str, topic: &str, partition: i32) -> Result<i32> {
    let mut client = Client::connect(bootstrap).await?;
    let metadata = client.metadata(Some(&[topic.to_owned()])).await?;
    let found = metadata.topics.first().context("the response contains no topic")?;
    check(format!("find topic '{topic}'"), found.error_code, None)?;
    let partitions = &found.partitions;
    let found =
        partitions.iter().find(|it| it.partition_index == partition).with_context(|| {
            format!("topic '{topic}' has no partition {partition}, only {}", partitions.len())
        })?;
    Some(found.leader_id).filter(|id| *id >= 0).with_context(|| {
        format!("partition {partition} of topic '{topic}' has no leader; run `janus status`")
    })
}

/// A server of this machine, and whether its process runs.
fn pid(server: &Server) -> Option<i32> {
    server.process.as_ref().filter(|process| Process::is_alive(process)).map(|it| it.pid)
}

/// The status of the cluster on this machine.
fn of_local(
    state: &ClusterState,
    quorum: &Quorum,
    view: Option<&View>,
    zookeeper: Option<ZooKeeperStatus>,
) -> Status {
    let reply = quorum.view.as_ref();
    let controllers = state.of_role(Role::Controller).map(|server| ControllerStatus {
        id: server.id.id,
        role: match quorum.active() == Some(server.id.id) {
            // The others may still call a controller active that does not answer any more.
            true if quorum.answered.contains(&server.id.id) => ControllerRole::Active,
            _ if pid(server).is_some() => ControllerRole::Standby,
            _ => ControllerRole::Down,
        },
        endpoint: server.endpoint(),
        pid: pid(server),
        metrics: server.metrics_endpoint(),
    });
    let mut controllers: Vec<ControllerStatus> = controllers.collect();
    let members = reply.iter().flat_map(|reply| &reply.members);
    let joined = members.filter(|it| state.server(ServerId::controller(it.id)).is_err());
    controllers.extend(joined.map(|it| ControllerStatus {
        id: it.id,
        role: match quorum.answered.contains(&it.id) {
            true if quorum.active() == Some(it.id) => ControllerRole::Active,
            true if !it.voter => ControllerRole::Observer,
            true => ControllerRole::Standby,
            false => ControllerRole::Down,
        },
        endpoint: it.endpoint.clone(),
        pid: None,
        metrics: None,
    }));
    let active = controllers.iter().find(|it| it.role == ControllerRole::Active);
    let nobody = View::default();
    let known = view.unwrap_or(&nobody);
    let mut brokers: BTreeMap<i32, BrokerStatus> = known
        .brokers
        .iter()
        .map(|(id, broker)| (*id, registered_broker(*id, broker, known)))
        .collect();
    for server in state.of_role(Role::Broker) {
        brokers.insert(server.id.id, local_broker(server, known));
    }
    Status {
        is_local: true,
        store_problem: reply.and_then(store_problem),
        cluster_id: state.cluster_id.clone(),
        mode: Some(reply.map_or_else(|| state.mode.to_string(), |reply| reply.mode.clone())),
        generation: reply.map(|reply| reply.generation),
        features: reply.and_then(Features::of),
        bootstrap: endpoints(state.of_role(Role::Broker)),
        controller: active.map(|active| ActiveController {
            id: active.id,
            epoch: reply.and_then(|reply| reply.epoch).map_or(0, |epoch| epoch.term),
        }),
        brokers: brokers.into_values().collect(),
        controllers,
        zookeeper,
        ..totals(view)
    }
}

/// The status of any other cluster, from what its brokers tell.
fn of_remote(view: &View, quorum: Option<&QuorumView>) -> Status {
    let running = view.brokers.values().filter(|broker| !broker.fenced);
    let addresses: Vec<String> =
        running.map(|broker| format!("{}:{}", broker.host, broker.port)).collect();
    let brokers = view.brokers.iter().map(|(id, broker)| registered_broker(*id, broker, view));
    let controllers = quorum.iter().flat_map(|quorum| {
        quorum.controllers.iter().map(|(id, controller)| ControllerStatus {
            id: *id,
            role: match quorum.active == Some(*id) {
                true => ControllerRole::Active,
                false if controller.is_silent => ControllerRole::Down,
                false => ControllerRole::Standby,
            },
            endpoint: controller.endpoint.clone(),
            pid: None,
            metrics: None,
        })
    });
    Status {
        store_problem: quorum.and_then(|it| it.store_problem.clone()),
        bootstrap: addresses.join(","),
        controller: quorum.and_then(|quorum| {
            quorum.active.map(|id| ActiveController { id, epoch: quorum.epoch })
        }),
        brokers: brokers.collect(),
        controllers: controllers.collect(),
        ..totals(Some(view))
    }
}

/// A controller that was formatted with another cluster id rejects every request, so only its disk shows the cause.
fn wrong_cluster_id(state: &ClusterState, data: &Path) -> Option<String> {
    state.of_role(Role::Controller).find_map(|server| {
        let meta = std::fs::read_to_string(server.id.folder(data).join("data/meta.properties")).ok()?;
        let found = meta.lines().find_map(|line| line.strip_prefix("cluster.id="))?.trim();
        (found != state.cluster_id).then(|| {
            format!(
                "metadata store rejected as foreign: {} is formatted for cluster {found}; attach the \
                 right disk, or format an empty one with --cluster-id {} and, if the store is lost, run \
                 `janus mode recover`",
                server.id, state.cluster_id
            )
        })
    })
}

/// Names the ensemble in use, so that a mistyped address is visible.
fn store_problem(reply: &grpc::DescribeQuorumReply) -> Option<String> {
    let problem = reply.store_problem()?;
    Some(match reply.zookeeper_connect.as_str() {
        "" => problem,
        connect => format!("{problem} (controller {} uses ZooKeeper {connect})", reply.answered_by),
    })
}

/// The status of a cluster whose brokers have no metadata.
fn of_rejected(RejectedStore { cluster_id, quorum }: RejectedStore) -> Status {
    let Status { controllers, store_problem, .. } = of_remote(&View::default(), Some(&quorum));
    let (health, problems) = (Health::Failing, store_problem.iter().cloned().collect());
    Status { health, problems, store_problem, cluster_id, controllers, ..totals(None) }
}

/// The counts, and nothing else.
fn totals(view: Option<&View>) -> Status {
    let those = |wanted: fn(&PartitionView) -> bool| {
        let all = view.into_iter().flat_map(|view| &view.partitions);
        let those: Vec<&PartitionView> = all.filter(|it| wanted(it)).collect();
        let names = those.iter().take(NAMES_MAX).map(|it| it.to_string()).collect();
        (view.map(|_| those.len()), names)
    };
    let (under_replicated, under_replicated_partitions) = those(PartitionView::misses_replicas);
    let (offline, offline_partitions) = those(|it| it.leader.is_none());
    Status {
        health: Health::Healthy,
        problems: Vec::new(),
        store_problem: None,
        is_local: false,
        cluster_id: view.and_then(|view| view.cluster_id.clone()).unwrap_or_default(),
        mode: None,
        generation: None,
        features: None,
        bootstrap: String::new(),
        controller: None,
        brokers: Vec::new(),
        controllers: Vec::new(),
        zookeeper: None,
        topics: view.map(|view| view.topics),
        partitions: view.map(|view| view.partitions.len()),
        under_replicated,
        offline,
        offline_partitions,
        under_replicated_partitions,
        under_min_isr_partitions: Vec::new(),
    }
}

/// A broker whose process is not one of ours.
fn registered_broker(id: i32, broker: &BrokerView, view: &View) -> BrokerStatus {
    let (leaders, replicas) = counts(view, id);
    BrokerStatus {
        id,
        state: registered_state(broker),
        host: broker.host.clone(),
        port: broker.port,
        rack: broker.rack.clone(),
        pid: None,
        epoch: broker.epoch,
        metrics: None,
        leaders,
        replicas,
        size_bytes: None,
        free_bytes: None,
        disk_bytes: None,
        failed_directory: None,
        strays: None,
        halted_replicas: Vec::new(),
        offline_replicas: Vec::new(),
    }
}

/// A broker whose process is one of ours. It may not have registered yet.
fn local_broker(server: &Server, view: &View) -> BrokerStatus {
    let (id, pid) = (server.id.id, pid(server));
    let registered = view.brokers.get(&id);
    BrokerStatus {
        state: match (pid, registered) {
            (None, _) => BrokerState::Down,
            (Some(_), None) => BrokerState::Starting,
            (Some(_), Some(registered)) => registered_state(registered),
        },
        host: "127.0.0.1".into(),
        port: server.port,
        pid,
        metrics: server.metrics_endpoint(),
        ..registered_broker(id, &registered.cloned().unwrap_or_default(), view)
    }
}

fn registered_state(broker: &BrokerView) -> BrokerState {
    match broker {
        BrokerView { fenced: true, .. } => BrokerState::Fenced,
        BrokerView { stopping: true, .. } => BrokerState::Stopping,
        _ => BrokerState::Running,
    }
}

/// How many partitions a broker leads and holds.
fn counts(view: &View, id: i32) -> (usize, usize) {
    let leaders = view.partitions.iter().filter(|it| it.leader == Some(id)).count();
    let replicas = view.partitions.iter().filter(|it| it.replicas.contains(&id)).count();
    (leaders, replicas)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::state::Mode;
    use crate::view::PartitionView;

    /// A process that is surely there: this one.
    fn own_process() -> Process {
        Process::of_this_program()
    }

    fn server(id: ServerId, port: u16, process: Option<Process>) -> Server {
        Server { id, port, replication_port: None, metrics_port: Some(port + 400), process }
    }

    fn view() -> View {
        let broker = |port, fenced| BrokerView {
            host: "127.0.0.1".into(),
            port,
            rack: None,
            epoch: Some(12),
            fenced,
            stopping: false,
        };
        let partition = |partition, leader, isr: &[i32]| PartitionView {
            topic: "orders".into(),
            partition,
            leader,
            replicas: vec![1, 2],
            isr: isr.to_vec(),
        };
        View {
            cluster_id: Some("id".into()),
            brokers: [(1, broker(9092, false)), (2, broker(9093, true))].into(),
            topics: 1,
            partitions: vec![
                partition(0, Some(1), &[1, 2]),
                partition(1, Some(1), &[1]),
                partition(2, None, &[]),
            ],
        }
    }

    #[test]
    fn the_document_is_the_one_of_the_contract() {
        let alive = Some(own_process());
        let servers = vec![
            server(ServerId::controller(101), 9193, alive.clone()),
            server(ServerId::controller(102), 9194, None),
            server(ServerId::broker(1), 9092, alive.clone()),
            server(ServerId::broker(2), 9093, None),
            server(ServerId::broker(3), 9094, alive),
        ];
        let state = ClusterState::new("id".into(), Mode::Raft, servers);
        let reply = grpc::DescribeQuorumReply {
            mode: "raft".into(),
            generation: 1,
            active_id: 101,
            epoch: Some(grpc::Epoch { generation: 1, term: 3 }),
            ..Default::default()
        };
        let quorum = Quorum { view: Some(reply), answered: vec![101] };
        let pid = std::process::id();
        let expected = serde_json::json!({
            "cluster_id": "id", "mode": "raft", "generation": 1,
            "bootstrap": "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094",
            "controller": {"id": 101, "epoch": 3},
            "brokers": [
                {"id": 1, "state": "running", "host": "127.0.0.1", "port": 9092, "pid": pid,
                 "metrics": "127.0.0.1:9492",
                 "epoch": 12, "leaders": 2, "replicas": 3},
                {"id": 2, "state": "down", "host": "127.0.0.1", "port": 9093, "pid": null,
                 "metrics": "127.0.0.1:9493",
                 "epoch": 12, "leaders": 0, "replicas": 3},
                {"id": 3, "state": "starting", "host": "127.0.0.1", "port": 9094, "pid": pid,
                 "metrics": "127.0.0.1:9494",
                 "epoch": null, "leaders": 0, "replicas": 0},
            ],
            "controllers": [
                {"id": 101, "role": "active", "endpoint": "127.0.0.1:9193", "pid": pid,
                 "metrics": "127.0.0.1:9593"},
                {"id": 102, "role": "down", "endpoint": "127.0.0.1:9194", "pid": null,
                 "metrics": "127.0.0.1:9594"},
            ],
            "zookeeper": null,
            "topics": 1, "partitions": 3, "under_replicated": 2, "offline": 1,
        });
        let status = of_local(&state, &quorum, Some(&view()), None);
        let found = serde_json::to_value(&status).unwrap();
        assert!(contains(&found, &expected), "{found}");

        let (health, problems) = health::judge(&status);
        assert_eq!(health, Health::Failing);
        let expected = [
            "1 partition has no leader: orders-2",
            "controller 102 is down",
            "broker 2 is down; `janus start broker 2` starts it",
            "2 partitions have out-of-sync replicas: orders-1, orders-2",
        ];
        assert_eq!(problems, expected);
    }

    /// Whether a document has everything of the other one. More may be added to it.
    fn contains(found: &Value, wanted: &Value) -> bool {
        match (found, wanted) {
            (Value::Object(found), Value::Object(wanted)) => wanted
                .iter()
                .all(|(key, wanted)| found.get(key).is_some_and(|found| contains(found, wanted))),
            (Value::Array(found), Value::Array(wanted)) => {
                found.len() == wanted.len()
                    && found.iter().zip(wanted).all(|(found, wanted)| contains(found, wanted))
            }
            _ => found == wanted,
        }
    }

    #[test]
    fn a_controller_that_does_not_answer_is_not_active() {
        let servers = vec![server(ServerId::controller(101), 9193, Some(own_process()))];
        let state = ClusterState::new("id".into(), Mode::Raft, servers);
        let reply = grpc::DescribeQuorumReply { active_id: 101, ..Default::default() };
        let quorum = Quorum { view: Some(reply), answered: vec![102] };
        let status = of_local(&state, &quorum, None, None);
        assert_eq!(status.controller, None);
        assert_eq!(status.controllers[0].role, ControllerRole::Standby);
    }

    #[test]
    fn a_cluster_elsewhere_has_no_pids_and_its_bootstrap_are_its_running_brokers() {
        let status = of_remote(&view(), None);
        assert_eq!(status.bootstrap, "127.0.0.1:9092");
        let states: Vec<BrokerState> = status.brokers.iter().map(|broker| broker.state).collect();
        assert_eq!(states, [BrokerState::Running, BrokerState::Fenced]);
        assert_eq!((status.mode, status.brokers[0].pid), (None, None));
    }
}

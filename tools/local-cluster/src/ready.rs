//! Polls servers until they are ready.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Client, ClientError, Connection};
use anyhow::{Context, Result, anyhow, bail};
use grpc::DescribeQuorumReply;
use grpc::auth::Credentials;
use health::view::{MetadataView, QuorumView, describe_cluster};
use health::{Features, QuorumResponses, Role, ServerId, add_voter_command, describe_quorum};
use kafka::ErrorCode;
use kafka::messages::create_topics::CreatableTopic;
use kafka::messages::{CreateTopicsRequest, MetadataRequest};
use util::wait_limit;

use super::state::ClusterState;
use super::{LocalCluster, POLL_INTERVAL};
use crate::paths::ServerPaths;

/// How long servers may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of one request. A starting server may accept connections before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often to ask the controllers why servers are not ready.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_millis(500);

/// How long to tolerate rejected logins, because a broker that has just started may not have loaded
/// the SCRAM users yet.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for leader elections without any progress. After an unclean shutdown, elections
/// are delayed while the controller compares the replicas' logs.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("{id} exited before it was ready\n{log}")]
pub(super) struct ServerExited {
    pub id: ServerId,
    /// The path and the last lines of the exited server's log file.
    log: String,
}

/// The servers run, but serve nothing until the operator migrates the metadata.
#[derive(Debug, thiserror::Error)]
#[error("{0}\nThe servers keep running; `janus down` stops them")]
pub struct AwaitsMigration(String);

impl LocalCluster {
    /// Waits until all brokers see each other as unfenced and a topic can be created. Fails if a
    /// server exits, or after a timeout.
    pub async fn wait_until_cluster_ready(&self) -> Result<()> {
        let state = self.state()?;
        let all: Vec<ServerId> =
            state.servers_needed_in_current_mode().map(|server| server.id).collect();
        self.wait_until_serving(&all).await?;
        wait_until_topics_can_be_created(&self.bootstrap_with_servers(state.bootstrap())).await
    }

    /// Waits until these servers are ready: brokers are unfenced, and controllers have registered
    /// with the active controller.
    pub async fn wait_until_serving(&self, servers: &[ServerId]) -> Result<()> {
        self.wait_for_servers_and_leaders(servers, wait_limit(READY_TIMEOUT)).await.map(drop)
    }

    /// Like [`Self::wait_until_serving`], with a timeout. Returns advice for the operator about
    /// non-voting controllers and leaderless partitions. Fails early if the controllers refuse to
    /// use the metadata store.
    pub async fn wait_for_servers_and_leaders(
        &self,
        servers: &[ServerId],
        timeout: Duration,
    ) -> Result<Vec<String>> {
        let state = self.state()?;
        let start = Instant::now();
        let mut probe = ReadinessProbe::new(self, &state, servers)?;
        let mut waiting: Vec<ServerId> = probe.waiting.keys().copied().collect();
        let polled =
            tokio::time::timeout(timeout, self.poll_until_ready(&state, &mut probe, &mut waiting))
                .await;
        let Ok(advice) = polled else {
            let names: Vec<String> = waiting.iter().map(ServerId::to_string).collect();
            let problems = self.status().await.map(|it| it.problems).unwrap_or_default();
            let cause = problems.first().map(|it| format!(": {it}")).unwrap_or_default();
            let log = waiting.first().map(|id| self.log_tail(*id)).unwrap_or_default();
            bail!("{} not ready after {} s{cause}\n{log}", names.join(", "), timeout.as_secs());
        };
        let mut advice = advice?;
        let brokers = servers.iter().filter(|id| id.role == Role::Broker);
        let endpoints: Vec<String> =
            brokers.filter_map(|id| Some(state.server(*id).ok()?.endpoint())).collect();
        let limit = timeout.saturating_sub(start.elapsed());
        let elections = futures::future::join_all(
            endpoints.iter().map(|it| wait_for_leaders(it, &self.client_credentials)),
        );
        let elected = tokio::time::timeout(limit, elections).await;
        if !elected.is_ok_and(|all| all.iter().all(|it| !matches!(it, Ok(false)))) {
            advice
                .push("some partitions have no leader yet; run `janus status` for details".into());
        }
        Ok(advice)
    }

    /// Polls servers until they are ready. Keeps `waiting` current, so that the caller can report
    /// the remaining servers after a timeout.
    async fn poll_until_ready(
        &self,
        state: &ClusterState,
        probe: &mut ReadinessProbe,
        waiting: &mut Vec<ServerId>,
    ) -> Result<Vec<String>> {
        let (mut advice, mut diagnosed_at, mut was_halted) = (Vec::new(), Instant::now(), false);
        let mut rejected_since = None;
        loop {
            match probe.poll_pending().await {
                Some(error) => {
                    if rejected_since.get_or_insert_with(Instant::now).elapsed()
                        >= wait_limit(REJECTION_TIMEOUT)
                    {
                        let file = self.data.join(deployment::secure::CLIENT_PROPERTIES);
                        bail!("{error}, which defaults to {}", file.display());
                    }
                }
                None => rejected_since = None,
            }
            if !probe.waiting.is_empty() && diagnosed_at.elapsed() >= DIAGNOSIS_INTERVAL {
                let quorum = self.describe_quorum().await?;
                let conflict = quorum.view.as_ref().and_then(|it| it.store_conflict.as_ref());
                match conflict.filter(|it| it.halted) {
                    Some(conflict) if was_halted && conflict.needs_migration => {
                        return Err(AwaitsMigration(conflict.message.clone()).into());
                    }
                    Some(conflict) if was_halted => bail!(
                        "{}\nA recovery needs running servers: `janus start --no-wait all` starts them",
                        conflict.message
                    ),
                    conflict => was_halted = conflict.is_some(),
                }
                probe.waiting.retain(|id, (endpoint, _)| {
                    let Some(command) = self.add_voter_command(*id, endpoint, &quorum) else {
                        return true;
                    };
                    advice.push(format!("{id} is running but is not a voter; run `{command}`"));
                    false
                });
                diagnosed_at = Instant::now();
            }
            *waiting = probe.waiting.keys().copied().collect();
            if waiting.is_empty() {
                return Ok(advice);
            }
            for id in probe.waiting.keys() {
                if !state.server(*id)?.is_alive() {
                    return Err(ServerExited { id: *id, log: self.log_tail(*id) }.into());
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The command to suggest if the controller is not a voter. The raft leader never contacts such
    /// a controller, so it would never become ready.
    fn add_voter_command(
        &self,
        id: ServerId,
        endpoint: &str,
        quorum: &QuorumResponses,
    ) -> Option<String> {
        let reply = quorum
            .view
            .as_ref()
            .filter(|it| it.active_id >= 0 && it.zookeeper_connect.is_empty())?;
        if id.role != Role::Controller || !quorum.answered.contains(&id.id) {
            return None;
        }
        let directory = id.meta_property(&self.data, "directory.id");
        add_voter_command(
            id.id,
            endpoint,
            QuorumView::of_reply(reply).controllers.get(&id.id),
            |member| directory.is_none() || directory == member.directory_id,
        )
    }
}

/// Waits until the broker at `endpoint` reports a leader for every partition that has all its
/// replicas on unfenced brokers. Other partitions are ignored, because they may need a broker that
/// is not being started. Returns false if the elections make no progress.
async fn wait_for_leaders(
    endpoint: &str,
    credentials: &admin_client::Credentials,
) -> Result<bool, ClientError> {
    let (mut fewest, mut progress_at) = (usize::MAX, Instant::now());
    let mut connection =
        Connection::open(endpoint, credentials, admin_client::CALL_TIMEOUT).await?;
    let request =
        MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    loop {
        let asked = Instant::now();
        let cluster = describe_cluster(&mut connection).await?;
        let view = MetadataView::of_metadata(&connection.call(&request).await?, cluster.as_ref());
        let serves = |id: &i32| view.brokers.get(id).is_some_and(|it| !it.fenced);
        let leaderless = view.partitions.iter().filter(|it| it.leader.is_none());
        let waiting = leaderless.filter(|it| it.replicas.iter().all(serves)).count();
        if waiting < fewest {
            (fewest, progress_at) = (waiting, Instant::now());
        }
        if waiting == 0 || progress_at.elapsed() >= wait_limit(ELECTION_TIMEOUT) {
            return Ok(waiting == 0);
        }
        tokio::time::sleep(POLL_INTERVAL.max(asked.elapsed() * 4)).await;
    }
}

/// The servers that are not ready yet, with any open connections to them.
struct ReadinessProbe {
    /// The IDs of the brokers being waited for. Each is ready once it sees all of them as unfenced.
    brokers: Vec<i32>,
    waiting: BTreeMap<ServerId, (String, Option<Connection>)>,
    /// The endpoints of all local controllers, by ID.
    controllers: BTreeMap<i32, String>,
    cluster_id: String,
    credentials: Credentials,
    client_credentials: admin_client::Credentials,
}

impl ReadinessProbe {
    fn new(cluster: &LocalCluster, state: &ClusterState, servers: &[ServerId]) -> Result<Self> {
        let mut waiting = BTreeMap::new();
        for id in servers {
            waiting.insert(*id, (state.server(*id)?.endpoint(), None));
        }
        let controllers = state.servers.iter().filter(|it| it.id.role == Role::Controller);
        Ok(Self {
            brokers: servers
                .iter()
                .filter(|server| server.role == Role::Broker)
                .map(|server| server.id)
                .collect(),
            waiting,
            controllers: controllers.map(|it| (it.id.id, it.endpoint())).collect(),
            cluster_id: state.cluster_id.clone(),
            credentials: cluster.controller_credentials(&state.cluster_id)?,
            client_credentials: cluster.client_credentials.clone(),
        })
    }

    /// Polls all pending servers concurrently and removes those that are ready. Returns a rejected
    /// login, if any.
    async fn poll_pending(&mut self) -> Option<ClientError> {
        let questions = std::mem::take(&mut self.waiting).into_iter();
        let questions = questions.map(|(id, (endpoint, connection))| {
            let probe = &*self;
            async move {
                let answer = match id.role {
                    Role::Broker => probe.check_broker(&endpoint, connection).await,
                    Role::Controller => probe.check_controller(id, &endpoint).await,
                    Role::ZooKeeper => match health::ensemble_role(&endpoint).await {
                        Some(_) => Readiness::Serves,
                        None => Readiness::NotYet(None),
                    },
                };
                (id, endpoint, answer)
            }
        });
        let answers = futures::future::join_all(questions).await;
        let mut rejection = None;
        for (id, endpoint, answer) in answers {
            let connection = match answer {
                Readiness::Serves => continue,
                Readiness::NotYet(connection) => connection,
                Readiness::Rejected(error) => {
                    rejection = Some(error);
                    None
                }
            };
            self.waiting.insert(id, (endpoint, connection));
        }
        rejection
    }

    async fn check_broker(&self, endpoint: &str, connection: Option<Connection>) -> Readiness {
        let connection = match connection {
            Some(connection) => Ok(connection),
            None => Connection::open(endpoint, &self.client_credentials, RESPONSE_TIMEOUT).await,
        };
        let mut connection = match connection {
            Ok(connection) => connection,
            Err(error @ ClientError::Authentication { .. }) => return Readiness::Rejected(error),
            Err(_) => return Readiness::NotYet(None),
        };
        match sees_brokers_unfenced(&mut connection, &self.brokers).await {
            Ok(true) => Readiness::Serves,
            Ok(false) => Readiness::NotYet(Some(connection)),
            Err(_) => Readiness::NotYet(None),
        }
    }

    /// Knowing the active controller is not enough: in ZooKeeper mode, a controller that stops
    /// before it has registered leaves no trace in the cluster.
    async fn check_controller(&self, id: ServerId, endpoint: &str) -> Readiness {
        let is_registered = match self.ask_active_controller_of(endpoint).await {
            Some(reply) => Features::of(&reply).is_none_or(|it| it.has_build_of(id)),
            None => false,
        };
        if is_registered { Readiness::Serves } else { Readiness::NotYet(None) }
    }

    /// The DescribeQuorum response of the active controller that the one at `endpoint` names.
    async fn ask_active_controller_of(&self, endpoint: &str) -> Option<DescribeQuorumReply> {
        let own = self.describe_quorum_at(endpoint).await;
        let active = own.reported_active_id()?;
        // Prefer a local controller's own port, because the quorum may list that of a proxy.
        let listed = own.view?.members.into_iter().find(|it| it.id == active).map(|it| it.endpoint);
        let endpoint = self.controllers.get(&active).or(listed.as_ref())?;
        let quorum = self.describe_quorum_at(endpoint).await;
        quorum.confirmed_active_id().and(quorum.view)
    }

    async fn describe_quorum_at(&self, endpoint: &str) -> QuorumResponses {
        describe_quorum(&[endpoint.to_owned()], &self.cluster_id, &self.credentials).await
    }
}

/// Whether a broker sees all the given brokers as unfenced. A Metadata response is not enough: it
/// also lists a restarted broker that is still fenced.
pub(super) async fn sees_brokers_unfenced(
    connection: &mut Connection,
    brokers: &[i32],
) -> Result<bool, ClientError> {
    let view = describe_cluster(connection)
        .await?
        .map(|it| MetadataView::of_cluster(&it))
        .unwrap_or_default();
    Ok(brokers.iter().all(|id| view.brokers.get(id).is_some_and(|it| !it.fenced)))
}

enum Readiness {
    Serves,
    NotYet(Option<Connection>),
    Rejected(ClientError),
}

/// Retries a validate-only CreateTopics request until it succeeds, or fails only because the operator
/// has cordoned a broker.
async fn wait_until_topics_can_be_created(bootstrap: &Bootstrap) -> Result<()> {
    let deadline = Instant::now() + wait_limit(READY_TIMEOUT);
    let topic = CreatableTopic {
        name: "janus-readiness".into(),
        num_partitions: 1,
        replication_factor: -1,
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
    loop {
        let error = match try_create_topic(bootstrap, &request).await {
            Ok(ErrorCode::None | ErrorCode::TopicAlreadyExists) => return Ok(()),
            Ok(ErrorCode::InvalidReplicationFactor) if has_cordoned_broker(bootstrap).await => {
                return Ok(());
            }
            Ok(error) => anyhow!("topics cannot be created: {error}"),
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn has_cordoned_broker(bootstrap: &Bootstrap) -> bool {
    let Ok(client) = Client::connect(bootstrap).await else { return false };
    !client.cordoned_among(&Vec::from_iter(client.broker_ids())).await.is_empty()
}

async fn try_create_topic(
    bootstrap: &Bootstrap,
    request: &CreateTopicsRequest,
) -> Result<ErrorCode> {
    let response = Client::connect(bootstrap).await?.call_controller(request).await?;
    let topic = response.topics.first().context("the response contains no topic")?;
    Ok(topic.error_code.into())
}

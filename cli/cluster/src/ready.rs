//! Whether servers serve: asked of them directly, again and again until all do.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use grpc::auth::Credentials;
use kafka::ErrorCode;
use kafka::messages::create_topics::CreatableTopic;
use kafka::messages::{CreateTopicsRequest, MetadataRequest};

use super::controllers::{Quorum, describe_quorum};
use super::state::{ClusterState, Role, ServerId};
use super::{LocalCluster, POLL_INTERVAL, zookeeper};
use client::{Client, ClientError, Connection};

/// How long servers may take until they serve.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// For one question. A server that starts up may accept and not answer yet.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// How often to ask the controllers why servers are not ready.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_millis(500);

/// How long logins may fail: a broker that has just started may not know its users yet.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// A server whose process is gone.
#[derive(Debug, thiserror::Error)]
#[error("{id} exited before it was ready\n{log}")]
pub(super) struct Ended {
    pub id: ServerId,
    /// The end of its log, under the name of the file.
    log: String,
}

impl LocalCluster {
    /// Returns once every broker is unfenced in the eyes of all, and a topic can be created. Fails
    /// when a server ends meanwhile or when it takes longer than a minute.
    pub async fn wait_until_ready(&self) -> Result<()> {
        let state = self.state()?;
        let all: Vec<ServerId> = state.needed().map(|server| server.id).collect();
        self.wait_until_serving(&all).await?;
        wait_until_topics_can_be_created(&state.bootstrap()).await
    }

    /// Returns once these servers serve: a broker is unfenced, a controller knows the active one.
    pub async fn wait_until_serving(&self, servers: &[ServerId]) -> Result<()> {
        self.wait_for_servers(servers, READY_TIMEOUT).await.map(drop)
    }

    /// The same with a timeout. Returns advice for controllers that run but are not members of the quorum, and fails
    /// early if the controllers have rejected their store.
    pub async fn wait_for_servers(
        &self,
        servers: &[ServerId],
        timeout: Duration,
    ) -> Result<Vec<String>> {
        let state = self.state()?;
        let start = Instant::now();
        let mut probe = Probe::new(self, &state, servers)?;
        let (mut advice, mut diagnosed_at, mut was_halted) = (Vec::new(), start, false);
        let mut rejected_since = None;
        loop {
            match probe.ask().await {
                Some(error) => {
                    if rejected_since.get_or_insert_with(Instant::now).elapsed()
                        >= REJECTION_TIMEOUT
                    {
                        let file = self.data.join(super::secure::CLIENT_PROPERTIES);
                        bail!("{error}, which defaults to {}", file.display());
                    }
                }
                None => rejected_since = None,
            }
            if !probe.waiting.is_empty() && diagnosed_at.elapsed() >= DIAGNOSIS_INTERVAL {
                let quorum = self.describe_quorum().await?;
                let conflict = quorum.view.as_ref().and_then(|it| it.store_conflict.as_ref());
                match conflict.filter(|it| it.halted) {
                    Some(conflict) if was_halted => bail!(
                        "{}\nA recovery needs running servers: `janus start --no-wait all` starts them",
                        conflict.message
                    ),
                    conflict => was_halted = conflict.is_some(),
                }
                let outsiders = probe.waiting.extract_if(.., |id, _| is_outside(*id, &quorum));
                advice.extend(outsiders.map(|(id, (endpoint, _))| {
                    format!(
                        "{id} is running but is not a voter; run `janus quorum add {}@{endpoint}`",
                        id.id
                    )
                }));
                diagnosed_at = Instant::now();
            }
            let Some(first) = probe.waiting.keys().next().copied() else { return Ok(advice) };
            for id in probe.waiting.keys() {
                if !state.server(*id)?.is_alive() {
                    return Err(Ended { id: *id, log: self.log_tail(*id) }.into());
                }
            }
            if start.elapsed() >= timeout {
                let names: Vec<String> = probe.waiting.keys().map(ServerId::to_string).collect();
                let seconds = timeout.as_secs();
                let log = self.log_tail(first);
                bail!("{} not ready after {seconds} s\n{log}", names.join(", "));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// A raft leader never contacts a controller that is not a member, so that controller cannot name it.
fn is_outside(id: ServerId, quorum: &Quorum) -> bool {
    let view =
        quorum.view.as_ref().filter(|it| it.active_id >= 0 && it.zookeeper_connect.is_empty());
    id.role == Role::Controller
        && quorum.answered.contains(&id.id)
        && view.is_some_and(|view| view.members.iter().all(|member| member.id != id.id))
}

/// The servers that do not serve yet, and the connections to those that answer.
struct Probe {
    /// The brokers that every broker must see.
    brokers: Vec<i32>,
    waiting: BTreeMap<ServerId, (String, Option<Connection>)>,
    cluster_id: String,
    credentials: Credentials,
}

impl Probe {
    fn new(cluster: &LocalCluster, state: &ClusterState, servers: &[ServerId]) -> Result<Self> {
        let mut waiting = BTreeMap::new();
        for id in servers {
            waiting.insert(*id, (state.server(*id)?.endpoint(), None));
        }
        Ok(Self {
            brokers: servers
                .iter()
                .filter(|server| server.role == Role::Broker)
                .map(|server| server.id)
                .collect(),
            waiting,
            cluster_id: state.cluster_id.clone(),
            credentials: cluster.credentials(&state.cluster_id)?,
        })
    }

    /// Asks all that are waited for at once, and forgets those that serve. Returns a rejected login, if any.
    async fn ask(&mut self) -> Option<ClientError> {
        let questions = std::mem::take(&mut self.waiting).into_iter();
        let questions = questions.map(|(id, (endpoint, connection))| {
            let probe = &*self;
            async move {
                let answer = match id.role {
                    Role::Broker => probe.broker(&endpoint, connection).await,
                    Role::Controller => probe.controller(&endpoint).await,
                    Role::ZooKeeper => match zookeeper::part(&endpoint).await {
                        Some(_) => Answer::Serves,
                        None => Answer::NotYet(None),
                    },
                };
                (id, endpoint, answer)
            }
        });
        let answers = futures::future::join_all(questions).await;
        let mut rejection = None;
        for (id, endpoint, answer) in answers {
            let connection = match answer {
                Answer::Serves => continue,
                Answer::NotYet(connection) => connection,
                Answer::Rejected(error) => {
                    rejection = Some(error);
                    None
                }
            };
            self.waiting.insert(id, (endpoint, connection));
        }
        rejection
    }

    async fn broker(&self, endpoint: &str, connection: Option<Connection>) -> Answer {
        let connection = match connection {
            Some(connection) => Ok(connection),
            None => Connection::open(endpoint, ANSWER_TIMEOUT).await,
        };
        let mut connection = match connection {
            Ok(connection) => connection,
            Err(error @ ClientError::Authentication { .. }) => return Answer::Rejected(error),
            Err(_) => return Answer::NotYet(None),
        };
        match knows(&mut connection, &self.brokers).await {
            Ok(true) => Answer::Serves,
            Ok(false) => Answer::NotYet(Some(connection)),
            Err(_) => Answer::NotYet(None),
        }
    }

    async fn controller(&self, endpoint: &str) -> Answer {
        let endpoints = [endpoint.to_owned()];
        match describe_quorum(&endpoints, &self.cluster_id, &self.credentials).await.active() {
            Some(_) => Answer::Serves,
            None => Answer::NotYet(None),
        }
    }
}

/// Whether a broker names all of these. One that is fenced, or that it has not heard of, it does not name.
pub(super) async fn knows(
    connection: &mut Connection,
    brokers: &[i32],
) -> Result<bool, ClientError> {
    // An empty list of topics: the brokers alone.
    let metadata = connection.call(&MetadataRequest::default()).await?;
    let named = |id: &i32| metadata.brokers.iter().any(|broker| broker.node_id == *id);
    Ok(brokers.iter().all(named))
}

enum Answer {
    Serves,
    NotYet(Option<Connection>),
    Rejected(ClientError),
}

/// Asks for a topic without creating it, until the answer is that it could be created.
async fn wait_until_topics_can_be_created(bootstrap: &str) -> Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    let topic = CreatableTopic {
        name: "janus-readiness".into(),
        num_partitions: 1,
        replication_factor: -1,
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
    loop {
        let error = match first_answer(bootstrap, &request).await {
            Ok(ErrorCode::None | ErrorCode::TopicAlreadyExists) => return Ok(()),
            Ok(error) => anyhow!("topics cannot be created: {error}"),
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn first_answer(bootstrap: &str, request: &CreateTopicsRequest) -> Result<ErrorCode> {
    let response = Client::connect(bootstrap).await?.call_controller(request).await?;
    let topic = response.topics.first().context("the response contains no topic")?;
    Ok(topic.error_code.into())
}

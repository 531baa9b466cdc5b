//! `janus quorum add|remove|replace`: changes the voters of the controller quorum.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use admin_client::Client;
use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use grpc::auth::Credentials;
use grpc::change_quorum_request::Change;
use grpc::client::ControllerClient;
use grpc::{ChangeQuorumRequest, DescribeQuorumReply, NotActive, QuorumMember, SubmitRequest};
use health::{
    QuorumResponses, QuorumView, RejectedStore, Role, Status, describe_quorum, tool_credentials,
};
use local_cluster::LocalCluster;
use metadata::{Command, Record, codec};
use tokio::time::timeout;
use tonic::Code;
use util::UsageError;
use util::wait_limit;

use crate::arguments::GlobalOptions;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for an active controller. Long enough for an election if a majority of the
/// voters is running.
const ELECTED_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of controller elections after which an interrupted voter change is retried.
const ELECTIONS_MAX: usize = 5;
/// The timeout of a voter change, long enough for a new voter to fetch all metadata.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const NONE_ACTIVE: &str = "no controller is active; `janus status` shows the cause";

/// Add a running controller to the voters
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus quorum add 104@machine-4.example:9093")]
pub(crate) struct QuorumAddCommand {
    /// The controller's node.id and listener address
    #[arg(value_name = "ID@HOST:PORT", value_parser = parse_voter)]
    controller: (i32, String),
}

/// Remove a controller from the voters and unregister it
///
/// Also use this in ZooKeeper mode for a decommissioned controller: a mode switch needs every registered controller.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus quorum remove 104")]
pub(crate) struct QuorumRemoveCommand {
    /// The controller's node.id
    id: i32,
    #[command(flatten)]
    controllers: ControllerFlags,
}

/// Replace a voter that lost its disk
#[derive(Debug, Args)]
#[command(
    after_help = "Format the new disk and start the controller first.\n\nExample:\n  janus quorum replace 102"
)]
pub(crate) struct QuorumReplaceCommand {
    /// The node.id of the voter to replace, which the new controller reuses
    id: i32,
    /// Listener address of the new controller [default: unchanged]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_endpoint)]
    at: Option<String>,
}

impl QuorumAddCommand {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (id, endpoint) = self.controller;
        add_voter(common, id, endpoint).await
    }
}

pub(super) async fn add_voter(common: &GlobalOptions, id: i32, endpoint: String) -> Result<()> {
    let controllers = Controllers::find_waiting_for_active(common).await?;
    controllers.check_reachable(id, &endpoint).await?;
    controllers.change_voters(id, Change::AddAt(endpoint)).await
}

impl QuorumRemoveCommand {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let controllers = self.controllers.find_waiting_for_active(common).await?;
        let was_voter = controllers.remove_voter(self.id).await?;
        if !was_voter
            && let Ok(candidate) = controllers.member(self.id)
            && controllers.check_reachable(self.id, &candidate.endpoint).await.is_ok()
        {
            bail!("controller {} is running and could still be elected; stop it first", self.id);
        }
        let deadline = Instant::now() + wait_limit(ELECTED_WITHIN);
        let removed = loop {
            // Unregister the controller. Retry on errors, because removing the active controller
            // from the voters triggers an election.
            match async { controllers.refreshed().await?.unregister(self.id).await }.await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
                removed => break removed,
            }
        };
        let removed = removed.with_context(|| {
            format!(
                "controller {} is still registered: upgrade all controllers to the same version, and run \
                 the command again",
                self.id
            )
        })?;
        if removed.is_empty() && !was_voter {
            controllers.member(self.id)?;
        }
        Ok(())
    }
}

impl QuorumReplaceCommand {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let controllers = Controllers::find_waiting_for_active(common).await?;
        let lost = controllers.member(self.id)?.clone();
        let endpoint = self.at.unwrap_or(lost.endpoint);
        controllers.check_reachable(self.id, &endpoint).await?;
        controllers.change_voters(self.id, Change::RemoveDirectoryId(lost.directory_id)).await?;
        let added = controllers.change_voters(self.id, Change::AddAt(endpoint.clone())).await;
        added.with_context(|| {
            format!(
                "controller {} is no longer a voter; start it, then run `janus quorum add {0}@{endpoint}`",
                self.id
            )
        })
    }
}

/// The flags with which a command finds the controllers while no broker serves.
#[derive(Debug, Args)]
pub(super) struct ControllerFlags {
    /// Controllers to contact if no broker can provide their addresses; needs --secret-file and
    /// --cluster-id
    #[arg(long, global = true, value_name = "ID@HOST:PORT,...", value_delimiter = ',', value_parser = parse_voter)]
    controllers: Vec<(i32, String)>,
    /// The cluster.id in any server's meta.properties
    #[arg(
        long,
        global = true,
        value_name = "ID",
        requires = "controllers",
        allow_hyphen_values = true
    )]
    cluster_id: Option<String>,
}

impl ControllerFlags {
    pub(super) fn are_given(&self) -> bool {
        !self.controllers.is_empty()
    }

    /// Contacts the named controllers, or else finds them. `known_id` replaces `--cluster-id`.
    pub(super) async fn find(
        &self,
        common: &GlobalOptions,
        known_id: Option<&str>,
    ) -> Result<Controllers> {
        if !self.are_given() {
            return Controllers::find(common).await.context(
                "find the controllers (or pass --controllers ID@HOST:PORT,... and --cluster-id ID)",
            );
        }
        let cluster_id = self.cluster_id.as_deref().or(known_id).ok_or_else(|| {
            UsageError::new(
                "--controllers needs --cluster-id; the ID is in any server's meta.properties",
            )
        })?;
        let credentials = match (common.secret()?, common.selected_local_cluster()?) {
            (Some(secret), _) => tool_credentials(&secret, cluster_id, &common.credentials()),
            (None, Some(local)) => local.controller_credentials(cluster_id)?,
            (None, None) => return Err(UsageError::new("--controllers needs --secret-file").into()),
        };
        Controllers::at(
            cluster_id.to_owned(),
            credentials,
            self.controllers.iter().cloned().collect(),
        )
        .await
    }

    pub(super) async fn find_waiting_for_active(
        &self,
        common: &GlobalOptions,
    ) -> Result<Controllers> {
        wait_for_active(|| self.find(common, None)).await
    }
}

/// Repeats `find` for up to `ELECTED_WITHIN`, until a controller is active.
async fn wait_for_active<F>(find: impl Fn() -> F) -> Result<Controllers>
where
    F: Future<Output = Result<Controllers>>,
{
    let deadline = Instant::now() + wait_limit(ELECTED_WITHIN);
    loop {
        let found = find().await?;
        if found.quorum.confirmed_active_id().is_some() || Instant::now() >= deadline {
            return Ok(found);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A cluster's controllers, with the addresses and credentials needed to connect to them.
pub(super) struct Controllers {
    pub(super) cluster_id: String,
    credentials: Credentials,
    quorum: QuorumResponses,
    /// The `HOST:PORT` of each controller by node ID, as reported by the brokers or the local
    /// cluster's configuration.
    known: BTreeMap<i32, String>,
}

impl Controllers {
    pub(super) async fn find(common: &GlobalOptions) -> Result<Self> {
        if let Some(cluster) = common.selected_local_cluster()? {
            return Self::of_local_cluster(&cluster).await;
        }
        let secret = common.secret()?.context(
            "the controllers require the cluster secret: pass its file with \
             --secret-file",
        )?;
        let bootstrap = common.bootstrap()?;
        let relayed = async {
            if let Some(rejected) = RejectedStore::fetch(&bootstrap).await {
                return Some((rejected.cluster_id, rejected.quorum));
            }
            let mut client = Client::connect(&bootstrap).await.ok()?;
            Some((client.cluster_id.clone()?, QuorumView::fetch(&mut client).await.ok()??))
        };
        let (cluster_id, known): (_, BTreeMap<i32, String>) =
            match timeout(CONNECT_TIMEOUT, relayed).await {
                Ok(Some((id, view))) => {
                    (id, view.controllers.into_iter().map(|(id, it)| (id, it.endpoint)).collect())
                }
                // Fall back to the cluster status, because brokers describe the quorum only while a
                // controller is active.
                _ => {
                    let status = Status::fetch(&bootstrap, Some(&secret)).await?;
                    if status.controllers.is_empty() {
                        let unchecked = status.unchecked.iter().map(ToString::to_string);
                        let cause = status.problems.into_iter().chain(unchecked).next();
                        let cause = cause.unwrap_or_else(|| "does the cluster run Janus?".into());
                        bail!("cannot find the controllers: {cause}");
                    }
                    (
                        status.cluster_id,
                        status.controllers.into_iter().map(|it| (it.id, it.endpoint)).collect(),
                    )
                }
            };
        let credentials = tool_credentials(&secret, &cluster_id, &bootstrap.credentials);
        Self::at(cluster_id, credentials, known).await
    }

    async fn at(
        cluster_id: String,
        credentials: Credentials,
        known: BTreeMap<i32, String>,
    ) -> Result<Self> {
        let endpoints: Vec<String> = known.values().cloned().collect();
        let quorum = describe_quorum(&endpoints, &cluster_id, &credentials).await;
        quorum.check_secret()?;
        Ok(Self { cluster_id, credentials, quorum, known })
    }

    /// Like [`Self::find`], but if no controller is active, waits up to `ELECTED_WITHIN` for one to
    /// be elected.
    pub(super) async fn find_waiting_for_active(common: &GlobalOptions) -> Result<Self> {
        wait_for_active(|| Self::find(common)).await
    }

    /// Asks the same controllers again, and waits up to `ELECTED_WITHIN` for an active one.
    async fn refreshed(&self) -> Result<Self> {
        let Self { cluster_id, credentials, .. } = self;
        wait_for_active(|| Self::at(cluster_id.clone(), credentials.clone(), self.endpoints()))
            .await
    }

    pub(super) async fn of_local_cluster(cluster: &LocalCluster) -> Result<Self> {
        let state = cluster.state()?;
        let credentials = cluster.controller_credentials(&state.cluster_id)?;
        let servers = state.of_role(Role::Controller);
        let known = servers.map(|server| (server.id.id, server.endpoint())).collect();
        let mut quorum = cluster.describe_quorum().await?;
        if quorum.view.is_none() {
            // Ask the brokers for the current controllers, because all those in the local cluster's
            // configuration may have been replaced.
            let told = async {
                QuorumView::fetch(
                    &mut Client::connect(&cluster.bootstrap_with_servers(state.bootstrap()))
                        .await?,
                )
                .await
            };
            if let Ok(Ok(Some(view))) = timeout(CONNECT_TIMEOUT, told).await {
                quorum = view.query_controllers(&state.cluster_id, &credentials).await;
            }
        }
        quorum.check_secret()?;
        Ok(Self { cluster_id: state.cluster_id, credentials, quorum, known })
    }

    /// host:port of every known controller, whether or not it runs.
    pub(super) fn endpoints(&self) -> BTreeMap<i32, String> {
        let members = self.quorum.view.iter().flat_map(|view| &view.members);
        let members = members.map(|it| (it.id, it.endpoint.clone()));
        let known = self.known.iter().map(|(id, endpoint)| (*id, endpoint.clone()));
        members.chain(known).filter(|(_, endpoint)| !endpoint.is_empty()).collect()
    }

    /// Asks again for the voters. Empty unless a controller is active.
    pub(super) async fn fetch_voters(&self) -> Vec<i32> {
        let endpoints = Vec::from_iter(self.endpoints().into_values());
        let quorum = describe_quorum(&endpoints, &self.cluster_id, &self.credentials).await;
        let view = quorum.view.as_ref().filter(|_| quorum.confirmed_active_id().is_some());
        view.iter().flat_map(|it| &it.members).filter(|it| it.voter).map(|it| it.id).collect()
    }

    pub(super) fn active(&self) -> Option<i32> {
        self.quorum.reported_active_id()
    }

    /// Converts these connection details to the type that the `recovery` crate uses.
    pub(super) fn to_recovery_cluster(&self) -> recovery::ControllerConnector {
        let (cluster_id, credentials) = (self.cluster_id.clone(), self.credentials.clone());
        recovery::ControllerConnector { cluster_id, credentials, controllers: self.endpoints() }
    }

    pub(super) async fn connect_to_active(&self) -> Result<ControllerClient> {
        let active = self.active();
        let active = active.context(NONE_ACTIVE)?;
        self.connect(&self.member(active)?.endpoint).await
    }

    pub(super) fn quorum_reply(&self) -> Result<&DescribeQuorumReply> {
        self.quorum.view.as_ref().context(
            "the controllers do not respond; check that they are running, the secret file, and any \
             TLS key store",
        )
    }

    pub(super) async fn connect(&self, endpoint: &str) -> Result<ControllerClient> {
        Ok(grpc::client::connect(endpoint, CONNECT_TIMEOUT, self.credentials.clone()).await?)
    }

    pub(super) fn member(&self, id: i32) -> Result<&QuorumMember> {
        let members = &self.quorum_reply()?.members;
        members.iter().find(|it| it.id == id).with_context(|| {
            let known: Vec<String> = members.iter().map(|it| it.id.to_string()).collect();
            format!("controller {id} is not a member of the quorum (members: {})", known.join(", "))
        })
    }

    /// Checks that controller `id` responds at `endpoint`. Adding an unreachable voter would reduce
    /// the quorum's fault tolerance.
    pub(super) async fn check_reachable(&self, id: i32, endpoint: &str) -> Result<()> {
        let endpoints = [endpoint.to_owned()];
        let there = describe_quorum(&endpoints, &self.cluster_id, &self.credentials).await;
        match there.answered.first() {
            Some(found) if *found == id => Ok(()),
            Some(found) => bail!("{endpoint} is controller {found}, not {id}"),
            None if there.rejections > 0 => {
                bail!(
                    "the controller at {endpoint} has another secret, or belongs to another cluster"
                )
            }
            None => bail!(
                "no controller of this cluster responds at {endpoint}: format its disk (`janus \
                 format`) and start it first"
            ),
        }
    }

    /// Removes a controller from the raft quorum. Returns whether it was a member.
    pub(super) async fn remove_voter(&self, id: i32) -> Result<bool> {
        let mut members = self.quorum_reply()?.members.iter();
        // In ZooKeeper mode, controllers have no directory IDs.
        let Some(member) = members.find(|it| it.id == id && !it.directory_id.is_empty()) else {
            return Ok(false);
        };
        self.change_voters(id, Change::RemoveDirectoryId(member.directory_id.clone())).await?;
        Ok(true)
    }

    pub(super) async fn unregister(&self, id: i32) -> Result<Vec<Record>> {
        let mut client = self.connect_to_active().await?;
        let command = Command::RemoveController { id };
        submit(&mut client, &self.cluster_id, "janus quorum remove", &command).await
    }

    /// Changes the quorum's voters. If a controller election interrupts the change, asks the next
    /// active controller to complete it, whether or not it was committed.
    async fn change_voters(&self, id: i32, change: Change) -> Result<()> {
        let (mut result, mut epoch) =
            (self.request_voter_change(id, change.clone()).await, self.quorum_reply()?.epoch);
        for _ in 0..ELECTIONS_MAX {
            if result.is_ok() {
                break;
            }
            let Ok(now) = self.refreshed().await else { break };
            let Some(view) = now.quorum_reply().ok().filter(|it| it.epoch != epoch) else { break };
            let mut members = view.members.iter().filter(|it| it.id == id);
            let is_done = match &change {
                Change::AddAt(endpoint) => members.any(|it| it.voter && it.endpoint == *endpoint),
                Change::RemoveDirectoryId(disk) => members.all(|it| it.directory_id != *disk),
            };
            epoch = view.epoch;
            result =
                if is_done { Ok(()) } else { now.request_voter_change(id, change.clone()).await };
        }
        result
    }

    async fn request_voter_change(&self, id: i32, change: Change) -> Result<()> {
        let mut client = self.connect_to_active().await?;
        let cluster_id = self.cluster_id.clone();
        let mut request =
            tonic::Request::new(ChangeQuorumRequest { cluster_id, id, change: Some(change) });
        request.set_timeout(wait_limit(CHANGE_TIMEOUT));
        let changed = client.change_quorum(request).await;
        let reply = changed.map_err(|status| match status.code() {
            Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable | Code::Unknown => anyhow!(
                "the change of the voters may be pending: the active controller did not respond \
                 ({}); check with `janus quorum status`",
                status.message()
            ),
            _ => anyhow!("{}", status.message()),
        })?;
        fail_if_not_active(reply.into_inner().not_active.as_ref())
    }
}

fn fail_if_not_active(redirect: Option<&NotActive>) -> Result<()> {
    match redirect {
        None => Ok(()),
        Some(it) if it.active_id < 0 => bail!(NONE_ACTIVE),
        Some(_) => bail!("the active controller changed: run the command again"),
    }
}

/// Submits a command to the active controller and returns the resulting records. `by` is the
/// principal to log.
pub(super) async fn submit(
    client: &mut ControllerClient,
    cluster_id: &str,
    by: &str,
    command: &Command,
) -> Result<Vec<Record>> {
    let mut request = tonic::Request::new(SubmitRequest {
        forwarded: None,
        declared: None,
        build: Some(grpc::Build {
            id: String::new(),
            max_level: metadata::features::LATEST.into(),
        }),
        cluster_id: cluster_id.to_owned(),
        commands: vec![codec::encode_command(command).into()],
        principal: by.to_owned(),
        client: String::new(),
    });
    request.set_timeout(wait_limit(SUBMIT_TIMEOUT));
    let reply = client.submit(request).await.map_err(|status| anyhow!("{}", status.message()))?;
    let reply = reply.into_inner();
    fail_if_not_active(reply.not_active.as_ref())?;
    let outcome = reply.outcomes.first().context("the controller sent no outcome")?;
    codec::decode_outcome(outcome)?.map_err(|refusal| anyhow!("{refusal}"))
}

pub(super) fn parse_voter(text: &str) -> Result<(i32, String), String> {
    let wrong = || format!("'{text}' is not ID@HOST:PORT, such as 104@machine-4.example:9093");
    let (id, endpoint) = text.split_once('@').ok_or_else(wrong)?;
    let id = id.parse().ok().filter(|id| *id >= 0).ok_or_else(wrong)?;
    Ok((id, parse_endpoint(endpoint).map_err(|_| wrong())?))
}

fn parse_endpoint(text: &str) -> Result<String, String> {
    let parsed = config::parse_host_port(text).map(|_| text.to_owned());
    parsed.ok_or_else(|| format!("'{text}' is not HOST:PORT"))
}

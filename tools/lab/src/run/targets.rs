//! Resolves a fault's targets, such as `leader 0`, to servers at the time of injection.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_client::Client;
use anyhow::{Context, Result, bail};
use health::{Role, ServerId};
use kafka::messages::{FindCoordinatorRequest, MetadataResponse};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use util::wait_limit;

use super::describe::join_server_names;
use crate::experiment::{FaultTarget, RegionTopology, TargetPartition};
use crate::system::SystemUnderTest;

/// How long to wait for a leader or an active controller to target.
const FIND_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);
/// The key types of FindCoordinator.
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;
const SHARE_KEY: i8 = 2;

/// Resolves fault targets, such as `leader 0`, to servers by querying the cluster.
#[derive(Clone, Copy)]
pub(super) struct TargetResolver<'a> {
    pub system: &'a Arc<dyn SystemUnderTest>,
    pub topology: &'a RegionTopology,
    pub topic: &'a str,
    /// The topic whose partitions the report shows.
    pub measured_topic: &'a str,
    pub group: Option<&'a str>,
    pub transactional_id: Option<&'a str>,
    /// The broker that gets the request at which the fault is aimed.
    pub receiver: Option<i32>,
}

impl TargetResolver<'_> {
    /// Resolves fault targets, such as `leader 0`, to servers. Skips targets that exist only during
    /// a switch between ZooKeeper mode and raft mode.
    pub(super) async fn resolve_all(
        &self,
        targets: &[FaultTarget],
        random: &mut StdRng,
    ) -> Result<BTreeSet<ServerId>> {
        let mut servers = BTreeSet::new();
        for target in targets.iter().filter(|it| !it.requires_mode_switch()) {
            let found = self.resolve_with_retry(target, random).await;
            servers.extend(found.with_context(|| format!("cannot find {target}"))?);
        }
        Ok(servers)
    }

    /// Resolves one fault target to servers. If another fault has just stopped those servers, waits
    /// until others take over the role, such as a new leader.
    async fn resolve_with_retry(
        &self,
        target: &FaultTarget,
        random: &mut StdRng,
    ) -> Result<Vec<ServerId>> {
        let deadline = Instant::now() + wait_limit(FIND_TIMEOUT);
        loop {
            let found = self.resolve(target, random).await;
            let running = self.running_servers()?;
            let runs = found.as_ref().is_ok_and(|it| it.iter().any(|id| running.contains(id)));
            if runs || target.is_independent_of_elections() || Instant::now() >= deadline {
                return found;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn resolve(&self, target: &FaultTarget, random: &mut StdRng) -> Result<Vec<ServerId>> {
        let of_role = |role| -> Result<Vec<ServerId>> {
            let servers = self.system.servers_with_pids()?.into_iter().map(|(id, _)| id);
            Ok(servers.filter(|id| id.role == role).collect())
        };
        let (one_of, except) = match target {
            FaultTarget::All => {
                return Ok(self
                    .system
                    .servers_with_pids()?
                    .into_iter()
                    .map(|(id, _)| id)
                    .collect());
            }
            FaultTarget::Brokers => return of_role(Role::Broker),
            FaultTarget::Controllers => return of_role(Role::Controller),
            FaultTarget::ZooKeepers => return of_role(Role::ZooKeeper),
            FaultTarget::Broker(id) => return Ok(vec![ServerId::broker(*id)]),
            FaultTarget::Controller(id) | FaultTarget::ZooKeeper(id) => {
                let role =
                    if target.requires_zookeeper() { Role::ZooKeeper } else { Role::Controller };
                let all = of_role(role)?;
                let found = all.iter().find(|it| it.id == *id);
                return Ok(vec![
                    *found
                        .with_context(|| format!("the cluster has {}", join_server_names(&all)))?,
                ]);
            }
            FaultTarget::Receiver => {
                return Ok(Vec::from_iter(self.receiver.map(ServerId::broker)));
            }
            FaultTarget::GroupCoordinator => {
                return self
                    .find_coordinator(
                        GROUP_KEY,
                        self.group.context("the application has used no group")?,
                    )
                    .await;
            }
            FaultTarget::TransactionCoordinator => {
                return self
                    .find_coordinator(
                        TRANSACTION_KEY,
                        self.transactional_id
                            .context("the application has used no transactional ID")?,
                    )
                    .await;
            }
            FaultTarget::ShareCoordinator => {
                let group = self.group.context("the application has used no group")?;
                let topic = self
                    .metadata(self.topic)
                    .await?
                    .topics
                    .pop()
                    .context("the topic is missing")?;
                let key = format!("{group}:{}:0", config::directory::format_uuid(&topic.topic_id));
                return self.find_coordinator(SHARE_KEY, &key).await;
            }
            FaultTarget::Application => return Ok(Vec::new()),
            FaultTarget::Region(name) => {
                let all = self.system.server_ids().into_iter();
                return Ok(all.filter(|it| self.topology.region_of(*it) == Some(name)).collect());
            }
            FaultTarget::QuorumLeader
                if self.system.stores_metadata_in_zookeeper()
                    && !of_role(Role::ZooKeeper)?.is_empty() =>
            {
                return Ok(vec![self.ensemble_leader().await?]);
            }
            FaultTarget::ActiveController | FaultTarget::QuorumLeader => {
                return Ok(vec![self.system.active_controller().await?]);
            }
            FaultTarget::ZooKeeperLeader => return Ok(vec![self.ensemble_leader().await?]),
            FaultTarget::Leader(partition) => {
                let (leader, _) = self.leader_and_replicas(partition).await?;
                return Ok(vec![ServerId::broker(leader)]);
            }
            FaultTarget::Majority => {
                // Target ZooKeeper only if it is still the cluster's metadata store, and otherwise
                // the controllers.
                let ensemble = match self.system.stores_metadata_in_zookeeper() {
                    true => self.system.ensemble_leader().await?,
                    false => None,
                };
                let (leader, mut all) = match ensemble {
                    None => (self.system.active_controller().await?, of_role(Role::Controller)?),
                    Some(leader) => (leader, of_role(Role::ZooKeeper)?),
                };
                all.sort_by_key(|id| *id != leader);
                all.truncate(all.len() / 2 + 1);
                return Ok(all);
            }
            FaultTarget::Follower(partition) => {
                let (leader, replicas) = self.leader_and_replicas(partition).await?;
                (replicas.into_iter().map(ServerId::broker).collect(), ServerId::broker(leader))
            }
            FaultTarget::StandbyController => {
                (of_role(Role::Controller)?, self.system.active_controller().await?)
            }
            FaultTarget::ZooKeeperFollower => {
                (of_role(Role::ZooKeeper)?, self.ensemble_leader().await?)
            }
            FaultTarget::OldController | FaultTarget::NewController | FaultTarget::Command => {
                bail!("this target is only defined during a mode switch")
            }
        };
        let others: Vec<ServerId> = one_of.into_iter().filter(|id| *id != except).collect();
        Ok(vec![*others.choose(random).context("no eligible server found")?])
    }

    async fn find_coordinator(&self, key_type: i8, key: &str) -> Result<Vec<ServerId>> {
        let request = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![key.into()],
            ..Default::default()
        };
        let response = self.client().await?.call(&request).await?;
        let found = response.coordinators.first().context("the response names no coordinator")?;
        admin_client::check_error_code(
            format!("cannot find the coordinator of {key}"),
            found.error_code,
            None,
        )?;
        Ok(vec![ServerId::broker(found.node_id)])
    }

    async fn ensemble_leader(&self) -> Result<ServerId> {
        self.system.ensemble_leader().await?.context("the cluster has no ZooKeeper ensemble")
    }

    async fn leader_and_replicas(&self, partition: &TargetPartition) -> Result<(i32, Vec<i32>)> {
        let metadata = self.metadata(partition.topic.as_deref().unwrap_or(self.topic)).await?;
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let found = partitions.find(|it| it.partition_index == partition.index);
        let found = found.with_context(|| format!("{partition} does not exist"))?;
        if found.leader_id < 0 {
            bail!("{partition} has no leader");
        }
        Ok((found.leader_id, found.replica_nodes.clone()))
    }

    pub(super) async fn partitions_led_by(&self, servers: &[ServerId]) -> Result<BTreeSet<i32>> {
        let metadata = self.metadata(self.measured_topic).await?;
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let led = partitions.filter(|it| servers.contains(&ServerId::broker(it.leader_id)));
        Ok(led.map(|it| it.partition_index).collect())
    }

    async fn client(&self) -> Result<Client> {
        Client::connect(&self.system.bootstrap()?).await
    }

    async fn metadata(&self, topic: &str) -> Result<MetadataResponse> {
        self.client().await?.metadata(Some(&[topic.to_owned()])).await
    }

    pub(super) fn running_servers(&self) -> Result<BTreeSet<ServerId>> {
        let servers = self.system.servers_with_pids()?.into_iter();
        Ok(servers.filter(|(_, pid)| pid.is_some()).map(|(id, _)| id).collect())
    }
}

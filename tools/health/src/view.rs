//! The cluster metadata that `janus status` shows, from the most authoritative server available.
//!
//! Tools that have the cluster secret fetch it from the active controller. Without the secret, and
//! for Apache Kafka, it comes from the brokers' metadata caches.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use admin_client::{Client, ClientError, Connection};
use anyhow::Result;
use config::directory::format_uuid;
use grpc::DescribeQuorumReply;
use grpc::auth::Credentials;
use kafka::messages::describe_quorum::{PartitionData, TopicData};
use kafka::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    MetadataResponse,
};
use metadata::can_stop::VoterSync;
use metadata::{ClusterImage, Uuid, log_election};

use crate::controllers::{QuorumResponses, describe_quorum};

/// Kafka's metadata topic, which a DescribeQuorum request must name.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// A snapshot of the cluster metadata.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataView {
    pub cluster_id: Option<String>,
    pub brokers: BTreeMap<i32, BrokerView>,
    /// The endpoints of the registered controllers. Brokers do not report them.
    pub controllers: BTreeMap<i32, String>,
    /// The controllers' incarnation IDs, which change at every restart.
    pub incarnations: BTreeMap<i32, Uuid>,
    pub topics: usize,
    pub partitions: Vec<PartitionView>,
}

/// A registered broker.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BrokerView {
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
    /// The broker epoch, if it is reported.
    pub epoch: Option<i64>,
    pub fenced: bool,
    pub stopping: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct PartitionView {
    pub topic: Arc<str>,
    pub partition: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    /// The replicas that are offline although their broker is not fenced.
    pub offline_logs: Vec<i32>,
    /// The fenced brokers that must return before unclean recovery elects a leader, because they
    /// may hold committed records. Empty unless the metadata came from a controller.
    pub awaited: Vec<i32>,
}

/// The quorum of controllers, as a broker or a controller describes it.
#[derive(Clone, Debug, PartialEq)]
pub struct QuorumView {
    pub active: Option<i32>,
    pub epoch: u64,
    pub committed_offset: Option<u64>,
    pub controllers: BTreeMap<i32, ControllerView>,
    /// Why servers refuse to use the metadata store (ZooKeeper or the raft log), if they do.
    pub store_problem: Option<String>,
    pub healing: Option<String>,
}

/// A member of the quorum.
#[derive(Clone, Debug, PartialEq)]
pub struct ControllerView {
    /// `HOST:PORT`, or empty if the broker does not report it.
    pub endpoint: String,
    pub voter: bool,
    pub directory_id: Option<String>,
    pub log_end_offset: Option<i64>,
    pub last_fetch_timestamp_ms: Option<i64>,
    pub last_caught_up_timestamp_ms: Option<i64>,
    pub sync: VoterSync,
}

impl BrokerView {
    /// The broker's address, as `HOST:PORT`.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    fn from_listing(host: &str, port: i32, rack: Option<&str>, fenced: bool) -> Self {
        Self {
            host: host.to_owned(),
            port: u16::try_from(port).unwrap_or_default(),
            rack: rack.map(str::to_owned),
            epoch: None,
            fenced,
            stopping: false,
        }
    }
}

impl PartitionView {
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replicas.len()
    }

    /// The brokers whose replicas are not in sync.
    pub fn out_of_sync_replicas(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.isr.contains(id)).collect()
    }
}

impl fmt::Display for PartitionView {
    /// `TOPIC-PARTITION`, as in the name of a partition directory.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl MetadataView {
    /// Builds the view from the controller's metadata image. Takes each broker's first listener as
    /// its client listener.
    pub fn of_image(image: &ClusterImage) -> Self {
        let broker = |broker: &metadata::Broker| {
            let listener = broker.listeners.first();
            BrokerView {
                host: listener.map(|it| it.host.clone()).unwrap_or_default(),
                port: listener.map_or(0, |it| it.port),
                rack: broker.rack.clone(),
                epoch: Some(broker.epoch),
                fenced: broker.fenced,
                stopping: broker.in_controlled_shutdown,
            }
        };
        let is_fenced = |id: &i32| image.brokers.get(id).is_none_or(|it| it.fenced);
        let partition = |partition: &metadata::Partition| PartitionView {
            topic: partition.id.topic.clone(),
            partition: partition.id.partition,
            leader: partition.leader,
            replicas: partition.replicas.to_vec(),
            isr: partition.isr.to_vec(),
            offline_logs: partition
                .states
                .offline
                .iter()
                .copied()
                .filter(|id| !is_fenced(id))
                .collect(),
            awaited: log_election::awaited_brokers(image, partition)
                .into_iter()
                .filter(is_fenced)
                .collect(),
        };
        let visible =
            image.partitions.values().filter(|it| image.topics.contains_key(&it.id.topic));
        Self {
            cluster_id: image.cluster_id.as_deref().map(str::to_owned),
            brokers: image.brokers.iter().map(|(id, it)| (*id, broker(it))).collect(),
            controllers: image
                .controllers
                .values()
                .map(|it| (it.id, it.endpoint.clone()))
                .collect(),
            incarnations: image.controllers.values().map(|it| (it.id, it.incarnation)).collect(),
            topics: image.topics.len(),
            partitions: visible.map(|it| partition(it)).collect(),
        }
    }

    /// Builds the view from Metadata and DescribeCluster. Only the latter lists fenced brokers.
    pub fn of_metadata(
        metadata: &MetadataResponse,
        cluster: Option<&DescribeClusterResponse>,
    ) -> Self {
        let named = metadata.brokers.iter();
        let named = named.map(|it| {
            (it.node_id, BrokerView::from_listing(&it.host, it.port, it.rack.as_deref(), false))
        });
        // Prefer DescribeCluster, because Metadata briefly keeps listing a fenced broker.
        let brokers: BTreeMap<i32, BrokerView> =
            named.chain(cluster.into_iter().flat_map(|it| Self::of_cluster(it).brokers)).collect();
        let is_unfenced = |id: &i32| brokers.get(id).is_some_and(|it| !it.fenced);
        let partitions = metadata.topics.iter().flat_map(|topic| {
            let name: Arc<str> = topic.name.as_deref().unwrap_or_default().into();
            topic.partitions.iter().map(move |partition| (name.clone(), partition))
        });
        let partitions = partitions.map(|(topic, partition)| PartitionView {
            topic,
            partition: partition.partition_index,
            leader: Some(partition.leader_id).filter(|id| *id >= 0),
            replicas: partition.replica_nodes.clone(),
            isr: partition.isr_nodes.clone(),
            offline_logs: partition.offline_replicas.iter().copied().filter(is_unfenced).collect(),
            awaited: Vec::new(),
        });
        let partitions = partitions.collect();
        Self {
            cluster_id: metadata.cluster_id.as_ref().map(|id| id.to_string()),
            brokers,
            controllers: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            topics: metadata.topics.len(),
            partitions,
        }
    }

    /// A view with brokers but no partitions, from a DescribeCluster response.
    pub fn of_cluster(cluster: &DescribeClusterResponse) -> Self {
        let brokers = cluster.brokers.iter().map(|it| {
            (
                it.broker_id,
                BrokerView::from_listing(&it.host, it.port, it.rack.as_deref(), it.is_fenced),
            )
        });
        let cluster_id = Some(cluster.cluster_id.to_string());
        Self { cluster_id, brokers: brokers.collect(), ..Self::default() }
    }

    /// Fetches a snapshot of the cluster metadata from a broker.
    pub async fn fetch(client: &mut Client) -> Result<Self> {
        let metadata = client.metadata(None).await?;
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        // Older brokers do not support this request, in which case fenced brokers are omitted.
        let cluster = client.call(&request).await.ok().filter(|it| it.error_code == 0);
        Ok(Self::of_metadata(&metadata, cluster.as_ref()))
    }
}

/// The brokers, including fenced ones if the broker can list them. `None` if it does not serve
/// DescribeCluster.
pub async fn describe_cluster(
    connection: &mut Connection,
) -> Result<Option<DescribeClusterResponse>, ClientError> {
    for include_fenced_brokers in [true, false] {
        let request = DescribeClusterRequest { include_fenced_brokers, ..Default::default() };
        match connection.call(&request).await {
            Ok(response) => return Ok(Some(response).filter(|it| it.error_code == 0)),
            // Continue on the same connection: these errors occur before the request is sent, so
            // the connection is still usable.
            Err(ClientError::Encode { .. } | ClientError::Unsupported { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Converts the protocol's -1, an unknown offset or time, to `None`.
fn non_negative(value: i64) -> Option<i64> {
    Some(value).filter(|value| *value >= 0)
}

impl QuorumView {
    /// Sends DescribeQuorum directly to the controllers.
    pub async fn query_controllers(
        &self,
        cluster_id: &str,
        credentials: &Credentials,
    ) -> QuorumResponses {
        let endpoints: Vec<String> =
            self.controllers.values().map(|controller| controller.endpoint.clone()).collect();
        describe_quorum(&endpoints, cluster_id, credentials).await
    }

    /// Sends DescribeQuorum through a broker. `None` if there is no usable response.
    pub async fn fetch(client: &mut Client) -> Result<Option<Self>> {
        let response = match client.call_controller(&Self::request()).await {
            Ok(response) => Ok(response),
            // Fall back to any broker: without an active controller, the metadata's controller ID
            // may name a broker that is down.
            Err(_) => client.call(&Self::request()).await,
        };
        Ok(response.ok().as_ref().and_then(Self::of))
    }

    /// Whether the active controller reports when it last heard from the voters, as a raft leader
    /// does.
    pub fn has_fetch_times(&self) -> bool {
        self.controllers.values().any(|it| it.last_fetch_timestamp_ms.is_some())
    }

    pub fn of_reply(reply: &DescribeQuorumReply) -> Self {
        let timestamps = reply
            .members
            .iter()
            .map(|it| (it.last_fetch_timestamp_ms, it.last_caught_up_timestamp_ms));
        let members =
            reply.members.iter().zip(VoterSync::of_voters(timestamps)).map(|(it, sync)| {
                let view = ControllerView {
                    endpoint: it.endpoint.clone(),
                    voter: it.voter,
                    directory_id: Some(it.directory_id.clone()).filter(|id| !id.is_empty()),
                    log_end_offset: non_negative(it.log_end_offset),
                    last_fetch_timestamp_ms: non_negative(it.last_fetch_timestamp_ms),
                    last_caught_up_timestamp_ms: non_negative(it.last_caught_up_timestamp_ms),
                    sync,
                };
                (it.id, view)
            });
        Self {
            active: Some(reply.active_id).filter(|id| *id >= 0),
            epoch: reply.epoch.map_or(0, |it| it.term),
            committed_offset: Some(reply.committed_offset),
            controllers: members.collect(),
            store_problem: reply.store_rejection_message(),
            healing: Some(reply.healing.clone()).filter(|it| !it.is_empty()),
        }
    }

    pub fn request() -> DescribeQuorumRequest {
        let partition = PartitionData { partition_index: 0 };
        let topic = TopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] };
        DescribeQuorumRequest { topics: vec![topic] }
    }

    pub fn of(response: &DescribeQuorumResponse) -> Option<Self> {
        let partition = response.topics.first().and_then(|topic| topic.partitions.first());
        let partition = partition.filter(|it| it.error_code == 0)?;
        let message = partition.error_message.as_deref();
        let problem = message.filter(|it| it.starts_with("metadata store"));
        let endpoint = |id: i32| {
            let node = response.nodes.iter().find(|node| node.node_id == id);
            let listener = node.and_then(|node| node.listeners.first());
            listener.map(|it| format!("{}:{}", it.host, it.port)).unwrap_or_default()
        };
        let voters = partition.current_voters.iter();
        let sync = VoterSync::of_voters(
            voters.map(|it| (it.last_fetch_timestamp, it.last_caught_up_timestamp)),
        );
        Some(Self {
            store_problem: problem.map(str::to_owned),
            healing: response
                .error_message
                .as_deref()
                .filter(|it| it.starts_with(metadata::healing::Status::PREFIX))
                .map(str::to_owned),
            active: Some(partition.leader_id).filter(|id| *id >= 0),
            epoch: partition.leader_epoch.max(0) as u64,
            committed_offset: u64::try_from(partition.high_watermark).ok(),
            controllers: partition
                .current_voters
                .iter()
                .zip(sync)
                .map(|(voter, sync)| {
                    // Show a log end offset only for raft voters, which have their own log. In
                    // ZooKeeper mode, the reported offset belongs to the ensemble, not to the
                    // controller.
                    let has_log =
                        !voter.replica_directory_id.is_nil() || voter.last_fetch_timestamp >= 0;
                    let view = ControllerView {
                        sync,
                        endpoint: endpoint(voter.replica_id),
                        voter: true,
                        directory_id: Some(&voter.replica_directory_id)
                            .filter(|id| !id.is_nil())
                            .map(format_uuid),
                        log_end_offset: non_negative(voter.log_end_offset).filter(|_| has_log),
                        last_fetch_timestamp_ms: non_negative(voter.last_fetch_timestamp),
                        last_caught_up_timestamp_ms: non_negative(voter.last_caught_up_timestamp),
                    };
                    (voter.replica_id, view)
                })
                .collect(),
        })
    }
}

//! The responses that one health probe collected from a cluster's servers. The cluster status is
//! computed from this data alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_client::DiskUsage;
use conditions::Condition;
use config::address::ZooKeeperConnectString;
use grpc::DescribeQuorumReply;

use crate::Reachability;
use crate::controllers::QuorumResponses;
use crate::server_id::{Role, ServerId};
use crate::view::{BrokerView, MetadataView, QuorumView};

/// The response to each request, by the `HOST:PORT` that it was sent to.
pub(crate) type Responses<T> = BTreeMap<String, Result<T, RequestFailure>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Observation {
    pub local: Option<LocalState>,
    /// Whether the probe has the cluster secret, which it needs to query controllers directly.
    pub has_secret: bool,
    /// The cluster ID, if the user gave it with the controllers' addresses. No broker is then
    /// needed to find the controllers.
    pub named_cluster_id: Option<String>,
    /// The bootstrap server addresses that the user gave.
    pub bootstrap: Vec<String>,
    pub brokers: Responses<()>,
    pub configured: BTreeMap<i32, BrokerConfig>,
    /// The broker list, as reported by the brokers that responded.
    pub listing: Option<BrokerListing>,
    pub storage: BTreeMap<String, Result<BrokerStorage, String>>,
    pub relayed: RelayedQuorum,
    pub controllers: Responses<DescribeQuorumReply>,
    /// `zookeeper.connect` of an Apache Kafka broker.
    pub kafka_ensemble: Option<String>,
    pub zookeeper: Responses<ZooKeeperServerMode>,
    /// For each ZooKeeper connect string with a single host name, the server addresses that the
    /// name resolves to.
    pub resolved_ensembles: BTreeMap<String, Vec<String>>,
    pub view: Option<MetadataView>,
    /// `min.insync.replicas` of the topics that have under-replicated partitions.
    pub min_isr: BTreeMap<Arc<str>, usize>,
}

/// The state of a local cluster as read from its files and processes, without sending requests.
#[derive(Clone, Debug, Default)]
pub struct LocalState {
    pub cluster_id: String,
    pub mode: String,
    pub servers: BTreeMap<ServerId, LocalServer>,
    pub zookeeper_connect: Option<String>,
    /// Whether the local cluster stores its metadata in ZooKeeper servers that it manages itself,
    /// or is switching to them.
    pub needs_own_ensemble: bool,
    /// Whether the cluster was created on ZooKeeper servers that it does not manage.
    pub has_external_ensemble: bool,
    /// The error to report if a controller's disk is formatted for another cluster.
    pub store_problem: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct LocalServer {
    pub endpoint: String,
    pub pid: Option<i32>,
    pub metrics: Option<String>,
    /// A controller's directory ID, from its `meta.properties`.
    pub directory_id: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct RequestFailure {
    pub contact: Reachability,
    pub message: String,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BrokerListing {
    pub cluster_id: Option<String>,
    /// The brokers in the response, by ID. Empty if the responding broker has no metadata because
    /// it rejected the metadata store.
    pub brokers: BTreeMap<i32, BrokerView>,
    /// The reported controller ID. Meaningful only for Apache Kafka with ZooKeeper, where a broker
    /// is the controller.
    pub controller_id: Option<i32>,
}

/// The log directories of one broker.
#[derive(Clone, Debug, Default)]
pub(crate) struct BrokerStorage {
    pub disks: DiskUsage,
    /// The number of stray logs. Only Janus reports it.
    pub strays: Option<usize>,
    pub retired_bytes: u64,
    pub broker_id: Option<i32>,
    pub halted: Vec<String>,
    pub offline: Vec<String>,
    pub full_directories: Vec<String>,
    pub corrupt: Vec<String>,
    pub is_stopping: Option<bool>,
    /// The partitions that the broker leads without accepting writes.
    pub read_only: Vec<String>,
    pub conditions: Vec<Condition>,
}

/// The configuration of one broker. Empty if it could not be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct BrokerConfig {
    pub controllers: Vec<String>,
    /// The number of controllers that the broker is configured with: the length of its voter list
    /// or its controller bootstrap list, whichever is longer. Merging the lists could count a
    /// controller twice, under two spellings of its address.
    pub controller_count: usize,
    pub zookeeper_connect: Option<String>,
    /// The settings that servers should agree on, from [`config::compared::normalized_values`].
    pub compared: BTreeMap<&'static str, String>,
    /// The keys that have a cluster-wide dynamic value.
    pub dynamic: BTreeSet<String>,
}

/// The result of sending DescribeQuorum to a broker, which forwards it to the active controller.
#[derive(Clone, Debug, Default)]
pub(crate) enum RelayedQuorum {
    #[default]
    NotAsked,
    /// The broker does not support DescribeQuorum, or returned an error unrelated to the
    /// controllers' state.
    Unsupported,
    Denied,
    /// DescribeQuorum timed out although the broker responds to other requests, which means that it
    /// cannot reach an active controller.
    TimedOut,
    Described(QuorumView),
}

/// A ZooKeeper server's response to `srvr`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ZooKeeperServerMode {
    Leader,
    Follower,
    /// The server runs, but is not part of a quorum.
    NotServing,
    /// The server's role is unknown, because the `srvr` command is disabled or the port needs TLS.
    Undisclosed,
}

impl RelayedQuorum {
    pub(crate) fn view(&self) -> Option<&QuorumView> {
        match self {
            Self::Described(view) => Some(view),
            _ => None,
        }
    }

    pub(crate) fn active(&self) -> Option<i32> {
        self.view()?.active
    }

    /// Merges in another broker's DescribeQuorum result, keeping the more informative of the two.
    pub(crate) fn keep_more_informative(&mut self, other: Self) {
        let rank = |it: &Self| match it {
            Self::NotAsked => 0,
            Self::Unsupported => 1,
            Self::Denied => 2,
            Self::TimedOut => 3,
            Self::Described(view) => 4 + u8::from(view.active.is_some()),
        };
        if rank(self) < rank(&other) {
            *self = other;
        }
    }
}

impl Observation {
    pub(crate) fn local_servers(&self, role: Role) -> impl Iterator<Item = (i32, &LocalServer)> {
        let servers = self.local.iter().flat_map(|local| &local.servers);
        servers.filter(move |(id, _)| id.role == role).map(|(id, server)| (id.id, server))
    }

    pub(crate) fn local_server(&self, id: ServerId) -> Option<&LocalServer> {
        self.local.as_ref()?.servers.get(&id)
    }

    pub(crate) fn cluster_id(&self) -> Option<&str> {
        let local = self.local.as_ref().map(|it| it.cluster_id.as_str());
        local
            .or(self.named_cluster_id.as_deref())
            .or(self.listing.as_ref().and_then(|it| it.cluster_id.as_deref()))
    }

    /// Combines the DescribeQuorum responses that came directly from controllers, not through a
    /// broker.
    pub(crate) fn direct_quorum_responses(&self) -> QuorumResponses {
        let mut quorum = QuorumResponses::default();
        self.controllers.values().flatten().for_each(|reply| quorum.add(reply.clone()));
        quorum
    }

    /// A controller's own response, and the address that it came from.
    pub(crate) fn reply_of(&self, id: i32) -> Option<(&String, &DescribeQuorumReply)> {
        let mut replies =
            self.controllers.iter().filter_map(|(at, it)| Some((at, it.as_ref().ok()?)));
        replies.find(|(_, reply)| reply.answered_by == id)
    }

    /// The connect string of the ensemble in use.
    pub(crate) fn zookeeper_connect(&self) -> Option<String> {
        if let Some(local) = &self.local {
            return local.zookeeper_connect.clone();
        }
        let connect = self.direct_quorum_responses().view.map(|it| it.zookeeper_connect);
        connect.or(self.kafka_ensemble.clone()).filter(|it| !it.is_empty())
    }
}

pub(crate) fn reachability_of<T>(responses: &Responses<T>, address: &str) -> Reachability {
    match responses.get(address) {
        None => Reachability::Unknown,
        Some(Ok(_)) => Reachability::Responding,
        Some(Err(failure)) => failure.contact,
    }
}

pub(crate) fn failures<T>(responses: &Responses<T>) -> impl Iterator<Item = &RequestFailure> {
    responses.values().filter_map(|it| it.as_ref().err())
}

/// The `HOST:PORT` of each server in `HOST[:PORT],...[/CHROOT]`.
pub(crate) fn ensemble_addresses(connect: &str) -> Vec<String> {
    ZooKeeperConnectString::parse(connect).map(|it| it.servers).unwrap_or_default()
}

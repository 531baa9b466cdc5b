//! Read-only queries from the web page, and their JSON responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_client::groups::Group;
use admin_client::snapshot::MetadataSnapshot;
use admin_client::{Bootstrap, Client, EARLIEST, Pool, Position, Resource};
use anyhow::{Context, Result};
use kafka::messages::DescribeLogDirsRequest;
use kafka::messages::describe_log_dirs::DescribableLogDirTopic;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, to_value};
use util::locks;

use crate::headline::Headline;
use crate::model::EndOffsets;
use crate::observe::{ClusterMonitor, now_ms, query_uncommitted_offsets};
use crate::read::read_one;
use crate::settings::ConfigRow;
use crate::view::{GroupRow, RateSeries};

/// The timeout of one broker request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A query from the web page.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "ask", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Query {
    /// The current or most recent mode switch.
    Mode,
    /// The latest raft entries or znodes, and while `is_switching` the steps of the switch.
    Store {
        #[serde(default)]
        is_switching: bool,
    },
    /// One of the view's `failovers`, with the data of its replay.
    Failover {
        id: u64,
    },
    /// Requests the topics whose names contain the search text.
    Topics {
        find: String,
    },
    Topic {
        name: String,
    },
    /// A topic's configs and their sources.
    Config {
        topic: String,
    },
    /// Requests one record, with its value untruncated.
    Record {
        topic: String,
        partition: i32,
        offset: i64,
        #[serde(default)]
        isolation: admin_client::Isolation,
    },
    Broker {
        id: i32,
    },
    BrokerConfig {
        id: i32,
    },
    /// Requests the consumer groups whose lag the console monitors.
    Groups,
    /// Requests the consumer groups that match a search filter.
    GroupList {
        find: String,
    },
    Transactions {
        find: String,
    },
    HangingTransactions,
    /// The clients that push metrics.
    Clients {
        find: String,
    },
    /// The series that the instances of one client id have pushed.
    Client {
        id: String,
        find: String,
    },
    Mirrors {
        find: String,
    },
    Users {
        find: String,
    },
    Acls {
        find: String,
    },
    Group {
        name: String,
    },
    /// A dry run of an offset reset.
    PlanReset {
        group: String,
        topic: String,
        partition: Option<i32>,
        to: String,
    },
}

/// The data for a topic's page in the web console.
#[derive(Debug, Serialize)]
struct TopicView {
    at_ms: u64,
    name: String,
    headline: Headline,
    internal: bool,
    /// The estimated record count: end offsets minus start offsets. It is too high with compaction
    /// or transactions.
    records: i64,
    /// The topic's size, counting one replica of each partition. `None` if not reported.
    size_bytes: Option<u64>,
    /// The total size of all replicas, in bytes.
    stored_bytes: Option<u64>,
    rates: RateSeries,
    groups: Vec<GroupRow>,
    /// The broker IDs, in column order: character `i` of each partition's `letters` encodes the
    /// state of its replica on `brokers[i]`.
    brokers: Vec<i32>,
    partitions: Vec<PartitionRow>,
}

#[derive(Debug, Serialize)]
struct PartitionRow {
    index: i32,
    /// One letter per broker for the state of its replica, such as `L` for leader or `F` for
    /// in-sync follower. See [`crate::view::ReplicaGrid`] for all letters.
    letters: String,
    leader: Option<i32>,
    isr: Vec<i32>,
    /// The broker ID and offset lag of each lagging replica.
    behind: Vec<(i32, i64)>,
    first: Option<i64>,
    end: Option<i64>,
    size_bytes: Option<u64>,
}

impl ClusterMonitor {
    pub(crate) async fn run_query(&self, question: Query) -> Result<Value> {
        Ok(match question {
            Query::Topics { find } => to_value(self.lock_model().topic_rows(&find))?,
            Query::Topic { name } => to_value(self.fetch_topic_view(&name).await?)?,
            Query::Config { topic } => {
                let configs = self
                    .connect_admin_client()
                    .await?
                    .describe_configs(&Resource::topic(&topic))
                    .await?;
                to_value(ConfigRow::all(&configs))?
            }
            Query::Broker { id } => to_value(self.lock_model().broker_details(id))?,
            Query::BrokerConfig { id } => {
                let configs = self
                    .connect_admin_client()
                    .await?
                    .describe_configs(&Resource::broker(id))
                    .await?;
                to_value(ConfigRow::all(&configs))?
            }
            Query::GroupList { find } => to_value(self.list_groups(&find).await)?,
            Query::Transactions { find } => to_value(self.list_transactions(&find).await)?,
            Query::HangingTransactions => to_value(self.list_hanging_transactions().await?)?,
            Query::Clients { find } => to_value(self.list_clients(&find).await)?,
            Query::Client { id, find } => to_value(self.list_client_series(&id, &find).await)?,
            Query::Mirrors { find } => to_value(self.list_mirrors(&find).await)?,
            Query::Users { find } => to_value(self.list_users(&find).await)?,
            Query::Acls { find } => to_value(self.list_acls(&find).await)?,
            Query::Record { topic, partition, offset, isolation } => {
                to_value(read_one(self, &topic, partition, offset, isolation).await?)?
            }
            Query::Mode => to_value(&*locks::lock(&self.switching))?,
            Query::Store { is_switching } => to_value(self.read_store(is_switching).await?)?,
            Query::Failover { id } => {
                let found =
                    self.lock_model().failovers.newest_first().find(|it| it.id == id).cloned();
                to_value(found.context("the console no longer has this failover")?)?
            }
            Query::Groups => to_value(self.lock_model().group_list())?,
            Query::Group { name } => {
                let group: Group = self.connect_admin_client().await?.describe_group(&name).await?;
                json!({ "at_ms": now_ms(), "group": group, "pace": self.lock_model().group_rates(&name) })
            }
            Query::PlanReset { group, topic, partition, to } => {
                let to: Position = to.parse()?;
                let reset = self
                    .connect_admin_client()
                    .await?
                    .plan_reset(&group, &topic, partition, to)
                    .await?;
                let rows = reset.after.iter().map(|(name, after)| {
                    json!({ "partition": name.1, "before": reset.before.get(name), "after": after })
                });
                Value::Array(rows.collect())
            }
        })
    }

    /// Creates a client for one query, so that queries do not block each other.
    pub(crate) async fn connect_admin_client(&self) -> Result<Client> {
        Client::connect(&self.known_brokers()).await
    }

    /// The addresses of all brokers that the console has seen, and those that it was started with.
    pub(crate) fn known_brokers(&self) -> Bootstrap {
        let layout = self.lock_model().layout.clone();
        let known = layout.brokers.values().map(|it| it.address.clone());
        let mut addresses: Vec<String> = known.collect();
        addresses.push(self.bootstrap.to_string());
        self.bootstrap.with_servers(addresses.join(","))
    }

    async fn fetch_topic_view(&self, name: &str) -> Result<TopicView> {
        let layout = self.lock_model().layout.clone();
        let key: Arc<str> = name.into();
        let topic =
            layout.topics.get(&key).with_context(|| format!("topic '{name}' does not exist"))?;
        let pool = self.new_pool(RESPONSE_TIMEOUT);
        pool.learn_brokers(&layout);
        let partitions = topic.partitions.iter();
        let led = partitions.filter_map(|it| Some((it.leader?, (key.clone(), it.index))));
        let led = Vec::from_iter(led);
        let first = query_uncommitted_offsets(&pool, led.iter().cloned(), EARLIEST).await;
        let end = query_uncommitted_offsets(&pool, led.into_iter(), admin_client::LATEST).await;
        let behind = match topic.partitions.iter().any(|it| it.is_under_replicated()) {
            true => replica_lags(&pool, &layout, &key).await,
            false => BTreeMap::new(),
        };
        let known = self.lock_model();
        let offset = |ends: &EndOffsets, partition| {
            let mut of_topic = ends.get(&key)?.iter();
            of_topic.find(|(index, _)| *index == partition).map(|(_, offset)| *offset)
        };
        let brokers: Vec<i32> = known.brokers().into_iter().collect();
        let size = |broker: i32, partition: i32| {
            let disks = &known.stored.get(&broker)?.disks;
            disks.replicas.get(&(name.to_owned(), partition)).copied()
        };
        let rows = topic.partitions.iter().map(|it| PartitionRow {
            index: it.index,
            letters: known.replica_letters(&key, it, &brokers, now_ms()),
            leader: it.leader,
            isr: it.isr.clone(),
            behind: behind.get(&it.index).cloned().unwrap_or_default(),
            first: offset(&first, it.index),
            end: offset(&end, it.index),
            size_bytes: it.leader.and_then(|leader| size(leader, it.index)),
        });
        let rows: Vec<PartitionRow> = rows.collect();
        let copies = topic.partitions.iter();
        let copies = copies.flat_map(|it| it.replicas.iter().filter_map(|id| size(*id, it.index)));
        Ok(TopicView {
            at_ms: now_ms(),
            headline: known.topic_headline(&key, topic),
            internal: topic.internal,
            records: rows.iter().filter_map(|it| Some(it.end? - it.first?)).sum(),
            size_bytes: rows.iter().map(|it| it.size_bytes).sum(),
            stored_bytes: copies.reduce(|one, other| one + other),
            rates: known.topic_rate_series(&key),
            groups: known.groups_reading_topic(name),
            partitions: rows,
            name: name.to_owned(),
            brokers,
        })
    }
}

/// The offset lag of out-of-sync replicas, as their brokers report it.
async fn replica_lags(
    pool: &Pool,
    layout: &MetadataSnapshot,
    topic: &Arc<str>,
) -> BTreeMap<i32, Vec<(i32, i64)>> {
    let late = layout.topics[topic].partitions.iter().flat_map(|partition| {
        let late = partition.replicas.iter().filter(|id| !partition.isr.contains(id));
        late.map(|id| (*id, partition.index))
    });
    let mut by_broker: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    late.for_each(|(broker, partition)| by_broker.entry(broker).or_default().push(partition));
    let requests = by_broker.into_iter().map(|(broker, partitions)| {
        let wanted = DescribableLogDirTopic { topic: (&**topic).into(), partitions };
        (broker, DescribeLogDirsRequest { topics: Some(vec![wanted]) })
    });
    let mut behind: BTreeMap<i32, Vec<(i32, i64)>> = BTreeMap::new();
    for (broker, answer) in pool.call_each(requests.collect()).await {
        let topics = answer.into_iter().flat_map(|it| it.results).flat_map(|it| it.topics);
        for it in topics.flat_map(|it| it.partitions).filter(|it| it.offset_lag > 0) {
            behind.entry(it.partition_index).or_default().push((broker, it.offset_lag));
        }
    }
    behind
}

//! Builds the size-limited snapshots of a cluster that the web page and `janus top` display.

use std::collections::BTreeSet;
use std::sync::Arc;

use admin_client::snapshot::Partition;
use health::Status;
use serde::Serialize;
use serde_json::Value;

use crate::events::Event;
use crate::failovers::{Failover, FailoverMilestone, FailoverRow};
use crate::flow::GroupProgress;
use crate::headline::{Headline, headlines};
use crate::model::{BrokerState, ClusterModel, Group, ModeAndController};
use crate::outage::BrokerOutage;

/// The maximum numbers of partitions, replicas and topics displayed. The rest are only counted.
const MAP_PARTITIONS_MAX: usize = 240;
const MAP_REPLICAS_MAX: usize = 3_000;
const TOPICS_MAX: usize = 30;
/// The maximum number of consumer groups shown per topic.
const GROUPS_MAX: usize = 5;

/// A snapshot of the cluster, as the web page and `janus top` display it.
#[derive(Clone, Debug, Serialize)]
pub struct View {
    /// When this view was built, in milliseconds since 1970.
    pub at_ms: u64,
    /// The cluster ID from the metadata.
    pub cluster_id: Option<String>,
    /// The cluster's health findings, the most severe first. Never empty.
    pub headlines: Vec<Headline>,
    /// The latest health check result, as in `janus status`. `None` until a check has succeeded.
    pub status: Option<Arc<Status>>,
    /// Whether a health check has ended, with a status or with an error.
    #[serde(skip)]
    pub is_checked: bool,
    /// True if none of the brokers responds to the console's requests.
    pub silent: bool,
    /// The metadata mode and the active controller.
    pub coordination: ModeAndController,
    /// One row per broker, sorted by ID.
    pub brokers: Vec<BrokerRow>,
    /// The total number of partitions.
    pub partitions: usize,
    /// Partitions without a leader.
    pub offline: usize,
    /// The number of under-replicated partitions.
    pub short: usize,
    /// The steps of the latest failover. Empty if there was none recently.
    pub failover: Vec<FailoverMilestone>,
    /// The ID of that failover in `failovers`, if the servers' events explain it.
    pub failover_id: Option<u64>,
    /// The recent failovers that the servers' events explain, the newest first.
    pub failovers: Vec<FailoverRow>,
    /// Produce and consume rates, in records per second.
    pub rates: RateSeries,
    /// The combined growth rate of all brokers' logs, in bytes per second.
    pub bytes_per_s: u64,
    /// The replica assignment and the state of each replica.
    pub map: ReplicaGrid,
    /// The topics with the highest produce rates, sorted by name.
    pub topics: Vec<TopicRow>,
    /// The total number of topics.
    pub topics_all: usize,
    /// Recent cluster events, the newest first.
    pub events: Vec<Event>,
    /// A snapshot of the online shop, while `janus demo` runs.
    pub shop: Option<Arc<Value>>,
}

/// Produce and consume rates over time.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RateSeries {
    /// The time of each sample, in milliseconds since 1970.
    pub at_ms: Vec<u64>,
    /// Records produced per second.
    pub written: Vec<u32>,
    /// Records consumed per second, from committed offsets, averaged over ten seconds.
    pub read: Vec<u32>,
}

#[derive(Clone, Debug, Serialize)]
pub struct BrokerRow {
    /// The broker's `node.id`.
    pub id: i32,
    pub state: BrokerState,
    /// When the broker's outage began, in milliseconds since 1970.
    pub since_ms: Option<u64>,
    /// Whether an injected network partition isolates the broker from all other servers.
    pub cut_off: bool,
    /// The broker's client address as `HOST:PORT`, while the broker is live.
    pub address: Option<String>,
    /// The broker's `broker.rack`, if set.
    pub rack: Option<String>,
    /// The number of partitions that the broker leads.
    pub leads: usize,
    /// The number of partitions for which the broker is an in-sync follower.
    pub follows: usize,
    /// The number of the broker's replicas that are out of sync.
    pub lacks: usize,
    /// The total size of the broker's replicas. `None` if not reported.
    pub size_bytes: Option<u64>,
    /// The growth rate of `size_bytes`.
    pub bytes_per_s: Option<u64>,
    /// The free space on the broker's fullest disk.
    pub free_bytes: Option<u64>,
}

/// One letter per partition and broker: `L` leader, `N` new leader since the last failover, `F`
/// in-sync follower, `B` behind (out of sync), `G` gone (its broker is down), `.` no replica.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ReplicaGrid {
    /// Broker IDs. Character `i` of each partition's string in `topics` is the state of its replica
    /// on `brokers[i]`.
    pub brokers: Vec<i32>,
    /// Each topic's name, with one string per partition. A string has one letter per broker, which
    /// encodes the state of that broker's replica; see [`ReplicaGrid`].
    pub topics: Vec<(Arc<str>, Vec<String>)>,
    /// The number of partitions omitted because of the display limits.
    pub left_out: usize,
}

/// A row of the console's topic list.
#[derive(Clone, Debug, Serialize)]
pub struct TopicRow {
    pub name: Arc<str>,
    /// The partition count.
    pub partitions: usize,
    /// Partitions without a leader.
    pub offline: usize,
    /// The number of the topic's partitions that are under-replicated.
    pub short: usize,
    /// The produce rate, in records per second.
    pub rate: u32,
    /// The topic's produce rate samples for the last two minutes, in records per second.
    pub rates: Vec<u32>,
    /// The consumer groups that read the topic.
    pub groups: Vec<GroupRow>,
}

/// A group that reads a topic.
#[derive(Clone, Debug, Serialize)]
pub struct GroupRow {
    pub name: String,
    /// The group state, such as `Stable` or `Empty`.
    pub state: String,
    /// The group's lag on this topic: the number of records between its committed offsets and the
    /// end offsets.
    pub lag: i64,
    /// The growth of the lag that the group's commits leave, in records per second. `None` until
    /// there are enough samples.
    pub growth: Option<i32>,
    /// The consume rate, in records per second.
    pub rate: u32,
    /// The group's lag on this topic over time.
    pub lags: Vec<i64>,
}

impl GroupRow {
    /// Whether the group is falling behind: its lag is growing significantly, and exceeds what it
    /// consumes in one second.
    pub(crate) fn falls_behind(&self) -> bool {
        let noise = (self.rate / 100).max(1) as i32;
        self.growth.is_some_and(|it| it > noise) && self.lag > i64::from(self.rate)
    }
}

/// A group's lag growth and consume rate, in records per second.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct GroupRates {
    pub growth: i32,
    pub rate: u32,
}

/// A row of the group list.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct GroupSummary {
    pub name: String,
    pub state: String,
    pub topics: Vec<Arc<str>>,
    pub lag: i64,
    pub rate: u32,
}

impl ClusterModel {
    /// Builds the cluster snapshot that the web page and `janus top` display.
    pub(crate) fn view(&self, now_ms: u64) -> View {
        let outage = self.last_outage(now_ms);
        let brokers: Vec<BrokerRow> =
            self.brokers().into_iter().map(|id| self.broker_row(id)).collect();
        let partitions = || self.layout.partitions().map(|(_, it)| it);
        let (failover, failover_id) = self.last_failover(now_ms);
        View {
            at_ms: now_ms,
            cluster_id: self.layout.cluster_id.clone(),
            headlines: headlines(self),
            status: self.status.clone(),
            is_checked: self.status.is_some() || self.status_error.is_some(),
            silent: self.silence.is_some(),
            coordination: self.coordination.clone(),
            partitions: partitions().count(),
            offline: partitions().filter(|it| it.leader.is_none()).count(),
            short: partitions().filter(|it| it.is_under_replicated()).count(),
            failover,
            failover_id,
            failovers: self.failovers.newest_first().map(Failover::row).collect(),
            rates: RateSeries {
                at_ms: self.rates.iter().map(|it| it.at_ms).collect(),
                written: self.rates.iter().map(|it| it.written.round() as u32).collect(),
                read: self.rates.iter().map(|it| it.read.round() as u32).collect(),
            },
            bytes_per_s: brokers.iter().filter_map(|it| it.bytes_per_s).sum(),
            map: self.replica_grid(&brokers, outage),
            topics: self.topic_rows(""),
            topics_all: self.layout.topics.len(),
            events: self.events.iter().cloned().collect(),
            brokers,
            shop: None,
        }
    }

    fn broker_row(&self, id: i32) -> BrokerRow {
        let serving = self.layout.brokers.get(&id);
        let state = self.broker_state(id);
        let held =
            self.layout.partitions().map(|(_, it)| it).filter(|it| it.replicas.contains(&id));
        let (mut leads, mut follows, mut lacks) = (0, 0, 0);
        for partition in held {
            match partition {
                it if it.leader == Some(id) && state != BrokerState::Down => leads += 1,
                it if it.isr.contains(&id) && state != BrokerState::Down => follows += 1,
                _ => lacks += 1,
            }
        }
        let stored = self.stored.get(&id).filter(|_| state == BrokerState::Running);
        let lost = self.outages.get(&id).filter(|_| state != BrokerState::Running);
        BrokerRow {
            id,
            state,
            since_ms: lost.map(BrokerOutage::began_ms),
            cut_off: false,
            address: serving.map(|it| it.address.clone()),
            rack: serving.and_then(|it| it.rack.clone()),
            leads,
            follows,
            lacks,
            size_bytes: stored.map(|it| it.disks.size()),
            bytes_per_s: stored.map(|it| it.bytes_per_s),
            free_bytes: stored.and_then(|it| Some(it.disks.space?.0)),
        }
    }

    /// Builds the partition-by-broker grid of replica states, up to the display limits.
    fn replica_grid(&self, brokers: &[BrokerRow], outage: Option<&BrokerOutage>) -> ReplicaGrid {
        let ids: Vec<i32> = brokers.iter().map(|it| it.id).collect();
        let columns = MAP_PARTITIONS_MAX.min(MAP_REPLICAS_MAX / brokers.len().max(1));
        let mut room = columns;
        let mut topics = Vec::new();
        for name in self.topic_names_internal_last() {
            let partitions = &self.layout.topics[&name].partitions;
            let shown = partitions.iter().take(room);
            let letters = shown.map(|it| self.replica_letters_during(&name, it, &ids, outage));
            let letters: Vec<String> = letters.collect();
            room -= letters.len();
            if !letters.is_empty() {
                topics.push((name, letters));
            }
        }
        let left_out = self.layout.partitions().count() - (columns - room);
        ReplicaGrid { brokers: ids, topics, left_out }
    }

    /// Encodes the states of one partition's replicas as one letter per broker; see [`ReplicaGrid`].
    pub(crate) fn replica_letters(
        &self,
        topic: &Arc<str>,
        partition: &Partition,
        brokers: &[i32],
        now_ms: u64,
    ) -> String {
        self.replica_letters_during(topic, partition, brokers, self.last_outage(now_ms))
    }

    fn replica_letters_during(
        &self,
        topic: &Arc<str>,
        partition: &Partition,
        brokers: &[i32],
        outage: Option<&BrokerOutage>,
    ) -> String {
        let is_moved = outage.is_some_and(|outage| {
            let place = (topic.to_string(), partition.index);
            partition.leader != Some(outage.broker) && outage.led.contains(&place)
        });
        let letter = |id: &i32| match partition {
            it if !it.replicas.contains(id) => '.',
            _ if self.broker_state(*id) == BrokerState::Down => 'G',
            it if it.leader == Some(*id) => {
                if is_moved {
                    'N'
                } else {
                    'L'
                }
            }
            it if it.isr.contains(id) => 'F',
            _ => 'B',
        };
        brokers.iter().map(letter).collect()
    }

    /// Topics sorted by name, internal topics last.
    fn topic_names_internal_last(&self) -> Vec<Arc<str>> {
        let mut names: Vec<Arc<str>> = self.layout.topics.keys().cloned().collect();
        names.sort_by_key(|name| self.layout.topics[name].internal);
        names
    }

    /// The topics whose names contain `find`, in a stable order. If there are too many, prefers
    /// those with offline partitions, then the busiest.
    pub(crate) fn topic_rows(&self, find: &str) -> Vec<TopicRow> {
        let mut names = self.topic_names_internal_last();
        names.retain(|name| name.contains(find));
        if names.len() > TOPICS_MAX {
            let rate = |name: &Arc<str>| self.flows.get(name).map_or(0.0, |it| it.rate());
            let is_ill = |name: &Arc<str>| {
                self.layout.topics[name].partitions.iter().any(|it| it.leader.is_none())
            };
            let mut first = names.clone();
            first.sort_by(|a, b| {
                (is_ill(b), rate(b))
                    .partial_cmp(&(is_ill(a), rate(a)))
                    .unwrap_or(std::cmp::Ordering::Equal)
            });
            first.truncate(TOPICS_MAX);
            let first: BTreeSet<Arc<str>> = first.into_iter().collect();
            names.retain(|name| first.contains(name));
        }
        names.into_iter().map(|name| self.topic_row(name)).collect()
    }

    fn topic_row(&self, name: Arc<str>) -> TopicRow {
        let partitions = &self.layout.topics[&name].partitions;
        let flow = self.flows.get(&name);
        let mut groups = self.groups_reading_topic(&name);
        groups.truncate(GROUPS_MAX);
        groups.iter_mut().for_each(|it| it.lags.clear());
        TopicRow {
            partitions: partitions.len(),
            offline: partitions.iter().filter(|it| it.leader.is_none()).count(),
            short: partitions.iter().filter(|it| it.is_under_replicated()).count(),
            rate: flow.map_or(0, |it| it.rate().round() as u32),
            rates: flow
                .map(|it| it.rates.iter().map(|it| it.round() as u32).collect())
                .unwrap_or_default(),
            groups,
            name,
        }
    }

    /// The groups that read a topic, by name.
    pub(crate) fn groups_reading_topic(&self, topic: &str) -> Vec<GroupRow> {
        let reads = |(name, group): (&String, &Group)| {
            let progress = group.topics.get(topic)?;
            Some(GroupRow {
                name: name.clone(),
                state: group.state.clone(),
                lag: progress.lag(),
                growth: progress.lag_growth().map(|it| it.round() as i32),
                rate: progress.consume_rate().round() as u32,
                lags: progress.lag_history().collect(),
            })
        };
        self.groups.iter().filter_map(reads).collect()
    }

    /// A topic's produce and consume rates.
    pub(crate) fn topic_rate_series(&self, topic: &Arc<str>) -> RateSeries {
        let Some(flow) = self.flows.get(topic) else { return RateSeries::default() };
        let steps = self.rates.len().min(flow.rates.len());
        let read: f32 =
            self.groups.values().filter_map(|it| Some(it.topics.get(topic)?.consume_rate())).sum();
        RateSeries {
            at_ms: self.rates.iter().skip(self.rates.len() - steps).map(|it| it.at_ms).collect(),
            written: flow
                .rates
                .iter()
                .skip(flow.rates.len() - steps)
                .map(|it| it.round() as u32)
                .collect(),
            // Report only the current consume rate, because past rates are not kept per topic.
            read: vec![read.round() as u32],
        }
    }

    /// Every group with its total lag.
    pub(crate) fn group_list(&self) -> Vec<GroupSummary> {
        let summary = |(name, group): (&String, &Group)| GroupSummary {
            name: name.clone(),
            state: group.state.clone(),
            topics: group.topics.keys().cloned().collect(),
            lag: group.topics.values().map(GroupProgress::lag).sum(),
            rate: group.topics.values().map(|it| it.consume_rate().round() as u32).sum(),
        };
        self.groups.iter().map(summary).collect()
    }

    /// A group's consume rate and lag growth over all its topics. `None` until there are enough
    /// samples.
    pub(crate) fn group_rates(&self, group: &str) -> Option<GroupRates> {
        let topics = || self.groups.get(group).into_iter().flat_map(|it| it.topics.values());
        let growth =
            topics().filter_map(GroupProgress::lag_growth).reduce(|one, other| one + other)?;
        let rate = topics().map(GroupProgress::consume_rate).sum::<f32>().round() as u32;
        Some(GroupRates { growth: growth.round() as i32, rate })
    }
}

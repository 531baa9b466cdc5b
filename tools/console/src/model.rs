//! The console's model of a cluster and its recent events. The model is updated from polling
//! results, and takes the current time as an argument instead of reading a clock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use admin_client::snapshot::MetadataSnapshot;
use admin_client::{DiskUsage, PartitionName};
use critical_path::{Incident, IncidentKind};
use health::{Health, Mode, Status};
use serde::Serialize;
use serde_json::Value;
use util::words::{brokers, capitalize, count_with_noun};

use crate::events::{Event, EventDedupKey, EventList, EventSource};
use crate::failovers::{Failover, FailoverList, FailoverMilestone};
use crate::flow::{GroupProgress, STEPS_MAX, TopicProduceTracker};
use crate::outage::BrokerOutage;
use crate::recorded::ControllerEventReader;

/// How long an outage stays visible after it has ended.
const REMEMBERED_MS: u64 = 60_000;
/// How long before the last poll that listed a broker a leader change away from it still counts as
/// part of its outage. The metadata shows the new leaders seconds before it omits the broker.
const SAME_REASON_MS: u64 = 10_000;

/// Partition end offsets by topic.
pub(crate) type EndOffsets = BTreeMap<Arc<str>, Vec<(i32, i64)>>;

/// The result of one request or connection probe by which the console monitors the cluster.
#[derive(Debug)]
pub(crate) enum Observation {
    /// New cluster metadata.
    Layout(MetadataSnapshot),
    /// No broker responds. Contains the error.
    Silence(String),
    /// The broker with this ID accepted a connection.
    Reached(i32),
    /// A broker no longer accepts connections: its process has exited, or its host is unreachable.
    Gone(i32),
    /// The end offsets of all partitions whose leaders responded.
    Ends(EndOffsets),
    /// The end offsets of only those partitions on which writes have not resumed after a failover.
    SomeEnds(EndOffsets),
    /// A broker's DescribeLogDirs result.
    Disks(i32, DiskUsage),
    /// Every consumer group, and what it has committed.
    Groups(BTreeMap<String, GroupCommits>),
    /// The result of a health check.
    Status(Result<Arc<Status>, String>),
    /// A batch of new cluster events, with the ID of the active controller that recorded them.
    Events(i32, recorder::EventPage),
    /// The failovers that the recorded events of all servers show.
    Incidents(Vec<Incident>),
}

/// A consumer group's state and committed offsets.
#[derive(Debug, Default)]
pub(crate) struct GroupCommits {
    /// The group state, such as `Stable` or `Empty`.
    pub state: String,
    pub offsets: BTreeMap<Arc<str>, BTreeMap<i32, i64>>,
    /// For a share group, the records that are not finished.
    pub share_lags: BTreeMap<Arc<str>, BTreeMap<i32, i64>>,
}

/// The metadata mode and the active controller. Fields that the cluster does not report are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ModeAndController {
    /// The metadata mode: `raft` or `zookeeper`.
    pub mode: Option<String>,
    /// The metadata generation: a counter that increases with every switch between ZooKeeper mode
    /// and raft mode.
    pub generation: Option<u32>,
    /// The active controller.
    pub controller: Option<i32>,
    /// The controller epoch.
    pub epoch: Option<i64>,
    /// Whether the cluster reports its active controller. If false, a `controller` of `None` means
    /// unknown rather than absent.
    #[serde(skip)]
    pub is_told: bool,
}

/// The latest mode switch requested through this console, running or finished.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ModeSwitch {
    pub to: Mode,
    pub began_ms: u64,
    /// The output of `janus mode status -o json` during the switch.
    pub status: Option<Value>,
    /// The output of `janus mode switch -o json`, once the switch has finished.
    pub result: Option<Value>,
    /// Why the switch failed.
    pub problem: Option<String>,
}

/// One sample of the produce and consume rates, in records per second.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RateSample {
    pub at_ms: u64,
    pub written: f32,
    pub read: f32,
}

#[derive(Debug, Default)]
pub(crate) struct Group {
    pub state: String,
    pub topics: BTreeMap<Arc<str>, GroupProgress>,
}

/// A broker's disk usage and the rate at which that usage grows.
#[derive(Debug)]
pub(crate) struct DiskSample {
    at_ms: u64,
    pub disks: DiskUsage,
    pub bytes_per_s: u64,
}

/// A broker's state as a client observes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BrokerState {
    /// Listed in the cluster metadata, and not known to be down.
    Running,
    /// The broker accepts connections but is not in the metadata: it is starting, hung, or
    /// partitioned.
    Fenced,
    /// The broker does not accept connections.
    Down,
}

/// The console's model of the cluster, built from the results of polling it.
#[derive(Debug, Default)]
pub(crate) struct ClusterModel {
    pub layout: Arc<MetadataSnapshot>,
    /// When the metadata was last received.
    layout_ms: u64,
    /// Set while no broker responds: the time at which this began, in milliseconds, and the error
    /// message.
    pub silence: Option<(u64, String)>,
    reached: BTreeMap<i32, bool>,
    pub flows: BTreeMap<Arc<str>, TopicProduceTracker>,
    pub rates: VecDeque<RateSample>,
    measured_ms: Option<u64>,
    pub groups: BTreeMap<String, Group>,
    pub stored: BTreeMap<i32, DiskSample>,
    pub status: Option<Arc<Status>>,
    /// The error message, if the last health check could not be completed.
    pub status_error: Option<String>,
    pub coordination: ModeAndController,
    pub outages: BTreeMap<i32, BrokerOutage>,
    /// For each partition, the broker ID of its previous leader and the time at which that broker
    /// lost leadership.
    led_before: BTreeMap<PartitionName, (i32, u64)>,
    pub events: EventList,
    pub recorded: ControllerEventReader,
    pub failovers: FailoverList,
    /// Set by an event that may belong to a failover, until the servers' events are read again.
    pub are_failovers_stale: bool,
}

impl ClusterModel {
    /// Applies an observation. Returns true if a new view should be published immediately.
    pub(crate) fn apply(&mut self, now_ms: u64, news: Observation) -> bool {
        let is_new = self.apply_observation(now_ms, news);
        for (broker, outage) in &mut self.outages {
            let failover =
                self.failovers.newest_first().find(|it| it.only_broker() == Some(*broker));
            if let Some(absence) = self.recorded.absences.get(broker) {
                outage.adopt_recorded(*absence, failover);
            }
        }
        is_new
    }

    fn apply_observation(&mut self, now_ms: u64, news: Observation) -> bool {
        match news {
            Observation::Layout(layout) => {
                let is_new = self.apply_layout(now_ms, layout);
                self.layout_ms = now_ms;
                is_new
            }
            Observation::Silence(reason) => {
                let is_new = self.silence.is_none();
                self.silence.get_or_insert((now_ms, reason));
                is_new
            }
            Observation::Reached(broker) => self.reached.insert(broker, true) != Some(true),
            Observation::Gone(broker) => {
                let is_new = self.reached.insert(broker, false) != Some(false);
                if is_new && self.layout.brokers.contains_key(&broker) {
                    self.record_broker_loss(now_ms, broker);
                }
                is_new
            }
            Observation::Ends(ends) => {
                self.sample_rates(now_ms, &ends);
                self.detect_resumed_writes(now_ms, &ends)
            }
            Observation::SomeEnds(ends) => self.detect_resumed_writes(now_ms, &ends),
            Observation::Disks(broker, disks) => {
                self.apply_disks(now_ms, broker, disks);
                false
            }
            Observation::Groups(groups) => {
                self.apply_groups(now_ms, groups);
                false
            }
            Observation::Status(status) => self.apply_status(now_ms, status),
            Observation::Events(controller, page) => {
                self.are_failovers_stale |= self.recorded.cursor().process != page.next.process;
                let lines = self.recorded.ingest_page(now_ms, controller, page);
                let is_new = !lines.is_empty();
                self.are_failovers_stale |=
                    lines.iter().any(|it| it.0 != EventSource::Recorded(EventDedupKey::Leaders));
                lines
                    .into_iter()
                    .for_each(|(source, event)| self.events.add_deduplicated(source, event));
                is_new
            }
            Observation::Incidents(incidents) => {
                self.failovers.merge(incidents);
                true
            }
        }
    }

    /// Every broker that is live or has replicas assigned.
    pub(crate) fn brokers(&self) -> BTreeSet<i32> {
        let holders = self.layout.partitions().flat_map(|(_, it)| it.replicas.iter().copied());
        holders.chain(self.layout.brokers.keys().copied()).collect()
    }

    pub(crate) fn broker_state(&self, broker: i32) -> BrokerState {
        match (self.reached.get(&broker), self.layout.brokers.contains_key(&broker)) {
            (Some(false), _) => BrokerState::Down,
            (_, true) => BrokerState::Running,
            (Some(true), false) => BrokerState::Fenced,
            (None, false) => BrokerState::Down,
        }
    }

    /// The latest outage, unless it ended more than `REMEMBERED_MS` ago.
    pub(crate) fn last_outage(&self, now_ms: u64) -> Option<&BrokerOutage> {
        let is_over =
            |it: &&BrokerOutage| it.in_sync_ms.is_some_and(|at| at + REMEMBERED_MS < now_ms);
        self.outages.values().filter(|it| !is_over(it)).max_by_key(|it| it.at_ms)
    }

    /// The steps of the latest failover, unless it is long over, and the ID of its replay.
    pub(crate) fn last_failover(&self, now_ms: u64) -> (Vec<FailoverMilestone>, Option<u64>) {
        let outage = self.last_outage(now_ms);
        let is_latest = |failover: &&Failover| {
            let is_later = |it: &BrokerOutage| {
                failover.only_broker() != Some(it.broker) && it.began_ms() <= failover.ended_ms()
            };
            now_ms <= failover.ended_ms() + REMEMBERED_MS && outage.is_none_or(is_later)
        };
        let latest =
            self.failovers.newest_first().find(|it| it.incident.kind == IncidentKind::Failover);
        match (latest.filter(is_latest), outage) {
            (Some(failover), _) => {
                (failover.milestones(&self.recorded.absences), Some(failover.id))
            }
            (None, Some(outage)) => (outage.milestones(now_ms), outage.failover),
            (None, None) => (Vec::new(), None),
        }
    }

    pub(crate) fn is_failing_over(&self, now_ms: u64) -> bool {
        self.outages.values().any(|it| it.is_failing_over(now_ms))
    }

    /// The partitions on which writes have not resumed after a recent failover.
    pub(crate) fn stalled_partitions(&self, now_ms: u64) -> Vec<PartitionName> {
        self.outages.values().flat_map(|it| it.stalled_partitions(now_ms)).cloned().collect()
    }

    fn add_event(&mut self, at_ms: u64, bad: bool, text: impl Into<String>) {
        self.events.add_deduplicated(EventSource::Only, Event { at_ms, text: text.into(), bad });
    }

    fn add_polled_event(&mut self, change: EventDedupKey, at_ms: u64, bad: bool, text: String) {
        self.events.add_deduplicated(EventSource::Polled(change), Event { at_ms, text, bad });
    }

    fn record_broker_loss(&mut self, now_ms: u64, broker: i32) {
        let is_known = self.outages.get(&broker).is_some_and(|it| it.back_ms.is_none());
        if !is_known {
            let outage = BrokerOutage::new(
                broker,
                now_ms,
                self.partitions_recently_led_by(broker),
                &self.flows,
            );
            let led = match outage.led.len() {
                0 => String::new(),
                led => format!("; it was the leader of {}", count_with_noun(led, "partition")),
            };
            self.outages.insert(broker, outage);
            self.add_polled_event(
                EventDedupKey::BrokerLeft(broker),
                now_ms,
                true,
                format!("Broker {broker} lost{led}"),
            );
        }
    }

    /// The partitions that a broker leads or led shortly before the last poll. The time since
    /// that poll does not count, because it depends on the backoff.
    fn partitions_recently_led_by(&self, broker: i32) -> BTreeSet<PartitionName> {
        let leads = self.layout.partitions().filter(|(_, it)| it.leader == Some(broker));
        let leads = leads.map(|(topic, it)| (topic.to_string(), it.index));
        let lately = |at: u64| self.layout_ms.saturating_sub(at) < SAME_REASON_MS;
        let led = self.led_before.iter().filter(|(_, (id, at))| *id == broker && lately(*at));
        leads.chain(led.map(|(place, _)| place.clone())).collect()
    }

    fn apply_layout(&mut self, now_ms: u64, layout: MetadataSnapshot) -> bool {
        let was_silent = self.silence.take();
        if let Some((since_ms, _)) = &was_silent {
            let silent = util::words::duration(now_ms.saturating_sub(*since_ms));
            if self.layout.cluster_id.is_some() {
                self.add_event(now_ms, false, format!("Reconnected to the cluster after {silent}"));
            }
        }
        if *self.layout == layout {
            // Update the broker outages although the metadata is unchanged, because a broker can
            // restart without any metadata change.
            self.update_outages(now_ms);
            return was_silent.is_some();
        }
        let old = std::mem::replace(&mut self.layout, Arc::new(layout));
        let new = self.layout.clone();
        if old.cluster_id.is_some() && old.cluster_id != new.cluster_id {
            *self = Self { layout: new, ..Self::default() };
            self.add_event(now_ms, false, "The cluster ID at this address has changed");
            return true;
        }
        self.flows.retain(|topic, _| new.topics.contains_key(topic));
        if old.cluster_id.is_none() {
            return true;
        }
        self.record_layout_changes(now_ms, &old, &new);
        // Drop the outages of decommissioned brokers.
        let known = self.brokers();
        self.outages.retain(|broker, _| known.contains(broker));
        self.update_outages(now_ms);
        true
    }

    /// Records events for the differences between the old and the new metadata.
    fn record_layout_changes(
        &mut self,
        now_ms: u64,
        old: &Arc<MetadataSnapshot>,
        new: &MetadataSnapshot,
    ) {
        for broker in old.brokers.keys().filter(|id| !new.brokers.contains_key(id)) {
            // Temporarily restore the old metadata while recording this broker's outage, because
            // the new metadata no longer shows which partitions the broker led.
            let now = std::mem::replace(&mut self.layout, old.clone());
            self.record_broker_loss(now_ms, *broker);
            self.layout = now;
        }
        for broker in new.brokers.keys().filter(|id| !old.brokers.contains_key(id)) {
            if !self.outages.contains_key(broker) {
                self.add_polled_event(
                    EventDedupKey::BrokerJoined(*broker),
                    now_ms,
                    false,
                    format!("Broker {broker} joined"),
                );
            }
        }
        for (name, topic) in new.topics.iter().filter(|(name, _)| !old.topics.contains_key(*name)) {
            let partitions = count_with_noun(topic.partitions.len(), "partition");
            self.add_event(now_ms, false, format!("Topic {name} created with {partitions}"));
        }
        for name in old.topics.keys().filter(|name| !new.topics.contains_key(*name)) {
            self.add_event(now_ms, false, format!("Topic {name} deleted"));
        }
        // For each old leader: the number of partitions that moved, and their new leaders.
        let mut moves: BTreeMap<Option<i32>, (usize, BTreeSet<i32>)> = BTreeMap::new();
        let mut orphans = 0;
        self.led_before.retain(|place, _| new.partition(place).is_some());
        for (topic, partition) in new.partitions() {
            let before = old.partition(&(&**topic, partition.index)).map(|it| it.leader);
            let Some(before) = before.filter(|it| *it != partition.leader) else { continue };
            if let Some(before) = before {
                self.led_before.insert((topic.to_string(), partition.index), (before, now_ms));
            }
            match partition.leader {
                None => orphans += 1,
                Some(leader) => {
                    let entry = moves.entry(before).or_default();
                    entry.0 += 1;
                    entry.1.insert(leader);
                }
            }
        }
        if orphans > 0 {
            let have = if orphans == 1 { "has" } else { "have" };
            self.add_polled_event(
                EventDedupKey::Leaders,
                now_ms,
                true,
                format!("{} {have} no leader", count_with_noun(orphans, "partition")),
            );
        }
        for (from, (moved, to)) in moves {
            let to: Vec<i32> = to.into_iter().collect();
            let leaders = capitalize(&brokers(&to));

            let partitions = count_with_noun(moved, "partition");
            let from = from.map(|it| format!(" from broker {it}")).unwrap_or_default();
            self.add_polled_event(
                EventDedupKey::Leaders,
                now_ms,
                false,
                format!("{leaders} took over {partitions}{from}"),
            );
        }
    }

    fn update_outages(&mut self, now_ms: u64) {
        let serving: BTreeSet<i32> = self.layout.brokers.keys().copied().collect();
        let serving: BTreeSet<i32> = serving
            .into_iter()
            .filter(|id| self.broker_state(*id) == BrokerState::Running)
            .collect();
        let (mut returns, mut news) = (Vec::new(), Vec::new());
        for outage in self.outages.values_mut().filter(|it| it.in_sync_ms.is_none()) {
            let was_back = outage.back_ms.is_some();
            outage.observe_layout(now_ms, &self.layout, serving.contains(&outage.broker));
            let (broker, away) = (outage.broker, now_ms.saturating_sub(outage.began_ms()));
            if !was_back && outage.back_ms.is_some() {
                let away = util::words::duration(away);
                returns.push((broker, format!("Broker {broker} is back after {away}")));
            }
            if outage.in_sync_ms.is_some() {
                news.push(format!("All replicas on broker {broker} are in sync again"));
            }
        }
        returns.into_iter().for_each(|(broker, text)| {
            self.add_polled_event(EventDedupKey::BrokerJoined(broker), now_ms, false, text)
        });
        news.into_iter().for_each(|text| self.add_event(now_ms, false, text));
    }

    /// Returns true if these end offsets show that writes have just resumed after an outage.
    fn detect_resumed_writes(&mut self, now_ms: u64, ends: &EndOffsets) -> bool {
        let mut is_new = false;
        for outage in self.outages.values_mut().filter(|it| it.written_ms.is_none()) {
            ends.iter().for_each(|(topic, ends)| outage.observe_end_offsets(now_ms, topic, ends));
            is_new |= outage.written_ms.is_some();
        }
        is_new
    }

    /// Records a produce and consume rate sample from new end offsets. The first call only stores
    /// the offsets.
    fn sample_rates(&mut self, now_ms: u64, ends: &EndOffsets) {
        let before_ms = self.measured_ms.replace(now_ms);
        let seconds = before_ms.map(|it| now_ms.saturating_sub(it).max(1) as f32 / 1000.0);
        let per_second = |records: u64| seconds.map_or(0.0, |it| records as f32 / it);
        let mut written = 0;
        for topic in self.layout.topics.keys() {
            let flow = self.flows.entry(topic.clone()).or_default();
            let came =
                ends.get(topic).map_or(0, |ends| flow.update_ends_and_count_appended(now_ms, ends));
            written += came;
            if before_ms.is_some() {
                flow.push_rate(per_second(came));
            }
        }
        if before_ms.is_none() {
            return;
        }
        let topics = self.groups.values().flat_map(|group| group.topics.values());
        let read = topics.map(GroupProgress::consume_rate).sum();
        self.rates.push_back(RateSample { at_ms: now_ms, written: per_second(written), read });
        if self.rates.len() > STEPS_MAX {
            self.rates.pop_front();
        }
    }

    fn apply_disks(&mut self, now_ms: u64, broker: i32, disks: DiskUsage) {
        let growth = self.stored.get(&broker).map(|before| {
            // Measure the net growth in disk usage: bytes appended minus bytes of deleted segments.
            let grown = disks.size().saturating_sub(before.disks.size());
            grown * 1000 / now_ms.saturating_sub(before.at_ms).max(1)
        });
        let stored = DiskSample { at_ms: now_ms, disks, bytes_per_s: growth.unwrap_or(0) };
        self.stored.insert(broker, stored);
    }

    fn apply_groups(&mut self, now_ms: u64, groups: BTreeMap<String, GroupCommits>) {
        let is_first = self.groups.is_empty();
        self.groups.retain(|name, _| groups.contains_key(name));
        let nothing = TopicProduceTracker::default();
        let mut news = Vec::new();
        for (name, committed) in groups {
            let group = self.groups.entry(name.clone()).or_default();
            if group.state != committed.state && !is_first {
                match committed.state.as_str() {
                    "Empty" => news.push(format!("Group {name} has no active members")),
                    "Stable" => news.push(format!("Group {name} is stable")),
                    _ => {}
                }
            }
            group.state = committed.state;
            group.topics.retain(|topic, _| committed.offsets.contains_key(topic));
            for (topic, offsets) in committed.offsets {
                let flow = self.flows.get(&topic).unwrap_or(&nothing);
                group.topics.entry(topic).or_default().record_commits(now_ms, offsets, flow);
            }
        }
        news.into_iter().for_each(|text| self.add_event(now_ms, false, text));
    }

    fn apply_status(&mut self, now_ms: u64, result: Result<Arc<Status>, String>) -> bool {
        let before = std::mem::replace(&mut self.status, result.as_ref().ok().cloned());
        self.status_error = result.err();
        let Some(status) = self.status.clone() else { return true };
        // A controller that responds again has events that the last reading lacked.
        let contacts = |it: &Status| Vec::from_iter(it.controllers.iter().map(|it| it.contact));
        self.are_failovers_stale |=
            before.as_ref().is_some_and(|it| contacts(it) != contacts(&status));
        let coordination = ModeAndController {
            mode: status.mode.clone(),
            generation: status.generation,
            controller: status.controller.map(|it| it.id),
            epoch: status.quorum.map(|it| it.epoch as i64),
            is_told: status.quorum.is_some() || status.health == Health::Failing,
        };
        self.apply_mode_and_controller(now_ms, coordination)
            || before.is_none_or(|it| it.reasons != status.reasons)
    }

    fn apply_mode_and_controller(&mut self, now_ms: u64, new: ModeAndController) -> bool {
        if self.coordination == new {
            return false;
        }
        let old = std::mem::replace(&mut self.coordination, new.clone());
        if !old.is_told {
            return true;
        }
        if let (Some(before), Some(mode)) = (&old.mode, &new.mode)
            && before != mode
        {
            self.add_event(now_ms, false, format!("The cluster switched from {before} to {mode}"));
        }
        match (old.controller, new.controller) {
            (Some(before), None) => {
                self.add_event(now_ms, true, format!("Controller {before} is no longer active"));
            }
            (before, Some(now)) if before != Some(now) => {
                self.add_polled_event(
                    EventDedupKey::ControllerElected(now),
                    now_ms,
                    false,
                    format!("Controller {now} is active"),
                );
            }
            _ => {}
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use admin_client::snapshot::{Broker, Partition, Topic};
    use critical_path::OutagePhase::{Detect, Elect, Publish};
    use recorder::{BrokerFailure, Cursor, EventPage, TimestampedEvent};

    use super::*;
    use crate::failovers::tests::incident;

    /// Builds test metadata with two brokers and one partition that is led by `leader`.
    fn layout(leader: i32) -> Observation {
        let broker = |id: i32| (id, Broker { address: format!("broker{id}:9092"), rack: None });
        let partition = Partition {
            leader: Some(leader),
            replicas: vec![1, 2],
            isr: vec![2],
            ..Default::default()
        };
        let topic = Topic { partitions: vec![partition], ..Default::default() };
        Observation::Layout(MetadataSnapshot {
            cluster_id: Some("a".into()),
            brokers: [1, 2].map(broker).into(),
            topics: [("orders".into(), topic)].into(),
        })
    }

    fn layout_without_broker_1() -> Observation {
        let Observation::Layout(mut fenced) = layout(2) else { unreachable!() };
        fenced.brokers.remove(&1);
        Observation::Layout(fenced)
    }

    #[test]
    fn an_outage_includes_partitions_whose_leader_has_already_moved() {
        let mut model = ClusterModel::default();
        for (now_ms, news) in [(0, layout(1)), (1000, layout(2)), (1200, Observation::Gone(1))] {
            model.apply(now_ms, news);
        }
        model.apply(1400, layout(2));
        assert_eq!(model.outages[&1].summary(), "Its partition has a new leader.");
    }

    #[test]
    fn an_outage_includes_its_partitions_however_late_the_next_poll_is() {
        // Metadata responses list a broker for a few seconds after it was fenced.
        for pause_ms in [200, 10_300, 60_000] {
            let mut model = ClusterModel::default();
            model.apply(0, layout(1));
            model.apply(1000, layout(2));
            model.apply(1000 + pause_ms, layout_without_broker_1());
            assert_eq!(model.outages[&1].summary(), "Its partition has a new leader.");
        }
    }

    #[test]
    fn an_outage_omits_partitions_that_moved_long_before() {
        let mut model = ClusterModel::default();
        for (now_ms, leader) in [(0, 1), (1000, 2), (20_000, 2)] {
            model.apply(now_ms, layout(leader));
        }
        model.apply(20_200, layout_without_broker_1());
        assert_eq!(model.outages[&1].summary(), "It was not the leader of any partition.");
    }

    /// The events of a controller whose uptime equals the console's time.
    fn recorded(now_ms: u64, events: Vec<(u64, recorder::Event)>) -> Observation {
        let entry = |(ms, event)| TimestampedEvent {
            sequence: ms,
            uptime_us: ms * 1000,
            unix_us: 0,
            event,
        };
        let page = EventPage {
            next: Cursor { process: 7, after: now_ms },
            uptime_us: now_ms * 1000,
            events: events.into_iter().map(entry).collect(),
            ..EventPage::default()
        };
        Observation::Events(101, page)
    }

    #[test]
    fn a_failover_counts_from_the_last_heartbeat_as_the_event_list_does() {
        let mut model = ClusterModel::default();
        let strip = |model: &ClusterModel| {
            let steps = model.last_failover(20_000).0.into_iter().filter(|it| !it.waits);
            Vec::from_iter(steps.map(|it| format!("{} {}", it.after_ms, it.text))).join(", ")
        };
        model.apply(0, layout(1));
        model.apply(4200, layout_without_broker_1());
        assert_eq!(strip(&model), "0 Broker 1 lost, 0 New leaders for 1 partition");

        let cause = BrokerFailure::SessionExpired { silent_ms: 3000 };
        let failed = recorder::Event::BrokerFailed { broker: 1, cause, silent_ms: None };
        let fence = recorder::Event::BrokerFenced { broker: 1 };
        model.apply(4400, recorded(4400, vec![(4000, failed), (4005, fence)]));
        let found = incident(Some(1), 1000, &[(Detect, 3000.0), (Publish, 20.0)]);
        model.apply(4700, Observation::Incidents(vec![found]));
        model.apply(7100, Observation::Reached(1));
        model.apply(7600, layout(2));
        let back = recorder::Event::BrokerUnfenced { broker: 1 };
        model.apply(7900, recorded(7900, vec![(7400, back)]));
        let expected = "0 Last heartbeat of broker 1, 3005 Broker 1 lost, \
                        3020 New leaders for 1 partition, 6400 Broker 1 is back";
        assert_eq!((strip(&model).as_str(), model.last_failover(8000).1), (expected, Some(1)));
        assert_eq!(model.events.iter().next().unwrap().text, "Broker 1 is back after 6.4 s");

        let controller = incident(None, 9000, &[(Detect, 1200.0), (Elect, 2.0)]);
        model.apply(11_000, Observation::Incidents(vec![controller]));
        assert_eq!(strip(&model), "0 It failed, 1200 Detect ended, 1202 Elect ended");
    }
}

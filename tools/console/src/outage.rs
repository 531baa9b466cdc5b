//! Tracks the steps of a broker failover, as a client observes them. Polling sees a hung broker
//! only once it is fenced, so the times of recorded events replace the polled ones where they exist.
//!
//! Only observed steps are reported. Writes count as resumed once every partition that had steady
//! traffic before the failure has new records. If no partition had steady traffic, that step is
//! omitted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_client::PartitionName;
use admin_client::snapshot::MetadataSnapshot;
use util::words::{count_with_noun, duration};

use crate::failovers::{Failover, FailoverMilestone};
use crate::flow::TopicProduceTracker;
use crate::recorded::Absence;

/// After a broker fails, the console waits for writes to resume only on partitions that had steady
/// traffic within this time before the failure.
const BUSY_MS: u64 = 3_000;
/// How long after a broker failure the console polls at a higher rate.
const URGENT_MS: u64 = 15_000;
/// How far apart the console and the controller may notice the same failure.
const SAME_FAILURE_MS: u64 = 30_000;
/// A shorter silence before a broker is fenced is not listed as a step of its own.
const SILENCE_MIN_MS: u64 = 100;

/// A current or past broker failure.
#[derive(Clone, Debug)]
pub(crate) struct BrokerOutage {
    pub broker: i32,
    /// When polling found the broker gone.
    pub at_ms: u64,
    /// When the broker failed, was fenced and was unfenced, from the active controller's recorded events.
    absence: Option<Absence>,
    /// The ID of the failover that explains this outage.
    pub failover: Option<u64>,
    /// Whether a partition had to wait for a leader, even after the broker was fenced.
    was_offline: bool,
    /// The partitions that the broker led before it failed.
    pub led: BTreeSet<PartitionName>,
    /// The partitions that had steady traffic before the failure and have had no writes since. The
    /// value is the first end offset seen under the new leader.
    waiting: BTreeMap<PartitionName, Option<i64>>,
    pub new_leaders_ms: Option<u64>,
    pub written_ms: Option<u64>,
    pub back_ms: Option<u64>,
    pub in_sync_ms: Option<u64>,
}

impl BrokerOutage {
    pub(crate) fn new(
        broker: i32,
        now_ms: u64,
        led: BTreeSet<PartitionName>,
        flows: &BTreeMap<Arc<str>, TopicProduceTracker>,
    ) -> Self {
        let busy = led.iter().filter(|(topic, partition)| {
            let flow = flows.get(topic.as_str());
            flow.is_some_and(|it| it.was_busy_since(*partition, now_ms.saturating_sub(BUSY_MS)))
        });
        let waiting = busy.map(|place| (place.clone(), None)).collect();
        Self {
            broker,
            at_ms: now_ms,
            absence: None,
            failover: None,
            was_offline: false,
            led,
            waiting,
            new_leaders_ms: None,
            written_ms: None,
            back_ms: None,
            in_sync_ms: None,
        }
    }

    /// When the broker was last known to work.
    pub(crate) fn began_ms(&self) -> u64 {
        self.absence.map_or(self.at_ms, |it| it.since_ms.min(self.at_ms))
    }

    /// Adopts the recorded times of the broker's latest absence and failover, if they belong to this
    /// outage.
    pub(crate) fn adopt_recorded(&mut self, absence: Absence, failover: Option<&Failover>) {
        let is_same = absence.fenced_ms.abs_diff(self.at_ms) < SAME_FAILURE_MS
            && absence.back_ms.is_none_or(|it| self.at_ms <= it)
            && self.back_ms.is_none_or(|it| absence.fenced_ms <= it);
        if !is_same {
            return;
        }
        self.absence = Some(absence);
        self.back_ms = self.back_ms.map(|polled| absence.back_ms.unwrap_or(polled));
        let failover = failover.filter(|it| absence.since_ms < it.ended_ms() + SILENCE_MIN_MS);
        self.failover = failover.map(|it| it.id);
        if self.new_leaders_ms.is_some() && !self.was_offline {
            self.new_leaders_ms =
                Some(failover.map_or(0, Failover::ended_ms).max(absence.fenced_ms));
        }
    }

    /// Updates the failover's progress from new metadata. `serves` is true if the failed broker is
    /// running and listed in the metadata again.
    pub(crate) fn observe_layout(&mut self, now_ms: u64, layout: &MetadataSnapshot, serves: bool) {
        self.led.retain(|place| layout.partition(place).is_some());
        self.waiting.retain(|place, _| self.led.contains(place));
        let has_leader = |place: &PartitionName| {
            let leader = layout.partition(place).and_then(|it| it.leader);
            leader.is_some_and(|it| it != self.broker || serves)
        };
        let is_offline = |place| layout.partition(place).is_some_and(|it| it.leader.is_none());
        self.was_offline |= self.new_leaders_ms.is_none() && self.led.iter().any(is_offline);
        if self.new_leaders_ms.is_none() && self.led.iter().all(has_leader) {
            self.new_leaders_ms = Some(now_ms);
        }
        if !serves {
            return;
        }
        self.back_ms.get_or_insert(now_ms);
        let mut partitions = layout.partitions();
        let in_sync = partitions
            .all(|(_, it)| !it.replicas.contains(&self.broker) || it.isr.contains(&self.broker));
        if in_sync {
            self.in_sync_ms.get_or_insert(now_ms);
        }
    }

    /// Checks a topic's new end offsets to detect when writes resume after the failover.
    pub(crate) fn observe_end_offsets(
        &mut self,
        now_ms: u64,
        topic: &Arc<str>,
        ends: &[(i32, i64)],
    ) {
        if self.new_leaders_ms.is_none() || self.waiting.is_empty() {
            return;
        }
        for (partition, offset) in ends {
            let place = (topic.to_string(), *partition);
            let Some(first) = self.waiting.get_mut(&place) else { continue };
            match *first {
                // Use the first end offset after the failover only as a baseline, because it may
                // include records from before the failure.
                None => *first = Some(*offset),
                Some(seen) if *offset > seen => drop(self.waiting.remove(&place)),
                Some(_) => {}
            }
        }
        if self.waiting.is_empty() {
            self.written_ms = Some(now_ms);
        }
    }

    /// The partitions on which writes have not resumed yet, whose end offsets are polled more
    /// often. Empty once `URGENT_MS` has passed since the failure.
    pub(crate) fn stalled_partitions(&self, now_ms: u64) -> impl Iterator<Item = &PartitionName> {
        let is_young = now_ms.saturating_sub(self.at_ms) < URGENT_MS;
        self.waiting.keys().filter(move |_| is_young)
    }

    /// Whether a recent failover is still waiting for new leaders or for writes to resume.
    pub(crate) fn is_failing_over(&self, now_ms: u64) -> bool {
        let is_open = self.new_leaders_ms.is_none() || !self.waiting.is_empty();
        is_open && now_ms.saturating_sub(self.at_ms) < URGENT_MS
    }

    /// Describes the failover of the broker's partitions in one sentence.
    pub(crate) fn summary(&self) -> String {
        let led = self.led.len();
        let its = if led == 1 {
            "Its partition has a".into()
        } else {
            format!("Its {} have", count_with_noun(led, "partition"))
        };
        match (led, self.new_leaders_ms, self.written_ms) {
            (0, _, _) => "It was not the leader of any partition.".into(),
            (1, None, _) => "Its partition is waiting for a new leader.".into(),
            (_, None, _) => {
                format!("Its {} are waiting for new leaders.", count_with_noun(led, "partition"))
            }
            (_, Some(_), Some(written)) => {
                let pause = duration(written.saturating_sub(self.began_ms()));
                let leaders = if led == 1 { "leader" } else { "leaders" };
                format!("{its} new {leaders}. Writes resumed after {pause}.")
            }
            (1, Some(_), None) => format!("{its} new leader."),
            (_, Some(_), None) => format!("{its} new leaders."),
        }
    }

    /// Lists the failover steps that have completed, and the step that is pending.
    pub(crate) fn milestones(&self, now_ms: u64) -> Vec<FailoverMilestone> {
        let broker = self.broker;
        let lost = format!("Broker {broker} lost");
        let began_ms = self.began_ms();
        let lost_ms = self.absence.map_or(self.at_ms, |it| it.fenced_ms);
        let mut steps = match began_ms + SILENCE_MIN_MS <= lost_ms.min(self.at_ms) {
            true => vec![
                (Some(began_ms), format!("Last heartbeat of broker {broker}"), String::new()),
                (Some(lost_ms), lost, String::new()),
            ],
            false => vec![(Some(began_ms), lost, String::new())],
        };
        if !self.led.is_empty() {
            let done = format!("New leaders for {}", count_with_noun(self.led.len(), "partition"));
            steps.push((self.new_leaders_ms, done, "Waiting for new leaders".into()));
        }
        if self.written_ms.is_some() || !self.waiting.is_empty() {
            let waits = "Waiting for writes to resume".into();
            steps.push((self.written_ms, "Writes resumed".into(), waits));
        }
        let waits = format!("Waiting for broker {broker} to rejoin");
        steps.push((self.back_ms, format!("Broker {broker} is back"), waits));
        let waits = format!("Broker {broker} is catching up");
        steps.push((self.in_sync_ms, "All replicas in sync".into(), waits));
        let done = steps.iter().filter(|(at, ..)| at.is_some()).count();
        // Sort the failover steps by when they were observed, with pending steps last.
        steps.sort_by_key(|(at, ..)| at.unwrap_or(u64::MAX));
        let step = |(at, done, waits): (Option<u64>, String, String)| FailoverMilestone {
            after_ms: at.unwrap_or(now_ms).saturating_sub(began_ms),
            text: if at.is_some() { done } else { waits },
            waits: at.is_none(),
        };
        steps.into_iter().take(done + 1).map(step).collect()
    }
}

#[cfg(test)]
mod tests {
    use admin_client::snapshot::{Partition, Topic};

    use super::*;

    fn layout(leaders: [Option<i32>; 2], isr: &[i32]) -> MetadataSnapshot {
        let partition = |(index, leader): (usize, &Option<i32>)| Partition {
            index: index as i32,
            leader: *leader,
            leader_epoch: 0,
            replicas: vec![1, 2],
            isr: isr.to_vec(),
        };
        let partitions = leaders.iter().enumerate().map(partition).collect();
        let topic = Topic { partitions, ..Default::default() };
        MetadataSnapshot { topics: [("orders".into(), topic)].into(), ..Default::default() }
    }

    #[test]
    fn failover_steps_are_listed_in_the_order_observed() {
        let orders: Arc<str> = "orders".into();
        let mut flow = TopicProduceTracker::default();
        // Only partition 1 has steady traffic. Partition 0 gets only an occasional record.
        flow.update_ends_and_count_appended(0, &[(0, 4), (1, 0)]);
        flow.update_ends_and_count_appended(500, &[(0, 4), (1, 5)]);
        flow.update_ends_and_count_appended(1000, &[(0, 5), (1, 10)]);
        let flows = BTreeMap::from([(orders.clone(), flow)]);
        let led = BTreeSet::from([0, 1].map(|partition| (orders.to_string(), partition)));
        let mut outage = BrokerOutage::new(2, 1500, led, &flows);
        let texts = |outage: &BrokerOutage| {
            let steps = outage.milestones(9_000).into_iter();
            steps.map(|it| (it.after_ms, it.text, it.waits)).collect::<Vec<_>>()
        };
        assert_eq!(texts(&outage)[1], (7_500, "Waiting for new leaders".into(), true));
        assert_eq!(outage.summary(), "Its 2 partitions are waiting for new leaders.");

        outage.observe_layout(1600, &layout([Some(1), None], &[1]), false);
        assert_eq!(outage.new_leaders_ms, None, "one has none yet");
        outage.observe_layout(1620, &layout([Some(1), Some(1)], &[1]), false);
        assert_eq!(outage.summary(), "Its 2 partitions have new leaders.");
        assert_eq!(outage.stalled_partitions(1620).count(), 1);
        outage.observe_end_offsets(1650, &orders, &[(0, 5), (1, 12)]);
        assert_eq!(outage.written_ms, None, "that may have been written before");
        outage.observe_end_offsets(1700, &orders, &[(1, 13)]);
        assert_eq!(
            outage.summary(),
            "Its 2 partitions have new leaders. Writes resumed after 200 ms."
        );
        assert!(!outage.is_failing_over(1700));

        outage.observe_layout(5000, &layout([Some(1), Some(1)], &[1]), true);
        outage.observe_layout(6500, &layout([Some(1), Some(1)], &[1, 2]), true);
        let expected = [
            (0, "Broker 2 lost"),
            (120, "New leaders for 2 partitions"),
            (200, "Writes resumed"),
            (3_500, "Broker 2 is back"),
            (5_000, "All replicas in sync"),
        ];
        let expected = expected.map(|(after, text)| (after, text.to_owned(), false));
        assert_eq!(texts(&outage), expected);
    }
}

//! Runs the demo's three consumer groups: analytics, recommendations and fraud detection.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use util::locks::lock;
use util::wait_limit;

use crate::event::{PublishedEvent, Topic};
use crate::fraud::{Detector, TimeResolution};
use crate::group::{GroupContext, GroupReport, RunningConsumerGroup};
use crate::ledger::DeliveryLedger;
use crate::publish::PartitionCounts;
use crate::readback::LiveDeliveryCheck;
use crate::recommendations::Recommender;
use crate::sales::SalesProcessor;
use crate::verdict::FlaggedPurchases;

/// How long to wait for the groups to join before producing.
const JOIN_LIMIT: Duration = Duration::from_secs(10);

/// How long the groups may take to catch up.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);

/// How many recent alerts are shown.
const LAST_ALERTS: usize = 3;

/// The state of the fraud detection consumer group: the detector, and the events that it flagged.
pub(crate) struct FraudProcessor {
    pub detector: Detector,
    flagged: Vec<u64>,
    /// The latest fraud alerts, the newest first.
    pub last_alerts: VecDeque<String>,
}

impl FraudProcessor {
    fn observe(&mut self, published: &PublishedEvent) {
        if let Some(alert) = self.detector.score_and_learn(&published.event) {
            self.flagged.push(published.sequence);
            self.last_alerts.push_front(alert.to_string());
            self.last_alerts.truncate(LAST_ALERTS);
        }
    }

    pub(crate) fn flagged_purchases(&self) -> FlaggedPurchases {
        FlaggedPurchases {
            sequences: self.flagged.clone(),
            judged: self.detector.purchases_checked(),
            traces: self.detector.signal_counts().clone(),
        }
    }
}

/// The three consumer groups.
pub(crate) struct Groups {
    pub analytics: RunningConsumerGroup<SalesProcessor>,
    pub recommendations: RunningConsumerGroup<Recommender>,
    pub fraud: RunningConsumerGroup<FraudProcessor>,
}

impl Groups {
    pub(crate) fn start(
        setting: &GroupContext,
        times: TimeResolution,
        readback: &Arc<Mutex<LiveDeliveryCheck>>,
    ) -> anyhow::Result<Groups> {
        const PURCHASES: &[Topic] = &[Topic::Transactions];
        let processor = FraudProcessor {
            detector: Detector::new(times),
            flagged: Vec::new(),
            last_alerts: VecDeque::new(),
        };
        Ok(Groups {
            analytics: RunningConsumerGroup::start(
                "live-analytics",
                &Topic::ALL,
                setting,
                SalesProcessor::new(Arc::clone(readback)),
                SalesProcessor::observe,
            )?,
            recommendations: RunningConsumerGroup::start(
                "recommendations",
                PURCHASES,
                setting,
                Recommender::new(),
                |core, published, _, _| core.observe(&published.event),
            )?,
            fraud: RunningConsumerGroup::start(
                "fraud-detection",
                PURCHASES,
                setting,
                processor,
                |core, published, _, _| core.observe(published),
            )?,
        })
    }

    /// Waits until all partitions are assigned in every group, so that the display has data from
    /// the start.
    ///
    /// A group that joins later misses nothing, because it reads from the beginning.
    pub(crate) async fn wait_until_joined(&self, partitions: &PartitionCounts) {
        let count = |topics: &[Topic]| -> usize {
            topics.iter().map(|topic| partitions.0[topic.index()] as usize).sum()
        };
        let deadline = Instant::now() + JOIN_LIMIT;
        while Instant::now() < deadline
            && (self.analytics.assigned_partition_count() < count(self.analytics.topics())
                || self.recommendations.assigned_partition_count()
                    < count(self.recommendations.topics())
                || self.fraud.assigned_partition_count() < count(self.fraud.topics()))
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until all groups have caught up, stops them, and returns their reports.
    pub(crate) async fn catch_up_and_stop(
        &mut self,
        stop: &AtomicBool,
        ledger: &Mutex<DeliveryLedger>,
    ) -> anyhow::Result<Vec<GroupReport>> {
        let ends: HashMap<(Topic, i32), i64> = Topic::ALL
            .into_iter()
            .flat_map(|topic| {
                let ends = lock(ledger).acknowledged_end_offsets(topic);
                ends.into_iter().map(move |(partition, end)| ((topic, partition), end))
            })
            .collect();
        let caught_up = |topics: &[Topic], positions: &HashMap<(Topic, i32), i64>| {
            ends.iter()
                .filter(|((topic, _), _)| topics.contains(topic))
                .all(|(place, end)| positions.get(place).is_some_and(|position| position >= end))
        };
        let deadline = Instant::now() + wait_limit(CATCH_UP_LIMIT);
        while Instant::now() < deadline
            && !(caught_up(self.analytics.topics(), &self.analytics.positions())
                && caught_up(self.recommendations.topics(), &self.recommendations.positions())
                && caught_up(self.fraud.topics(), &self.fraud.positions()))
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        stop.store(true, Ordering::Relaxed);
        self.analytics.wait_for_members_to_exit().await?;
        self.recommendations.wait_for_members_to_exit().await?;
        self.fraud.wait_for_members_to_exit().await?;
        let ledger = lock(ledger);
        Ok(vec![
            self.analytics.report(&ledger),
            self.recommendations.report(&ledger),
            self.fraud.report(&ledger),
        ])
    }
}

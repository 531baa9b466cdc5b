//! Runs one of the demo's consumer groups. Its members pass events to a shared event processor
//! (called the core), which does no IO.
//!
//! Records may be redelivered after a rebalance, and the processor must not count them twice. The
//! group therefore tracks the processed offset of each partition, and counts redeliveries
//! separately.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use admin_client::Bootstrap;
use anyhow::Context;
use lab::client::{self, Settings};
use lab::publisher::RunClock;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{BorrowedMessage, Message};
use serde::Serialize;
use tokio::task::JoinHandle;
use util::locks;
use util::words::plain_count_with_noun;

use crate::event::{PublishedEvent, Topic};
use crate::ledger::{DeliveryLedger, RecordPosition};

/// The number of consumers in each group.
const MEMBERS: usize = 2;

/// Processes one event, given its position in the log and the second of the run in which it
/// arrived.
type EventHandler<C> = fn(&mut C, &PublishedEvent, RecordPosition, u64);

/// The client settings and run state that the demo's three consumer groups share.
#[derive(Clone)]
pub(crate) struct GroupContext {
    pub bootstrap: Bootstrap,
    pub settings: Settings,
    pub run: String,
    pub clock: RunClock,
    pub stop: Arc<AtomicBool>,
}

pub(crate) struct RunningConsumerGroup<C> {
    name: &'static str,
    topics: &'static [Topic],
    state: Arc<Mutex<GroupProgress<C>>>,
    members: Vec<JoinHandle<()>>,
}

struct GroupProgress<C> {
    core: C,
    positions: HashMap<(Topic, i32), i64>,
    consumed: u64,
    redelivered: u64,
    unreadable: u64,
    last_error: Option<String>,
    /// The number of partitions assigned to each member.
    assigned: [usize; MEMBERS],
}

/// The results of one consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupReport {
    /// The group's id.
    pub group: &'static str,
    /// The number of this run's events that the group processed, excluding redeliveries.
    pub consumed: u64,
    /// The number of events that the group received again and skipped.
    pub redelivered: u64,
    /// The number of acknowledged events that the group had not processed when the run ended.
    pub behind: u64,
    /// The client's last error, if the group did not finish.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

impl<C: Send + 'static> RunningConsumerGroup<C> {
    /// Starts the members of a group.
    pub(crate) fn start(
        name: &'static str,
        topics: &'static [Topic],
        setting: &GroupContext,
        core: C,
        observe: EventHandler<C>,
    ) -> anyhow::Result<RunningConsumerGroup<C>> {
        let state = Arc::new(Mutex::new(GroupProgress {
            core,
            positions: HashMap::new(),
            consumed: 0,
            redelivered: 0,
            unreadable: 0,
            last_error: None,
            assigned: [0; MEMBERS],
        }));
        let members = (0..MEMBERS)
            .map(|index| {
                let consumer: BaseConsumer = client::config(&setting.bootstrap, &setting.settings)
                    .set("group.id", name)
                    .set("client.id", format!("{name}-{index}"))
                    .set("auto.offset.reset", "earliest")
                    .set("auto.commit.interval.ms", "1000")
                    .create()
                    .context("cannot create a Kafka consumer")?;
                let names: Vec<&str> = topics.iter().map(|topic| topic.name()).collect();
                consumer.subscribe(&names).with_context(|| format!("{name} cannot subscribe"))?;
                let state = Arc::clone(&state);
                let member = Member { index, consumer, setting: setting.clone(), state, observe };
                Ok(tokio::task::spawn_blocking(move || member.run()))
            })
            .collect::<anyhow::Result<_>>()?;
        Ok(RunningConsumerGroup { name, topics, state, members })
    }

    fn state(&self) -> MutexGuard<'_, GroupProgress<C>> {
        locks::lock(&self.state)
    }

    pub(crate) fn with_processor<T>(&self, look: impl FnOnce(&C) -> T) -> T {
        look(&self.state().core)
    }

    /// The topics that the group subscribes to.
    pub(crate) fn topics(&self) -> &'static [Topic] {
        self.topics
    }

    pub(crate) fn assigned_partition_count(&self) -> usize {
        self.state().assigned.iter().sum()
    }

    /// One more than the last offset processed, per partition.
    pub(crate) fn positions(&self) -> HashMap<(Topic, i32), i64> {
        self.state().positions.clone()
    }

    /// Waits for the group's consumers to exit. The caller must already have set the stop flag.
    pub(crate) async fn wait_for_members_to_exit(&mut self) -> anyhow::Result<()> {
        for member in self.members.drain(..) {
            member.await.with_context(|| format!("a member of {} crashed", self.name))?;
        }
        Ok(())
    }

    /// Builds the group's report by comparing the events that it processed with the acknowledged
    /// events in `ledger`.
    pub(crate) fn report(&self, ledger: &DeliveryLedger) -> GroupReport {
        let state = self.state();
        let position = |topic, partition| {
            state.positions.get(&(topic, partition)).copied().unwrap_or_default()
        };
        let beyond = ledger.consumer_lag(self.topics, position);
        // Compare the number of processed events with the number acknowledged, because events that
        // the group skipped do not show up as offset lag.
        let missing = ledger.acknowledged_in(self.topics).saturating_sub(state.consumed);
        let behind = beyond.max(missing);
        let unreadable = (state.unreadable > 0).then(|| {
            format!("skipped {}", plain_count_with_noun(state.unreadable, "malformed record"))
        });
        GroupReport {
            group: self.name,
            consumed: state.consumed,
            redelivered: state.redelivered,
            behind,
            last_error: unreadable.or_else(|| state.last_error.clone()).filter(|_| behind > 0),
        }
    }
}

struct Member<C> {
    index: usize,
    consumer: BaseConsumer,
    setting: GroupContext,
    state: Arc<Mutex<GroupProgress<C>>>,
    observe: EventHandler<C>,
}

impl<C> Member<C> {
    fn run(self) {
        let state = || locks::lock(&self.state);
        while !self.setting.stop.load(Ordering::Relaxed) {
            match self.consumer.poll(Duration::from_millis(100)) {
                // Refresh the assigned partition count, because an empty poll may have handled a
                // rebalance.
                None => {
                    let assigned = self.consumer.assignment().map_or(0, |list| list.count());
                    state().assigned[self.index] = assigned;
                }
                Some(Ok(message)) => self.process(&message),
                Some(Err(error)) => state().last_error = Some(error.to_string()),
            }
        }
    }

    fn process(&self, message: &BorrowedMessage<'_>) {
        let Some(topic) = Topic::from_name(message.topic()) else { return };
        let second = self.setting.clock.now_us() / 1_000_000;
        let published: Option<PublishedEvent> =
            message.payload().and_then(|bytes| serde_json::from_slice(bytes).ok());
        let mut state = locks::lock(&self.state);
        let state = &mut *state;
        let position = state.positions.entry((topic, message.partition())).or_default();
        if message.offset() < *position {
            state.redelivered += 1;
            return;
        }
        *position = message.offset() + 1;
        match published {
            Some(published) if published.run == self.setting.run => {
                state.consumed += 1;
                let (partition, offset) = (message.partition(), message.offset());
                let place = RecordPosition { topic, partition, offset };
                (self.observe)(&mut state.core, &published, place, second);
            }
            // Skip records that an earlier run of the demo produced.
            Some(_) => {}
            None => state.unreadable += 1,
        }
    }
}

//! Carries out a plan: submits its moves a window at a time, throttles them, and plans a move again
//! if its target is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Result;
use kafka::ErrorCode;
use kafka::messages::MetadataResponse;
use uuid::Uuid;

use crate::copies::CatchUpTracker;
use crate::move_window::{MoveWindow, PartitionView};
use crate::placement::throttles::Ownership;
use crate::placement::{self, LeavingReplica, Placement};
use crate::{Client, PartitionName, check_error_code};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often to look for leaders and targets that have failed.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Who chose the replicas of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The user. The partitions get an explicit assignment.
    User,
    /// The planner, for a balanced cluster or a new replication factor.
    Balance,
    /// The planner, which must keep this broker empty.
    Drain(i32),
    /// Nobody: the partitions keep their replicas, and lose their explicit assignment.
    Release,
}

/// The progress of a reassignment.
#[derive(Clone, Copy, Debug)]
pub struct MoveProgress {
    pub partitions_left: usize,
    /// The bytes copied so far by the adding replicas of ongoing reassignments.
    pub bytes_in_flight: u64,
}

struct Mover<'a> {
    client: &'a mut Client,
    window: MoveWindow,
    origin: Origin,
    throttle: Option<u64>,
    ownership: Ownership,
    was_throttled: bool,
    /// The brokers that were lost as a target. Each is tried once, so that replanning ends.
    avoided: BTreeSet<i32>,
}

impl Client {
    /// Reassigns partitions and waits for completion. `throttle` is in bytes per second per broker.
    /// If some moves cannot complete, the others still do, and the error is [`crate::IncompleteMoves`].
    pub async fn reassign_and_wait(
        &mut self,
        moves: &[Placement],
        origin: Origin,
        throttle: Option<u64>,
        progress: impl FnMut(MoveProgress),
    ) -> Result<()> {
        let window = MoveWindow::new(moves, matches!(origin, Origin::Balance | Origin::Drain(_)));
        let (topics, ownership) = (window.topics(), self.throttle_ownership());
        let avoided = BTreeSet::from_iter(match origin {
            Origin::Drain(id) => Some(id),
            _ => None,
        });
        let was_throttled = throttle.is_some();
        let mut mover =
            Mover { client: self, window, origin, throttle, ownership, was_throttled, avoided };
        let timeout = mover.run(progress).await?;
        let Mover { window, was_throttled, .. } = mover;
        // Without the permission to describe configs, this user cannot have set a throttle.
        if was_throttled || ownership == Ownership::Recorded {
            let restored = self.restore_rates_if_idle(ownership).await;
            restored.or_else(|error| if was_throttled { Err(error) } else { Ok(()) })?;
        }
        self.wait_for_propagation(&topics).await;
        window.finish().map_err(|error| match timeout {
            Some(timeout) => anyhow::Error::new(error).context(timeout),
            None => error.into(),
        })
    }
}

impl Mover<'_> {
    /// Returns when nothing is left to wait for, or with the error of a timeout.
    async fn run(
        &mut self,
        mut progress: impl FnMut(MoveProgress),
    ) -> Result<Option<anyhow::Error>> {
        let mut copies = CatchUpTracker::new(&self.client.wait_policy);
        let mut looked_at: Option<Instant> = None;
        loop {
            let (left, running) = (self.window.partitions_left(), self.window.running());
            if looked_at.is_none_or(|it| it.elapsed() >= LOOK_INTERVAL)
                || self.window.has_unconfirmed_results()
                || self.client.count_ongoing(running.keys()).await? < running.len()
            {
                self.look().await?;
                looked_at = Some(Instant::now());
            }
            let has_started = self.start_moves().await?;
            let partitions_left = self.window.partitions_left();
            progress(MoveProgress {
                partitions_left,
                bytes_in_flight: copies.lagging_replica_bytes(),
            });
            if self.window.is_over(Instant::now()) {
                return Ok(None);
            }
            if has_started || partitions_left < left {
                copies = CatchUpTracker::new(&self.client.wait_policy);
            }
            let running = self.window.running();
            let waited = match self.window.obstacle_of_all() {
                Some(reason) => copies.report_stall_or_time_out(&reason),
                None if running.is_empty() => Ok(()),
                None => copies.check_progress(self.client, &running).await,
            };
            if let Err(timeout) = waited {
                return Ok(Some(timeout));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Updates the window from the cluster, and removes the throttles of the moves that have ended.
    async fn look(&mut self) -> Result<()> {
        let topics = self.window.topics();
        let (layout, metadata) = self.client.fetch_layout_of_existing(Some(&topics)).await?;
        let health = partition_health(&metadata)?;
        let view = |name: &PartitionName| {
            let target = layout.partitions[layout.index_of(&name.0, name.1)?].replicas.clone();
            let adding = layout.adding.get(name).map(|it| it.keys().copied().collect());
            let (topic_id, has_leader, offline) = health.get(&(&*name.0, name.1))?;
            Some(PartitionView {
                topic_id: *topic_id,
                target,
                adding,
                has_leader: *has_leader,
                offline: offline.to_vec(),
            })
        };
        let ended = self.window.observe(view, |id| layout.brokers.is_down(id), Instant::now());
        // An interrupted command may have left throttles, so remove them even if this one set none.
        self.was_throttled |= match self.client.unthrottle(&ended, self.ownership).await {
            Err(_) if self.throttle.is_none() => false,
            listed => listed?,
        };
        let lost = self.window.take_lost_targets(Instant::now());
        if !lost.is_empty() {
            self.plan_again(lost).await?;
        }
        Ok(())
    }

    /// Gives each of these moves a new target in place of a lost one, if there is any.
    async fn plan_again(&mut self, lost: Vec<(Placement, i32)>) -> Result<()> {
        let (mut layout, _) = self.client.fetch_layout_of_existing(None).await?;
        self.client.add_disks(&mut layout).await;
        self.avoided.extend(lost.iter().map(|it| it.1));
        self.avoided.iter().for_each(|id| layout.brokers.exclude(*id));
        for ((topic, partition), replicas) in self.window.waiting() {
            layout.assume_submitted(topic, *partition, replicas);
        }
        let replicas = Vec::from_iter(lost.iter().filter_map(|(it, broker)| {
            Some(LeavingReplica {
                index: layout.index_of(&it.topic, it.partition)?,
                broker: *broker,
            })
        }));
        for planned in placement::replace(&layout, &replicas, &[], usize::MAX).moves {
            self.window.retarget(planned);
        }
        Ok(())
    }

    /// Returns whether it submitted any.
    async fn start_moves(&mut self) -> Result<bool> {
        let moves = self.window.take_startable();
        if moves.is_empty() {
            return Ok(false);
        }
        if let Some(rate) = self.throttle {
            self.client.throttle(&moves, rate, self.ownership).await?;
        }
        let changes = moves.into_iter().map(|it| (it.name(), Some(it.replicas)));
        let rejected = self.client.submit_reassignments(changes, self.origin).await?;
        if self.throttle.is_some() {
            let names = Vec::from_iter(rejected.iter().map(|it| it.0.clone()));
            self.client.unthrottle(&names, self.ownership).await?;
        }
        for (name, error) in rejected {
            self.window.reject(name, error);
        }
        Ok(true)
    }
}

/// Each partition's topic ID, whether it has a leader, and its offline replicas.
type PartitionHealth<'a> = BTreeMap<(&'a str, i32), (Uuid, bool, &'a [i32])>;

/// Fails if Metadata rejects a topic for another reason than its deletion.
fn partition_health(metadata: &MetadataResponse) -> Result<PartitionHealth<'_>> {
    let mut health = BTreeMap::new();
    for topic in &metadata.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            check_error_code(format!("cannot describe topic '{name}'"), topic.error_code, None)?;
        }
        for it in &topic.partitions {
            health.insert(
                (name, it.partition_index),
                (topic.topic_id, it.leader_id >= 0, &it.offline_replicas[..]),
            );
        }
    }
    Ok(health)
}

//! Finds the critical path of a partition's write outage: the server events that set its duration.

use recorder::{
    CommitCause, Event, EventCategory, LeaderState, MetadataPosition, PartitionId, Server,
};

use crate::control::{MetadataCommit, add_detection_steps, add_downtime_steps, add_takeover_steps};
use crate::path::{CriticalPathBuilder, CriticalPathSteps, Outage, OutagePhase, RESPONSE_US};
use crate::recording::{CLOCK_ERROR_US, RecordedEvent, events_between, server_events_until};

/// A leader or ISR change (a `PartitionChanged` event) that may have unblocked a partition's
/// writes.
pub(crate) struct PartitionChange<'a> {
    recorded: &'a RecordedEvent,
    position: MetadataPosition,
    before: &'a LeaderState,
    after: &'a LeaderState,
    min_isr: usize,
}

/// Explains an interval in which a partition acknowledged no record. `events` is in chronological
/// order.
pub fn explain_write_outage(
    events: &[RecordedEvent],
    partition: &PartitionId,
    outage: Outage,
) -> CriticalPathSteps {
    let (events, mut path) = (outage.select_events(events), CriticalPathBuilder::new(outage));
    let own: Vec<&RecordedEvent> = events
        .iter()
        .filter(|it| {
            it.event.partition() == Some(partition) && it.event.scope() == EventCategory::Partition
        })
        .collect();
    // A failover is over once a record that was appended after it has been committed.
    let recovered = own.windows(2).rposition(|pair| {
        matches!(pair[0].event, Event::FirstAppend { .. } | Event::HighWatermarkAdvanced { .. })
            && matches!(pair[1].event, Event::HighWatermarkAdvanced { .. })
            && pair[1].at_us + CLOCK_ERROR_US < outage.from_us
    });
    let own = &own[recovered.map_or(0, |it| it + 2)..];
    let has_failover = add_failover_steps(&mut path, events, own);
    let since =
        events_between(events, path.now_us().max(outage.from_us), outage.to_us + CLOCK_ERROR_US);
    let delayed = since.iter().rev().find_map(|it| match &it.event {
        Event::ProduceDelayed { partition: id, waited_us } if id == partition => {
            Some((it, *waited_us))
        }
        _ => None,
    });
    if !has_failover {
        path.start_at_stall_if_empty();
        let back = since.iter().rfind(|it| {
            matches!(it.server, Server::Broker(_))
                && matches!(it.event, Event::Resumed | Event::Repaired)
        });
        back.into_iter().for_each(|it| path.extend_to_event(OutagePhase::Downtime, it, &[]));
    }
    if let Some((acknowledged, waited_us)) =
        delayed.filter(|_| !has_failover || path.remaining_us() > RESPONSE_US)
    {
        let received_us = acknowledged.at_us.saturating_sub(waited_us);
        if path.now_us() + CLOCK_ERROR_US < received_us {
            path.add_step(
                OutagePhase::Client,
                received_us,
                &acknowledged.server,
                &"received the batch",
                &[],
            );
        }
        path.extend_to_event(OutagePhase::Replicate, acknowledged, &[]);
    }
    let has_responded = path.last_phase() == Some(OutagePhase::Replicate);
    path.finish(has_responded)
}

/// Adds and returns the leader and ISR changes among `own`, the events of one partition.
pub(crate) fn add_leader_changes<'a>(
    path: &mut CriticalPathBuilder,
    events: &[RecordedEvent],
    own: &[&'a RecordedEvent],
) -> Vec<PartitionChange<'a>> {
    let mut changes = Vec::from_iter(own.iter().filter_map(|it| PartitionChange::from_event(it)));
    changes.sort_by_key(|it| it.position);
    changes.iter().for_each(|it| it.add_to_path(path, events));
    changes
}

/// Adds the leader and ISR changes among `own`, the events of one partition, and the first write
/// after the last of them. Returns false if there is no such change.
fn add_failover_steps(
    path: &mut CriticalPathBuilder,
    events: &[RecordedEvent],
    own: &[&RecordedEvent],
) -> bool {
    let changes = add_leader_changes(path, events, own);
    let Some(last) = changes.last() else { return false };
    let progress = own.iter().skip_while(|it| !std::ptr::eq(**it, last.recorded));
    let progress = Vec::from_iter(progress.filter(|it| it.server == last.recorded.server));
    let append = progress.iter().find(|it| matches!(it.event, Event::FirstAppend { .. }));
    let mut advances =
        progress.iter().filter(|it| matches!(it.event, Event::HighWatermarkAdvanced { .. }));
    // Check whether an ISR shrink alone unblocked the writes. The producer's requests were then
    // already waiting on this leader, so no time is attributed to the client.
    let is_released =
        !changes.iter().any(|it| it.changes_leader()) && last.min_isr <= last.before.isr.len();
    let release = advances
        .clone()
        .next()
        .filter(|it| is_released && append.is_none_or(|append| it.at_us <= append.at_us));
    release.into_iter().for_each(|it| path.extend_to_event(OutagePhase::Replicate, it, &[]));
    // The client may have given up on the request that was released.
    if release.is_none() || path.remaining_us() > RESPONSE_US {
        if let Some(append) = append {
            add_downtime_steps(path, events, append.server, append.at_us);
            path.extend_to_event(OutagePhase::Client, append, &[]);
        }
        advances
            .next_back()
            .into_iter()
            .for_each(|it| path.extend_to_event(OutagePhase::Replicate, it, &[]));
    }
    true
}

impl<'a> PartitionChange<'a> {
    fn from_event(recorded: &'a RecordedEvent) -> Option<Self> {
        let Event::PartitionChanged { position, before, after, min_isr, .. } = &recorded.event
        else {
            return None;
        };
        let change = Self { recorded, position: *position, before, after, min_isr: *min_isr };
        after.may_unblock_produce(before, *min_isr).then_some(change)
    }

    fn changes_leader(&self) -> bool {
        self.before.leader != self.after.leader
    }

    fn removes_broker(&self, broker: i32) -> bool {
        self.before.isr.contains(&broker) && !self.after.isr.contains(&broker)
            || self.changes_leader() && self.before.leader == Some(broker)
    }

    /// Scores how well the controller command `cause` explains this leader or ISR change: 0 not at
    /// all, 1 plausibly, 2 if the command names a broker whose role changed.
    fn score_cause(&self, cause: CommitCause) -> u8 {
        match cause {
            CommitCause::Fence { broker }
            | CommitCause::Register { broker }
            | CommitCause::ControlledShutdown { broker }
            | CommitCause::ReplicaState { broker }
                if self.removes_broker(broker) =>
            {
                2
            }
            CommitCause::Unfence { broker } | CommitCause::ReplicaState { broker }
                if self.before.leader.is_none() && self.after.leader == Some(broker) =>
            {
                2
            }
            CommitCause::AlterPartition { broker } if self.before.leader == Some(broker) => 1,
            CommitCause::Election | CommitCause::Recovery | CommitCause::Reconcile
                if self.changes_leader() =>
            {
                1
            }
            _ => 0,
        }
    }

    fn add_to_path(&self, path: &mut CriticalPathBuilder, events: &[RecordedEvent]) {
        let (leader, position) = (self.recorded.server, self.position);
        let applied =
            server_events_until(events, leader, u64::MAX).filter_map(|it| match it.event {
                Event::MetadataApplied { position, .. } => Some((position, it.at_us)),
                _ => None,
            });
        // Search all controller commits since the broker's previous metadata update for the cause
        // of this change, because one update can contain several commits.
        let previous = applied.clone().map(|(it, _)| it).rfind(|it| *it < position);
        let commits = events.iter().filter_map(MetadataCommit::from_event);
        let commits = commits.filter(|it| previous < Some(it.position) && it.position <= position);
        let found = commits
            .filter_map(|it| Some((*it.causes.iter().max_by_key(|it| self.score_cause(**it))?, it)))
            .filter(|(cause, _)| self.score_cause(*cause) > 0)
            .max_by_key(|(cause, _)| self.score_cause(*cause));
        let phase = match found {
            Some((cause, commit)) => {
                let is_new =
                    add_takeover_steps(path, events, commit.position.epoch, commit.recorded.at_us);
                add_downtime_steps(path, events, commit.recorded.server, commit.recorded.at_us);
                if !(is_new && cause == CommitCause::Reconcile) {
                    self.add_steps_leading_to_cause(path, events, &commit, cause);
                }
                commit.add_to_path(path, events);
                OutagePhase::Publish
            }
            None => OutagePhase::Unexplained,
        };
        // End the metadata propagation step at the earlier of two times: the partition's next event
        // on this broker, or the broker's completion of the metadata update. After that update, the
        // broker's Metadata responses name the new leader.
        let published = applied.clone().find(|(it, _)| *it == position);
        let served = server_events_until(events, leader, u64::MAX).find(|it| {
            self.recorded.at_us < it.at_us
                && it.event.partition() == self.recorded.event.partition()
        });
        let at_us = published.map(|(_, at_us)| served.map_or(at_us, |it| it.at_us.min(at_us)));
        path.add_step(
            phase,
            at_us.unwrap_or(self.recorded.at_us),
            &leader,
            &self.recorded.event,
            &[],
        );
    }

    /// Adds the steps that led up to the controller command `cause`, such as failure detection.
    fn add_steps_leading_to_cause(
        &self,
        path: &mut CriticalPathBuilder,
        events: &[RecordedEvent],
        commit: &MetadataCommit<'_>,
        cause: CommitCause,
    ) {
        let controller = commit.recorded.server;
        let trigger = commit.trigger(events, cause);
        if let Some(failed) = trigger.filter(|it| matches!(it.event, Event::BrokerFailed { .. })) {
            return add_detection_steps(path, events, failed);
        }
        let is_expansion = self.before.isr.iter().all(|it| !self.removes_broker(*it));
        let (phase, settings): (OutagePhase, &[&str]) = match (cause, trigger) {
            (CommitCause::Fence { .. } | CommitCause::ControlledShutdown { .. }, Some(_)) => {
                (OutagePhase::Detect, &[])
            }
            (CommitCause::ReplicaState { broker }, _) if self.removes_broker(broker) => {
                (OutagePhase::Detect, &[])
            }
            (
                CommitCause::Unfence { .. }
                | CommitCause::ReplicaState { .. }
                | CommitCause::Recovery,
                _,
            ) => {
                add_downtime_steps(path, events, self.recorded.server, commit.began_us);
                (OutagePhase::Downtime, &[])
            }
            (CommitCause::AlterPartition { .. }, _) if is_expansion => {
                for id in self.after.isr.iter().filter(|it| !self.before.isr.contains(it)) {
                    add_downtime_steps(path, events, Server::Broker(*id), commit.began_us);
                }
                (OutagePhase::IsrRecovery, &[])
            }
            (CommitCause::AlterPartition { .. }, _) => {
                (OutagePhase::Detect, &["replica.lag.time.max.ms", "broker.session.timeout.ms"])
            }
            (CommitCause::Register { broker }, _) => {
                add_downtime_steps(path, events, Server::Broker(broker), commit.began_us);
                (OutagePhase::Detect, &[])
            }
            _ => (OutagePhase::Unexplained, &[]),
        };
        match trigger {
            Some(trigger) => path.extend_to_event(phase, trigger, settings),
            None => path.add_step(
                phase,
                commit.began_us,
                &controller,
                &format!("began to process {cause}"),
                settings,
            ),
        }
    }
}

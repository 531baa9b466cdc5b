//! The outages that need no election: a paused server, a slow commit, and partitions that cannot
//! be written to.

use recorder::{CommitCause, Event, MetadataPosition, SLOW_COMMIT_US, Server};
use util::words::{capitalize, count_with_noun};

use crate::control::{MetadataCommit, add_downtime_steps};
use crate::failovers::{Failover, IncidentKind};
use crate::path::OutagePhase;
use crate::recording::{RecordedEvent, events_between};
use crate::terms::{pause_start_us, was_serving};

/// A registration this close to either end of a pause may be with the paused controller.
const REGISTRATION_US: u64 = 150_000;

/// The pause of a serving controller or broker, or the slow commit, that ends with `recorded`.
pub(crate) fn ended_by(events: &[RecordedEvent], recorded: &RecordedEvent) -> Option<Failover> {
    let server = recorded.server;
    if let Some(began_us) = pause_start_us(recorded) {
        let title = capitalize(&format!("{server} was paused"));
        let mut found = Failover::new(IncidentKind::Stall, title, vec![server], began_us);
        // A broker that registers meanwhile has found another controller.
        let until_us = recorded.at_us.saturating_sub(REGISTRATION_US);
        let during = events_between(events, began_us + REGISTRATION_US, until_us);
        let replaced = during.iter().find(|it| it.event == Event::ControllerConnected);
        match replaced.filter(|_| matches!(server, Server::Controller(_))) {
            Some(connected) => found.path.extend_to_event(OutagePhase::Unexplained, connected, &[]),
            None => found.path.extend_to_event(OutagePhase::Downtime, recorded, &[]),
        }
        return was_serving(events, server, began_us).then_some(found);
    }
    let commit = MetadataCommit::from_event(recorded)
        .filter(|it| it.decided_us + SLOW_COMMIT_US <= recorded.at_us)?;
    let title = "The metadata store was slow to commit".into();
    let mut found = Failover::new(IncidentKind::Stall, title, Vec::new(), commit.decided_us);
    commit.add_commit_to_path(&mut found.path, events);
    Some(found)
}

/// The intervals in which a partition had no leader or too few in-sync replicas, oldest first.
pub(crate) fn of_partitions(events: &[RecordedEvent]) -> Vec<Failover> {
    let (mut found, mut newest) = (Vec::new(), MetadataPosition::default());
    let mut open: Option<(&RecordedEvent, MetadataPosition, [usize; 2])> = None;
    for it in events {
        let Event::PartitionsUnavailable { position, leaderless, under_min_isr } = it.event else {
            continue;
        };
        if position < newest {
            continue;
        }
        newest = position;
        if (leaderless, under_min_isr) != (0, 0) {
            let (.., worst) = open.get_or_insert((it, position, [0, 0]));
            *worst = [worst[0].max(leaderless), worst[1].max(under_min_isr)];
        } else if let Some((first, position, worst)) = open.take() {
            found.push(partition_outage(events, (first, position), it, worst));
        }
    }
    found
}

fn partition_outage(
    events: &[RecordedEvent],
    (first, position): (&RecordedEvent, MetadataPosition),
    last: &RecordedEvent,
    worst: [usize; 2],
) -> Failover {
    let count = |it: usize| count_with_noun(it, "partition");
    let mut title = match worst {
        [0, short] => format!("{} had too few in-sync replicas", count(short)),
        [leaderless, 0] => format!("{} had no leader", count(leaderless)),
        [leaderless, short] => {
            format!("{} had no leader, and {short} too few in-sync replicas", count(leaderless))
        }
    };
    let earlier = events_between(events, 0, first.at_us).iter();
    let commit = earlier.filter_map(MetadataCommit::from_event).rfind(|it| it.position == position);
    let cause = commit.iter().flat_map(|it| it.causes).find_map(|cause| match *cause {
        CommitCause::ControlledShutdown { broker } => Some((broker, true)),
        CommitCause::Fence { broker } | CommitCause::Register { broker } => {
            let trigger = commit.as_ref()?.trigger(events, *cause)?;
            Some((broker, matches!(trigger.event, Event::Requested { .. })))
        }
        _ => None,
    });
    if let Some((broker, is_planned)) = cause {
        let what = if is_planned { "shut down" } else { "failed" };
        title = format!("{title} after broker {broker} {what}");
    }
    let mut found = Failover::new(IncidentKind::Partitions, title, Vec::new(), first.at_us);
    found.is_planned = cause.is_some_and(|it| it.1);
    // The broker that rejoined last is the one that the partitions waited for.
    let during = events_between(events, first.at_us, last.at_us);
    let unfenced = during.iter().rev().find_map(|it| match it.event {
        Event::BrokerUnfenced { broker } => Some((it, Server::Broker(broker))),
        _ => None,
    });
    if let Some((unfenced, broker)) = unfenced {
        add_downtime_steps(&mut found.path, events, broker, unfenced.at_us);
        found.path.extend_to_event(OutagePhase::Downtime, unfenced, &[]);
    }
    found.path.extend_to_event(OutagePhase::IsrRecovery, last, &[]);
    found
}

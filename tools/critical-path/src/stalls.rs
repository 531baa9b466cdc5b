//! The outages that need no election: a paused server, a slow commit, a freeze that timed out, and partitions that cannot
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

/// The pause of a serving controller or broker, the slow commit or the failed freeze that ends with `recorded`.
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
    if recorded.is_switch_step("unfrozen") {
        let earlier = events_between(events, 0, recorded.at_us).iter();
        let frozen = earlier.rev().find(|it| it.server == server && it.is_switch_step("frozen"))?;
        let title = "A switch froze metadata changes, but its target did not catch up".into();
        let mut found = Failover::new(IncidentKind::Stall, title, Vec::new(), frozen.at_us);
        found.path.extend_to_event(OutagePhase::Store, recorded, &[]);
        return Some(Failover { is_planned: true, ..found });
    }
    let Event::Committed { queued_us, .. } = recorded.event else { return None };
    let commit = MetadataCommit::from_event(recorded)?;
    let began_us = commit.decided_us.saturating_sub(queued_us);
    if recorded.at_us < began_us + SLOW_COMMIT_US {
        return None;
    }
    let title = "The metadata store was slow to commit".into();
    let mut found = Failover::new(IncidentKind::Stall, title, Vec::new(), began_us);
    if queued_us > 0 {
        found.path.add_step(
            OutagePhase::Commit,
            commit.decided_us,
            &server,
            &"committed the previous change",
            &[],
        );
    }
    commit.add_commit_to_path(&mut found.path, events);
    Some(found)
}

/// The partitions without a leader, and those with too few in-sync replicas.
type Unavailable = [usize; 2];

/// An outage of partitions that has not ended.
struct OpenOutage<'a> {
    first: &'a RecordedEvent,
    /// The broker that caused it, and whether that was planned.
    cause: Option<(i32, bool)>,
    /// The partitions of earlier outages, which it does not count.
    before: Unavailable,
    worst: Unavailable,
}

/// The intervals in which a partition had no leader or too few in-sync replicas, in the order of their
/// ends. Another cause opens another interval, which ends when the count is back at its earlier level.
pub(crate) fn of_partitions(events: &[RecordedEvent]) -> Vec<Failover> {
    let (mut found, mut newest) = (Vec::new(), MetadataPosition::default());
    let (mut open, mut before) = (Vec::<OpenOutage<'_>>::new(), [0, 0]);
    let total = |it: Unavailable| it[0].saturating_add(it[1]);
    for it in events {
        let Event::PartitionsUnavailable { position, leaderless, under_min_isr } = it.event else {
            continue;
        };
        if position < newest {
            continue;
        }
        let now = [leaderless, under_min_isr];
        while let Some(ended) = open.pop_if(|it| total(now) <= total(it.before)) {
            found.push(partition_outage(events, &ended, it));
        }
        if total(before) < total(now) {
            let cause = cause_of_commit(events, it, position);
            if open.last().is_none_or(|it| it.cause != cause) {
                open.push(OpenOutage { first: it, cause, before, worst: [0, 0] });
            }
        }
        if let Some(OpenOutage { before, worst, .. }) = open.last_mut() {
            *worst = [0, 1].map(|kind| worst[kind].max(now[kind].saturating_sub(before[kind])));
        }
        (newest, before) = (position, now);
    }
    found
}

fn cause_of_commit(
    events: &[RecordedEvent],
    effect: &RecordedEvent,
    position: MetadataPosition,
) -> Option<(i32, bool)> {
    let earlier = events_between(events, 0, effect.at_us).iter();
    let commit =
        earlier.filter_map(MetadataCommit::from_event).rfind(|it| it.position == position)?;
    commit.causes.iter().find_map(|cause| match *cause {
        CommitCause::ControlledShutdown { broker } => Some((broker, true)),
        CommitCause::Fence { broker } | CommitCause::Register { broker } => {
            let trigger = commit.trigger(events, *cause)?;
            Some((broker, matches!(trigger.event, Event::Requested { .. })))
        }
        _ => None,
    })
}

fn partition_outage(
    events: &[RecordedEvent],
    outage: &OpenOutage<'_>,
    last: &RecordedEvent,
) -> Failover {
    let OpenOutage { first, cause, worst, .. } = *outage;
    let count = |it: usize| count_with_noun(it, "partition");
    let mut title = match worst {
        [0, short] => format!("{} had too few in-sync replicas", count(short)),
        [leaderless, 0] => format!("{} had no leader", count(leaderless)),
        [leaderless, short] => {
            format!("{} had no leader, and {short} too few in-sync replicas", count(leaderless))
        }
    };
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

//! The recent failovers that the servers' recorded events show, each with its replay.
//!
//! The events are read several times after a failure, and from whichever servers respond. So the
//! same failover is found repeatedly, with slightly different times and sometimes with less detail.

use std::collections::BTreeMap;
use std::sync::Arc;

use critical_path::{Incident, IncidentKind, OutagePhase, StoryStep};
use serde::Serialize;

use crate::recorded::Absence;

const FAILOVERS_MAX: usize = 20;
/// The tolerance when failovers from two reads of the event history are matched. Each read derives
/// its timestamps again, so they differ slightly.
const JITTER_MS: u64 = 50;
/// How many of a failover's steps the overview lists.
const MILESTONES_MAX: usize = 4;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Failover {
    /// Stays the same when a later reading adds detail.
    pub id: u64,
    /// Counts those additions.
    pub revision: u32,
    #[serde(flatten)]
    pub incident: Arc<Incident>,
}

/// A row of the list of failovers.
#[derive(Clone, Debug, Serialize)]
pub struct FailoverRow {
    /// Identifies the failover in the request for its replay.
    pub id: u64,
    /// Increases when the replay changes.
    pub revision: u32,
    pub title: String,
    pub kind: IncidentKind,
    pub is_planned: bool,
    /// When the failed server was last heard from, in milliseconds since 1970.
    pub began_ms: u64,
    pub duration_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FailoverMilestone {
    /// The time from the start of the failover to this step.
    pub after_ms: u64,
    /// The description of this failover step.
    pub text: String,
    /// Whether the step is still pending.
    pub waits: bool,
}

/// Oldest first.
#[derive(Debug, Default)]
pub(crate) struct FailoverList {
    failovers: Vec<Failover>,
    last_id: u64,
}

impl FailoverList {
    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &Failover> {
        self.failovers.iter().rev()
    }

    /// Adds the incidents of one reading. A failover that it lacks is kept, since the server that
    /// recorded it may be down.
    pub(crate) fn merge(&mut self, incidents: Vec<Incident>) {
        let mut known = std::mem::take(&mut self.failovers);
        let mut merged = Vec::new();
        for incident in incidents {
            let same = known.iter().position(|it| {
                it.incident.broker == incident.broker && overlaps(&it.incident, &incident)
            });
            merged.push(match same.map(|index| known.remove(index)) {
                Some(old) if detail(&incident) <= detail(&old.incident) => old,
                Some(old) => {
                    Failover { id: old.id, revision: old.revision + 1, incident: incident.into() }
                }
                None => {
                    self.last_id += 1;
                    Failover { id: self.last_id, revision: 0, incident: incident.into() }
                }
            });
        }
        // A controller's failover becomes part of that of a broker which its successor finds failed.
        let is_absorbed = |old: &Failover| {
            let mut combined = merged.iter().filter(|it| it.incident.broker.is_some());
            old.incident.broker.is_none()
                && combined.any(|it| it.has_takeover() && overlaps(&it.incident, &old.incident))
        };
        known.retain(|it| !is_absorbed(it));
        known.append(&mut merged);
        known.sort_by_key(Failover::ended_ms);
        // Stalls have a limit of their own, so that those of a slow store displace no failover.
        for is_stall in [true, false] {
            let is_counted = |it: &Failover| (it.incident.kind == IncidentKind::Stall) == is_stall;
            let mut left = known.iter().filter(|it| is_counted(it)).count();
            known.retain(|it| {
                left -= usize::from(is_counted(it));
                !is_counted(it) || left < FAILOVERS_MAX
            });
        }
        self.failovers = known;
    }
}

impl Failover {
    pub(crate) fn ended_ms(&self) -> u64 {
        ended_ms(&self.incident)
    }

    /// The broker that failed, unless the controller or the store failed with it.
    pub(crate) fn only_broker(&self) -> Option<i32> {
        self.incident
            .broker
            .filter(|_| self.incident.kind == IncidentKind::Failover && !self.has_takeover())
    }

    fn has_takeover(&self) -> bool {
        let mut phases = self.incident.story.steps.iter().map(|it| it.phase);
        phases.any(|it| matches!(it, OutagePhase::Store | OutagePhase::Elect | OutagePhase::Load))
    }

    pub(crate) fn row(&self) -> FailoverRow {
        FailoverRow {
            id: self.id,
            revision: self.revision,
            title: self.incident.title.clone(),
            kind: self.incident.kind,
            is_planned: self.incident.is_planned,
            began_ms: self.incident.began_unix_ms,
            duration_ms: self.incident.duration_ms.round() as u64,
        }
    }

    /// The failure; the ends of the last step, of the election and of the longest other steps; and
    /// the return of the failed broker.
    pub(crate) fn milestones(&self, absences: &BTreeMap<i32, Absence>) -> Vec<FailoverMilestone> {
        let steps = &self.incident.story.steps;
        let elected = steps.iter().rposition(|it| it.phase == OutagePhase::Elect);
        let mut chosen = Vec::from_iter(0..steps.len());
        chosen.sort_by_key(|&index| {
            let length_us = ((steps[index].to_ms - steps[index].from_ms) * 1000.0) as i64;
            (index + 1 != steps.len() && Some(index) != elected, -length_us)
        });
        chosen.truncate(MILESTONES_MAX);
        chosen.sort_unstable();
        let milestone = |step: &StoryStep| {
            let without_cause = step.sentence.split(": ").next().unwrap_or_default();
            let text = without_cause.trim_end_matches('.').into();
            FailoverMilestone { after_ms: step.to_ms.round() as u64, text, waits: false }
        };
        let failed =
            FailoverMilestone { after_ms: 0, text: self.incident.title.clone(), waits: false };
        let back = self.incident.broker.and_then(|broker| {
            let after_ms =
                absences.get(&broker)?.back_ms?.checked_sub(self.incident.began_unix_ms)?;
            Some(FailoverMilestone {
                after_ms,
                text: format!("Broker {broker} is back"),
                waits: false,
            })
        });
        let chosen = chosen.into_iter().map(|it| milestone(&steps[it]));
        let mut milestones = Vec::from_iter([failed].into_iter().chain(chosen).chain(back));
        milestones.sort_by_key(|it| it.after_ms);
        milestones
    }
}

fn ended_ms(incident: &Incident) -> u64 {
    incident.began_unix_ms + incident.duration_ms.round() as u64
}

/// The outage of partitions is an incident of its own, even during a failover.
fn overlaps(one: &Incident, other: &Incident) -> bool {
    (one.kind == IncidentKind::Partitions) == (other.kind == IncidentKind::Partitions)
        && one.began_unix_ms <= ended_ms(other) + JITTER_MS
        && other.began_unix_ms <= ended_ms(one) + JITTER_MS
}

/// Orders two readings of a failover by how much they show.
fn detail(incident: &Incident) -> (usize, usize) {
    let lanes = incident.story.lanes.iter().map(|it| &it.timeline);
    let explained = incident.story.steps.iter().filter(|it| it.phase != OutagePhase::Unexplained);
    (explained.count(), lanes.map(|it| it.events.len() + it.roles.len()).sum())
}

#[cfg(test)]
pub(crate) mod tests {
    use critical_path::OutagePhase::{Commit, Detect, Elect};
    use critical_path::{CriticalPathSteps, Story};

    use super::*;

    /// An incident whose steps have these phases and lengths.
    pub(crate) fn incident(
        broker: Option<i32>,
        began_unix_ms: u64,
        lengths: &[(OutagePhase, f64)],
    ) -> Incident {
        let mut duration_ms = 0.0;
        let steps = Vec::from_iter(lengths.iter().map(|&(phase, length_ms)| {
            let from_ms = duration_ms;
            duration_ms += length_ms;
            StoryStep {
                phase,
                name: "",
                from_ms,
                to_ms: duration_ms,
                lane: String::new(),
                sentence: format!("{phase:?} ended: a cause."),
                bounded_by: None,
                is_lead_in: false,
            }
        }));
        let story = Story {
            origin: String::new(),
            outage_ms: (0.0, duration_ms),
            span_ms: (0.0, duration_ms),
            lanes: Vec::new(),
            arrows: Vec::new(),
            steps,
            missing: Vec::new(),
            store: Vec::new(),
            switch: None,
        };
        let (title, steps) = ("It failed".into(), CriticalPathSteps::default());
        let (kind, is_planned) = (IncidentKind::Failover, false);
        Incident { kind, is_planned, title, began_unix_ms, duration_ms, broker, steps, story }
    }

    #[test]
    fn each_failover_is_listed_once_in_its_most_detailed_reading() {
        let mut list = FailoverList::default();
        let mut merge = |incidents| {
            list.merge(incidents);
            Vec::from_iter(list.newest_first().map(|it| (it.id, it.revision)))
        };
        let (partial, whole) = ([(Detect, 3000.0)], [(Detect, 3000.0), (Commit, 5.0)]);
        assert_eq!(merge(vec![incident(Some(1), 1000, &partial)]), [(1, 0)]);
        let both = vec![incident(Some(1), 1002, &whole), incident(Some(2), 1200, &whole)];
        assert_eq!(merge(both), [(2, 0), (1, 1)]);
        assert_eq!(merge(vec![incident(Some(1), 999, &partial)]), [(2, 0), (1, 1)]);
        assert_eq!(merge(vec![incident(None, 9000, &[(Elect, 900.0)])])[0], (3, 0));
        let combined = incident(Some(3), 9000, &[(Elect, 900.0), (Detect, 3000.0)]);
        assert_eq!(merge(vec![combined]), [(4, 0), (2, 0), (1, 1)]);
    }
}

//! The six steps of a mode switch. Each begins at the event of its name, and lasts until the next.

use recorder::{Event, Server, StoreEvent};
use serde::{Deserialize, Serialize};
use util::words::{capitalize, count_with_noun, duration};

use crate::control::{load_after, takeover_epoch};
use crate::path::{CriticalPathStep, CriticalPathSteps, OutagePhase};
use crate::recording::{RecordedEvent, ServerRecording, Window, events_between};
use crate::roles::{Role, RoleChange};
use crate::terms::first_sign;
use crate::timelines::PlaybackTimelines;

/// The event that begins each step, the step's name, and the phase that it resembles.
pub(crate) const STEPS: [(&str, &str, OutagePhase); 6] = [
    ("planned", "Plan", OutagePhase::Elect),
    ("copying", "Copy", OutagePhase::Load),
    ("copied", "Catch up", OutagePhase::Decide),
    ("frozen", "Freeze", OutagePhase::Detect),
    ("left", "Commit point", OutagePhase::Commit),
    ("serving", "Serve", OutagePhase::Publish),
];
/// The index of the first step in which metadata changes wait.
pub(crate) const FREEZE: usize = 3;
/// How long after the takeover a broker's registration is looked for.
const EFFECT_US: u64 = 10_000_000;
const MARGIN_US: u64 = 500_000;

/// One completed switch. Times are relative to its first step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SwitchReplay {
    /// For example, `Switch from raft to ZooKeeper`.
    pub title: String,
    /// The six steps. `event` is a whole sentence.
    pub steps: CriticalPathSteps,
    pub timelines: PlaybackTimelines,
    /// What clients measured meanwhile, if that is known.
    #[serde(default)]
    pub client_gaps: Vec<String>,
}

/// A completed switch, on the clock of the events.
pub struct Switch {
    title: String,
    steps: CriticalPathSteps,
    /// `fault_us` is the start of the first step, and `resumed_us` the end of the last.
    pub window: Window,
    /// When metadata changes were paused.
    pub frozen_us: u64,
}

impl Switch {
    /// The first switch that `recording` shows.
    pub fn first(recording: &ServerRecording) -> Option<Self> {
        (0..recording.events.len()).find_map(|index| Self::ended_at(recording, index))
    }

    /// The switch whose target began to serve with the event at `index`. That is the new controller's
    /// election or, if its events are missing, a standby that follows it.
    pub(crate) fn ended_at(recording: &ServerRecording, index: usize) -> Option<Self> {
        let events = &recording.events;
        let (takeover, generation) = match events[index].event {
            Event::ControllerFollowed { epoch, .. } => {
                (&events[first_sign(events, index, epoch)?], epoch.generation)
            }
            _ => (&events[index], takeover_epoch(&events[index])?.generation),
        };
        if takeover_epoch(takeover).is_some() {
            load_after(events, takeover)?;
        }
        // The source's controller may learn of its own commit after the target has taken over.
        let known = events_between(events, 0, takeover.at_us + MARGIN_US);
        let is_step = |it: &RecordedEvent, name| {
            it.is_switch_step(name)
                && matches!(it.event, Event::SwitchStep { generation: of, .. } if of == generation)
        };
        // Earlier attempts have the same generation.
        let attempt = known.iter().rposition(|it| is_step(it, "planned") || is_step(it, "aborted"));
        let known = &known[attempt.unwrap_or(0)..];
        let reached = STEPS.map(|(name, ..)| known.iter().rfind(|it| is_step(it, name)));
        let earlier = events_between(events, 0, takeover.at_us.saturating_sub(1));
        let served = earlier.iter().filter_map(|it| match it.event {
            Event::Loaded { position, .. } => Some(position.epoch.generation),
            // A standby may follow the new controller before that has recorded its election.
            Event::ControllerFollowed { epoch, .. } if it.at_us + MARGIN_US < takeover.at_us => {
                Some(epoch.generation)
            }
            _ => None,
        });
        let served = served.max();
        // Only a switch raises the generation by one, so it is known even without its steps.
        let disconnected = || {
            let lost =
                earlier.iter().rfind(|it| matches!(it.event, Event::ControllerDisconnected { .. }));
            let lost = lost.filter(|it| takeover.at_us < it.at_us + EFFECT_US).unwrap_or(takeover);
            (served? + 1 == generation).then_some(lost.at_us)
        };
        let times = || reached.iter().flatten().map(|it| it.at_us);
        let (began_us, last_us) =
            times().min().zip(times().max()).or_else(|| disconnected().map(|it| (it, it)))?;
        // A later controller of the same generation ends a failover.
        let since = events_between(earlier, last_us, u64::MAX);
        if served >= Some(generation)
            || since.iter().any(|it| it.event == Event::ControllerConnected)
        {
            return None;
        }
        let after = events_between(events, takeover.at_us, takeover.at_us + EFFECT_US);
        let end =
            after.iter().find(|it| it.event == Event::ControllerConnected).unwrap_or(takeover);
        // A step that was not recorded has no length.
        let mut times = [end.at_us; 7];
        for index in (0..6).rev() {
            times[index] = reached[index].map_or(u64::MAX, |it| it.at_us).min(times[index + 1]);
        }
        times[0] = times[0].min(began_us);
        if reached.iter().all(Option::is_none) {
            times[..=FREEZE].fill(began_us);
        }
        let (source, target) = match recording.is_zookeeper(generation) {
            Some(true) => ("raft", "ZooKeeper"),
            Some(false) => ("ZooKeeper", "raft"),
            None => ("the old store", "the new store"),
        };
        let copied = recording.store.iter().find_map(|it| match it.event {
            StoreEvent::Copied { generation: of, records, .. }
                if of == generation && began_us <= it.at_us =>
            {
                Some(records)
            }
            _ => None,
        });
        let copied = copied.map_or("the metadata".into(), |it| count_with_noun(it, "record"));
        let steps = (0..6).map(|index| {
            let server = reached[index].map(|it| it.server);
            CriticalPathStep {
                phase: STEPS[index].2,
                from_us: times[index] - times[0],
                to_us: times[index + 1] - times[0],
                server: server.map(|it| it.to_string()).unwrap_or_default(),
                event: sentence(index, server, [source, target], &copied, end),
                settings: Vec::new(),
            }
        });
        Some(Self {
            title: format!("Switch from {source} to {target}"),
            steps: CriticalPathSteps { steps: steps.collect() },
            window: Window {
                start_us: times[0].saturating_sub(MARGIN_US),
                fault_us: times[0],
                resumed_us: end.at_us,
                end_us: end.at_us + MARGIN_US,
            },
            frozen_us: times[FREEZE],
        })
    }

    /// `timelines` must cover [`Self::window`]. `clients` has the name of each kind of request that
    /// was measured, and the start and the end of each such request.
    pub fn into_replay(
        self,
        mut timelines: PlaybackTimelines,
        clients: &[(&str, &[(u64, u64)])],
    ) -> SwitchReplay {
        let (window, mut client_gaps) = (self.window, Vec::new());
        for (what, spans) in clients {
            let during =
                spans.iter().filter(|it| it.0 <= window.resumed_us && self.frozen_us <= it.1);
            let Some(&(from_us, to_us)) = during.max_by_key(|it| it.1.saturating_sub(it.0)) else {
                continue;
            };
            let waited = duration(to_us.saturating_sub(from_us).div_ceil(1000));
            client_gaps.push(format!("The slowest {what} during the pause took {waited}."));
            let change = |at_us, role, label| RoleChange {
                at_ms: window.ms_since_fault(at_us),
                role,
                label,
            };
            let lane = format!("client {}", what.split(' ').next().unwrap_or_default());
            timelines.lanes.entry(lane).or_default().roles = vec![
                change(0, Role::Follower, "is served".into()),
                change(from_us, Role::Fenced, format!("waits, {waited}")),
                change(to_us, Role::Follower, "is served".into()),
            ];
        }
        SwitchReplay { title: self.title, steps: self.steps, timelines, client_gaps }
    }
}

fn sentence(
    index: usize,
    server: Option<Server>,
    [source, target]: [&str; 2],
    copied: &str,
    end: &RecordedEvent,
) -> String {
    let Some(server) = server else {
        return "The events of the controller that took this step are missing.".into();
    };
    let what = match index {
        0 => format!(
            "recorded the plan in {source}. The controllers opened {target} and elected its leader"
        ),
        1 => format!("copied {copied} to {target}, while {source} still accepted writes"),
        2 => "had verified the copy, and kept it current until every broker was ready".into(),
        3 => format!(
            "paused metadata changes, waited until {target} had the last one, and wrote the commit \
             record to {source}"
        ),
        4 => format!(
            "had committed the switch, and from then on {source} accepted no writes. The commit \
             record was copied to {target}"
        ),
        _ if end.event == Event::ControllerConnected => format!(
            "became the active controller in {target}. Metadata changes resumed when {} had \
             registered with it",
            end.server
        ),
        _ => format!("became the active controller in {target}"),
    };
    capitalize(&format!("{server} {what}."))
}

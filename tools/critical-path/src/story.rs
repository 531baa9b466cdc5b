//! What the replay shows: the timelines, and the critical path with one sentence per step.

use serde::Serialize;
use util::words::capitalize;

use crate::arrows::Arrow;
use crate::path::{CriticalPathStep, CriticalPathSteps, OutagePhase};
use crate::store_events::StoreMoment;
use crate::switch::{FREEZE, STEPS, SwitchReplay};
use crate::timelines::{PlaybackTimelines, ServerTimeline};

/// The order of the lanes, by the start of their names.
const LANE_ORDER: [&str; 4] = ["client", "broker", "controller", "zookeeper"];

/// The input of the replay's script. Times are in milliseconds since `origin`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Story {
    /// For example, `the fault`.
    pub origin: String,
    pub outage_ms: (f64, f64),
    pub span_ms: (f64, f64),
    pub lanes: Vec<StoryLane>,
    pub arrows: Vec<Arrow>,
    pub steps: Vec<StoryStep>,
    /// Sentences on what was not recorded.
    pub missing: Vec<String>,
    pub store: Vec<StoreMoment>,
    /// For a mode switch, what clients measured meanwhile, as far as that is known.
    pub switch: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct StoryLane {
    pub name: String,
    #[serde(flatten)]
    pub timeline: ServerTimeline,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct StoryStep {
    pub phase: OutagePhase,
    pub name: &'static str,
    pub from_ms: f64,
    pub to_ms: f64,
    pub lane: String,
    pub sentence: String,
    /// The setting that bounds the step.
    pub bounded_by: Option<String>,
    /// Whether clients were still served during it.
    pub is_lead_in: bool,
}

impl Story {
    /// `describe` turns the settings of a step into its `bounded_by`.
    pub fn new(
        origin: &str,
        timelines: &PlaybackTimelines,
        lead_in: &CriticalPathSteps,
        path: &CriticalPathSteps,
        describe: impl Fn(&[String]) -> Option<String>,
    ) -> Self {
        let lanes = timelines.lanes.iter();
        let mut lanes = Vec::from_iter(
            lanes.map(|(name, it)| StoryLane { name: name.clone(), timeline: it.clone() }),
        );
        lanes.sort_by_key(|it| {
            (LANE_ORDER.iter().position(|start| it.name.starts_with(start)), it.name.len())
        });
        let step = |it: &CriticalPathStep, is_lead_in| StoryStep {
            phase: it.phase,
            name: it.phase.name_and_explanation().0,
            from_ms: it.from_us as f64 / 1000.0,
            to_ms: it.to_us as f64 / 1000.0,
            lane: match it.phase {
                OutagePhase::Client if timelines.lanes.contains_key(LANE_ORDER[0]) => {
                    LANE_ORDER[0].into()
                }
                _ => it.server.clone(),
            },
            sentence: it.sentence(),
            bounded_by: describe(&it.settings),
            is_lead_in,
        };
        let lead_in = lead_in.steps.iter().map(|it| step(it, true));
        let steps = Vec::from_iter(lead_in.chain(path.steps.iter().map(|it| step(it, false))));
        let began_ms = steps.iter().find(|it| !it.is_lead_in).map_or(0.0, |it| it.from_ms);
        Self {
            origin: origin.into(),
            outage_ms: (began_ms.min(timelines.outage_ms), timelines.outage_ms),
            span_ms: timelines.span_ms,
            lanes,
            arrows: timelines.arrows.clone(),
            steps,
            missing: Vec::from_iter(
                timelines.is_partial.then(|| "Some events are not shown.".into()),
            ),
            store: timelines.store.clone(),
            switch: None,
        }
    }

    pub fn of_switch(switch: &SwitchReplay) -> Self {
        let (before, during) = switch.steps.steps.split_at(FREEZE.min(switch.steps.steps.len()));
        let [lead_in, path] = [before, during].map(|it| CriticalPathSteps { steps: it.into() });
        let origin = "the start of the switch";
        let mut story = Self::new(origin, &switch.timelines, &lead_in, &path, |_| None);
        for ((step, source), (_, name, _)) in
            story.steps.iter_mut().zip(&switch.steps.steps).zip(STEPS)
        {
            (step.name, step.sentence) = (name, source.event.clone());
        }
        // Without the freeze's event, clients may have waited since the last step that is known.
        if during.first().is_some_and(|it| it.server.is_empty()) {
            let known = before.iter().rposition(|it| !it.server.is_empty()).unwrap_or(0);
            story.steps.iter_mut().skip(known).for_each(|it| it.is_lead_in = false);
        }
        Self { switch: Some(switch.client_gaps.clone()), ..story }
    }
}

impl CriticalPathStep {
    /// For example, `Broker 2 became the leader of orders-0 in epoch 1.`
    pub fn sentence(&self) -> String {
        let Self { server, event, .. } = self;
        let server = match server.as_str() {
            "client" => "the client".into(),
            other => other.replacen("zookeeper", "ZooKeeper server", 1),
        };
        match self.phase {
            OutagePhase::Unexplained => {
                format!("No event accounts for the time until {server} {event}.")
            }
            _ => format!("{} {event}.", capitalize(&server)),
        }
    }
}

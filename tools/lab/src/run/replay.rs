//! Adds what only the lab knows, its faults and its clients, to the servers' timelines.

use std::collections::BTreeMap;

use critical_path::{PlaybackTimelines, ServerRecording, Switch, SwitchReplay, Window};

use super::inject::InjectedFault;

/// The lane of the lab's own clients. Those of an application have names that begin with it.
pub(super) const CLIENT_LANE: &str = "client";
/// How long before the first fault the report's timelines start.
const LEAD_IN_US: u64 = 1_000_000;

/// The data from which the timelines are built. Times are in microseconds since the run started.
pub(super) struct PlaybackInputs<'a> {
    pub recording: Option<&'a ServerRecording>,
    pub faults: &'a [InjectedFault],
    pub client_lanes: BTreeMap<String, Vec<(u64, String)>>,
    pub partition: i32,
    pub fault_us: u64,
    pub resumed_us: u64,
    pub end_us: u64,
}

impl PlaybackInputs<'_> {
    /// The first mode switch. `clients` is as in [`Switch::into_replay`].
    pub(super) fn build_switch(self, clients: &[(&str, &[(u64, u64)])]) -> Option<SwitchReplay> {
        let switch = Switch::first(self.recording?)?;
        let Window { fault_us, resumed_us, .. } = switch.window;
        let inputs = Self { fault_us, resumed_us, client_lanes: BTreeMap::new(), ..self };
        Some(switch.into_replay(inputs.build_timelines(), clients))
    }

    pub(super) fn build_timelines(&self) -> PlaybackTimelines {
        let Self { fault_us, resumed_us, end_us, .. } = *self;
        let first_us = self.faults.first().map_or(fault_us, |it| it.at_us.min(fault_us));
        let window =
            Window { start_us: first_us.saturating_sub(LEAD_IN_US), fault_us, resumed_us, end_us };
        let nothing = ServerRecording::default();
        let recording = self.recording.unwrap_or(&nothing);
        let mut timelines =
            PlaybackTimelines::from_recording(recording, window, Some(self.partition));
        for fault in self.faults {
            let [from, to] =
                [fault.at_us, fault.until_us.unwrap_or(end_us)].map(|it| window.ms_since_fault(it));
            let clients = self
                .client_lanes
                .keys()
                .filter(|it| fault.targets_application && *it != CLIENT_LANE);
            for name in fault.affected.iter().map(ToString::to_string).chain(clients.cloned()) {
                timelines.lanes.entry(name).or_default().faults.push((
                    from,
                    to,
                    fault.what.clone(),
                ));
            }
        }
        for (name, events) in &self.client_lanes {
            let events = events.iter().filter(|(at_us, _)| window.start_us <= *at_us);
            timelines.lanes.entry(name.clone()).or_default().events =
                events.map(|(at_us, text)| (window.ms_since_fault(*at_us), text.clone())).collect();
        }
        timelines.condense();
        timelines
    }
}

//! Explains an outage by deriving its critical path from the servers' recorded events. Does no I/O.
//!
//! The search starts at the event that ended the outage and follows its causes backwards: the
//! partition's leader change, the metadata commit that contained the change, the failure that
//! triggered the commit, the election of the committing controller, and that of its store. Events are
//! linked by broker ids, epochs and metadata offsets. Each step of the path ends at an event. If a
//! cause cannot be found, the time before that point is reported as unexplained.
//!
//! `writes`, `deliveries` and `admin` start the search from an outage that the lab's clients measured, and
//! `incidents` from the servers' events alone, once `clocks` has ordered them. `terms` derives the
//! intervals without a serving controller, and `failovers`, `stalls` and `switch` explain each kind of
//! incident. `control` and `store` continue the search. `timelines`, `roles`, `arrows` and `store_events`
//! condense the events, and `story` combines them with the path into what the replay shows.

mod admin;
mod arrows;
mod clocks;
mod control;
mod deliveries;
mod failovers;
mod incidents;
mod path;
mod recording;
mod roles;
mod stalls;
mod store;
mod store_events;
mod story;
mod switch;
mod terms;
#[cfg(test)]
mod tests;
mod timelines;
mod writes;

pub use admin::explain_admin_outage;
pub use arrows::{Arrow, ArrowKind};
pub use deliveries::explain_delivery_outage;
pub use failovers::IncidentKind;
pub use incidents::{Incident, find_incidents};
pub use path::{CriticalPathStep, CriticalPathSteps, Outage, OutagePhase};
pub use recorder::Server;
pub use recording::{RecordedEvent, RecordedStoreEvent, ServerRecording, Window};
pub use roles::{Role, RoleChange};
pub use store::SYNC_LIMIT;
pub use store_events::{StoreMoment, latest_store_events};
pub use story::{Story, StoryLane, StoryStep};
pub use switch::{Switch, SwitchReplay};
pub use timelines::{PlaybackTimelines, ServerTimeline};
pub use writes::explain_write_outage;

//! Explains an outage by deriving its critical path from the servers' recorded events. Does no I/O.
//!
//! The search starts at the event that ended the outage and follows its causes backwards: the
//! partition's leader change, the metadata commit that contained the change, the failure that
//! triggered the commit, the election of the committing controller, and that of its store. Events are
//! linked by broker ids, epochs and metadata offsets. Each step of the path ends at an event. If a
//! cause cannot be found, the time before that point is reported as unexplained.
//!
//! `writes`, `deliveries` and `admin` start the search from an outage that the lab's clients measured, and
//! `incidents` and `failovers` from the servers' events alone, once `clocks` has ordered them.
//! `control` and `store` continue it. `timelines`, `roles` and `arrows` condense the events, and
//! `story` combines them with the path into what the replay shows.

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
mod store;
mod story;
#[cfg(test)]
mod tests;
mod timelines;
mod writes;

pub use admin::explain_admin_outage;
pub use arrows::{Arrow, ArrowKind};
pub use deliveries::explain_delivery_outage;
pub use incidents::{Incident, find_incidents};
pub use path::{CriticalPathStep, CriticalPathSteps, Outage, OutagePhase};
pub use recorder::Server;
pub use recording::{RecordedEvent, ServerRecording, Window};
pub use roles::{Role, RoleChange};
pub use store::SYNC_LIMIT;
pub use story::{Story, StoryLane, StoryStep};
pub use timelines::{PlaybackTimelines, ServerTimeline};
pub use writes::explain_write_outage;

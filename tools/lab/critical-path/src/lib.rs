//! Explains an outage by deriving its critical path from the servers' recorded events. Does no I/O.
//!
//! The search starts at the event that ended the outage and follows its causes backwards: the
//! partition's leader change, the metadata commit that contained the change, the failure that
//! triggered the commit, and the election of the committing controller. Events are linked by broker
//! ids, epochs and metadata offsets. Each step of the path ends at an event. If a cause cannot be
//! found, the time before that point is reported as unexplained.
//!
//! The modules `writes` and `admin` start the search, and `control` continues it in the
//! controllers' events.

mod admin;
mod control;
mod path;
mod recording;
#[cfg(test)]
mod tests;
mod writes;

pub use admin::explain_admin_outage;
pub use path::{CriticalPathStep, CriticalPathSteps, Outage, OutagePhase};
pub use recording::{RecordedEvent, Server};
pub use writes::explain_write_outage;

//! Explains an outage from the servers' recorded events. Does no I/O.
//!
//! The search starts at the event that ended the outage and follows its causes backwards: the
//! leader change of that partition, the commit that carried it, the failure that the commit was
//! for, and the election of the controller that made it. Events are linked by broker ids, epochs
//! and metadata offsets. Each step of the path ends at an event. Time before a missing link is
//! unexplained.
//!
//! `writes` and `admin` start the search, and `control` continues it among the controllers.

mod admin;
mod control;
mod path;
mod recording;
#[cfg(test)]
mod tests;
mod writes;

pub use admin::of_admin_requests;
pub use path::{Outage, Path, Phase, Step};
pub use recording::{Recorded, Server};
pub use writes::of_writes;

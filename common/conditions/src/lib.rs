//! Conditions: the states of a server that need an operator.
//!
//! ```text
//!  the server's state --> ConditionList --> Condition --+--> ConditionTracker --> the log
//!                              ^                        +--> janus_conditions --> the alerts
//!                          catalogue                    +--> janus status, the console
//! ```
//!
//! A server derives its list from its current state whenever it is asked, so nothing has to clear a
//! condition. To add a kind, add an entry to `catalogue`, and call [`ConditionList::add`] in the
//! server's function that lists its conditions.
//!
//! This crate does no I/O. `telemetry::ConditionMonitor` writes the log lines and the metrics.

mod catalogue;
mod list;
mod tracker;

pub use catalogue::{ConditionKind, LoggedBy, Severity, kinds};
pub use list::{Condition, ConditionList, MESSAGES_MAX};
pub use tracker::{Change, ConditionTracker};

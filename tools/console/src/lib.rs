//! The web console, a live view of any cluster that speaks the Kafka protocol.
//!
//! ```text
//!  brokers ──> observe ────────> model ──────> view ──> serve ──> the page (assets/)
//!              (all polling,     (events, rates,  └────> top, in a terminal
//!               at a bounded      outages and
//!               cost)             health)
//! ```
//!
//! Read `model` first: it uses no clock and does no IO. `flow` computes rates, `outage` tracks a
//! failed broker, `failovers` keeps what the servers' events explain, `headline` summarizes health,
//! and `view` builds the displayed data. `observe` polls the brokers, and `links` chooses one where
//! any will do. `serve` is the HTTP server and `guard` its access control; `top` renders to a terminal.
//!
//! `ask` handles the requests of a page, with `broker`, `settings` and `lists`. `read` finds
//! records, `change` modifies the cluster, `mode` switches the mode.
//!
//! Values that a cluster does not report are omitted, never guessed.

mod ask;
mod broker;
mod change;
mod events;
mod failovers;
mod flow;
mod guard;
mod headline;
mod links;
mod lists;
mod markers;
mod mode;
mod model;
mod observe;
mod outage;
mod read;
mod recorded;
mod serve;
mod settings;
mod store;
mod top;
mod view;

pub use observe::ClusterMonitor;
pub use serve::{ConsoleListener, serve};
pub use top::Screen;
pub use view::View;

//! The live page of a running cluster, for every cluster that speaks the Kafka protocol.
//!
//! ```text
//!  brokers ──> observe ──News──> watch ──────> view ──> serve ──> the page (assets/)
//!              (all questions,   (what happened,  └────> top, in a terminal
//!               at a bounded      how fast, what
//!               cost)             is wrong)
//! ```
//!
//! Read `layout` and `watch` first: they know no clock and no socket. `flow` has the rates, `outage` the
//! steps of a failover, `headline` what is wrong, `view` what is shown of it all. `observe` asks, through
//! `links`. `serve` answers browsers, and `guard` says which of them; `top` draws in a terminal.
//!
//! `ask` handles the requests of a page, with `broker`, `settings` and `lists`. `read` finds records, `change`
//! modifies the cluster, `mode` switches the mode.
//!
//! What a cluster does not tell is left out, never guessed.

mod ask;
mod broker;
mod change;
mod flow;
mod guard;
mod headline;
mod layout;
mod links;
mod lists;
mod markers;
mod mode;
mod observe;
mod outage;
mod read;
mod serve;
mod settings;
mod top;
mod view;
mod watch;

pub use observe::Observer;
pub use serve::{Address, serve};
pub use top::Screen;
pub use view::View;

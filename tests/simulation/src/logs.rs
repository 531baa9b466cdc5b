//! The log lines of the simulated servers: printed on request, and searched for what no client can see.
//!
//! A broker notices when a controller sends it a change that does not fit the metadata that it has. It says so in its log
//! and asks for all metadata anew. Clients notice nothing of that, but the controller has a fault.

use std::fmt::{self, Write};
use std::io;
use std::sync::Mutex;

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{EnvFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::system_calls;

/// Where a broker says why it left its controller. It is an error only if what it was sent cannot be true;
/// the mistake `share-every-difference` shows that this is still so.
const FOLLOWS_CONTROLLER: &str = "janus_broker::control::session";

static WRONG_METADATA: Mutex<Option<String>> = Mutex::new(None);

/// Sets up logging for this process. Lines that the variable JANUS_LOG asks for are printed; what [`wrong_metadata`]
/// returns is kept in any case.
pub fn begin() {
    let printed = tracing_subscriber::fmt::layer()
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_timer(Clock)
        .with_filter(
            EnvFilter::try_from_env("JANUS_LOG").unwrap_or_else(|_| EnvFilter::new("off")),
        );
    let heard = Listener.with_filter(Targets::new().with_target(FOLLOWS_CONTROLLER, Level::ERROR));
    tracing_subscriber::registry().with(printed).with(heard).init();
}

/// Treats a failed debug assertion of openraft as a log line. A raft log that loses committed entries
/// breaks what they assert.
pub fn expect_raft_assertions() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| match panic.location() {
        Some(location) if location.file().contains("/openraft-") => tracing::error!("{panic}"),
        _ => print(panic),
    }));
}

/// The first log line in which a broker says that a controller has sent it wrong metadata.
pub fn wrong_metadata() -> Option<String> {
    WRONG_METADATA.lock().expect("nothing panics while it holds the lock").clone()
}

/// Keeps the first such line.
struct Listener;

impl<S: Subscriber> Layer<S> for Listener {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut said = Message(String::new());
        event.record(&mut said);
        let mut first = WRONG_METADATA.lock().expect("nothing panics while it holds the lock");
        first.get_or_insert(said.0);
    }
}

struct Message(String);

impl Visit for Message {
    fn record_debug(&mut self, _: &Field, value: &dyn fmt::Debug) {
        write!(self.0, "{value:?}").expect("a string takes everything");
    }
}

/// Begins each log line with the simulated time and the number of the node that wrote it. Servers' own readings of the
/// clock may move it; this one does not, so that a history goes the same way whatever is logged.
struct Clock;

impl FormatTime for Clock {
    fn format_time(&self, to: &mut Writer<'_>) -> fmt::Result {
        let told = system_calls::kernel(|it| (it.elapsed() / 1000, it.current + 1));
        let (microseconds, node) = told.unwrap_or_default();
        write!(to, "{:>4}.{:06} {node}", microseconds / 1_000_000, microseconds % 1_000_000)
    }
}

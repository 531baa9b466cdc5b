//! Prints the servers' logs on request, and scans them for errors that clients cannot observe.
//!
//! A broker that receives a metadata delta that does not match its image logs an error and requests
//! a full image. Clients are unaffected, but it indicates a controller bug.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fmt, io};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{EnvFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use util::locks;

use crate::system_calls;

/// The log target under which a broker reports why it ended a controller session. An ERROR line
/// there means that it received inconsistent metadata. The mutant `share-every-difference` verifies
/// that the simulation detects such lines.
const FOLLOWS_CONTROLLER: &str = "janus_broker::control::session";

/// The log target under which a broker reports that it has taken a log directory offline.
const DIRECTORIES: &str = "janus_broker::logs::health";

static OFFLINE: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
static WRONG_METADATA: Mutex<Option<String>> = Mutex::new(None);

/// Sets up logging for this process. `JANUS_LOG` selects the printed lines, and does not affect
/// [`first_metadata_error`].
pub fn init() {
    let printed = tracing_subscriber::fmt::layer()
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_timer(SimulatedTimeFormat)
        .with_filter(
            EnvFilter::try_from_env("JANUS_LOG").unwrap_or_else(|_| EnvFilter::new("off")),
        );
    let errors = [FOLLOWS_CONTROLLER, DIRECTORIES].map(|target| (target, Level::ERROR));
    let heard = CaptureLayer.with_filter(Targets::from_iter(errors));
    tracing_subscriber::registry().with(printed).with(heard).init();
}

/// Fails the history at its first panic outside openraft. A runtime would only drop the task.
pub fn fail_on_panic(history: String) {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        if panic.location().is_none_or(|it| !it.file().contains("/openraft-")) {
            println!("{history}: FAILED panic: {}", panic.payload_as_str().unwrap_or_default());
            std::process::exit(1);
        }
    }));
}

/// Logs openraft's failed debug assertions instead of printing them. They are expected when a raft
/// log loses committed entries.
pub fn expect_raft_assertions() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| match panic.location() {
        Some(location) if location.file().contains("/openraft-") => tracing::error!("{panic}"),
        _ => print(panic),
    }));
}

/// The first error that a broker logged about inconsistent metadata from a controller.
pub fn first_metadata_error() -> Option<String> {
    locks::strict::lock(&WRONG_METADATA).clone()
}

/// How many reports of an offline log directory preceded the last one about `directory`. `None` if
/// there was none about it.
pub fn last_offline_report(directory: &Path) -> Option<usize> {
    locks::strict::lock(&OFFLINE).iter().rposition(|it| it.ends_with(directory))
}

/// Captures the log lines that the functions above report.
struct CaptureLayer;

impl<S: Subscriber> Layer<S> for CaptureLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut said = MessageVisitor(String::new());
        event.record(&mut said);
        if event.metadata().target() == DIRECTORIES {
            let before = said.0.split_once(" is offline;").map(|it| it.0);
            let directory = before.and_then(|it| it.rsplit_once("log directory "));
            return locks::strict::lock(&OFFLINE).extend(directory.map(|it| it.1.into()));
        }
        let mut first = locks::strict::lock(&WRONG_METADATA);
        first.get_or_insert(said.0);
    }
}

struct MessageVisitor(String);

impl Visit for MessageVisitor {
    fn record_debug(&mut self, _: &Field, value: &dyn fmt::Debug) {
        write!(self.0, "{value:?}").expect("a string takes everything");
    }
}

/// Prefixes each log line with the simulated time and the node id. Unlike a server's clock reads,
/// this never advances the clock, so logging cannot change an execution.
struct SimulatedTimeFormat;

impl FormatTime for SimulatedTimeFormat {
    fn format_time(&self, to: &mut Writer<'_>) -> fmt::Result {
        let told = system_calls::try_with_kernel(|it| (it.elapsed() / 1000, it.current + 1));
        let (microseconds, node) = told.unwrap_or_default();
        write!(to, "{:>4}.{:06} {node}", microseconds / 1_000_000, microseconds % 1_000_000)
    }
}

//! Formats the result of a simulation run: a summary if it passed, or the events that led to the
//! violation.

use std::fmt::Write;
use std::time::Duration;

use crate::judge::Event;
use crate::kernel::{MILLISECOND, SECOND};
use crate::play::ScenarioOutcome;

/// The maximum number of events to print unfiltered. A longer event log is reduced to the events
/// that are relevant to the violation.
const EVENTS_MAX: usize = 60;

pub fn format_outcome(name: &str, outcome: &ScenarioOutcome, took: Duration) -> String {
    let figures = format!(
        "{} acknowledged, recovered in {} ms, {} ms simulated, {} packets, trace {:016x}, {} ms",
        outcome.acknowledged,
        outcome.recovery_ms,
        outcome.simulated_ms,
        outcome.packets,
        outcome.trace,
        took.as_millis()
    );
    let Some(violation) = &outcome.violation else {
        return format!("{name}: passed, {figures}\n{}\n", outcome.reached);
    };
    let mut story = format!("{name}: FAILED {}: {}\n", violation.kind, violation.what);
    let all: Vec<&Event> = outcome.events.iter().collect();
    let concerned: Vec<&Event> = match all.len() > EVENTS_MAX {
        false => all.clone(),
        true => all
            .iter()
            .filter(|event| {
                matches!(&*event.who, "fault" | "operator")
                    || event.what.contains(&violation.subject)
            })
            .copied()
            .collect(),
    };
    let shown = &concerned[concerned.len().saturating_sub(EVENTS_MAX)..];
    for Event { at, who, what, times } in shown {
        let (seconds, milliseconds) = (at / SECOND, at % SECOND / MILLISECOND);
        let often = if *times > 1 { format!(" ({times} times)") } else { String::new() };
        let line = format!("{seconds:>3}.{milliseconds:03} {who}: {what}{often}");
        writeln!(story, "  {line}").expect("a string takes everything");
    }
    if shown.len() < all.len() {
        writeln!(story, "  ({} other events omitted)", all.len() - shown.len())
            .expect("a string takes everything");
    }
    story + &format!("  {figures}\n{}\n", outcome.reached)
}

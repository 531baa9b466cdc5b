//! Progress output during a run: one line per second, and one for each notable event.

use std::fmt;
use std::io::Write;

use util::text;
use util::words::plain_count_with_noun;

use crate::report::format_with_thousands;

/// Displayed as one line.
#[derive(Debug, Clone, PartialEq)]
pub enum ProgressEvent {
    /// The run starts.
    Starting {
        bootstrap: String,
        /// Partitions over all three topics.
        partitions: usize,
        /// A description of the event source: generated shoppers or an input file.
        source: String,
    },
    /// The statistics that are reported once per second.
    Stats(ProgressStats),
    /// A fault begins.
    FaultBegins {
        name: String,
        /// Seconds since the run started.
        at_second: f64,
    },
    /// A fault has completed or failed.
    FaultEnds {
        name: String,
        /// A description of what the fault did, or the error if it could not be injected.
        outcome: Result<String, String>,
    },
    /// Producing has ended, and the last acknowledgements are pending.
    Settling,
    /// The consumer groups are consuming their remaining records.
    CatchingUp,
    /// The run's records are being read back from all partitions, to check for loss and duplicates.
    Verifying,
}

/// The shop statistics shown in each second's progress line.
#[derive(Debug, Clone, PartialEq)]
pub struct ProgressStats {
    /// Seconds since the run started.
    pub second: u64,
    /// Events acknowledged in the last second.
    pub acknowledged_per_second: u64,
    /// Events that live analytics processed in the last second.
    pub analysed_per_second: u64,
    /// Revenue so far.
    pub revenue: f64,
    /// Revenue per minute, over the last minute.
    pub revenue_per_minute: f64,
    /// The share of filled carts that were abandoned.
    pub abandonment: Option<f64>,
    /// Purchases flagged as fraud.
    pub flagged: u64,
    /// A description of the latest fraud alert.
    pub last_alert: Option<String>,
    /// The longest time that a partition with pending records has gone without an acknowledgement.
    pub waiting_ms: u64,
}

/// The minimum duration of a write stall that is shown in the progress output.
const WAITING_WORTH_TELLING_MS: u64 = 500;

impl fmt::Display for ProgressEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProgressEvent::Starting { bootstrap, partitions, source } => write!(
                f,
                "Starting the shop on {bootstrap}: 3 topics, {}, 3 consumer groups; {source}",
                plain_count_with_noun(partitions, "partition")
            ),
            ProgressEvent::Stats(snapshot) => snapshot.fmt(f),
            ProgressEvent::FaultBegins { name, at_second } => {
                write!(f, "[{at_second:>4.0} s] *** {name}")
            }
            ProgressEvent::FaultEnds { name, outcome: Ok(words) } => {
                write!(f, "         {name}: {words}")
            }
            ProgressEvent::FaultEnds { name, outcome: Err(problem) } => {
                write!(f, "         fault '{name}' failed: {problem}")
            }
            ProgressEvent::Settling => {
                f.write_str("Stopping the shop; waiting for outstanding acknowledgements")
            }
            ProgressEvent::CatchingUp => f.write_str("Waiting for the consumer groups to catch up"),
            ProgressEvent::Verifying => f.write_str("Verifying all partitions"),
        }
    }
}

impl fmt::Display for ProgressStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "[{:>4} s] {:>6} events/s, {:>6} processed | revenue {}, {} per minute",
            self.second,
            format_with_thousands(self.acknowledged_per_second as f64, 0),
            format_with_thousands(self.analysed_per_second as f64, 0),
            format_with_thousands(self.revenue, 0),
            format_with_thousands(self.revenue_per_minute, 0)
        )?;
        if let Some(share) = self.abandonment {
            write!(f, " | abandoned carts {:.0} %", share * 100.0)?;
        }
        write!(f, " | {}", plain_count_with_noun(self.flagged, "alert"))?;
        if let Some(alert) = &self.last_alert {
            write!(f, ", last: {alert}")?;
        }
        if self.waiting_ms >= WAITING_WORTH_TELLING_MS {
            write!(
                f,
                " | writes stalled for {} ms",
                format_with_thousands(self.waiting_ms as f64, 0)
            )?;
        }
        Ok(())
    }
}

/// On a terminal, each per-second line overwrites the previous one.
pub struct ProgressPrinter<W> {
    out: W,
    /// The terminal width. `None` if the output is not a terminal, in which case no line is
    /// overwritten.
    columns: Option<usize>,
    line_open: bool,
}

impl<W: Write> ProgressPrinter<W> {
    /// Creates a progress printer. `columns` is the terminal width, or `None` if `out` is not a
    /// terminal.
    pub fn new(out: W, columns: Option<usize>) -> ProgressPrinter<W> {
        ProgressPrinter { out, columns, line_open: false }
    }

    /// Prints a progress event. Write errors are ignored, so that a closed output does not stop the
    /// run.
    pub fn show(&mut self, event: &ProgressEvent) {
        let _ = self.try_show(event);
    }

    fn try_show(&mut self, event: &ProgressEvent) -> std::io::Result<()> {
        let passing = matches!(event, ProgressEvent::Stats(_));
        let line = text::escape(&event.to_string()).into_owned();
        match self.columns {
            Some(columns) if passing => {
                let cut: String = line.chars().take(columns.saturating_sub(1)).collect();
                write!(self.out, "\r\x1b[2K{cut}")?;
                self.line_open = true;
            }
            _ => {
                if std::mem::take(&mut self.line_open) {
                    writeln!(self.out)?;
                }
                writeln!(self.out, "{line}")?;
            }
        }
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats_event(second: u64) -> ProgressEvent {
        ProgressEvent::Stats(ProgressStats {
            second,
            acknowledged_per_second: 1000,
            analysed_per_second: 990,
            revenue: 1234.5,
            revenue_per_minute: 60.0,
            abandonment: Some(0.6),
            flagged: 2,
            last_alert: Some("customer-1 paid 5.00: at night".into()),
            waiting_ms: 700,
        })
    }

    #[test]
    fn the_progress_line_shows_rates_revenue_alerts_and_stalls() {
        assert_eq!(
            stats_event(3).to_string(),
            "[   3 s]  1,000 events/s,    990 processed | revenue 1,234, 60 per minute | abandoned carts \
             60 % | 2 alerts, last: customer-1 paid 5.00: at night | writes stalled for 700 ms"
        );
    }

    #[test]
    fn progress_lines_overwrite_each_other_only_on_a_terminal() {
        let mut plain = ProgressPrinter::new(Vec::new(), None);
        let mut terminal = ProgressPrinter::new(Vec::new(), Some(20));
        for event in [stats_event(1), stats_event(2), ProgressEvent::Settling] {
            plain.show(&event);
            terminal.show(&event);
        }
        assert_eq!(String::from_utf8(plain.out).unwrap().lines().count(), 3);
        let terminal = String::from_utf8(terminal.out).unwrap();
        assert_eq!(terminal.lines().count(), 2);
        assert!(terminal.contains("\r\x1b[2K[   2 s]  1,000 eve\n"), "{terminal:?}");
    }
}

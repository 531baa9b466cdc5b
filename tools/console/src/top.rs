//! Renders the console's overview as text for a terminal.

use std::fmt::Write;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use util::words::{bytes, duration, with_thousands_separators};

use crate::headline::StatusIcon;
use crate::model::BrokerState;
use crate::view::{BrokerRow, GroupRow, TopicRow, View};

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const BAR_COLUMNS: usize = 60;
const TOPIC_BAR_COLUMNS: usize = 20;
const EVENTS_MIN: usize = 3;

/// The size and capabilities of the output terminal.
#[derive(Clone, Copy, Debug)]
pub struct Screen {
    /// The terminal width. Longer lines are truncated.
    pub columns: usize,
    /// The terminal height. Further lines are omitted.
    pub rows: usize,
    /// Whether the output may use ANSI bold and colour codes.
    pub color: bool,
}

impl Screen {
    /// Renders a cluster snapshot as lines of text.
    pub fn render(&self, view: &View) -> String {
        let mut lines = Vec::new();
        for headline in &view.headlines {
            let (sign, color) = match headline.sign {
                StatusIcon::Yes => ("✓", "32"),
                StatusIcon::Warn => ("▲", "33"),
                StatusIcon::No => ("✗", "31"),
                StatusIcon::Open => ("?", "2"),
            };
            let text = format!("{sign} {}. {}", headline.verdict, headline.sentence);
            lines.push(self.fit_and_color_line(&text, &format!("1;{color}")));
        }
        lines.push(self.fit_and_color_line(&summary_line(view), "0"));
        lines.push(String::new());
        if !view.failover.is_empty() {
            let steps = view.failover.iter();
            let steps = steps.map(|it| format!("{} {}", duration(it.after_ms), it.text));
            lines.push(self.fit_and_color_line(&steps.collect::<Vec<_>>().join("  →  "), "0"));
            lines.push(String::new());
        }
        for (name, values) in [("written", &view.rates.written), ("read", &view.rates.read)] {
            let now = with_thousands_separators(u64::from(values.last().copied().unwrap_or(0)));
            let line = format!("{name:<8}{now:>10}/s  {}", sparkline(values, BAR_COLUMNS));
            lines.push(self.fit_and_color_line(&line, "0"));
        }
        lines.push(String::new());
        let head = "BROKER  STATE          LEADERS  FOLLOWERS  OUT OF SYNC      GROWTH      SIZE";
        lines.push(self.fit_and_color_line(head, "36"));
        for broker in &view.brokers {
            let color = if broker.state == BrokerState::Running { "0" } else { "31" };
            lines.push(self.fit_and_color_line(&broker_line(broker, view.at_ms), color));
        }
        lines.push(String::new());
        let width = view.topics.iter().map(|it| it.name.chars().count()).max().unwrap_or(0).max(5);
        let head = format!(
            "{:width$}  PARTITIONS  RECORDS/S  {:TOPIC_BAR_COLUMNS$}  CONSUMER LAG",
            "TOPIC", "LAST 2 MINUTES"
        );
        lines.push(self.fit_and_color_line(&head, "36"));
        let room = self.rows.saturating_sub(lines.len() + EVENTS_MIN + 2);
        for topic in view.topics.iter().take(room.max(1)) {
            let color = if topic.offline > 0 { "31" } else { "0" };
            lines.push(self.fit_and_color_line(&topic_line(topic, width), color));
        }
        let more = view.topics_all - view.topics.len().min(room.max(1));
        if more > 0 {
            lines.push(self.fit_and_color_line(&format!("and {more} more"), "2"));
        }
        lines.push(String::new());
        let room = self.rows.saturating_sub(lines.len());
        for event in view.events.iter().take(room) {
            let line = format!("{}  {}", format_time(event.at_ms), event.text);
            lines.push(self.fit_and_color_line(&line, if event.bad { "31" } else { "0" }));
        }
        lines.truncate(self.rows);
        lines.join("\n") + "\n"
    }

    /// Truncates a line to the screen width. Replaces control characters, because names are
    /// untrusted.
    fn fit_and_color_line(&self, line: &str, code: &str) -> String {
        let plain = line.chars().map(|it| if it.is_control() { '?' } else { it });
        let cut: String = plain.take(self.columns).collect();
        let cut = cut.trim_end();
        match self.color && code != "0" {
            true => format!("\x1b[{code}m{cut}\x1b[0m"),
            false => cut.to_owned(),
        }
    }
}

fn summary_line(view: &View) -> String {
    let mut facts = String::new();
    if let Some(mode) = &view.coordination.mode {
        let _ = write!(facts, "mode {mode}   ");
    }
    if let Some(controller) = view.coordination.controller {
        let _ = write!(facts, "controller {controller}   ");
    }
    let running = view.brokers.iter().filter(|it| it.state == BrokerState::Running).count();
    let (all, partitions) = (view.brokers.len(), with_thousands_separators(view.partitions as u64));
    let _ = write!(facts, "brokers {running} of {all}   partitions {partitions}");
    for (count, what) in [(view.offline, "offline"), (view.short, "under-replicated")] {
        if count > 0 {
            let _ = write!(facts, ", {} {what}", with_thousands_separators(count as u64));
        }
    }
    if running > 0 {
        let _ = write!(facts, "   log growth {}/s", bytes(view.bytes_per_s));
    }
    facts
}

fn broker_line(broker: &BrokerRow, now_ms: u64) -> String {
    let state = match broker.state {
        BrokerState::Running => "running",
        BrokerState::Fenced => "fenced",
        BrokerState::Down => "down",
    };
    let since = broker
        .since_ms
        .map(|at| format!(" for {}", duration(now_ms.saturating_sub(at) / 1000 * 1000)));
    let told = |value: Option<u64>| value.map_or_else(|| "-".into(), bytes);
    let state = state.to_owned() + &since.unwrap_or_default();
    let growth = broker.bytes_per_s.map_or_else(|| "-".into(), |it| format!("{}/s", bytes(it)));
    format!(
        "{:<8}{state:<15}{:>7}  {:>9}  {:>11}  {growth:>10}  {:>8}",
        broker.id,
        broker.leads,
        broker.follows,
        broker.lacks,
        told(broker.size_bytes)
    )
}

fn topic_line(topic: &TopicRow, width: usize) -> String {
    let group =
        |it: &GroupRow| format!("{} {}", it.name, with_thousands_separators(it.lag.max(0) as u64));
    let groups: Vec<String> = topic.groups.iter().map(group).collect();
    format!(
        "{:width$}  {:>10}  {:>9}  {}  {}",
        topic.name,
        topic.partitions,
        with_thousands_separators(u64::from(topic.rate)),
        sparkline(&topic.rates, TOPIC_BAR_COLUMNS),
        groups.join(", ")
    )
}

/// Draws the latest `values` as a sparkline that is `columns` wide. Each column shows the maximum
/// of several consecutive values.
fn sparkline(values: &[u32], columns: usize) -> String {
    let share = crate::flow::STEPS_MAX / columns;
    let top = values.iter().copied().max().unwrap_or(0).max(1);
    // Group the samples into columns from the newest one, so that only the oldest column can be
    // partial.
    let heights = values.rchunks(share).map(|some| some.iter().copied().max().unwrap_or(0));
    let bar = |value: u32| BARS[(u64::from(value) * 7).div_ceil(u64::from(top)) as usize];
    let mut bars: Vec<char> = heights.map(bar).collect();
    bars.resize(columns, ' ');
    bars.iter().rev().collect()
}

fn format_time(at_ms: u64) -> String {
    let time = Timestamp::from_millisecond(at_ms as i64).unwrap_or_default();
    time.to_zoned_datetime(TimeZone::system()).strftime("%H:%M:%S").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_value_is_rightmost() {
        let mut values = vec![0; 40];
        values.push(10);
        assert_eq!(sparkline(&values, 20), format!("{}▁▁▁▁▁▁█", " ".repeat(13)));
        assert_eq!(sparkline(&[], 20), " ".repeat(20));
    }

    #[test]
    fn a_name_cannot_move_the_cursor() {
        let screen = Screen { columns: 8, rows: 5, color: false };
        assert_eq!(screen.fit_and_color_line("a\x1b[2J\nbcdefg", "0"), "a?[2J?bc");
    }
}

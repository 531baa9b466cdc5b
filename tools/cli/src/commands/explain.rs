//! `janus explain`: explains an outage of a running cluster from its servers' recorded events.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use critical_path::{Incident, IncidentKind, find_incidents};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use util::words::{count_with_noun, duration};

use crate::arguments::GlobalOptions;
use crate::output::Table;

/// Explain a past outage or mode switch step by step, from the servers' events
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus explain\n  janus explain --list --since 12h\n  \
    janus explain 3 --out incident.html")]
pub(crate) struct Explain {
    /// The outage to explain, as numbered by --list; 1 is the latest failover, or without any the latest outage
    #[arg(default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    number: u32,
    /// List the outages instead
    #[arg(long, conflicts_with_all = ["number", "out"])]
    list: bool,
    /// How far back to look, such as 30m or 48h [default: as far as the events reach]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// Also save the explanation and its replay as one HTML page
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl Explain {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (output, since) = (common.output(), self.since.unwrap_or(Duration::MAX));
        let history =
            admin_client::read_event_histories(&common.bootstrap()?, Duration::MAX).await?;
        let oldest_ms = util::clock::unix_time().saturating_sub(since).as_millis() as f64;
        let mut incidents = find_incidents(&history);
        incidents.retain(|it| oldest_ms <= it.began_unix_ms as f64 + it.duration_ms);
        incidents.reverse();
        // Scripts rely on the numbers of the failovers, so the other outages follow them.
        incidents.sort_by_key(|it| it.kind != IncidentKind::Failover);
        let incident = incidents.get(self.number as usize - 1).filter(|_| !self.list);
        let Some(incident) = incident else {
            for (server, why) in &history.unread {
                output.warn(format!("the events of {server} are missing: {why}"));
            }
            if !self.list && !incidents.is_empty() {
                let count = count_with_noun(incidents.len(), "outage");
                bail!("the events show only {count}; see `janus explain --list`");
            } else if !self.list {
                bail!("the events show no failover");
            }
            let entries = (1..).zip(&incidents).map(|(number, it)| {
                json!({ "number": number, "title": it.title, "began_unix_ms": it.began_unix_ms, "duration_ms": it.duration_ms, "kind": it.kind, "is_planned": it.is_planned })
            });
            let outages = Vec::from_iter(entries);
            let failovers = Vec::from_iter(outages.iter().filter(|it| it["kind"] == "failover"));
            let document = json!({ "outages": outages, "failovers": failovers });
            return Ok(output.print_json_or_table(&document, || list(&incidents))?);
        };
        output.print_json_or_table(incident, || steps(incident))?;
        incident.story.missing.iter().for_each(|it| output.warn(it));
        let ended_ms = incident.began_unix_ms as f64 + incident.duration_ms;
        if self.number == 1 && incidents.iter().any(|it| ended_ms < it.began_unix_ms as f64) {
            output.note("`janus explain --list` has later outages that were no failovers");
        }
        if let Some(path) = &self.out {
            let page = lab::report::incident_page(incident, &began(incident));
            util::atomic_file::save(path, page.as_bytes())
                .with_context(|| format!("cannot write {}", path.display()))?;
            output.note(format!("page written to {}", path.display()));
        }
        Ok(())
    }
}

fn list(incidents: &[Incident]) -> Table {
    let mut table = Table::new(["number", "began", "took", "what"]);
    for (number, it) in (1u32..).zip(incidents) {
        let what = format!("{}{}", it.title, if it.is_planned { " (planned)" } else { "" });
        table.add_row([number.to_string(), began(it), rounded(it.duration_ms), what]);
    }
    table
}

fn steps(incident: &Incident) -> Table {
    let mut table = Table::new(["phase", "took", "until", "bounded by"]);
    let (title, took) = (&incident.title, rounded(incident.duration_ms));
    let phrase = incident.duration_phrase();
    table.set_title(format!("{title} at {}. {phrase} {took}.", began(incident)));
    for it in &incident.story.steps {
        let bound = it.bounded_by.clone().unwrap_or_default();
        table.add_row([it.name.into(), rounded(it.to_ms - it.from_ms), it.sentence.clone(), bound]);
    }
    table
}

fn rounded(ms: f64) -> String {
    duration(ms.round() as u64)
}

/// In the local time zone.
fn began(incident: &Incident) -> String {
    let at = Timestamp::from_millisecond(incident.began_unix_ms.cast_signed()).unwrap_or_default();
    at.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
}

pub(super) fn parse_duration(text: &str) -> Result<Duration> {
    let parsed = text.parse::<SignedDuration>().ok().and_then(|it| it.try_into().ok());
    parsed.context("expected hours, minutes or seconds, such as 48h or 30m")
}

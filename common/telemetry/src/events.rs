//! The HTTP views of the flight recorder: `/recorder`, and the summary at `/events`.
//!
//! ```json
//! [{"event":"suspected","of":"broker 2","unix_us":1766000000123456,"age_us":5012}]
//! ```

use recorder::{Cursor, Event, EventPage};
use serde_json::{Value, json};

/// The maximum number of entries at `/events`.
const KEPT: usize = 256;

/// The query parameters of the `/recorder` HTTP endpoint, which returns recorded events.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct RecorderQuery<'a> {
    pub cursor: Cursor,
    pub topic: Option<&'a str>,
}

impl<'a> RecorderQuery<'a> {
    pub(crate) const USAGE: &'static str = "the parameters are process=NUMBER with after=NUMBER, and topic=NAME without percent-encoding\n";

    /// Parses a query string. Percent-encoding is not supported, because no topic name needs it.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let mut query = Self::default();
        for parameter in text.split_terminator('&') {
            match parameter.split_once('=')? {
                ("process", value) => query.cursor.process = value.parse().ok()?,
                ("after", value) => query.cursor.after = value.parse().ok()?,
                ("topic", value) if !value.contains('%') => query.topic = Some(value),
                _ => return None,
            }
        }
        // Reject an `after` sequence number without the `process` parameter, because sequence
        // numbers restart with each server process.
        Some(query).filter(|it| it.cursor.after == 0 || it.cursor.process != 0)
    }
}

/// Builds the `/events` response: a JSON list of the most recent failover events, oldest first.
pub(crate) fn failover_events_json(page: &EventPage) -> Value {
    let mut steps = Vec::new();
    for entry in &page.events {
        let mut add = |event: &str, of: String, earlier_us: u64| {
            let age_us = page.uptime_us.saturating_sub(entry.uptime_us) + earlier_us;
            let unix_us = entry.unix_us.saturating_sub(earlier_us);
            steps.push(json!({ "event": event, "of": of, "unix_us": unix_us, "age_us": age_us }));
        };
        match &entry.event {
            Event::BrokerFailed { broker, .. } => add("suspected", format!("broker {broker}"), 0),
            Event::ControllerLost { controller } => {
                add("suspected", format!("controller {controller}"), 0)
            }
            Event::Elected { epoch } => {
                add("elected", format!("epoch {}.{}", epoch.generation, epoch.term), 0)
            }
            Event::Loaded { position, .. } => {
                add("loaded", format!("offset {}", position.offset), 0)
            }
            Event::Committed { position, commit_us, changes_brokers: true, .. } => {
                add("decided", format!("offset {}", position.offset), *commit_us);
                add("committed", format!("offset {}", position.offset), 0);
            }
            Event::MetadataApplied { leading: leading @ 1.., .. } => {
                add("applied", format!("{leading} partitions to lead"), 0);
            }
            _ => {}
        }
    }
    steps.split_off(steps.len().saturating_sub(KEPT)).into()
}

#[cfg(test)]
mod tests {
    use recorder::{EventCategory, MetadataPosition};

    use super::*;

    #[test]
    fn the_summary_keeps_the_newest_events_in_order() {
        for controller in 0..KEPT as i32 + 1 {
            recorder::record(Event::ControllerLost { controller });
        }
        recorder::record(Event::Committed {
            position: MetadataPosition::default(),
            causes: Vec::new(),
            records: 1,
            decide_us: 0,
            commit_us: 60_000_000,
            queued_us: 0,
            changes_brokers: true,
        });
        let events =
            failover_events_json(&recorder::read(Cursor::default(), &[EventCategory::Cluster]));
        let events = events.as_array().unwrap();
        let decided = &events[KEPT - 2];
        assert_eq!(
            (events.len(), &events[0]["of"], &decided["event"]),
            (KEPT, &"controller 3".into(), &"decided".into())
        );
        assert!(decided["age_us"].as_u64() >= Some(60_000_000));
        assert!(decided["unix_us"].as_u64() < events[KEPT - 3]["unix_us"].as_u64());
    }

    #[test]
    fn a_query_with_an_unknown_or_malformed_parameter_is_rejected() {
        let expected = RecorderQuery { cursor: Cursor { process: 7, after: 2 }, topic: Some("a") };
        assert_eq!(RecorderQuery::parse("process=7&after=2&topic=a"), Some(expected));
        assert_eq!(RecorderQuery::parse(""), Some(RecorderQuery::default()));
        assert_eq!(["after=-1", "after", "since=1"].map(RecorderQuery::parse), [None, None, None]);
        assert_eq!(["after=1", "topic=a%2Db"].map(RecorderQuery::parse), [None, None]);
    }
}

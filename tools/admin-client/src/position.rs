//! Parses a position in a topic: earliest, latest, an absolute or relative offset, or a time.

use std::str::FromStr;
use std::time::Duration;

use jiff::civil::DateTime;
use jiff::fmt::friendly::SpanParser;
use jiff::tz::TimeZone;
use jiff::{SpanRelativeTo, Timestamp};

/// A position in a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The log start offset.
    Earliest,
    /// The end offset.
    Latest,
    /// At this offset.
    Offset(i64),
    /// Relative to the current offset. A negative value rewinds.
    Shift(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    TimestampMs(i64),
}

/// The error for an invalid position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid position '{0}'; expected earliest, latest, an offset, +N, -N, -1h (s, m, h, d, w), \
     or a time such as @2026-12-17T08:00, @2026-12-17T08:00Z or @MILLISECONDS"
)]
pub struct InvalidPosition(String);

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let now = util::clock::unix_time();
        parse(text, now).ok_or_else(|| InvalidPosition(text.to_owned()))
    }
}

fn parse(text: &str, now: Duration) -> Option<Position> {
    let offset = |text: &str| text.parse().ok().filter(|offset| *offset >= 0);
    match text.as_bytes().first()? {
        _ if text == "earliest" => Some(Position::Earliest),
        _ if text == "latest" => Some(Position::Latest),
        b'@' => time_ms(&text[1..]).map(Position::TimestampMs),
        b'+' => offset(&text[1..]).map(Position::Shift),
        b'-' => match offset(&text[1..]) {
            Some(records) => Some(Position::Shift(-records)),
            None => {
                let then = now.saturating_sub(duration(&text[1..])?);
                i64::try_from(then.as_millis()).ok().map(Position::TimestampMs)
            }
        },
        _ => offset(text).map(Position::Offset),
    }
}

/// Parses epoch milliseconds, or a date with an optional time. The default time zone is the local
/// one.
fn time_ms(text: &str) -> Option<i64> {
    if let Ok(milliseconds) = text.parse::<i64>() {
        return Some(milliseconds).filter(|it| *it >= 0);
    }
    let time = text.parse::<Timestamp>().ok().or_else(|| {
        let local = text.parse::<DateTime>().ok()?.to_zoned_datetime(TimeZone::system()).ok()?;
        Some(local.timestamp())
    });
    time.map(Timestamp::as_millisecond).filter(|it| *it >= 0)
}

/// Parses a duration such as `90s` or `1h30m`.
fn duration(text: &str) -> Option<Duration> {
    let span = SpanParser::new().parse_span(text).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-17T08:00:00Z
    const NOW: Duration = Duration::from_secs(1_797_494_400);

    #[test]
    fn a_position_is_a_word_a_number_a_shift_or_a_time() {
        let ago = |seconds: i64| Position::TimestampMs((NOW.as_secs() as i64 - seconds) * 1000);
        for (text, position) in [
            ("earliest", Position::Earliest),
            ("latest", Position::Latest),
            ("17", Position::Offset(17)),
            ("+5", Position::Shift(5)),
            ("-5", Position::Shift(-5)),
            ("-1h", ago(3600)),
            ("-1h30m", ago(5400)),
            ("-2d", ago(2 * 86_400)),
            ("@1700000000000", Position::TimestampMs(1_700_000_000_000)),
            ("@2026-12-17T08:00Z", ago(0)),
            ("@2026-12-17T09:00:00+01:00", ago(0)),
        ] {
            assert_eq!(parse(text, NOW), Some(position), "{text}");
        }
        for wrong in ["", "@", "@-1", "late", "+", "-", "-1y", "-h", "+1h", "@2026-13-01", "1h"] {
            assert_eq!(parse(wrong, NOW), None, "{wrong}");
        }
    }

    #[test]
    fn a_time_without_a_zone_is_local_time() {
        let local = time_ms("2026-12-17T08:00").unwrap();
        let midnight = time_ms("2026-12-17").unwrap();
        assert_eq!(local - midnight, 8 * 3600 * 1000);
    }
}

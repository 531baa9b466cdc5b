//! Parses the date and time formats of input files. Values without a time zone are read as UTC.

use std::ops::{Range, RangeInclusive};
use std::str::FromStr;

use jiff::Timestamp;
use jiff::civil::Time;
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::TimeZone;

use super::candidates::CellFormat;

/// Whether the day or the month comes first in a date such as `3/1/2024`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DateOrder {
    /// The day comes first: `3/1/2024` is 3 January.
    DayFirst,
    /// The month comes first: `3/1/2024` is 1 March.
    MonthFirst,
}

const DATES: [&str; 18] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%Y.%m.%d",
    "%Y%m%d",
    "%m/%d/%Y",
    "%d/%m/%Y",
    "%m/%d/%y",
    "%d/%m/%y",
    "%m-%d-%Y",
    "%d-%m-%Y",
    "%d.%m.%Y",
    "%d.%m.%y",
    "%d %b %Y",
    "%d %B %Y",
    "%d-%b-%Y",
    "%d-%b-%y",
    "%b %d, %Y",
    "%B %d, %Y",
];
const CLOCKS: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"];
/// The range of accepted years. It excludes a two-digit year that was mistakenly parsed as a full
/// year.
const YEARS: RangeInclusive<i16> = 1950..=2200;
/// The range of spreadsheet serial dates (days since 30 December 1899) that covers the years 1970
/// to 2099.
const SERIAL_DAYS: Range<f64> = 25_569.0..73_051.0;
const DAY_SECONDS: f64 = 86_400.0;

/// A timestamp format that an input file may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeFormat {
    /// A date and time with a UTC offset, as in RFC 3339.
    Instant,
    /// Seconds or milliseconds since 1970.
    Unix,
    /// Days since 30 December 1899, as a spreadsheet stores them.
    Serial,
    /// A date that matches this `strptime` pattern, optionally followed by a time of day.
    Date(&'static str),
}

/// A timestamp parsed from the input file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ParsedTime {
    pub unix_ms: i64,
    pub has_time_of_day: bool,
}

impl FromStr for DateOrder {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "dmy" => Ok(Self::DayFirst),
            "mdy" => Ok(Self::MonthFirst),
            _ => Err("expected dmy or mdy"),
        }
    }
}

impl TimeFormat {
    /// All time formats that fit the given order of day and month.
    pub(super) fn all(order: Option<DateOrder>) -> impl Iterator<Item = Self> {
        let dates = DATES.into_iter().filter(move |format| match order {
            Some(DateOrder::DayFirst) => !format.starts_with("%m"),
            Some(DateOrder::MonthFirst) => !format.starts_with("%d") || !format.contains("%m"),
            None => true,
        });
        [Self::Instant, Self::Unix, Self::Serial].into_iter().chain(dates.map(Self::Date))
    }
}

impl CellFormat for TimeFormat {
    type Value = ParsedTime;

    fn parse(self, text: &str) -> Option<ParsedTime> {
        let number = || text.replace(',', ".").parse::<f64>().ok();
        let (unix_ms, has_time_of_day) = match self {
            Self::Instant => (text.parse::<Timestamp>().ok()?.as_millisecond(), true),
            // Read up to 11 digits as seconds (enough for the year 5138), and more as milliseconds.
            Self::Unix => match number()? {
                seconds @ 1e8..1e11 => ((seconds * 1000.0).round() as i64, true),
                milliseconds @ 1e11..1e13 => (milliseconds as i64, true),
                _ => return None,
            },
            Self::Serial => {
                let days = number().filter(|days| SERIAL_DAYS.contains(days))?;
                let seconds = ((days - SERIAL_DAYS.start) * DAY_SECONDS).round();
                (seconds as i64 * 1000, days.fract() != 0.0)
            }
            Self::Date(format) => {
                let (date, length) = BrokenDownTime::parse_prefix(format, text).ok()?;
                let date = date.to_date().ok().filter(|date| YEARS.contains(&date.year()))?;
                let time = match text.get(length..)? {
                    "" if format == "%Y%m%d" && length != 8 => return None,
                    "" => None,
                    rest => Some(time_of_day(rest.strip_prefix([' ', 'T', ','])?)?),
                };
                let zoned =
                    date.to_datetime(time.unwrap_or_default()).to_zoned_datetime(TimeZone::UTC);
                (zoned.ok()?.timestamp().as_millisecond(), time.is_some())
            }
        };
        Some(ParsedTime { unix_ms, has_time_of_day })
    }
}

/// Parses a time of day, such as `08:26` or `8:26:00 PM`.
pub(super) fn time_of_day(text: &str) -> Option<Time> {
    let text = text.trim().trim_end_matches(" UTC");
    CLOCKS.iter().find_map(|format| strtime::parse(format, text).ok()?.to_time().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_with_each_format(text: &str, order: DateOrder) -> Vec<i64> {
        let parsed = TimeFormat::all(Some(order)).filter_map(|format| format.parse(text));
        parsed.map(|time| time.unix_ms).collect()
    }

    #[test]
    fn common_timestamp_formats_are_parsed() {
        let expected = 1_291_191_960_000; // 2010-12-01 08:26:00 UTC
        for text in [
            "2010-12-01T08:26:00Z",
            "2010-12-01T05:26:00-03:00",
            "2010-12-01 08:26:00",
            "2010-12-01 08:26:00 UTC",
            "2010-12-01T08:26:00.000",
            "2010-12-01 08:26",
            "2010/12/01 08:26",
            "12/1/2010 8:26",
            "12/01/2010 08:26:00",
            "12/1/10 8:26",
            "12/1/2010, 8:26:00 AM",
            "1 Dec 2010 8:26am",
            "December 1, 2010 08:26",
            "1291191960",
            "1291191960.0",
            "1291191960000",
            "40513.3513888889",
        ] {
            assert_eq!(parse_with_each_format(text, DateOrder::MonthFirst), [expected], "{text}");
        }
        for text in ["01.12.2010 08:26", "01.12.10 08:26:00", "1/12/2010 8:26", "01-12-2010 8:26"] {
            assert_eq!(parse_with_each_format(text, DateOrder::DayFirst), [expected], "{text}");
        }
        for text in ["2010-12-01", "20101201", "01-Dec-10", "40513", "2010-12-01 12:00 AM"] {
            assert_eq!(
                parse_with_each_format(text, DateOrder::DayFirst),
                [1_291_161_600_000],
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_timestamps_are_rejected() {
        let texts =
            "yesterday|2010-13-01 08:26|12|2010111|08:26|2010-12-01 25:00|2010-12-01 8:26 EST";
        for text in texts.split('|') {
            assert_eq!(parse_with_each_format(text, DateOrder::DayFirst), [0; 0], "{text}");
        }
    }
}

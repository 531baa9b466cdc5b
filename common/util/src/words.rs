//! Formats numbers, counts and lists for the output of all tools.

use std::fmt::Display;

/// Formats a count with its noun: `1 partition`, `1,700 partitions`.
pub fn count_with_noun(number: impl Display, noun: &str) -> String {
    plain_count_with_noun(with_thousands_separators(number), noun)
}

/// Like [`count_with_noun`] without thousands separators, for output that scripts may parse.
pub fn plain_count_with_noun(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let suffix = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{suffix}")
}

/// Joins items as an English list: `1`, `1 and 3`, `1, 2 and 3`.
pub fn list<T: Display>(names: impl IntoIterator<Item = T>) -> String {
    let mut names: Vec<String> = names.into_iter().map(|it| it.to_string()).collect();
    match names.pop() {
        None => String::new(),
        Some(last) if names.is_empty() => last,
        Some(last) => format!("{} and {last}", names.join(", ")),
    }
}

/// Formats broker IDs: `broker 2`, `brokers 2 and 3`.
pub fn brokers(ids: &[i32]) -> String {
    let plural = if ids.len() == 1 { "" } else { "s" };
    format!("broker{plural} {}", list(ids))
}

/// Inserts thousands separators into the integer part of a number: `-1,234.5678`.
pub fn with_thousands_separators(number: impl Display) -> String {
    let mut text = number.to_string();
    let start = usize::from(text.starts_with('-'));
    let mut end = start + text[start..].bytes().take_while(u8::is_ascii_digit).count();
    while end > start + 3 {
        end -= 3;
        text.insert(end, ',');
    }
    text
}

/// Formats a duration in a suitable unit: `108 ms`, `4.2 s`, `12 min`, `3 h`.
pub fn duration(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..10_000 => format!("{:.1} s", ms as f64 / 1000.0),
        10_000..120_000 => format!("{} s", ms / 1000),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        _ => format!("{} h", ms / 3_600_000),
    }
}

/// Formats a size in a suitable unit: `512 B`, `2.5 MB`.
pub fn bytes(bytes: u64) -> String {
    let mut value = bytes as f64;
    let mut unit = "B";
    for larger in ["kB", "MB", "GB", "TB"] {
        if value < 1000.0 {
            break;
        }
        value /= 1000.0;
        unit = larger;
    }
    let digits = usize::from(value < 10.0 && unit != "B");
    format!("{value:.digits$} {unit}")
}

pub fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|it| it.to_uppercase().chain(letters).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_lists_and_units_are_formatted() {
        assert_eq!(count_with_noun(1, "partition"), "1 partition");
        assert_eq!(count_with_noun(1234, "partition"), "1,234 partitions");
        assert_eq!(
            [0, 1, 1234].map(|it| plain_count_with_noun(it, "row")),
            ["0 rows", "1 row", "1234 rows"]
        );
        assert_eq!(
            [999, 1000, 2_687_376].map(with_thousands_separators),
            ["999", "1,000", "2,687,376"]
        );
        let numbers = [0.0, -123.0, 123_456.0, -1_234_567.062_5].map(with_thousands_separators);
        assert_eq!(numbers, ["0", "-123", "123,456", "-1,234,567.0625"]);
        assert_eq!((list([1]), list([1, 2, 3])), ("1".into(), "1, 2 and 3".into()));
        assert_eq!(capitalize(&brokers(&[2, 3])), "Brokers 2 and 3");
        let durations = [108, 4_210, 61_000, 150_000, 9_000_000].map(duration);
        assert_eq!(durations, ["108 ms", "4.2 s", "61 s", "2 min", "2 h"]);
        assert_eq!([512, 2_500_000, 46_000_000_000].map(bytes), ["512 B", "2.5 MB", "46 GB"]);
    }
}

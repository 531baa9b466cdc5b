//! The file format of an application's recorded events: a header line, then one JSON object each.

use std::io::{self, BufRead, Write};

use history::HistoryFileError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::event::{Event, Expectations, History, TimedEvent};

/// The maximum size of a file of recorded events that is read. It exceeds the largest recording
/// that the lab writes.
const FILE_BYTES_MAX: u64 = 2 << 30;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

#[derive(Serialize, Deserialize)]
struct Header {
    application: Expectations,
}

/// Whether a file that begins with `start` holds an application's recorded Kafka traffic.
pub fn is_application_history(start: &[u8]) -> bool {
    let start = start.strip_prefix(BYTE_ORDER_MARK).unwrap_or(start).trim_ascii_start();
    start.strip_prefix(b"{").is_some_and(|it| it.trim_ascii_start().starts_with(b"\"application\""))
}

pub fn write(history: &History, mut to: impl Write) -> io::Result<()> {
    serde_json::to_writer(&mut to, &Header { application: history.expectations.clone() })?;
    for entry in &history.entries {
        to.write_all(b"\n")?;
        serde_json::to_writer(&mut to, entry)?;
    }
    to.write_all(b"\n")?;
    to.flush()
}

pub fn read(from: impl BufRead) -> Result<History, HistoryFileError> {
    let (mut expectations, mut entries) = (None, Vec::<TimedEvent>::new());
    for (line, text) in (1..).zip(from.take(FILE_BYTES_MAX).split(b'\n')) {
        let text = text?;
        let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&text).trim_ascii();
        if text.is_empty() {
            continue;
        }
        if expectations.is_none() {
            expectations = Some(parse::<Header>(line, text)?.application);
            continue;
        }
        let entry: TimedEvent = parse(line, text)?;
        if entries.last().is_some_and(|last| last.at_us > entry.at_us) {
            return Err(malformed(line, "at_us is lower than in the line before"));
        }
        if matches!(&entry.event, Event::Log(it) if !it.records.is_sorted_by_key(|it| it.offset) || !it.tokens.is_sorted())
        {
            return Err(malformed(line, "the records are not in offset order"));
        }
        if matches!(&entry.event, Event::Produce(it) if it.error_code == Some(0) && it.offset.is_none())
        {
            return Err(malformed(line, "an acknowledged batch requires an offset"));
        }
        entries.push(entry);
    }
    Ok(History { expectations: expectations.unwrap_or_default(), entries })
}

fn parse<T: DeserializeOwned>(line: usize, text: &[u8]) -> Result<T, HistoryFileError> {
    serde_json::from_slice(text).map_err(|error| malformed(line, &error.to_string()))
}

fn malformed(line: usize, reason: &str) -> HistoryFileError {
    HistoryFileError::Malformed { line, reason: reason.to_owned() }
}

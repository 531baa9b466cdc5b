//! Reads the rows of a CSV or NDJSON file, each with the number of the line on which it begins.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use serde_json::Value;
use unicode_normalization::UnicodeNormalization;
use util::text::{self, Lines};
use util::words::plain_count_with_noun;

use super::InputError;

/// The maximum size of a line, or of a row that spans several lines.
const ROW_BYTES_MAX: usize = 1 << 20;
/// How many lines are searched for the header.
const HEAD_LINES_MAX: usize = 50;
/// The maximum number of distinct NDJSON keys that become columns.
const KEYS_MAX: usize = 1000;
const DELIMITERS: [u8; 4] = *b",;\t|";
/// A sentinel line that is fed to the CSV parser at the end of the file, to detect an unclosed
/// quote. The input has no NUL bytes, so the sentinel becomes part of a preceding cell only if that
/// cell's quote was never closed.
const END: &str = "\0";
const UNCLOSED_QUOTE: &str = "a quote is never closed; close or remove it";

/// The input file's format: CSV or NDJSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FileLayout {
    Csv { delimiter: u8, lines_above_header: usize },
    Ndjson { keys: Vec<String> },
}

impl FileLayout {
    /// Detects whether a file is NDJSON or CSV. For CSV, picks the header line and the delimiter
    /// whose column names get the highest `score`.
    pub(super) fn detect(
        path: &Path,
        score: impl Fn(&[String]) -> usize,
    ) -> Result<FileLayout, InputError> {
        let (mut lines, mut head) = (open_lines(path)?, Vec::new());
        while head.len() < HEAD_LINES_MAX
            && let Some(line) = lines.next_line().map_err(|error| io_error(path, error))?
        {
            head.push(line.to_owned());
        }
        let Some(first) = head.iter().map(|line| line.trim()).find(|line| !line.is_empty()) else {
            let why = "the file is empty".to_owned();
            return Err(InputError::Empty { path: path.to_owned(), why });
        };
        let is_object = |line: &String| serde_json::from_str::<JsonObject>(line).is_ok();
        let is_json = first.starts_with(['{', '[']) && !first[1..].starts_with(char::is_alphabetic);
        if is_json || head.iter().take(3).any(is_object) {
            // Collect the column names from all objects, because an exporter may omit keys with
            // empty values.
            let (mut feed, mut keys) = (LineReader::new(path)?, BTreeSet::new());
            while let Some((_, object)) = next_object(&mut feed)? {
                keys.extend(object.into_keys().take(KEYS_MAX - keys.len()));
            }
            return Ok(FileLayout::Ndjson { keys: Vec::from_iter(keys) });
        }
        let delimiters = match first.trim_matches('"').strip_prefix("sep=").map(str::as_bytes) {
            Some([delimiter, ..]) if delimiter.is_ascii() => &[*delimiter][..],
            _ => &DELIMITERS,
        };
        let layouts = (0..head.len()).flat_map(|line| delimiters.iter().map(move |it| (line, *it)));
        // Iterate in reverse so that the first candidate wins a tie: `max_by_key` returns the last
        // of equal elements.
        let best = layouts.rev().max_by_key(|(line, delimiter)| {
            // Parse several lines, because a quoted column name may contain line breaks.
            let text = head[*line..head.len().min(line + 10)].join("\n");
            let record = csv_reader(*delimiter, text.as_bytes()).into_records().next();
            let names =
                record.and_then(Result::ok).map(|it| normalized_cells(&it)).unwrap_or_default();
            let words = names.iter().filter(|name| name.starts_with(char::is_alphabetic));
            // Rank the candidate header lines by their number of recognized column names, and break
            // ties by their number of text cells. A single recognized name gives no advantage,
            // because a word such as "Total" also occurs outside the header.
            (score(&names).max(1), words.count())
        });
        let (lines_above_header, delimiter) = best.unwrap_or((0, b','));
        Ok(FileLayout::Csv { delimiter, lines_above_header })
    }
}

/// One row, with a cell for each name of the header.
#[derive(Debug)]
pub(super) struct Row {
    pub line: u64,
    pub cells: Vec<Cell>,
}

/// One field of a CSV row or NDJSON object.
#[derive(Debug)]
pub(super) enum Cell {
    Text(String),
    /// A JSON number. Unlike text, it needs no decimal separator detection.
    Number(serde_json::Number),
}

pub(super) struct RowReader {
    source: RowSource,
    /// The column names: the CSV header, or the keys of all NDJSON objects.
    pub names: Vec<String>,
    /// The row that [`RowReader::peek`] has read ahead, if it has not been consumed yet.
    peeked: Option<Row>,
}

enum RowSource {
    Csv { reader: Box<csv::Reader<LineReader>>, delimiter: u8 },
    Ndjson(Box<LineReader>),
}

impl RowReader {
    pub(super) fn open(path: &Path, layout: &FileLayout) -> Result<RowReader, InputError> {
        let mut feed = LineReader::new(path)?;
        let (delimiter, lines_above_header) = match layout {
            FileLayout::Csv { delimiter, lines_above_header } => (*delimiter, *lines_above_header),
            FileLayout::Ndjson { keys } => {
                let source = RowSource::Ndjson(Box::new(feed));
                return Ok(RowReader { source, names: keys.clone(), peeked: None });
            }
        };
        for _ in 0..lines_above_header {
            feed.next_line().map_err(|error| io_error(path, error))?;
        }
        let mut reader = Box::new(csv_reader(delimiter, feed));
        let (_, names) = next_record(&mut reader)?.unwrap_or_default();
        Ok(RowReader { source: RowSource::Csv { reader, delimiter }, names, peeked: None })
    }

    pub(super) fn peek(&mut self) -> Result<Option<&Row>, InputError> {
        self.peeked = self.next_row()?;
        Ok(self.peeked.as_ref())
    }

    /// The next row; None at the end of the file. Skips empty rows and repeated headers.
    pub(super) fn next_row(&mut self) -> Result<Option<Row>, InputError> {
        if let Some(row) = self.peeked.take() {
            return Ok(Some(row));
        }
        let (reader, delimiter) = match &mut self.source {
            RowSource::Csv { reader, delimiter } => (reader, char::from(*delimiter)),
            RowSource::Ndjson(feed) => {
                let object = next_object(feed)?;
                return Ok(object.map(|(line, object)| object_row(line, object, &self.names)));
            }
        };
        let named = self.names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        while let Some((line, cells)) = next_record(reader)? {
            if cells == self.names {
                continue;
            }
            // Reject a row with missing or extra fields. Even an empty extra field is an error,
            // because it may come from an unquoted value that contains the delimiter.
            if !(named..=self.names.len()).contains(&cells.len()) {
                let problem = format!(
                    "found {}, but the header has {}; complete or remove the row, and quote values \
                     that contain {delimiter:?}",
                    plain_count_with_noun(cells.len(), "field"),
                    self.names.len()
                );
                return Err(reader.get_ref().error(line, problem));
            }
            return Ok(Some(Row { line, cells: cells.into_iter().map(Cell::Text).collect() }));
        }
        Ok(None)
    }
}

/// A reader that passes a file to the CSV parser at most one line per `read` call, so that the
/// parser never reads ahead.
struct LineReader {
    path: PathBuf,
    lines: Lines<File>,
    unread: Cursor<String>,
    is_ended: bool,
    /// The line number at which the current row began, and the row's size so far in bytes.
    row: Option<(u64, usize)>,
}

impl LineReader {
    fn new(path: &Path) -> Result<LineReader, InputError> {
        Ok(LineReader {
            path: path.to_owned(),
            lines: open_lines(path)?,
            unread: Cursor::default(),
            is_ended: false,
            row: None,
        })
    }

    fn next_line(&mut self) -> Result<Option<String>, text::Error> {
        Ok(self.lines.next_line()?.map(str::to_owned))
    }

    fn error(&self, line: u64, problem: String) -> InputError {
        InputError::Row { path: self.path.clone(), line, problem }
    }
}

impl Read for LineReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.unread.read(buffer)?;
        if length > 0 || self.is_ended {
            return Ok(length);
        }
        let is_too_long = self.row.is_some_and(|(_, bytes)| bytes > ROW_BYTES_MAX);
        let line = if is_too_long { None } else { self.next_line()? };
        self.is_ended = line.is_none();
        let line = line.unwrap_or_else(|| END.to_owned());
        if !line.is_empty() || self.row.is_some() {
            self.row.get_or_insert((self.lines.line_number(), 0)).1 += line.len() + 1;
        }
        self.unread = Cursor::new(line + "\n");
        self.unread.read(buffer)
    }
}

fn open_lines(path: &Path) -> Result<Lines<File>, InputError> {
    // Reject pipes, because the file is read more than once.
    if path.exists() && !path.is_file() {
        return Err(io_error(path, io::Error::other("not a regular file; save the input to one")));
    }
    Ok(Lines::new(File::open(path).map_err(|error| io_error(path, error))?, ROW_BYTES_MAX))
}

fn io_error(path: &Path, error: impl Into<io::Error>) -> InputError {
    InputError::Io { path: path.to_owned(), source: error.into() }
}

fn csv_reader<R: Read>(delimiter: u8, input: R) -> csv::Reader<R> {
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true).from_reader(input)
}

/// The next record that is not empty, and its line.
fn next_record(
    reader: &mut csv::Reader<LineReader>,
) -> Result<Option<(u64, Vec<String>)>, InputError> {
    let mut record = csv::StringRecord::new();
    while reader.read_record(&mut record).map_err(|it| io_error(&reader.get_ref().path, it))? {
        let (line, _) = reader.get_mut().row.take().unwrap_or_default();
        if record.as_slice() == END {
            break;
        }
        if record.as_slice().contains(END) {
            return Err(reader.get_ref().error(line, UNCLOSED_QUOTE.to_owned()));
        }
        let cells = normalized_cells(&record);
        if cells.iter().any(|cell| !cell.is_empty()) {
            return Ok(Some((line, cells)));
        }
    }
    Ok(None)
}

fn normalized_cells(record: &csv::StringRecord) -> Vec<String> {
    // Strip the quotes that the CSV parser keeps after a space, as in `a, "b"`.
    let unquoted = record.iter().map(|cell| {
        cell.strip_prefix(" \"").and_then(|rest| rest.strip_suffix('"')).unwrap_or(cell)
    });
    unquoted.map(normalize_spaces_and_unicode).collect()
}

/// Normalizes text so that values that look the same compare equal.
fn normalize_spaces_and_unicode(text: &str) -> String {
    if text.is_ascii() {
        return text.trim().to_owned();
    }
    let is_space = |it: char| it.is_whitespace() && !it.is_ascii();
    text.trim().nfc().map(|it| if is_space(it) { ' ' } else { it }).collect()
}

type JsonObject = BTreeMap<String, Value>;

fn next_object(feed: &mut LineReader) -> Result<Option<(u64, JsonObject)>, InputError> {
    while let Some(text) = feed.next_line().map_err(|error| io_error(&feed.path, error))? {
        if text.trim().is_empty() {
            continue;
        }
        let line = feed.lines.line_number();
        return serde_json::from_str(&text).map(|object| Some((line, object))).map_err(|error| {
            feed.error(line, format!("not a JSON object: {error}; write one object per line"))
        });
    }
    Ok(None)
}

fn object_row(line: u64, mut object: JsonObject, names: &[String]) -> Row {
    let cells = names.iter().map(|name| match object.remove(name) {
        None | Some(Value::Null) => Cell::Text(String::new()),
        Some(Value::String(text)) => Cell::Text(normalize_spaces_and_unicode(&text)),
        Some(Value::Number(number)) => Cell::Number(number),
        Some(other) => Cell::Text(other.to_string()),
    });
    Row { line, cells: cells.collect() }
}

//! Infers each column's number or time format from all of its rows.

use std::collections::{BTreeMap, BTreeSet};

use super::candidates::{FormatCandidates, FormatMismatch, SampleCell};
use super::columns::{ColumnRole, ResolvedColumns};
use super::numbers::{self, DecimalMark};
use super::rows::{Cell, Row};
use super::times::{DateOrder, ParsedTime, TimeFormat};

/// The maximum number of distinct currencies tracked. A few are enough to report that a file mixes
/// currencies.
const CURRENCIES_MAX: usize = 4;

/// The number and time formats that can parse all input rows read so far.
#[derive(Debug, Clone)]
pub(super) struct FormatDetector {
    decimal_mark: Option<DecimalMark>,
    date_order: Option<DateOrder>,
    numbers: BTreeMap<ColumnRole, FormatCandidates<DecimalMark>>,
    times: FormatCandidates<TimeFormat>,
    currencies: BTreeSet<String>,
}

impl FormatDetector {
    /// Starts with all formats that fit the user's decimal mark and date order, if given.
    pub(super) fn new(decimal_mark: Option<DecimalMark>, date_order: Option<DateOrder>) -> Self {
        let times = FormatCandidates::new(TimeFormat::all(date_order));
        let (numbers, currencies) = Default::default();
        Self { decimal_mark, date_order, numbers, times, currencies }
    }

    /// Parses a numeric cell, or returns `None` if it is empty. Until [`Self::choose_formats`] has chosen
    /// the decimal mark, only the result's sign is reliable.
    pub(super) fn parse_number_and_narrow(
        &mut self,
        columns: &ResolvedColumns,
        row: &Row,
        role: ColumnRole,
    ) -> Result<Option<f64>, String> {
        let text = match columns.cell(row, role) {
            None => return Ok(None),
            Some(Cell::Number(number)) => return Ok(number.as_f64()),
            Some(Cell::Text(text)) => text,
        };
        if role != ColumnRole::Quantity && self.currencies.len() < CURRENCIES_MAX {
            self.currencies.extend(numbers::currency_or_unit(text).map(str::to_owned));
        }
        let given = self.decimal_mark;
        let marks = [DecimalMark::Point, DecimalMark::Comma].into_iter();
        let marks = marks.filter(|mark| given.is_none_or(|given| given == *mark));
        let candidates = self.numbers.entry(role).or_insert_with(|| FormatCandidates::new(marks));
        candidates.parse_and_narrow(row.line, text).map(Some).map_err(|mismatch| {
            let problem = match mismatch {
                FormatMismatch::Conflict(SampleCell { line, text }) => {
                    format!("has another decimal mark than '{text}' on line {line}")
                }
                FormatMismatch::Unknown if given.is_some() => {
                    "is not a number with the mark of --decimal-mark".to_owned()
                }
                FormatMismatch::Unknown => "is not a number".to_owned(),
            };
            let column = columns.name(role);
            format!("the {role} '{text}' in column {column} {problem}; correct or remove the row")
        })
    }

    /// Parses a row's timestamp. Until [`Self::choose_formats`] has chosen the date format, the result's
    /// day and month may be swapped.
    pub(super) fn parse_time_and_narrow(
        &mut self,
        line: u64,
        text: &str,
    ) -> Result<ParsedTime, String> {
        self.times.parse_and_narrow(line, text).map_err(|mismatch| match mismatch {
            FormatMismatch::Conflict(other) => format!(
                "the time '{text}' does not match the format of the preceding rows, such as '{}' on \
                 line {}; use one format in all rows",
                other.text, other.line
            ),
            FormatMismatch::Unknown => format!(
                "unrecognized time format '{text}'; {}use 2024-12-31 23:59:59, RFC 3339 or Unix time \
                 in seconds",
                if self.date_order.is_some() { "check --date-order, or " } else { "" }
            ),
        })
    }

    /// Chooses the number and time formats after the last row. Returns notes on any assumptions
    /// made. Fails with a line number and a message if a value is still ambiguous.
    pub(super) fn choose_formats(
        &mut self,
        columns: &ResolvedColumns,
    ) -> Result<Vec<String>, (u64, String)> {
        self.choose_decimal_marks(columns)?;
        let mut remarks = Vec::new();
        if let Some(SampleCell { line, text }) = self.times.ambiguous_cell().cloned() {
            if !text.ends_with(['M', 'm']) {
                let problem = format!(
                    "the date '{text}' is ambiguous, and no row shows whether the day or the month \
                     comes first; add --date-order dmy or --date-order mdy"
                );
                return Err((line, problem));
            }
            self.times = FormatCandidates::new(TimeFormat::all(Some(DateOrder::MonthFirst)));
            remarks.push(
                "dates are read as month/day/year because the times have AM or PM (override with \
                 --date-order dmy)"
                    .to_owned(),
            );
        }
        if self.times.remaining_formats() == [TimeFormat::Serial] {
            remarks.push("times are read as the serial dates of a spreadsheet".to_owned());
        }
        if self.currencies.len() > 1 {
            let currencies = util::words::list(&self.currencies);
            remarks.push(format!("amounts in {currencies} are added without conversion"));
        }
        Ok(remarks)
    }

    /// Chooses each numeric column's decimal mark (point or comma). An ambiguous column takes the
    /// mark that the other columns agree on.
    fn choose_decimal_marks(&mut self, columns: &ResolvedColumns) -> Result<(), (u64, String)> {
        let decided = self
            .numbers
            .values()
            .map(FormatCandidates::remaining_formats)
            .filter(|it| it.len() == 1);
        let mut decided: Vec<DecimalMark> = decided.flatten().copied().collect();
        decided.dedup();
        for (role, candidates) in &mut self.numbers {
            let Some(SampleCell { line, text }) = candidates.ambiguous_cell() else { continue };
            if decided.len() != 1 {
                let problem = format!(
                    "the {role} '{text}' in column {} is ambiguous, and no row shows whether the \
                     mark separates thousands or decimals; add --decimal-mark point or \
                     --decimal-mark comma",
                    columns.name(*role)
                );
                return Err((*line, problem));
            }
            *candidates = FormatCandidates::new(decided.clone());
        }
        Ok(())
    }
}

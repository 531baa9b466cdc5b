//! Finds the format of a column by trying every format on every row.

/// A format in which a column's numbers or times may be written.
pub(super) trait CellFormat: Copy {
    type Value: PartialEq;

    fn parse(self, text: &str) -> Option<Self::Value>;
}

/// The line number and text of an input cell, kept for error messages.
#[derive(Debug, Clone)]
pub(super) struct SampleCell {
    pub line: u64,
    pub text: String,
}

/// Why a cell cannot be parsed.
#[derive(Debug)]
pub(super) enum FormatMismatch {
    /// The cell matches none of the formats.
    Unknown,
    /// The cell's format conflicts with an earlier cell in the same column. Holds that earlier
    /// cell.
    Conflict(SampleCell),
}

/// The number or time formats that can parse every cell read so far in one column.
#[derive(Debug, Clone)]
pub(super) struct FormatCandidates<F> {
    fitting: Vec<F>,
    /// The eliminated formats, each with the cell that it failed to parse.
    ruled_out: Vec<(F, SampleCell)>,
    /// The first cell that parsed to different values in different formats, such as `3/1/2024`.
    ambiguous: Option<SampleCell>,
}

impl<F: CellFormat> FormatCandidates<F> {
    pub(super) fn new(formats: impl IntoIterator<Item = F>) -> Self {
        Self { fitting: Vec::from_iter(formats), ruled_out: Vec::new(), ambiguous: None }
    }

    /// Parses a cell, and eliminates the candidate formats that cannot parse it. Returns the cell's
    /// value in the first remaining format.
    pub(super) fn parse_and_narrow(
        &mut self,
        line: u64,
        text: &str,
    ) -> Result<F::Value, FormatMismatch> {
        let values: Vec<_> = self.fitting.iter().map(|format| format.parse(text)).collect();
        if values.iter().all(Option::is_none) {
            let conflict = self.ruled_out.iter().find(|(format, _)| format.parse(text).is_some());
            return Err(conflict
                .map_or(FormatMismatch::Unknown, |it| FormatMismatch::Conflict(it.1.clone())));
        }
        let sample = || SampleCell { line, text: text.to_owned() };
        for (format, value) in std::mem::take(&mut self.fitting).into_iter().zip(&values) {
            match value {
                Some(_) => self.fitting.push(format),
                None => self.ruled_out.push((format, sample())),
            }
        }
        let mut values = values.into_iter().flatten();
        let first = values.next().ok_or(FormatMismatch::Unknown)?;
        if self.ambiguous.is_none() && values.any(|value| value != first) {
            self.ambiguous = Some(sample());
        }
        Ok(first)
    }

    pub(super) fn remaining_formats(&self) -> &[F] {
        &self.fitting
    }

    /// Returns a cell that the remaining candidate formats parse to different values, if any.
    pub(super) fn ambiguous_cell(&self) -> Option<&SampleCell> {
        self.ambiguous.as_ref().filter(|sample| {
            let value = |format: &F| format.parse(&sample.text);
            self.fitting.windows(2).any(|pair| value(&pair[0]) != value(&pair[1]))
        })
    }
}

//! CSV that a spreadsheet opens without evaluating any of it.

use std::borrow::Cow;

/// Makes `text` safe for a CSV cell: prefixes an apostrophe if a spreadsheet would evaluate it as a
/// formula. Numbers are left unchanged. The result is not quoted: pass it to a CSV writer, or use
/// [`csv_row`].
pub fn csv_cell(text: &str) -> Cow<'_, str> {
    let is_formula = text.starts_with(['\t', '\r'])
        || text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    match is_formula && !text.parse().is_ok_and(f64::is_finite) {
        true => Cow::Owned(format!("'{text}")),
        false => Cow::Borrowed(text),
    }
}

/// One line of comma-separated [`csv_cell`]s, quoted where needed, with its `\n`.
pub fn csv_row(cells: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let quoted = cells.into_iter().map(|cell| {
        let cell = csv_cell(cell.as_ref());
        // Also quote semicolons and tabs, at which spreadsheets in some locales split cells.
        match cell.contains([',', ';', '\t', '"', '\n', '\r']) {
            true => format!("\"{}\"", cell.replace('"', "\"\"")),
            false => cell.into_owned(),
        }
    });
    quoted.collect::<Vec<_>>().join(",") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_become_text_and_numbers_stay_numbers() {
        for formula in ["=1+1", "+A1", "-2+3", "@SUM(A1)", " =1", "\tx", "-inf"] {
            assert_eq!(csv_cell(formula), format!("'{formula}"));
        }
        for harmless in ["-1", "-0.5", "+3", "a=b", ""] {
            assert_eq!(csv_cell(harmless), harmless);
        }
    }

    #[test]
    fn separators_and_quotes_stay_inside_their_cell() {
        let row = csv_row(["a", "b,c", "say \"hi\"", "x;y", "=A1\n", "-1"]);
        assert_eq!(row, "a,\"b,c\",\"say \"\"hi\"\"\",\"x;y\",\"'=A1\n\",-1\n");
    }
}

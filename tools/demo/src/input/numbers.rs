//! Parses formatted numbers, such as `1,234.50`, `1.234,50`, `Rs. 500`, `2,50 €` and `(3)`.

use std::str::FromStr;

use super::candidates::CellFormat;

/// The decimal separator: a point or a comma. The other character separates thousands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecimalMark {
    /// A decimal point, as in `1,234.5`.
    Point,
    /// A decimal comma, as in `1.234,5`.
    Comma,
}

const CURRENCY_SIGNS: &str = "$£¥€₹₩₽₺₪₫₱₴₦฿￥円元원";
/// The currencies and units allowed after a number. Any other suffix is rejected, because it may
/// scale the value, as in `2.5k` or `50 ct`.
const UNITS: [&str; 24] = [
    "aud", "brl", "cad", "chf", "cny", "dkk", "eur", "euro", "ft", "gbp", "inr", "jpy", "kr", "kč",
    "lei", "nok", "pcs", "pln", "rs", "sek", "usd", "zł", "грн", "руб",
];
/// The maximum length of a currency prefix.
const PREFIX_LETTERS_MAX: usize = 4;

impl FromStr for DecimalMark {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "point" | "." => Ok(Self::Point),
            "comma" | "," => Ok(Self::Comma),
            _ => Err("expected point or comma"),
        }
    }
}

impl CellFormat for DecimalMark {
    type Value = f64;

    fn parse(self, text: &str) -> Option<f64> {
        let (decimal, grouping) = match self {
            Self::Point => ('.', ','),
            Self::Comma => (',', '.'),
        };
        let NumberParts { is_negative, digits, .. } = NumberParts::parse(text)?;
        let plain = if digits.contains(['e', 'E']) {
            (!digits.contains(grouping)).then(|| digits.replace(decimal, "."))?
        } else {
            let (whole, fraction) = digits.split_once(decimal).unwrap_or((digits, ""));
            format!("{}.{fraction}", strip_thousands_separators(whole, grouping)?)
        };
        let number = plain.parse::<f64>().ok().filter(|number| number.is_finite())?;
        Some(if is_negative { -number } else { number })
    }
}

pub(super) fn currency_or_unit(text: &str) -> Option<&str> {
    NumberParts::parse(text).map(|parts| parts.unit).filter(|unit| !unit.is_empty())
}

struct NumberParts<'a> {
    is_negative: bool,
    unit: &'a str,
    /// The numeric part of the text, including separators and the exponent.
    digits: &'a str,
}

impl<'a> NumberParts<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        // Strip a trailing `,-` or `.-`, which marks a whole amount (`5,-`) and is not a minus
        // sign.
        let text = text.strip_suffix(",-").or(text.strip_suffix(".-")).unwrap_or(text);
        let mut start = text.find(|it: char| it.is_ascii_digit())?;
        let end = text.rfind(|it: char| it.is_ascii_digit())? + 1;
        // Include a leading decimal mark in the number (`.5`), unless it ends a currency name
        // (`Rs.5`).
        if text[..start]
            .strip_suffix(['.', ','])
            .is_some_and(|it| !it.ends_with(char::is_alphabetic))
        {
            start -= 1;
        }
        let (before, after) = (&text[..start], &text[end..]);
        let is_sign = |it: char| "+-−–()".contains(it);
        let signs: String = before.chars().chain(after.chars()).filter(|it| is_sign(*it)).collect();
        let is_negative = match signs.as_str() {
            "" | "+" => false,
            "-" | "−" | "–" | "()" => true,
            _ => return None,
        };
        let [prefix, suffix] = [before, after]
            .map(|it| it.trim_matches(|it| is_sign(it) || it == ' ').trim_end_matches('.'));
        let is_currency = |it: char| CURRENCY_SIGNS.contains(it);
        let is_word = |word: &str| {
            word.chars().all(|it| it.is_alphabetic() || is_currency(it))
                && word.chars().count() <= PREFIX_LETTERS_MAX
        };
        let is_unit = suffix.chars().all(is_currency) || UNITS.contains(&&*suffix.to_lowercase());
        let unit = if prefix.is_empty() { suffix } else { prefix };
        (is_word(prefix) && is_unit).then_some(Self {
            is_negative,
            unit,
            digits: &text[start..end],
        })
    }
}

/// Accepts `1,234,567`, `1 234 567` and the Indian `12,34,567`.
fn strip_thousands_separators(whole: &str, grouping: char) -> Option<String> {
    let groups: Vec<&str> = whole.split([grouping, ' ', '\'', '’']).collect();
    let is_valid = match &groups[..] {
        [first, middle @ .., last] => {
            (1..=3).contains(&first.len())
                && !first.starts_with('0')
                && middle.iter().all(|group| matches!(group.len(), 2 | 3))
                && last.len() == 3
        }
        _ => true,
    };
    is_valid.then(|| groups.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_with_each_decimal_mark(text: &str) -> [Option<f64>; 2] {
        [DecimalMark::Point, DecimalMark::Comma].map(|mark| mark.parse(text))
    }

    #[test]
    fn unambiguous_numbers_parse_with_only_one_decimal_mark() {
        for (text, expected) in [
            ("2.55", 2.55),
            ("0.125", 0.125),
            ("$.5", 0.5),
            ("1234.567", 1234.567),
            ("1,234.50", 1234.5),
            ("1,234,567", 1_234_567.0),
            ("₹12,34,567.5", 1_234_567.5),
            ("CHF 1'234.50", 1234.5),
            ("R$ 10.90", 10.9),
            ("2.50 €", 2.5),
            ("1.500E+03", 1500.0),
            ("($2.50)", -2.5),
        ] {
            assert_eq!(parse_with_each_decimal_mark(text), [Some(expected), None], "{text}");
            let swapped = text.replace('.', "_").replace(',', ".").replace('_', ",");
            assert_eq!(parse_with_each_decimal_mark(&swapped), [None, Some(expected)], "{swapped}");
        }
        assert_eq!(parse_with_each_decimal_mark("1,234"), [Some(1234.0), Some(1.234)]);
    }

    #[test]
    fn signs_and_currencies_do_not_change_the_digits() {
        for text in ["500", "+500", "Rs. 500", "Rs.500", "500 kr.", "500,-", "500.", "5e2"] {
            assert_eq!(parse_with_each_decimal_mark(text), [Some(500.0); 2], "{text}");
        }
        for text in ["-3", "−3", "3-", "(3)", "-$3", "$-3", "-3 EUR"] {
            assert_eq!(parse_with_each_decimal_mark(text), [Some(-3.0); 2], "{text}");
        }
    }

    #[test]
    fn non_numeric_text_is_rejected() {
        let texts = "|abc|1.2.3|--1|inf|1e999|12 pieces|2.5k|5%|<5|about 5|1 2|1-2|(3|#DIV/0!";
        for text in texts.split('|') {
            assert_eq!(parse_with_each_decimal_mark(text), [None; 2], "{text}");
        }
    }
}

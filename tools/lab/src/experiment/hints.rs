//! Turns the parser's message about an experiment into one that says what to write.

/// Where a mistake was made.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// The text of a line of the file.
    Line(&'a str),
    /// A `--set`, with the key that the parser names.
    Override { key: Option<&'a str> },
}

/// `section_of` returns the section that has a key, or `""` for the top level.
pub(super) fn explain(
    message: &str,
    origin: Origin<'_>,
    section_of: fn(&str) -> Option<&'static str>,
) -> String {
    // serde's message looks like: unknown field `repeat`, expected one of `about`, ...
    let message = message.trim();
    let (what, expected) = message.split_once(", expected ").unwrap_or((message, ""));
    let mut names = message.split('`').skip(1).step_by(2);
    if let Some(name) = names.next().filter(|_| message.starts_with("unknown ")) {
        let section = section_of(name).filter(|_| message.starts_with("unknown field"));
        return match (section, origin, closest_match(name, names)) {
            (Some(""), Origin::Line(_), _) => format!("{what}; move it above the first section"),
            (Some(""), Origin::Override { .. }, _) => {
                format!("{what}; did you mean `{name}` without a section?")
            }
            (Some("fault"), Origin::Line(_), _) => format!("{what}; move it below [[fault]]"),
            (Some(section), Origin::Line(_), _) => format!("{what}; move it below [{section}]"),
            (Some(section), Origin::Override { .. }, _) => {
                format!("{what}; did you mean `{section}.{name}`?")
            }
            (None, _, Some(meant)) => format!("{what}; did you mean `{meant}`?"),
            (None, _, None) => message.to_owned(),
        };
    }
    let key = match origin {
        Origin::Line(line) => line.split(['=', '#']).next().unwrap_or_default().trim(),
        Origin::Override { key } => key.unwrap_or_default().trim_matches('`'),
    };
    let unit = [("_s", "seconds"), ("_ms", "milliseconds"), ("_sessions", "session timeouts")];
    let unit = unit.iter().find(|it| key.ends_with(it.0) && !key.ends_with("per_s"));
    let unit = unit.map(|it| format!(" of {}", it.1)).unwrap_or_default();
    match expected {
        "a sequence" if key.starts_with('[') && !key.starts_with("[[") => {
            format!("{key} is a list of sections; write [{key}]")
        }
        "f64" => format!("{what}; write a number{unit} without quotes or a unit, such as 2 or 0.5"),
        "u16" | "u32" | "u64" | "i32" | "i64" => {
            format!("{what}; write a whole number{unit} without quotes or a unit")
        }
        _ => message.to_owned(),
    }
}

/// The known word with the smallest edit distance to `word`, if it is close enough for a typo.
pub(super) fn closest_match<'a>(
    word: &str,
    known: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    let bound = (word.chars().count() / 3).clamp(1, 5);
    known
        .map(|known| (strsim::damerau_levenshtein(word, known), known))
        .filter(|(distance, _)| *distance <= bound)
        .min()
        .map(|(_, known)| known)
}

//! Parses experiment files. Errors give the line and a suggestion.

use std::path::Path;

use serde::{Deserialize, Deserializer, de};
use toml::{Table, Value};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;
use util::text;

use super::hints::{Origin, explain};
use super::workload::is_secret;
use super::{Experiment, Properties, WorkloadConfig};

const LIST_HINT: &str = "; run `janus lab list` to list built-in experiments";

/// An error in reading or validating an experiment file.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file is missing, or is not text.
    #[error("{0}{hint}", hint = if .0.is_not_found() { LIST_HINT } else { "" })]
    Unreadable(#[from] text::FileError),
    /// The experiment is invalid with these overrides.
    #[error("{name} with {overrides}: {reason}")]
    Override {
        /// The file name.
        name: String,
        /// The overrides, formatted as `KEY=VALUE, ...`.
        overrides: String,
        /// The error message, with a suggestion for a likely typo.
        reason: String,
    },
    /// A line of the file has a syntax error or an invalid setting.
    #[error("{name}, line {line}: {reason}")]
    Malformed {
        /// The file name.
        name: String,
        /// The line number, starting at 1.
        line: usize,
        /// The error message, with a suggestion for a likely typo.
        reason: String,
    },
}

impl Experiment {
    /// Reads an experiment file. Returns the experiment and its source text.
    pub fn read(path: &Path) -> Result<(Self, String), FileError> {
        let text = read_toml_text(path)?;
        let mut experiment = Self::parse(&path.display().to_string(), &text)?;
        experiment.name =
            path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
        Ok((experiment, text))
    }

    /// Parses an experiment. `name` identifies its file.
    pub fn parse(name: &str, text: &str) -> Result<Self, FileError> {
        Self::parse_with_overrides(name, text, &[])
    }

    /// Like [`Self::parse`], with some settings replaced. A key is a path such as `load.acks`.
    /// The value `none` removes a whole section, such as `limits`.
    pub fn parse_with_overrides(
        name: &str,
        text: &str,
        overrides: &[(String, String)],
    ) -> Result<Self, FileError> {
        let malformed = |error| toml_error_in_sections(name, text, &error, section_of_key);
        let mut experiment: Self = toml::from_str(text).map_err(malformed)?;
        experiment.normalize_and_validate().map_err(|(key, reason)| FileError::Malformed {
            name: name.to_owned(),
            line: line_of_key(text, &key),
            reason,
        })?;
        if !overrides.is_empty() {
            let table = toml::from_str(text).map_err(malformed)?;
            experiment = apply_overrides(table, overrides).map_err(|reason| {
                let all = overrides.iter().map(|(key, value)| match is_secret(key) {
                    true => key.clone(),
                    false => format!("{key}={value}"),
                });
                let overrides = all.collect::<Vec<_>>().join(", ");
                FileError::Override { name: name.to_owned(), overrides, reason }
            })?;
        }
        name.clone_into(&mut experiment.name);
        let table: Table = toml::from_str(text).map_err(malformed)?;
        experiment.names_timeouts =
            table.keys().chain(overrides.iter().map(|(key, _)| key)).any(|key| key == "timeouts");
        Ok(experiment)
    }

    /// Resolves a key such as `load.client.linger.ms` to the property map that it belongs to
    /// (`load.client`) and the property name (`linger.ms`).
    fn resolve_property_key<'a>(&mut self, key: &'a str) -> Option<(&mut Properties, &'a str)> {
        let WorkloadConfig { topic, client, producer, consumer, .. } = &mut self.load;
        let all = [&mut self.cluster.set, topic, client, producer, consumer];
        let mut all = all.into_iter().zip(PROPERTIES);
        all.find_map(|(properties, prefix)| Some((properties, key.strip_prefix(prefix)?)))
    }
}

/// Reads the text of a TOML file. Its comments may have any encoding.
pub(crate) fn read_toml_text(path: &Path) -> Result<String, text::FileError> {
    text::read_with_comments(path, text::FILE_BYTES_MAX, |text| {
        let comments = Source::new(text).lex().filter(|it| it.kind() == TokenKind::Comment);
        comments.map(|it| it.span().start()..it.span().end()).collect()
    })
}

/// The key prefixes of the experiment sections that hold Kafka properties. The order must match
/// [`Experiment::resolve_property_key`].
const PROPERTIES: [&str; 5] =
    ["cluster.set.", "load.topic.", "load.client.", "load.producer.", "load.consumer."];

/// The two alternative keys that set a fault's duration. Overriding one removes the other.
const DURATIONS: [&str; 2] = ["for_s", "for_sessions"];

fn apply_overrides(mut table: Table, overrides: &[(String, String)]) -> Result<Experiment, String> {
    for (key, value) in overrides {
        if value == "none" && !key.contains('.') {
            table.remove(key);
        } else if ["application.verify", "application.input_value"].contains(&key.as_str()) {
            set_dotted_key(&mut table, key, &value.as_str().into())?;
        } else if !PROPERTIES.iter().any(|prefix| key.starts_with(prefix)) {
            set_dotted_key(&mut table, key, &parse_toml_value(value))?;
        }
    }
    let mut experiment: Experiment = table.try_into().map_err(|error: toml::de::Error| {
        // Extract the name of the invalid key from the last line of the formatted TOML error,
        // because `error.message()` omits it.
        let full = error.to_string();
        let key = full.lines().last().and_then(|it| it.strip_prefix("in "));
        let reason = explain(error.message(), Origin::Override { key }, section_of_key);
        key.map_or_else(|| reason.clone(), |key| format!("in {key}: {reason}"))
    })?;
    for (key, value) in overrides {
        if let Some((properties, name)) = experiment.resolve_property_key(key) {
            properties.0.insert(name.to_owned(), value.clone());
        }
        experiment.sweep.take_if(|sweep| sweep.setting == *key);
    }
    experiment.normalize_and_validate().map_err(|(_, reason)| reason)?;
    experiment.overrides = overrides.to_vec();
    Ok(experiment)
}

/// Sets a dotted key. In a list of sections such as `[[fault]]`, sets it in each of them.
fn set_dotted_key(table: &mut Table, key: &str, value: &Value) -> Result<(), String> {
    let Some((section, rest)) = key.split_once('.') else {
        if DURATIONS.contains(&key) {
            table.retain(|other, _| !DURATIONS.contains(&other));
        }
        table.insert(key.to_owned(), value.clone());
        return Ok(());
    };
    let sections = match table.entry(section).or_insert(Table::new().into()) {
        Value::Array(sections) => sections.as_mut_slice(),
        one => std::slice::from_mut(one),
    };
    sections.iter_mut().try_for_each(|it| {
        set_dotted_key(
            it.as_table_mut().ok_or(format!("`{section}` is not a section"))?,
            rest,
            value,
        )
    })
}

/// Parses a command-line value as the TOML type that it would have in an experiment file.
fn parse_toml_value(text: &str) -> Value {
    let number = text.parse().map(Value::Integer).or_else(|_| text.parse().map(Value::Float));
    number.or_else(|_| text.parse().map(Value::Boolean)).unwrap_or_else(|_| text.into())
}

/// The first line that mentions a key outside a comment, counted from 1.
pub fn line_of_key(text: &str, key: &str) -> usize {
    let mentions = |line: &str| {
        let code = line.split('#').next().unwrap_or_default();
        code.contains(key) && !code.trim_start().starts_with("about")
    };
    text.lines().position(mentions).unwrap_or(0) + 1
}

/// The first section of an experiment that has a key, or `""` for the top level.
fn section_of_key(key: &str) -> Option<&'static str> {
    let sections = ["", "load", "cluster", "application", "limits", "topology", "sweep", "fault"];
    sections.into_iter().find(|section| {
        let mut probe =
            Value::from(Table::from_iter([(key.to_owned(), Value::from(Table::new()))]));
        if *section == "fault" {
            probe = vec![probe].into();
        }
        if !section.is_empty() {
            probe = Table::from_iter([((*section).to_owned(), probe)]).into();
        }
        let unknown = format!("unknown field `{key}`");
        !probe.try_into::<Experiment>().is_err_and(|it| it.message().starts_with(&unknown))
    })
}

/// Converts a TOML error into one with a line number and a suggestion.
pub(crate) fn toml_error(name: &str, text: &str, error: &toml::de::Error) -> FileError {
    toml_error_in_sections(name, text, error, |_| None)
}

fn toml_error_in_sections(
    name: &str,
    text: &str,
    error: &toml::de::Error,
    section_of: fn(&str) -> Option<&'static str>,
) -> FileError {
    let at = error.span().map_or(0, |span| span.start.min(text.len()));
    let line = text.as_bytes()[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
    let written = text.lines().nth(line - 1).unwrap_or_default();
    let mut reason = explain(error.message(), Origin::Line(written), section_of);
    if let Some(space) = written.chars().find(|it| it.is_whitespace() && !it.is_ascii()) {
        let code = u32::from(space);
        reason = format!("{reason} (this line has U+{code:04X} in place of a plain space)");
    }
    FileError::Malformed { name: name.to_owned(), line, reason }
}

/// Deserializes an integer in `MIN..=MAX`.
pub(super) fn within<'de, D: Deserializer<'de>, const MIN: u32, const MAX: u32>(
    deserializer: D,
) -> Result<u32, D::Error> {
    let number = i64::deserialize(deserializer)?;
    let fits = u32::try_from(number).ok().filter(|number| (MIN..=MAX).contains(number));
    fits.ok_or_else(|| de::Error::custom(format!("{number} is not between {MIN} and {MAX}")))
}

/// Like [`within`], for an optional setting.
pub(super) fn some_within<'de, D: Deserializer<'de>, const MIN: u32, const MAX: u32>(
    deserializer: D,
) -> Result<Option<u32>, D::Error> {
    within::<D, MIN, MAX>(deserializer).map(Some)
}

/// Deserializes a non-empty list.
pub(super) fn at_least_one<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let list = Vec::deserialize(deserializer)?;
    match list.is_empty() {
        true => Err(de::Error::custom("an experiment requires at least one [[fault]]")),
        false => Ok(list),
    }
}

/// Deserializes a list, or a string with commas, which is how `--set` passes one.
pub(super) fn one_or_more<'de, D: Deserializer<'de>, T: de::DeserializeOwned>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let list = match Value::deserialize(deserializer)? {
        Value::String(text) => Value::from(Vec::from_iter(text.split(',').map(str::trim))),
        other => other,
    };
    list.try_into().map_err(|error: toml::de::Error| de::Error::custom(error.message()))
}

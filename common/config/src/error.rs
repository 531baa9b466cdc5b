//! Configuration errors, each with a location, a reason and a suggested fix.

use std::fmt;
use std::sync::Arc;

/// All errors found in a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrors {
    /// The errors, starting with those in the properties file in line order.
    pub errors: Vec<ConfigError>,
}

/// One configuration error, with its location and a suggested fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    pub origin: Origin,
    pub reason: String,
    /// How to fix the error. Never empty.
    pub suggestion: String,
}

/// Where a value was set. Errors are reported in the order of these variants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A line of the file, counted from 1.
    Line { file: Arc<str>, line: usize },
    /// The properties file as a whole, for errors without a line, such as a missing key.
    File(Arc<str>),
    /// The environment variable with this name.
    Environment(String),
    /// A command-line `--override`, with its argument.
    Override(String),
}

impl ConfigErrors {
    pub(crate) fn value_or_errors<T>(mut errors: Vec<ConfigError>, value: T) -> Result<T, Self> {
        if errors.is_empty() {
            return Ok(value);
        }
        errors.sort_by(|a, b| a.origin.cmp(&b.origin));
        Err(Self { errors })
    }
}

impl From<ConfigError> for ConfigErrors {
    fn from(error: ConfigError) -> Self {
        Self { errors: vec![error] }
    }
}

impl std::error::Error for ConfigErrors {}
impl std::error::Error for ConfigError {}

/// Prints one error per line.
impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.errors.iter().enumerate() {
            write!(f, "{}{error}", if index == 0 { "" } else { "\n" })?;
        }
        Ok(())
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.origin, self.reason, self.suggestion)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Line { file, line } => write!(f, "{file}:{line}"),
            Origin::File(file) => f.write_str(file),
            Origin::Environment(variable) => write!(f, "environment variable {variable}"),
            Origin::Override(text) => write!(f, "--override {text}"),
        }
    }
}

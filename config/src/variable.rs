//! What an environment variable means to a server.

use crate::listener_keys::PREFIX;
use crate::loader::name_of_variable;
use crate::protection::IMAGE_VARIABLES;
use crate::providers::is_provider_key;
use crate::{nearest, server_key, server_keys};

/// The meaning of a variable's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Variable {
    /// It sets this key.
    Key(String),
    /// It was probably meant to set a key. The text is the warning.
    Misspelled(String),
    /// A security setting that only the start scripts of container images translate.
    OfImage,
    /// It belongs to another program.
    Unrelated,
}

impl Variable {
    pub fn named(variable: &str) -> Self {
        let Some(rest) = variable.strip_prefix("KAFKA_") else { return Self::Unrelated };
        let name = name_of_variable(rest.strip_prefix("CFG_").unwrap_or(rest));
        if server_key(&name).is_some() || name.starts_with(PREFIX) || is_provider_key(&name) {
            return Self::Key(name);
        }
        if IMAGE_VARIABLES.iter().any(|(prefix, _)| rest.starts_with(prefix)) {
            return Self::OfImage;
        }
        match nearest(&name, server_keys()) {
            Some(key) => Self::Misspelled(format!("unknown key '{name}'; did you mean {key}?")),
            // No other program uses this prefix.
            None if rest.starts_with("CFG_") => Self::Misspelled(format!("unknown key '{name}'")),
            None => Self::Unrelated,
        }
    }
}

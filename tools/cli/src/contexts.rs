//! Stores the named cluster connections that `janus context` manages and `--context` selects.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use util::{UsageError, text};

/// The connection settings of a cluster, saved under a name by `janus context add`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Context {
    /// The bootstrap servers, as `HOST:PORT,...`.
    pub bootstrap: String,
    /// The cluster secret, which allows direct requests to the controllers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    /// Client properties with TLS and SASL settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command_config: Option<PathBuf>,
    /// Whether deletions on this cluster require confirmation.
    #[serde(default)]
    pub ask: bool,
}

/// The contents of `contexts.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contexts {
    /// The name of the default context (saved connection). It applies if no cluster is specified
    /// and no local cluster exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<String>,
    #[serde(default)]
    pub contexts: BTreeMap<String, Context>,
}

impl Contexts {
    /// Reads the saved contexts. A missing file counts as empty.
    pub(crate) fn read() -> Result<Self> {
        let path = path();
        let text = match text::read(&path) {
            Err(error) if error.is_not_found() => return Ok(Self::default()),
            text => text?,
        };
        let read = serde_json::from_str(&text);
        read.with_context(|| format!("cannot parse {}; correct or remove the file", path.display()))
    }

    /// Replaces the file atomically.
    pub(crate) fn write(&self) -> Result<()> {
        deployment::secure::write_private(&path(), &(serde_json::to_string_pretty(self)? + "\n"))
    }

    /// Looks up a context by name.
    pub(crate) fn named(&self, name: &str) -> Result<&Context, UsageError> {
        self.contexts.get(name).ok_or_else(|| {
            let known: Vec<&str> = self.contexts.keys().map(String::as_str).collect();
            UsageError::new(match &known[..] {
                [] => format!(
                    "unknown context '{name}'; create it with `janus context add {name} \
                     --bootstrap HOST:PORT`"
                ),
                known => {
                    format!("unknown context '{name}'; available contexts: {}", known.join(", "))
                }
            })
        })
    }
}

/// The path of `contexts.json` in the user's configuration directory.
fn path() -> PathBuf {
    let named = std::env::var_os("XDG_CONFIG_HOME").filter(|folder| !folder.is_empty());
    let home = || std::env::home_dir().unwrap_or_default().join(".config");
    named.map_or_else(home, PathBuf::from).join("janus/contexts.json")
}

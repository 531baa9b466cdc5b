//! Finds out whether a server still runs what its files say.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use config::{ServerConfig, StartupInputs, setting};
use util::words::list;

/// The files that a server reads only at startup.
pub(crate) struct StartupFiles {
    inputs: Arc<StartupInputs>,
    /// The path of the JAAS file, and its contents at startup.
    jaas: Option<(PathBuf, Option<Vec<u8>>)>,
    /// The contents of the properties file when it was last found to change no setting.
    unchanged: Option<Vec<u8>>,
}

impl StartupFiles {
    /// `None` unless `server` is the running process.
    pub(crate) fn of(server: &ServerConfig) -> Option<Self> {
        let inputs = server.startup_inputs.clone()?;
        let jaas = server.settings.get(setting!("janus.jaas.file")).filter(|it| !it.is_empty());
        Some(Self { inputs, jaas: jaas.map(|it| (it.into(), fs::read(it).ok())), unchanged: None })
    }

    /// Describes what a restart would change. It names no value, which may be a password.
    pub(crate) fn describe_changes(&mut self) -> Vec<String> {
        let jaas = self.jaas.iter().filter(|(path, loaded)| fs::read(path).ok() != *loaded);
        let jaas =
            jaas.map(|(path, _)| format!("{} (janus.jaas.file) has changed", path.display()));
        let jaas = Vec::from_iter(jaas);
        self.describe_changed_settings().into_iter().chain(jaas).collect()
    }

    fn describe_changed_settings(&mut self) -> Option<String> {
        let (path, contents) = (self.inputs.path().display(), fs::read(self.inputs.path()).ok());
        if contents.is_some() && contents == self.unchanged && !self.inputs.has_config_providers() {
            return None;
        }
        match self.inputs.keys_awaiting_restart() {
            Ok(keys) if keys.is_empty() => {
                self.unchanged = contents;
                None
            }
            Ok(keys) => Some(format!("{path} changes {}", list(keys))),
            Err(_) => Some(format!(
                "{path} has become invalid, so the server would not start; `janus deploy check` \
                 shows why"
            )),
        }
    }
}

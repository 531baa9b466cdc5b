//! Decides which changes of a server's file need a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::{ConfigErrors, Role, ServerConfig, Settings};

/// Whether a server that started with the value `old` must restart to run a file with `new`.
///
/// A controller stores where the metadata is. So the keys that only record a mode switch, by
/// appearing or disappearing, matter only to a controller on a new disk.
pub fn is_needed(key: &str, old: Option<&str>, new: Option<&str>) -> bool {
    match key {
        _ if old == new => false,
        "controller.quorum.voters" | "zookeeper.connect" => old.is_some() && new.is_some(),
        "janus.zookeeper.dedicated.connect" => new.is_some(),
        _ => true,
    }
}

/// What a running server has loaded its settings from, and the values that it got.
pub struct StartupInputs {
    role: Role,
    path: PathBuf,
    overrides: Vec<String>,
    environment: Vec<(String, String)>,
    values: BTreeMap<String, String>,
}

impl StartupInputs {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether values may change although the file does not.
    pub fn has_config_providers(&self) -> bool {
        self.values.get(crate::providers::KEY).is_some_and(|it| !it.is_empty())
    }

    /// Loads the settings again, and returns the keys that a restart would change. A key that the
    /// environment or the command line overrides is not among them.
    pub fn keys_awaiting_restart(&self) -> Result<Vec<String>, ConfigErrors> {
        let environment = self.environment.iter().cloned();
        let server = ServerConfig::load(self.role, &self.path, &self.overrides, environment)?;
        let (old, new) = (&self.values, server.settings.static_values());
        let keys = BTreeSet::from_iter(old.keys().chain(new.keys())).into_iter().filter(|key| {
            is_needed(key, old.get(*key).map(String::as_str), new.get(*key).map(String::as_str))
        });
        Ok(keys.cloned().collect())
    }
}

impl ServerConfig {
    /// Like [`Self::load`], for the server itself: the settings remember their inputs, unless `path`
    /// is a pipe, which cannot be read twice.
    pub fn load_to_run(
        role: Role,
        path: &Path,
        overrides: &[String],
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigErrors> {
        let environment = Vec::from_iter(environment);
        let mut server = Self::load(role, path, overrides, environment.iter().cloned())?;
        let inputs = StartupInputs {
            role,
            path: path.into(),
            overrides: overrides.into(),
            environment,
            values: server.settings.static_values(),
        };
        server.settings.startup_inputs = path.is_file().then(|| Arc::new(inputs));
        Ok(server)
    }
}

impl Settings {
    /// `None` unless these are the settings of the running process.
    pub fn startup_inputs(&self) -> Option<&Arc<StartupInputs>> {
        self.startup_inputs.as_ref()
    }

    fn static_values(&self) -> BTreeMap<String, String> {
        let plain = self.fixed.iter().map(|(key, (value, _))| ((*key).to_owned(), value.clone()));
        let prefixed = self.listener_values.iter().map(|it| (it.full_key_name(), it.value.clone()));
        plain.chain(prefixed).collect()
    }
}

//! Reads a Kafka server's configuration file.

use std::path::{Path, PathBuf};

use anyhow::Result;
use config::client_properties;
use util::{UsageError, text};

use crate::translation::{METRICS, Properties, list_setting};

/// The Kafka settings that `janus adopt` reads. Config provider variables (`${...}`) are resolved
/// only in these.
const INTERPRETED_KEYS: [&str; 12] = [
    "broker.id",
    "controller.listener.names",
    "controller.quorum.voters",
    "inter.broker.listener.name",
    "listener.security.protocol.map",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "process.roles",
    "security.inter.broker.protocol",
    "zookeeper.connect",
];

/// A Kafka server's configuration.
#[derive(Debug, Default)]
pub struct KafkaConfig {
    pub file: PathBuf,
    /// Settings as `KEY=VALUE` that override those of the file. An empty value removes the key.
    pub overrides: Vec<String>,
}

impl KafkaConfig {
    pub(crate) fn properties(&self) -> Result<Properties> {
        let mut properties = read_as_kafka(&self.file)?;
        for setting in &self.overrides {
            match setting.split_once('=').ok_or_else(|| UsageError::new("--set takes KEY=VALUE"))? {
                // An empty listener stays, so that the default is not added.
                (key, "") if key.trim() != METRICS => properties.remove(key.trim()),
                (key, value) => properties.insert(key.trim().into(), value.trim().into()),
            };
        }
        if let Some((key, _)) = properties.iter().find(|(_, value)| value.trim() != *value) {
            return Err(UsageError::new(format!(
                "{}: as Kafka reads it, in Latin-1, the value of {} begins or ends with a no-break \
                 space or similar white space, which Janus would remove; change the value, or \
                 replace it with --set",
                self.file.display(),
                text::escape(key)
            ))
            .into());
        }
        // Resolve config provider variables only in the keys that this command reads, so that the
        // new files contain no passwords.
        let mut resolved = config::providers::resolve_all(&properties, config::environment())
            .map_err(|error| UsageError::new(format!("{}: {error}", self.file.display())))?;
        properties.extend(INTERPRETED_KEYS.iter().filter_map(|key| resolved.remove_entry(*key)));
        if is_kraft(&properties) {
            // Also resolve config provider variables in the listener lists, because the controller
            // listeners must be removed from them.
            let lists = ["listeners", "advertised.listeners"];
            properties.extend(lists.iter().filter_map(|key| resolved.remove_entry(*key)));
        } else if !properties.contains_key("zookeeper.connect") {
            return Err(UsageError::new(format!(
                "{} has neither process.roles nor zookeeper.connect; name a Kafka server's file",
                self.file.display()
            ))
            .into());
        }
        Ok(properties)
    }
}

pub(crate) fn is_kraft(kafka: &Properties) -> bool {
    !list_setting(kafka, "process.roles").is_empty()
}

/// The configured log directories. Never empty.
pub(crate) fn log_dirs(kafka: &Properties) -> Vec<PathBuf> {
    let listed = ["log.dirs", "log.dir"].map(|key| list_setting(kafka, key));
    let listed = listed.into_iter().find(|it| !it.is_empty());
    listed.unwrap_or(vec!["/tmp/kafka-logs"]).into_iter().map(PathBuf::from).collect()
}

pub(crate) fn read_as_kafka(path: &Path) -> Result<Properties, UsageError> {
    client_properties::read_as_kafka(path).map_err(|error| unusable(path, &error))
}

pub(crate) fn read_as_janus(path: &Path) -> Result<Properties, UsageError> {
    client_properties::read(path).map_err(|error| unusable(path, &error))
}

fn unusable(path: &Path, error: &client_properties::Error) -> UsageError {
    UsageError::new(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::translation::render;

    #[test]
    fn janus_gets_the_values_that_kafka_reads() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = KafkaConfig { file: file.path().into(), overrides: Vec::new() };
        std::fs::write(&file, b"zookeeper.connect=a\r\nb=S\xfcd \x80\rc=S\xc3\xbcd").unwrap();
        let kafka = config.properties().unwrap();
        assert_eq!((&*kafka["b"], &*kafka["c"]), ("Süd \u{80}", "SÃ¼d"));
        std::fs::write(&file, render(&kafka)).unwrap();
        assert_eq!(read_as_janus(file.path()).unwrap(), kafka);

        for (bytes, cause) in [("b=voilà".as_bytes(), "value of b"), (b"b\0=\0", "zero byte")] {
            std::fs::write(&file, bytes).unwrap();
            let error = config.properties().unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}

//! Decides which of the shell's `KAFKA_*` environment variables are passed to the servers of a
//! local cluster.
//!
//! A variable overrides `server.properties`, which is where the flags of `janus up` are stored. To
//! let the flags win, a conflicting variable is removed from the server's environment at every
//! start.

use std::path::Path;

use anyhow::Result;
use config::{Settings, VariableKind};
use deployment::keys::without_unit;
use util::UsageError;

use crate::state::ClusterState;

/// The config keys that each flag of `janus up` sets, even if the flag has its default value.
const KEYS_OF_FLAGS: [(&str, &[&str]); 5] = [
    ("--mode", &["zookeeper.connect"]),
    ("--controllers", &["controller.quorum.voters", "controller.quorum.bootstrap.servers"]),
    ("--brokers", &["node.id", "broker.id", "process.roles"]),
    ("--data", &["log.dirs", "log.dir", "metadata.log.dir"]),
    ("--port", &["listeners", "controller.listener.names", "janus.metrics.listener"]),
];

/// The environment variables that a local cluster's servers are started with.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    pub(crate) kept: Vec<(String, String)>,
    pub(crate) removed: Vec<String>,
    /// Messages that tell the user how each relevant environment variable affects the servers. They
    /// omit the values, which may be passwords.
    pub(crate) notes: Vec<String>,
}

impl Environment {
    pub(crate) fn of(cluster: &ClusterState) -> Self {
        Self::new(cluster, config::environment())
    }

    fn new(cluster: &ClusterState, variables: impl Iterator<Item = (String, String)>) -> Self {
        let Self { mut kept, mut removed, mut notes } = Self::default();
        for (name, value) in variables {
            let (is_kept, effect) = match VariableKind::classify(&name) {
                VariableKind::Key(key) => match conflicting_flag(cluster, &key) {
                    Some(flag) => (false, Some(format!("is ignored: {flag} takes precedence"))),
                    None => (true, Some(format!("sets {key}"))),
                },
                VariableKind::OfImage => {
                    (false, Some("is ignored: use --secure or --set for security settings".into()))
                }
                VariableKind::Misspelled(warning) => {
                    (true, Some(format!("has no effect: {warning}")))
                }
                VariableKind::Unrelated => (true, None),
            };
            notes.extend(effect.map(|effect| format!("environment variable {name} {effect}")));
            if is_kept { kept.push((name, value)) } else { removed.push(name) }
        }
        notes.sort();
        Self { kept, removed, notes }
    }

    /// The settings that a server reads from `file` and this environment.
    pub(crate) fn load_settings(self, file: &Path) -> Result<Settings> {
        Settings::load(file, &[], self.kept.into_iter())
            .map_err(|errors| UsageError::new(errors.to_string()).into())
    }
}

fn conflicting_flag(cluster: &ClusterState, key: &str) -> Option<String> {
    if let Some(set) = cluster.set_keys.iter().find(|it| is_same_setting(key, it)) {
        return Some(format!("--set {set}"));
    }
    let mut secured = cluster.security.iter().flat_map(|files| files.localhost_server_settings());
    if secured.any(|(it, _)| is_same_setting(key, it)) {
        return Some("--secure".into());
    }
    KEYS_OF_FLAGS.iter().find(|(_, keys)| keys.contains(&key)).map(|(flag, _)| (*flag).into())
}

/// Whether config key `key` sets the same thing as `other`: it is identical, or a variant with
/// another unit or a listener prefix.
fn is_same_setting(key: &str, other: &str) -> bool {
    without_unit(key) == without_unit(other)
        || config::parse_listener_key(key).is_some_and(|(_, it)| it.name == other)
}

#[cfg(test)]
mod tests {
    use health::Mode;

    use super::*;

    #[test]
    fn a_flag_overrides_every_variant_of_its_setting() {
        let mut cluster = ClusterState::new("id".into(), Mode::Raft, Vec::new());
        cluster.set_keys = ["log.retention.hours", "ssl.client.auth"].map(Into::into).into();
        let removed = [
            "KAFKA_LOG_RETENTION_HOURS",
            "KAFKA_CFG_LOG_RETENTION_MS",
            "KAFKA_LISTENER_NAME_CLIENT_SSL_CLIENT_AUTH",
            "KAFKA_ZOOKEEPER_CONNECT",
            "KAFKA_BROKER_ID",
            "KAFKA_TLS_ENABLED",
        ];
        let names = removed.into_iter().chain(["KAFKA_LOG_RETENTION_BYTES", "KAFKA_HOME"]);
        let environment = Environment::new(&cluster, names.map(|it| (it.into(), "hunter2".into())));
        assert_eq!(environment.removed, removed);
        assert_eq!((environment.kept.len(), environment.notes.len()), (2, removed.len() + 1));
        assert!(!environment.notes.concat().contains("hunter2"));
    }
}

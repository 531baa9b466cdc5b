//! Loads a server's properties file, environment variables and overrides, and collects all errors.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use util::text;

use crate::error::{ConfigError, ConfigErrors, Origin};
use crate::listener_keys::{ListenerOverride, known_key, parse_listener_key};
use crate::providers::{Providers, is_provider_key};
use crate::purpose::Purpose;
use crate::{
    Key, KeySupport, Settings, Source, VariableKind, listener_keys, nearest_key_name, properties,
    providers, server_key, server_keys, setting,
};

/// The environment variable that holds a comma-separated list of other variables whose values are
/// taken literally, without backslash escapes.
pub const LITERAL_VARIABLES: &str = "JANUS_LITERAL_VARIABLES";

/// The keys that a tool needs to find and format a server's directories.
const STORAGE_KEYS: [&str; 6] =
    ["node.id", "broker.id", "log.dirs", "log.dir", "metadata.log.dir", "janus.log.dir"];

/// Accumulates settings and errors while a configuration is loaded.
#[derive(Default)]
pub(crate) struct Loader {
    pub(crate) settings: Settings,
    pub(crate) errors: Vec<ConfigError>,
    /// Keys that were misspelled or set to an invalid value. Checks that depend on them are
    /// skipped.
    invalid_keys: BTreeSet<&'static str>,
    pub(crate) unknown_listener_keys: Vec<(String, Origin)>,
    provider_settings: BTreeMap<String, String>,
    providers: Providers,
}

impl Loader {
    /// Reads `path`, then `KAFKA_*` and `KAFKA_CFG_*` variables, then `overrides` (`key=value`).
    /// Fails immediately if the file is unreadable, and collects all other errors.
    pub(crate) fn read(
        purpose: Purpose,
        path: &Path,
        overrides: &[String],
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigErrors> {
        let file: Arc<str> = path.display().to_string().into();
        let text = read_text(path, &file)?;
        Ok(Self::parse(purpose, &text, file, overrides, environment))
    }

    pub(crate) fn parse(
        purpose: Purpose,
        text: &str,
        file: Arc<str>,
        overrides: &[String],
        environment: impl Iterator<Item = (String, String)>,
    ) -> Self {
        let environment: Vec<_> = environment.collect();
        let pass = |providers| {
            Self::parse_with(
                purpose,
                providers,
                text,
                file.clone(),
                overrides,
                environment.iter().cloned(),
            )
        };
        // Parse the configuration once just to find the config providers, because a provider may be
        // declared in one source (such as the file) and used in another (such as the environment).
        let mut first = pass(Providers::default());
        if first.provider_settings.is_empty() {
            return first;
        }
        let variables = self::environment().chain(environment.iter().cloned()).collect();
        match Providers::new(&first.provider_settings, &variables, purpose) {
            Ok(providers) => pass(providers),
            Err(error) => {
                first.add_error_at_key(providers::KEY, error.reason, error.suggestion);
                first
            }
        }
    }

    fn parse_with(
        purpose: Purpose,
        providers: Providers,
        text: &str,
        file: Arc<str>,
        overrides: &[String],
        environment: impl Iterator<Item = (String, String)>,
    ) -> Self {
        let mut loader = Self { providers, ..Self::default() };
        (loader.settings.file, loader.settings.purpose) = (file.clone(), purpose);
        let (properties, malformed) = properties::parse(text);
        let at = |line| Origin::Line { file: file.clone(), line };
        for error in malformed {
            loader.add_error(at(error.line), error.reason, error.suggestion);
        }
        for property in properties {
            if let Some(key) = key_on_continuation_line(&property) {
                let reason = format!("a backslash makes the line of '{key}' part of this value");
                loader.invalid_keys.extend(known_key(&property.key).map(|it| it.name));
                loader.add_error(
                    at(property.line),
                    reason,
                    "remove the backslash before that line",
                );
                continue;
            }
            let source = Source::File { line: property.line };
            let errors = loader.errors.len();
            loader.validate_and_set(&property.key, &property.value, source, at(property.line));
            let Some(pitfall) = property.pitfall else { continue };
            match loader.errors.get_mut(errors) {
                Some(error) => error.suggestion = format!("{}; {pitfall}", error.suggestion),
                None => {
                    loader.add_warning(&at(property.line), format!("{}: {pitfall}", property.key))
                }
            }
        }
        loader.put_environment(environment);
        for text in overrides {
            let origin = Origin::Override(redact_override(text));
            match text.split_once('=') {
                Some((key, value)) => {
                    loader.validate_and_set(key.trim(), value, Source::Override, origin)
                }
                None => loader.add_error(origin, "missing '='", "use --override key=value"),
            }
        }
        loader.check_cross_key_constraints();
        loader
    }

    pub(crate) fn finish(self) -> Result<Settings, ConfigErrors> {
        self.settings.ignore_errors_of_unresolved_values(self.errors)?;
        Ok(self.settings)
    }

    /// Whether all of these keys loaded without errors. Checks use it to avoid follow-up errors.
    pub(crate) fn are_valid(&self, keys: &[&str]) -> bool {
        keys.iter().all(|key| !self.invalid_keys.contains(key))
    }

    pub(crate) fn add_error(
        &mut self,
        origin: Origin,
        reason: impl Into<String>,
        suggestion: impl Into<String>,
    ) {
        let (reason, suggestion) = (reason.into(), suggestion.into());
        self.errors.push(ConfigError { origin, reason, suggestion });
    }

    /// Records an error at the location where `key` was set.
    pub(crate) fn add_error_at_key(
        &mut self,
        key: impl AsRef<str>,
        reason: impl Into<String>,
        suggestion: impl Into<String>,
    ) {
        self.errors.push(self.settings.error_at_key(key, reason, suggestion));
    }

    /// Applies the environment variables that name a config key, and leaves the rest to other
    /// programs. `KAFKA_NODE_ID` takes precedence over `KAFKA_CFG_NODE_ID`.
    fn put_environment(&mut self, environment: impl Iterator<Item = (String, String)>) {
        let mut found: Vec<(bool, String, String, String)> = Vec::new();
        let mut literal = String::new();
        for (variable, value) in environment {
            if variable == LITERAL_VARIABLES {
                literal = value;
                continue;
            }
            match VariableKind::classify(&variable) {
                VariableKind::Key(key) => {
                    found.push((!variable.starts_with("KAFKA_CFG_"), variable, key, value))
                }
                VariableKind::Misspelled(warning) => {
                    self.add_warning(&Origin::Environment(variable), warning)
                }
                VariableKind::OfImage | VariableKind::Unrelated => {}
            }
        }
        found.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        for (_, variable, key, value) in found {
            if literal.split(',').any(|name| name.trim() == variable) {
                self.validate_and_set(
                    &key,
                    &value,
                    Source::Environment,
                    Origin::Environment(variable),
                );
            } else {
                self.unescape_and_set(&key, &value, Origin::Environment(variable));
            }
        }
    }

    /// Sets a key after decoding properties file escapes in its value. They apply because Kafka's
    /// container images copy environment variables into `server.properties`.
    fn unescape_and_set(&mut self, key: &str, text: &str, origin: Origin) {
        let advice = format!(
            "write \\\\ for a literal backslash, or list the variable in {LITERAL_VARIABLES}"
        );
        let value = match properties::parse_value(text) {
            Ok(value) => value,
            Err(reason) => {
                self.invalid_keys.extend(known_key(key).map(|it| it.name));
                return self.add_error(origin, reason, advice);
            }
        };
        let errors = self.errors.len();
        self.validate_and_set(key, &value, Source::Environment, origin.clone());
        let change = if value.trim() != text.trim() {
            format!(
                "a backslash starts an escape, as in server.properties; if the escape is intended, \
                 nothing needs to change; otherwise {advice}"
            )
        } else if properties::is_quoted(text.trim()) {
            format!(
                "the value includes its quotes; remove them, or list the variable in {LITERAL_VARIABLES}"
            )
        } else {
            return;
        };
        match self.errors.get_mut(errors) {
            Some(error) => error.suggestion = format!("{}; {change}", error.suggestion),
            None => self.add_warning(&origin, change),
        }
    }

    pub(crate) fn validate_and_set(
        &mut self,
        name: &str,
        value: &str,
        source: Source,
        origin: Origin,
    ) {
        if is_provider_key(name) {
            self.provider_settings.insert(name.into(), value.trim().into());
            if name != providers::KEY {
                return;
            }
        }
        let written = value.trim();
        let value = match self.providers.substitute_variables(name, value) {
            Ok(resolved) => {
                for warning in resolved.warnings {
                    self.add_warning(&origin, format!("{name}: {warning}"));
                }
                resolved.value
            }
            Err(error) => {
                let key = known_key(name);
                self.invalid_keys.extend(key.map(|it| it.name));
                let is_needed = match self.settings.purpose {
                    Purpose::Start => true,
                    Purpose::Storage => STORAGE_KEYS.contains(&name),
                    Purpose::AnotherMachine => false,
                };
                if is_needed {
                    return self.add_error(origin, error.reason, error.suggestion);
                }
                if key.is_some() {
                    self.settings.unresolved.push(origin.clone());
                }
                written.to_owned()
            }
        };
        let value = value.trim();
        let prefixed = parse_listener_key(name);
        let Some(key) = known_key(name) else {
            return self.report_unknown_key(name, value, origin);
        };
        if let Err(reason) = key.validate(value) {
            self.invalid_keys.insert(key.name);
            // Report the config provider reference, not its resolved value, which may be a secret.
            if written != value {
                let reason =
                    format!("{name}: {} resolves to an invalid value", text::escape(written));
                return self.add_error(origin, reason, key.suggestion(""));
            }
            return self.add_error(origin, reason, key.suggestion(value));
        }
        match key.usage {
            KeySupport::Used => {}
            KeySupport::Refused if Some(value) == key.default || value.is_empty() => {}
            KeySupport::Refused => {
                let reason = format!("'{name}' enables a feature that Janus does not support");
                return self.add_error(
                    origin,
                    reason,
                    "remove the setting to run without this feature",
                );
            }
            KeySupport::Unused => {
                self.add_warning(&origin, format!("'{name}' has no effect in Janus"))
            }
            KeySupport::RejectedIf(condition) => {
                let warning =
                    format!("Janus does not implement '{name}', and rejects it {condition}");
                self.add_warning(&origin, warning)
            }
            KeySupport::Retired => {
                self.add_warning(&origin, format!("'{name}' has no effect: {}", key.doc))
            }
        }
        let before = if let Some((scope, _)) = prefixed {
            let values = Arc::make_mut(&mut self.settings.listener_values);
            let before =
                values.iter().rfind(|it| it.key.name == key.name && it.applies_to_scope(scope));
            let before = before.map(|it| (it.value.clone(), it.source));
            values.push(ListenerOverride {
                scope: scope.into(),
                key,
                value: value.into(),
                source,
                origin: origin.clone(),
            });
            before
        } else {
            self.settings.origins_mut().insert(key.name, origin.clone());
            self.settings.fixed.insert(key.name, (value.to_string(), source))
        };
        if let (Some((before, Source::File { line })), Source::File { .. }) = (before, source) {
            if before == value {
                self.add_warning(
                    &origin,
                    format!("duplicate key '{name}'; line {line} has no effect"),
                );
            } else {
                let reason =
                    format!("duplicate key '{name}' conflicts with the value on line {line}");
                self.add_error(origin, reason, "remove one of the two lines");
            }
        }
    }

    fn report_unknown_key(&mut self, name: &str, value: &str, origin: Origin) {
        if name.starts_with(listener_keys::PREFIX) {
            self.unknown_listener_keys.push((name.into(), origin.clone()));
        }
        if belongs_to_a_listener_or_plugin(name) {
            return self.add_warning(&origin, format!("'{name}' has no effect in Janus"));
        }
        // Do not print the name of an unknown key that has no value or looks like base64. It may
        // really be a secret: a line of an inline PEM block, or a password that was wrapped or lost
        // its '='.
        let is_base64 = name.len() >= 20
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"+/".contains(&it));
        let shown =
            if is_base64 || value.is_empty() { "[hidden]".into() } else { text::escape(name) };
        let reason = format!("unknown key '{shown}'");
        match nearest_key_name(name, server_keys()) {
            Some(near) => {
                self.invalid_keys.insert(near);
                self.add_error(origin, reason, format!("did you mean '{near}'?"));
            }
            None => {
                let suggestion =
                    "remove it, or see docs/reference/configuration.md for the supported keys";
                self.add_error(origin, reason, suggestion);
            }
        }
    }

    pub(crate) fn add_warning(&mut self, origin: &Origin, warning: String) {
        if !self.settings.unresolved.contains(origin) {
            self.settings.warnings.push(format!("{origin}: {warning}"));
        }
    }

    /// Validates the constraints that apply to both brokers and controllers.
    fn check_cross_key_constraints(&mut self) {
        self.reconcile_node_and_broker_id();
        let no_more_than = [
            (
                setting!("replica.fetch.wait.max.ms").widen_to_i64(),
                setting!("replica.lag.time.max.ms"),
            ),
            (
                setting!("group.min.session.timeout.ms").widen_to_i64(),
                setting!("group.max.session.timeout.ms").widen_to_i64(),
            ),
            (
                setting!("group.consumer.min.session.timeout.ms").widen_to_i64(),
                setting!("group.consumer.session.timeout.ms").widen_to_i64(),
            ),
            (
                setting!("group.consumer.session.timeout.ms").widen_to_i64(),
                setting!("group.consumer.max.session.timeout.ms").widen_to_i64(),
            ),
            (
                setting!("group.consumer.min.heartbeat.interval.ms").widen_to_i64(),
                setting!("group.consumer.heartbeat.interval.ms").widen_to_i64(),
            ),
            (
                setting!("group.consumer.heartbeat.interval.ms").widen_to_i64(),
                setting!("group.consumer.max.heartbeat.interval.ms").widen_to_i64(),
            ),
            (
                setting!("log.cleaner.min.compaction.lag.ms").allow_static(),
                setting!("log.cleaner.max.compaction.lag.ms").allow_static(),
            ),
        ];
        for (low, high) in no_more_than {
            let (small, large) = (self.settings.get(low), self.settings.get(high));
            if small > large && self.are_valid(&[low.name(), high.name()]) {
                let at = if self.settings.is_set(low) { low } else { high };
                let reason = format!("{low} ({small}) must not exceed {high} ({large})");
                self.add_error_at_key(at, reason, format!("decrease {low} or increase {high}"));
            }
        }
        self.check_session_timeout();
        self.check_min_isr();
        self.check_directories();
        if let Some(warning) =
            self.settings.zookeeper_connect().and_then(|it| it.comma_in_chroot_warning())
        {
            let origin = self.settings.origin("zookeeper.connect");
            self.add_warning(&origin, format!("zookeeper.connect: {warning}"));
        }
    }

    fn reconcile_node_and_broker_id(&mut self) {
        let keys = ["node.id", "broker.id"];
        if !self.are_valid(&keys) {
            return;
        }
        let fixed = &mut self.settings.fixed;
        match keys.map(|key| fixed.get(key).cloned()) {
            [None, None] => {
                let suggestion = "set a unique ID for this server, such as node.id=1; to replace an \
                                  Apache Kafka broker, run `janus adopt`";
                return self.add_error_at_key("node.id", "node.id is not set", suggestion);
            }
            [None, Some(id)] => drop(fixed.insert("node.id", id)),
            [Some(id), None] => drop(fixed.insert("broker.id", id)),
            [Some((a, _)), Some((b, _))] if a != b => {
                let reason = format!("broker.id is {b}, but node.id is {a}");
                return self.add_error_at_key("broker.id", reason, "set only node.id");
            }
            _ => {}
        }
        let id = self.settings.node_id();
        if id < 0 {
            let reason = format!("node.id ({id}) must be at least 0");
            let suggestion = "set a unique ID for this server, such as node.id=1";
            self.add_error_at_key("broker.id", reason, suggestion);
        }
    }

    /// Requires the session timeout to exceed the heartbeat interval, or all brokers would be
    /// fenced.
    fn check_session_timeout(&mut self) {
        let (interval, timeout) =
            (setting!("broker.heartbeat.interval.ms"), setting!("broker.session.timeout.ms"));
        let (beat, session) = (self.settings.get(interval), self.settings.get(timeout));
        if (beat < 1 || session <= beat) && self.are_valid(&[interval.name(), timeout.name()]) {
            let at = if self.settings.is_set(timeout) { timeout } else { interval };
            let reason = format!(
                "{timeout} ({session}) must be greater than {interval} ({beat}), which must be \
                 at least 1"
            );
            let suggestion = "set the session timeout to at least four heartbeat intervals to \
                              tolerate missed heartbeats";
            self.add_error_at_key(at, reason, suggestion);
        }
    }

    /// Rejects `min.insync.replicas` above `default.replication.factor` if both are set, because
    /// topics created with these defaults would fail every `acks=all` write.
    fn check_min_isr(&mut self) {
        let (minimum, factor) = (
            setting!("min.insync.replicas").allow_static(),
            setting!("default.replication.factor"),
        );
        let both = self.settings.is_set(minimum) && self.settings.is_set(factor);
        let (isr, replicas) = (self.settings.get(minimum), self.settings.get(factor));
        if both && isr > replicas {
            let reason = format!(
                "{minimum} ({isr}) exceeds {factor} ({replicas}), so every write with acks=all \
                 would fail"
            );
            self.add_error_at_key(
                minimum,
                reason,
                format!("decrease {minimum} or increase {factor}"),
            );
        }
    }

    fn check_directories(&mut self) {
        let key = if self.settings.is_set(setting!("log.dirs")) { "log.dirs" } else { "log.dir" };
        let directories = self.settings.log_dirs();
        if directories.is_empty() {
            let suggestion = "specify at least one directory, such as log.dirs=/var/lib/janus";
            self.add_error_at_key(key, format!("{key} is empty"), suggestion);
        }
        for (index, directory) in directories.iter().enumerate() {
            let name = directory.display();
            if directories[..index].contains(directory) {
                let reason = format!("{key} lists {name} more than once");
                self.add_error_at_key(key, reason, "remove the duplicate entry");
            }
            if directory.is_relative() {
                let warning = format!(
                    "{key}: {name} is relative to the server's working directory; use an \
                     absolute path"
                );
                let origin = self.settings.origin(key);
                self.add_warning(&origin, warning);
            }
        }
        let mut paths: Vec<(&str, String)> = Vec::new();
        for key in [setting!("log.dirs"), setting!("log.dir")] {
            if self.settings.is_set(key) {
                paths.extend(self.settings.get(key).into_iter().map(|it| (key.name(), it.into())));
            }
        }
        for key in [setting!("metadata.log.dir"), setting!("janus.log.dir")] {
            paths.extend(self.settings.get(key).map(|it| (key.name(), it.into())));
        }
        for (key, path) in paths {
            if self.settings.is_for_this_machine() && Path::new(&path).is_file() {
                self.add_error_at_key(
                    key,
                    format!("{key}: {path} is a file"),
                    "specify a directory",
                );
            }
        }
    }
}

/// This process's environment variables, skipping those that are not UTF-8.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

fn read_text(path: &Path, file: &Arc<str>) -> Result<String, ConfigError> {
    let unreadable = |origin: Origin, reason: String, suggestion: &str| ConfigError {
        origin,
        reason,
        suggestion: suggestion.into(),
    };
    let whole = Origin::File(file.clone());
    if path.is_dir() {
        let suggestion = "specify the path to a server.properties file";
        return Err(unreadable(whole, "the path is a directory, not a file".into(), suggestion));
    }
    properties::read_properties_text(path).map_err(|text::FileError { error, .. }| {
        let reason = format!("cannot read the file: {error}");
        let suggestion = match error {
            text::Error::Io(_) => "check that the file exists and is readable by this user",
            _ => "see docs/reference/text-files.md",
        };
        let line =
            error.line().map(|line| Origin::Line { file: file.clone(), line: line as usize });
        unreadable(line.unwrap_or(whole), reason, suggestion)
    })
}

/// Detects an accidental trailing backslash: returns a known key that appears on a continuation
/// line of this property. Sensitive properties are not checked, because JAAS options can look like
/// keys.
fn key_on_continuation_line(property: &properties::Property) -> Option<&str> {
    if known_key(&property.key).is_some_and(Key::is_sensitive) {
        return None;
    }
    property.continued_keys.iter().map(String::as_str).find(|name| known_key(name).is_some())
}

/// Formats an `--override` argument for messages. The value is shown only if the key is known and
/// not sensitive. A misspelled key is treated like the closest known key.
fn redact_override(text: &str) -> String {
    let Some((name, _)) = text.trim_start().split_once(['=', ':', ' ']) else { return text.into() };
    let key = known_key(name).or_else(|| server_key(nearest_key_name(name, server_keys())?));
    if key.is_some_and(|key| !key.is_sensitive()) {
        text.into()
    } else {
        format!("{name}=[hidden]")
    }
}

/// Whether the key has a prefix with which Kafka passes it on to a listener or a plugin.
fn belongs_to_a_listener_or_plugin(name: &str) -> bool {
    ["listener.name.", "rsm.config.", "rlmm.config."]
        .iter()
        .any(|prefix| name.len() > prefix.len() && name.starts_with(prefix))
}

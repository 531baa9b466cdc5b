//! The values of a server's keys, and where each came from.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use crate::address::{VoterAddress, ZooKeeperConnectString};
use crate::listener_keys::{ListenerOverride, is_per_listener, parse_listener_key};
use crate::loader::Loader;
use crate::purpose::Purpose;
use crate::typed::{List, SettingType};
use crate::{
    ConfigError, ConfigErrors, Key, Origin, Setting, Source, UpdateMode, server_key, server_keys,
    setting,
};

/// The validated configuration of one server.
///
/// Getters cannot fail: loading checked every value. The compiler checks names and types: see
/// [`setting!`].
#[derive(Clone, Default)]
pub struct Settings {
    pub(crate) fixed: BTreeMap<&'static str, (String, Source)>,
    /// Machine-dependent defaults, which replace those of the key definitions.
    defaults: BTreeMap<&'static str, String>,
    dynamic_default: BTreeMap<&'static str, String>,
    dynamic_broker: BTreeMap<&'static str, String>,
    /// The keys with a listener prefix. Later ones take precedence.
    pub(crate) listener_values: Arc<Vec<ListenerOverride>>,
    pub(crate) dynamic_listener_values: Vec<ListenerOverride>,
    pub(crate) warnings: Vec<String>,
    /// The name of the properties file, for error messages.
    pub(crate) file: Arc<str>,
    origins: Arc<BTreeMap<&'static str, Origin>>,
    pub(crate) purpose: Purpose,
    /// Where values were set whose config provider only the server can ask.
    pub(crate) unresolved: Vec<Origin>,
}

impl Settings {
    /// Reads `path`, then `KAFKA_*` and `KAFKA_CFG_*` variables, then `overrides` (`key=value`).
    /// Returns all errors together. [`crate::ServerConfig`] adds the checks for a broker or a
    /// controller.
    pub fn load(
        path: &Path,
        overrides: &[String],
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigErrors> {
        Loader::read(Purpose::Start, path, overrides, environment)?.finish()
    }

    /// Like [`Self::load`], for a tool that needs only the server's ID and directories. Other values
    /// may refer to secrets that only the server can read.
    pub fn load_for_storage(
        path: &Path,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigErrors> {
        Loader::read(Purpose::Storage, path, &[], environment)?.finish()
    }

    /// Loads settings from the text of a properties file. `file` is its name in errors.
    pub fn from_text(text: &str, file: &str, overrides: &[String]) -> Result<Self, ConfigErrors> {
        Loader::parse(Purpose::Start, text, file.into(), overrides, std::iter::empty()).finish()
    }

    /// Like [`Self::from_text`], but reads nothing from this machine.
    pub fn for_another_machine(
        text: &str,
        file: &str,
        overrides: &[String],
    ) -> Result<Self, ConfigErrors> {
        let none = std::iter::empty();
        Loader::parse(Purpose::AnotherMachine, text, file.into(), overrides, none).finish()
    }

    /// Whether the files and the environment that the settings refer to are this machine's.
    pub fn is_for_this_machine(&self) -> bool {
        self.purpose != Purpose::AnotherMachine
    }

    /// Fails with those of `errors` that are not about a value which only the server can resolve.
    pub fn ignore_errors_of_unresolved_values(
        &self,
        mut errors: Vec<ConfigError>,
    ) -> Result<(), ConfigErrors> {
        errors.retain(|it| !self.unresolved.contains(&it.origin));
        ConfigErrors::value_or_errors(errors, ())
    }

    /// Where `key` was set. For an unset key, this is the file without a line number.
    pub fn origin(&self, key: impl AsRef<str>) -> Origin {
        self.origins.get(key.as_ref()).cloned().unwrap_or_else(|| Origin::File(self.file.clone()))
    }

    /// Builds a configuration error that points to where `key` was set.
    pub fn error_at_key(
        &self,
        key: impl AsRef<str>,
        reason: impl Into<String>,
        suggestion: impl Into<String>,
    ) -> ConfigError {
        ConfigError {
            origin: self.origin(key),
            reason: reason.into(),
            suggestion: suggestion.into(),
        }
    }

    pub(crate) fn origins_mut(&mut self) -> &mut BTreeMap<&'static str, Origin> {
        Arc::make_mut(&mut self.origins)
    }

    /// The warnings to log once at startup, such as keys that have no effect or are set twice.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Replaces the default of a key. An explicitly configured value still takes precedence.
    pub fn set_default(&mut self, key: impl Into<&'static Key>, value: impl ToString) {
        self.defaults.insert(key.into().name, value.to_string());
    }

    /// Applies the cluster-wide and per-broker dynamic configs on top of these settings. Skips
    /// values that this version does not know or cannot update dynamically.
    pub fn with_dynamic(
        &self,
        default: &BTreeMap<String, String>,
        broker: &BTreeMap<String, String>,
    ) -> DynamicSettings {
        let known = |values: &BTreeMap<String, String>, allowed: &[UpdateMode]| {
            let known = values.iter().filter_map(|(name, value)| {
                let key = server_key(name)?;
                let applies = allowed.contains(&key.update) && key.validate(value).is_ok();
                applies.then(|| (key.name, value.trim().to_string()))
            });
            known.collect()
        };
        let layers = [(default, Source::DynamicDefault), (broker, Source::DynamicBroker)];
        let prefixed = layers.into_iter().flat_map(|(values, source)| {
            values.iter().filter_map(move |(name, value)| {
                let (scope, key) = parse_listener_key(name)?;
                let for_broker =
                    key.update == UpdateMode::PerBroker && source == Source::DynamicBroker;
                let applies = (for_broker || key.update == UpdateMode::ClusterWide)
                    && !key.is_sensitive()
                    && key.validate(value).is_ok();
                let origin = Origin::File(self.file.clone());
                applies.then(|| ListenerOverride {
                    scope: scope.into(),
                    key,
                    value: value.trim().into(),
                    source,
                    origin,
                })
            })
        });
        DynamicSettings(Self {
            dynamic_listener_values: prefixed.collect(),
            dynamic_default: known(default, &[UpdateMode::ClusterWide]),
            dynamic_broker: known(broker, &[UpdateMode::ClusterWide, UpdateMode::PerBroker]),
            ..self.clone()
        })
    }

    /// The security settings of a listener, or of one of its SASL mechanisms, keyed by name without
    /// the `listener.name.` prefix. Passwords that an earlier release stored as dynamic configs are
    /// ignored.
    pub fn listener_security_properties(
        &self,
        listener: &str,
        mechanism: Option<&str>,
    ) -> BTreeMap<String, String> {
        let keys = server_keys().filter(|key| is_per_listener(key) && !key.usage.is_ignored());
        let values = keys.filter_map(|key| {
            let value = match self.listener_value(listener, mechanism, key.name) {
                Some(own) => own.value.as_str(),
                None if key.is_sensitive() => &self.fixed.get(key.name)?.0,
                None => self.raw_value(key)?,
            };
            Some((key.name.to_owned(), value.to_owned()))
        });
        values.collect()
    }

    /// The value of `listener.name.LISTENER.KEY`.
    pub fn listener_override(&self, listener: &str, key: &str) -> Option<&str> {
        let own = self.listener_value(listener, None, expect_server_key(key).name);
        own.map(|it| it.value.as_str())
    }

    /// Whether `listener.name.LISTENER.MECHANISM.KEY` is set.
    pub fn is_set_for_mechanism(&self, listener: &str, mechanism: &str, key: &str) -> bool {
        self.listener_override(&format!("{listener}.{mechanism}"), key).is_some()
    }

    /// The full name of the setting that supplies `key` for a listener, and where it was set. Used
    /// in error messages.
    pub fn listener_key_origin(
        &self,
        listener: &str,
        mechanism: Option<&str>,
        key: &str,
    ) -> (String, Origin) {
        let own = self.listener_value(listener, mechanism, key);
        own.map_or_else(
            || (key.into(), self.origin(key)),
            |own| (own.full_key_name(), own.origin.clone()),
        )
    }

    /// The keys with a listener prefix, by full name. Sensitive values are left out.
    pub fn listener_overrides(&self) -> BTreeMap<String, (&'static Key, Option<&str>, Source)> {
        let all = self.listener_values.iter().chain(&self.dynamic_listener_values);
        all.map(|it| {
            (
                it.full_key_name(),
                (it.key, (!it.key.hides_value(&it.value)).then_some(&*it.value), it.source),
            )
        })
        .collect()
    }

    fn listener_value(
        &self,
        listener: &str,
        mechanism: Option<&str>,
        key: &str,
    ) -> Option<&ListenerOverride> {
        let find = |scope: &str| {
            let mut all = self.listener_values.iter().chain(&self.dynamic_listener_values);
            all.rfind(|it| it.key.name == key && it.applies_to_scope(scope))
        };
        mechanism
            .and_then(|mechanism| find(&format!("{listener}.{mechanism}")))
            .or_else(|| find(listener))
    }

    /// The value of a static (read-only) configuration key. Sensitive values are not masked.
    pub fn get<T: SettingType>(&self, setting: Setting<T>) -> T::Parsed<'_> {
        T::parse(self.raw_value(setting))
    }

    /// Like [`Self::get`], but `None` instead of the default.
    pub fn get_if_set<T: SettingType>(&self, setting: Setting<T>) -> Option<T::Parsed<'_>> {
        let key: &'static Key = setting.into();
        self.is_set(key).then(|| T::parse(self.raw_value(key)))
    }

    /// The unparsed value of a key, if it has one. Sensitive values are not masked.
    pub fn raw_value(&self, key: impl Into<&'static Key>) -> Option<&str> {
        self.value_and_source(key.into().for_reading()).map(|(value, _)| value)
    }

    /// The value of any key as clients see it: `None` if it is secret.
    pub fn described_value(&self, key: &'static Key) -> Option<&str> {
        self.value_and_source(key).map(|(value, _)| value).filter(|it| !key.hides_value(it))
    }

    /// Like [`Self::raw_value`], for a name that is computed at run time. Panics if the key is
    /// unknown or ignored.
    pub fn raw_value_by_name(&self, name: &str) -> Option<&str> {
        self.raw_value(expect_server_key(name))
    }

    /// Parses `janus.peer.address.map`, which maps a node ID to the address to use when connecting
    /// to that node.
    pub fn peer_address_overrides(&self) -> BTreeMap<i32, String> {
        let id = |text: &str| text.parse().expect("validated when it was loaded");
        let pairs = self.key_value_pairs(setting!("janus.peer.address.map"));
        pairs.map(|(node, address)| (id(node), address.to_owned())).collect()
    }

    /// The entries of `controller.quorum.voters`.
    pub fn voters(&self) -> Vec<VoterAddress> {
        self.get(setting!("controller.quorum.voters"))
            .into_iter()
            .filter_map(VoterAddress::parse)
            .collect()
    }

    /// `zookeeper.connect`, if it is set.
    pub fn zookeeper_connect(&self) -> Option<ZooKeeperConnectString> {
        ZooKeeperConnectString::parse(self.get(setting!("zookeeper.connect"))?).ok()
    }

    /// Parses `janus.zookeeper.address.map`, which maps a ZooKeeper server's `HOST:PORT` in the
    /// connection string to the address to use when connecting to it.
    pub fn zookeeper_address_overrides(&self) -> BTreeMap<String, String> {
        let pairs = self.key_value_pairs(setting!("janus.zookeeper.address.map"));
        pairs.map(|(server, address)| (server.to_owned(), address.to_owned())).collect()
    }

    /// Splits a list setting whose elements are `key=value` into trimmed pairs.
    fn key_value_pairs(&self, key: Setting<List>) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.get(key).into_iter().filter_map(|it| it.split_once('='));
        pairs.map(|(left, right)| (left.trim(), right.trim()))
    }

    /// Whether the key was set explicitly.
    pub fn is_set(&self, key: impl Into<&'static Key>) -> bool {
        self.source(key) != Source::Default
    }

    /// Where the value of a key comes from.
    pub fn source(&self, key: impl Into<&'static Key>) -> Source {
        self.value_and_source(key.into()).map_or(Source::Default, |(_, source)| source)
    }

    /// The value of `node.id` or `broker.id`. -1 if neither is set, as in `Settings::default()`.
    pub fn node_id(&self) -> i32 {
        self.get(setting!("node.id")).unwrap_or(-1)
    }

    /// `log.dirs`, or else `log.dir`, without trailing or doubled slashes and `.` components.
    pub fn log_dirs(&self) -> Vec<PathBuf> {
        let key = if self.is_set(setting!("log.dirs")) {
            setting!("log.dirs")
        } else {
            setting!("log.dir")
        };
        self.get(key).into_iter().map(normalize_path).collect()
    }

    /// `metadata.log.dir`, or else the first of the log directories.
    pub fn metadata_log_dir(&self) -> PathBuf {
        match self.get(setting!("metadata.log.dir")) {
            Some(path) => normalize_path(path),
            None => self.log_dirs().into_iter().next().expect("loading refuses an empty list"),
        }
    }

    /// The log directories, plus the metadata directory if it is separate.
    pub fn storage_dirs(&self) -> Vec<PathBuf> {
        let mut directories = if self.has_log_dirs() { self.log_dirs() } else { Vec::new() };
        let metadata = self.metadata_log_dir();
        if !directories.contains(&metadata) {
            directories.push(metadata);
        }
        directories
    }

    /// The explicitly set keys and values for logging, sorted by name and with secrets masked.
    pub fn loggable_entries(&self) -> impl Iterator<Item = (&'static str, &str, Source)> {
        server_keys().filter(|key| self.is_set(*key)).filter_map(|key| {
            let (value, source) = self.value_and_source(key)?;
            Some((key.name, if key.is_sensitive() { "[hidden]" } else { value }, source))
        })
    }

    /// The values from the file, the environment and the command line, by their full names.
    pub(crate) fn static_values(&self) -> BTreeMap<String, String> {
        let plain = self.fixed.iter().map(|(key, (value, _))| ((*key).to_owned(), value.clone()));
        let prefixed = self.listener_values.iter().map(|it| (it.full_key_name(), it.value.clone()));
        plain.chain(prefixed).collect()
    }

    /// The value of `key` in each source that has one, highest precedence first.
    pub(crate) fn values_by_precedence(&self, key: &'static Key) -> Vec<(&str, Source)> {
        let broker =
            self.dynamic_broker.get(key.name).map(|it| (it.as_str(), Source::DynamicBroker));
        let default =
            self.dynamic_default.get(key.name).map(|it| (it.as_str(), Source::DynamicDefault));
        let fixed = self.fixed.get(key.name).map(|(value, source)| (value.as_str(), *source));
        let own = self.defaults.get(key.name).map(String::as_str).or(key.default);
        let own = own.map(|it| (it, Source::Default));
        [broker, default, fixed, own].into_iter().flatten().collect()
    }

    pub(crate) fn has_dynamic_value(&self, name: &str) -> bool {
        self.dynamic_broker.contains_key(name) || self.dynamic_default.contains_key(name)
    }

    fn value_and_source(&self, key: &'static Key) -> Option<(&str, Source)> {
        self.values_by_precedence(key).first().copied()
    }
}

/// A broker's settings with the dynamic configuration applied.
#[derive(Clone, Debug)]
pub struct DynamicSettings(Settings);

impl DynamicSettings {
    /// The effective value of a static or dynamic key.
    pub fn get<T: SettingType, const DYNAMIC: bool>(
        &self,
        setting: Setting<T, DYNAMIC>,
    ) -> T::Parsed<'_> {
        T::parse(self.raw_value(setting))
    }
}

impl Deref for DynamicSettings {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        &self.0
    }
}

/// Formats the settings without revealing sensitive values.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map()
            .entries(self.loggable_entries().map(|(key, value, source)| (key, (value, source))))
            .finish()
    }
}

/// Normalizes a path, but keeps `..`, because the directory before it may be a symbolic link.
fn normalize_path(path: &str) -> PathBuf {
    let components = Path::new(path).components().filter(|it| *it != Component::CurDir);
    let normalized: PathBuf = components.collect();
    if normalized.as_os_str().is_empty() && !path.is_empty() { ".".into() } else { normalized }
}

pub(crate) fn expect_server_key(name: &str) -> &'static Key {
    let key = server_key(name);
    key.unwrap_or_else(|| panic!("key '{name}' is not in the table of keys")).for_reading()
}

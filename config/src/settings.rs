//! The values of a server's keys, and where each came from.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use crate::address::{ConnectString, VoterAddress};
use crate::key::{elements, parse_bool};
use crate::listener_keys::{ListenerValue, is_per_listener, listener_key};
use crate::loader::Loader;
use crate::{
    ConfigError, ConfigErrors, Key, Origin, Source, Type, Update, server_key, server_keys,
};

/// The validated configuration of one server.
///
/// Getters cannot fail: loading checked every value. Asking for a key that is not in the table, or
/// as another type than the table says, is a programmer's error and panics with the name.
#[derive(Clone, Default)]
pub struct Settings {
    pub(crate) fixed: BTreeMap<&'static str, (String, Source)>,
    /// Defaults that depend on the machine, in place of those in the table.
    defaults: BTreeMap<&'static str, String>,
    dynamic_default: BTreeMap<&'static str, String>,
    dynamic_broker: BTreeMap<&'static str, String>,
    /// The keys with a listener prefix. Later ones take precedence.
    pub(crate) listener_values: Arc<Vec<ListenerValue>>,
    pub(crate) dynamic_listener_values: Vec<ListenerValue>,
    pub(crate) warnings: Vec<String>,
    /// What the file is called.
    pub(crate) file: Arc<str>,
    origins: Arc<BTreeMap<&'static str, Origin>>,
}

impl Settings {
    /// Reads `path`, then `KAFKA_*` and `KAFKA_CFG_*` variables, then `overrides` (`key=value`).
    /// All that is wrong comes back at once. Of which role the server is does not matter;
    /// [`crate::Server`] asks more.
    pub fn load(
        path: &Path,
        overrides: &[String],
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigErrors> {
        Loader::read(path, overrides, environment)?.finish()
    }

    /// The same from a text. `file` names it in errors.
    pub fn from_text(text: &str, file: &str, overrides: &[String]) -> Result<Self, ConfigErrors> {
        Loader::parse(text, file.into(), overrides, std::iter::empty()).finish()
    }

    /// Where the value of `key` stands; the file as a whole for a default.
    pub fn origin(&self, key: &str) -> Origin {
        self.origins.get(key).cloned().unwrap_or_else(|| Origin::File(self.file.clone()))
    }

    /// Something that is wrong with the value of `key`.
    pub fn error(
        &self,
        key: &str,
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

    /// What the user should hear once: keys without effect, keys set twice.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Replaces the default of a key. An explicitly configured value still takes precedence.
    pub fn set_default(&mut self, key: &str, value: impl ToString) {
        self.defaults.insert(table(key).name, value.to_string());
    }

    /// These settings under the dynamic configuration of all brokers and of this one. Values that
    /// this version does not know, or that do not apply while a server runs, are left out.
    pub fn with_dynamic(
        &self,
        default: &BTreeMap<String, String>,
        broker: &BTreeMap<String, String>,
    ) -> Self {
        let known = |values: &BTreeMap<String, String>, allowed: &[Update]| {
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
                let (scope, key) = listener_key(name)?;
                let for_broker = key.update == Update::PerBroker && source == Source::DynamicBroker;
                let applies = (for_broker || key.update == Update::ClusterWide)
                    && !key.is_sensitive()
                    && key.validate(value).is_ok();
                let origin = Origin::File(self.file.clone());
                applies.then(|| ListenerValue {
                    scope: scope.into(),
                    key,
                    value: value.trim().into(),
                    source,
                    origin,
                })
            })
        });
        Self {
            dynamic_listener_values: prefixed.collect(),
            dynamic_default: known(default, &[Update::ClusterWide]),
            dynamic_broker: known(broker, &[Update::ClusterWide, Update::PerBroker]),
            ..self.clone()
        }
    }

    /// The security keys of a listener, or of one of its SASL mechanisms, without their prefixes.
    /// Passwords that an earlier version stored in the metadata are ignored.
    pub fn listener_properties(
        &self,
        listener: &str,
        mechanism: Option<&str>,
    ) -> BTreeMap<String, String> {
        let values = server_keys().filter(|key| is_per_listener(key)).filter_map(|key| {
            let value = match self.listener_value(listener, mechanism, key.name) {
                Some(own) => own.value.as_str(),
                None if key.is_sensitive() => &self.fixed.get(key.name)?.0,
                None => self.string(key.name)?,
            };
            Some((key.name.to_owned(), value.to_owned()))
        });
        values.collect()
    }

    /// The value of `listener.name.LISTENER.KEY`.
    pub fn listener_override(&self, listener: &str, key: &str) -> Option<&str> {
        self.listener_value(listener, None, key).map(|own| own.value.as_str())
    }

    /// Whether `listener.name.LISTENER.MECHANISM.KEY` is set.
    pub fn is_set_for_mechanism(&self, listener: &str, mechanism: &str, key: &str) -> bool {
        self.listener_override(&format!("{listener}.{mechanism}"), key).is_some()
    }

    /// The full name and the place of one of the [`Settings::listener_properties`].
    pub fn listener_place(
        &self,
        listener: &str,
        mechanism: Option<&str>,
        key: &str,
    ) -> (String, Origin) {
        let own = self.listener_value(listener, mechanism, key);
        own.map_or_else(|| (key.into(), self.origin(key)), |own| (own.name(), own.origin.clone()))
    }

    /// The keys with a listener prefix, by full name. Sensitive values are left out.
    pub fn listener_overrides(&self) -> BTreeMap<String, (&'static Key, Option<&str>, Source)> {
        let all = self.listener_values.iter().chain(&self.dynamic_listener_values);
        all.map(|it| {
            (it.name(), (it.key, (!it.key.hides(&it.value)).then_some(&*it.value), it.source))
        })
        .collect()
    }

    fn listener_value(
        &self,
        listener: &str,
        mechanism: Option<&str>,
        key: &str,
    ) -> Option<&ListenerValue> {
        let find = |scope: &str| {
            let mut all = self.listener_values.iter().chain(&self.dynamic_listener_values);
            all.rfind(|it| it.key.name == key && it.is_for(scope))
        };
        mechanism
            .and_then(|mechanism| find(&format!("{listener}.{mechanism}")))
            .or_else(|| find(listener))
    }

    /// The value, if there is one. Sensitive values are not masked.
    pub fn string(&self, key: &str) -> Option<&str> {
        self.find(table(key)).map(|(value, _)| value)
    }

    /// The value of a key that has a default or is required.
    pub fn str(&self, key: &str) -> &str {
        self.string(key).unwrap_or_else(|| panic!("no value and no default for key '{key}'"))
    }

    /// A BOOLEAN.
    pub fn bool(&self, key: &str) -> bool {
        of_kind(key, &[Type::Boolean]);
        parse_bool(self.str(key)).expect("validated when it was loaded")
    }

    /// An INT or a SHORT.
    pub fn i32(&self, key: &str) -> i32 {
        self.optional_i32(key).unwrap_or_else(|| panic!("no value and no default for key '{key}'"))
    }

    /// An INT, a SHORT or a LONG.
    pub fn i64(&self, key: &str) -> i64 {
        self.optional_i64(key).unwrap_or_else(|| panic!("no value and no default for key '{key}'"))
    }

    /// An INT or a SHORT that need not be set.
    pub fn optional_i32(&self, key: &str) -> Option<i32> {
        of_kind(key, &[Type::Int, Type::Short]);
        Some(self.string(key)?.parse().expect("validated when it was loaded"))
    }

    /// An INT, a SHORT or a LONG that need not be set.
    pub fn optional_i64(&self, key: &str) -> Option<i64> {
        of_kind(key, &[Type::Int, Type::Short, Type::Long]);
        Some(self.string(key)?.parse().expect("validated when it was loaded"))
    }

    /// Any number.
    pub fn f64(&self, key: &str) -> f64 {
        of_kind(key, &[Type::Int, Type::Short, Type::Long, Type::Double]);
        self.str(key).parse().expect("validated when it was loaded")
    }

    /// The elements of a LIST. Empty when it is not set.
    pub fn list(&self, key: &str) -> Vec<&str> {
        of_kind(key, &[Type::List]);
        elements(self.string(key).unwrap_or_default()).collect()
    }

    /// `janus.peer.address.map`: where to reach a node, by its id.
    pub fn peer_addresses(&self) -> BTreeMap<i32, String> {
        let id = |text: &str| text.parse().expect("validated when it was loaded");
        let pairs = self.pairs("janus.peer.address.map");
        pairs.map(|(node, address)| (id(node), address.to_owned())).collect()
    }

    /// The entries of `controller.quorum.voters`.
    pub fn voters(&self) -> Vec<VoterAddress> {
        self.list("controller.quorum.voters").into_iter().filter_map(VoterAddress::parse).collect()
    }

    /// `zookeeper.connect`, if it is set.
    pub fn connect_string(&self) -> Option<ConnectString> {
        ConnectString::parse(self.string("zookeeper.connect")?).ok()
    }

    /// `janus.zookeeper.address.map`: where to reach a server of the ensemble, by the host and port
    /// that the connect string gives it.
    pub fn zookeeper_addresses(&self) -> BTreeMap<String, String> {
        let pairs = self.pairs("janus.zookeeper.address.map");
        pairs.map(|(server, address)| (server.to_owned(), address.to_owned())).collect()
    }

    /// The elements of a LIST of `key=value`, trimmed.
    fn pairs(&self, key: &str) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.list(key).into_iter().filter_map(|it| it.split_once('='));
        pairs.map(|(left, right)| (left.trim(), right.trim()))
    }

    /// Whether somebody set the key.
    pub fn is_set(&self, key: &str) -> bool {
        self.source(key) != Source::Default
    }

    /// Where the value of a key comes from.
    pub fn source(&self, key: &str) -> Source {
        self.find(table(key)).map_or(Source::Default, |(_, source)| source)
    }

    /// `node.id`, or `broker.id`. -1 if these settings were not loaded but are the defaults.
    pub fn node_id(&self) -> i32 {
        self.optional_i32("node.id").unwrap_or(-1)
    }

    /// `log.dirs`, or else `log.dir`, without trailing or doubled slashes and `.` components.
    pub fn log_dirs(&self) -> Vec<PathBuf> {
        let key = if self.is_set("log.dirs") { "log.dirs" } else { "log.dir" };
        self.list(key).into_iter().map(normalize_path).collect()
    }

    /// `metadata.log.dir`, or else the first of the log directories.
    pub fn metadata_log_dir(&self) -> PathBuf {
        match self.string("metadata.log.dir") {
            Some(path) => normalize_path(path),
            None => self.log_dirs().into_iter().next().expect("loading refuses an empty list"),
        }
    }

    /// What somebody set, in order of names, with sensitive values masked: for the log.
    pub fn effective(&self) -> impl Iterator<Item = (&'static str, &str, Source)> {
        server_keys().filter(|key| self.is_set(key.name)).filter_map(|key| {
            let (value, source) = self.find(key)?;
            Some((key.name, if key.is_sensitive() { "[hidden]" } else { value }, source))
        })
    }

    /// Every layer in which `key` has a value, the strongest first.
    pub(crate) fn layers(&self, key: &'static Key) -> Vec<(&str, Source)> {
        let broker =
            self.dynamic_broker.get(key.name).map(|it| (it.as_str(), Source::DynamicBroker));
        let default =
            self.dynamic_default.get(key.name).map(|it| (it.as_str(), Source::DynamicDefault));
        let fixed = self.fixed.get(key.name).map(|(value, source)| (value.as_str(), *source));
        let own = self.defaults.get(key.name).map(String::as_str).or(key.default);
        let own = own.map(|it| (it, Source::Default));
        [broker, default, fixed, own].into_iter().flatten().collect()
    }

    fn find(&self, key: &'static Key) -> Option<(&str, Source)> {
        self.layers(key).first().copied()
    }
}

/// Without secrets.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map()
            .entries(self.effective().map(|(key, value, source)| (key, (value, source))))
            .finish()
    }
}

/// Keeps `..`, because the directory before it may be a symbolic link.
fn normalize_path(path: &str) -> PathBuf {
    let components = Path::new(path).components().filter(|it| *it != Component::CurDir);
    let normalized: PathBuf = components.collect();
    if normalized.as_os_str().is_empty() && !path.is_empty() { ".".into() } else { normalized }
}

fn table(name: &str) -> &'static Key {
    server_key(name).unwrap_or_else(|| panic!("key '{name}' is not in the table of keys"))
}

fn of_kind(name: &str, kinds: &[Type]) {
    let kind = table(name).kind;
    assert!(kinds.contains(&kind), "key '{name}' is of type {kind}, not one of {kinds:?}");
}

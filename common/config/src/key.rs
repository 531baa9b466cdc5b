//! Config key definitions: name, type, default, validation and description.

use std::collections::HashMap;
use std::fmt;
use std::sync::LazyLock;

pub(crate) use crate::address::list_elements;
pub use crate::address::parse_host_port;
use crate::address::{VoterAddress, ZooKeeperConnectString};
use crate::keys;

/// The definition of a config key, like Kafka's `ConfigDef.ConfigKey`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Key {
    /// The key's name, such as `log.retention.ms`.
    pub name: &'static str,
    /// The type of the key's value.
    pub kind: Type,
    /// The default value, if there is one.
    pub default: Option<&'static str>,
    /// What the manual lists in place of `default`, if servers adapt that to their machine or cluster.
    pub adapted_default: Option<&'static str>,
    /// The constraint on the value, in addition to its type.
    pub check: Constraint,
    /// A one-line description of the key.
    pub doc: &'static str,
    /// The server role or resource type that the key applies to.
    pub scope: Scope,
    /// Whether and how the key can be updated dynamically.
    pub update: UpdateMode,
    /// For a topic key, the broker keys that supply its default. The first one that is set applies.
    pub synonyms: &'static [&'static str],
    /// Whether Janus implements, ignores or rejects the key.
    pub usage: KeySupport,
    /// Whether the key is hidden from clients, because it is only for tests and benchmarks.
    pub internal: bool,
}

/// The type of a config value, as in Kafka's `ConfigDef.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    /// A comma-separated list.
    List,
    /// A Java class name. Janus loads no classes, and keeps the value as a string.
    Class,
    /// A sensitive string, which is never displayed.
    Password,
}

/// A constraint on a config value, in addition to its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Constraint {
    Any,
    AtLeast(i64),
    Between(i64, i64),
    /// The value must lie between the first two numbers, or equal the third (a special value).
    BetweenOr(i64, i64, i64),
    Fraction(f64, f64),
    /// The value, or each element of a list, must be one of these strings.
    OneOf(&'static [&'static str]),
    OneOfIgnoringCase(&'static [&'static str]),
    NotEmpty,
    /// The value must be `*`, or a list of `PARTITION:BROKER` pairs.
    ThrottledReplicas,
    /// The value must be a list of `HOST:PORT` entries. If the first field (a separator such as
    /// `@`) is not empty, each entry starts with a node ID and that separator. The second field is
    /// the syntax shown in errors, such as `ID@HOST:PORT`.
    Each(&'static str, &'static str),
    /// A list of `HOST:PORT=HOST:PORT` pairs.
    AddressMap,
    /// A ZooKeeper connect string: a list of servers and an optional chroot.
    Connect,
}

/// The server role or resource type that a config key applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Broker,
    Controller,
    /// The key applies to both brokers and controllers.
    Both,
    Topic,
    Group,
    ClientMetrics,
}

/// Whether a server's key can be changed while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    ReadOnly,
    /// The key can be updated dynamically, but only per broker.
    PerBroker,
    /// The key can be updated dynamically, per broker or as a cluster-wide default.
    ClusterWide,
}

/// Whether Janus implements, ignores or rejects a config key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySupport {
    Used,
    /// A Kafka key that Janus ignores. Setting it logs one warning.
    Unused,
    /// Like [`Self::Unused`], but rejected under this condition, such as "if it is true".
    RejectedIf(&'static str),
    /// A key for a guarantee that Janus does not provide, such as a security feature. Any value but
    /// the default is rejected.
    Refused,
    /// A key that Kafka has removed. Setting it logs one warning, and clients do not see it.
    Retired,
}

impl KeySupport {
    /// Whether the manual says that the key never matters. The getters refuse to read such a key.
    pub const fn is_ignored(self) -> bool {
        matches!(self, Self::Unused | Self::Retired)
    }

    /// Whether a value that was accepted deserves the warning that it has no effect.
    pub fn is_accepted_without_effect(self) -> bool {
        self.is_ignored() || matches!(self, Self::RejectedIf(_))
    }

    /// When a key that Janus does not implement is rejected, as a clause that starts with "if".
    pub fn rejection_condition(self) -> Option<&'static str> {
        match self {
            Self::RejectedIf(condition) => Some(condition),
            Self::Refused => Some("if it differs from the default"),
            Self::Used | Self::Unused | Self::Retired => None,
        }
    }
}

impl Key {
    /// Checks `value` against the key's type and constraint. The error gives the reason.
    pub fn validate(&self, value: &str) -> Result<(), String> {
        let value = value.trim();
        let invalid = |why: String| {
            Err(format!("Invalid value {value} for configuration {}: {why}", self.name))
        };
        let number = match self.kind {
            Type::Boolean if parse_bool(value).is_none() => {
                return invalid("Expected value to be either true or false".into());
            }
            Type::Boolean | Type::String | Type::Class | Type::Password | Type::List => None,
            Type::Short => value.parse::<i16>().ok().map(f64::from),
            Type::Int => value.parse::<i32>().ok().map(f64::from),
            // The conversion to f64 may lose precision, but every key's bounds are small enough for
            // the range check to stay exact.
            Type::Long => value.parse::<i64>().ok().map(|it| it as f64),
            Type::Double => value.parse::<f64>().ok().filter(|it| !it.is_nan()),
        };
        if self.kind.is_number() && number.is_none() {
            return invalid(format!("Not a number of type {}", self.kind));
        }
        let number = number.unwrap_or_default();
        match self.check {
            Constraint::Any => Ok(()),
            Constraint::AtLeast(low) if number < low as f64 => {
                invalid(format!("Value must be at least {low}"))
            }
            Constraint::Between(low, _) if number < low as f64 => {
                invalid(format!("Value must be at least {low}"))
            }
            Constraint::Between(_, high) if number > high as f64 => {
                invalid(format!("Value must be no more than {high}"))
            }
            Constraint::BetweenOr(low, i64::MAX, other)
                if number != other as f64 && number < low as f64 =>
            {
                invalid(format!("Value must be at least {low} or equal to {other}"))
            }
            Constraint::BetweenOr(low, high, other)
                if number != other as f64 && !(low as f64..=high as f64).contains(&number) =>
            {
                invalid(format!("Value must be between {low} and {high} or equal to {other}"))
            }
            Constraint::Fraction(low, _) if number < low => {
                invalid(format!("Value must be at least {low}"))
            }
            Constraint::Fraction(_, high) if number > high => {
                invalid(format!("Value must be no more than {high}"))
            }
            Constraint::OneOf(words) | Constraint::OneOfIgnoringCase(words) => {
                let same = |a: &str, b: &str| match self.check {
                    Constraint::OneOf(_) => a == b,
                    _ => a.eq_ignore_ascii_case(b),
                };
                let known = |it: &str| words.iter().any(|word| same(word, it));
                let bad = match self.kind {
                    Type::List => list_elements(value).find(|it| !known(it)),
                    _ => Some(value).filter(|it| !known(it)),
                };
                match bad {
                    Some(_) => invalid(format!("String must be one of: {}", words.join(", "))),
                    None => Ok(()),
                }
            }
            Constraint::NotEmpty if value.is_empty() => invalid("String must be non-empty".into()),
            Constraint::ThrottledReplicas if !is_throttled_replica_list(value) => invalid(format!(
                "{} must be the literal '*' or a list of replicas in the following format: \
                 [partitionId]:[brokerId],[partitionId]:[brokerId],...",
                self.name
            )),
            Constraint::Each(separator, form) => {
                match list_elements(value).find(|it| !is_endpoint(it, separator)) {
                    Some(element) => invalid(format!("'{element}' is not in the form {form}")),
                    None => Ok(()),
                }
            }
            Constraint::AddressMap => match list_elements(value).find(|it| !is_address_pair(it)) {
                Some(element) => {
                    invalid(format!("'{element}' is not in the form HOST:PORT=HOST:PORT"))
                }
                None => Ok(()),
            },
            Constraint::Connect if !value.is_empty() => {
                match ZooKeeperConnectString::parse(value) {
                    Ok(_) => Ok(()),
                    Err(error) => invalid(error.to_string()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Whether the key's value is a secret that must not be displayed.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Type::Password
    }

    /// Whether clients must not see this value: a password, or a URL that contains one.
    pub(crate) fn hides_value(&self, value: &str) -> bool {
        let authority = value.split_once("://").and_then(|(_, rest)| rest.split('/').next());
        self.is_sensitive()
            || self.name.ends_with(".url") && authority.is_some_and(|it| it.contains('@'))
    }

    /// This key, for code that acts on its value. Panics if the manual calls it ignored.
    pub(crate) const fn for_reading(&self) -> &Self {
        assert!(!self.usage.is_ignored(), "an ignored key is read; see common/config/src/keys");
        self
    }

    const fn new(name: &'static str, kind: Type, default: Option<&'static str>) -> Self {
        Self {
            name,
            kind,
            default,
            check: Constraint::Any,
            doc: "",
            scope: Scope::Topic,
            update: UpdateMode::ReadOnly,
            adapted_default: None,
            synonyms: &[],
            usage: KeySupport::Used,
            internal: false,
        }
    }
}

/// Defines the builder methods of `Key` that `table!` entries use as modifiers, such as `between`.
macro_rules! words {
    ($($word:ident$(($($argument:ident: $of:ty),*))?: $field:ident = $value:expr;)*) => {
        impl Key {
            $(pub(crate) const fn $word(self $(, $($argument: $of),*)?) -> Self {
                Self { $field: $value, ..self }
            })*
        }
    };
}

words! {
    doc(doc: &'static str): doc = doc.trim_ascii();
    at_least(low: i64): check = Constraint::AtLeast(low);
    between(low: i64, high: i64): check = Constraint::Between(low, high);
    between_or(low: i64, high: i64, other: i64): check = Constraint::BetweenOr(low, high, other);
    fraction(low: f64, high: f64): check = Constraint::Fraction(low, high);
    one_of(words: &'static [&'static str]): check = Constraint::OneOf(words);
    one_of_ignoring_case(words: &'static [&'static str]): check = Constraint::OneOfIgnoringCase(words);
    not_empty: check = Constraint::NotEmpty;
    throttled_replicas: check = Constraint::ThrottledReplicas;
    address_map: check = Constraint::AddressMap;
    connect: check = Constraint::Connect;
    each(separator: &'static str, form: &'static str): check = Constraint::Each(separator, form);
    broker: scope = Scope::Broker;
    controller: scope = Scope::Controller;
    both: scope = Scope::Both;
    group: scope = Scope::Group;
    client_metrics: scope = Scope::ClientMetrics;
    per_broker: update = UpdateMode::PerBroker;
    cluster_wide: update = UpdateMode::ClusterWide;
    synonyms(synonyms: &'static [&'static str]): synonyms = synonyms;
    adapted(rule: &'static str): adapted_default = Some(rule);
    unused: usage = KeySupport::Unused;
    rejected(condition: &'static str): usage = KeySupport::RejectedIf(condition);
    refused: usage = KeySupport::Refused;
    retired: usage = KeySupport::Retired;
    internal: internal = true;
}

macro_rules! kinds {
    ($($word:ident: $kind:ident;)*) => {
        impl Key {
            $(pub(crate) const fn $word(name: &'static str, default: Option<&'static str>) -> Self {
                Self::new(name, Type::$kind, default)
            })*
        }
    };
}

kinds! {
    boolean: Boolean;
    string: String;
    int: Int;
    short: Short;
    long: Long;
    double: Double;
    list: List;
    class: Class;
    password: Password;
}

/// Defines a module's `KEYS`. Each entry is a doc comment, which becomes the key's description,
/// followed by `"name": type = "default", modifier, modifier(argument);`.
macro_rules! table {
    ($($(#[doc = $doc:literal])+ $name:literal: $kind:ident $(= $default:literal)?
        $(, $word:ident $(($($argument:expr),*))?)*;)*) => {
        pub(super) const KEYS: &[$crate::key::Key] = &[$(
            $crate::key::Key::$kind($name, $crate::key::table!(@default $($default)?))
                $(.$word($($($argument),*)?))*
                .doc(concat!($($doc),+))
        ),*];
    };
    (@default) => { None };
    (@default $default:literal) => { Some($default) };
}

pub(crate) use table;

impl Type {
    fn is_number(self) -> bool {
        matches!(self, Type::Short | Type::Int | Type::Long | Type::Double)
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Type::Boolean => "BOOLEAN",
            Type::String => "STRING",
            Type::Int => "INT",
            Type::Short => "SHORT",
            Type::Long => "LONG",
            Type::Double => "DOUBLE",
            Type::List => "LIST",
            Type::Class => "CLASS",
            Type::Password => "PASSWORD",
        })
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Constraint::Any => Ok(()),
            Constraint::AtLeast(low) => write!(f, "at least {low}"),
            Constraint::Between(low, high) => write!(f, "{low} to {high}"),
            Constraint::BetweenOr(low, i64::MAX, other) => write!(f, "at least {low}, or {other}"),
            Constraint::BetweenOr(low, high, other) => write!(f, "{low} to {high}, or {other}"),
            Constraint::Fraction(low, high) => write!(f, "{low} to {high}"),
            Constraint::OneOf(words) | Constraint::OneOfIgnoringCase(words) => {
                f.write_str(&words.join(", "))
            }
            Constraint::NotEmpty => f.write_str("not empty"),
            Constraint::ThrottledReplicas => f.write_str("* or partition:broker,..."),
            Constraint::Each(_, form) => write!(f, "{form},..."),
            Constraint::AddressMap => f.write_str("HOST:PORT=HOST:PORT,..."),
            Constraint::Connect => f.write_str("HOST:PORT,.../PATH"),
        }
    }
}

/// All config keys that `server.properties` may contain.
pub fn server_keys() -> impl Iterator<Item = &'static Key> {
    keys::SERVER.iter().flat_map(|(_, keys)| keys.iter())
}

/// All topic config keys.
pub fn topic_keys() -> impl Iterator<Item = &'static Key> {
    keys::TOPIC.iter()
}

/// All group config keys.
pub fn group_keys() -> impl Iterator<Item = &'static Key> {
    keys::RESOURCE.iter().filter(|key| key.scope == Scope::Group)
}

/// All keys of client metrics subscriptions.
pub fn client_metrics_keys() -> impl Iterator<Item = &'static Key> {
    keys::RESOURCE.iter().filter(|key| key.scope == Scope::ClientMetrics)
}

/// Looks up a broker or controller config key by name.
pub fn server_key(name: &str) -> Option<&'static Key> {
    static BY_NAME: LazyLock<HashMap<&str, &Key>> =
        LazyLock::new(|| server_keys().map(|key| (key.name, key)).collect());
    BY_NAME.get(name).copied()
}

/// Looks up a topic config key by name.
pub fn topic_key(name: &str) -> Option<&'static Key> {
    topic_keys().find(|key| key.name == name)
}

/// The known key closest to `name`, if it is close enough to suggest after a typo.
pub fn nearest_key_name(
    name: &str,
    keys: impl Iterator<Item = &'static Key>,
) -> Option<&'static str> {
    // Skip the search for very long user input, which cannot be a mistyped key.
    if name.len() > 100 {
        return None;
    }
    let (length, bound) = (name.chars().count(), (name.len() / 3).clamp(1, 5));
    keys.filter(|key| key.usage != KeySupport::Retired)
        // The difference in length is a cheap lower bound of the edit distance.
        .filter(|key| key.name.len().abs_diff(length) <= bound)
        .map(|key| (strsim::osa_distance(name, key.name), key.name))
        .filter(|(distance, _)| *distance <= bound)
        .min()
        .map(|(_, name)| name)
}

pub(crate) fn parse_bool(value: &str) -> Option<bool> {
    match value {
        _ if value.eq_ignore_ascii_case("true") => Some(true),
        _ if value.eq_ignore_ascii_case("false") => Some(false),
        _ => None,
    }
}

fn is_throttled_replica_list(value: &str) -> bool {
    let is_number = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_digit());
    value == "*"
        || list_elements(value).all(|it| {
            it.split_once(':')
                .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
        })
}

/// Whether `element` is a valid `HOST:PORT`, after a node ID and `separator` unless that is empty.
fn is_endpoint(element: &str, separator: &str) -> bool {
    let address = match separator {
        "" => Some(element),
        "@" => return VoterAddress::parse(element).is_some(),
        _ => element.split_once(separator).and_then(|(id, address)| {
            id.trim().parse::<i32>().is_ok_and(|id| id >= 0).then_some(address.trim())
        }),
    };
    address.is_some_and(is_address)
}

fn is_address_pair(element: &str) -> bool {
    let pair = element.split_once('=');
    pair.is_some_and(|(from, to)| is_address(from.trim()) && is_address(to.trim()))
}

fn is_address(text: &str) -> bool {
    parse_host_port(text).is_some_and(|(host, _)| !host.is_empty())
}

//! Which metrics a client is to push, and how often.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::net::SocketAddr;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use fancy_regex::{Regex, RegexBuilder};
use fnv::FnvHasher;
use uuid::Uuid;

/// The default `interval.ms`. A client without a subscription also asks again after this time.
const INTERVAL_MS: i32 = 300_000;
const ALL_METRICS: &str = "*";
const BACKTRACK_STEPS_MAX: usize = 100_000;
const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// What the `match` of a subscription can select.
#[derive(Clone, Copy, Debug)]
pub struct ClientIdentity<'a> {
    pub instance_id: Uuid,
    pub client_id: &'a str,
    pub software_name: &'a str,
    pub software_version: &'a str,
    pub address: SocketAddr,
}

#[derive(Debug, Default)]
pub struct Subscriptions(Vec<Subscription>);

#[derive(Debug)]
struct Subscription {
    prefixes: Vec<String>,
    interval_ms: i32,
    /// Each pattern has the index of its selector.
    patterns: Vec<(usize, Regex)>,
}

/// The union of the subscriptions that match a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Selection {
    /// The prefixes of the metrics' names, or only `*`.
    pub prefixes: BTreeSet<String>,
    pub interval_ms: i32,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MatchError {
    #[error("match: {0:?} is not SELECTOR=PATTERN with one of {selectors}", selectors = SELECTORS.join(", "))]
    Selector(String),
    #[error("match: the pattern of {selector} is invalid: {reason}")]
    Pattern { selector: &'static str, reason: String },
}

impl ClientIdentity<'_> {
    /// The instance id as clients and Kafka's tools print it.
    pub fn instance_name(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(self.instance_id.as_bytes())
    }

    /// In the order of [`SELECTORS`].
    fn selected_values(&self) -> [String; 6] {
        [
            self.instance_name(),
            self.client_id.into(),
            self.software_name.into(),
            self.software_version.into(),
            self.address.ip().to_canonical().to_string(),
            self.address.port().to_string(),
        ]
    }
}

impl Subscriptions {
    /// Adds a subscription from its stored configuration. An invalid one matches no client.
    pub fn add(&mut self, config: &BTreeMap<String, String>) -> Result<(), MatchError> {
        let value = |key: &str| config.get(key).map_or("", String::as_str);
        self.0.push(Subscription {
            prefixes: items(value("metrics")).map(String::from).collect(),
            interval_ms: value("interval.ms").trim().parse().unwrap_or(INTERVAL_MS),
            patterns: parse_match(value("match"))?,
        });
        Ok(())
    }

    pub fn select(&self, client: &ClientIdentity<'_>) -> Selection {
        let values = client.selected_values();
        let matches =
            |(index, pattern): &(usize, Regex)| pattern.is_match(&values[*index]).unwrap_or(false);
        let matching = Vec::from_iter(self.0.iter().filter(|it| it.patterns.iter().all(matches)));
        let mut prefixes =
            BTreeSet::from_iter(matching.iter().flat_map(|it| &it.prefixes).cloned());
        if prefixes.contains(ALL_METRICS) {
            prefixes.retain(|it| it == ALL_METRICS);
        }
        let interval_ms = matching.iter().map(|it| it.interval_ms).min().unwrap_or(INTERVAL_MS);
        Selection { prefixes, interval_ms }
    }
}

impl Selection {
    /// The subscription id. Every broker derives the same one, so a client may push to any.
    pub fn id(&self, instance_id: Uuid) -> i32 {
        let mut hasher = FnvHasher::default();
        (self, instance_id).hash(&mut hasher);
        hasher.finish() as i32
    }

    pub(crate) fn includes(&self, name: &str) -> bool {
        self.prefixes.iter().any(|it| it == ALL_METRICS || name.starts_with(it))
    }
}

pub fn validate_match(list: &str) -> Result<(), MatchError> {
    parse_match(list).map(drop)
}

fn parse_match(list: &str) -> Result<Vec<(usize, Regex)>, MatchError> {
    let parse = |item: &str| {
        let found = item.split_once('=').and_then(|(selector, pattern)| {
            Some((SELECTORS.iter().position(|it| *it == selector.trim())?, pattern.trim()))
        });
        let (index, pattern) =
            found.ok_or_else(|| MatchError::Selector(item.chars().take(100).collect()))?;
        let compile =
            |pattern: &str| RegexBuilder::new(pattern).backtrack_limit(BACKTRACK_STEPS_MAX).build();
        // An unbalanced pattern could close the group around it.
        let whole = compile(pattern).and_then(|_| compile(&format!(r"\A(?:{pattern})\z")));
        let invalid = |reason| MatchError::Pattern { selector: SELECTORS[index], reason };
        Ok((index, whole.map_err(|error| invalid(error.to_string()))?))
    };
    items(list).map(parse).collect()
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

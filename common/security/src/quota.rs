//! Client quotas: their entities, keys and values, and which one applies to a client.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::NAME_BYTES_MAX;

/// A user, client id or IP address; `None` is the default quota entity of that type.
pub type EntityName = Option<Arc<str>>;
pub type QuotaValues = BTreeMap<QuotaKey, Rate>;
pub type Quotas = OrdMap<QuotaEntity, Arc<QuotaValues>>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuotaError {
    #[error("a quota entity must be a user, a client-id, a user with a client-id, or an ip")]
    Entity,
    #[error("the name of a quota entity must have 1 to {NAME_BYTES_MAX} bytes")]
    Name,
    #[error("the name of an ip entity must be an IP address; host names are not resolved")]
    Address,
    #[error("unknown quota key {:?}; the keys are {}", .0, QuotaKey::ALL.map(QuotaKey::name).join(", "))]
    UnknownKey(String),
    #[error(
        "{0} does not apply to this entity: connection_creation_rate is for an ip, the other keys are for users and client ids"
    )]
    Inapplicable(QuotaKey),
    #[error("a quota must be a finite number")]
    NotANumber,
    #[error("{0} must be greater than 0")]
    NotPositive(QuotaKey),
    #[error("{0} must be an integer of at most {1}")]
    NotAnInteger(QuotaKey, i64),
}

/// The clients that a quota applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QuotaEntity {
    User(EntityName),
    UserClient(EntityName, EntityName),
    Client(EntityName),
    Ip(EntityName),
}

impl QuotaEntity {
    pub const USER: &str = "user";
    pub const CLIENT_ID: &str = "client-id";
    pub const IP: &str = "ip";

    /// Builds an entity from the Kafka protocol's pairs of entity type and name, in any order.
    pub fn from_parts<'a>(
        parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Self, QuotaError> {
        let mut parts: Vec<_> = parts.into_iter().take(3).collect();
        parts.sort_unstable();
        let own = |name: Option<&str>| name.map(Arc::from);
        match parts[..] {
            [(Self::USER, user)] => Ok(Self::User(own(user))),
            [(Self::CLIENT_ID, client), (Self::USER, user)] => {
                Ok(Self::UserClient(own(user), own(client)))
            }
            [(Self::CLIENT_ID, client)] => Ok(Self::Client(own(client))),
            [(Self::IP, ip)] => Ok(Self::Ip(own(ip))),
            _ => Err(QuotaError::Entity),
        }
    }

    pub fn parts(&self) -> Vec<(&'static str, Option<&str>)> {
        match self {
            Self::User(user) => vec![(Self::USER, user.as_deref())],
            Self::UserClient(user, client) => {
                vec![(Self::USER, user.as_deref()), (Self::CLIENT_ID, client.as_deref())]
            }
            Self::Client(client) => vec![(Self::CLIENT_ID, client.as_deref())],
            Self::Ip(ip) => vec![(Self::IP, ip.as_deref())],
        }
    }

    /// Checks a quota that is about to be set for this entity.
    pub fn validate(&self, key: QuotaKey, Rate(value): Rate) -> Result<(), QuotaError> {
        let mut names = self.parts().into_iter().filter_map(|(_, name)| name);
        let integer_max = match key {
            QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => Some(i64::MAX),
            QuotaKey::ConnectionCreationRate => Some(i32::MAX.into()),
            QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => None,
        };
        if names.any(|name| !(1..=NAME_BYTES_MAX).contains(&name.len())) {
            Err(QuotaError::Name)
        } else if matches!(self, Self::Ip(Some(name)) if name.parse::<IpAddr>().is_err()) {
            Err(QuotaError::Address)
        } else if matches!(self, Self::Ip(_)) != (key == QuotaKey::ConnectionCreationRate) {
            Err(QuotaError::Inapplicable(key))
        } else if value <= 0.0 {
            Err(QuotaError::NotPositive(key))
        } else if let Some(max) =
            integer_max.filter(|max| value.fract() != 0.0 || value > *max as f64)
        {
            Err(QuotaError::NotAnInteger(key, max))
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |(kind, name)| match name {
            Some(name) => format!("{kind}={name}"),
            None => format!("default {kind}"),
        };
        f.write_str(&self.parts().into_iter().map(part).collect::<Vec<_>>().join(", "))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaKey {
    ProducerByteRate,
    ConsumerByteRate,
    RequestPercentage,
    ControllerMutationRate,
    ConnectionCreationRate,
}

impl QuotaKey {
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }
}

impl FromStr for QuotaKey {
    type Err = QuotaError;

    fn from_str(name: &str) -> Result<Self, QuotaError> {
        let key = Self::ALL.into_iter().find(|it| it.name() == name);
        key.ok_or_else(|| QuotaError::UnknownKey(name.chars().take(200).collect()))
    }
}

impl fmt::Display for QuotaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A finite quota value. It is stored as text, because JSON parsers may round a number and so
/// change the hash of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Rate(f64);

impl Rate {
    pub fn new(value: f64) -> Result<Self, QuotaError> {
        value.is_finite().then_some(Self(value)).ok_or(QuotaError::NotANumber)
    }

    pub fn get(self) -> f64 {
        self.0
    }
}

impl TryFrom<String> for Rate {
    type Error = QuotaError;

    fn try_from(text: String) -> Result<Self, QuotaError> {
        text.trim().parse().map_or(Err(QuotaError::NotANumber), Self::new)
    }
}

impl From<Rate> for String {
    fn from(rate: Rate) -> Self {
        rate.0.to_string()
    }
}

/// Returns the most specific quota that applies to a client, and the entity to charge its usage to.
/// Under a default quota, each user or client id gets the whole rate.
pub fn resolve_quota(
    quotas: &Quotas,
    key: QuotaKey,
    user: &str,
    client_id: &str,
) -> Option<(QuotaEntity, f64)> {
    use QuotaEntity::{Client, User, UserClient};
    let (user, client): (EntityName, EntityName) = (Some(user.into()), Some(client_id.into()));
    let rate = |entity: QuotaEntity| Some(quotas.get(&entity)?.get(&key)?.get());
    for name in [&user, &None] {
        let pair = |client: &EntityName| rate(UserClient(name.clone(), client.clone()));
        if let Some(rate) = pair(&client).or_else(|| pair(&None)) {
            return Some((UserClient(user.clone(), client), rate));
        }
        if let Some(rate) = rate(User(name.clone())) {
            return Some((User(user.clone()), rate));
        }
    }
    let rate = rate(Client(client.clone())).or_else(|| rate(Client(None)))?;
    Some((Client(client), rate))
}

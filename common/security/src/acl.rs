//! ACLs, the resources that they apply to, and the filters that select them.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::NAME_BYTES_MAX;
use crate::host::{HostPattern, InvalidHost, WILDCARD};
use crate::principal::Principal;

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// Defines an enum with its codes in the Kafka protocol. The variants are spelled as in Kafka's znodes.
macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name { $($variant),* }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            pub fn code(self) -> i8 {
                match self { $(Self::$variant => $code),* }
            }

            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => stringify!($variant)),* }
            }

            pub fn from_code(code: i8) -> Result<Self, AclError> {
                let found = Self::ALL.iter().copied().find(|it| it.code() == code);
                found.ok_or(AclError::InvalidCode { field: stringify!($name), code })
            }
        }

        /// Parses a variant's name, ignoring case, dashes and underscores.
        impl std::str::FromStr for $name {
            type Err = AclError;

            fn from_str(text: &str) -> Result<Self, AclError> {
                let name = text.replace(['-', '_'], "");
                let found = Self::ALL.iter().copied().find(|it| it.name().eq_ignore_ascii_case(&name));
                let known = &[$(stringify!($variant)),*];
                found.ok_or_else(|| AclError::InvalidName { name: text.to_owned(), known })
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

coded! {
    /// The kind of resource that an ACL protects.
    ResourceType { Topic = 2, Group = 3, Cluster = 4, TransactionalId = 5, DelegationToken = 6, User = 7 }
}

coded! {
    /// How the name of a pattern is compared with the name of a resource.
    PatternType { Literal = 3, Prefixed = 4 }
}

coded! {
    /// What a client does with a resource.
    Operation {
        All = 2, Read = 3, Write = 4, Create = 5, Delete = 6, Alter = 7, Describe = 8, ClusterAction = 9,
        DescribeConfigs = 10, AlterConfigs = 11, IdempotentWrite = 12, CreateTokens = 13, DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

coded! {
    /// The effect of an ACL. `Deny` takes precedence.
    Permission { Deny = 2, Allow = 3 }
}

impl ResourceType {
    /// The ACL operations that are valid for this resource type.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

/// The resources that an ACL applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResourcePattern {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: Arc<str>,
}

impl ResourcePattern {
    pub fn new(resource_type: ResourceType, pattern_type: PatternType, name: &str) -> Self {
        Self { resource_type, pattern_type, name: name.into() }
    }

    /// Whether this pattern matches the resource called `name`. The resource type is not checked.
    pub fn matches_name(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => *self.name == *name || *self.name == *WILDCARD,
            PatternType::Prefixed => name.starts_with(&*self.name),
        }
    }
}

impl fmt::Display for ResourcePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.resource_type, self.pattern_type, self.name)
    }
}

/// An ACL without its resource pattern. Entries sort by principal first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclEntry {
    pub principal: Principal,
    /// The text of a [`HostPattern`]. A stored ACL may have any text.
    pub host: Arc<str>,
    pub operation: Operation,
    pub permission: Permission,
}

/// Why an ACL applies to no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Inactivity {
    #[error(transparent)]
    Host(InvalidHost),
    #[error("the principal's type is not User")]
    PrincipalType,
}

impl AclEntry {
    /// Why this entry applies to no client.
    pub fn inactivity(&self) -> Option<Inactivity> {
        match self.host.parse::<HostPattern>() {
            Err(error) => Some(Inactivity::Host(error)),
            Ok(_) if !self.principal.as_str().starts_with("User:") => {
                Some(Inactivity::PrincipalType)
            }
            Ok(_) => None,
        }
    }
}

/// An ACL entry together with the resource pattern that it applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclBinding {
    pub pattern: ResourcePattern,
    pub entry: AclEntry,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    #[error("invalid {field} code {code}")]
    InvalidCode { field: &'static str, code: i8 },
    #[error("{name:?} is not one of {}", known.join(", "))]
    InvalidName { name: String, known: &'static [&'static str] },
    #[error("the resource name is empty")]
    EmptyName,
    #[error("the cluster resource must be named {CLUSTER_NAME}")]
    ClusterName,
    #[error("the resource name, principal or host is longer than {NAME_BYTES_MAX} bytes")]
    TooLong,
    #[error("the ACL would apply to no client: {0}")]
    Inactive(Inactivity),
}

impl AclBinding {
    /// Checks an ACL that a user wants to create. As in Kafka, one with a host that matches no
    /// address may allow. It must not deny, or name a range, because its author would rely on it.
    pub fn validate_new(&self) -> Result<(), AclError> {
        self.validate()?;
        let is_relied_on =
            self.entry.permission == Permission::Deny || self.entry.host.contains('/');
        let inactivity = self.entry.inactivity();
        let inactivity = inactivity.filter(|it| is_relied_on && *it != Inactivity::PrincipalType);
        inactivity.map_or(Ok(()), |it| Err(AclError::Inactive(it)))
    }

    /// Checks that an ACL can be stored.
    pub fn validate(&self) -> Result<(), AclError> {
        let name = &*self.pattern.name;
        if self.pattern.resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
            Err(AclError::ClusterName)
        } else if name.is_empty() {
            Err(AclError::EmptyName)
        } else if self.string_fields().iter().any(|text| text.len() > NAME_BYTES_MAX) {
            Err(AclError::TooLong)
        } else {
            Ok(())
        }
    }

    /// The resource name, the principal and the host.
    pub fn string_fields(&self) -> [&str; 3] {
        [&self.pattern.name, self.entry.principal.as_str(), &self.entry.host]
    }
}

impl fmt::Display for AclBinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AclEntry { principal, host, operation, permission } = &self.entry;
        write!(f, "{permission} {operation} on {} for {principal} from {host}", self.pattern)
    }
}

/// How a filter selects resource patterns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// Patterns of either type with exactly the filter's name.
    #[default]
    Any,
    /// All patterns that apply to a resource with the filter's name.
    Match,
    Only(PatternType),
}

impl PatternFilter {
    pub fn code(self) -> i8 {
        match self {
            Self::Any => AclFilter::ANY,
            Self::Match => 2,
            Self::Only(pattern_type) => pattern_type.code(),
        }
    }

    pub fn from_code(code: i8) -> Result<Self, AclError> {
        match code {
            AclFilter::ANY => Ok(Self::Any),
            2 => Ok(Self::Match),
            _ => PatternType::from_code(code).map(Self::Only),
        }
    }
}

/// Selects ACLs. `None` matches anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub pattern_type: PatternFilter,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// The protocol's code for a field that matches anything.
    pub const ANY: i8 = 1;

    pub(crate) fn matches_entry(&self, entry: &AclEntry) -> bool {
        self.principal.as_deref().is_none_or(|it| it == entry.principal.as_str())
            && self.host.as_deref().is_none_or(|it| *it == *entry.host)
            && self.operation.is_none_or(|it| it == entry.operation)
            && self.permission.is_none_or(|it| it == entry.permission)
    }
}

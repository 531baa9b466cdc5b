//! Principals, ACLs, stored credentials and quotas.
//!
//! Nothing here uses a clock, a socket or a file. Brokers and controllers share these decisions, and the metadata
//! stores these types, so the order of their fields and variants is fixed.

mod acl;
mod acl_index;
mod audit;
mod authorizer;
mod host;
mod principal;
mod quota;
mod rules;
mod scram;
mod token_bucket;

pub use acl::{
    AclBinding, AclEntry, AclError, AclFilter, CLUSTER_NAME, Inactivity, Operation, PatternFilter,
    PatternType, Permission, ResourcePattern, ResourceType,
};
pub use acl_index::Acls;
pub use audit::{AUDIT_TARGET, AuditLog};
pub use authorizer::{Action, Authorizer, Client, Decision};
pub use host::{HostPattern, InvalidHost, WILDCARD};
pub use principal::{InvalidPrincipal, Principal};
pub use quota::{
    EntityName, QuotaEntity, QuotaError, QuotaKey, QuotaValues, Quotas, Rate, resolve_quota,
};
pub use rules::{AccessRules, AclMode, LoginScope, WeakerRules};
pub use scram::{CredentialError, ScramCredential, ScramMechanism};
pub use token_bucket::{RateLimit, TokenBuckets};

/// The longest string that every version of the Kafka protocol can carry.
const NAME_BYTES_MAX: usize = i16::MAX as usize;

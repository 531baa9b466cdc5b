//! Kafka's znodes for ACLs, SCRAM credentials and client quotas.
//!
//! Resource names of ACLs are not encoded, so those that ZooKeeper cannot store are kept below
//! `/janus/acls`. The credentials and quotas of a user share one znode, which is also the parent of
//! its quotas per client id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use metadata::features::SECURITY;
use metadata::{ClientQuota, ClusterImage, Record, ResourceAcls, UserCredential};
use security::{
    AclEntry, EntityName, PatternType, QuotaEntity, QuotaKey, Rate, ResourcePattern, ResourceType,
    ScramCredential, ScramMechanism,
};
use serde::{Deserialize, Serialize};

use super::json::{self, ReadError};
use super::plan::Change;
use super::{DEFAULT, Znode, decode_name, encode_name};

const LITERAL: &str = "/kafka-acl";
const EXTENDED: &str = "/kafka-acl-extended";
const PREFIXED: &str = "/kafka-acl-extended/prefixed";
pub(crate) const ENCODED: &str = "/janus/acls";
const USERS: &str = "/config/users";
const CLIENTS: &str = "/config/clients";
const IPS: &str = "/config/ips";

fn acl_directories() -> impl Iterator<Item = String> {
    let by_type = |root| ResourceType::ALL.iter().map(move |it| format!("{root}/{it}"));
    by_type(LITERAL).chain(by_type(PREFIXED)).chain([ENCODED.to_owned()])
}

/// The fixed parent znodes of ACLs, credentials and quotas. Each user also has a parent znode for
/// its quotas per client id; see [`user_clients_path`].
pub(crate) fn fixed_parent_paths() -> Vec<String> {
    acl_directories().chain([USERS, CLIENTS, IPS].map(str::to_owned)).collect()
}

/// For the znode `/config/users/<user>`, returns the path of its `clients` child, which holds that
/// user's per-client-id quotas. `None` for other znodes.
pub(crate) fn user_clients_path(znode: &Znode) -> Option<String> {
    matches!(znode, Znode::Entity(QuotaEntity::User(_)))
        .then(|| format!("{}/clients", znode.path()))
}

/// Parses the path of an ACL, credential or quota znode. `None` if its name is not validly encoded.
pub(crate) fn parse_znode_path(path: &str) -> Option<Znode> {
    let name = |name: &str| if name == DEFAULT { Some(None) } else { decode_name(name).map(Some) };
    let acls = |kind: &str, pattern_type, name: &str| {
        Some(Znode::Acls(ResourcePattern::new(kind.parse().ok()?, pattern_type, name)))
    };
    let znode = match path.split('/').skip(1).collect::<Vec<_>>()[..] {
        ["kafka-acl", kind, name] => acls(kind, PatternType::Literal, name)?,
        ["kafka-acl-extended", "prefixed", kind, name] => acls(kind, PatternType::Prefixed, name)?,
        ["janus", "acls", pattern] => {
            let [kind, pattern_type, name] = pattern.split(':').collect::<Vec<_>>()[..] else {
                return None;
            };
            acls(kind, pattern_type.parse().ok()?, &decode_name(name)?)?
        }
        ["config", "users", user] => Znode::Entity(QuotaEntity::User(name(user)?)),
        ["config", "users", user, "clients", client] => {
            Znode::Entity(QuotaEntity::UserClient(name(user)?, name(client)?))
        }
        ["config", "clients", client] => Znode::Entity(QuotaEntity::Client(name(client)?)),
        ["config", "ips", ip] => Znode::Entity(QuotaEntity::Ip(name(ip)?)),
        _ => return None,
    };
    (znode.path() == path).then_some(znode)
}

pub(super) fn acls_path(
    ResourcePattern { resource_type, pattern_type, name }: &ResourcePattern,
) -> String {
    let is_illegal =
        |it: char| it.is_control() || matches!(it, '/' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    if matches!(&**name, "" | "." | "..") || name.contains(is_illegal) {
        return format!("{ENCODED}/{resource_type}:{pattern_type}:{}", encode_name(name));
    }
    match pattern_type {
        PatternType::Literal => format!("{LITERAL}/{resource_type}/{name}"),
        PatternType::Prefixed => format!("{PREFIXED}/{resource_type}/{name}"),
    }
}

pub(super) fn entity_path(entity: &QuotaEntity) -> String {
    let name = |name: &EntityName| name.as_deref().map_or_else(|| DEFAULT.to_owned(), encode_name);
    match entity {
        QuotaEntity::User(user) => format!("{USERS}/{}", name(user)),
        QuotaEntity::UserClient(user, client) => {
            format!("{USERS}/{}/clients/{}", name(user), name(client))
        }
        QuotaEntity::Client(client) => format!("{CLIENTS}/{}", name(client)),
        QuotaEntity::Ip(ip) => format!("{IPS}/{}", name(ip)),
    }
}

#[derive(Serialize, Deserialize)]
struct AclsJson {
    version: u32,
    acls: Vec<AclJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AclJson {
    principal: String,
    permission_type: String,
    operation: String,
    host: Arc<str>,
}

fn acls_value(image: &ClusterImage, pattern: &ResourcePattern) -> Option<Vec<u8>> {
    let acl = |entry: &AclEntry| AclJson {
        principal: entry.principal.to_string(),
        permission_type: entry.permission.to_string(),
        operation: entry.operation.to_string(),
        host: entry.host.clone(),
    };
    let acls: Vec<AclJson> = image.acls.get(pattern).iter().map(acl).collect();
    (!acls.is_empty()).then(|| json::render(&AclsJson { version: 1, acls }))
}

/// Parses an ACL znode. An invalid entry is an error, because skipping it might drop a deny rule.
pub(super) fn parse_acls(
    path: &str,
    data: &[u8],
    pattern: ResourcePattern,
) -> Result<Record, ReadError> {
    let acls = match data.is_empty() {
        true => Vec::new(),
        false => match json::parse_checking_format_version(path, data)? {
            AclsJson { version: 1, acls } => acls,
            AclsJson { version, .. } => {
                return Err(ReadError::malformed(path, format!("unknown version {version}")));
            }
        },
    };
    let entry = |acl: AclJson| -> Result<AclEntry, Box<dyn std::error::Error>> {
        Ok(AclEntry {
            principal: acl.principal.parse()?,
            host: acl.host,
            operation: acl.operation.parse()?,
            permission: acl.permission_type.parse()?,
        })
    };
    let entries = acls.into_iter().map(entry).collect::<Result<_, _>>();
    Ok(Record::Acls(ResourceAcls {
        pattern,
        entries: entries.map_err(|error| ReadError::malformed(path, error))?,
    }))
}

fn has_client_quotas(image: &ClusterImage, user: &EntityName) -> bool {
    let first = image.quotas.get_next(&QuotaEntity::UserClient(user.clone(), None));
    matches!(first, Some((QuotaEntity::UserClient(name, _), _)) if name == user)
}

fn encode_quotas_and_credentials(image: &ClusterImage, entity: &QuotaEntity) -> Option<Vec<u8>> {
    let quotas = image.quotas.get(entity).into_iter().flat_map(|values| values.iter());
    let mut values: BTreeMap<String, String> =
        quotas.map(|(key, rate)| (key.to_string(), (*rate).into())).collect();
    if let QuotaEntity::User(Some(user)) = entity {
        for mechanism in ScramMechanism::ALL {
            values.extend(
                image
                    .scram_credential(user, mechanism)
                    .map(|it| (mechanism.to_string(), it.encode())),
            );
        }
    }
    let is_parent = matches!(entity, QuotaEntity::User(user) if has_client_quotas(image, user));
    (is_parent || !values.is_empty()).then(|| json::encode_config(&values))
}

pub(super) fn parse_quotas_and_credentials(
    path: &str,
    data: &[u8],
    entity: QuotaEntity,
) -> Result<Vec<Record>, ReadError> {
    // Replace the parser's error message, which may quote a credential.
    let config = json::parse_config(path, data)
        .map_err(|_| ReadError::malformed(path, "invalid configuration JSON"))?;
    let (mut records, mut values) = (Vec::new(), BTreeMap::new());
    for (key, text) in config {
        let malformed =
            |error: &dyn std::error::Error| ReadError::malformed(path, format!("{key}: {error}"));
        if let Ok(key) = key.parse::<QuotaKey>() {
            values.insert(key, Rate::try_from(text).map_err(|error| malformed(&error))?);
        } else if let (Some(mechanism), QuotaEntity::User(Some(user))) =
            (ScramMechanism::from_name(&key), &entity)
        {
            let credential =
                Some(Arc::new(ScramCredential::decode(&text).map_err(|error| malformed(&error))?));
            records.push(Record::UserCredential(UserCredential {
                user: user.clone(),
                mechanism,
                credential,
            }));
        }
    }
    records.push(Record::ClientQuota(ClientQuota { entity, values }));
    Ok(records)
}

/// The changes that turn the znodes of one image into those of another. Parents are created before
/// their children, and deleted after them.
pub(crate) fn changes(before: &ClusterImage, after: &ClusterImage) -> Vec<Change> {
    let mut values: BTreeMap<String, [Option<Vec<u8>>; 2]> = BTreeMap::new();
    if before.janus_version() < SECURITY && after.janus_version() >= SECURITY {
        let parents =
            [LITERAL, EXTENDED, PREFIXED].map(str::to_owned).into_iter().chain(acl_directories());
        values.extend(parents.map(|path| (path, [None, Some(Vec::new())])));
    }
    let mut entities = BTreeSet::new();
    for record in before.security_delta(after) {
        match record {
            Record::Acls(ResourceAcls { pattern, .. }) => {
                values.insert(
                    acls_path(&pattern),
                    [before, after].map(|it| acls_value(it, &pattern)),
                );
            }
            Record::UserCredential(it) => entities.extend([QuotaEntity::User(Some(it.user))]),
            Record::ClientQuota(ClientQuota { entity, .. }) => {
                if let QuotaEntity::UserClient(user, _) = &entity {
                    let parent = QuotaEntity::User(user.clone());
                    let exists =
                        [before, after].map(|it| has_client_quotas(it, user).then(Vec::new));
                    values.insert(format!("{}/clients", entity_path(&parent)), exists);
                    entities.insert(parent);
                }
                entities.insert(entity);
            }
            _ => {}
        }
    }
    for entity in entities {
        values.insert(
            entity_path(&entity),
            [before, after].map(|it| encode_quotas_and_credentials(it, &entity)),
        );
    }
    let (mut changes, mut deletions) = (Vec::new(), Vec::new());
    for (path, value) in values {
        match value {
            [None, Some(data)] => changes.push(Change::Create { path, data }),
            [Some(old), Some(data)] if old != data => changes.push(Change::Set { path, data }),
            [Some(_), None] => deletions.push(Change::Delete { path }),
            _ => {}
        }
    }
    changes.extend(deletions.into_iter().rev());
    changes
}

/// Returns the path and new value of each user znode that has a SCRAM credential. The new value
/// keeps only the user's quotas.
pub(crate) fn user_znodes_without_credentials(image: &ClusterImage) -> Vec<(String, Vec<u8>)> {
    let quotas = ClusterImage { quotas: image.quotas.clone(), ..ClusterImage::default() };
    let users: BTreeSet<_> =
        image.credentials.keys().map(|(user, _)| QuotaEntity::User(Some(user.clone()))).collect();
    let value = |user| {
        encode_quotas_and_credentials(&quotas, user)
            .unwrap_or_else(|| json::encode_config(&BTreeMap::new()))
    };
    users.iter().map(|user| (entity_path(user), value(user))).collect()
}

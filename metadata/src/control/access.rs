//! Changes to ACLs, SCRAM credentials and client quotas. All of them are idempotent, because
//! commands may be resent.

use std::collections::{BTreeMap, BTreeSet};

use security::{AclBinding, AclEntry, Permission, QuotaEntity, QuotaKey, Rate, ResourcePattern};
use serde::{Deserialize, Serialize};

use super::{CommandResult, ControlError};
use crate::{ClientQuota, ClusterImage, Record, ResourceAcls, UserCredential, deleted_users};

/// The maximum total size of the ACLs of one resource pattern, which are stored in a single znode.
/// The limit also applies in raft mode, so that a switch to ZooKeeper is always possible.
const PATTERN_BYTES_MAX: usize = 900_000;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlterClientQuota {
    pub entity: QuotaEntity,
    /// The new value of each quota; `None` removes the quota.
    pub changes: BTreeMap<QuotaKey, Option<Rate>>,
    pub validate_only: bool,
}

/// Checks an ACL that a user wants to create. Creating a stored one again changes nothing.
pub fn validate_new_acl(image: &ClusterImage, acl: &AclBinding) -> Result<(), ControlError> {
    if image.acls.get(&acl.pattern).binary_search(&acl.entry).is_ok() {
        return Ok(());
    }
    acl.validate_new().map_err(invalid)
}

/// Adds ACLs. Deny entries come first, so that a partial commit never allows what the whole request
/// denies.
pub(super) fn create_acls(image: &ClusterImage, acls: &[AclBinding]) -> CommandResult {
    for acl in acls {
        validate_new_acl(image, acl)?;
    }
    let order = [Permission::Deny, Permission::Allow];
    let changed = change_acls(image, acls, order, |entries, entry| entries.insert(entry.clone()));
    let is_too_large =
        |it: &&ResourceAcls| it.entries.iter().map(json_bytes).sum::<usize>() > PATTERN_BYTES_MAX;
    if let Some(ResourceAcls { pattern, entries }) = changed.iter().find(is_too_large) {
        return Err(ControlError::PolicyViolation(format!(
            "{:.300} would have {} ACLs, which exceeds the limit of {PATTERN_BYTES_MAX} bytes for one resource pattern",
            pattern.to_string(),
            entries.len()
        )));
    }
    Ok(changed.into_iter().map(Record::Acls).collect())
}

/// Removes ACLs. Deny entries go last, so that a partial commit never grants extra access.
pub(super) fn delete_acls(image: &ClusterImage, acls: &[AclBinding]) -> Vec<Record> {
    let order = [Permission::Allow, Permission::Deny];
    change_acls(image, acls, order, BTreeSet::remove).into_iter().map(Record::Acls).collect()
}

/// Applies `change` to each ACL in `acls`. `order` says whether Allow or Deny entries are processed
/// first. `change` returns whether it modified the resource pattern's entries.
fn change_acls(
    image: &ClusterImage,
    acls: &[AclBinding],
    order: [Permission; 2],
    change: fn(&mut BTreeSet<AclEntry>, &AclEntry) -> bool,
) -> Vec<ResourceAcls> {
    let mut current: BTreeMap<&ResourcePattern, BTreeSet<AclEntry>> = BTreeMap::new();
    let mut records = Vec::new();
    for permission in order {
        let mut changed = BTreeSet::new();
        for AclBinding { pattern, entry } in
            acls.iter().filter(|it| it.entry.permission == permission)
        {
            let stored = || image.acls.get(pattern).iter().cloned().collect();
            if change(current.entry(pattern).or_insert_with(stored), entry) {
                changed.insert(pattern);
            }
        }
        records.extend(changed.into_iter().map(|pattern| ResourceAcls {
            pattern: pattern.clone(),
            entries: current[pattern].iter().cloned().collect(),
        }));
    }
    records
}

/// The size in bytes of an ACL entry as JSON in a znode.
fn json_bytes(entry: &AclEntry) -> usize {
    const SYNTAX: &str = r#"{"principal":"","permissionType":"","operation":"","host":""},"#;
    let texts =
        [entry.principal.as_str(), entry.permission.name(), entry.operation.name(), &entry.host];
    let escaped = |byte: u8| match byte {
        ..0x20 => 6,
        b'"' | b'\\' => 2,
        _ => 1,
    };
    SYNTAX.len() + texts.into_iter().flat_map(str::bytes).map(escaped).sum::<usize>()
}

pub(super) fn alter_credential(image: &ClusterImage, request: &UserCredential) -> CommandResult {
    let UserCredential { user, mechanism, credential } = request;
    if let Some(credential) = credential {
        credential.validate(user, *mechanism).map_err(invalid)?;
    }
    let is_change = image.scram_credential(user, *mechanism) != credential.as_deref();
    let mut records = Vec::from_iter(is_change.then(|| Record::UserCredential(request.clone())));
    if is_change && credential.is_none() {
        records.push(deleted_users::count_one_more(image));
    }
    Ok(records)
}

pub(super) fn alter_quota(image: &ClusterImage, request: &AlterClientQuota) -> CommandResult {
    let entity = request.entity.clone();
    let before = image.quotas.get(&entity).cloned().unwrap_or_default();
    let mut values = (*before).clone();
    for (key, rate) in &request.changes {
        match rate {
            Some(rate) => {
                entity.validate(*key, *rate).map_err(invalid)?;
                values.insert(*key, *rate)
            }
            None => values.remove(key),
        };
    }
    let is_change = values != *before && !request.validate_only;
    Ok(Vec::from_iter(is_change.then_some(Record::ClientQuota(ClientQuota { entity, values }))))
}

fn invalid(error: impl ToString) -> ControlError {
    ControlError::InvalidRequest(error.to_string())
}

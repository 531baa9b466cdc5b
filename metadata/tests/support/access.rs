//! Arbitrary ACLs, credentials and quotas, with names that are awkward in ZooKeeper.

use std::sync::Arc;

use metadata::{ClientQuota, Record, ResourceAcls, UserCredential};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use security::*;

pub(crate) fn record() -> impl Strategy<Value = Record> {
    let pattern = (select(&ResourceType::ALL[..2]), select(PatternType::ALL), name()).prop_map(
        |(resource_type, pattern_type, name)| ResourcePattern { resource_type, pattern_type, name },
    );
    let entry = (name(), select(Operation::ALL), select(Permission::ALL)).prop_map(
        |(user, operation, permission)| AclEntry {
            principal: Principal::user(&user),
            host: "*".into(),
            operation,
            permission,
        },
    );
    let credential = (name(), select(ScramMechanism::ALL.to_vec()), any::<Option<u8>>()).prop_map(
        |(user, mechanism, salt)| {
            let credential = salt.map(|it| {
                ScramCredential::from_salted_password(mechanism, b"x", vec![it], 4096).into()
            });
            Record::UserCredential(UserCredential { user, mechanism, credential })
        },
    );
    let entity = (0..5, option::of(name()), option::weighted(0.3, name())).prop_map(
        |(kind, first, second)| match kind {
            0 => QuotaEntity::User(first),
            1 => QuotaEntity::Client(first),
            2 => QuotaEntity::Ip(first),
            _ => QuotaEntity::UserClient(first, second),
        },
    );
    let values = btree_map(
        select(QuotaKey::ALL.to_vec()),
        (0.0..1e9).prop_map(|it| Rate::new(it).unwrap()),
        0..2,
    );
    prop_oneof![
        (pattern, vec(entry, 0..3))
            .prop_map(|(pattern, entries)| Record::Acls(ResourceAcls { pattern, entries })),
        credential,
        (entity, values)
            .prop_map(|(entity, values)| Record::ClientQuota(ClientQuota { entity, values })),
    ]
}

fn name() -> impl Strategy<Value = Arc<str>> {
    select(&["a", "a", "*", "a b", "a/b:c", "..", "<default>", "\u{1f600}\n"][..])
        .prop_map(Arc::from)
}

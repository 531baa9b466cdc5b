//! Tests how the metadata image and controller commands handle ACLs, credentials and quotas.

#[path = "support/access.rs"]
mod arbitrary;

use metadata::features::LATEST;
use metadata::{
    ClusterImage, Command, ControlError, ControllerSettings, FeatureLevels, Record, decide,
};
use proptest::collection::vec;
use proptest::prelude::*;
use security::*;

proptest! {
    #[test]
    fn snapshots_and_deltas_preserve_acls_credentials_and_quotas(old in vec(arbitrary::record(), 0..30), new in vec(arbitrary::record(), 0..30)) {
        let (mut image, next) = (ClusterImage::from_records(&old), ClusterImage::from_records(&new));
        image.delta(&next).iter().for_each(|record| image.apply(record));
        prop_assert_eq!(&image, &next);
        prop_assert_eq!(ClusterImage::from_records(&next.records()), next);
    }
}

fn acl(permission: Permission, user: &str, topic: &str) -> AclBinding {
    let entry = AclEntry {
        principal: Principal::user(user),
        host: "*".into(),
        operation: Operation::Read,
        permission,
    };
    AclBinding {
        pattern: ResourcePattern::new(ResourceType::Topic, PatternType::Literal, topic),
        entry,
    }
}

#[test]
fn a_partial_acl_change_grants_no_extra_access_and_a_retry_is_a_no_op() {
    let acls = vec![
        acl(Permission::Allow, "a", "*"),
        acl(Permission::Deny, "a", "secret"),
        acl(Permission::Allow, "*", "secret"),
    ];
    let principal = &Principal::user("a");
    let client = Client { principal, address: [127, 0, 0, 1].into(), id: "" };
    let mut image = ClusterImage::default();
    for (command, count) in [(Command::CreateAcls(acls.clone()), 3), (Command::DeleteAcls(acls), 0)]
    {
        for record in decide(&ControllerSettings::default(), &image, &command).unwrap() {
            image.apply(&record);
            let action = Operation::Read.on(ResourceType::Topic, "secret");
            assert_ne!(
                Authorizer::default().decide(&image.acls, client, action),
                Decision::Allowed
            );
        }
        assert_eq!(image.acls.find(&AclFilter::default()).len(), count);
        assert_eq!(decide(&ControllerSettings::default(), &image, &command), Ok(Vec::new()));
    }
}

fn acl_from(permission: Permission, host: &str) -> AclBinding {
    let mut acl = acl(permission, "*", "t");
    acl.entry.host = host.into();
    acl
}

fn latest_image() -> ClusterImage {
    ClusterImage::from_records(&[Record::FeatureLevels(FeatureLevels::at(LATEST))])
}

#[test]
fn a_stored_range_is_enforced() {
    let (all, range) =
        (acl_from(Permission::Allow, "*"), acl_from(Permission::Deny, "127.0.0.0/8"));
    let mut image = latest_image();
    let (pattern, entries) = (all.pattern, vec![all.entry, range.entry.clone()]);
    image.apply(&Record::Acls(metadata::ResourceAcls { pattern, entries }));
    let read = |image: &ClusterImage, address: [u8; 4]| {
        let client = Client { principal: &Principal::user("a"), address: address.into(), id: "" };
        let action = Operation::Read.on(ResourceType::Topic, "t");
        Authorizer::default().decide(&image.acls, client, action)
    };
    let again = Command::CreateAcls(vec![range.clone()]);
    assert_eq!(decide(&ControllerSettings::default(), &image, &again), Ok(Vec::new()));

    for image in [ClusterImage::from_records(&image.records()), image] {
        assert_eq!(read(&image, [127, 0, 0, 1]), Decision::DeniedBy(range.clone()));
        assert_eq!(read(&image, [128, 0, 0, 1]), Decision::Allowed);
        assert_eq!(image.acls.inactive().count(), 0);
    }
}

#[test]
fn a_new_denial_or_range_must_be_able_to_match() {
    let create = |permission, host| {
        let command = Command::CreateAcls(vec![acl_from(permission, host)]);
        decide(&ControllerSettings::default(), &latest_image(), &command).map(drop)
    };
    for permission in [Permission::Allow, Permission::Deny] {
        assert!(matches!(create(permission, "::/129"), Err(ControlError::InvalidRequest(_))));
        assert_eq!(create(permission, "::/0"), Ok(()));
    }
    assert!(create(Permission::Deny, "localhost").is_err());
    assert_eq!(create(Permission::Allow, "localhost"), Ok(()));
}

#[test]
fn acls_must_fit_into_a_znode() {
    let create = |count| {
        Command::CreateAcls(
            (0..count).map(|it| acl(Permission::Allow, &format!("user-{it}"), "t")).collect(),
        )
    };
    let outcome = |count| decide(&ControllerSettings::default(), &latest_image(), &create(count));
    assert!(outcome(10_000).is_ok());
    assert!(matches!(outcome(11_000), Err(ControlError::PolicyViolation(_))));
}

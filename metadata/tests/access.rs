//! Tests how the metadata image and controller commands handle ACLs, credentials and quotas.

#[path = "support/access.rs"]
mod arbitrary;

use metadata::control::check_command_level;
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

#[test]
fn acls_need_level_3_and_must_fit_into_a_znode() {
    let create = |count| {
        Command::CreateAcls(
            (0..count).map(|it| acl(Permission::Allow, &format!("user-{it}"), "t")).collect(),
        )
    };
    let at = |level| ClusterImage::from_records(&[Record::FeatureLevels(FeatureLevels::at(level))]);
    assert!(matches!(
        check_command_level(&at(2), &create(1), LATEST),
        Err(ControlError::UnsupportedVersion(_))
    ));
    let outcome = |count| decide(&ControllerSettings::default(), &at(3), &create(count));
    assert!(outcome(10_000).is_ok());
    assert!(matches!(outcome(11_000), Err(ControlError::PolicyViolation(_))));
}

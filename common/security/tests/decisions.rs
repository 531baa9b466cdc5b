//! Tests the ACL index against a linear scan, quota precedence and accuracy, and SCRAM keys.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use security::Operation::*;
use security::PatternType::{Literal, Prefixed};
use security::Permission::{Allow, Deny};
use security::ResourceType::{Group, Topic};
use security::*;

const SECOND: Duration = Duration::from_secs(1);

fn acl(
    permission: Permission,
    user: &str,
    operation: Operation,
    pattern_type: PatternType,
    name: &str,
) -> AclBinding {
    let entry =
        AclEntry { principal: Principal::user(user), host: WILDCARD.into(), operation, permission };
    AclBinding { pattern: ResourcePattern::new(Topic, pattern_type, name), entry }
}

fn build_acls(bindings: &[AclBinding]) -> Acls {
    let mut patterns: BTreeMap<_, Vec<_>> = BTreeMap::new();
    bindings.iter().for_each(|it| patterns.entry(&it.pattern).or_default().push(it.entry.clone()));
    let mut acls = Acls::default();
    patterns.into_iter().for_each(|(pattern, entries)| acls.set(pattern, entries));
    acls
}

fn client<'a>(principal: &'a Principal, address: &str) -> Client<'a> {
    Client { principal, address: address.parse().unwrap(), id: "" }
}

fn allows(bindings: &[AclBinding], address: &str, operation: Operation) -> bool {
    let alice = Principal::user("alice");
    Authorizer::default().decide(
        &build_acls(bindings),
        client(&alice, address),
        operation.on(Topic, "orders"),
    ) == Decision::Allowed
}

fn any_acl() -> impl Strategy<Value = AclBinding> {
    let permission = select(&[Allow, Allow, Allow, Deny][..]);
    // `é` and `è` share their first UTF-8 byte, to test prefixes at character boundaries.
    let parts = (
        permission,
        "[ab*]",
        select(&[Read, Write, All][..]),
        select(PatternType::ALL),
        "[aéè*]{1,4}",
    );
    (parts, select(&[Topic, Topic, Group][..])).prop_map(|(it, resource_type)| {
        let mut acl = acl(it.0, &it.1, it.2, it.3, &it.4);
        acl.pattern.resource_type = resource_type;
        acl
    })
}

proptest! {
    #[test]
    fn the_index_agrees_with_a_scan(mut bindings in vec(any_acl(), 0..120), name in "[aéè*]{0,5}", allow_if_no_acl: bool) {
        let acls = build_acls(&bindings);
        bindings.retain(|it| it.pattern.resource_type == Topic && it.pattern.matches_name(&name));
        bindings.sort();
        bindings.dedup();
        let (resource_type, pattern_type) = (Some(Topic), PatternFilter::Match);
        let mut found = acls.find(&AclFilter { resource_type, pattern_type, name: Some(name.clone()), ..Default::default() });
        found.sort();
        prop_assert_eq!(&found, &bindings);

        let has = |permission| {
            let mut entries = bindings.iter().map(|it| &it.entry);
            entries.any(|it| it.permission == permission && it.operation != Write && it.principal.name() != "b")
        };
        let expected = !has(Deny) && (has(Allow) || (allow_if_no_acl && bindings.is_empty()));
        let (authorizer, user) = (Authorizer { allow_if_no_acl, ..Default::default() }, Principal::user("a"));
        let decision = authorizer.decide(&acls, client(&user, "::1"), Read.on(Topic, &name));
        prop_assert_eq!(decision == Decision::Allowed, expected);
    }

    #[test]
    fn a_rate_round_trips_through_text(value in proptest::num::f64::NORMAL) {
        let rate = Rate::new(value).unwrap();
        prop_assert_eq!(Rate::try_from(String::from(rate)), Ok(rate));
    }
}

#[test]
fn only_allow_acls_imply_other_operations() {
    let on_orders = |permission, operation| acl(permission, "alice", operation, Literal, "orders");
    assert!(allows(&[on_orders(Allow, Write), on_orders(Deny, Read)], "::1", Describe));
    assert!(allows(&[on_orders(Allow, AlterConfigs)], "::1", DescribeConfigs));
    assert!(!allows(&[on_orders(Allow, Create), on_orders(Allow, AlterConfigs)], "::1", Describe));
}

#[test]
fn a_host_matches_every_spelling_of_its_address() {
    for (host, address, expected) in [
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("127.0.0.1", "::ffff:127.0.0.1", true),
        ("127.0.0.1", "127.0.0.2", false),
        ("localhost", "127.0.0.1", false),
    ] {
        let mut acl = acl(Allow, "alice", Read, Literal, "orders");
        acl.entry.host = host.into();
        assert_eq!(allows(&[acl], address, Read), expected, "{host}");
    }
}

#[test]
fn may_write_some_topic_needs_a_topic_that_no_deny_acl_covers() {
    let alice = Principal::user("alice");
    for (pattern_type, name, expected) in [
        (Literal, "shop", true),
        (Prefixed, "shops", true),
        (Prefixed, "sh", false),
        (Literal, "*", false),
    ] {
        let acls = build_acls(&[
            acl(Allow, "alice", Write, Prefixed, "shop"),
            acl(Deny, "*", All, pattern_type, name),
        ]);
        assert_eq!(
            Authorizer::default().may_write_some_topic(&acls, client(&alice, "::1")),
            expected,
            "{name}"
        );
    }
}

#[test]
#[ignore = "timed"]
fn timed_a_decision_does_not_scan_the_acls() {
    let time = |count: usize| {
        let acls = (0..count).map(|it| match it % 3 {
            0 => acl(Allow, &format!("user-{it}"), Read, Prefixed, &format!("team-{it}.")),
            1 => acl(Allow, &format!("user-{it}"), Read, Literal, &format!("team-{it}.orders")),
            _ => acl(Allow, &format!("user-{it}"), Describe, Literal, "*"),
        });
        let (acls, user) = (build_acls(&acls.collect::<Vec<_>>()), Principal::user("user-6"));
        let (authorizer, client) = (Authorizer::default(), client(&user, "::1"));
        let times = (0..1000).map(|_| {
            let started = Instant::now();
            assert_eq!(
                authorizer.decide(&acls, client, Read.on(Topic, "team-6.orders")),
                Decision::Allowed
            );
            started.elapsed()
        });
        times.min().unwrap()
    };
    let (few, many) = (time(10), time(10_000));
    println!("10 ACLs: {few:?}, 10,000 ACLs: {many:?}");
    assert!(many < few * 10);
}

#[test]
fn the_most_specific_quota_applies() {
    use QuotaEntity::{Client, User, UserClient};
    let (user, id) = (|| Some("alice".into()), || Some("shop".into()));
    let pair = || UserClient(user(), id());
    let by_rising_precedence = [
        (Client(None), Client(id())),
        (Client(id()), Client(id())),
        (User(None), User(user())),
        (UserClient(None, None), pair()),
        (UserClient(None, id()), pair()),
        (User(user()), User(user())),
        (UserClient(user(), None), pair()),
        (pair(), pair()),
    ];
    let (mut quotas, key) = (Quotas::new(), QuotaKey::ProducerByteRate);
    for (rate, (entity, shared_by)) in (1..).map(f64::from).zip(by_rising_precedence) {
        quotas.insert(entity, QuotaValues::from([(key, Rate::new(rate).unwrap())]).into());
        assert_eq!(resolve_quota(&quotas, key, "alice", "shop"), Some((shared_by, rate)));
    }
    assert_eq!(resolve_quota(&quotas, QuotaKey::ConsumerByteRate, "alice", "shop"), None);
}

#[test]
fn connections_that_share_a_bucket_get_its_rate_and_one_burst() {
    for connections in [1, 20] {
        let (buckets, mut ready, mut total) =
            (TokenBuckets::default(), vec![SECOND * 100; connections], 0.0);
        while let Some(now) = ready.iter_mut().min().filter(|it| **it < SECOND * 130) {
            *now += buckets.charge(&(), RateLimit::new(1000.0, SECOND), 10.0, *now);
            total += 10.0;
        }
        assert!((31_000.0..=31_210.0).contains(&total), "{total}");
    }
}

#[test]
fn lowering_a_quota_creates_no_debt_and_a_rate_of_zero_is_bounded() {
    let buckets = TokenBuckets::default();
    let charge = |rate, amount| buckets.charge(&(), RateLimit::new(rate, SECOND), amount, SECOND);
    assert_eq!([charge(1e9, 5e8), charge(10.0, 0.0)], [Duration::ZERO; 2]);
    assert_eq!(charge(0.0, 1e9).as_secs(), i32::MAX as u64 / 1000);
}

#[test]
fn too_many_keys_share_a_bucket_until_idle_ones_are_evicted() {
    let buckets = TokenBuckets::default();
    let is_free =
        |key: i32, now| buckets.charge(&key, RateLimit::new(1.0, SECOND), 1.0, now).is_zero();
    assert_eq!((0..100_100).filter(|key| is_free(*key, SECOND)).count(), 100_001);
    assert!(is_free(-1, SECOND * 20) && is_free(-2, SECOND * 20));
}

#[test]
fn a_credential_round_trips_through_text_and_is_hidden_from_logs() {
    for mechanism in ScramMechanism::ALL {
        let credential =
            ScramCredential::from_salted_password(mechanism, b"salted", vec![0xfb], 4096);
        assert_eq!(credential.validate("alice", mechanism), Ok(()));
        assert!(credential.encode().starts_with("salt=+w==,stored_key="));
        assert_eq!(format!("{credential:?}"), "ScramCredential([hidden])");
        assert_eq!(ScramCredential::decode(&credential.encode()), Ok(credential));
    }
}

#[test]
fn debt_is_forgotten_after_the_retention_time_although_the_client_stays_active() {
    let limit = RateLimit { retention: Some(SECOND * 11), ..RateLimit::new(20_000.0, SECOND) };
    let buckets = TokenBuckets::default();
    assert_eq!(buckets.charge(&(), limit, 3_600_000.0, SECOND), SECOND * 179);
    for second in 2..30 {
        let debt = buckets.charge(&(), limit, 500.0, SECOND * second);
        assert_eq!(debt.is_zero(), second >= 12, "{second}");
    }
}

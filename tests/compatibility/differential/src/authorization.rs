//! Generates one authorization test: a seeded set of ACLs, and a request of every API from each
//! user.

use anyhow::{Context, Result, ensure};
use kafka::{ApiKey, SERVED};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::session::{Request, Session, TestCase, TestStep};

const REQUESTS: &str = "tests/compatibility/differential/authorization.txt";
const USERS: [&str; 2] = ["alice", "bob"];
const EPISODES_PER_SWITCH: u64 = 8;

pub(crate) fn record_case(session: &mut Session, seed: u64) -> Result<TestCase> {
    session.begin_case(seed)?;
    let (random, prefix) = (&mut StdRng::seed_from_u64(seed), session.normalizer.prefix.clone());
    let text = std::fs::read_to_string(REQUESTS).context(REQUESTS)?.replace('@', &prefix);
    let (setup, probes) = text.split_once("\n---\n").context("expected two sections")?;
    for api in SERVED.iter().map(|it| it.key) {
        let is_open = matches!(
            api,
            ApiKey::ApiVersions
                | ApiKey::SaslHandshake
                | ApiKey::SaslAuthenticate
                | ApiKey::GetTelemetrySubscriptions
                | ApiKey::PushTelemetry
        );
        ensure!(
            is_open || probes.contains(&format!("\n{} ", api.name())),
            "{REQUESTS} lacks {api}"
        );
    }
    let mut steps = parse_steps(setup, random, TestStep::Call)?;
    let acls: Vec<Value> =
        (0..pick(random, &[3, 15, 40, 80])).map(|_| random_acl(random, &prefix)).collect();
    steps.push(TestStep::Call(Request {
        api: "CreateAcls".into(),
        version: 3,
        body: json!({"Creations": acls}),
    }));
    steps.extend(seed.is_multiple_of(EPISODES_PER_SWITCH).then_some(TestStep::SwitchMode));
    steps.push(TestStep::AwaitMetadata);
    for user in USERS {
        steps
            .extend(parse_steps(probes, random, |request| TestStep::CallAs(user.into(), request))?);
    }
    let steps = steps.into_iter().map(|step| session.execute(&step).map(|result| (step, result)));
    Ok(TestCase { seed, steps: steps.collect::<Result<_>>()? })
}

fn parse_steps(
    text: &str,
    random: &mut StdRng,
    call: impl Fn(Request) -> TestStep,
) -> Result<Vec<TestStep>> {
    let step = |line: &str| {
        let [api, versions, body] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            return serde_json::from_value(line.into()).context(line.to_owned());
        };
        let served = SERVED.iter().find(|it| it.key.name() == api).context(line.to_owned())?;
        let (min, max) = versions.split_once('-').context(line.to_owned())?;
        let version = random
            .random_range(min.parse().unwrap_or(served.min)..=max.parse().unwrap_or(served.max));
        Ok(call(Request {
            api: api.into(),
            version,
            body: body.parse::<Value>().context(line.to_owned())?,
        }))
    };
    text.replace("\n  ", " ")
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'))
        .map(step)
        .collect()
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

/// Generates a random ACL. The numbers are the Kafka protocol's enum codes.
fn random_acl(random: &mut StdRng, prefix: &str) -> Value {
    const CLUSTER: i8 = 4;
    const LITERAL: i8 = 3;
    const PREFIXED: i8 = 4;
    let topic = (2, &[2, 3, 3, 4, 4, 5, 6, 7, 8, 10, 11][..]);
    let group = (3, &[2, 3, 3, 6, 8, 10, 11][..]);
    let transaction = (5, &[2, 4, 8][..]);
    let cluster = (CLUSTER, &[2, 5, 6, 7, 8, 9, 10, 11, 12][..]);
    let (resource_type, operations) =
        pick(random, &[topic, topic, topic, topic, group, group, transaction, cluster]);
    let (pattern_type, name) = match random.random_range(0..10) {
        _ if resource_type == CLUSTER => (LITERAL, "kafka-cluster".to_owned()),
        0 => (LITERAL, "*".to_owned()),
        1..=4 => (PREFIXED, format!("{prefix}{}", pick(random, &["", "", "a", "ab", "c"]))),
        _ => (LITERAL, format!("{prefix}{}", pick(random, &["a", "a", "ab", "b", "c"]))),
    };
    json!({
        "ResourceType": resource_type, "ResourcePatternType": pattern_type, "ResourceName": name,
        "Principal": pick(random, &["User:alice", "User:alice", "User:bob", "User:*", "Group:bob"]),
        "Host": pick(random, &["*", "*", "*", "127.0.0.1", "127.0.0.2"]),
        "Operation": pick(random, operations), "PermissionType": pick(random, &[2, 3, 3, 3, 3, 3]),
    })
}

//! Generates one test case (an episode): the random requests of one seed, with its own topics,
//! group and producers.
//!
//! The generator follows the responses as a client would, so most requests are valid and reach
//! states that take many steps. Each field is replaced by an invalid or unusual value with a small
//! probability.

mod configs;
mod groups;
mod offsets;
mod producers;
mod queues;
mod reads;
mod streams;
mod topics;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::codec::{items, text};
use crate::normalize::UNKNOWN_UUID;
use crate::session::{Request, Session, TestCase, TestStep};

const OPERATIONS: usize = 100;
/// The share of the episodes that test a share group.
const QUEUE_PERCENT: u32 = 15;
/// Every so many episodes, one tests a streams group.
const STREAMS_EVERY: u64 = 12;
const ODD_PERCENT: u32 = 5;
const TIMEOUT_MS: i64 = 30_000;
/// The session, rebalance and transaction timeout, long enough that none expires during a test.
const NEVER_MS: i64 = 900_000;
/// The base of the workload's record timestamps, in September 2020.
const PAST_MS: i64 = 1_600_000_000_000;

struct Workload<'a> {
    session: &'a mut Session,
    random: StdRng,
    steps: Vec<(TestStep, Value)>,
    topic_ids: BTreeMap<String, Value>,
    end_offsets: BTreeMap<(String, i64), i64>,
    has_deleted_records: bool,
    /// The open fetch session's id, next epoch and request version.
    fetch_session: Option<(Value, i64, i16)>,
    producers: [producers::Producer; 3],
    group: groups::Group,
}

/// A partition that a request names. It may not exist.
struct TargetPartition {
    name: String,
    id: Value,
    index: i64,
}

impl TargetPartition {
    fn key(&self) -> (String, i64) {
        (self.id.to_string(), self.index)
    }
}

pub(crate) fn record_case(session: &mut Session, seed: u64) -> Result<TestCase> {
    session.begin_case(seed)?;
    let mut random = StdRng::seed_from_u64(seed);
    let mut workload = Workload {
        session,
        group: groups::Group::new(&mut random),
        random,
        steps: Vec::new(),
        topic_ids: BTreeMap::new(),
        end_offsets: BTreeMap::new(),
        has_deleted_records: false,
        fetch_session: None,
        producers: Default::default(),
    };
    match workload.run(seed) {
        // End this test case early on an I/O error such as a timeout. After some invalid requests,
        // Kafka never responds or never completes a transaction.
        Err(error) if error.is::<std::io::Error>() => {
            eprintln!("seed {seed} ends early: {error:#}")
        }
        result => result.with_context(|| format!("seed {seed}"))?,
    }
    Ok(TestCase { seed, steps: workload.steps })
}

fn succeeded(response: &Value) -> bool {
    response["ErrorCode"] == "NONE"
}

impl Workload<'_> {
    fn run(&mut self, seed: u64) -> Result<()> {
        let topics = ["a", "b"]
            .map(|it| json!({"Name": self.prefixed_name(it), "NumPartitions": 2, "ReplicationFactor": 1}));
        self.call_with_versions("CreateTopics", 2..=4, json!({"Topics": topics}))?;
        self.refresh_topics()?;
        if seed.is_multiple_of(STREAMS_EVERY) {
            return self.run_streams_group();
        } else if self.chance(QUEUE_PERCENT) {
            return self.run_queue();
        }
        self.create_group()?;
        // Choose a different mix of operations for each seed.
        let mut operations: Vec<fn(&mut Self) -> Result<()>> = Vec::new();
        operations.extend(
            [
                Self::produce_or_init_producer,
                Self::send_random_read_request,
                Self::send_random_offset_request,
            ]
            .repeat(2),
        );
        for (operation, weight) in [
            (Self::send_random_transaction_request as fn(&mut Self) -> Result<()>, 8),
            (Self::send_random_group_request, 6),
            (Self::send_random_topic_request, 3),
            (Self::send_random_config_request, 2),
        ] {
            if self.chance(60) {
                operations.extend([operation].repeat(weight));
            }
        }
        for _ in 0..OPERATIONS {
            let operation = self.pick(&operations);
            operation(self)?;
        }
        Ok(())
    }

    fn execute_and_record(&mut self, step: TestStep) -> Result<Value> {
        let result = self.session.execute(&step)?;
        self.steps.push((step, result.clone()));
        Ok(result)
    }

    /// Sends a request in a randomly chosen API version.
    fn call_with_random_version(&mut self, api: &str, body: Value) -> Result<Value> {
        let all = self.session.codec.layout(&format!("{api}Request"), 0)?.message.versions;
        let min = if self.chance(30) { all.max } else { all.min };
        self.call_with_versions(api, min..=all.max, body)
    }

    fn call_with_versions(
        &mut self,
        api: &str,
        versions: RangeInclusive<i16>,
        body: Value,
    ) -> Result<Value> {
        let version = self.random.random_range(versions);
        self.execute_and_record(TestStep::Call(Request { api: api.into(), version, body }))
    }

    fn refresh_topics(&mut self) -> Result<()> {
        self.execute_and_record(TestStep::AwaitMetadata)?;
        self.group.has_stale_topics = true;
        let metadata = self.call_with_versions("Metadata", 10..=13, json!({}))?;
        for topic in items(&metadata["Topics"]) {
            self.topic_ids.insert(text(&topic["Name"]).into(), topic["TopicId"].clone());
        }
        Ok(())
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn random_below(&mut self, limit: i64) -> i64 {
        self.random.random_range(0..limit)
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())].clone()
    }

    fn pick_usual_or_rare<T: Clone>(&mut self, usual: T, odd: &[T]) -> T {
        if self.chance(ODD_PERCENT) { self.pick(odd) } else { usual }
    }

    /// Builds a request array by calling `element` up to three times, usually once. The array may
    /// contain duplicates.
    fn random_array(&mut self, mut element: impl FnMut(&mut Self) -> Value) -> Vec<Value> {
        let count = self.pick(&[1, 1, 1, 2]);
        (0..self.pick_usual_or_rare(count, &[0, 3])).map(|_| element(self)).collect()
    }

    /// Builds a request's topic array by calling `element` for up to two distinct random topics.
    fn random_topic_array(
        &mut self,
        mut element: impl FnMut(&mut Self, TargetPartition) -> Value,
    ) -> Vec<Value> {
        let count = self.pick(&[1, 1, 2]);
        let mut targets: Vec<_> =
            (0..self.pick_usual_or_rare(count, &[0, 2])).map(|_| self.random_target()).collect();
        targets.dedup_by(|a, b| a.id == b.id);
        targets.into_iter().map(|it| element(self, it)).collect()
    }

    fn prefixed_name(&self, suffix: &str) -> String {
        format!("{}{suffix}", self.session.normalizer.prefix)
    }

    fn random_topic(&mut self) -> String {
        let suffix = self.pick(&["a", "a", "b"]);
        self.pick_usual_or_rare(
            self.prefixed_name(suffix),
            &[self.prefixed_name("c"), self.prefixed_name("not valid"), String::new()],
        )
    }

    fn topic_id(&self, name: &str) -> Value {
        self.topic_ids.get(name).cloned().unwrap_or(UNKNOWN_UUID.into())
    }

    fn random_target(&mut self) -> TargetPartition {
        let (name, index) = (self.random_topic(), self.pick(&[0, 0, 1]));
        TargetPartition {
            id: self.topic_id(&name),
            name,
            index: self.pick_usual_or_rare(index, &[-1, 2, 99]),
        }
    }

    fn random_offset(&mut self, target: &TargetPartition) -> i64 {
        let end = self.end_offsets.get(&target.key()).copied().unwrap_or_default();
        let inside = self.random_below(end + 1);
        self.pick_usual_or_rare(inside, &[-1, -2, end + 1, 1000])
    }
}

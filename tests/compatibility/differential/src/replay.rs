//! Replays the requests recorded from Kafka against Janus, and reports how the responses differ.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::Result;
use serde_json::json;

use crate::compare::{differences, matches};
use crate::session::{Session, TestCase};

#[derive(Default)]
pub(crate) struct ComparisonReport {
    /// Each pattern for a known, documented difference from Kafka, and how many differences it
    /// matched.
    documented: Vec<(String, usize)>,
    /// The undocumented differences from Kafka, by kind: how often each occurred, and its shortest
    /// example.
    unexpected: BTreeMap<String, (usize, String)>,
    apis: BTreeSet<String>,
    recorded: usize,
    compared: usize,
    identical: usize,
}

impl ComparisonReport {
    pub(crate) fn new(documented: &str) -> Self {
        let patterns = documented.lines().filter(|it| !it.is_empty() && !it.starts_with('#'));
        Self { documented: patterns.map(|it| (it.to_owned(), 0)).collect(), ..Self::default() }
    }

    pub(crate) fn passed(&self) -> bool {
        self.compared > 0 && self.unexpected.is_empty()
    }

    pub(crate) fn replay_and_compare(
        &mut self,
        session: &mut Session,
        case: &TestCase,
    ) -> Result<()> {
        session.begin_case(case.seed)?;
        self.recorded += case.request_count();
        let mut earlier = BTreeSet::new();
        for (index, (step, expected)) in case.steps.iter().enumerate() {
            let result = session.execute(step);
            let failed = result.is_err();
            let actual = result.unwrap_or_else(|error| format!("{error:#}").into());
            let api = step.completed_request().map(|it| it.api.as_str());
            let found = differences(api.unwrap_or("Wait"), expected, &actual);
            if let Some(api) = api {
                self.apis.insert(api.to_owned());
                self.compared += 1;
                self.identical += usize::from(found.is_empty());
            }
            for difference in &found {
                self.count_difference(difference, &earlier, || {
                    let (seed, step) = (case.seed, json!(step));
                    format!("{difference}\n  seed {seed}, step {index}: {step}\n  Kafka: {expected}\n  Janus: {actual}")
                });
            }
            earlier.extend(api);
            if failed
                || found.iter().any(|it| api.is_none_or(|api| causes_state_divergence(api, it)))
            {
                break;
            }
        }
        Ok(())
    }

    /// `earlier` has the APIs that the episode has used before.
    fn count_difference(
        &mut self,
        difference: &str,
        earlier: &BTreeSet<&str>,
        example: impl FnOnce() -> String,
    ) {
        let applies =
            |line: &str| match line.strip_prefix("after ").and_then(|it| it.split_once(": ")) {
                Some((api, pattern)) => earlier.contains(api) && matches(pattern, difference),
                None => matches(line, difference),
            };
        if let Some((_, count)) = self.documented.iter_mut().find(|it| applies(&it.0)) {
            *count += 1;
            return;
        }
        let kind = difference.replace(|it: char| it.is_ascii_digit(), "");
        let (count, shortest) = self.unexpected.entry(kind).or_default();
        let example = example();
        if *count == 0 || example.len() < shortest.len() {
            *shortest = example;
        }
        *count += 1;
    }
}

/// Whether only one of Kafka and Janus accepted a write. Their states then differ, so the seed's
/// later responses cannot be compared.
fn causes_state_divergence(api: &str, difference: &str) -> bool {
    let reads = ["Describe", "List", "Fetch", "Find", "Metadata", "OffsetForLeaderEpoch"];
    !reads.iter().any(|it| api.contains(it))
        && (difference.contains("ErrorCode: NONE") || difference.ends_with("-> NONE"))
}

impl fmt::Display for ComparisonReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (pattern, count) in &self.documented {
            writeln!(f, "documented, {count} times: {pattern}")?;
        }
        for (count, example) in self.unexpected.values() {
            writeln!(f, "UNEXPECTED, {count} times: {example}")?;
        }
        writeln!(
            f,
            "compared {} of {} responses from {} APIs: {} identical, {} kinds of unexpected difference",
            self.compared,
            self.recorded,
            self.apis.len(),
            self.identical,
            self.unexpected.len()
        )
    }
}

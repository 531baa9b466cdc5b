//! What really happened to a test application's records, from its own journal and the topics'
//! contents. It shares nothing with the lab's proxy or checker.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::Value;

/// The `verify` command that saves the committed keys of each topic beside the journal.
pub(crate) const SAVE_TOPICS: &str = "for topic in events orders invoices; do \
    kcat -C -b $BOOTSTRAP_SERVERS -t $topic -e -q -X isolation.level=read_committed -X fetch.wait.max.ms=10 \
    -f '%k\\n' >$JANUS_LAB_DIR/$topic; done; true";
/// A record that was sent this shortly before the journal ends may still have been under way.
const UNDER_WAY_MS: u64 = 1500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Harm {
    /// The application was told that a record is stored, and it is not.
    Lost,
    /// It was not told so, and the record is not stored.
    Abandoned,
    /// An input has no output.
    Missing,
    Duplicate,
    /// The consumer did not get the last records.
    Stopped,
    Slow,
}

/// The harm that the lab reports for a repeat, whether or not it is allowed.
pub(crate) fn reported_harm(run: &Value) -> BTreeSet<Harm> {
    let findings = run["findings"].as_array().unwrap().iter();
    let harm = findings.map(|it| match it["kind"].as_str().unwrap() {
        "lost" => Harm::Lost,
        "abandoned" => Harm::Abandoned,
        "unprocessed" | "skipped" => Harm::Missing,
        "duplicated" | "reprocessed" => Harm::Duplicate,
        "stopped" => Harm::Stopped,
        "slow_write" => Harm::Slow,
        other => panic!("these applications cannot cause '{other}': {run:#}"),
    });
    harm.collect()
}

/// `directory` is the application's `JANUS_LAB_DIR`.
pub(crate) fn real_harm(directory: &Path, write_limit_ms: Option<u64>) -> BTreeSet<Harm> {
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    let journal = read("journal");
    let mut times = BTreeMap::<&str, BTreeMap<&str, u64>>::new();
    for line in journal.lines() {
        let [what, key, at_ms] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
        times.entry(what).or_default().insert(key, at_ms.parse().unwrap());
    }
    let end_ms = *times.values().flat_map(BTreeMap::values).max().unwrap();
    let [sent, acked, processed] =
        ["sent", "acked", "processed"].map(|it| times.remove(it).unwrap_or_default());
    let [events, orders, invoices] = ["events", "orders", "invoices"].map(|topic| {
        let mut copies = BTreeMap::<String, usize>::new();
        read(topic).lines().for_each(|key| *copies.entry(key.into()).or_default() += 1);
        copies
    });
    assert!(sent.len() + orders.len() > 0 && events.keys().all(|it| sent.contains_key(&**it)));
    let mut harm = BTreeSet::new();
    let last_processed_ms = processed.values().max();
    for (key, sent_ms) in sent.iter().filter(|it| it.1 + UNDER_WAY_MS < end_ms) {
        harm.extend(match (events.get(*key), acked.get(key)) {
            (None, Some(_)) => Some(Harm::Lost),
            (None, None) => Some(Harm::Abandoned),
            (Some(copies), _) => (*copies > 1).then_some(Harm::Duplicate),
        });
        // The first record also waits for the client to start.
        let waited_ms = acked.get(key).map(|it| it - sent_ms).filter(|_| !key.ends_with("-0"));
        harm.extend(write_limit_ms.filter(|it| waited_ms > Some(*it)).map(|_| Harm::Slow));
        let is_unread = events.contains_key(*key) && !processed.contains_key(key);
        harm.extend(
            last_processed_ms.filter(|it| is_unread && *it < sent_ms).map(|_| Harm::Stopped),
        );
    }
    for key in orders.keys() {
        harm.extend(
            invoices
                .get(key)
                .map_or(Some(Harm::Missing), |it| (*it > 1).then_some(Harm::Duplicate)),
        );
    }
    harm
}

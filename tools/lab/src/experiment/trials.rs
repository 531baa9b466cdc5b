//! Chooses the experiments of `janus lab test` from what an application did without faults.
//!
//! Each trial is the text of an ordinary experiment file, so `janus lab run` can repeat it.

use std::collections::BTreeMap;

use application_history::{ReadSummary, TopicSummary, WriteSummary};
use toml::{Table, Value, toml};

/// How long the first run watches. It exceeds the default of `auto.commit.interval.ms`.
const WATCH_S: f64 = 6.0;
/// The longest time by which a trial delays its faults for a part that starts late or works rarely.
const DELAY_MAX_S: f64 = 12.0;
/// The longest time for which a trial holds the output back to provoke an offset commit.
const HOLD_MAX_S: f64 = 10.0;
/// The shortest time that the application gets to resume.
const TIMEOUT_MIN_S: f64 = 30.0;
/// The maximum number of topics that each lose a response of their own.
const TOPICS_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq)]
pub struct Trial {
    pub name: &'static str,
    /// Completes the word "when", such as `a leader hangs`.
    pub event: &'static str,
    /// The `[[fault]]` sections without their start times.
    faults: Vec<Table>,
    at_s: f64,
    timeout_s: Option<u32>,
}

/// What the user has said about the application.
#[derive(Debug, Clone, Default)]
pub struct TrialOptions {
    pub input: Option<String>,
    pub output: Option<String>,
    pub topics: Vec<String>,
    /// The findings that do not fail a trial.
    pub allow: Vec<String>,
    /// The time after which a wait is a finding.
    pub stall_ms: u32,
    /// How long a leader hangs. 0 leaves that trial out.
    pub hang_s: u32,
}

impl Trial {
    /// The first run, from which the others are chosen.
    pub fn without_faults() -> Self {
        let faults = vec![toml! { none = true }];
        Self { name: "no-fault", event: "nothing fails", faults, at_s: WATCH_S, timeout_s: None }
    }

    pub fn experiment_text(&self, options: &TrialOptions) -> String {
        let TrialOptions { input, output, topics, allow, stall_ms, .. } = options.clone();
        let mut application =
            toml! { topics = topics allow = allow expire_sessions = true input_backlog = 6 };
        let optional = [
            ("input", input.map(Value::from)),
            ("output", output.map(Value::from)),
            ("timeout_s", self.timeout_s.map(Value::from)),
        ];
        application
            .extend(optional.into_iter().filter_map(|(key, it)| Some((key.to_owned(), it?))));
        let mut faults = self.faults.clone();
        for fault in &mut faults {
            fault.insert("at_s".into(), self.at_s.into());
        }
        let about = util::words::capitalize(self.event);
        // The faults are aimed, so they need few records. A slow application can keep up with these.
        let experiment = toml! {
            about = about
            repeats = 1
            application = application
            fault = faults
            cluster = { controllers = 1 }
            load = { partitions = 3, rate = 2 }
            limits = { write_gap_ms = stall_ms }
        };
        experiment.to_string()
    }
}

/// `topics` is what the run without faults saw, in which the application took `startup_s` to become
/// steady. The quick trials come first.
pub fn choose_trials(
    topics: &BTreeMap<String, TopicSummary>,
    startup_s: f64,
    options: &TrialOptions,
) -> Vec<Trial> {
    let written = topics.iter().filter_map(|(name, it)| {
        Some((name.as_str(), it.written.as_ref().filter(|it| it.recurring)?))
    });
    let read = topics.iter().filter_map(|(name, it)| {
        Some((name.as_str(), it.read.as_ref().filter(|it| it.recurring)?))
    });
    let mut usage = Usage { written: written.collect(), read: read.collect() };
    usage.written.sort_by_key(|it| Some(it.0) != options.output.as_deref());
    // Each part must have shown that it recurs. Without an output, only the commits show processing.
    let shown_s = topics.values().map(|it| {
        let period_ms = it.written.as_ref().and_then(|it| it.period_ms);
        let commit_ms = it
            .read
            .as_ref()
            .and_then(|it| it.commit_interval_ms)
            .filter(|_| options.output.is_none());
        let first_s = WATCH_S + it.first_used_ms / 1000.0;
        first_s + period_ms.into_iter().chain(commit_ms).fold(0.0, f64::max) / 1000.0
    });
    let at_s = 1.0 + shown_s.fold(0.0, f64::max).min(DELAY_MAX_S).round();
    let timeout_s = Some((3.0 * startup_s).clamp(TIMEOUT_MIN_S, 3600.0) as u32);
    let all = [usage.lost_responses(), usage.crashes(), usage.broker_failures(options.hang_s)];
    let trials = all.into_iter().flatten().filter(|it| !it.2.is_empty());
    trials.map(|(name, event, faults)| Trial { name, event, faults, at_s, timeout_s }).collect()
}

/// A trial's name, event and faults. It is left out if it has no faults.
type Draft = (&'static str, &'static str, Vec<Table>);

/// The topics that the application keeps using.
struct Usage<'a> {
    written: Vec<(&'a str, &'a WriteSummary)>,
    read: Vec<(&'a str, &'a ReadSummary)>,
}

fn fault_if(applies: bool, fault: Table) -> Vec<Table> {
    Vec::from_iter(applies.then_some(fault))
}

impl Usage<'_> {
    fn has_share_group(&self) -> bool {
        self.read.iter().any(|it| it.1.redeliveries.is_some())
    }

    /// The API with which the application reads.
    fn fetch_api(&self) -> &'static str {
        if self.has_share_group() { "ShareFetch" } else { "Fetch" }
    }

    fn has_transactions(&self) -> bool {
        self.written.iter().any(|it| it.1.transactional)
    }

    /// The longest time until an offset commit outside a transaction, if there are any.
    fn commit_interval_s(&self) -> Option<f64> {
        self.read
            .iter()
            .filter_map(|it| it.1.commit_interval_ms)
            .reduce(f64::max)
            .map(|it| it / 1000.0)
    }

    fn lost_responses(&self) -> Vec<Draft> {
        let acknowledged = self.written.iter().filter(|it| it.1.acks != 0).take(TOPICS_MAX);
        let produce =
            acknowledged.map(|&(topic, _)| toml! { lose_response = "Produce" topic = topic });
        let commit = fault_if(self.has_transactions(), toml! { lose_response = "EndTxn" });
        vec![
            ("lost-produce-response", "a Produce response is lost", produce.collect()),
            (
                "lost-delivery",
                "a delivery to its share group is lost",
                fault_if(self.has_share_group(), toml! { lose_response = "ShareFetch" }),
            ),
            ("lost-commit-response", "the response to a transaction's commit is lost", commit),
        ]
    }

    /// A crash at each point of the application's cycle at which it leaves another state behind. A
    /// producer alone is not crashed, because the wire does not show what it should resume with.
    fn crashes(&self) -> Vec<Draft> {
        let crash = |applies: bool, mut aim: Table| {
            aim.extend(toml! { kill = "application" for_s = 0 });
            fault_if(applies && !self.read.is_empty(), aim)
        };
        let (interval_s, has_transactions) = (self.commit_interval_s(), self.has_transactions());
        let plain = self.written.iter().find(|it| !it.1.transactional).map(|it| it.0);
        let (topic, commits) = (plain.unwrap_or_default(), interval_s.is_some());
        let fetch = self.fetch_api();
        // Hold the output until a commit is due, which exposes a commit that does not wait for it.
        let hold_s = interval_s.map_or(0.0, |it| (it.ceil() + 1.0).min(HOLD_MAX_S));
        vec![
            (
                "crash-before-produce",
                "it crashes before its output is stored",
                crash(plain.is_some(), toml! { before = "Produce" topic = topic hold_s = hold_s }),
            ),
            (
                "crash-after-produce",
                "it crashes after its output is stored",
                crash(plain.is_some() && !commits, toml! { after = "Produce" topic = topic }),
            ),
            (
                "crash-before-offset-commit",
                "it crashes before it commits offsets",
                crash(commits, toml! { before = "OffsetCommit" }),
            ),
            (
                "crash-after-offset-commit",
                "it crashes after it commits offsets",
                crash(commits && !self.written.is_empty(), toml! { after = "OffsetCommit" }),
            ),
            (
                "crash-before-transaction-commit",
                "it crashes before it commits a transaction",
                crash(has_transactions, toml! { before = "EndTxn" }),
            ),
            (
                "crash-after-transaction-commit",
                "it crashes after it commits a transaction",
                crash(has_transactions, toml! { after = "EndTxn" }),
            ),
            (
                "crash-after-fetch",
                "it crashes after a fetch",
                crash(self.written.is_empty() && !commits, toml! { after = fetch }),
            ),
        ]
    }

    fn broker_failures(&self, hang_s: u32) -> Vec<Draft> {
        let fetch = self.fetch_api();
        let of_leader = |applies: bool, mut fault: Table| {
            let aim = match (self.written.first(), self.read.first()) {
                (Some(&(topic, _)), _) => toml! { before = "Produce" topic = topic },
                (None, Some(&(topic, _))) => toml! { before = fetch topic = topic },
                (None, None) => return Vec::new(),
            };
            fault.extend(aim);
            fault_if(applies, fault)
        };
        let weak = self.written.iter().find(|it| it.1.acks >= 0);
        let isolation = weak.map(|&(topic, _)| toml! { cut = "receiver" for_sessions = 1.8 before = "Produce" topic = topic });
        let commit = if self.has_transactions() { "EndTxn" } else { "OffsetCommit" };
        let commits = self.has_transactions() || self.commit_interval_s().is_some();
        vec![
            ("leader-isolation", "a leader is isolated", Vec::from_iter(isolation)),
            (
                "leader-crash",
                "a leader crashes",
                of_leader(true, toml! { kill = "receiver" for_s = 2 }),
            ),
            (
                "coordinator-crash",
                "a coordinator crashes",
                fault_if(commits, toml! { kill = "receiver" for_s = 2 before = commit }),
            ),
            (
                "share-coordinator-crash",
                "a share coordinator crashes",
                fault_if(self.has_share_group(), toml! { kill = "share coordinator" for_s = 2 }),
            ),
            (
                "leader-hang",
                "a leader hangs",
                of_leader(hang_s > 0, toml! { pause = "receiver" for_s = hang_s }),
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::Experiment;

    /// Also checks that each trial is a valid experiment.
    fn trials_for(written: Option<WriteSummary>, read: Option<ReadSummary>) -> String {
        let written = written.map(|it| WriteSummary { recurring: true, ..it });
        let read = read.map(|it| ReadSummary { recurring: true, ..it });
        let topics =
            [("a".to_owned(), TopicSummary { written, read, ..Default::default() })].into();
        let options = TrialOptions { topics: vec!["a".into()], hang_s: 1, ..Default::default() };
        let trials = choose_trials(&topics, 1.0, &options);
        for trial in trials.iter().chain([&Trial::without_faults()]) {
            Experiment::parse(trial.name, &trial.experiment_text(&options)).unwrap();
        }
        Vec::from_iter(trials.iter().map(|it| it.name)).join(" ")
    }

    #[test]
    fn the_trials_follow_from_the_settings_on_the_wire() {
        let writes =
            |acks, transactional| Some(WriteSummary { acks, transactional, ..Default::default() });
        let reads =
            |commit_interval_ms| Some(ReadSummary { commit_interval_ms, ..Default::default() });
        assert_eq!(trials_for(None, None), "");
        assert_eq!(trials_for(writes(0, false), None), "leader-isolation leader-crash leader-hang");
        assert_eq!(trials_for(None, reads(None)), "crash-after-fetch leader-crash leader-hang");
        assert_eq!(
            trials_for(writes(-1, false), reads(Some(5000.0))),
            "lost-produce-response crash-before-produce crash-before-offset-commit \
             crash-after-offset-commit leader-crash coordinator-crash leader-hang"
        );
        assert_eq!(
            trials_for(writes(-1, true), reads(None)),
            "lost-produce-response lost-commit-response crash-before-transaction-commit \
             crash-after-transaction-commit leader-crash coordinator-crash leader-hang"
        );
    }
}

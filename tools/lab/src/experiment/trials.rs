//! Chooses the experiments of `janus lab test` from what an application did without faults.
//!
//! The application crashes before and after each kind of request with which it has changed state.
//! Each trial is the text of an ordinary experiment file, so `janus lab run` can repeat it.

use std::collections::BTreeMap;

use application_history::{ReadSummary, TopicSummary, WriteSummary};
use toml::{Table, Value, toml};

/// How long the first run watches. It exceeds the default of `auto.commit.interval.ms`.
const WATCH_S: f64 = 6.0;
/// How long it watches at most, in order to see as many inputs as a trial may have.
const WATCH_MAX_S: f64 = 75.0;
const WATCH_INPUTS: usize = 400;
/// The inputs per second and partition. The first run must get more inputs than any trial, which is
/// compared with it. The faults are aimed, so they need few.
const WATCH_RATE: u32 = 30;
const TRIAL_RATE: u32 = 2;
/// The longest time by which a trial delays its faults for a part that starts late or works rarely.
const DELAY_MAX_S: f64 = 12.0;
/// The longest time for which a trial holds the output back to provoke an offset commit.
const HOLD_MAX_S: f64 = 10.0;
/// How long a fault waits for its request: more than twice the commit interval of Kafka Streams.
const WAIT_S: f64 = 65.0;
/// How long an instance stays paused after its session has expired.
const EXPIRED_S: f64 = 6.0;
/// The shortest time that the application gets to resume.
const TIMEOUT_MIN_S: f64 = 30.0;
/// The maximum number of topics that each get faults of their own.
const TOPICS_MAX: usize = 20;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Trial {
    pub name: String,
    /// Completes the word "when", such as `a leader hangs`.
    pub event: String,
    pub instances: Instances,
    /// The `[[fault]]` sections.
    faults: Vec<Table>,
    /// What the first run adds to the section `[application]`.
    learned: Table,
}

/// How many instances a trial runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Instances {
    /// A second one would take over from one that a broker's failure has broken, and hide that.
    #[default]
    One,
    TwoIfPossible,
    Two,
}

/// What the user has said about the application.
#[derive(Debug, Clone, Default)]
pub struct TrialOptions {
    pub input: Option<String>,
    pub input_values: Vec<String>,
    pub output: Option<String>,
    pub topics: Vec<String>,
    pub verify: Option<String>,
    /// The setting `application.tokens`.
    pub tokens: bool,
    /// The findings that do not fail a trial.
    pub allow: Vec<String>,
    /// The time after which a wait is a finding.
    pub stall_ms: u32,
    /// How long a leader hangs. 0 leaves that trial out.
    pub hang_s: u32,
    /// The session timeout that the brokers are told to give group members.
    pub session_timeout_ms: Option<u32>,
}

impl Trial {
    pub const DEPLOYMENT: &str = "deployment";

    /// The first run, from which the others are chosen.
    pub fn without_faults() -> Self {
        Self::new("no-fault", "nothing fails", toml! { none = true at_s = WATCH_S })
    }

    /// A longer first run, if one must tell which inputs get outputs and has had too few.
    pub fn longer_watch(topics: &BTreeMap<String, TopicSummary>) -> Option<Self> {
        let outputs = topics.values().filter_map(|it| it.written.as_ref().filter(|it| !it.traced));
        let count = outputs.map(|it| it.outputs.len()).find(|it| (1..WATCH_INPUTS).contains(it))?;
        let at_s = (2.0 * WATCH_S * WATCH_INPUTS as f64 / count as f64).min(WATCH_MAX_S).round();
        Some(Self { faults: vec![toml! { none = true at_s = at_s }], ..Self::without_faults() })
    }

    fn new(name: impl Into<String>, event: impl Into<String>, fault: Table) -> Self {
        Self { name: name.into(), event: event.into(), faults: vec![fault], ..Self::default() }
    }

    pub fn experiment_text(&self, options: &TrialOptions, can_run_twice: bool) -> String {
        let TrialOptions {
            input,
            input_values,
            output,
            topics,
            allow,
            stall_ms,
            tokens,
            verify,
            ..
        } = options.clone();
        let instances = 1 + u32::from(can_run_twice && self.instances != Instances::One);
        let mut application = toml! {
            topics = topics
            allow = allow
            input_values = input_values
            tokens = tokens
            input_backlog = 6
            input_burst = 6
            instances = instances
        };
        let optional = [("input", input), ("output", output), ("verify", verify)];
        application.extend(
            optional.into_iter().filter_map(|(key, it)| Some((key.to_owned(), it?.into()))),
        );
        application.extend(self.learned.clone());
        let (about, faults) = (util::words::capitalize(&self.event), self.faults.clone());
        let rate = if self.learned.is_empty() { WATCH_RATE } else { TRIAL_RATE };
        let experiment = toml! {
            about = about
            repeats = 1
            application = application
            fault = faults
            cluster = { controllers = 1 }
            load = { partitions = 3, rate = rate }
            limits = { write_gap_ms = stall_ms }
        };
        experiment.to_string()
    }
}

/// `topics` is what the run `first` saw, in which the application took `startup_s` to become
/// steady. The quick trials come first.
pub fn choose_trials(
    first: &Trial,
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
    usage.written.sort_by_key(|it| (Some(it.0) != options.output.as_deref(), !it.1.has_tokens()));
    usage.written.truncate(TOPICS_MAX);
    // Each part must have shown that it recurs. Without an output, only the commits show processing.
    let is_traced = usage.written.iter().any(|it| it.1.has_tokens());
    let watch_s = first.faults[0]["at_s"].as_float().unwrap_or(WATCH_S);
    let shown_s = topics.values().map(|it| {
        let period_ms = it.written.as_ref().and_then(|it| it.period_ms);
        let commit_ms =
            it.read.as_ref().and_then(|it| it.commit_interval_ms).filter(|_| !is_traced);
        let first_s = watch_s + it.first_used_ms / 1000.0;
        first_s + period_ms.into_iter().chain(commit_ms).fold(0.0, f64::max) / 1000.0
    });
    let at_s = 1.0 + shown_s.fold(0.0, f64::max).min(DELAY_MAX_S).round();
    let timeout_s = (3.0 * startup_s).clamp(TIMEOUT_MIN_S, 3600.0) as u32;
    let outputs = Table::from_iter(topics.iter().filter_map(|(name, it)| {
        Some((
            name.clone(),
            Value::from(it.written.as_ref().filter(|it| it.has_tokens())?.outputs.clone()),
        ))
    }));
    // Only its input or a `verify` command tells what a new process should go on with.
    let restart = !usage.read.is_empty() || options.verify.is_some();
    let mut trials = [usage.lost_responses(), usage.broker_failures(options.hang_s)].concat();
    if restart && !(usage.read.is_empty() && usage.written.is_empty()) {
        trials.extend([usage.crashes(), usage.deployments(options)].concat());
    }
    trials.retain(|it| !it.faults.is_empty());
    for trial in &mut trials {
        let outputs = outputs.clone();
        trial.learned =
            toml! { timeout_s = timeout_s restart = restart expected_outputs = outputs };
        for fault in &mut trial.faults {
            let is_aimed =
                ["before", "after", "lose_response"].iter().any(|it| fault.contains_key(*it));
            fault.extend(if is_aimed {
                toml! { at_s = at_s wait_s = WAIT_S }
            } else {
                toml! { at_s = at_s }
            });
        }
    }
    trials
}

/// The topics that the application keeps using.
struct Usage<'a> {
    written: Vec<(&'a str, &'a WriteSummary)>,
    read: Vec<(&'a str, &'a ReadSummary)>,
}

/// A kind of request that changes state.
struct Change {
    /// Its part of a trial's name.
    name: String,
    /// Completes "before" and "after".
    effect: String,
    api: &'static str,
    topic: Option<String>,
}

fn with(mut fault: Table, more: Table) -> Table {
    fault.extend(more);
    fault
}

impl Usage<'_> {
    fn has_share_group(&self) -> bool {
        self.read.iter().any(|it| it.1.redeliveries.is_some())
    }

    fn has_transactions(&self) -> bool {
        self.written.iter().any(|it| it.1.transactional)
            || self.read.iter().any(|it| it.1.commits_in_transaction)
    }

    /// The longest time until an offset commit outside a transaction, if there are any.
    fn commit_interval_s(&self) -> Option<f64> {
        self.read
            .iter()
            .filter_map(|it| it.1.commit_interval_ms)
            .reduce(f64::max)
            .map(|it| it / 1000.0)
    }

    fn session_timeout_ms(&self) -> Option<u32> {
        self.read.iter().filter_map(|it| it.1.session_timeout_ms).max()
    }

    /// The API with which the application reads.
    fn fetch_api(&self) -> &'static str {
        if self.has_share_group() { "ShareFetch" } else { "Fetch" }
    }

    /// Aims at the application's main work.
    fn at_work(&self) -> Option<Table> {
        let fetch = self.fetch_api();
        let read = self.read.first().map(|&(topic, _)| toml! { before = fetch topic = topic });
        self.written.first().map(|&(topic, _)| toml! { before = "Produce" topic = topic }).or(read)
    }

    fn changes(&self) -> Vec<Change> {
        let produces = self.written.iter().enumerate().map(|(index, &(topic, _))| Change {
            name: if index == 0 { "produce".into() } else { format!("produce-{}", index + 1) },
            effect: format!("its output in {topic} is stored"),
            api: "Produce",
            topic: Some(topic.into()),
        });
        let others = [
            (
                self.commit_interval_s().is_some(),
                "offset-commit",
                "it commits offsets",
                "OffsetCommit",
            ),
            (
                self.read.iter().any(|it| it.1.commits_in_transaction),
                "transactional-offset-commit",
                "it adds offsets to a transaction",
                "TxnOffsetCommit",
            ),
            (self.has_transactions(), "transaction-commit", "it commits a transaction", "EndTxn"),
            (
                self.has_share_group(),
                "acknowledgement",
                "it acknowledges records",
                "ShareAcknowledge",
            ),
        ];
        let others = others.into_iter().filter(|it| it.0);
        produces
            .chain(others.map(|(_, name, effect, api)| Change {
                name: name.into(),
                effect: effect.into(),
                api,
                topic: None,
            }))
            .collect()
    }

    fn crashes(&self) -> Vec<Trial> {
        let (kill, mut trials) = (toml! { kill = "application" for_s = 0 }, Vec::new());
        // Hold the output until a commit is due, which exposes a commit that does not wait for it.
        let hold_s = self.commit_interval_s().map_or(0.0, |it| (it.ceil() + 1.0).min(HOLD_MAX_S));
        for Change { name, effect, api, topic } in self.changes() {
            for side in ["before", "after"] {
                let mut fault =
                    with(kill.clone(), [(side.to_owned(), api.into())].into_iter().collect());
                fault.extend(topic.clone().map(|it| ("topic".to_owned(), it.into())));
                fault.extend(
                    (api == "Produce" && side == "before")
                        .then(|| ("hold_s".to_owned(), hold_s.into())),
                );
                trials.push(Trial::new(
                    format!("crash-{side}-{name}"),
                    format!("it crashes {side} {effect}"),
                    fault,
                ));
            }
        }
        if trials.is_empty() || self.has_share_group() {
            let fetch = self.fetch_api();
            trials.push(Trial::new(
                "crash-after-fetch",
                "it crashes after a fetch",
                with(kill, toml! { after = fetch }),
            ));
        }
        trials.into_iter().map(|it| Trial { instances: self.instances(), ..it }).collect()
    }

    /// Only a group shares its work among instances.
    fn instances(&self) -> Instances {
        self.session_timeout_ms().map_or(Instances::One, |_| Instances::TwoIfPossible)
    }

    fn deployments(&self, options: &TrialOptions) -> Vec<Trial> {
        let mut trials = Vec::new();
        if let Some((session_ms, aim)) = self.session_timeout_ms().zip(self.at_work()) {
            let for_s =
                f64::from(options.session_timeout_ms.unwrap_or(session_ms)) / 1000.0 + EXPIRED_S;
            let pause = with(aim, toml! { pause = "application" for_s = for_s });
            let both = [
                Trial::new(
                    "member-joins",
                    "a member joins its group",
                    toml! { join = "application" },
                ),
                Trial::new("instance-pause", "an instance is paused beyond its session", pause),
            ];
            trials.extend(both.map(|it| Trial { instances: Instances::Two, ..it }));
        }
        let deployment = Trial::new(
            Trial::DEPLOYMENT,
            "it is deployed again",
            toml! { restart = "application" },
        );
        trials.push(Trial { instances: self.instances(), ..deployment });
        trials
    }

    fn lost_responses(&self) -> Vec<Trial> {
        let acknowledged = self.written.iter().filter(|it| it.1.acks != 0);
        let faults = acknowledged
            .map(|&(topic, _)| toml! { lose_response = "Produce" topic = topic })
            .collect();
        let produce = Trial {
            faults,
            ..Trial::new("lost-produce-response", "a Produce response is lost", Table::new())
        };
        let delivery = self.has_share_group().then(|| {
            Trial::new(
                "lost-delivery",
                "a delivery to its share group is lost",
                toml! { lose_response = "ShareFetch" },
            )
        });
        let commit = self.has_transactions().then(|| {
            let event = "the response to a transaction's commit is lost";
            Trial::new("lost-commit-response", event, toml! { lose_response = "EndTxn" })
        });
        [Some(produce), delivery, commit].into_iter().flatten().collect()
    }

    fn broker_failures(&self, hang_s: u32) -> Vec<Trial> {
        let weak = self.written.iter().find(|it| it.1.acks >= 0);
        let isolation = weak.map(|&(topic, _)| toml! { cut = "receiver" for_sessions = 1.8 before = "Produce" topic = topic });
        let commit = if self.has_transactions() {
            Some("EndTxn")
        } else {
            self.commit_interval_s().map(|_| "OffsetCommit")
        };
        let kill = || toml! { kill = "receiver" for_s = 2 };
        let all = [
            ("leader-isolation", "a leader is isolated", isolation),
            ("leader-crash", "a leader crashes", self.at_work().map(|it| with(it, kill()))),
            (
                "coordinator-crash",
                "a coordinator crashes",
                commit.map(|it| with(kill(), toml! { before = it })),
            ),
            (
                "share-coordinator-crash",
                "a share coordinator crashes",
                self.has_share_group().then(|| toml! { kill = "share coordinator" for_s = 2 }),
            ),
            (
                "leader-hang",
                "a leader hangs",
                self.at_work()
                    .filter(|_| hang_s > 0)
                    .map(|it| with(it, toml! { pause = "receiver" for_s = hang_s })),
            ),
        ];
        all.into_iter()
            .filter_map(|(name, event, fault)| Some(Trial::new(name, event, fault?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::Experiment;

    /// Also checks that each trial is a valid experiment, without a shortcut.
    fn trials_for(written: Option<WriteSummary>, read: Option<ReadSummary>) -> String {
        let written = written.map(|it| WriteSummary { recurring: true, ..it });
        let read = read.map(|it| ReadSummary { recurring: true, ..it });
        let topics =
            [("a".to_owned(), TopicSummary { written, read, ..Default::default() })].into();
        let options = TrialOptions { topics: vec!["a".into()], hang_s: 1, ..Default::default() };
        let trials = choose_trials(&Trial::without_faults(), &topics, 1.0, &options);
        for trial in trials.iter().chain([&Trial::without_faults()]) {
            let experiment = Experiment::parse(&trial.name, &trial.experiment_text(&options, true));
            assert!(!experiment.unwrap().application.expire_sessions);
        }
        Vec::from_iter(trials.iter().map(|it| &*it.name)).join(" ")
    }

    #[test]
    fn the_trials_follow_from_the_requests_on_the_wire() {
        let writes =
            |acks, transactional| Some(WriteSummary { acks, transactional, ..Default::default() });
        let member = ReadSummary { session_timeout_ms: Some(6000), ..Default::default() };
        assert_eq!(trials_for(None, None), "");
        assert_eq!(trials_for(writes(0, false), None), "leader-isolation leader-crash leader-hang");
        assert_eq!(
            trials_for(None, Some(ReadSummary::default())),
            "leader-crash leader-hang crash-after-fetch deployment"
        );
        assert_eq!(
            trials_for(
                None,
                Some(ReadSummary { commit_interval_ms: Some(5000.0), ..member.clone() })
            ),
            "leader-crash coordinator-crash leader-hang crash-before-offset-commit \
             crash-after-offset-commit member-joins instance-pause deployment"
        );
        assert_eq!(
            trials_for(
                writes(-1, true),
                Some(ReadSummary { commits_in_transaction: true, ..member })
            ),
            "lost-produce-response lost-commit-response leader-crash coordinator-crash leader-hang \
             crash-before-produce crash-after-produce crash-before-transactional-offset-commit \
             crash-after-transactional-offset-commit crash-before-transaction-commit \
             crash-after-transaction-commit member-joins instance-pause deployment"
        );
    }
}

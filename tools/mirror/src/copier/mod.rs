//! The copier: a consumer of the source and an administrator of the target.
//!
//! ```text
//! preflight   rejects wrong arguments and missing permissions before anything is created
//! topics      creates topics and partitions, copies settings, and stops topics (`plan` is pure)
//! transfer    sends the requests of `pipeline`, which drives each `partition` and `session`
//! offsets     copies groups (`survey`) and deletions, once their records have arrived (`marks`)
//! keys        checks that a compacted partition has missed no tombstone
//! reporting   commits the progress; `metrics` serves it
//! ```
//!
//! Each of these is a loop of its own, so that one that waits for a broker delays no other. They
//! share a `State`. A `rehearsal` makes their decisions once, and changes nothing.

mod budget;
mod group_states;
mod jobs;
mod keys;
mod marks;
mod metrics;
mod offsets;
mod partition;
mod pipeline;
mod plan;
mod preflight;
mod rehearsal;
mod reporting;
mod session;
mod state;
mod survey;
mod topics;
mod transfer;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use admin_client::{Bootstrap, WaitPolicy};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use util::locks;

use self::jobs::Now;
pub(crate) use self::rehearsal::{Rehearsal, Settled};
use self::state::State;
use crate::Selection;
use crate::cluster::{Cluster, GROUP_PREFIX};
use crate::error::{MirrorError, Result};

const SOURCE_LEADERS: &str = "the source's leaders";
/// The shortest pause between two rounds of a loop.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
const FAILURE_PAUSE: Duration = Duration::from_millis(250);
/// The settings of all topics and groups are compared in every so many rounds.
const ROUNDS_PER_SETTINGS: u32 = 3;

#[derive(Clone, Debug)]
pub struct CopierOptions {
    /// The name of the mirror.
    pub name: Arc<str>,
    pub topics: Selection,
    pub groups: Selection,
    /// What the names of topics and groups get in front in the target.
    pub prefix: String,
    /// Whether the copier starts by taking over the writable topics that have a selected name.
    pub takes_over: bool,
    /// Whether the topics that it creates use tiered storage, unless they are compacted.
    pub is_tiered: bool,
    pub bytes_per_second: Option<u64>,
}

pub struct Copier {
    options: CopierOptions,
    source: Cluster,
    target: Cluster,
    state: Mutex<State>,
    wake: Wakers,
}

/// Each starts the next round of a loop early.
#[derive(Default)]
struct Wakers {
    transfer: Notify,
    source_leaders: Notify,
    target_leaders: Notify,
    topics: Notify,
    stops: Notify,
    report: Notify,
    keys: Notify,
}

impl Copier {
    /// Checks both clusters, and takes over existing topics if asked to. An unreachable source is an
    /// error only for a new mirror.
    pub async fn start(
        options: CopierOptions,
        source: &Bootstrap,
        target: &Bootstrap,
        policy: &WaitPolicy,
    ) -> Result<Self, MirrorError> {
        preflight::start(options, source, target, policy).await
    }

    /// A copier that knows nothing yet.
    pub(crate) fn new(options: CopierOptions, source: Cluster, target: Cluster) -> Self {
        let pipeline = pipeline::Pipeline::new(options.bytes_per_second);
        let state = Mutex::new(State { pipeline, started_ms: now().unix_ms, ..State::default() });
        Self { options, source, target, state, wake: Wakers::default() }
    }

    /// Copies until the future is dropped. Every failure is logged and retried.
    pub async fn run(&self) -> Infallible {
        let wake = &self.wake;
        tokio::select! {
            never = transfer::run(self) => never,
            never = self.repeat(SOURCE_LEADERS, &wake.source_leaders, || topics::refresh_source(self)) => never,
            never = self.repeat("the target's leaders", &wake.target_leaders, || topics::refresh_target(self)) => never,
            never = self.repeat("topics", &wake.topics, || topics::synchronize(self)) => never,
            never = self.repeat("stopping topics", &wake.stops, || topics::stop_topics(self)) => never,
            never = self.repeat("progress", &wake.report, || reporting::report(self)) => never,
            never = self.repeat("comparing keys", &wake.keys, || keys::compare(self)) => never,
            never = self.repeat_unprompted("throttled partitions", || reporting::watch_throttled_partitions(self)) => never,
            never = self.repeat_unprompted("group offsets", || offsets::copy(self)) => never,
            never = self.repeat_unprompted("the target's logs", || topics::verify_target_logs(self)) => never,
            never = self.repeat_unprompted("idle topics", || reporting::watch_idle_topics(self)) => never,
        }
    }

    async fn repeat_unprompted<F: Future<Output = Result<()>>>(
        &self,
        subject: &str,
        round: impl Fn() -> F,
    ) -> Infallible {
        self.repeat(subject, &Notify::new(), round).await
    }

    async fn repeat<F: Future<Output = Result<()>>>(
        &self,
        subject: &str,
        wake: &Notify,
        round: impl Fn() -> F,
    ) -> Infallible {
        loop {
            let began = Instant::now();
            let outcome = Box::pin(round()).await;
            // Rounds that are requested all the time take at most half of the time.
            let pause = if outcome.is_ok() {
                began.elapsed().clamp(ROUND_PAUSE, FAILURE_PAUSE)
            } else {
                FAILURE_PAUSE
            };
            let interval = {
                let mut state = self.state();
                state.problems.note(subject, outcome.err().map(|it| it.to_string()));
                state.round_interval()
            };
            sleep(pause).await;
            timeout(interval.saturating_sub(pause), wake.notified()).await.ok();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        locks::lock(&self.state)
    }

    /// Changes the state, and lets the pipeline continue with it.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let outcome = change(&mut self.state());
        self.wake.transfer.notify_one();
        outcome
    }

    /// Whether a name in the source is one of this mirror's own copies.
    fn is_own_copy(&self, name: &str) -> bool {
        self.source.id() == self.target.id() && name.starts_with(&self.options.prefix)
    }

    fn selects_topic(&self, name: &str) -> bool {
        self.options.topics.matches(name)
            && !metadata::is_internal_topic(name)
            && !self.is_own_copy(name)
    }

    fn selects_group(&self, name: &str) -> bool {
        self.options.groups.matches(name)
            && !name.starts_with(GROUP_PREFIX)
            && !self.is_own_copy(name)
    }

    /// The name of a source topic or group in the target.
    fn in_target(&self, name: &str) -> String {
        format!("{}{name}", self.options.prefix)
    }
}

fn now() -> Now {
    Now { instant: Instant::now(), unix_ms: util::clock::now_ms() }
}

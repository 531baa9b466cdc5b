//! Asks for a change of the metadata again and again, measures how long that is impossible, and looks at the
//! end whether the last changes are there.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Change, Client, Resource};
use tokio::task::JoinSet;

use crate::gap::{Gaps, Silence};
use crate::publisher::{RunClock, lock};

/// A request is due so often, however long others wait.
const INTERVAL_US: u64 = 50_000;
/// How long one may wait.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Changed all the time, and of no effect on the topic of an experiment.
const KEY: &str = "file.delete.delay.ms";
const FIRST_VALUE: u64 = 60_001;

/// Requests on a schedule. They end when it is dropped.
#[derive(Debug)]
pub(super) struct Requests {
    clock: RunClock,
    bootstrap: String,
    topic: String,
    gaps: Arc<Mutex<Gaps>>,
    writes: Arc<Mutex<Vec<Write>>>,
    asking: JoinSet<()>,
}

/// What came of all requests.
#[derive(Debug)]
pub(super) struct Answers {
    /// The longest time since the mark in which none succeeded.
    pub silence: Option<Silence>,
    /// Changes that were accepted, and that the cluster does not know. `None`: it could not be checked.
    pub changes_lost: Option<u64>,
}

/// One value that was given to the key.
#[derive(Debug, Clone, Copy)]
struct Write {
    value: u64,
    begin_us: u64,
    /// `None`: nobody knows whether it was accepted, or will be.
    accepted_us: Option<u64>,
}

/// Accepted writes that began when the write of the value which is there now was over. Each of them must have
/// replaced it. `None`: the cluster does not tell the value, as Redpanda does, and nothing follows.
fn lost(writes: &[Write], now: Option<u64>) -> Option<u64> {
    let now = now?;
    let found = writes.iter().find(|write| write.value == now);
    // The value from before all writes, if it is none of them.
    let over_us = found.map_or(Some(0), |found| found.accepted_us);
    let Some(over_us) = over_us else { return Some(0) };
    let later = |write: &&Write| write.accepted_us.is_some() && write.begin_us > over_us;
    Some(writes.iter().filter(later).count() as u64)
}

impl Requests {
    /// Begins to change the topic's configuration.
    pub(super) fn begin(bootstrap: String, topic: String, clock: RunClock) -> Self {
        let gaps = Arc::new(Mutex::new(Gaps::new(1)));
        let writes = Arc::<Mutex<Vec<Write>>>::default();
        let mut asking = JoinSet::new();
        let (to, of) = (bootstrap.clone(), topic.clone());
        asking.spawn(ask_on_schedule(to, of, clock, gaps.clone(), writes.clone()));
        Self { clock, bootstrap, topic, gaps, writes, asking }
    }

    /// What comes from here on counts.
    pub(super) fn mark(&self) {
        lock(&self.gaps).mark("fault", self.clock.now_us());
    }

    /// The measurement of admin gaps.
    pub(super) fn gaps(&self) -> Arc<Mutex<Gaps>> {
        self.gaps.clone()
    }

    /// Whether one has succeeded since then.
    pub(super) fn answered(&self) -> bool {
        lock(&self.gaps).all_answered()
    }

    /// Asks no more, and compares what the cluster knows with what it has accepted.
    pub(super) async fn end(mut self) -> Answers {
        self.asking.shutdown().await;
        let gaps = std::mem::replace(&mut *lock(&self.gaps), Gaps::new(1));
        let phases = gaps.finish(self.clock.now_us());
        let silence = phases.last().and_then(|phase| phase.silences[0]);
        // Copied, because a request that is being cancelled may still record its result.
        let writes = lock(&self.writes).clone();
        let mut changes_lost = None;
        // A broker may hear of the last change a moment later. Where nobody answers the cluster is not well, and
        // that is said elsewhere.
        let found = async {
            loop {
                if let Ok(now) = value(&self.bootstrap, &self.topic).await {
                    changes_lost = lost(&writes, now);
                    if changes_lost.unwrap_or(0) == 0 {
                        return;
                    }
                }
                tokio::time::sleep(Duration::from_micros(INTERVAL_US)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, found).await.ok();
        Answers { silence, changes_lost }
    }
}

async fn ask_on_schedule(
    bootstrap: String,
    topic: String,
    clock: RunClock,
    gaps: Arc<Mutex<Gaps>>,
    writes: Arc<Mutex<Vec<Write>>>,
) {
    let mut asked = JoinSet::new();
    let first_us = clock.now_us();
    for number in 0.. {
        let due_us = first_us + number * INTERVAL_US;
        clock.sleep_until(due_us).await;
        while asked.try_join_next().is_some() {}
        lock(&gaps).sent(0, due_us);
        let (bootstrap, topic) = (bootstrap.clone(), topic.clone());
        let (gaps, writes) = (gaps.clone(), writes.clone());
        let value = FIRST_VALUE + number;
        lock(&writes).push(Write { value, begin_us: clock.now_us(), accepted_us: None });
        // Bounded by the timeout: no more than a hundred wait.
        asked.spawn(async move {
            let changed = tokio::time::timeout(TIMEOUT, change(&bootstrap, &topic, value)).await;
            let mut gaps = lock(&gaps);
            match changed {
                Ok(Ok(())) => {
                    let now_us = clock.now_us();
                    gaps.acknowledged(0, due_us, now_us);
                    lock(&writes)[number as usize].accepted_us = Some(now_us);
                }
                Ok(Err(_)) | Err(_) => gaps.gave_up(0, due_us),
            }
        });
    }
}

/// Asks the first broker that answers.
async fn change(bootstrap: &str, topic: &str, value: u64) -> anyhow::Result<()> {
    let change = Change::Set(KEY.into(), value.to_string());
    let mut client = Client::connect(bootstrap).await?;
    client.alter_configs(&Resource::topic(topic), &[change]).await
}

/// What the key is now.
async fn value(bootstrap: &str, topic: &str) -> anyhow::Result<Option<u64>> {
    let mut client = Client::connect(bootstrap).await?;
    let configs = client.describe_configs(&Resource::topic(topic)).await?;
    let found = configs.iter().find(|config| config.name == KEY);
    Ok(found.and_then(|config| config.value.as_ref()?.parse().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_was_accepted_stays_until_a_later_one() {
        let write = |value, begin_us, accepted_us| Write { value, begin_us, accepted_us };
        // The second and the third were under way together; nobody knows of the fourth.
        let writes = [
            write(1, 10, Some(20)),
            write(2, 30, Some(50)),
            write(3, 40, Some(60)),
            write(4, 70, None),
        ];
        let lost = |now| lost(&writes, now);
        assert_eq!([2, 3, 4].map(|now| lost(Some(now))), [Some(0); 3]);
        assert_eq!((lost(Some(1)), lost(Some(60_000)), lost(None)), (Some(2), Some(3), None));
    }
}

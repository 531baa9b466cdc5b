//! Alters a topic config periodically to measure how long metadata changes are unavailable. At the
//! end, verifies that the last acknowledged changes were kept.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use admin_client::{Bootstrap, Change, Client, Resource};
use tokio::task::JoinSet;
use util::locks::lock;

use crate::experiment::RegionTopology;
use crate::gap::{AckStall, StallTracker};
use crate::publisher::RunClock;

/// The shortest interval between requests, regardless of how many are in flight.
const INTERVAL_US: u64 = 50_000;
/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The topic config that is altered to probe metadata availability. Its value does not affect the
/// experiment.
const KEY: &str = "file.delete.delay.ms";
const FIRST_VALUE: u64 = 60_001;

/// Sends periodic admin requests until it is dropped.
#[derive(Debug)]
pub(super) struct AdminProbe {
    clock: RunClock,
    bootstrap: Bootstrap,
    topic: String,
    gaps: Arc<Mutex<StallTracker>>,
    writes: Arc<Mutex<Vec<ConfigChange>>>,
    tasks: JoinSet<()>,
}

/// The results of the periodic topic config changes: their longest stall, latencies and lost
/// updates.
#[derive(Debug)]
pub(super) struct AdminProbeResult {
    /// The longest interval without a successful admin request since the last
    /// [`AdminProbe::start_fault_phase`].
    pub gap: Option<AckStall>,
    /// The number of acknowledged topic config changes that the cluster lost. `None` if that could
    /// not be checked.
    pub changes_lost: Option<u64>,
    /// A message with the config's final value and its last acknowledged value.
    pub evidence: String,
    /// The start and end time of each topic config change. A failed change counts as lasting until
    /// a later one succeeds.
    pub spans_us: Vec<(u64, u64)>,
}

/// One request that alters the topic config `KEY`.
#[derive(Debug, Clone, Copy)]
struct ConfigChange {
    value: u64,
    begin_us: u64,
    /// When the write was acknowledged. `None` if its outcome is unknown; it may still be applied.
    accepted_us: Option<u64>,
}

/// Counts the lost changes of the topic config, given its current value `now`. An acknowledged
/// change is lost if it started after the change that set `now` had completed, because it should
/// have replaced that value. Returns `None` if the cluster does not report the value, as with
/// Redpanda.
fn count_lost_changes(writes: &[ConfigChange], now: Option<u64>) -> Option<u64> {
    let now = now?;
    let found = writes.iter().find(|write| write.value == now);
    // Find when the write that set the config's current value was acknowledged. Use time 0 for the
    // initial value, which no write set.
    let over_us = found.map_or(Some(0), |found| found.accepted_us);
    let Some(over_us) = over_us else { return Some(0) };
    let later = |write: &&ConfigChange| write.accepted_us.is_some() && write.begin_us > over_us;
    Some(writes.iter().filter(later).count() as u64)
}

impl AdminProbe {
    /// Starts altering the topic's configuration.
    pub(super) fn begin(
        bootstrap: Bootstrap,
        topic: String,
        clock: RunClock,
        topology: &RegionTopology,
    ) -> Self {
        // Send admin requests less often on high-latency links. A Kafka broker forwards them to the
        // controller one at a time, and each takes at least two round trips. At the normal rate,
        // the broker's queue would grow until the cluster appeared to have no controller.
        let interval_us = INTERVAL_US.max(8 * topology.latency_max().as_micros() as u64);
        let gaps = Arc::new(Mutex::new(StallTracker::new(1)));
        let writes = Arc::<Mutex<Vec<ConfigChange>>>::default();
        let mut tasks = JoinSet::new();
        let (to, of) = (bootstrap.clone(), topic.clone());
        tasks.spawn(alter_config_periodically(
            interval_us,
            to,
            of,
            clock,
            gaps.clone(),
            writes.clone(),
        ));
        Self { clock, bootstrap, topic, gaps, writes, tasks }
    }

    /// Starts a new interval in which to measure the longest stall of admin requests.
    pub(super) fn start_fault_phase(&self) {
        lock(&self.gaps).start_phase("fault", self.clock.now_us());
    }

    pub(super) fn gap_tracker(&self) -> Arc<Mutex<StallTracker>> {
        self.gaps.clone()
    }

    pub(super) fn has_succeeded_in_phase(&self) -> bool {
        lock(&self.gaps).all_partitions_acked_in_phase()
    }

    /// Stops altering the topic config, and reads it back to check that no acknowledged change was
    /// lost.
    pub(super) async fn stop_and_verify(mut self) -> AdminProbeResult {
        self.tasks.shutdown().await;
        let gaps = std::mem::replace(&mut *lock(&self.gaps), StallTracker::new(1));
        let phases = gaps.finish(self.clock.now_us());
        let gap = phases.last().and_then(|phase| phase.longest_stalls[0]);
        // Clone the list, because a request that is being cancelled may still record its result in
        // it.
        let writes = lock(&self.writes).clone();
        let spans_us = writes.iter().rev().scan(self.clock.now_us(), |end_us, it| {
            *end_us = it.accepted_us.unwrap_or(*end_us);
            Some((it.begin_us, *end_us))
        });
        let spans_us = spans_us.collect();
        let mut changes_lost = None;
        let mut found_value = 0;
        // Poll the config, because the last change may take a moment to reach a broker. Ignore
        // request errors: an unhealthy cluster is reported separately.
        let found = async {
            loop {
                if let Ok(now) = read_probe_config(&self.bootstrap, &self.topic).await {
                    changes_lost = count_lost_changes(&writes, now);
                    found_value = now.unwrap_or(0);
                    if changes_lost.unwrap_or(0) == 0 {
                        return;
                    }
                }
                tokio::time::sleep(Duration::from_micros(INTERVAL_US)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, found).await.ok();
        let last = writes.iter().rfind(|it| it.accepted_us.is_some()).map_or(0, |it| it.value);
        let evidence = format!("{KEY} is {found_value} after {last} was acknowledged");
        AdminProbeResult { gap, changes_lost, evidence, spans_us }
    }
}

async fn alter_config_periodically(
    interval_us: u64,
    bootstrap: Bootstrap,
    topic: String,
    clock: RunClock,
    gaps: Arc<Mutex<StallTracker>>,
    writes: Arc<Mutex<Vec<ConfigChange>>>,
) {
    let mut asked = JoinSet::new();
    let first_us = clock.now_us();
    for number in 0..u64::MAX {
        let due_us = first_us + number * interval_us;
        clock.sleep_until(due_us).await;
        while asked.try_join_next().is_some() {}
        lock(&gaps).record_send(0, due_us);
        let (bootstrap, topic) = (bootstrap.clone(), topic.clone());
        let (gaps, writes) = (gaps.clone(), writes.clone());
        let value = FIRST_VALUE + number;
        lock(&writes).push(ConfigChange { value, begin_us: clock.now_us(), accepted_us: None });
        // Send each request without waiting for earlier ones. At most 100 are in flight, which is
        // `TIMEOUT` divided by the send interval.
        asked.spawn(async move {
            let changed =
                tokio::time::timeout(TIMEOUT, set_probe_config(&bootstrap, &topic, value)).await;
            let mut gaps = lock(&gaps);
            match changed {
                Ok(Ok(())) => {
                    let now_us = clock.now_us();
                    gaps.record_ack(0, due_us, now_us);
                    lock(&writes)[number as usize].accepted_us = Some(now_us);
                }
                Ok(Err(_)) | Err(_) => gaps.record_failure(0, due_us),
            }
        });
    }
}

/// Sets the topic config `KEY` through the first broker that responds.
async fn set_probe_config(bootstrap: &Bootstrap, topic: &str, value: u64) -> anyhow::Result<()> {
    let change = Change::Set(KEY.into(), value.to_string());
    let mut client = Client::connect(bootstrap).await?;
    client.alter_configs(&Resource::topic(topic), &[change]).await
}

async fn read_probe_config(bootstrap: &Bootstrap, topic: &str) -> anyhow::Result<Option<u64>> {
    let mut client = Client::connect(bootstrap).await?;
    let configs = client.describe_configs(&Resource::topic(topic)).await?;
    let found = configs.iter().find(|config| config.name == KEY);
    Ok(found.and_then(|config| config.value.as_ref()?.parse().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledged_change_is_lost_if_an_earlier_value_remains() {
        let write = |value, begin_us, accepted_us| ConfigChange { value, begin_us, accepted_us };
        // The second and third writes were concurrent. The outcome of the fourth is unknown.
        let writes = [
            write(1, 10, Some(20)),
            write(2, 30, Some(50)),
            write(3, 40, Some(60)),
            write(4, 70, None),
        ];
        let lost = |now| count_lost_changes(&writes, now);
        assert_eq!([2, 3, 4].map(|now| lost(Some(now))), [Some(0); 3]);
        assert_eq!((lost(Some(1)), lost(Some(60_000)), lost(None)), (Some(2), Some(3), None));
    }
}

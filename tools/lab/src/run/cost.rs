//! Measures the resource usage of a cluster's processes: CPU time, memory and bytes written.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use health::Role;
use tokio::task::JoinSet;
use util::locks::lock;
use util::procinfo;

use super::results::{ClusterResourceUsage, IncompleteMetrics, ResourceUsage};
use crate::system::SystemUnderTest;

/// The sampling interval. It bounds the usage that is missed when a process exits between samples.
const INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, Default)]
struct ProcessUsage {
    cpu_ticks: u64,
    resident_bytes: u64,
    /// The bytes written to disk. `None` for another user's process, whose counter is unreadable.
    written_bytes: Option<u64>,
}

#[derive(Debug, Default)]
struct UsageSamples {
    /// The first and the last sample of every process, by its pid.
    processes: BTreeMap<i32, (Role, ProcessUsage, ProcessUsage)>,
    /// The peak total resident memory of all servers, and how much of it the ZooKeeper servers
    /// used.
    peak_bytes: (u64, u64),
    /// Whether some server's process could not be sampled, which makes the totals too low.
    incomplete: bool,
}

/// Samples the server processes until it is dropped.
pub(super) struct ResourceMeter {
    system: Arc<dyn SystemUnderTest>,
    begin: Instant,
    seen: Arc<Mutex<UsageSamples>>,
    _looking: JoinSet<()>,
}

impl ResourceMeter {
    pub(super) fn begin(system: &Arc<dyn SystemUnderTest>) -> Self {
        let seen = Arc::<Mutex<UsageSamples>>::default();
        sample_servers(system.as_ref(), &seen, true);
        let mut looking = JoinSet::new();
        let (looked_at, noted) = (system.clone(), seen.clone());
        looking.spawn(async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                sample_servers(looked_at.as_ref(), &noted, false);
            }
        });
        Self { system: system.clone(), begin: Instant::now(), seen, _looking: looking }
    }

    /// Returns the totals, and adds the fields that could not be measured to `unobserved`.
    pub(super) fn end(self, unobserved: &mut IncompleteMetrics) -> ClusterResourceUsage {
        sample_servers(self.system.as_ref(), &self.seen, false);
        lock(&self.seen).total_usage(self.begin.elapsed(), unobserved)
    }
}

impl UsageSamples {
    fn record_samples(&mut self, samples: &[(Role, i32, ProcessUsage)], first: bool) {
        let mut resident_bytes = (0, 0);
        for &(role, pid, usage) in samples {
            resident_bytes.0 += usage.resident_bytes;
            resident_bytes.1 += if role == Role::ZooKeeper { usage.resident_bytes } else { 0 };
            // Choose the baseline for this process's usage: its first sample if it was already
            // running when the measurement began, or zero if it started later.
            let begin = if first { usage } else { ProcessUsage::default() };
            self.processes.entry(pid).or_insert((role, begin, usage)).2 = usage;
        }
        self.peak_bytes = self.peak_bytes.max(resident_bytes);
    }

    fn total_usage(
        &self,
        elapsed: Duration,
        unobserved: &mut IncompleteMetrics,
    ) -> ClusterResourceUsage {
        let share = |only: Option<Role>, peak_bytes: u64| {
            let sum = |of: fn(&ProcessUsage) -> u64| {
                let those =
                    self.processes.values().filter(|it| only.is_none_or(|role| role == it.0));
                those.map(|(_, first, last)| of(last).saturating_sub(of(first))).sum::<u64>() as f64
            };
            ResourceUsage {
                cpu_s: round_to_thousandths(
                    sum(|it| it.cpu_ticks) / procinfo::ticks_per_second() as f64,
                ),
                memory_mb: round_to_thousandths(peak_bytes as f64 / 1e6),
                written_mb: round_to_thousandths(sum(|it| it.written_bytes.unwrap_or(0)) / 1e6),
            }
        };
        let hides_writes = self
            .processes
            .values()
            .any(|(_, first, last)| first.written_bytes.or(last.written_bytes).is_none());
        unobserved.add_if(self.incomplete, "cpu_s");
        unobserved.add_if(self.incomplete, "memory_mb");
        unobserved.add_if(self.incomplete || hides_writes, "written_mb");
        let (all_bytes, ensemble_bytes) = self.peak_bytes;
        let ResourceUsage { cpu_s, memory_mb, written_mb } = share(None, all_bytes);
        let zookeeper = (ensemble_bytes > 0).then(|| share(Some(Role::ZooKeeper), ensemble_bytes));
        ClusterResourceUsage {
            cpu_s,
            memory_mb,
            written_mb,
            seconds: round_to_thousandths(elapsed.as_secs_f64()),
            zookeeper,
        }
    }
}

/// Rounds to three decimals, so that the value survives a JSON round trip.
fn round_to_thousandths(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

fn sample_servers(system: &dyn SystemUnderTest, seen: &Mutex<UsageSamples>, first: bool) {
    let Ok(servers) = system.servers_with_pids() else { return };
    let running: Vec<(Role, i32)> =
        servers.into_iter().filter_map(|(id, pid)| Some((id.role, pid?))).collect();
    let samples = running.iter().filter_map(|&(role, pid)| Some((role, pid, sample_process(pid)?)));
    let samples: Vec<_> = samples.collect();
    let mut seen = lock(seen);
    // Mark the resource usage totals as incomplete if a pid is unknown (0), or if a process could
    // not be read in the first sample. A failure in a later sample only means that the process has
    // just exited.
    seen.incomplete |=
        (first && samples.len() < running.len()) || running.iter().any(|(_, pid)| *pid == 0);
    seen.record_samples(&samples, first);
}

/// Returns `None` if the process has exited.
fn sample_process(pid: i32) -> Option<ProcessUsage> {
    Some(ProcessUsage {
        cpu_ticks: local_cluster::cpu_ticks(pid)?,
        resident_bytes: procinfo::resident_bytes(pid)?,
        written_bytes: procinfo::disk_written_bytes(pid),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_a_process_reports_its_resident_memory() {
        let usage = sample_process(std::process::id() as i32).unwrap();
        assert!(usage.resident_bytes > 100_000);
    }

    #[test]
    fn total_usage_includes_the_zookeeper_servers() {
        let usage = |seconds: u64, megabytes: u64| ProcessUsage {
            cpu_ticks: seconds * procinfo::ticks_per_second(),
            resident_bytes: megabytes * 1_000_000,
            written_bytes: None,
        };
        let (mut seen, mut unobserved) = (UsageSamples::default(), IncompleteMetrics::default());
        seen.record_samples(
            &[(Role::Broker, 1, usage(1, 10)), (Role::ZooKeeper, 2, usage(5, 90))],
            true,
        );
        seen.record_samples(
            &[(Role::Broker, 1, usage(2, 20)), (Role::ZooKeeper, 2, usage(8, 100))],
            false,
        );
        let cost = seen.total_usage(Duration::ZERO, &mut unobserved);
        let ensemble = cost.zookeeper.unwrap();
        assert_eq!([cost.cpu_s, cost.memory_mb], [4.0, 120.0]);
        assert_eq!([ensemble.cpu_s, ensemble.memory_mb], [3.0, 100.0]);
        assert_eq!(Vec::from_iter(unobserved.0), ["written_mb"]);
    }
}

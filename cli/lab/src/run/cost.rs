//! What the processes of a cluster use: processor time, memory, bytes written.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::cycle::Cost;
use crate::publisher::lock;
use crate::system::System;

/// A process that dies between two looks takes so much with it at most.
const INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    cpu_ticks: u64,
    resident_bytes: u64,
    written_bytes: u64,
}

/// First and last look at every process, by its pid.
#[derive(Debug, Default)]
struct Seen {
    processes: BTreeMap<i32, (Usage, Usage)>,
    resident_bytes_max: u64,
}

/// Looks at the servers' processes until it is dropped.
pub(super) struct Meter {
    system: Arc<dyn System>,
    begin: Instant,
    seen: Arc<Mutex<Seen>>,
    _looking: JoinSet<()>,
}

impl Meter {
    pub(super) fn begin(system: &Arc<dyn System>) -> Self {
        let seen = Arc::<Mutex<Seen>>::default();
        look(system.as_ref(), &seen, true);
        let mut looking = JoinSet::new();
        let (looked_at, noted) = (system.clone(), seen.clone());
        looking.spawn(async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                look(looked_at.as_ref(), &noted, false);
            }
        });
        Self { system: system.clone(), begin: Instant::now(), seen, _looking: looking }
    }

    pub(super) fn end(self) -> Cost {
        look(self.system.as_ref(), &self.seen, false);
        let seen = lock(&self.seen);
        let sum = |of: fn(&Usage) -> u64| -> f64 {
            seen.processes
                .values()
                .map(|(first, last)| of(last).saturating_sub(of(first)) as f64)
                .sum()
        };
        Cost {
            cpu_s: sum(|it| it.cpu_ticks) / procinfo::ticks_per_second() as f64,
            memory_mb: seen.resident_bytes_max as f64 / 1e6,
            written_mb: sum(|it| it.written_bytes) / 1e6,
            seconds: self.begin.elapsed().as_secs_f64(),
        }
    }
}

/// A process that was not there at the first look began at nothing.
fn look(system: &dyn System, seen: &Mutex<Seen>, first: bool) {
    let Ok(servers) = system.servers() else { return };
    let mut seen = lock(seen);
    let mut resident_bytes = 0;
    for pid in servers.into_iter().filter_map(|(_, pid)| pid) {
        let Some(usage) = usage(pid) else { continue };
        resident_bytes += usage.resident_bytes;
        let begin = if first { usage } else { Usage::default() };
        seen.processes.entry(pid).or_insert((begin, usage)).1 = usage;
    }
    seen.resident_bytes_max = seen.resident_bytes_max.max(resident_bytes);
}

/// `None` when it has ended.
fn usage(pid: i32) -> Option<Usage> {
    Some(Usage {
        cpu_ticks: cluster::cpu_ticks(pid)?,
        resident_bytes: procinfo::resident_bytes(pid)?,
        written_bytes: procinfo::written_bytes(pid).unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_seen_to_use_something() {
        let usage = usage(std::process::id() as i32).unwrap();
        assert!(usage.resident_bytes > 100_000);
    }
}

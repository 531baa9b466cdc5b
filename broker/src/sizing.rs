//! Defaults that scale with the machine: thread counts with its CPU cores, and memory budgets with
//! the process's memory limit.

use config::{Setting, Settings, setting};
use util::procinfo;

/// Pairs of (memory setting, divisor). Each setting's default is capped at the process's memory
/// limit divided by the divisor. With a limit of 2 GiB or more, no default is reduced.
const MEMORY_SHARES: [(Setting<i64>, u64); 5] = [
    (setting!("queued.max.request.bytes"), 8),
    (setting!("janus.queued.max.response.bytes"), 8),
    (setting!("log.cleaner.dedupe.buffer.size").allow_static(), 16),
    (setting!("fetch.max.bytes").widen_to_i64(), 32),
    (setting!("janus.log.tail.cache.bytes"), 64),
];
const BUDGET_BYTES_MIN: u64 = 1 << 20;
const FETCHERS_MAX: usize = 8;

/// The CPU and memory available to a process, within the limits of its cgroup.
#[derive(Clone, Copy, Debug)]
pub struct Resources {
    /// CPU cores.
    pub cores: usize,
    /// The memory limit, or `None` if it cannot be read.
    pub memory_bytes: Option<u64>,
}

impl Resources {
    /// Reads this process's limits from the operating system.
    pub fn of_process() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { cores, memory_bytes: procinfo::memory_limit_bytes() }
    }

    /// Scales the default thread counts and memory limits to these resources. Explicitly configured
    /// values are not changed.
    pub fn adapt_defaults(self, settings: &mut Settings) {
        settings.set_default(setting!("num.network.threads"), self.cores);
        settings.set_default(setting!("num.io.threads"), (2 * self.cores).max(8));
        settings.set_default(
            setting!("num.replica.fetchers"),
            (network_threads(settings) / 4).clamp(1, FETCHERS_MAX),
        );
        let Some(limit) = self.memory_bytes else { return };
        for (key, divisor) in MEMORY_SHARES {
            let full = Settings::default().get(key).unsigned_abs();
            settings.set_default(key, (limit / divisor).clamp(BUDGET_BYTES_MIN, full));
        }
    }
}

/// The worker threads of the broker's runtime.
pub fn network_threads(settings: &Settings) -> usize {
    settings.get(setting!("num.network.threads")).unsigned_abs() as usize
}

/// The threads for reads from disk, compaction and other file work.
pub fn blocking_threads(settings: &Settings) -> usize {
    (2 * network_threads(settings)).max(16)
}

/// Formats the thread counts and memory budgets as one log line.
pub(crate) fn format_threads_and_budgets(settings: &Settings) -> String {
    let threads = [
        setting!("num.network.threads").widen_to_i64(),
        setting!("num.io.threads").widen_to_i64().allow_static(),
        setting!("num.replica.fetchers").widen_to_i64().allow_static(),
    ];
    let keys = threads.into_iter().chain(MEMORY_SHARES.map(|(key, _)| key));
    keys.map(|key| format!("{key}={}", settings.get(key))).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adapted_settings(text: &str, cores: usize, memory_mib: u64) -> Settings {
        let mut settings = Settings::from_text(&format!("node.id=1\n{text}"), "file", &[]).unwrap();
        Resources { cores, memory_bytes: Some(memory_mib << 20) }.adapt_defaults(&mut settings);
        settings
    }

    fn threads(settings: &Settings) -> [i32; 3] {
        [
            setting!("num.network.threads"),
            setting!("num.io.threads").allow_static(),
            setting!("num.replica.fetchers").allow_static(),
        ]
        .map(|it| settings.get(it))
    }

    fn budgets_mib(settings: &Settings) -> [i64; 5] {
        MEMORY_SHARES.map(|(key, _)| settings.get(key) >> 20)
    }

    #[test]
    fn thread_counts_scale_with_the_cores() {
        assert_eq!(threads(&adapted_settings("", 2, 4096)), [2, 8, 1]);
        assert_eq!(threads(&adapted_settings("", 16, 4096)), [16, 32, 4]);
        assert_eq!(threads(&adapted_settings("", 96, 4096)), [96, 192, 8]);
    }

    #[test]
    fn budgets_shrink_with_the_memory_limit() {
        assert_eq!(budgets_mib(&adapted_settings("", 2, 65_536)), [256, 256, 128, 55, 32]);
        assert_eq!(budgets_mib(&adapted_settings("", 2, 256)), [32, 32, 16, 8, 4]);
        assert_eq!(budgets_mib(&adapted_settings("", 2, 1)), [1; 5]);
    }

    #[test]
    fn explicit_values_are_obeyed() {
        let text = "num.network.threads=24\nnum.io.threads=1\nqueued.max.request.bytes=-1";
        let settings = adapted_settings(text, 2, 256);
        assert_eq!(threads(&settings), [24, 1, 6]);
        assert_eq!(settings.get(setting!("queued.max.request.bytes")), -1);
        assert!(!settings.is_set(setting!("num.replica.fetchers")));
    }
}

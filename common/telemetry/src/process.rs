//! Process metrics from the operating system, named as in Prometheus's client libraries.

use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeMetrics};
use util::procinfo;

use crate::{MetricsPage, RecentReadings};

/// Collects the metrics of this process and its Tokio runtime.
#[derive(Debug)]
pub struct ProcessMetrics {
    started: f64,
    /// Earlier readings of the total busy time of the Tokio worker threads.
    busy: RecentReadings<Duration>,
}

impl Default for ProcessMetrics {
    fn default() -> Self {
        let started = util::clock::unix_time();
        Self { started: started.as_secs_f64(), busy: RecentReadings::new(Duration::ZERO) }
    }
}

impl ProcessMetrics {
    /// Writes the `process_*` metrics, omitting those that the operating system does not report.
    pub fn write(&self, page: &mut MetricsPage) {
        let pid = procinfo::own_pid();
        if let Some(stat) = procinfo::stat(pid) {
            let seconds = stat.cpu_ticks as f64 / procinfo::ticks_per_second() as f64;
            page.write_counter("process_cpu_seconds_total", "User and system CPU time", seconds);
            page.write_gauge(
                "process_virtual_memory_bytes",
                "Virtual memory size",
                stat.virtual_bytes,
            );
            page.write_gauge("process_threads", "Number of threads", stat.threads);
        }
        if let Some(bytes) = procinfo::resident_bytes(pid) {
            page.write_gauge("process_resident_memory_bytes", "Resident memory size", bytes);
        }
        if let Some(open) = procinfo::own_open_files() {
            page.write_gauge("process_open_fds", "Open file descriptors, including sockets", open);
        }
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        if let Some(limit) = limit {
            page.write_gauge("process_max_fds", "Maximum number of open file descriptors", limit);
        }
        page.write_gauge(
            "process_start_time_seconds",
            "Start time of the process, in seconds since the Unix epoch",
            self.started,
        );
    }

    /// Writes the Tokio runtime's metrics. Returns the fraction of the last one to two minutes for
    /// which its worker threads were idle.
    pub fn write_runtime(&self, page: &mut MetricsPage) -> f64 {
        let metrics = Handle::current().metrics();
        let (now, workers) = (Instant::now(), metrics.num_workers());
        let busy = busy_time(&metrics);
        page.write_counter(
            "janus_runtime_busy_seconds_total",
            "Total busy time of the worker threads",
            busy.as_secs_f64(),
        );
        page.write_gauge("janus_runtime_threads", "Number of worker threads", workers);
        page.write_gauge(
            "janus_runtime_queue_tasks",
            "Tasks queued for a worker thread",
            metrics.global_queue_depth(),
        );
        let (since, before) = self.busy.record_and_get_baseline(now, &busy);
        let wall = (now - since).as_secs_f64() * workers as f64;
        let worked = busy.saturating_sub(before).as_secs_f64();
        if wall > 0.0 { (1.0 - worked / wall).clamp(0.0, 1.0) } else { 1.0 }
    }
}

fn busy_time(metrics: &RuntimeMetrics) -> Duration {
    (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_metrics_report_resource_usage() {
        let mut page = MetricsPage::default();
        ProcessMetrics::default().write(&mut page);
        let text = page.finish();
        let value = |name: &str| -> f64 {
            let line = text.lines().find(|line| line.starts_with(&format!("{name} ")));
            line.unwrap_or_else(|| panic!("{name} is missing"))
                .split(' ')
                .nth(1)
                .unwrap()
                .parse()
                .unwrap()
        };
        assert!(value("process_resident_memory_bytes") > 100_000.0);
        assert!(value("process_open_fds") >= 3.0);
        assert!(value("process_cpu_seconds_total") >= 0.0);
        assert!(value("process_threads") >= 1.0);
        assert!(value("process_start_time_seconds") > 1.6e9);
    }
}

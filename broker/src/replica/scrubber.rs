//! The scrubber, which slowly reads all logs in the background to find corrupt batches while other
//! replicas still have intact copies. The `repair` module then replaces the corrupt batches.

use std::sync::Arc;
use std::time::Duration;

use config::{Settings, setting};
use metadata::BrokerId;
use metadata::deletion_defaults::broker_settings;
use mutants::RecoveryPath;
use partition_log::StorageError;
use tokio::time::{Instant, sleep};

use super::{Partition, ReplicaManager};
use crate::blocking;
use crate::control::ImagePublisher;
use crate::metrics::Metrics;

/// The number of bytes that the background corruption scan reads between two pauses.
const STEP_BYTES: usize = 1 << 20;
/// Each read counts as at least this many bytes toward the scan's rate limit, to account for the
/// cost of opening a small segment.
const STEP_BYTES_MIN: usize = 16 << 10;
/// The longest delay before the first corruption scan after startup. The delay keeps the scan from
/// slowing down a restarted broker's replication.
const START_DELAY_MAX: Duration = Duration::from_secs(600);
/// How often the background corruption scan checks for changed settings while it is idle.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(10);

pub struct Scrubber {
    /// The broker's static settings, which the dynamic configuration overrides.
    pub settings: Arc<Settings>,
    pub images: ImagePublisher,
    pub me: BrokerId,
    pub replicas: Arc<ReplicaManager>,
    pub metrics: Arc<Metrics>,
}

#[derive(Clone, Copy)]
struct Options {
    /// The scrubber's read rate limit (`janus.log.scrub.max.bytes.per.second`).
    bytes_per_second: u64,
    /// The interval between passes over all logs (`janus.log.scrub.interval.ms`).
    interval: Duration,
    read_at: Instant,
}

impl Scrubber {
    /// Periodically scans all logs for corruption, until the task is dropped.
    pub async fn run(self) {
        let (mut last_start, mut delay_max) = (Instant::now(), START_DELAY_MAX);
        loop {
            let mut options = self.options();
            let remaining = options.interval.min(delay_max).saturating_sub(last_start.elapsed());
            if options.bytes_per_second == 0 {
                sleep(SETTINGS_INTERVAL).await;
            } else if !remaining.is_zero() {
                sleep(remaining.min(SETTINGS_INTERVAL)).await;
            } else {
                (last_start, delay_max) = (Instant::now(), Duration::MAX);
                self.scrub_all(&mut options).await;
            }
        }
    }

    fn options(&self) -> Options {
        let settings = broker_settings(&self.settings, &self.images.load(), self.me);
        let interval_ms = settings.get(setting!("janus.log.scrub.interval.ms")).unsigned_abs();
        Options {
            bytes_per_second: settings
                .get(setting!("janus.log.scrub.max.bytes.per.second"))
                .unsigned_abs(),
            interval: Duration::from_millis(interval_ms),
            read_at: Instant::now(),
        }
    }

    async fn scrub_all(&self, options: &mut Options) {
        let mut partitions = self.replicas.all_open().to_vec();
        // Start the scan at a random partition, so that all logs are eventually covered even if the
        // broker keeps restarting before a scan completes.
        let first = rand::random_range(0..partitions.len().max(1));
        partitions.rotate_left(first);
        for partition in partitions {
            // Stop at the current log end offset, so that a growing log cannot stall the pass.
            let (mut offset, end) =
                (0, partition.read_log(|log, _| log.log_end_offset()).unwrap_or(0));
            while offset < end {
                match self.scrub_segment(&partition, offset, options).await {
                    _ if options.bytes_per_second == 0 => return,
                    Ok(Some(next)) => offset = next,
                    Ok(None) => break,
                    Err(error) => {
                        tracing::error!("{}: the scrubber {error}", partition.id);
                        self.metrics.scrub_errors.increment();
                        let next = partition
                            .read_log(|log, _| log.segment_base_offsets_from(offset).nth(1));
                        offset = next.flatten().unwrap_or(end);
                    }
                }
            }
        }
        self.metrics.scrub_passes.increment();
    }

    /// Scans the segment at `offset` for corruption. Returns the offset after the segment, or
    /// `None` at the end of the log.
    async fn scrub_segment(
        &self,
        partition: &Arc<Partition>,
        offset: i64,
        options: &mut Options,
    ) -> Result<Option<i64>, StorageError> {
        let planner = partition.clone();
        let planned = blocking::run(move || planner.plan_scan(offset)).await;
        let Some(mut check) = planned.unwrap_or(Ok(None))? else { return Ok(None) };
        while !check.is_done() {
            let step = blocking::run(move || check.scan_more(STEP_BYTES).map(|read| (check, read)));
            let Ok(step) = step.await else { return Ok(None) };
            let read;
            (check, read) = step?;
            self.metrics.scrubbed_bytes.add(read as u64);
            if options.read_at.elapsed() >= SETTINGS_INTERVAL {
                *options = self.options();
            }
            if options.bytes_per_second == 0 {
                return Ok(None);
            }
            let seconds = read.max(STEP_BYTES_MIN) as f64 / options.bytes_per_second as f64;
            sleep(Duration::from_secs_f64(seconds).min(START_DELAY_MAX)).await;
        }
        let next = check.offsets.end;
        self.metrics.scrub_errors.add(check.is_unopenable().into());
        let found = partition.record_scan(check);
        if found > 0 {
            mutants::mark_reached(RecoveryPath::ScrubberFinding);
            self.metrics.corrupt_ranges_found.add(found as u64);
        }
        Ok(Some(next))
    }
}

//! Waits for replicas to catch up. Growth of their logs counts as progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Result;
use util::words::plain_count_with_noun;

use crate::wait::{RetryState, WaitPolicy};
use crate::{Client, PartitionName};

/// How long to wait, after replicas have made progress, before measuring their log sizes again.
/// Each measurement lists all replicas of the lagging brokers.
const SIZES_INTERVAL: Duration = Duration::from_secs(2);
/// The delay before measuring the lagging replicas again, if their logs have not grown.
const SIZES_BACKOFF: Duration = Duration::from_millis(500);

/// The IDs of the brokers whose replicas are still catching up, by partition.
pub type LaggingReplicas = BTreeMap<PartitionName, Vec<i32>>;

#[derive(Debug)]
pub struct CatchUpTracker {
    wait: RetryState,
    fewest: usize,
    bytes: u64,
    measured_at: Instant,
}

impl CatchUpTracker {
    pub fn new(wait_policy: &WaitPolicy) -> Self {
        Self {
            wait: wait_policy.start(),
            fewest: usize::MAX,
            bytes: 0,
            measured_at: Instant::now(),
        }
    }

    /// The total size in bytes of the lagging replicas, as last measured.
    pub fn lagging_replica_bytes(&self) -> u64 {
        self.bytes
    }

    /// Waits for something other than a copy, within the same timeout.
    pub(crate) fn report_stall_or_time_out(&mut self, reason: &str) -> Result<()> {
        self.wait.report_stall_or_time_out(reason)
    }

    /// Checks the replicas in `behind` for progress. Fails if there was none within the timeout.
    pub async fn check_progress(
        &mut self,
        client: &mut Client,
        behind: &LaggingReplicas,
    ) -> Result<()> {
        if behind.len() < self.fewest {
            (self.fewest, self.bytes) = (behind.len(), 0);
            self.wait.record_progress();
        } else if self.wait.time_since_progress() >= SIZES_INTERVAL
            && self.measured_at.elapsed() >= SIZES_BACKOFF
        {
            let bytes = lagging_bytes(client, behind).await;
            self.measured_at = Instant::now();
            if bytes > self.bytes {
                self.bytes = bytes;
                self.wait.record_progress();
            }
        }
        self.wait.report_stall_or_time_out(&describe_lagging_replicas(behind))
    }
}

/// The total size of the lagging replicas. A broker that does not respond counts as zero.
async fn lagging_bytes(client: &Client, behind: &LaggingReplicas) -> u64 {
    let brokers: BTreeSet<i32> = behind.values().flatten().copied().collect();
    let mut total = 0;
    for (broker, disks) in client.disks_of(&Vec::from_iter(brokers)).await {
        let replicas = behind.iter().filter(|(_, brokers)| brokers.contains(&broker));
        total += replicas.filter_map(|(name, _)| disks.replicas.get(name)).sum::<u64>();
    }
    total
}

/// Describes a lagging partition and the brokers that are catching up, for a progress message.
fn describe_lagging_replicas(behind: &LaggingReplicas) -> String {
    let Some(((topic, partition), brokers)) = behind.first_key_value() else {
        return String::new();
    };
    let word = if brokers.len() == 1 { "broker" } else { "brokers" };
    let brokers: Vec<String> = brokers.iter().map(i32::to_string).collect();
    let more = match behind.len() - 1 {
        0 => String::new(),
        more => format!(", and {}", plain_count_with_noun(more, "more partition")),
    };
    format!("{topic}-{partition} is not in sync yet on {word} {}{more}", brokers.join(", "))
}

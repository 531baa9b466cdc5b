//! Helpers for the commands that reassign partitions: the `--throttle` flag, and plan and progress
//! output.

use admin_client::placement::Placement;
use admin_client::{Client, MoveProgress, ReplicaLayout};
use clap::Args;
use indicatif::ProgressBar;
use serde_json::{Value, json};
use util::UsageError;
use util::words::{brokers, bytes, plain_count_with_noun};

use crate::output::Output;

/// The minimum throttle in bytes per second. A lower value was most likely meant in another unit.
const RATE_MIN: u64 = 1000;

#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct ThrottleArgs {
    /// Bytes per second that each broker may send and receive for the reassignment, such as 50MB or 64MiB
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    pub(super) throttle: Option<u64>,
}

pub(super) fn parse_rate(text: &str) -> Result<u64, UsageError> {
    let size = text.strip_suffix("/s").unwrap_or(text);
    // Reject units that end in a lowercase `b`, because `Mb` may mean megabits.
    let parsed = parse_size::parse_size(size).ok().filter(|_| !size.ends_with('b'));
    let rate = parsed.filter(|it| (RATE_MIN..i64::MAX as u64).contains(it));
    rate.ok_or_else(|| {
        UsageError::new("expected bytes per second, at least 1kB, such as 50MB or 64MiB")
    })
}

pub(super) async fn add_disks_or_warn(
    output: &Output,
    client: &mut Client,
    layout: &mut ReplicaLayout,
) {
    let unread = client.add_disks(layout).await;
    if !unread.is_empty() {
        output.warn(format!("cannot read the partition sizes on {}", brokers(&unread)));
    }
}

pub(super) fn warn_of_fewer_racks(output: &Output, layout: &ReplicaLayout, moves: &[Placement]) {
    let affected: Vec<&Placement> =
        moves.iter().filter(|it| layout.reduces_rack_count(it)).collect();
    if let Some(first) = affected.first() {
        output.warn(format!(
            "the plan leaves {} in fewer racks, such as {}-{}",
            plain_count_with_noun(affected.len(), "partition"),
            first.topic,
            first.partition
        ));
    }
}

pub(super) fn plan_json(moves: &[Placement]) -> Vec<Value> {
    moves
        .iter()
        .map(|it| json!({ "topic": it.topic, "partition": it.partition, "replicas": it.replicas }))
        .collect()
}

/// Formats a partition and its target replicas as an indented line.
pub(super) fn format_placement(placement: &Placement) -> String {
    let replicas: Vec<String> = placement.replicas.iter().map(i32::to_string).collect();
    format!("\n  {}-{} to {}", placement.topic, placement.partition, replicas.join(","))
}

pub(super) fn show_progress(bar: &ProgressBar, progress: MoveProgress) {
    let copied = match progress.bytes_in_flight {
        0 => String::new(),
        copied => format!(", {} of them copied", bytes(copied)),
    };
    bar.set_message(format!(
        "reassigning {}{copied}",
        plain_count_with_noun(progress.partitions_left, "partition")
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_in_bytes_per_second() {
        for (text, rate) in [("100000", 100_000), ("1.5MB/s", 1_500_000), ("64MiB", 64 << 20)] {
            assert_eq!(parse_rate(text).unwrap(), rate);
        }
        for wrong in ["", "0", "50", "-1MB", "50Mb", "50Mbit", "1,5MB", "99999999999TB"] {
            assert!(parse_rate(wrong).is_err(), "{wrong}");
        }
    }
}

//! Tiered storage, alone and with the other features.

mod deletion;
mod features;
mod on_s3;
mod ownership;
mod reading;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tests::{Cluster, eventually, segments_in};

const QUICK: [&str; 5] = [
    "remote.log.manager.task.interval.ms=200",
    "janus.remote.object.bytes=1048576",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
];
const TIERED: [&str; 3] =
    ["remote.storage.enable=true", "segment.bytes=1048576", "local.retention.bytes=1"];

/// `more` names the bucket.
fn settings<'a>(more: &[&'a str]) -> Vec<&'a str> {
    QUICK.into_iter().chain(more.iter().copied()).collect()
}

fn bucket(cluster: &Cluster) -> PathBuf {
    cluster.data_dir().join("bucket")
}

/// The files below `directory`, in order.
fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    let mut files =
        Vec::from_iter(entries.flat_map(|it| if it.is_dir() { files(&it) } else { vec![it] }));
    files.sort();
    files
}

fn objects(cluster: &Cluster) -> Vec<PathBuf> {
    let mut keys = files(&bucket(cluster).join("tiers"));
    keys.retain(|it| it.parent().is_some_and(|it| it.ends_with("records")));
    keys
}

/// The report of `janus tier status`, whatever its exit status.
fn status(cluster: &Cluster, words: &str) -> Value {
    let output = cluster.janus(&format!("tier status -o json {words}")).run();
    serde_json::from_str(&output.stdout).unwrap_or_default()
}

fn segment_sizes(cluster: &Cluster, broker: i64, topic: &str) -> Vec<u64> {
    let segments = segments_in(&cluster.log_dir(broker).join(format!("{topic}-0")));
    segments.unwrap_or_default().iter().map(|it| it.bytes).collect()
}

fn local_bytes(cluster: &Cluster, broker: i64, topic: &str) -> u64 {
    segment_sizes(cluster, broker, topic).iter().sum()
}

/// Waits until the running brokers keep at most two segments of partition 0. Returns its status.
fn wait_until_tiered(cluster: &Cluster, topic: &str) -> Value {
    eventually("local retention has deleted the tiered segments", || {
        let status = status(cluster, topic);
        let mut brokers = status["brokers"].as_array()?.iter().filter_map(|it| it["id"].as_i64());
        let is_small = brokers.all(|it| segment_sizes(cluster, it, topic).len() <= 2);
        let tier = &status["tiers"][0];
        (is_small && tier["local_start_offset"].as_i64()? > 0).then(|| tier.clone())
    })
}

/// Writes transactions, of which some are aborted. Returns the number of committed records.
fn write(cluster: &Cluster, topic: &str, seed: usize, megabytes: usize) -> usize {
    let writer = cluster.python("tiered.py", &format!("write {seed} {megabytes} {topic}"));
    writer.run_successfully().trim().parse().unwrap()
}

/// The offset and the start of each committed record. A consumer that is reset fails.
fn read(cluster: &Cluster, topic: &str) -> Vec<String> {
    let words = format!("-C -t {topic} -o beginning -e -q -X auto.offset.reset=error -f %o/%s\\n");
    let records = shorten(&cluster.kcat(&words).run_successfully());
    assert!(records.iter().all(|it| it.contains("/committed ")), "an aborted record was read");
    records
}

fn shorten(lines: &str) -> Vec<String> {
    lines.lines().map(|it| it.trim_end_matches('x').to_owned()).collect()
}

fn wait_for_condition(cluster: &Cluster, name: &'static str, is_wanted: bool) -> String {
    cluster.allow_logged_error(name);
    let has_it = |status: &Value| status.to_string().contains(&format!("\"{name}\"")) == is_wanted;
    cluster.wait_for_status(&format!("the condition {name} is {is_wanted}"), has_it).to_string()
}

//! Damages each kind of file in a log directory in turn, and makes that replica the leader.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::campaign::Campaign;
use crate::coverage;
use crate::history::{self, Coverage, FileDamage, FileKind};

#[derive(clap::Args)]
pub struct Sweep {
    /// First random seed, which selects the damaged bytes.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Number of seeds for each kind of file and of damage. They alternate between a killed broker
    /// and a graceful shutdown.
    #[arg(long, default_value_t = 2)]
    count: u64,
}

impl Sweep {
    /// Returns whether every run passed, and damaged its kind of file.
    pub fn run(&self, campaign: &Campaign) -> Result<bool, String> {
        let kinds = FileKind::all().filter(|it| it.coverage() == Coverage::Swept);
        let damages = [FileDamage::Byte, FileDamage::BadSector];
        let cases = Vec::from_iter(kinds.flat_map(|kind| damages.map(|it| (kind, it))));
        let (runs, failures) = (cases.len() as u64 * self.count, AtomicU64::new(0));
        let is_in_time = campaign.run_in_parallel(0..runs, |worker, index| {
            let (kind, damage) = cases[(index / self.count) as usize];
            let text = history_text(kind, damage, self.from + index);
            let name = format!("{damage} {kind} with seed {}", self.from + index);
            let played = campaign.run_history(worker, &name, &history::parse(&text)?)?;
            if !played.passed {
                print!("{}  history:\n{text}", played.text);
            } else if !coverage::covers(&played.text, &format!("damaged-{kind}")) {
                println!("{name}: FAILED unreached: there was no such file");
            } else {
                return Ok(true);
            }
            Ok(failures.fetch_add(1, Relaxed) + 1 < campaign.max_failures as u64)
        })?;
        let failures = failures.into_inner();
        println!("{} kinds of files: {failures} of {runs} runs failed", cases.len() / 2);
        Ok(is_in_time && failures == 0)
    }
}

/// Broker 1 has led and followed a compacted and a transactional partition. Their files are damaged
/// while it is down. It returns, and the other two brokers hand both partitions over to it.
/// No record supersedes the tombstone of key 9, so the cleaner always has one to remove.
fn history_text(kind: FileKind, damage: FileDamage, seed: u64) -> String {
    let is_clean = seed.is_multiple_of(2) || kind.to_string() == ".kafka_cleanshutdown";
    let stop = if is_clean { "terminate" } else { "kill" };
    format!(
        "seed {seed}
controllers 1
overlap
set log.cleaner.backoff.ms 200
set log.retention.check.interval.ms 500
set replica.high.watermark.checkpoint.interval.ms 300
set janus.log.tail.cache.bytes 0
set janus.log.scrub.interval.ms 2000
set janus.log.scrub.max.bytes.per.second 1073741824
set transaction.state.log.num.partitions 1
topic a partitions 1 replicas 1,2,3 set internal.segment.bytes 1500 set index.interval.bytes 200 \
set cleanup.policy compact set min.cleanable.dirty.ratio 0.01 set delete.retention.ms 0
topic x partitions 1 replicas 1,2,3 set internal.segment.bytes 1500 set index.interval.bytes 200
client idempotent
  stream a/0 keys 5 every 30 in-flight 1
client idempotent
  transact p version 2 to x/0 count 40 hold 100 timeout 4000
client once
  erase a/0 key 9
  wait until 1500
  trim x/0 keep 20
  wait until 5500
  reread a/0 times 3 pause 300
fault at 500 lasts 100 terminate broker-1
fault at 3000 lasts 600 {stop} broker-1
fault at 3500 lasts 0 {damage} {kind} of a/0 on broker-1
fault at 3500 lasts 0 {damage} {kind} of x/0 on broker-1
fault at 3600 lasts 0 settle
fault at 4000 lasts 300 terminate broker-2
fault at 4600 lasts 300 terminate broker-3
"
    )
}

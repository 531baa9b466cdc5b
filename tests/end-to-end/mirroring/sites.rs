//! Two clusters, the commands of a mirror between them, and the comparison of their logs.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::ops::Range;
use std::path::PathBuf;

use kafka::ErrorCode;
use kafka::messages::FetchRequest;
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use records::BatchHeader;
use serde_json::Value;
use tests::{BackgroundProcess, Cluster, Mode, Program, eventually, with_cluster, with_cluster_in};

use crate::support::wire;

/// The `janus up` flags for one broker and one controller, for a cluster that needs no replication.
pub(super) const SMALL: [&str; 2] = ["--brokers 1", "--controllers 1"];
/// The last version of Fetch that names topics.
const FETCH_VERSION: i16 = 12;

#[derive(Clone, Copy)]
pub(super) struct Mirror<'a> {
    pub(super) name: &'a str,
    pub(super) source: &'a Cluster,
    pub(super) target: &'a Cluster,
}

/// Runs `test` with the target cluster in raft mode, and again in ZooKeeper mode. The source cluster is
/// always in raft mode.
pub(super) fn with_sites(source: &[&str], target: &[&str], test: impl Fn(Mirror<'_>)) {
    with_cluster(target, |target| {
        with_cluster_in(Mode::Raft, source, |source| test(Mirror { name: "m", source, target }));
    });
}

/// Like [`with_sites`] with two [`SMALL`] clusters, for a test that does not depend on the mode.
pub(super) fn with_small_sites(test: impl Fn(Mirror<'_>)) {
    with_cluster(&SMALL, |target| {
        with_cluster_in(Mode::Raft, &SMALL, |source| test(Mirror { name: "m", source, target }));
    });
}

impl<'a> Mirror<'a> {
    /// The mirror in the other direction.
    pub(super) fn reversed(self, name: &'a str) -> Self {
        Self { name, source: self.target, target: self.source }
    }

    pub(super) fn source_file(self) -> PathBuf {
        let path = self.target.scratch_dir().join("source.properties");
        fs::write(&path, format!("bootstrap.servers={}\n", self.source.bootstrap)).unwrap();
        path
    }

    /// Builds `janus mirror VERB NAME --source FILE WORDS`.
    pub(super) fn command(self, verb: &str, words: &str) -> Program {
        let command = self.target.janus(&format!("mirror {verb} {} --source", self.name));
        command.argument(self.source_file()).split_args(words)
    }

    pub(super) fn start_copier(self, words: &str) -> BackgroundProcess {
        self.command("run", words).start()
    }

    /// Runs a subcommand that takes `--source` and `--yes`, and parses its output.
    pub(super) fn confirm(self, verb: &str, words: &str) -> Value {
        let words = format!("--yes --timeout 90 -o json {words}");
        serde_json::from_str(&self.command(verb, &words).run_successfully()).unwrap()
    }

    pub(super) fn fail_over(self) -> Value {
        self.target.janus_json(&format!("mirror failover {} --yes", self.name))
    }

    /// Waits until the status of `topic` satisfies `wanted`, and returns it.
    pub(super) fn wait_for_topic(
        self,
        topic: &str,
        what: &str,
        wanted: impl Fn(&Value) -> bool,
    ) -> Value {
        let mut last = Value::Null;
        eventually(&format!("{topic}: {what}"), || {
            let status = self.target.janus(&format!("mirror status {} -o json", self.name)).run();
            let status: Value = serde_json::from_str(&status.stdout).ok()?;
            let found = status["mirrors"][0]["topics"].as_array()?.iter();
            let found = found.into_iter().find(|it| it["topic"] == topic)?;
            if (&found["state"], &found["problem"]) != (&last["state"], &last["problem"]) {
                eprintln!("{found}");
                last = found.clone();
            }
            wanted(found).then(|| found.clone())
        })
    }

    pub(super) fn wait_for_stop(self, topic: &str, reason: &str) -> Value {
        let stopped = self.wait_for_topic(topic, "it stops", |it| it["state"] == "stopped");
        assert_eq!(stopped["reason"], reason, "{stopped}");
        stopped
    }

    /// Waits until both clusters have the same batches, apart from their leader epochs.
    pub(super) fn wait_until_equal(self, topic: &str) {
        eventually(&format!("{topic} is equal in both clusters"), || {
            (logs(self.source, topic)? == logs(self.target, topic)?).then_some(())
        });
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Log {
    pub(super) offsets: Range<i64>,
    /// The batches that end in `offsets`, with leader epoch 0.
    pub(super) batches: Vec<Vec<u8>>,
}

impl Log {
    pub(super) fn headers(&self) -> impl Iterator<Item = BatchHeader> {
        self.batches.iter().map(|it| BatchHeader::parse(it).unwrap())
    }
}

/// What a consumer can fetch from each partition, or `None` if one does not serve now.
pub(super) fn logs(cluster: &Cluster, topic: &str) -> Option<Vec<Log>> {
    let listing = cluster.kcat("-L -J").run().stdout;
    let listing: Value = serde_json::from_str(&listing).ok()?;
    let found = listing["topics"].as_array()?.iter().find(|it| it["topic"] == topic)?;
    let partitions = found["partitions"].as_array()?.iter().map(|partition| {
        let leader =
            listing["brokers"].as_array()?.iter().find(|it| it["id"] == partition["leader"]);
        let mut stream = TcpStream::connect(leader?["name"].as_str()?).ok()?;
        let index = partition["partition"].as_i64()? as i32;
        let earliest = cluster.kcat(&format!("-Q -t {topic}:{index}:-2")).run().stdout;
        let start = earliest.split_whitespace().last()?.parse().ok()?;
        read_log(&mut stream, topic, index, start)
    });
    partitions.collect()
}

fn read_log(stream: &mut TcpStream, topic: &str, partition: i32, start: i64) -> Option<Log> {
    let mut log = Log { offsets: start..start, batches: Vec::new() };
    loop {
        let partitions = vec![FetchPartition {
            partition,
            fetch_offset: log.offsets.end,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
        let request = FetchRequest { topics, ..Default::default() };
        let response = wire::call(stream, &request, FETCH_VERSION);
        let fetched = response.responses.first()?.partitions.first()?;
        if fetched.error_code != ErrorCode::None.code() {
            return None;
        }
        let bytes = fetched.records.clone().unwrap_or_default().to_bytes();
        for (range, header) in records::batches(&bytes).map_while(Result::ok) {
            let mut batch = bytes[range].to_vec();
            records::set_partition_leader_epoch(&mut batch, 0);
            log.offsets.end = header.next_offset();
            log.batches.push(batch);
        }
        if log.offsets.end >= fetched.high_watermark {
            return Some(log);
        }
    }
}

/// A group's committed offset in each partition of the one topic that it reads.
pub(super) fn committed_offsets(cluster: &Cluster, group: &str) -> BTreeMap<i64, i64> {
    let described = cluster.janus(&format!("groups describe {group} -o json")).run().stdout;
    let described: Value = serde_json::from_str(&described).unwrap_or_default();
    let offsets = described["offsets"].as_array().into_iter().flatten();
    offsets.filter_map(|it| Some((it["partition"].as_i64()?, it["committed"].as_i64()?))).collect()
}

/// Produces the numbers in `values` to a partition, with a new idempotent producer.
pub(super) fn produce(cluster: &Cluster, topic: &str, partition: i32, values: Range<u32>) {
    let words = format!("-P -t {topic} -p {partition} -X enable.idempotence=true");
    cluster.kcat(&words).input(lines(values)).run_successfully();
}

pub(super) fn lines(values: Range<u32>) -> String {
    values.map(|it| format!("{it}\n")).collect()
}

/// The committed records of a topic in kcat's `format`, sorted.
pub(super) fn read(cluster: &Cluster, topic: &str, format: &str) -> Vec<String> {
    let words = format!("-C -t {topic} -o beginning -e -q -X fetch.wait.max.ms=10 -f {format}\\n");
    let mut records =
        Vec::from_iter(cluster.kcat(&words).run_successfully().lines().map(Into::into));
    records.sort();
    records
}

/// The values that [`read`] returns after these numbers were produced.
pub(super) fn sorted(values: impl IntoIterator<Item = u32>) -> Vec<String> {
    let mut values = Vec::from_iter(values.into_iter().map(|it| it.to_string()));
    values.sort();
    values
}

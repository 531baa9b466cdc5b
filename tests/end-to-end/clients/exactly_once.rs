//! Tests transactional Java and librdkafka producers while servers and producers are killed and the
//! mode is switched.
//!
//! Each producer writes consecutive numbers. A transaction writes `ID NUMBER NONCE` to three
//! partitions, and stores the next number as the offset of a group. Every fourth transaction has
//! the nonce `aborted`, and is aborted. After an error or a kill, the producer continues from the
//! stored offset. So `read_committed` consumers must see each number exactly three times.

use std::collections::{BTreeMap, BTreeSet};

use tests::{
    BackgroundProcess, Cluster, JavaClient, Mode, Program, print_uncaptured, quick_or_soak,
    with_cluster, with_cluster_in,
};

const PARTITIONS: usize = 6;
const COPIES: usize = 3;
const JAVA_IDS: [&str; 5] = ["java-0", "java-1", "java-2", "java-3", "java-4"];
const LIBRDKAFKA_IDS: [&str; 5] = ["rd-0", "rd-1", "rd-2", "rd-3", "rd-4"];

/// A child process with five transactional producers. It prints `committed ROUND VALUE` for each
/// commit. ROUND is the last line that it had read from stdin when the transaction began.
struct Producers<'a> {
    program: &'a dyn Fn() -> Program,
    process: BackgroundProcess,
}

impl<'a> Producers<'a> {
    fn start(program: &'a dyn Fn() -> Program) -> Self {
        Self { program, process: program().start() }
    }

    /// Kills and restarts the producer process, and returns the output of the killed one.
    fn restart(&mut self) -> Vec<String> {
        std::mem::replace(self, Self::start(self.program)).kill()
    }

    fn kill(self) -> Vec<String> {
        self.process.kill();
        self.process.close_stdin_and_wait().1
    }
}

/// Waits until each producer has begun and committed a transaction.
fn wait_for_commits(all: &mut [Producers<'_>], round: &str) {
    all.iter_mut().for_each(|it| it.process.write_stdin(format!("{round}\n").as_bytes()));
    for (producers, ids) in all.iter_mut().zip([JAVA_IDS, LIBRDKAFKA_IDS]) {
        let mut missing = ids.map(|id| format!("committed {round} {id} ")).to_vec();
        while !missing.is_empty() {
            let is_new = |line: &str| missing.iter().any(|it| line.starts_with(it));
            let line = producers.process.wait_for_line(&missing.join("or "), is_new);
            missing.retain(|it| !line.starts_with(it));
        }
    }
}

#[test]
fn transactions_are_atomic_through_kills_and_mode_switches() {
    let settings = ["transaction.state.log.num.partitions=6", "offsets.topic.num.partitions=6"];
    let java = JavaClient::compile("TransactionalCounters");
    match quick_or_soak(1, 2) {
        // One starting mode is enough, because the test switches modes.
        1 => with_cluster_in(Mode::ZooKeeper, &settings, |cluster| {
            check_exactly_once_under_faults(cluster, &java, 5)
        }),
        _ => {
            with_cluster(&settings, |cluster| check_exactly_once_under_faults(cluster, &java, 100))
        }
    }
}

fn check_exactly_once_under_faults(cluster: &Cluster, java: &JavaClient, kills: usize) {
    cluster.create_topic("counters", PARTITIONS as i32, &[]);
    let read = |words: &str| cluster.kcat("-C -t counters -o beginning -q").split_args(words);
    let mut reader =
        read("-u -E -X isolation.level=read_committed -X reconnect.backoff.max.ms=500").start();
    let java = || java.program(&cluster.bootstrap).split_args(&JAVA_IDS.join(" "));
    let python = |words: &str| cluster.python("transactional_counters.py", words);
    let librdkafka = || python("count").split_args(&LIBRDKAFKA_IDS.join(" "));
    let mut producers = [Producers::start(&java), Producers::start(&librdkafka)];
    let mut output = inject_faults(cluster, &mut producers, kills);
    output.extend(producers.into_iter().flat_map(Producers::kill));

    // Append an end record to each partition. The killed producers' transactions must time out: a
    // hanging one would hide these records or block offset fetches.
    for partition in 0..PARTITIONS {
        cluster
            .kcat(&format!("-P -t counters -p {partition} -X enable.idempotence=true"))
            .input("end\n")
            .run_successfully();
    }
    for _ in 0..PARTITIONS {
        reader.wait_for_line("end of a partition", |line| line == "end");
    }
    let ids = [JAVA_IDS, LIBRDKAFKA_IDS].concat();
    let offsets = python("offsets").split_args(&ids.join(" ")).run_successfully();
    assert_eq!(offsets.lines().count(), ids.len());

    let committed = count_values(&read("-e -X isolation.level=read_committed").run_successfully());
    assert!(
        count_values(&reader.output_so_far()) == committed,
        "a reader saw other records during the faults"
    );
    for (value, copies) in &committed {
        assert!(!value.ends_with("aborted"), "aborted read: {value}");
        assert_eq!(*copies, COPIES, "partial or duplicated transaction: {value}");
    }
    for (id, offset) in ids.iter().zip(offsets.lines()) {
        let numbers = committed
            .keys()
            .filter_map(|it| it.strip_prefix(id)?.split_whitespace().next()?.parse().ok());
        let mut numbers: Vec<u64> = numbers.collect();
        numbers.sort_unstable();
        assert_eq!(
            numbers,
            (0..offset.parse().unwrap()).collect::<Vec<u64>>(),
            "the numbers of {id}"
        );
    }
    for (_, value) in output.iter().filter_map(|it| it.strip_prefix("committed ")?.split_once(' '))
    {
        assert!(committed.contains_key(value), "lost transaction: {value}");
    }
    let aborted = count_values(&read("-e -X isolation.level=read_uncommitted").run_successfully())
        .len()
        - committed.len();
    assert!(aborted >= ids.len(), "only {aborted} aborted transactions are in the log");
    let errors: Vec<_> = output
        .iter()
        .filter_map(|it| Some(it.strip_prefix("restart ")?.split_once(' ')?.1))
        .collect();
    print_uncaptured(format!(
        "  {kills} kills: {} committed, {aborted} aborted, {} producer errors {:?}",
        committed.len(),
        errors.len(),
        BTreeSet::from_iter(&errors)
    ));
}

/// Kills servers and producers, and switches the mode twice. Returns the killed producers' output.
fn inject_faults(
    cluster: &Cluster,
    producers: &mut [Producers<'_>; 2],
    kills: usize,
) -> Vec<String> {
    let mut output = Vec::new();
    let other_mode = Mode::ALL.into_iter().find(|it| *it != cluster.mode).unwrap();
    let switches = BTreeMap::from([(kills / 3, other_mode), (kills * 2 / 3, cluster.mode)]);
    wait_for_commits(producers, "start");
    for kill in 0..kills {
        let round = kill.to_string();
        match kill % 5 {
            step @ (1 | 3) => {
                output.extend(producers[step / 2].restart());
                wait_for_commits(producers, &round);
            }
            step => {
                let topic = ["__transaction_state", "counters", "__consumer_offsets"][step / 2];
                let broker = cluster.kill(&format!("leader {topic} {}", kill % PARTITIONS));
                wait_for_commits(producers, &round);
                cluster.janus_json(&format!("start broker {broker}"));
                cluster.wait_until_in_sync();
                // Restore the preferred leaders. Otherwise one broker would soon lead everything,
                // and no transaction marker would cross the network.
                cluster.janus("topics elect").run();
            }
        }
        if let Some(mode) = switches.get(&kill) {
            assert_eq!(
                cluster.janus_json(&format!("mode switch --to {mode}"))["result"],
                "switched"
            );
        }
    }
    wait_for_commits(producers, "end");
    output
}

/// How often each value occurs in the output of kcat, which starts its own messages with `%`.
fn count_values(output: &str) -> BTreeMap<String, usize> {
    let mut copies = BTreeMap::new();
    for value in output.lines().filter(|line| *line != "end" && !line.starts_with('%')) {
        *copies.entry(value.to_owned()).or_default() += 1;
    }
    copies
}

#[test]
fn transactions_work_on_one_broker() {
    with_cluster(&["--brokers 1 --controllers 1"], |cluster| {
        cluster.janus_json("topics create orders");
        cluster
            .kcat("-P -t orders -m 60 -X transactional.id=payments")
            .input("paid\n")
            .run_successfully();
        let read =
            cluster.kcat("-C -t orders -o beginning -c 1 -q -X isolation.level=read_committed");
        assert_eq!(read.run_successfully(), "paid\n");
        assert!(
            cluster
                .janus("config get topic __transaction_state")
                .run_successfully()
                .contains("compact")
        );
        let error = cluster
            .janus("topics alter __transaction_state --partitions 60")
            .run()
            .expect_failure(1);
        assert!(error.contains("open transactions"), "{error}");
    });
}

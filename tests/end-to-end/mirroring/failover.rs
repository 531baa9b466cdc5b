//! Failovers and faults under an exactly-once application.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tests::{BackgroundProcess, Cluster, Mode, eventually, quick_or_soak};

use super::sites::{Log, Mirror, SMALL, logs, read, with_sites};

const TOPICS: [&str; 2] = ["inputs", "outputs"];
const ALL: &str = "--topics .*";
/// How often the copier and a broker of each cluster are killed.
const ROUNDS: usize = 20;

fn create_topics(cluster: &Cluster) {
    for topic in TOPICS {
        cluster.janus_json(&format!("topics create {topic} --partitions 3"));
    }
}

fn start_application(cluster: &Cluster) -> BackgroundProcess {
    let mut application = cluster.python("exactly_once_copy.py", "").start();
    wait_for_commits(&mut application);
    application
}

fn wait_for_commits(application: &mut BackgroundProcess) {
    for _ in 0..5 {
        application.wait_for_line("a commit", |it| it.starts_with("committed"));
    }
}

fn stop(application: BackgroundProcess) {
    let (status, output) = application.close_stdin_and_wait();
    assert!(status.success(), "{output:?}");
}

/// The application's committed offset in each partition of `inputs`.
fn committed_offsets(cluster: &Cluster) -> BTreeMap<i64, i64> {
    let described = cluster.janus("groups describe copy -o json").run().stdout;
    let described: serde_json::Value = serde_json::from_str(&described).unwrap_or_default();
    let offsets = described["offsets"].as_array().into_iter().flatten();
    offsets.filter_map(|it| Some((it["partition"].as_i64()?, it["committed"].as_i64()?))).collect()
}

/// Checks that every input below the group's offset has its output, and returns the outputs.
fn assert_no_input_is_skipped(cluster: &Cluster) -> Vec<String> {
    let (offsets, outputs) = (committed_offsets(cluster), read(cluster, "outputs", "%s"));
    let distinct = BTreeSet::from_iter(&outputs);
    let mut processed = 0;
    for input in read(cluster, "inputs", "%p,%o,%s") {
        let [partition, offset, value] = input.split(',').collect::<Vec<_>>()[..] else {
            panic!("{input}")
        };
        if offsets.get(&partition.parse().unwrap()) > Some(&offset.parse().unwrap()) {
            assert!(distinct.contains(&value.to_owned()), "{input} has no output: {offsets:?}");
            processed += 1;
        }
    }
    assert!(processed > 0, "no input is below {offsets:?}");
    outputs
}

/// A `read_committed` consumer reaches the end only if no transaction is open.
fn assert_no_transaction_hangs(cluster: &Cluster) {
    let stable = read_all_logs(cluster);
    for (partition, log) in stable[3..].iter().enumerate() {
        let query = format!("-Q -X isolation.level=read_committed -t outputs:{partition}:-1");
        let last_stable = cluster.kcat(&query).run_successfully();
        assert!(last_stable.trim().ends_with(&format!(" {}", log.offsets.end)), "{last_stable}");
    }
}

fn read_all_logs(cluster: &Cluster) -> Vec<Log> {
    let read = |topic| eventually("the partitions serve", || logs(cluster, topic));
    TOPICS.into_iter().flat_map(read).collect()
}

/// Loses the source while the application runs, and lets the application continue in the target.
/// The source then returns, and follows the target under the name `failback`.
fn fail_over_and_reverse<'a>(
    mirror: Mirror<'a>,
    copier: BackgroundProcess,
    failback: &'a str,
) -> (Mirror<'a>, BackgroundProcess) {
    let (lost, standby) = (mirror.source, mirror.target);
    let copied = committed_offsets(standby);
    let mut application = start_application(lost);
    eventually("newer offsets are copied", || {
        wait_for_commits(&mut application);
        (committed_offsets(standby) > copied).then_some(())
    });
    copier.kill();
    wait_for_commits(&mut application);
    lost.kill("broker 1");
    application.kill();

    assert_eq!(mirror.fail_over()["topics"], json!(TOPICS));
    assert_no_transaction_hangs(standby);
    assert_no_input_is_skipped(standby);
    stop(start_application(standby));
    assert_no_input_is_skipped(standby);

    lost.janus_json("start broker 1");
    let reversed = mirror.reversed(failback);
    let copier = reversed.start_copier("--topics .* --existing");
    TOPICS.iter().for_each(|it| drop(reversed.wait_for_stop(it, "unverified")));
    let (old, new) = (read_all_logs(lost), read_all_logs(standby));
    let resumed = reversed.confirm("resume", "");
    let mut removed = 0;
    for (index, (old, new)) in old.iter().zip(&new).enumerate() {
        let equal = old.batches.iter().zip(&new.batches).take_while(|(old, new)| old == new);
        let Some(first) = old.headers().nth(equal.count()) else { continue };
        let truncation = json!({
            "topic": TOPICS[index / 3],
            "partition": index % 3,
            "from_offset": first.base_offset,
            "to_offset": old.offsets.end,
        });
        assert!(resumed["truncations"].as_array().unwrap().contains(&truncation), "{resumed}");
        assert!(first.base_offset > 0);
        removed += 1;
    }
    assert!(removed > 0, "the source lost nothing");
    TOPICS.iter().for_each(|it| reversed.wait_until_equal(it));
    (reversed, copier)
}

/// There are three round trips under `make soak`.
#[test]
fn round_trips_end_with_equal_logs_and_copy_only_what_differs() {
    with_sites(&SMALL, &SMALL, |first| {
        create_topics(first.source);
        let mut copier = first.start_copier(ALL);
        let mut mirror = first;
        let names = [["back1", "forth1"], ["back2", "forth2"], ["back3", "forth3"]];
        for [back, forth] in names.into_iter().take(quick_or_soak(1, 3)) {
            let (reversed, failback) = fail_over_and_reverse(mirror, copier, back);
            let outputs = read(reversed.source, "outputs", "%s");
            reversed.confirm("promote", "");
            failback.kill();
            assert_eq!(assert_no_input_is_skipped(first.source), outputs);

            mirror = reversed.reversed(forth);
            copier = mirror.start_copier("--topics .* --existing");
            TOPICS.iter().for_each(|it| drop(mirror.wait_for_stop(it, "unverified")));
            let resumed = mirror.confirm("resume", "");
            let mut truncations = resumed["truncations"].as_array().unwrap().iter();
            assert!(truncations.all(|it| it["from_offset"] == it["to_offset"]), "{resumed}");
            TOPICS.iter().for_each(|it| mirror.wait_until_equal(it));
        }
    });
}

/// The last value of each key that has one.
fn committed_state(cluster: &Cluster) -> BTreeMap<String, String> {
    let words = "-C -t state -o beginning -e -q -Z -f %k=%s\\n";
    let records = cluster.kcat(words).run_successfully();
    let records = records.lines().map(|it| it.split_once('=').unwrap());
    let mut state = BTreeMap::from_iter(records.map(|(key, value)| (key.into(), value.into())));
    state.retain(|_, value| value != "NULL");
    state
}

/// Each round kills a broker on each side and the copier at once.
#[test]
#[ignore = "make soak"]
fn soak_logs_stay_equal_through_kills_on_both_sides_and_mode_switches() {
    let settings = ["log.cleaner.backoff.ms=100", "min.insync.replicas=2"];
    with_sites(&settings, &settings, |mirror| {
        let (source, target) = (mirror.source, mirror.target);
        create_topics(source);
        let compacted = ["cleanup.policy=compact", "segment.ms=500", "min.cleanable.dirty.ratio=0"];
        source.create_topic("state", 2, &compacted);
        let mut copier = mirror.start_copier(ALL);
        let mut application = start_application(source);
        let mut updates = source.python("transactions_from_stdin.py", "state").start();
        for round in 0..ROUNDS {
            for step in round * 10..round * 10 + 10 {
                let action = if step % 4 == 0 { "abort" } else { "commit" };
                let (set, deleted) = (step % 14, (step * 3 + 1) % 14);
                let writes = format!("{}:k{set}:{step} {}:k{deleted}:", set % 2, deleted % 2);
                updates.write_stdin(format!("{step} {action} {writes}\n").as_bytes());
            }
            mirror.wait_for_topic("outputs", "it is copied", |it| it["lag_records"].is_i64());
            source.kill(&format!("broker {}", round % 3 + 1));
            target.kill(&format!("broker {}", (round / 2) % 3 + 1));
            copier.kill();
            copier = mirror.start_copier(ALL);
            wait_for_commits(&mut application);
            for cluster in [source, target] {
                cluster.janus_json("start all");
                cluster.wait_until_in_sync();
            }
            if round % (ROUNDS / 2) == 0 {
                let is_raft = (target.mode == Mode::Raft) == (round == 0);
                let next = if is_raft { Mode::ZooKeeper } else { Mode::Raft };
                target.janus_json(&format!("mode switch --to {next}"));
            }
        }
        stop(updates);
        stop(application);
        TOPICS.iter().for_each(|it| mirror.wait_until_equal(it));
        mirror.confirm("promote", "");
        let state = committed_state(source);
        assert!(!state.is_empty());
        assert_eq!(committed_state(target), state);
        assert_eq!(committed_offsets(target), committed_offsets(source));
        let outputs = assert_no_input_is_skipped(target);
        assert_eq!(BTreeSet::from_iter(&outputs).len(), outputs.len(), "an output is repeated");
    });
}

//! Failovers and faults under an exactly-once application.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tests::{BackgroundProcess, Cluster, Mode, eventually, quick_or_soak};

use super::sites::{
    Log, Mirror, SMALL, committed_offsets, lines, logs, produce, read, sorted, with_sites,
    with_small_sites,
};

const TOPICS: [&str; 2] = ["inputs", "outputs"];
const GROUP: &str = "copy";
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

/// Checks that every input below the group's offset has its output, and returns the outputs.
fn assert_no_input_is_skipped(cluster: &Cluster) -> Vec<String> {
    let (offsets, outputs) = (committed_offsets(cluster, GROUP), read(cluster, "outputs", "%s"));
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
    let copied = committed_offsets(standby, GROUP);
    let mut application = start_application(lost);
    eventually("newer offsets are copied", || {
        wait_for_commits(&mut application);
        let mut offsets = committed_offsets(standby, GROUP).into_iter();
        offsets.any(|(partition, it)| it > *copied.get(&partition).unwrap_or(&0)).then_some(())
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

/// With `JANUS_SOAK` set, the mirror fails over and back three times.
#[test]
fn round_trips_end_with_equal_logs_and_copy_only_what_differs() {
    let aborts_soon = "transaction.abort.timed.out.transaction.cleanup.interval.ms=500";
    let settings = [SMALL[0], SMALL[1], aborts_soon];
    with_sites(&settings, &settings, |first| {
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

fn open_transaction(cluster: &Cluster, topic: &str) -> BackgroundProcess {
    cluster.janus_json(&format!("topics create {topic} --partitions 1"));
    let mut producer = cluster.python("open_transaction.py", topic).start();
    producer.wait_for_line("the transaction is open", |it| it == "open");
    producer
}

#[test]
fn a_transaction_that_is_open_when_its_topic_is_taken_over_still_commits() {
    with_small_sites(|mirror| {
        let (source, target) = (mirror.source, mirror.target);
        source.janus_json("topics create orders --partitions 1");
        let producer = open_transaction(target, "orders");
        let _copier = mirror.start_copier("--topics orders --existing");
        mirror.wait_for_stop("orders", "unverified");
        let failover = target.janus("mirror failover m --yes --timeout 1");
        for command in [failover, mirror.command("resume", "--yes --timeout 1")] {
            let error = command.run().expect_failure(1);
            assert!(
                error.contains("transaction 'orders' of this cluster is still open"),
                "{error}"
            );
        }
        stop(producer);
        assert_eq!(mirror.fail_over()["aborted_transactions"], json!([]));
        assert_eq!(read(target, "orders", "%s"), sorted(0..10));
    });
}

#[test]
fn a_group_whose_offsets_were_always_held_back_skips_nothing_after_a_failover() {
    with_small_sites(|mirror| {
        let (source, target) = (mirror.source, mirror.target);
        source.janus_json("topics create orders --partitions 1");
        produce(source, "orders", 0, 0..100);
        source.janus_json("topics delete-records orders --partition 0 --before 20 --yes");
        let _producer = open_transaction(source, "payments");
        let _copier = mirror.start_copier(ALL);
        // The second group appears while the copier waits with the offsets of the first.
        let groups = ["billing", "audit"];
        for group in groups {
            let consume = format!("consume orders --group {group} --from-beginning --max 20");
            source.janus(&consume).run_successfully();
            eventually("the target has the group", || committed_offsets(target, group).pop_first());
        }
        mirror.wait_until_equal("orders");
        mirror.fail_over();
        for group in groups {
            let next = format!("consume orders --group {group} --until-end");
            assert_eq!(target.janus(&next).run_successfully(), lines(20..100));
        }
    });
}

#[test]
fn a_transaction_that_is_open_in_the_source_is_not_reported_as_hanging() {
    with_small_sites(|mirror| {
        let _producer = open_transaction(mirror.source, "orders");
        let _copier = mirror.start_copier(ALL);
        mirror.wait_until_equal("orders");
        assert_eq!(mirror.target.janus_json("transactions list --hanging"), json!([]));
        assert_eq!(mirror.fail_over()["aborted_transactions"][0]["partition"], "orders-0");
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
#[ignore = "slow"]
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
            // Wait until this round's copier has fetched from the source, and has committed its
            // progress to the target.
            let began_ms = util::clock::now_ms();
            mirror.wait_for_topic("outputs", "it is copied", |it| {
                it["source_seen_ms"].as_i64() > Some(began_ms)
            });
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
        assert_eq!(committed_offsets(target, GROUP), committed_offsets(source, GROUP));
        let outputs = assert_no_input_is_skipped(target);
        assert_eq!(BTreeSet::from_iter(&outputs).len(), outputs.len(), "an output is repeated");
    });
}

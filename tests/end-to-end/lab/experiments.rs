//! Tests that `janus lab` injects faults and reports whether the records survived.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tests::{Mode, SHORT_TIMEOUTS, eventually, janus, print_uncaptured, with_cluster_in};

use crate::support::preload;

/// Raises the experiment's limit on write unavailability to a minute, because the test machine may
/// stall for longer than a failover.
fn with_relaxed_limit(experiment: &str) -> String {
    let limit = "write_gap_ms = 1000";
    assert!(experiment.contains(limit), "{experiment}");
    experiment.replace(limit, "write_gap_ms = 60000")
}

#[test]
fn a_leader_is_killed_and_reported_in_both_modes() {
    let folder = tempfile::tempdir().unwrap();
    let (file, out) = (folder.path().join("leader-kill.toml"), folder.path().join("out"));
    let experiment = fs::read_to_string("../tools/lab/experiments/leader-kill.toml").unwrap();
    // Disable automatic preferred leader election. It could move leadership back to the restarted
    // broker, and `check_replay` expects a different partition leader at the end.
    let settings = "\n[cluster.set]\n\"auto.leader.rebalance.enable\" = \"false\"\n";
    fs::write(&file, with_relaxed_limit(&experiment) + settings).unwrap();
    let run = |more: &str| {
        let run = janus(&format!("lab run --mode both --repeats 1 {more} -o json --out"));
        serde_json::from_str(&run.argument(&out).argument(&file).run_successfully()).unwrap()
    };
    let document: Value = run("");
    assert_eq!(document["verdict"], "pass", "{document:#}");
    for (run, mode) in document["runs"].as_array().unwrap().iter().zip(Mode::ALL) {
        assert_eq!(run["mode"], mode.to_string());
        assert!(run["acknowledged"].as_u64() > Some(1000), "{run:#}");
        let bad = ["lost", "duplicated", "reordered", "phantom"];
        assert!(bad.iter().all(|name| run[name] == 0), "{run:#}");
        assert!(run["group"]["gap_ms"].as_f64() > Some(0.0), "{run:#}");
        let phases = run["phases_ms"].as_object().unwrap();
        assert!(phases.len() == 7 && phases.values().all(Value::is_number), "{run:#}");
        print_uncaptured(format!("  {mode}: writes stood still for {} ms", run["write_gap_ms"]));
    }
    assert_eq!(document["timeouts"], "equal");
    assert_eq!(document["differences"], serde_json::json!([]));
    let conditions = &document["systems"][0]["conditions"];
    assert_eq!(conditions["profile"], "tuned");
    assert_eq!(conditions["producer"]["socket.timeout.ms"], "2000");
    assert_eq!(conditions["servers"]["group.initial.rebalance.delay.ms"], "300");
    let page = fs::read_to_string(out.join("report.html")).unwrap();
    assert!(page.contains("Pass") && page.len() < 300_000, "{} bytes", page.len());
    crate::lab::replay::check_replay(&out.join("report.html"));
    janus("lab check").argument(out.join("histories")).run_successfully();
    // Resuming a finished run repeats nothing and reports the same results.
    let again: Value = run("--resume");
    assert_eq!(again["runs"], document["runs"]);
}

#[test]
fn an_interrupted_run_stops_every_server_and_writes_a_partial_report() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("out");
    let temporary = folder.path().join("tmp");
    fs::create_dir(&temporary).unwrap();
    // The workload's clients outlive an interrupted run, and may call OpenSSL at any time.
    let late_call = preload::compile("late_openssl_call", "-lcrypto", folder.path());
    let run = janus("lab run zombie --out")
        .argument(&out)
        .env("TMPDIR", temporary.to_str().unwrap())
        .env("LD_PRELOAD", &late_call)
        .start();
    let servers = || {
        let clusters = fs::read_dir(&temporary).unwrap();
        let states =
            clusters.filter_map(|it| fs::read(it.ok()?.path().join("cluster/cluster.json")).ok());
        let servers = states.filter_map(|it| serde_json::from_slice::<Value>(&it).ok());
        servers
            .flat_map(|it| it["servers"].as_array().cloned().unwrap_or_default())
            .collect::<Vec<_>>()
    };
    let running = eventually("a broker is paused", || {
        let servers = servers();
        servers.iter().any(|server| process_state(server) == Some('T')).then_some(servers)
    });
    run.interrupt();
    let (status, output) = run.close_stdin_and_wait();
    assert_eq!(status.code(), Some(3), "nothing was judged; {status}:\n{}", output.join("\n"));
    assert!(running.len() == 6 && running.iter().all(|server| process_state(server).is_none()));
    let document: Value =
        serde_json::from_slice(&fs::read(out.join("report.json")).unwrap()).unwrap();
    assert_eq!((&document["interrupted"], &document["verdict"]), (&true.into(), &"unknown".into()));
    assert!(out.join("report.html").exists());
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0, "the clusters are removed");
}

/// The state of a process, as proc(5) names it; `None` when it has ended.
fn process_state(server: &Value) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", server["pid"])).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

#[test]
fn an_experiment_that_follows_the_comments_of_the_template_runs() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("mine.toml");
    janus("lab new").argument(&file).run_successfully();
    let written = fs::read_to_string(&file).unwrap();
    let mine = with_relaxed_limit(&written)
        .replace("\nrepeats = 3", "\nrepeats = 1")
        .replace("# seed = 7", "seed = 8");
    let more = "\n[[fault]]\nat_s = 1.5\npause = [\"controller active\"]\nfor_s = 1\n";
    assert_ne!(mine, written);
    fs::write(&file, mine + more).unwrap();
    let run = janus("lab run --mode zookeeper -o json --out").argument(folder.path().join("out"));
    let document: Value = serde_json::from_str(&run.argument(&file).run_successfully()).unwrap();
    assert_eq!((&document["verdict"], &document["seed"]), (&"pass".into(), &8.into()));
}

#[test]
fn an_interrupted_run_leaves_an_existing_cluster_healthy() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS], |cluster| {
        let folder = tempfile::tempdir().unwrap();
        let description = folder.path().join("ours.toml");
        let janus_binary = std::env::var("JANUS_BIN_DIR").unwrap() + "/janus";
        let command = |word: &str| {
            let data = cluster.data_dir();
            format!("{word} = \"{janus_binary} {word} broker {{id}} --data {}\"\n", data.display())
        };
        let commands: String = ["kill", "start", "pause", "resume"].map(command).concat();
        let text = format!(
            "name = \"Ours\"\nbootstrap = \"{}\"\nsession_ms = 3000\nbrokers = [1, 2, 3]\n{commands}",
            cluster.bootstrap
        );
        fs::write(&description, text).unwrap();
        let run = || {
            let run = janus("lab run zombie --mode none --beside").argument(&description);
            run.argument("--out").argument(folder.path().join("out"))
        };
        let refused = run().run().expect_failure(2);
        assert!(
            refused.contains("Ours is an existing cluster. Inject faults into its servers?"),
            "{refused}"
        );
        let run = run().split_args("--yes").start();
        let brokers = || cluster.status()["brokers"].as_array().unwrap().clone();
        eventually("a broker is paused", || {
            brokers().iter().any(|broker| process_state(broker) == Some('T')).then_some(())
        });
        assert!(cluster.janus_json("topics list").to_string().contains("lab-zombie-1"));
        run.interrupt();
        let (status, _) = run.close_stdin_and_wait();
        assert_eq!(status.code(), Some(3), "nothing was judged");
        assert!(brokers().iter().all(|broker| ![None, Some('T')].contains(&process_state(broker))));
        cluster.wait_until_in_sync();
        // Poll, because the broker that was paused may briefly still list the deleted topic.
        eventually("its topic is deleted", || {
            (!cluster.janus_json("topics list").to_string().contains("lab-")).then_some(())
        });
        assert!(folder.path().join("out/report.html").exists());
    });
}

/// Runs only the first fault experiment of `janus lab run campaigns`, because the full set takes hours.
#[test]
#[ignore = "slow"]
fn soak_campaigns_keep_a_table_of_what_has_passed_so_far() {
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("out");
    let run = janus("lab run campaigns --repeats 1 --out").argument(&out).start();
    let row = |mode: Mode| format!("| A leader is killed | {mode} | 1 of 1 |");
    let table = eventually("both modes have done the first campaign", || {
        let table = fs::read_to_string(out.join("campaigns.md")).ok()?;
        Mode::ALL.iter().all(|mode| table.contains(&row(*mode))).then_some(table)
    });
    // Assert the record counts instead of the overall pass or fail result, which also depends on
    // timing.
    for mode in Mode::ALL {
        let cells = table.lines().find_map(|line| line.strip_prefix(&row(mode))).unwrap();
        let counts: Vec<&str> = cells.split('|').map(str::trim).collect();
        assert!(counts[1].parse::<u64>().unwrap() > 0, "no record was acknowledged: {table}");
        assert_eq!(counts[2..6], ["0"; 4], "lost, duplicated, reordered, divergent: {table}");
    }
    run.interrupt();
    let (status, _) = run.close_stdin_and_wait();
    assert!(status.code().is_some(), "it ends in order");
}

/// Each mutant, an experiment that triggers it, and the violation that the checker must report.
const MISTAKES: [(&str, &str, &str); 4] = [
    // The followers are paused, which leaves the leader below `min.insync.replicas`. The leader is
    // then killed, and a resumed follower takes over.
    (
        "acknowledge-below-min-isr",
        "load = { partitions = 3, rate = 300 }
        [[fault]]
        at_s = 1
        pause = [\"broker 2\", \"broker 3\"]
        for_s = 8
        [[fault]]
        at_s = 7
        kill = \"broker 1\"
        for_s = 6",
        "duplicated",
    ),
    (
        "forget-producers",
        "load = { partitions = 3, rate = 1500 }
        [[fault]]
        at_s = 1
        pause = \"leader 0\"
        for_sessions = 1.5",
        "duplicated",
    ),
    (
        "ignore-leader-epoch",
        "[[fault]]
        at_s = 1
        pause = \"leader 0\"
        for_sessions = 1.5",
        "replicas_differ",
    ),
    // A leader cannot store the group's progress, and is then killed.
    (
        "confirm-before-write",
        "application = { input = \"jobs\", share_consumers = 3 }
        [[fault]]
        at_s = 1
        pause = \"broker 1\"
        for_s = 1.5
        [[fault]]
        at_s = 2
        kill = \"broker 2\"
        for_s = 2",
        "misdelivered",
    ),
];
/// How many lab runs may be needed to detect a mutant. A run detects it only if a record is in
/// flight when the fault occurs.
const MISTAKE_RUNS: u32 = 10;

#[test]
#[ignore = "needs the mutant servers"]
fn a_cluster_that_is_wrong_on_purpose_fails_and_the_record_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let built = PathBuf::from(std::env::var_os("JANUS_BIN_DIR").unwrap());
    let link = |from: &str, to: &str| {
        assert!(built.join(from).exists(), "run: make run NAME=mutant-servers");
        symlink(built.join(from), folder.path().join(to)).unwrap();
    };
    link("mutant-broker", "janus-broker");
    link("mutant-controller", "janus-controller");
    link("libdisk_faults.so", "libdisk_faults.so");
    for (mistake, experiment, found) in MISTAKES {
        let file = folder.path().join(format!("{mistake}.toml"));
        fs::write(&file, format!("about = \"{mistake}\"\nrepeats = 1\n{experiment}\n")).unwrap();
        let run = |seed: u32, made: &str| {
            let out = folder.path().join(format!("{mistake}-{seed}"));
            let run = janus(&format!("lab run --seed {seed} -o json --out")).argument(out);
            let run = run.argument(&file).env("JANUS_MISTAKE", made);
            let run = run.env("JANUS_BIN_DIR", folder.path().to_str().unwrap());
            let finished = run.timeout(Duration::from_secs(300)).run();
            let document: Value = serde_json::from_str(&finished.stdout)
                .unwrap_or_else(|error| panic!("{error}: {finished}"));
            (finished.status.code(), document["runs"][0].clone())
        };
        let (right, ran) = run(0, "");
        assert_eq!(right, Some(0), "without the mistake: {ran:#}");
        let bites = (1..=MISTAKE_RUNS).map(|seed| run(seed, mistake));
        let bitten = bites.into_iter().find(|(_, ran)| {
            let mut findings = ran["findings"].as_array().into_iter().flatten();
            ran[found].as_u64() > Some(0) || findings.any(|it| it["kind"] == found)
        });
        let (code, ran) = bitten.unwrap_or_else(|| panic!("{mistake}: nothing is {found}"));
        assert_eq!((code, &ran["verdict"]), (Some(1), &"fail".into()), "{ran:#}");
        let reasons = ran["reasons"].to_string();
        assert!(reasons.contains("offset"), "no record is named: {reasons}");
        print_uncaptured(format!("  {mistake}: {reasons}"));
    }
}

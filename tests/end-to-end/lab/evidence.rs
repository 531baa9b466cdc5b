//! Tests that `janus lab` reports only what it observed: a run with ineffective fault commands
//! never passes, data loss fails, and the report describes and reproduces the run.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{Mode, Program, SHORT_TIMEOUTS, binaries, janus, with_cluster_in};

const LIMIT: Duration = Duration::from_secs(400);
const LOAD: &str = "[load]\npartitions = 3\nrate = 20\nmembers = 0\n";

/// A temporary directory for the input files and results of `janus lab`.
struct LabDirectory(TempDir);

/// A finished `janus lab run`.
struct FinishedRun {
    status: Option<i32>,
    report: Value,
    directory: PathBuf,
}

impl FinishedRun {
    fn read_file(&self, name: &str) -> String {
        fs::read_to_string(self.directory.join(name)).unwrap()
    }

    #[track_caller]
    fn assert_verdict(&self, verdict: &str, reason: &str) {
        let status = match verdict {
            "pass" => 0,
            "fail" => 1,
            _ => 3,
        };
        let (found, reasons) =
            (&self.report["verdict"], self.report["runs"][0]["reasons"].to_string());
        assert_eq!((found, self.status), (&json!(verdict), Some(status)), "{reasons}");
        assert!(reasons.contains(reason), "{reasons}");
    }
}

impl LabDirectory {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// Writes an experiment file with a one-second fault and the settings in `more`. The file name
    /// is deliberately not a valid topic name.
    fn write_experiment(&self, fault: &str, more: &str) -> PathBuf {
        let text = format!(
            "about = 'x'\nrepeats = 1\n{LOAD}{more}\n[[fault]]\nat_s = 0.2\nfor_s = 1\n{fault}\n"
        );
        self.write("my test.toml", &text)
    }

    /// Writes the file that tells `janus lab` how to kill, start and pause the brokers of the
    /// cluster in `data`. Entries in `wrong` replace the working commands.
    fn write_cluster_file(
        &self,
        file: &str,
        bootstrap: &str,
        data: &Path,
        wrong: &[(&str, &str)],
    ) -> PathBuf {
        let honest = [
            ("name", "Staging"),
            ("kill", "JANUS kill broker {id}"),
            ("start", "JANUS start broker {id}"),
            ("pause", "JANUS pause broker {id}"),
            ("resume", "JANUS resume broker {id}"),
        ];
        let kept = honest.iter().filter(|(key, _)| wrong.iter().all(|(other, _)| other != key));
        let janus = format!("{}/janus --data {}", binaries().display(), data.display());
        let lines = kept
            .chain(wrong)
            .map(|(key, value)| format!("{key} = {}\n", json!(value.replace("JANUS", &janus))));
        let head = format!("bootstrap = '{bootstrap}'\nsession_ms = 3000\nbrokers = [1, 2, 3]\n");
        self.write(file, &(head + &lines.collect::<String>()))
    }

    /// Writes a `janus lab` cluster file with `up` and `down` commands, so that the lab creates and
    /// removes the cluster itself.
    fn write_disposable_cluster_file(&self, port: u16, wrong: &[(&str, &str)]) -> PathBuf {
        let bootstrap = [0, 1, 2].map(|it| format!("127.0.0.1:{}", port + it)).join(",");
        let up = format!(
            "JANUS up --detach --controllers 1 --port {port} --set auto.create.topics.enable=false"
        );
        let down = "JANUS down --wipe --yes";
        let wrong =
            wrong.iter().map(|(key, it)| (*key, it.replace("UP", &up).replace("DOWN", down)));
        let all: Vec<(&str, String)> =
            wrong.chain([("up", up.clone()), ("down", down.into())]).collect();
        let all: Vec<(&str, &str)> = all.iter().map(|(key, it)| (*key, it.as_str())).collect();
        self.write_cluster_file("system.toml", &bootstrap, &self.0.path().join("outside"), &all)
    }

    fn command(&self, experiment: &Path, out: &str, words: &str) -> Program {
        let run =
            janus(&format!("lab run {words} -o json --out")).argument(self.0.path().join(out));
        run.argument(experiment).timeout(LIMIT)
    }

    fn run_and_parse_report(&self, command: Program, out: &str) -> FinishedRun {
        let finished = command.run();
        let report =
            serde_json::from_str(&finished.stdout).unwrap_or_else(|it| panic!("{it}: {finished}"));
        FinishedRun { status: finished.status.code(), report, directory: self.0.path().join(out) }
    }

    fn run(&self, experiment: &Path, out: &str, words: &str) -> FinishedRun {
        self.run_and_parse_report(self.command(experiment, out, words), out)
    }

    fn run_on_external_cluster(
        &self,
        experiment: &Path,
        out: &str,
        system: &Path,
        words: &str,
    ) -> FinishedRun {
        self.run(
            experiment,
            out,
            &format!("--mode none --yes {words} --beside {}", system.display()),
        )
    }
}

#[test]
fn an_ineffective_kill_is_inconclusive_and_results_are_per_cluster() {
    with_cluster_in(Mode::Raft, &[SHORT_TIMEOUTS], |cluster| {
        let lab = LabDirectory::new();
        let describe = |file, wrong: &[_]| {
            lab.write_cluster_file(file, &cluster.bootstrap, &cluster.data_dir(), wrong)
        };
        let idle = describe("idle.toml", &[("kill", "true"), ("start", "true")]);
        let honest = describe("honest.toml", &[]);
        let experiment = lab.write_experiment("kill = 'leader 0'", "");
        let ran = lab.run_on_external_cluster(&experiment, "out", &idle, "");
        ran.assert_verdict("unknown", "still responded");
        assert!(!ran.read_file("report.html").contains("Every fault took effect"));
        assert!(ran.read_file("junit.xml").contains("<error type=\"unknown\""));
        let setup = &ran.report["systems"][0]["setup"];
        assert_eq!([&setup["brokers"], &setup["replication_factor"]], [3, 3], "{setup}");
        let beside = format!("--mode none --yes --beside {}", honest.display());
        let resumed =
            lab.command(&experiment, "out", &beside).split_args("--resume").run().expect_failure(2);
        assert!(resumed.contains("a different cluster description"), "{resumed}");
        let both = lab.command(&experiment, "both", &format!("{beside},{}", idle.display()));
        assert!(both.run().expect_failure(2).contains("the same name"));
        // `janus lab check` must pass, because the records are intact and it verifies nothing else.
        // Its output must mention that limit.
        let checked = janus("lab check").argument(&ran.directory).run().assert_success();
        assert!(checked.stderr.contains("verifies only the records"), "{checked}");
    });
}

#[test]
fn an_impossible_experiment_is_inconclusive_and_starts_no_cluster() {
    let lab = LabDirectory::new();
    let staging = lab.write_cluster_file("staging.toml", "127.0.0.1:1", lab.0.path(), &[]);
    let beside = format!("--yes --beside {}", staging.display());
    let cases = [
        ("cut = 'leader 0'", beside.as_str(), "network fault injection"),
        ("stop = 'leader 0'", &beside, "no `stop` command"),
        ("clock = 'leader 0'\nskew_ms = 5", &beside, "clock skew"),
        ("kill = 'zookeeper leader'", "--mode both", "no ZooKeeper servers"),
        ("kill = 'leader 3'", "", "no such partition"),
        ("kill = 'broker 4'", "", "no such broker"),
        ("kill = 'group coordinator'", "", "load.members"),
        ("kill = 'transaction coordinator'", "", "load.transaction_ms"),
    ];
    for (out, (fault, words, reason)) in cases.into_iter().enumerate() {
        let ran = lab.run(&lab.write_experiment(fault, ""), &out.to_string(), words);
        assert_eq!((ran.status, &ran.report["runs"]), (Some(3), &json!([])), "{fault}");
        assert!(ran.report["left_out"].to_string().contains(reason), "{:#}", ran.report);
        assert!(ran.read_file("junit.xml").contains("<error type=\"unknown\""));
    }
}

#[test]
fn a_short_fault_does_not_end_a_longer_one_and_the_group_is_timed() {
    let lab = LabDirectory::new();
    let more = "profile = 'default'\n[cluster]\nbrokers = 1\ncontrollers = 1\n\
                [limits]\nread_gap_ms = 2500\n\
                [[fault]]\nat_s = 0\npause = 'group coordinator'\nfor_s = 4";
    let ran =
        lab.run(&lab.write_experiment("pause = 'broker 1'", more), "out", "--set load.members=1");
    ran.assert_verdict("fail", "the consumer group stalled");
    assert!(ran.report["runs"][0]["write_gap_ms"].as_f64() > Some(2500.0), "{:#}", ran.report);
    assert_eq!(ran.report["events"].to_string().matches("restored").count(), 1);
    let producer = ran.report["systems"][0]["conditions"]["producer"].as_object().unwrap();
    assert!(producer.contains_key("enable.idempotence"), "{producer:?}");
    assert!(
        ["acks", "linger.ms", "socket.timeout.ms"].iter().all(|it| !producer.contains_key(*it)),
        "{producer:?}"
    );
}

#[test]
#[ignore = "slow"]
fn soak_retention_and_permitted_duplicates_are_no_failures() {
    let lab = LabDirectory::new();
    let retention = "--repeats 1 --set limits=none --set fault.at_s=5 --set load.topic.retention.ms=3000 \
                     --set load.topic.segment.ms=1000 --set cluster.set.log.retention.check.interval.ms=500";
    lab.run(Path::new("follower-kill"), "retention", retention).assert_verdict("pass", "");
    let retries = "--repeats 1 --set limits=none --set load.idempotence=false \
                   --set load.producer.max.in.flight=1 --set load.guarantee=at-least-once";
    let ran = lab.run(Path::new("leader-pause"), "retries", retries);
    ran.assert_verdict("pass", "");
    assert_eq!(ran.report["runs"][0]["anomalies"][0]["kind"], "duplicated");
}

#[test]
fn a_sweep_applies_each_value_and_the_page_shows_the_real_topic() {
    let lab = LabDirectory::new();
    let sweep = "acks = 1\n[cluster]\nbrokers = 2\ncontrollers = 1\nidle_partitions = 10\n\
                 [sweep]\nsetting = 'load.replication_factor'\nvalues = [1, 2]";
    let ran = lab.run(&lab.write_experiment("pause = 'leader 0'", sweep), "out", "--mode raft");
    assert_eq!((ran.status, &ran.report["verdict"]), (Some(0), &json!("pass")), "{:#}", ran.report);
    for replicas in [1, 2] {
        let page = ran.read_file(&format!("{replicas}-{replicas}/report.html"));
        let topic = format!(
            "replication factor {replicas}, <code>flush.messages=1</code>, <code>min.insync.replicas=1</code>"
        );
        for expected in ["2 brokers, 1 controller,", &topic, "<code>acks=1</code>"] {
            assert!(page.contains(expected), "{expected}");
        }
        let run: Value =
            serde_json::from_str(&ran.read_file(&format!("{replicas}-{replicas}/report.json")))
                .unwrap();
        assert!(run["systems"][0]["setup"]["cluster_partitions"].as_u64() >= Some(13), "{run:#}");
    }
    let outages = ran.report["plots"][0]["series"][0]["medians"].as_array().unwrap();
    assert!(outages.len() == 2 && outages.iter().all(Value::is_number), "{outages:?}");
    assert_eq!(ran.read_file("results.csv").lines().count(), 3);
    assert!(ran.read_file("outage.svg").starts_with("<svg xmlns="));
}

#[test]
#[ignore = "slow"]
fn soak_no_fault_that_misses_its_target_passes() {
    let next = "broker $(({id} % 3 + 1))";
    let on_next = |verb: &str| format!("JANUS {verb} {next}");
    let (kill, start, pause, resume) =
        (on_next("kill"), on_next("start"), on_next("pause"), on_next("resume"));
    let both = format!("JANUS kill broker {{id}}; {kill}");
    let restart = "restart = 'broker 1'";
    type Commands<'a> = &'a [(&'a str, &'a str)];
    let cases: [(&str, Commands<'_>, &str); 9] = [
        (
            "pause = 'leader 0'",
            &[("pause", "JANUS kill broker {id}"), ("resume", "JANUS start broker {id}")],
            "it was not paused",
        ),
        (
            "kill = 'leader 0'",
            &[("kill", "JANUS pause broker {id}"), ("start", "JANUS resume broker {id}")],
            "it did not exit",
        ),
        ("pause = 'leader 0'", &[("pause", "true"), ("resume", "true")], "still responded"),
        ("pause = 'leader 0'", &[("pause", &pause), ("resume", &resume)], "still responded"),
        ("kill = 'leader 0'", &[("kill", &kill), ("start", &start)], "still responded"),
        ("kill = 'leader 0'", &[("kill", &both)], "although it was not a target"),
        ("stop = 'leader 0'", &[("stop", "true"), ("start", "true")], "still responded"),
        (restart, &[("stop", "true"), ("start", "true")], "still responded"),
        ("kill = 'controllers'", &[], "no such servers"),
    ];
    for (fault, wrong, reason) in cases {
        let lab = LabDirectory::new();
        let experiment = lab.write_experiment(fault, "");
        if fault == restart {
            fs::write(
                &experiment,
                fs::read_to_string(&experiment).unwrap().replace("for_s = 1", ""),
            )
            .unwrap();
        }
        lab.run_on_external_cluster(
            &experiment,
            "out",
            &lab.write_disposable_cluster_file(23_000, wrong),
            "",
        )
        .assert_verdict("unknown", reason);
    }
}

#[test]
#[ignore = "slow"]
fn soak_a_start_command_that_wipes_data_never_passes() {
    let wipe =
        "find outside/broker-{id} -path '*/lab-*' -name '0*' -delete; JANUS start broker {id}";
    let lab = LabDirectory::new();
    let system = lab.write_disposable_cluster_file(24_000, &[("start", wipe)]);
    lab.run_on_external_cluster(
        &lab.write_experiment("kill = 'brokers'", ""),
        "wiped",
        &system,
        "",
    )
    .assert_verdict("fail", "");
    let system = lab.write_disposable_cluster_file(24_000, &[("start", "DOWN; UP")]);
    let ran = lab.run_on_external_cluster(
        &lab.write_experiment("kill = 'leader 0'", ""),
        "empty",
        &system,
        "",
    );
    ran.assert_verdict("fail", "no longer exists");
    let run = &ran.report["runs"][0];
    assert!(run["lost"] == run["acknowledged"] && run["lost"] != 0, "{run:#}");
}

#[test]
#[ignore = "slow"]
fn soak_a_correct_cluster_file_passes_and_the_printed_command_reproduces_a_failure() {
    let lab = LabDirectory::new();
    let name = ("name", "Kafka <staging> <img src=x onerror=window.hit=1>");
    let background =
        format!("{}/janus-broker outside/broker-{{id}}/server.properties &", binaries().display());
    let system = lab.write_disposable_cluster_file(25_000, &[name]);
    for (out, fault) in [("killed", "kill = 'leader 0'"), ("paused", "pause = 'leader 0'")] {
        let ran = lab.run_on_external_cluster(&lab.write_experiment(fault, ""), out, &system, "");
        ran.assert_verdict("pass", "");
        assert!(!ran.read_file("report.html").contains("<img"));
        assert_eq!(ran.report["systems"][0]["setup"]["controllers"], 1);
    }
    let limited = lab.write_experiment("kill = 'leader 0'", "[limits]\nwrite_gap_ms = 1");
    let ran = lab.run_on_external_cluster(
        &limited,
        "limited",
        &system,
        "--partitions 2 --timeouts equal --set load.rate=30",
    );
    ran.assert_verdict("fail", "exceeding the limit of 1 ms");
    fs::remove_file(limited).unwrap();
    let line = format!(
        "{}/{} -o json --out {}/again",
        binaries().display(),
        ran.report["runs"][0]["command"].as_str().unwrap(),
        lab.0.path().display()
    );
    let again = lab.run_and_parse_report(
        Program::new("sh").split_args("-c").argument(line).timeout(LIMIT),
        "again",
    );
    again.assert_verdict("fail", "exceeding the limit of 1 ms");
    assert_eq!(
        again.read_file("run.json"),
        ran.read_file("run.json").replace("my test", "experiment")
    );
    assert_eq!(again.read_file("systems.json"), ran.read_file("systems.json"));
    // Save the broker's pid to kill it later, because `janus down` does not stop a broker that this
    // custom start command launched.
    let start = format!("{background} echo $! > started");
    let system = lab.write_disposable_cluster_file(25_000, &[("start", &start)]);
    let ran = lab.run_on_external_cluster(
        &lab.write_experiment("kill = 'leader 0'", ""),
        "background",
        &system,
        "",
    );
    let started = fs::read_to_string(lab.0.path().join("started")).unwrap();
    Program::new("sh").split_args("-c").argument(format!("kill -9 {started}")).run();
    ran.assert_verdict("pass", "");
}

#[test]
#[ignore = "slow"]
fn soak_real_loss_fails_and_a_single_broker_passes() {
    let lab = LabDirectory::new();
    lab.run(&lab.write_experiment("unplug = 'brokers'", ""), "unplugged", "")
        .assert_verdict("fail", "");
    let one = lab.write_experiment("kill = 'broker 1'", "[cluster]\nbrokers = 1\ncontrollers = 1");
    let ran = lab.run(&one, "one", "");
    ran.assert_verdict("pass", "");
    assert!(ran.read_file("report.html").contains("1 broker, 1 controller,"));
    for (name, losing) in [("acks-loss", 0), ("unclean-election", 1)] {
        let ran = lab.run(Path::new(name), name, "--repeats 1");
        let all = ran.report["plots"][0]["series"].as_array().unwrap();
        assert_eq!((ran.status, all.len()), (Some(1), 2), "{:#}", ran.report);
        for lost in all.iter().map(|series| &series["medians"]) {
            assert!(lost[losing].as_f64() > Some(0.0) && lost[1 - losing] == 0.0, "{name}: {lost}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn soak_only_a_short_session_turns_stalls_into_failovers() {
    let words = "--repeats 1 --sweep cluster.session_timeout_ms=1000,8000";
    let ran = LabDirectory::new().run(Path::new("session-timeout"), "out", words);
    assert_eq!(ran.status, Some(0), "{:#}", ran.report);
    let all = ran.report["plots"][1]["series"].as_array().unwrap();
    assert_eq!(all.len(), 2);
    for failovers in all.iter().map(|series| &series["medians"]) {
        assert!(failovers[0].as_f64() >= Some(2.0) && failovers[1] == 0.0, "{failovers}");
    }
}

//! Each client library as a correct program and with each mistake that it can make, judged by the
//! lab and by the oracle. `tests/clients/applications/README.md` describes the programs.

use std::fs;
use std::path::Path;
use std::time::Instant;

use serde_json::Value;
use tests::{janus, print_uncaptured, quick_or_soak};

use super::applications::{LIMIT, run_lab, run_lab_expecting};
use super::oracle::{Harm, SAVE_TOPICS, real_harm, reported_harm};

const LOST_RESPONSE: &str = "lose_response = 'Produce'";
const LEADER_CRASH: &str = "kill = 'receiver'\nbefore = 'Produce'\nfor_s = 2";
const LEADER_ISOLATION: &str = "cut = 'receiver'\nbefore = 'Produce'\nfor_sessions = 1.8";
const LEADER_HANG: &str = "pause = 'receiver'\nbefore = 'Produce'\nfor_s = 12";
const CRASH_BEFORE_OUTPUT: &str = "kill = 'application'\nbefore = 'Produce'\nhold_s = 2\nfor_s = 0";
const CRASH_WITH_SLOW_OUTPUT: &str =
    "kill = 'application'\nbefore = 'Produce'\nhold_s = 6\nfor_s = 0";
const CRASH_AFTER_OUTPUT: &str = "kill = 'application'\nafter = 'Produce'\nfor_s = 0";
const CRASH_BEFORE_COMMIT: &str = "kill = 'application'\nbefore = 'OffsetCommit'\nfor_s = 0";
const CRASH_AFTER_TRANSACTION: &str = "kill = 'application'\nafter = 'EndTxn'\nfor_s = 0";
const WRITE_LIMIT_MS: u64 = 9000;

fn command(library: &str) -> String {
    let variable = |name| std::env::var(name).unwrap();
    match library {
        "librdkafka" | "aiokafka" => {
            format!("{} clients/applications/python/{library}_service.py", variable("JANUS_PYTHON"))
        }
        "java" => format!(
            "java -XX:TieredStopAtLevel=1 -cp {}:{}/* Service",
            variable("JANUS_APPLICATIONS"),
            variable("KAFKA_CLIENTS_LIBS")
        ),
        "kafkajs" => format!(
            "env NODE_PATH={}/node_modules node clients/applications/javascript/service.js",
            variable("JANUS_APPLICATIONS")
        ),
        go => format!("{}/{go}", variable("JANUS_APPLICATIONS")),
    }
}

/// One program, and what the lab must say about it.
#[derive(Clone, Copy)]
pub(crate) struct Case {
    pub library: &'static str,
    /// The shape and the mistake.
    pub arguments: &'static str,
    /// Each gets its own runs.
    pub faults: &'static [&'static str],
    /// The cause of the mistake, or its kind if it has none. `None` for a correct program.
    pub cause: Option<&'static str>,
    /// Whether the program claims only at-least-once delivery.
    pub may_duplicate: bool,
}

impl Case {
    fn is_pipeline(&self) -> bool {
        !self.arguments.starts_with("producer") && !self.arguments.starts_with("mailer")
    }

    fn write_limit_ms(&self) -> Option<u64> {
        (self.cause == Some("long_request_timeout") || self.arguments.ends_with("short-timeouts"))
            .then_some(WRITE_LIMIT_MS)
    }

    fn has_cause(&self, run: &Value) -> bool {
        let is_it = |it: &Value| {
            [&it["cause"], &it["kind"]].iter().any(|it| it.as_str() == self.cause && it.is_string())
        };
        run["findings"].as_array().unwrap().iter().any(is_it)
    }

    /// Runs each fault with `janus lab run`, and compares every repeat with the oracle.
    pub(crate) fn agrees_with_oracle(&self) {
        let topics = if self.is_pipeline() {
            "input = 'orders'\noutput = 'invoices'"
        } else {
            "topics = ['events']"
        };
        let allow = if self.may_duplicate { "['duplicated', 'reprocessed']" } else { "[]" };
        // Sarama queues a commit behind a fetch, and so commits once or twice a second.
        let backlog = if self.library == "sarama" { "input_backlog = 6" } else { "" };
        let limit =
            self.write_limit_ms().map(|it| format!("write_gap_ms = {it}")).unwrap_or_default();
        for fault in self.faults {
            let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
            let text = format!(
                "about = 'x'\nrepeats = {}\ncluster.controllers = 1\n[limits]\n{limit}\n[[fault]]\nat_s = 1\n{fault}\n\
                 [application]\n{topics}\nallow = {allow}\nexpire_sessions = true\n{backlog}\ntimeout_s = {}\nverify = {SAVE_TOPICS:?}",
                quick_or_soak(1, 3),
                if self.cause == Some("stopped") { quick_or_soak(10, 30) } else { 90 },
            );
            fs::write(&file, text).unwrap();
            let words = format!(
                "{} -- {} {}",
                file.path().display(),
                command(self.library),
                self.arguments
            );
            let (finished, runs, _out) = run_lab(&words, &[]);
            // A remedy may name a setting only if the application then passes.
            let remedies = runs.iter().flat_map(|it| it["findings"].as_array().unwrap());
            let remedy = remedies.filter_map(|it| it["remedy"].as_str()).next().unwrap_or_default();
            let settings = Vec::from_iter(remedy.split(' ').filter(|it| it.contains('=')));
            if !settings.is_empty() {
                run_lab_expecting("pass", &words, &settings);
            }
            for run in runs {
                let directory = Path::new(run["logs"].as_str().unwrap());
                let log = fs::read_to_string(directory.join("application.log")).unwrap();
                let context = format!("{fault}\n{}\n{log}", finished.stderr);
                assert!(run["incomplete"] == Value::Array(Vec::new()), "{context}");
                let mut harm = real_harm(directory, self.write_limit_ms());
                let reported = reported_harm(&run);
                // With acks=0, kafka-go gets no error that would make it refresh its metadata. It
                // then rejects records without sending them, which no proxy can see.
                if (self.library, self.arguments) == ("kafkago", "producer defaults")
                    && reported == [Harm::Lost].into()
                {
                    harm.remove(&Harm::Abandoned);
                }
                assert_eq!(reported, harm, "{context}");
                harm.retain(|it| *it != Harm::Duplicate || !self.may_duplicate);
                assert_eq!(
                    run["verdict"],
                    if harm.is_empty() { "pass" } else { "fail" },
                    "{context}"
                );
                // The defaults are right for some faults and wrong for others.
                if !self.arguments.ends_with("defaults") {
                    assert_eq!(
                        (harm.is_empty(), self.has_cause(&run)),
                        (self.cause.is_none(), self.cause.is_some()),
                        "{context}"
                    );
                }
            }
        }
    }

    /// Runs `janus lab test` with the topics and `options`, and returns its report.
    pub(crate) fn is_judged_by_lab_test(&self, options: &str) -> Value {
        let (out, began) = (tempfile::tempdir().unwrap(), Instant::now());
        let topics = if self.is_pipeline() {
            "--input-topic orders --output-topic invoices"
        } else {
            "--topics events"
        };
        let require =
            if self.may_duplicate && self.cause.is_none() { "--require at-least-once" } else { "" };
        let words =
            format!("{topics} {require} {options} -- {} {}", command(self.library), self.arguments);
        let finished = janus("lab test -o json --out")
            .argument(out.path())
            .split_args(&words)
            .timeout(LIMIT)
            .run();
        let report: Value = serde_json::from_str(&finished.stdout).expect(&finished.stderr);
        let mut runs = report["trials"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|it| it["runs"].as_array().unwrap());
        // A stall is explained, and fails only with a limit.
        let passes = matches!(self.cause, None | Some("long_request_timeout"))
            && (self.cause.is_none() || !self.may_duplicate);
        assert_eq!(finished.status.code(), Some(i32::from(!passes)), "{}", finished.stderr);
        assert_eq!(runs.any(|it| self.has_cause(it)), self.cause.is_some(), "{}", finished.stderr);
        let junit = fs::read_to_string(out.path().join("junit.xml")).unwrap();
        assert_eq!(junit.contains("<failure"), !passes, "{junit}");
        let answers = report["topics"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| format!("{}: {}", it["topic"], it["answer"]));
        let answers = Vec::from_iter(answers).join(", ");
        print_uncaptured(format!(
            "{} {}: {} s, {answers}",
            self.library,
            self.arguments,
            began.elapsed().as_secs()
        ));
        report
    }
}

/// Defines a module per library, and in it one per program, with a test of each command.
macro_rules! libraries {
    ($($library:ident { $($name:ident: $arguments:literal, $faults:expr, $cause:expr, $may_duplicate:literal;)+ })+) => {
        $(mod $library {
            $(mod $name {
                use super::super::*;

                const CASE: Case = Case {
                    library: stringify!($library),
                    arguments: $arguments,
                    faults: &$faults,
                    cause: $cause,
                    may_duplicate: $may_duplicate,
                };

                #[test]
                #[ignore = "slow"]
                fn soak_agrees_with_the_oracle() {
                    CASE.agrees_with_oracle();
                }

                #[test]
                #[ignore = "slow"]
                fn soak_is_judged_by_lab_test() {
                    let report = CASE.is_judged_by_lab_test("");
                    let library = report["topics"][0]["library"].as_str().unwrap_or_default();
                    assert_eq!(library.replace('_', ""), CASE.library);
                }
            })+
        })+
    };
}

const BROKER_FAULTS: [&str; 3] = [LOST_RESPONSE, LEADER_CRASH, LEADER_ISOLATION];

libraries! {
    java {
        defaults: "producer defaults", BROKER_FAULTS, None, false;
        no_idempotence: "producer no-idempotence", [LOST_RESPONSE], Some("no_idempotence"), false;
        weak_acks: "producer weak-acks", [LEADER_ISOLATION], Some("weak_acks"), false;
        no_retries: "producer no-retries", [LEADER_CRASH], Some("no_retry"), false;
        long_timeouts: "producer none", [LEADER_HANG], Some("long_request_timeout"), false;
        short_timeouts: "producer short-timeouts", [LEADER_HANG], None, false;
        mailer: "mailer none", [LEADER_HANG], None, false;
        mailer_gives_up: "mailer gives-up", [LEADER_HANG], Some("stopped"), false;
        at_least_once: "pipeline none", [CRASH_BEFORE_OUTPUT], None, true;
        no_transaction: "pipeline none", [CRASH_BEFORE_COMMIT], Some("no_transaction"), false;
        commit_first: "pipeline commit-first", [CRASH_BEFORE_OUTPUT], Some("commit_before_processing"), true;
        latest: "pipeline latest", [CRASH_BEFORE_OUTPUT], Some("reset_to_latest"), true;
        exactly_once: "transactions none", [CRASH_AFTER_TRANSACTION], None, false;
        offsets_outside: "transactions offsets-outside", [CRASH_AFTER_TRANSACTION], Some("offsets_outside_transaction"), false;
    }
    librdkafka {
        defaults: "producer defaults", BROKER_FAULTS, Some("no_idempotence"), false;
        idempotent: "producer short-timeouts", [LOST_RESPONSE, LEADER_HANG], None, false;
        no_idempotence: "producer no-idempotence", [LOST_RESPONSE], Some("no_idempotence"), false;
        weak_acks: "producer weak-acks", [LEADER_ISOLATION], Some("weak_acks"), false;
        no_retries: "producer no-retries", [LEADER_CRASH], Some("no_retry"), false;
        long_timeouts: "producer none", [LEADER_HANG], Some("long_request_timeout"), false;
        mailer: "mailer none", [LEADER_CRASH], None, false;
        mailer_gives_up: "mailer gives-up", [LEADER_HANG], Some("stopped"), false;
        mailer_exits: "mailer exits", [LEADER_CRASH], Some("stopped"), false;
        at_least_once: "pipeline none", [CRASH_BEFORE_OUTPUT], None, true;
        no_transaction: "pipeline none", [CRASH_BEFORE_COMMIT], Some("no_transaction"), false;
        commit_first: "pipeline commit-first", [CRASH_BEFORE_OUTPUT], Some("commit_before_processing"), true;
        auto_commit: "pipeline auto-commit", [CRASH_WITH_SLOW_OUTPUT], Some("commit_before_processing"), true;
        latest: "pipeline latest", [CRASH_BEFORE_OUTPUT], Some("reset_to_latest"), true;
        exactly_once: "transactions none", [CRASH_AFTER_TRANSACTION], None, false;
        offsets_outside: "transactions offsets-outside", [CRASH_AFTER_TRANSACTION], Some("offsets_outside_transaction"), false;
        resume: "resume none", [CRASH_AFTER_OUTPUT], None, false;
    }
    kafkajs {
        defaults: "producer defaults", BROKER_FAULTS, Some("no_idempotence"), false;
        idempotent: "producer short-timeouts", [LOST_RESPONSE, LEADER_HANG], None, false;
        no_idempotence: "producer no-idempotence", [LOST_RESPONSE], Some("no_idempotence"), false;
        weak_acks: "producer weak-acks", [LEADER_ISOLATION], Some("weak_acks"), false;
        no_retries: "producer no-retries", [LEADER_CRASH], Some("no_retry"), false;
        long_timeouts: "producer none", [LEADER_HANG], Some("long_request_timeout"), false;
        mailer: "mailer none", [LEADER_HANG], None, false;
        mailer_gives_up: "mailer gives-up", [LEADER_HANG], Some("stopped"), false;
        at_least_once: "pipeline none", [CRASH_BEFORE_OUTPUT], None, true;
        no_transaction: "pipeline none", [CRASH_BEFORE_COMMIT], Some("no_transaction"), false;
        commit_first: "pipeline commit-first", [CRASH_BEFORE_OUTPUT], Some("commit_before_processing"), true;
        latest: "pipeline latest", [CRASH_BEFORE_OUTPUT], Some("reset_to_latest"), true;
        exactly_once: "transactions none", [CRASH_AFTER_TRANSACTION], None, false;
        offsets_outside: "transactions offsets-outside", [CRASH_AFTER_TRANSACTION], Some("offsets_outside_transaction"), false;
    }
    kafkago {
        defaults: "producer defaults", [LEADER_CRASH, LEADER_ISOLATION], Some("weak_acks"), false;
        at_least_once_producer: "producer short-timeouts", [LOST_RESPONSE, LEADER_HANG], None, true;
        no_idempotence: "producer none", [LOST_RESPONSE], Some("no_idempotence"), false;
        weak_acks: "producer weak-acks", [LEADER_ISOLATION], Some("weak_acks"), true;
        no_retries: "producer no-retries", [LEADER_CRASH], Some("no_retry"), true;
        long_timeouts: "producer none", [LEADER_HANG], Some("long_request_timeout"), true;
        mailer: "mailer none", [LEADER_HANG], None, true;
        mailer_gives_up: "mailer gives-up", [LEADER_HANG], Some("stopped"), true;
        at_least_once: "pipeline none", [CRASH_BEFORE_OUTPUT], None, true;
        no_transaction: "pipeline none", [CRASH_BEFORE_COMMIT], Some("no_transaction"), false;
        commit_first: "pipeline commit-first", [CRASH_BEFORE_OUTPUT], Some("commit_before_processing"), true;
        latest: "pipeline latest", [CRASH_BEFORE_OUTPUT], Some("reset_to_latest"), true;
    }
    sarama {
        defaults: "producer defaults", BROKER_FAULTS, Some("weak_acks"), false;
        idempotent: "producer short-timeouts", [LOST_RESPONSE, LEADER_HANG], None, false;
        no_idempotence: "producer no-idempotence", [LOST_RESPONSE], Some("no_idempotence"), false;
        weak_acks: "producer weak-acks", [LEADER_ISOLATION], Some("weak_acks"), false;
        no_retries: "producer no-retries", [LEADER_CRASH], Some("no_retry"), false;
        long_timeouts: "producer none", [LEADER_HANG], Some("long_request_timeout"), false;
        mailer: "mailer none", [LEADER_HANG], None, false;
        mailer_gives_up: "mailer gives-up", [LEADER_HANG], Some("stopped"), false;
        at_least_once: "pipeline none", [CRASH_BEFORE_OUTPUT], None, true;
        no_transaction: "pipeline none", [CRASH_BEFORE_COMMIT], Some("no_transaction"), false;
        commit_first: "pipeline commit-first", [CRASH_BEFORE_OUTPUT], Some("commit_before_processing"), true;
        latest: "pipeline latest", [CRASH_BEFORE_OUTPUT], Some("reset_to_latest"), true;
        exactly_once: "transactions none", [CRASH_AFTER_TRANSACTION], None, false;
        offsets_outside: "transactions offsets-outside", [CRASH_AFTER_TRANSACTION], Some("offsets_outside_transaction"), false;
    }
    aiokafka {
        defaults: "producer defaults", BROKER_FAULTS, Some("weak_acks"), false;
        idempotent: "producer short-timeouts", [LOST_RESPONSE, LEADER_HANG], None, false;
        no_idempotence: "producer no-idempotence", [LOST_RESPONSE], Some("no_idempotence"), false;
        weak_acks: "producer weak-acks", [LEADER_ISOLATION], Some("weak_acks"), false;
        no_retries: "producer no-retries", [LEADER_HANG], Some("no_retry"), false;
        long_timeouts: "producer none", [LEADER_HANG], Some("long_request_timeout"), false;
        mailer: "mailer none", [LEADER_HANG], None, false;
        mailer_gives_up: "mailer gives-up", [LEADER_HANG], Some("stopped"), false;
        at_least_once: "pipeline none", [CRASH_BEFORE_OUTPUT], None, true;
        no_transaction: "pipeline none", [CRASH_BEFORE_COMMIT], Some("no_transaction"), false;
        commit_first: "pipeline commit-first", [CRASH_BEFORE_OUTPUT], Some("commit_before_processing"), true;
        latest: "pipeline latest", [CRASH_BEFORE_OUTPUT], Some("reset_to_latest"), true;
        exactly_once: "transactions none", [CRASH_AFTER_TRANSACTION], None, false;
        offsets_outside: "transactions offsets-outside", [CRASH_AFTER_TRANSACTION], Some("offsets_outside_transaction"), false;
    }
}

/// Runs a franz-go program three times with its mistake, which must fail with `cause`, and three
/// times corrected.
fn check_franz_go(experiment: &str, program: &str, cause: &str) {
    let words = format!("{experiment} --repeats 3 -- {}", command(program));
    for run in run_lab_expecting("fail", &words, &["mistaken"]).0 {
        assert_eq!(run["findings"][0]["cause"], cause, "{run:#}");
        assert!(!run["findings"][0]["remedy"].to_string().contains('='), "{run:#}");
    }
    run_lab_expecting("pass", &words, &["corrected"]);
}

#[test]
#[ignore = "slow"]
fn soak_franz_go_with_acks_1() {
    check_franz_go("leader-cut --set application.topics=payments", "payments", "weak_acks");
}

#[test]
#[ignore = "slow"]
fn soak_franz_go_that_resets_to_the_latest_offset() {
    check_franz_go(
        "application-kill --mode zookeeper --set application.input=orders",
        "audit",
        "reset_to_latest",
    );
}

fn librdkafka(
    arguments: &'static str,
    faults: &'static [&'static str],
    cause: Option<&'static str>,
) -> Case {
    Case { library: "librdkafka", arguments, faults, cause, may_duplicate: false }
}

#[test]
fn a_consumer_that_dies_beside_a_living_producer_fails() {
    librdkafka("mailer exits", &[LEADER_CRASH], Some("stopped")).agrees_with_oracle();
}

#[test]
fn a_pipeline_that_resumes_from_its_last_output_passes() {
    librdkafka("resume none", &[CRASH_AFTER_OUTPUT], None).agrees_with_oracle();
}

#[test]
fn a_deployment_of_two_instances_loses_what_they_commit_at_sigterm() {
    let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    let text = "about = 'x'\nrepeats = 1\ncluster.controllers = 1\n[[fault]]\nat_s = 1\nrestart = 'application'\n\
        [application]\ninput = 'orders'\noutput = 'invoices'\ntokens = true\ninstances = 2\ntimeout_s = 15\nallow = ['reprocessed']";
    fs::write(&file, text).unwrap();
    let words = format!(
        "{} --mode zookeeper -- {} buffer none",
        file.path().display(),
        command("librdkafka")
    );
    let (runs, _out) = run_lab_expecting("fail", &words, &[]);
    let finding = &runs[0]["findings"][0];
    assert!(finding["kind"] == "unprocessed" && finding["occasion"].is_null(), "{:#}", runs[0]);
}

#[test]
fn lab_test_finds_a_producer_that_gives_up() {
    let report = librdkafka("producer no-retries", &[], Some("no_retry"))
        .is_judged_by_lab_test("--hang-s 0");
    assert_eq!(
        [&report["topics"][0]["topic"], &report["topics"][0]["guarantee"]],
        ["events", "at most once"]
    );
}

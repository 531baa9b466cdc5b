//! Switches between ZooKeeper and raft mode under heavy load, and while servers are killed.
//!
//! `make run NAME=switches` runs 20 switches; without `JANUS_SWITCHES` there are only a few. Every test is
//! started in each mode, so both directions are covered.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Client};
use kafka::messages::create_topics::CreatableTopic;
use kafka::messages::delete_topics::DeleteTopicState;
use kafka::messages::{CreateTopicsRequest, DeleteTopicsRequest};
use kafka::{ErrorCode, Request};
use lab::load::{LoadOptions, RunningWorkload};
use serde_json::Value;
use tests::{Cluster, Mode, eventually, janus, print_uncaptured, quick_or_soak, with_cluster};

use crate::support::load::{assert_no_violations, under_custom_load, wait_for_acknowledgements};

/// How many seconds the load runs before the first mode switch, as a baseline.
const QUIET_SECONDS: u64 = 3;
/// How many mode switches are interrupted by a kill. Each kind of kill runs twice, once per switch
/// direction.
const DEATHS: usize = 6;
/// The interval between topic changes.
const CHANGES_INTERVAL: Duration = Duration::from_millis(100);
/// The test keeps one in this many of the topics that it creates, and deletes the others.
const TOPICS_FOR_EACH_THAT_STAYS: usize = 5;

fn other_mode(mode: Mode) -> Mode {
    match mode {
        Mode::Raft => Mode::ZooKeeper,
        Mode::ZooKeeper => Mode::Raft,
    }
}

fn switch_count() -> usize {
    let given = std::env::var("JANUS_SWITCHES").ok();
    given.map_or(quick_or_soak(2, 4), |given| given.parse().expect("JANUS_SWITCHES is a number"))
}

/// The process IDs of all brokers and controllers.
fn server_pids(cluster: &Cluster) -> Vec<Value> {
    let status = cluster.status();
    let servers = ["brokers", "controllers"].map(|kind| status[kind].as_array().unwrap().clone());
    servers.concat().into_iter().map(|server| server["pid"].clone()).collect()
}

/// Switches the mode, and returns the length of the metadata freeze in milliseconds.
fn switch(cluster: &Cluster, load: &RunningWorkload, to: Mode) -> Option<i64> {
    load.start_phase(&format!("switch to {to}"));
    let switched = cluster.janus_json(&format!("mode switch --to {to}"));
    assert_eq!(switched["result"], "switched", "{switched}");
    assert_eq!(switched["to"], to.to_string(), "{switched}");
    assert_eq!(switched["leaderless_partitions"], 0, "{switched}");
    wait_for_acknowledgements(load);
    // `freeze_ms` is absent if the responding controller was elected after the switch.
    switched["freeze_ms"].as_i64()
}

/// A background task that keeps creating and deleting topics.
struct TopicChurn {
    stop: Arc<AtomicBool>,
    changing: JoinHandle<TopicChurnStats>,
}

#[derive(Debug, Default)]
struct TopicChurnStats {
    accepted: usize,
    longest: Duration,
    /// Non-retriable errors.
    errors: Vec<String>,
    stay: BTreeSet<String>,
}

impl TopicChurn {
    fn begin(bootstrap: &str) -> Self {
        let (stop, bootstrap) = (Arc::<AtomicBool>::default(), bootstrap.to_owned());
        let stopped = stop.clone();
        let changing = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(churn_topics_until_stopped(&bootstrap, &stopped))
        });
        Self { stop, changing }
    }

    fn end(self) -> TopicChurnStats {
        self.stop.store(true, Ordering::Relaxed);
        self.changing.join().unwrap()
    }
}

async fn churn_topics_until_stopped(bootstrap: &str, stop: &AtomicBool) -> TopicChurnStats {
    let mut changes = TopicChurnStats::default();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let name = format!("meanwhile-{number}");
        let topic = CreatableTopic {
            name: name.as_str().into(),
            num_partitions: 3,
            replication_factor: 3,
            ..Default::default()
        };
        let create =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 5000, validate_only: false };
        let code = |answer: &kafka::messages::CreateTopicsResponse| answer.topics[0].error_code;
        changes.call_with_retries(bootstrap, &create, code, ErrorCode::TopicAlreadyExists).await;
        tokio::time::sleep(CHANGES_INTERVAL).await;
        if number % TOPICS_FOR_EACH_THAT_STAYS == 0 {
            changes.stay.insert(name);
            continue;
        }
        let topic = DeleteTopicState { name: Some(name.as_str().into()), ..Default::default() };
        let delete = DeleteTopicsRequest {
            topics: vec![topic],
            topic_names: vec![name.as_str().into()],
            timeout_ms: 5000,
        };
        let code = |answer: &kafka::messages::DeleteTopicsResponse| answer.responses[0].error_code;
        changes
            .call_with_retries(bootstrap, &delete, code, ErrorCode::UnknownTopicOrPartition)
            .await;
        tokio::time::sleep(CHANGES_INTERVAL).await;
    }
    changes
}

impl TopicChurnStats {
    /// Retries a request as a client would. `done_before` is the error that means that an earlier
    /// attempt succeeded but its response was lost.
    async fn call_with_retries<R: Request + std::fmt::Debug>(
        &mut self,
        bootstrap: &str,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
        done_before: ErrorCode,
    ) {
        let (begin, mut unanswered) = (Instant::now(), false);
        loop {
            let answer = async {
                Client::connect(&Bootstrap::plaintext(bootstrap))
                    .await?
                    .call_controller(request)
                    .await
            };
            match answer.await.map(|answer| ErrorCode::from(code(&answer))) {
                Ok(ErrorCode::None) => break,
                Ok(error) if unanswered && error == done_before => break,
                Ok(error) if !error.retriable() => {
                    self.errors.push(format!("{error} for {request:?}"));
                    return;
                }
                // Treat these errors as an unknown outcome: a broker that lost the controller
                // cannot tell whether the request was applied.
                Ok(error) => {
                    unanswered |=
                        matches!(error, ErrorCode::RequestTimedOut | ErrorCode::NotController);
                }
                Err(_) => unanswered = true,
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.accepted += 1;
        self.longest = self.longest.max(begin.elapsed());
    }
}

#[test]
fn a_loaded_cluster_switches_there_and_back_without_a_restart() {
    with_cluster(&[], |cluster| {
        let (mut before, mut frozen_ms) = (server_pids(cluster), Vec::new());
        let topics = TopicChurn::begin(&cluster.bootstrap);
        let rate = quick_or_soak(3_000, 10_000) as u32;
        let heavy = |options| LoadOptions { rate, ..options };
        let result = under_custom_load(heavy, cluster, |load| {
            load.start_phase("quiet");
            let quiet = load.acknowledged_count() + QUIET_SECONDS * u64::from(rate);
            eventually("a quiet time", || (load.acknowledged_count() > quiet).then_some(()));
            let mut mode = cluster.mode;
            for number in 0..switch_count() {
                mode = other_mode(mode);
                // Run the middle mode switch while a broker is down.
                let lacks_broker = number == switch_count() / 2;
                if lacks_broker {
                    load.start_phase("broker 2 dies");
                    cluster.kill("broker 2");
                    wait_for_acknowledgements(load);
                }
                frozen_ms.push(switch(cluster, load, mode));
                if lacks_broker {
                    load.start_phase("broker 2 is back");
                    cluster.janus_json("start broker 2");
                    cluster.wait_until_in_sync();
                    wait_for_acknowledgements(load);
                    let after = server_pids(cluster);
                    before[1] = after[1].clone();
                }
                assert_eq!(cluster.status()["mode"], mode.to_string());
            }
        });
        let changes = topics.end();
        print_uncaptured(format!("  nobody decided for {frozen_ms:?} ms"));
        assert!(frozen_ms.iter().any(Option::is_some), "nobody tells how long a switch takes");
        print_uncaptured(format!(
            "  {} records sent, {} acknowledged; {} changes of topics, the longest took {} ms",
            result.sent,
            result.verdict.acknowledged,
            changes.accepted,
            changes.longest.as_millis()
        ));
        assert_no_violations(&result);
        assert_eq!(result.sent, result.verdict.acknowledged, "a client was told of an error");
        assert!(changes.errors.is_empty(), "{:?}", changes.errors);
        let listed = cluster.janus_json("topics list");
        let names = listed.as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap());
        let names = names.filter(|name| name.starts_with("meanwhile-")).map(str::to_owned);
        assert_eq!(names.collect::<BTreeSet<_>>(), changes.stay);
        assert_eq!(server_pids(cluster), before, "a server was restarted");

        // Servers must restart in the cluster's current mode, despite their outdated config files.
        let mode = other_mode(cluster.mode);
        if switch_count().is_multiple_of(2) {
            cluster.janus_json(&format!("mode switch --to {mode}"));
        }
        cluster.janus_json("down");
        cluster.janus_json("up --detach");
        assert_eq!(cluster.wait_until_in_sync()["mode"], mode.to_string());
        cluster.create_topic("restarted", 3, &[]);
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_switch_survives_the_death_of_any_server() {
    let folder = tempfile::tempdir().unwrap();
    let run = format!(
        "lab run switch-kills --mode raft --repeats {DEATHS} --set limits=none -o json --out"
    );
    let run = janus(&run).argument(folder.path().join("out")).timeout(Duration::from_secs(600));
    let document: Value = serde_json::from_str(&run.run_successfully()).unwrap();
    assert_eq!(document["verdict"], "pass", "{document:#}");
    assert_eq!(document["runs"].as_array().unwrap().len(), DEATHS);
}

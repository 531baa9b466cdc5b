//! Checks the critical paths in lab reports: the steps add up to the outage, and halving a timeout
//! shortens the step that names it. Also checks that `janus explain` reports the same steps.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tests::{Browser, Mode, eventually, janus, print_uncaptured, with_cluster};

const LIMIT: Duration = Duration::from_secs(3600);
const LIGHT_LOAD: &str = "load.partitions = 4\nload.rate = 50\nload.members = 0";
const RANDOM: &str = include_str!("../../../tools/lab/experiments/random.toml");

fn fault(action: &str, seconds: u32) -> String {
    format!("[[fault]]\nat_s = 1\n{action}\nfor_s = {seconds}\n")
}

fn lab(directory: &Path, mode: Mode, experiment: &str) -> tests::Program {
    let file = directory.join("experiment.toml");
    fs::write(&file, format!("about = 'x'\n{LIGHT_LOAD}\n{experiment}")).unwrap();
    let lab =
        janus(&format!("lab run -o json --mode {mode} --out")).argument(directory.join("out"));
    lab.argument(file).timeout(LIMIT)
}

fn repeats(mode: Mode, experiment: &str) -> Vec<Value> {
    let directory = tempfile::tempdir().unwrap();
    let finished = lab(directory.path(), mode, experiment).run();
    let report: Value = serde_json::from_str(&finished.stdout).expect(&finished.stderr);
    report["runs"].as_array().unwrap().clone()
}

fn steps(path: &Value) -> impl Iterator<Item = &Value> {
    path["steps"].as_array().unwrap().iter()
}

fn total_ms<'a>(steps: impl IntoIterator<Item = &'a Value>) -> f64 {
    let length = |it: &Value| it["to_us"].as_f64().unwrap() - it["from_us"].as_f64().unwrap();
    steps.into_iter().map(length).sum::<f64>() / 1000.0
}

/// Checks that the steps add up to the outage, and returns whether little of it is unexplained.
pub(super) fn is_explained(run: &Value) -> bool {
    let (path, outage_ms) = (&run["critical_path"], run["outage_ms"].as_f64().unwrap());
    assert!((total_ms(steps(path)) - outage_ms).abs() <= 20.0, "{outage_ms}: {path:#}");
    total_ms(steps(path).filter(|it| it["phase"] == "unexplained"))
        < f64::max(20.0, outage_ms / 20.0)
}

fn check_random_pairs(mode: Mode) {
    let of_quorum = ["kill", "pause", "cut"]
        .map(|it| fault(&format!("spread_s = 1\n{it} = 'quorum leader'"), 5));
    // A switch would leave the later repeats in the other mode.
    let others = RANDOM.split("[[fault]]").skip(1).filter(|it| !it.contains("switch"));
    let faults = String::from_iter(others.map(|it| format!("[[fault]]{it}")).chain(of_quorum));
    let runs = repeats(mode, &format!("repeats = 50\ndraw = 2\n{faults}"));
    let unexplained = Vec::from_iter(runs.iter().filter(|it| !is_explained(it)));
    print_uncaptured(format!(
        "{mode}: {} of {} explained",
        runs.len() - unexplained.len(),
        runs.len()
    ));
    let paths = Vec::from_iter(unexplained.iter().map(|it| it["critical_path"].to_string()));
    assert!(runs.len() == 50 && unexplained.len() <= 2, "{paths:#?}");
}

#[test]
#[ignore = "timed"]
fn timed_random_pairs_of_faults_are_explained_with_raft() {
    check_random_pairs(Mode::Raft);
}

#[test]
#[ignore = "timed"]
fn timed_random_pairs_of_faults_are_explained_with_zookeeper() {
    check_random_pairs(Mode::ZooKeeper);
}

/// Runs `experiment` with `VALUE` replaced by `value` and by half of it. The steps that name
/// `setting` must shrink by a fifth.
fn check_halving(mode: Mode, setting: &str, value: u32, experiment: &str) {
    let [whole, half] = [value, value / 2].map(|value| {
        let runs = repeats(mode, &experiment.replace("VALUE", &value.to_string()));
        let named = runs
            .iter()
            .flat_map(|it| steps(&it["critical_path"]))
            .filter(|it| it["settings"][0] == setting);
        let outages_ms: f64 = runs.iter().filter_map(|it| it["outage_ms"].as_f64()).sum();
        (
            total_ms(named),
            outages_ms,
            Vec::from_iter(runs.iter().map(|it| it["critical_path"]["steps"].to_string())),
        )
    });
    print_uncaptured(format!("{setting}: {:.0} ms at {value}, {:.0} ms at half", whole.0, half.0));
    assert!(whole.0 > 0.0 && half.0 < 0.8 * whole.0 && half.1 < whole.1, "{whole:#?} {half:#?}");
}

macro_rules! halving {
    ($($name:ident: $mode:ident, $setting:literal, $value:literal, $settings:literal, $faults:expr;)+) => {$(
        #[test]
        #[ignore = "timed"]
        fn $name() {
            check_halving(Mode::$mode, $setting, $value, &format!("{}\n{}", $settings, $faults));
        }
    )+};
}

halving! {
    timed_halving_the_broker_session: Raft, "broker.session.timeout.ms", 4000,
        "repeats = 1\ncluster.set = { 'broker.session.timeout.ms' = VALUE }", fault("pause = 'leader 0'", 6);
    timed_halving_the_session_of_a_brokers_znode: ZooKeeper, "zookeeper.session.timeout.ms", 4000,
        "repeats = 1\ncluster.set = { 'zookeeper.session.timeout.ms' = VALUE, 'broker.session.timeout.ms' = 9000 }\n\
         load.client = { 'socket.timeout.ms' = 1000 }", fault("pause = 'leader 0'", 7);
    timed_halving_the_session_of_the_controllers_znode: ZooKeeper, "zookeeper.session.timeout.ms", 4000,
        "repeats = 1\nmeasure = 'admin'\ncluster.set = { 'zookeeper.session.timeout.ms' = VALUE }", fault("pause = 'controller active'", 7);
    timed_halving_the_election_timeout: Raft, "controller.quorum.election.timeout.ms", 3000,
        "repeats = 1\nmeasure = 'admin'\ncluster.set = { 'controller.quorum.election.timeout.ms' = VALUE }", fault("pause = 'controller active'", 7);
    timed_halving_the_heartbeat_interval: Raft, "broker.heartbeat.interval.ms", 4000,
        "repeats = 3\nmeasure = 'admin'\ncluster.set = { 'broker.heartbeat.interval.ms' = VALUE, 'broker.session.timeout.ms' = 18000 }",
        fault("pause = 'controller active'", 9);
    timed_halving_the_sync_limit: ZooKeeper, "syncLimit", 8,
        "repeats = 1\nmeasure = 'admin'\ncluster.zookeeper_sync_limit = VALUE\ncluster.session_timeout_ms = 6000", fault("pause = 'quorum leader'", 9);
    timed_halving_the_lag_time: Raft, "replica.lag.time.max.ms", 2400,
        "repeats = 1\ncluster.set = { 'replica.lag.time.max.ms' = VALUE, 'broker.session.timeout.ms' = 9000 }", fault("cut = 'broker 1'\nfrom = 'broker 2'", 6);
    timed_halving_the_session_of_a_silent_follower: Raft, "broker.session.timeout.ms", 4000,
        "repeats = 1\ncluster.set = { 'broker.session.timeout.ms' = VALUE }", fault("cut = 'broker 1'\nfrom = 'broker 2'", 8);
    timed_halving_the_request_timeout: Raft, "socket.timeout.ms", 10000,
        "repeats = 1\nload.client = { 'socket.timeout.ms' = VALUE, 'topic.metadata.refresh.interval.ms' = 300000 }", fault("pause = 'leader 0'", 14);
    timed_halving_the_backoff: Raft, "retry.backoff.ms", 8000,
        "repeats = 1\nload.producer = { 'retry.backoff.ms' = VALUE, 'retry.backoff.max.ms' = 8000 }", fault("pause = 'leader 0'", 15);
    timed_halving_the_longest_backoff: Raft, "retry.backoff.max.ms", 8000,
        "repeats = 1\nload.producer = { 'retry.backoff.ms' = 9000, 'retry.backoff.max.ms' = VALUE }", fault("pause = 'leader 0'", 15);
}

/// Compares the steps of `janus explain` with those of the lab for the same fault. Meanwhile the
/// brokers' clocks are 5 s ahead, and afterwards all servers are restarted without that skew.
fn check_against_lab(mode: Mode, action: &str, target: &str) {
    const COMPARED: [&str; 6] = ["detect", "store", "elect", "load", "decide", "commit"];
    let directory = tempfile::tempdir().unwrap();
    let is_broker = target.starts_with("leader");
    let measure = if is_broker { "writes" } else { "admin" };
    let experiment = format!(
        "repeats = 1\nmeasure = '{measure}'\n[[fault]]\nat_s = 0\nclock = 'brokers'\nskew_ms = 5000\nfor_s = 60\ntransient = true\n{}",
        fault(&format!("{action} = '{target}'"), 5)
    );
    let mut running = lab(directory.path(), mode, &experiment)
        .env("TMPDIR", directory.path().to_str().unwrap())
        .start();
    let data = eventually("the lab's cluster", || {
        let entries = fs::read_dir(directory.path()).unwrap().flatten();
        entries.map(|it| it.path().join("cluster")).find(|it| it.exists())
    });
    let command = |words: &str| janus(words).argument("--data").argument(&data);
    let explain = || {
        let listed = command("explain --list -o json").run().stdout;
        let listed = serde_json::from_str::<Value>(&listed).ok()?;
        let number = &listed["failovers"].as_array()?.last()?["number"];
        let oldest: Value =
            serde_json::from_str(&command(&format!("explain {number} -o json")).run().stdout)
                .ok()?;
        (oldest["story"]["missing"] == Value::Array(Vec::new())).then_some(oldest)
    };
    eventually("a failover", explain);
    eventually("a healthy cluster", || command("status").run().status.success().then_some(()));
    let live = eventually("all events", explain);
    command("restart all").run_successfully();
    let restarted = eventually("all events after the restart", explain);
    running.wait_for_line("the lab's report", |it| it.starts_with('{'));
    let report: Value =
        serde_json::from_slice(&fs::read(directory.path().join("out/report.json")).unwrap())
            .unwrap();
    let path = &report["runs"][0]["critical_path"];
    let of_lab = || path["lead_in"].as_array().unwrap().iter().chain(steps(path));
    // An admin request's own commit follows the failover.
    let phases = if is_broker { &COMPARED[..] } else { &COMPARED[..4] };
    for incident in [live, restarted] {
        let difference = |phase: &&str| {
            let is_in = |it: &&Value| it["phase"] == *phase;
            (total_ms(of_lab().filter(is_in)) - total_ms(steps(&incident).filter(is_in))).abs()
        };
        let worst = phases.iter().map(difference).fold(0.0, f64::max);
        print_uncaptured(format!(
            "{mode}, {action} {target}: {}, within {worst:.0} ms",
            incident["title"]
        ));
        assert!(
            worst <= 100.0 && steps(&incident).count() >= 3,
            "{path:#} {:#}",
            incident["steps"]
        );
    }
}

macro_rules! against_lab {
    ($($name:ident: $action:literal, $target:literal;)+) => {$(
        #[test]
        #[ignore = "timed"]
        fn $name() {
            Mode::ALL.into_iter().for_each(|mode| check_against_lab(mode, $action, $target));
        }
    )+};
}

against_lab! {
    timed_explain_agrees_on_a_killed_leader: "kill", "leader 0";
    timed_explain_agrees_on_a_paused_leader: "pause", "leader 0";
    timed_explain_agrees_on_an_isolated_leader: "cut", "leader 0";
    timed_explain_agrees_on_a_killed_controller: "kill", "controller active";
    timed_explain_agrees_on_a_paused_controller: "pause", "controller active";
    timed_explain_agrees_on_an_isolated_controller: "cut", "controller active";
}

#[test]
fn explain_tells_of_a_failover_after_a_restart_and_saves_it_as_a_page() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 3, &[]);
        assert_eq!(cluster.janus_json("explain --list")["failovers"], Value::Array(Vec::new()));
        let leader = cluster.kill("leader orders 0");
        let incident = eventually("the failover", || {
            let incident: Value =
                serde_json::from_str(&cluster.janus("explain -o json").run().stdout).ok()?;
            let is_complete = steps(&incident).any(|it| it["phase"] == "publish");
            is_complete.then_some(incident)
        });
        assert_eq!(incident["title"], format!("Broker {leader} failed"));
        assert!(
            incident["story"]["missing"]
                .to_string()
                .contains(&format!("broker {leader} are missing"))
        );
        cluster.janus(&format!("start broker {leader}")).run_successfully();
        for id in 101..=103 {
            cluster.janus(&format!("restart controller {id}")).run_successfully();
        }
        cluster.wait_until_in_sync();
        let listed = cluster.janus_json("explain --list");
        assert_eq!(
            listed["failovers"].as_array().unwrap().len(),
            1,
            "a restart is no failover: {listed}"
        );
        let page = cluster.scratch_dir().join("incident.html");
        let handover = |it: &Value| it["kind"] == "handover" && it["is_planned"] == true;
        assert!(listed["outages"].as_array().unwrap().iter().any(handover), "{listed}");
        let command = format!("explain {} --out", listed["failovers"][0]["number"]);
        let table = cluster.janus(&command).argument(&page).run_successfully();
        assert!(table.contains("its process has exited"), "{table}");
        let browser = Browser::open(&format!("file://{}", page.display()));
        browser.wait_for(
            "the replay",
            "document.getElementById('replay-root').textContent.includes('fencing of broker')",
        );
    });
}

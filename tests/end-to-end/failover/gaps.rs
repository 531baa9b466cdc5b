//! Measures how long writes stall (the *write gap*) over many faults of each kind.
//!
//! `make timings` injects a few faults of each kind, or as many as `JANUS_FAULTS` says. The
//! timings depend on the machine, so they are only printed. The test asserts that no record is
//! lost.

use std::time::{Duration, Instant};

use admin_client::Bootstrap;
use lab::load::{LoadOptions, LoadReport, RunningWorkload};
use tests::{Cluster, SHORT_TIMEOUTS, eventually, print_uncaptured, with_cluster};
use tokio::runtime::Runtime;

use crate::support::load::{assert_no_violations, wait_for_acknowledgements};

/// The default number of faults of each kind.
const FAULTS: usize = 2;
/// The maximum age of a pending record in a steady load.
const BACKLOG_MAX_MS: u64 = 100;

/// The labels of the faults whose write outages are measured.
const BROKER_KILLED: &str = "broker killed";
const BROKER_BACK: &str = "broker back";
const BROKER_PAUSED: &str = "broker paused";
const BROKER_RESUMED: &str = "broker resumed";
const CONTROLLER_KILLED: &str = "controller killed";
const NEXT_TOPIC: &str = "next topic created";

/// Two produce workloads on one cluster: one with short client timeouts, and one with default
/// client settings.
struct Loads {
    prompt: RunningWorkload,
    stock: RunningWorkload,
    topics: Vec<Duration>,
}

impl Loads {
    async fn start(cluster: &Cluster) -> Self {
        let options = |topic: &str| LoadOptions {
            rate: 500,
            ..LoadOptions::new(&Bootstrap::plaintext(&cluster.bootstrap), topic)
        };
        let stock = LoadOptions { client: Vec::new(), ..options("stock") };
        Self {
            prompt: RunningWorkload::start(options("prompt")).await.unwrap(),
            stock: RunningWorkload::start(stock).await.unwrap(),
            topics: Vec::new(),
        }
    }

    fn mark_fault(&self, fault: &str) {
        self.prompt.start_phase(fault);
        self.stock.start_phase(fault);
    }

    fn wait_until_both_steady(&self) {
        wait_until_steady(&self.prompt);
        wait_until_steady(&self.stock);
    }
}

/// Waits until the load has no backlog, whose delay would be measured as part of the next fault.
fn wait_until_steady(load: &RunningWorkload) {
    wait_for_acknowledgements(load);
    eventually("no backlog is left", || {
        (load.oldest_unacked_age_ms() < BACKLOG_MAX_MS).then_some(())
    });
}

fn fault_count() -> usize {
    let given = std::env::var("JANUS_FAULTS").ok();
    given.map_or(FAULTS, |given| given.parse().expect("JANUS_FAULTS is a number"))
}

fn kill_and_restart_leader(cluster: &Cluster, loads: &Loads, number: usize) {
    loads.mark_fault(BROKER_KILLED);
    let broker = cluster.kill(&format!("leader prompt {}", number % 6));
    cluster.wait_for_status("every partition is led", |it| it["offline"] == 0);
    loads.wait_until_both_steady();
    loads.mark_fault(BROKER_BACK);
    cluster.janus_json(&format!("start broker {broker}"));
    cluster.wait_until_in_sync();
    loads.wait_until_both_steady();
}

fn pause_and_resume_leader(cluster: &Cluster, loads: &Loads, number: usize) {
    let leader = cluster.wait_for_leader("prompt", number % 6);
    loads.mark_fault(BROKER_PAUSED);
    cluster.janus_json(&format!("pause broker {leader}"));
    cluster.wait_for_status("the leader is replaced", |status| {
        status["brokers"][leader as usize - 1]["leaders"] == 0 && status["offline"] == 0
    });
    // Wait only for the load with short timeouts: default clients would block on the paused broker
    // for a minute.
    wait_until_steady(&loads.prompt);
    loads.mark_fault(BROKER_RESUMED);
    cluster.janus_json(&format!("resume broker {leader}"));
    cluster.wait_until_in_sync();
    loads.wait_until_both_steady();
}

fn kill_and_restart_active_controller(cluster: &Cluster, loads: &mut Loads, number: usize) {
    loads.mark_fault(CONTROLLER_KILLED);
    let controller = cluster.kill("controller active");
    let killed = Instant::now();
    eventually("a topic is created", || {
        let create = format!("topics create after-{number} --partitions 1");
        cluster.janus(&create).run().status.success().then_some(())
    });
    loads.topics.push(killed.elapsed());
    cluster.janus_json(&format!("start controller {controller}"));
    cluster.wait_until_in_sync();
    loads.wait_until_both_steady();
}

/// Prints the count, minimum, median, p90 and maximum of the write outages for one kind of fault.
fn print_outage_statistics(name: &str, mut gaps_ms: Vec<u64>) {
    gaps_ms.sort_unstable();
    if gaps_ms.is_empty() {
        return;
    }
    let at = |share: f64| gaps_ms[((gaps_ms.len() - 1) as f64 * share).round() as usize];
    let (least, median, ninth, most) = (at(0.0), at(0.5), at(0.9), at(1.0));
    let count = gaps_ms.len();
    print_uncaptured(format!("  {name:<28}{count:>4}{least:>8}{median:>8}{ninth:>8}{most:>8}"));
}

fn print_write_outages(clients: &str, report_of_load: &LoadReport) {
    let settings: Vec<String> =
        report_of_load.client.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let settings = if settings.is_empty() { "librdkafka's own".into() } else { settings.join(" ") };
    print_uncaptured(format!("  {clients} clients: {settings}"));
    for fault in [BROKER_KILLED, BROKER_BACK, BROKER_PAUSED, BROKER_RESUMED, CONTROLLER_KILLED] {
        let of_fault = report_of_load.write_gaps.iter().filter(|gap| gap.name == fault);
        print_outage_statistics(fault, of_fault.map(|gap| gap.gap_ms).collect());
    }
}

#[test]
#[ignore = "timed"]
fn timed_faults_of_every_kind_one_after_the_other() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        let runtime = Runtime::new().unwrap();
        let mut loads = runtime.block_on(Loads::start(cluster));
        for number in 0..fault_count() {
            kill_and_restart_leader(cluster, &loads, number);
            kill_and_restart_active_controller(cluster, &mut loads, number);
            pause_and_resume_leader(cluster, &loads, number);
        }
        let Loads { prompt, stock, topics } = loads;
        let prompt = runtime.block_on(prompt.stop_and_check()).unwrap();
        let stock = runtime.block_on(stock.stop_and_check()).unwrap();
        let columns = ["least", "median", "90 %", "most"].map(|name| format!("{name:>8}")).concat();
        print_uncaptured(format!("  {:<28}{:>4}{columns}  write gap in ms", cluster.mode, "n"));
        print_write_outages("prompt", &prompt);
        print_outage_statistics(
            NEXT_TOPIC,
            topics.iter().map(|it| it.as_millis() as u64).collect(),
        );
        print_write_outages("stock", &stock);
        assert_no_violations(&prompt);
        assert_no_violations(&stock);
    });
}

//! `janus demo` keeps running while servers are killed and the mode is switched.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::{Browser, Mode, eventually, http, janus, print_uncaptured};

#[test]
fn the_demo_shop_survives_kills_and_mode_switches_in_both_directions() {
    // Use a `--seconds` shorter than the fault schedule, to check that the demo waits for every
    // fault.
    for mode in Mode::ALL {
        let text =
            janus(&format!("demo --mode {mode} --seconds 10 --quiet -o json")).run_successfully();
        let sold: Value = serde_json::from_str(&text).unwrap();
        assert_eq!((&sold["verdict"], &sold["lost"]), (&"pass".into(), &0.into()), "{sold}");
        let faults = sold["faults"].as_array().unwrap();
        let names: Vec<&str> = faults.iter().map(|it| it["fault"].as_str().unwrap()).collect();
        let there = if mode == Mode::Raft { Mode::ZooKeeper } else { Mode::Raft };
        let switches = [format!("switched to {there}"), format!("switched to {mode}")];
        assert_eq!(names[3..], switches, "{sold}");
        for fault in faults {
            print_uncaptured(format!(
                "  {}: {} ms, {}",
                fault["fault"], fault["write_gap_ms"], fault["outcome"]
            ));
        }
    }
}

#[test]
fn a_network_partition_from_the_demo_page_loses_nothing() {
    // Use a long run, so that the demo's scheduled faults come after those injected through the
    // page.
    let mut shop = janus("demo --page --seconds 900 --rate 200 -o json").start();
    let line = shop.wait_for_line("address", |line| line.contains("http://"));
    let url = line.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
    let browser = Browser::open(url);
    let says =
        |text: &str| format!("document.getElementById('main').textContent.includes('{text}')");
    browser.click("[aria-label='Partition the network']");
    browser.wait_for("it is cut", &says("is isolated"));
    // Wait for "is unavailable": the page shows "leads 0 partitions" only briefly before fencing.
    browser.wait_for("it is fenced", &says("is unavailable"));
    browser.click("[aria-label='Restore the network']");
    browser.wait_for(
        "it is whole",
        "document.querySelector(\"[aria-label='Partition the network']\") != null",
    );
    browser.wait_for("it is unfenced", &format!("!{}", says("is unavailable")));

    // Isolate the first bootstrap broker, which the tools ask first and which keeps serving stale
    // metadata.
    let line = shop.wait_for_line("brokers", |line| line.contains("Starting the shop on"));
    let first = line.split([' ', ',']).find(|word| word.contains(':')).unwrap();
    let change = |fault: &str| {
        let body =
            json!({ "change": "fault", "fault": fault, "server": { "role": "broker", "id": 1 } });
        let address = url.split('/').nth(2).unwrap();
        let origin = format!("http://{address}");
        let (status, text) =
            http(address, "POST", "/change", &[("Origin", &origin)], &body.to_string());
        assert_eq!(status, 200, "{text}");
    };
    change("cut");
    browser.wait_for("the first broker is fenced", &says("Broker 1 is unavailable"));
    eventually("the first broker refers the CLI to another", || {
        let text =
            janus(&format!("topics describe --bootstrap {first} -o json")).run_successfully();
        let topics: Value = serde_json::from_str(&text).unwrap();
        let partitions =
            topics.as_array()?.iter().flat_map(|it| it["partitions"].as_array().unwrap());
        let leaders: BTreeSet<_> = partitions.map(|it| it["leader"].as_i64()).collect();
        (leaders == [Some(2), Some(3)].into()).then_some(())
    });
    change("heal");
    browser.wait_for("the first broker is unfenced", &format!("!{}", says("is unavailable")));
    browser.wait_for("nothing is lost", &says("No data lost"));
    shop.interrupt();
    let (_, said) = shop.close_stdin_and_wait();
    assert!(said.iter().any(|line| line.contains("\"lost\":0,")), "{said:#?}");
}

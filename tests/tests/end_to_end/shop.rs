//! `janus demo`: the shop stays open while servers die and the mode is switched.

use serde_json::Value;
use tests::{Browser, Mode, janus, report};

#[test]
fn the_shop_sells_through_kills_and_a_switch_in_each_direction() {
    // Shorter than the faults take: the shop does not close before the last one is over.
    for mode in Mode::ALL {
        let text = janus(&format!("demo --mode {mode} --seconds 10 --quiet -o json")).success();
        let sold: Value = serde_json::from_str(&text).unwrap();
        assert_eq!((&sold["verdict"], &sold["lost"]), (&"pass".into(), &0.into()), "{sold}");
        let faults = sold["faults"].as_array().unwrap();
        let names: Vec<&str> = faults.iter().map(|it| it["fault"].as_str().unwrap()).collect();
        let there = if mode == Mode::Raft { Mode::ZooKeeper } else { Mode::Raft };
        let switches = [format!("switched to {there}"), format!("switched to {mode}")];
        assert_eq!(names[3..], switches, "{sold}");
        for fault in faults {
            report(format!(
                "  {}: {} ms, {}",
                fault["fault"], fault["write_gap_ms"], fault["outcome"]
            ));
        }
    }
}

#[test]
fn a_visitor_cuts_the_network_and_nothing_is_lost() {
    let mut shop = janus("demo --page --seconds 60 -o json").start();
    let line = shop.wait_for("address", |line| line.contains("http://"));
    let url = line.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
    let browser = Browser::open(url);
    let says =
        |text: &str| format!("document.getElementById('main').textContent.includes('{text}')");
    browser.click("[aria-label='Partition the network']");
    browser.wait_for("it is cut", &says("is isolated"));
    // A fenced broker leads nothing. "leads 0 partitions" appears only briefly before that.
    browser.wait_for("it is fenced", &says("is unavailable"));
    browser.click("[aria-label='Restore the network']");
    browser.wait_for(
        "it is whole",
        "document.querySelector(\"[aria-label='Partition the network']\") != null",
    );
    browser.wait_for("nothing is lost", &says("No data lost"));
    shop.interrupt();
    let (_, said) = shop.finish();
    assert!(said.iter().any(|line| line.contains("\"lost\":0,")), "{said:#?}");
}

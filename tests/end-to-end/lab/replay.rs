//! Browser tests of recorded cluster events: their replay in a lab report, and the console's event
//! list.

use std::path::Path;
use std::time::Duration;

use tests::{Browser, print_uncaptured, with_cluster};

use crate::tools::console::{TEXT, js_page_contains, start_console_with_args};

/// Tests the replay of a leader kill in a lab report, for both metadata modes.
pub(crate) fn check_replay(page: &Path) {
    let browser = Browser::open(&format!("file://{}", page.display()));
    browser.wait_for("both panels", "document.querySelectorAll('.replay-chart svg').length === 2");
    for panel in [".replay-panel.raft", ".replay-panel.zk"] {
        check_panel(&browser, panel);
    }
    let measure = "[document.documentElement.scrollWidth, \
                   ...[...document.querySelectorAll('.replay-panel')].map(it => it.offsetLeft)]";
    let color = "getComputedStyle(document.querySelector('.replay-head rect')).fill";
    browser.screenshot(1280, false);
    let (wide, light) = (browser.evaluate(measure), browser.evaluate(color));
    assert_ne!(wide[1], wide[2], "the panels stand side by side");
    browser.screenshot(360, true);
    let is_redrawn = "document.querySelector('.replay-chart svg').viewBox.baseVal.width <= 360";
    browser.wait_for("a narrow chart", is_redrawn);
    let narrow = browser.evaluate(measure);
    assert!(narrow[0].as_u64() <= Some(360) && narrow[1] == narrow[2], "{narrow}");
    assert_ne!(browser.evaluate(color), light, "dark mode has its own colors");
}

fn check_panel(browser: &Browser, panel: &str) {
    let all = |selector: &str| format!("[...document.querySelectorAll(`{panel} {selector}`)]");
    let texts = |selector: &str| -> Vec<String> {
        let texts = browser.evaluate(&format!("{}.map(it => it.textContent)", all(selector)));
        serde_json::from_value(texts).unwrap()
    };
    let click = |action: &str| browser.click(&format!("{panel} [data-action={action}]"));
    let seek = |value: &str| {
        let slider = all("[type=range]");
        browser.evaluate(&format!("{slider}.map(it => (it.value = {value}, it.oninput()))"));
    };
    let current = || texts(".replay-steps .is-current button");
    // The brokers whose role or sampled offsets contain `text` at the current time.
    let brokers = |part: &str, text: &str| {
        let states = all(&format!("[data-state^=broker] .replay-{part}"));
        let matching = format!("{states}.filter(it => it.textContent.includes('{text}'))");
        browser.evaluate(&format!("{matching}.map(it => it.parentNode.dataset.state)"))
    };

    let start = texts(".replay-clock").remove(0);
    assert!(start.contains(" before ") && current().is_empty(), "{panel} opens at {start}");
    assert!(texts(".replay-labels [data-role=leader]").len() >= 2, "{panel}: the leaders");
    let steps = texts(".replay-steps p");

    for number in 1..=steps.len() {
        click("next");
        assert_eq!(current(), [number.to_string()], "{panel}");
        assert_eq!(texts(".replay-column.is-current").len(), 1, "{panel}");
        assert!(texts(".replay-caption")[0].contains(&format!("Step {number} of")), "{panel}");
    }
    // On an overloaded machine, the longest outage may be a stall that the kill did not cause.
    if start.ends_with("the fault.") && steps.iter().any(|it| it.contains("declared broker")) {
        let (killed, leader) = (brokers("role", "down"), brokers("role", "leader"));
        let fault = texts(".is-fault").remove(0);
        assert!(fault.starts_with("killed broker"), "{panel}: {fault}");
        assert!(leader[0].is_string() && leader[1].is_null(), "{panel}: {leader} lead");
        assert!(killed.as_array().unwrap().iter().all(|it| fault.contains(it.as_str().unwrap())));
        for kind in ["commit", "publish"] {
            let arrows = texts(&format!(".replay-arrow[data-kind={kind}]"));
            assert!(!arrows.is_empty(), "{panel}: no arrow of kind {kind}");
        }
        let arrows = texts(".replay-arrow:not(.is-lost) title").concat();
        let is_reached =
            |it: &serde_json::Value| arrows.contains(&format!("to {}:", it.as_str().unwrap()));
        assert!(!killed.as_array().unwrap().iter().any(is_reached), "{panel}: {arrows}");
        let store = texts(".store").concat();
        assert!(store.contains("Commit index") || store.contains("/brokers/ids/"), "{store}");
    } else {
        print_uncaptured(format!("  {panel} does not show the kill: {steps:?}"));
    }
    click("previous");
    assert_eq!(current(), [(steps.len() - 1).to_string()], "{panel}");

    seek("0");
    click("play");
    browser.wait_for("it plays", &format!("{}.length > 0", all(".is-current")));
    click("play");
    assert_eq!(texts("[data-action=play]"), ["Play"]);
    click("whole");
    seek("it.max");
    assert!(brokers("offsets", "leader in epoch")[0].is_string(), "{panel}: sampled offsets");
    click("whole");
}

#[test]
#[ignore = "slow"]
fn soak_the_console_lists_all_of_twenty_short_outages() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 3, &[]);
        let (_console, url) = start_console_with_args(cluster, "--port 0");
        let browser = Browser::open(&url);
        browser.wait_for("a healthy cluster", &js_page_contains("All replicas are in sync"));
        for broker in (1..=3).cycle().take(20) {
            cluster.kill(&format!("broker {broker}"));
            // Keep the broker down for one second.
            std::thread::sleep(Duration::from_secs(1));
            cluster.janus(&format!("start broker {broker}")).run_successfully();
            cluster.wait_until_in_sync();
        }
        let events = TEXT.replace("main", "events");
        for line in ["lost: its process has exited", "is back after"] {
            browser.wait_for(line, &format!("{events}.split('{line}').length === 21"));
        }
    });
}

//! Browser tests of recorded cluster events: their replay in a lab report, and the console's event
//! list.

use std::path::Path;
use std::time::Duration;

use tests::{Browser, with_cluster};

use crate::tools::console::{TEXT, js_page_contains, start_console_with_args};

/// Tests the controls that replay a leader kill in a lab report, for both metadata modes.
pub(crate) fn check_replay(page: &Path) {
    let browser = Browser::open(&format!("file://{}", page.display()));
    let text = |selector: &str| {
        let text = browser.evaluate(&format!("document.querySelector(`{selector}`).textContent"));
        text.as_str().unwrap().to_owned()
    };
    let seek = |value: &str| {
        let script = format!("(it => (it.value = {value}, it.oninput()))");
        browser.evaluate(&format!("{script}(document.getElementById('replay-time'))"));
    };
    browser.wait_for("the lanes", "document.querySelectorAll('[data-lane]').length >= 14");
    browser.click("#replay-whole");
    for panel in ["[data-replay='0']", "[data-replay='1']"] {
        let leaders = || {
            browser.evaluate(&format!(
                "[...document.querySelectorAll(`{panel} [data-lane]`)].filter(it => \
                 it.querySelector('.offsets').textContent.startsWith('leader, log end')).map(it => it.dataset.lane)"
            ))
        };
        seek("0");
        assert!(text(panel).contains("the lab killed broker"), "{}", text(panel));
        let before = leaders();
        seek("it.max");
        let after = leaders();
        assert!(
            before[0].is_string() && after[0].is_string() && before != after,
            "{panel}: the leaders are {before} at the fault and {after} at the end"
        );
    }
    seek("0");
    let at_fault = text("#replay");
    browser.click("#replay-next");
    assert_ne!(text("#replay"), at_fault);
    browser.click("#replay-back");
    assert_eq!(text("#replay"), at_fault);
    assert!(at_fault.contains("its process has exited"), "{at_fault}");
    browser.screenshot(360, true);
    assert!(browser.evaluate("document.documentElement.scrollWidth").as_u64() <= Some(360));
}

#[test]
#[ignore = "takes two minutes"]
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

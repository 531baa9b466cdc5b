//! Tests `janus console` in a real browser while faults are injected.

use std::time::Instant;

use serde_json::Value;
use tests::{
    BackgroundProcess, Browser, Cluster, Mode, Program, eventually, http, janus, print_uncaptured,
    with_cluster, with_cluster_in,
};

use crate::tools::console_fields::{
    check_chart_labels, check_download, check_parsers, check_start_fields,
};

/// A JavaScript expression that returns the text of the console page.
pub(crate) const TEXT: &str = "document.getElementById('main').textContent";

/// Starts the console, and returns its process and URL.
pub(crate) fn start_console_with_args(
    cluster: &Cluster,
    words: &str,
) -> (BackgroundProcess, String) {
    start_console(cluster.janus(&format!("console {words}")))
}

/// Like [`start_console_with_args`], for a complete `janus console` command.
pub(crate) fn start_console(command: Program) -> (BackgroundProcess, String) {
    let mut console = command.split_args("-o json").start();
    let line = console.wait_for_line("address", |line| line.contains("url"));
    let address: Value = serde_json::from_str(&line).unwrap();
    (console, address["url"].as_str().unwrap().to_owned())
}

pub(crate) fn js_page_contains(text: &str) -> String {
    format!("{TEXT}.includes({})", Value::from(text))
}

/// Replaces the text of a field.
pub(crate) fn fill_field(browser: &Browser, selector: &str, text: &str) {
    let field = format!("document.querySelector({})", Value::from(selector));
    browser.wait_for(selector, &format!("!!{field}"));
    let text = Value::from(text);
    browser
        .evaluate(&format!("({field}.value = {text}, {field}.dispatchEvent(new Event('input')))"));
}

/// Opens a page by its tab in the navigation bar.
pub(crate) fn open_tab(browser: &Browser, route: &str) {
    let tab = format!("#tabs a[href='#{route}']");
    browser.click(&tab);
    browser.wait_for(route, &format!("!!document.querySelector(\"{tab}[aria-current]\")"));
}

/// Waits for a table row in which each of these texts is a cell.
pub(crate) fn wait_for_row(browser: &Browser, cells: &[&str]) {
    let has_cell = "text => [...row.cells].some(it => it.textContent === text)";
    let rows = "[...document.querySelectorAll('main tbody tr')]";
    let cells = Value::from(cells);
    browser.wait_for(&cells.to_string(), &format!("{rows}.some(row => {cells}.every({has_cell}))"));
}

/// Searches for `text` on the console's open topic page, and waits until exactly one record is
/// found.
pub(crate) fn search_for_one_record(browser: &Browser, text: &str) {
    browser.evaluate(&format!("(document.getElementById('find').value = {})", Value::from(text)));
    browser.click(".ask button[type=submit]");
    let found = "document.querySelector('.under').textContent.startsWith('1 found')";
    browser.wait_for("it is found", found);
}

/// `HOST:PORT` of a page.
fn host(url: &str) -> &str {
    url.trim_start_matches("http://").trim_end_matches('/')
}

#[test]
fn a_leader_is_killed_by_a_click_and_the_next_one_appears() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 6, &[]);
        let leader = cluster.wait_for_leader("orders", 0);
        let (_console, url) = start_console_with_args(cluster, "--port 0 --allow-changes");
        let browser = Browser::open(&url);
        browser.wait_for("everything is well", &js_page_contains("All replicas are in sync"));
        // Set a flag that a reload would clear, to check later that the page updated in place.
        browser.evaluate("(window.isTheSame = true)");
        let killed = Instant::now();
        browser.click(&format!("[aria-label='Kill broker {leader}']"));
        browser.wait_for("it is down", &js_page_contains(&format!("Broker {leader} is down")));
        browser.wait_for("the others lead", &js_page_contains("have new leaders"));
        print_uncaptured(format!(
            "  {}: new leaders on the page after {} ms",
            cluster.mode,
            killed.elapsed().as_millis()
        ));
        assert_ne!(cluster.wait_for_leader("orders", 0), leader);
        browser.click(&format!("[aria-label='Start broker {leader}']"));
        browser.wait_for("it is back", &js_page_contains("Healthy"));

        open_tab(&browser, "brokers");
        wait_for_row(&browser, &["2", "running"]);
        browser.click("main a[href='#broker/2']");
        wait_for_row(&browser, &["orders"]);
        wait_for_row(&browser, &["node.id", "2", "server.properties"]);
        open_tab(&browser, "controllers");
        let active = cluster.wait_for_active_controller();
        wait_for_row(&browser, &[&active.to_string(), "active"]);
        if cluster.mode == Mode::ZooKeeper {
            wait_for_row(&browser, &["leader", "responding"]);
        }
        let standby = if active == 101 { "102" } else { "101" };
        browser.click(&format!("[aria-label='Kill controller {standby}']"));
        wait_for_row(&browser, &[standby, "down"]);
        open_tab(&browser, "acls");
        browser
            .wait_for("why there are no ACLs", &js_page_contains("the cluster has no authorizer"));
        open_tab(&browser, "");
        browser
            .wait_for("the verdict", &js_page_contains(&format!("Controller {standby} is down")));

        browser.click("#topics summary");
        fill_field(&browser, "[aria-label=name]", "wide");
        fill_field(&browser, "[aria-label=partitions]", "1.000");
        browser.click("#topics button[type=submit]");
        browser.wait_for("the rejection", &js_page_contains("Partitions: \"1.000\" is ambiguous"));
        assert_eq!(browser.evaluate("window.isTheSame"), true);
    });
}

#[test]
fn the_failovers_of_paused_servers_count_from_their_last_heartbeat() {
    with_cluster(
        &["broker.session.timeout.ms=5000", "controller.quorum.election.timeout.ms=2000"],
        |cluster| {
            cluster.create_topic("orders", 3, &[]);
            let leader = cluster.wait_for_leader("orders", 0);
            let (_console, url) = start_console_with_args(cluster, "--port 0");
            let browser = Browser::open(&url);
            browser.wait_for("everything is well", &js_page_contains("All replicas are in sync"));
            // Waits for the step that contains `text`, and returns its time as the page shows it.
            let step = |text: &str| {
                let steps = "[...document.querySelectorAll('#failover li')]";
                let step = format!("{steps}.find(it => it.textContent.includes('{text}'))");
                let time =
                    browser.wait_for(text, &format!("{step}?.firstChild.textContent ?? null"));
                time.as_str().unwrap().replace('\u{a0}', " ")
            };
            let seconds =
                |time: &str| time.strip_suffix(" s").and_then(|it| it.parse::<f64>().ok());
            let replay = |fact: &str| {
                browser.click("#failover a");
                let text = "document.querySelector('.replay')?.textContent";
                browser.wait_for(fact, &format!("{text}.includes('{fact}') ?? null"));
                browser.click(".replay [data-action=next]");
                browser.wait_for("the first step", &js_page_contains("Step 1 of"));
                open_tab(&browser, "");
            };

            cluster.janus(&format!("pause broker {leader}")).run_successfully();
            assert_eq!(step(&format!("Last heartbeat of broker {leader}")), "0 ms");
            for time in [step(&format!("Broker {leader} lost")), step("New leaders for")] {
                assert!(seconds(&time) >= Some(2.5), "{time} is less than the session timeout");
            }
            replay(&format!("declared broker {leader} failed"));
            cluster.janus(&format!("resume broker {leader}")).run_successfully();
            eventually("the steps agree with the event list", || {
                let back = format!("Broker {leader} is back");
                let event = format!("{back} after {}", step(&back)).replace(" s", "");
                let events = browser.evaluate("document.getElementById('events').textContent");
                events.as_str().unwrap().contains(&event).then_some(())
            });
            step("All replicas in sync");

            let active = cluster.wait_for_active_controller();
            cluster.janus(&format!("pause controller {active}")).run_successfully();
            cluster.wait_for_status("its successor", |it| {
                it["controller"]["id"].as_i64().is_some_and(|id| id != active)
            });
            assert_eq!(step(&format!("Controller {active} failed")), "0 ms");
            assert_ne!(step("was elected the active controller"), "0 ms");
            replay("was elected the active controller");
            cluster.janus(&format!("resume controller {active}")).run_successfully();
            let cells = "[...document.querySelectorAll('#events td')]";
            let has_generation =
                format!(r"{cells}.some(it => /epoch \d+\.\d/.test(it.textContent))");
            assert_eq!(browser.evaluate(&has_generation), false);

            // A console that starts later finds both failovers.
            let (_later, url) = start_console_with_args(cluster, "--port 0");
            browser.navigate(&format!("{url}#failovers"));
            wait_for_row(&browser, &[&format!("Controller {active} failed")]);
            wait_for_row(&browser, &[&format!("Broker {leader} failed")]);
        },
    );
}

pub(crate) fn search_finds_a_record_and_shows_its_content_as_plain_text(cluster: &Cluster) {
    cluster.create_topic("orders", 3, &[]);
    let records: String = (0..20_000).map(|it| format!("k-{it}:{{\"order\":{it}}}\n")).collect();
    let hostile = "<script>window.isHacked=1</script><img src=x onerror='window.isHacked=2'>";
    let input = format!("{records}k-hostile:{hostile}\n");
    cluster.janus("produce orders --key-separator :").input(input).run_successfully();
    let (_console, url) = start_console_with_args(cluster, "--port 0");
    let browser = Browser::open(&format!("{url}#topic/orders"));
    browser.wait_for("records", "document.querySelectorAll('.found tbody tr').length >= 30");
    search_for_one_record(&browser, "k-12345");
    assert!(browser.evaluate(TEXT).as_str().unwrap().contains("{\"order\":12345}"));
    search_for_one_record(&browser, "k-hostile");
    browser.click(".found tbody a");
    browser.wait_for("the whole record", "!!document.querySelector('.record pre')");
    let shown = browser.evaluate("document.querySelector('.record pre').textContent");
    assert_eq!(shown, hostile);
    assert_eq!(browser.evaluate("document.querySelectorAll('main script, main img').length"), 0);
    assert_eq!(browser.evaluate("window.isHacked ?? null"), Value::Null);
    // Check that reloading the page's URL shows the same record.
    let address = browser.evaluate("location.href");
    browser.navigate("about:blank");
    browser.navigate(address.as_str().unwrap());
    browser.wait_for(
        "the same record",
        "document.querySelector('.record pre')?.textContent.startsWith('<script>')",
    );

    check_start_fields(&browser);
    check_download(&browser, cluster, &url);
    check_parsers(&browser);
    check_chart_labels(&browser);
}

#[test]
fn the_console_switches_the_metadata_mode() {
    with_cluster_in(Mode::Raft, &[], |cluster| {
        cluster.create_topic("orders", 3, &[]);
        let (_console, url) = start_console_with_args(cluster, "--port 0 --allow-changes");
        let browser = Browser::open(&format!("{url}#mode"));
        browser.wait_for("the mode", &js_page_contains("Mode raft"));
        browser.click("#switch button");
        browser.wait_for("the other mode", &js_page_contains("Switched from raft to ZooKeeper"));
        assert_eq!(cluster.status()["mode"], "zookeeper");
    });
}

#[test]
fn the_page_reconnects_after_a_console_or_cluster_restart() {
    with_cluster_in(Mode::Raft, &[], |cluster| {
        let (first, url) = start_console_with_args(cluster, "--port 0");
        let browser = Browser::open(&format!("{url}#shop"));
        browser.wait_for("there is no shop here", &js_page_contains("The demo is not running"));
        browser.click("#path a");
        browser.wait_for("the first view", &js_page_contains("Healthy"));
        let is_live = "document.getElementById('live').textContent.startsWith('live')";
        browser.wait_for("the page is live", is_live);
        first.interrupt();
        first.close_stdin_and_wait();
        browser.wait_for(
            "it says so",
            "document.getElementById('live').textContent.includes('disconnected')",
        );
        let port = host(&url).rsplit(':').next().unwrap();
        let (_second, _) = start_console_with_args(cluster, &format!("--port {port}"));
        browser.wait_for("it is live again", is_live);
        cluster.janus_json("down");
        browser.wait_for("it says so", &js_page_contains("No server is running"));
        cluster.janus_json("up --detach");
        browser.wait_for("the cluster is back", &js_page_contains("Healthy"));
    });
}

pub(crate) fn cross_origin_requests_and_unauthorized_changes_are_rejected(cluster: &Cluster) {
    let (_console, url) = start_console_with_args(cluster, "--port 0");
    let host = host(&url).replace("localhost", "127.0.0.1");
    let get = |headers: &[(&str, &str)]| http(&host, "GET", "/", headers, "").0;
    assert_eq!(get(&[]), 200);
    assert_eq!(get(&[("Host", "evil.example")]), 421);
    assert_eq!(get(&[("Origin", "http://evil.example")]), 403);
    let change = r#"{"change": "delete_topic", "name": "orders"}"#;
    let (status, answer) = http(&host, "POST", "/change", &[], change);
    assert!(status == 422 && answer.contains("--allow-changes"), "{answer}");
    // Check that a console that listens on all interfaces requires its access token.
    let (_open, url) = start_console_with_args(cluster, "--port 0 --listen 0.0.0.0");
    let (place, token) = url.trim_start_matches("http://").split_once("/?token=").unwrap();
    let place = format!("127.0.0.1:{}", place.rsplit(':').next().unwrap());
    assert_eq!(http(&place, "GET", "/", &[], "").0, 401);
    assert_eq!(http(&place, "GET", &format!("/?token={token}"), &[], "").0, 303);
    let cookie = format!("janus-console={token}");
    assert_eq!(http(&place, "GET", "/", &[("Cookie", &cookie)], "").0, 200);
}

pub(crate) fn top_shows_the_cluster_state_in_a_terminal(cluster: &Cluster) {
    cluster.create_topic("orders", 3, &[]);
    eventually("all is well", || {
        let text = cluster.janus("top").run_successfully();
        (text.contains("Healthy") && text.contains("orders")).then_some(())
    });
    let view = cluster.janus_json("top");
    assert_eq!((&view["coordination"]["mode"], &view["offline"]), (&"raft".into(), &0.into()));
    let nobody = janus("top --bootstrap 127.0.0.1:1").run().expect_failure(1);
    assert!(nobody.contains("no broker is reachable"), "{nobody}");
}

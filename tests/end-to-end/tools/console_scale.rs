//! Measures the cost of `janus console` on a large cluster, and takes screenshots of every view. It
//! takes minutes and prints measurements, so it runs under `make timings`.

use std::fs;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Client, NewTopic};
use serde_json::Value;
use tests::{Browser, Cluster, Mode, print_uncaptured, with_cluster_in};

use crate::protocol::invalid_input::{pids, resident_memory};
use crate::tools::console::{js_page_contains, search_for_one_record, start_console_with_args};

const RECORDS: u32 = 5_000_000;
const TOPICS: u32 = 1000;
const PARTITIONS: i32 = 10;
/// For how long the CPU time of the servers is measured.
const MEASURED: Duration = Duration::from_secs(30);
/// The viewport widths of a desktop and a phone, in pixels.
const WIDTHS: [u32; 2] = [1280, 360];

/// The CPU time that processes have used since they started, in hundredths of a second.
fn cpu_ticks(pids: &[u64]) -> u64 {
    pids.iter().map(|pid| local_cluster::cpu_ticks(*pid as i32).unwrap()).sum()
}

/// How much CPU time the brokers and controllers of an idle cluster use, in per cent of one core.
fn cpu_percent(cluster: &Cluster) -> f64 {
    let (pids, began) = (pids(cluster), Instant::now());
    let before = cpu_ticks(&pids);
    std::thread::sleep(MEASURED);
    (cpu_ticks(&pids) - before) as f64 / began.elapsed().as_secs_f64()
}

#[test]
#[ignore = "timed"]
fn timed_a_record_is_found_among_five_million() {
    with_cluster_in(Mode::Raft, &[], |cluster| {
        cluster.create_topic("orders", 3, &[]);
        let path = cluster.scratch_dir().join("records");
        let mut file = BufWriter::new(fs::File::create(&path).unwrap());
        for number in 0..RECORDS {
            writeln!(file, "k-{number}:{{\"order\":{number},\"sku\":\"{:x}\"}}", number % 977)
                .unwrap();
        }
        file.into_inner().unwrap();
        let produce = cluster.janus("produce orders --key-separator : --file").argument(&path);
        produce.timeout(Duration::from_secs(300)).run_successfully();
        let (page, url) = start_console_with_args(cluster, "--port 0");
        let browser = Browser::open(&format!("{url}#topic/orders"));
        browser.wait_for("records", "document.querySelectorAll('.found tbody tr').length >= 30");
        for key in ["k-4999999", "k-2500017"] {
            let began = Instant::now();
            search_for_one_record(&browser, key);
            print_uncaptured(format!(
                "  {key} of {RECORDS} records after {:.1} s, page's process {} MiB",
                began.elapsed().as_secs_f64(),
                resident_memory(page.pid(), "VmHWM") >> 20
            ));
        }
    });
}

#[test]
#[ignore = "timed"]
fn timed_a_cluster_with_ten_thousand_partitions_is_shown_at_once() {
    with_cluster_in(Mode::Raft, &[], |cluster| {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async {
            let mut client =
                Client::connect(&Bootstrap::plaintext(&cluster.bootstrap)).await.unwrap();
            for number in 0..TOPICS {
                let topic = NewTopic {
                    name: format!("topic-{number:04}"),
                    partitions: Some(PARTITIONS),
                    ..Default::default()
                };
                client.create_topic(&topic, false).await.unwrap();
            }
        });
        cluster.wait_until_in_sync();
        let without = cpu_percent(cluster);
        let (page, url) = start_console_with_args(cluster, "--port 0");
        let began = Instant::now();
        let browser = Browser::open(&url);
        let opened = began.elapsed();
        browser.wait_for("the first view", &js_page_contains("All replicas are in sync"));
        let shown = began.elapsed();
        browser.navigate("about:blank");
        let again = Instant::now();
        browser.navigate(&url);
        browser.wait_for("the first view", &js_page_contains("All replicas are in sync"));
        print_uncaptured(format!(
            "  first view after {} ms (the browser itself: {} ms), again after {} ms",
            shown.as_millis(),
            opened.as_millis(),
            again.elapsed().as_millis()
        ));
        let with = cpu_percent(cluster);
        print_uncaptured(format!(
            "  the cluster takes {with:.1} % of a core with the page, {without:.1} % without; page's process {} MiB",
            resident_memory(page.pid(), "VmHWM") >> 20
        ));
    });
}

/// Saves a screenshot of every console view in the directory that `JANUS_PICTURES` names, if any.
#[test]
#[ignore = "slow"]
fn soak_every_view_fits_a_narrow_screen() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = std::env::var_os("JANUS_PICTURES").map_or(temporary.path().into(), PathBuf::from);
    fs::create_dir_all(&folder).unwrap();
    with_cluster_in(Mode::Raft, &[], |cluster| {
        for (name, partitions) in [("orders", 6), ("clicks", 12), ("payments", 3)] {
            cluster.create_topic(name, partitions, &[]);
            let lines: String =
                (0..5000).map(|it| format!("k-{it}:{{\"{name}\":{it}}}\n")).collect();
            cluster
                .janus(&format!("produce {name} --key-separator :"))
                .input(lines)
                .run_successfully();
            cluster
                .janus(&format!("consume {name} --group readers --from-beginning --max 2000"))
                .run_successfully();
        }
        let (_page, url) = start_console_with_args(cluster, "--port 0 --allow-changes");
        let browser = Browser::open(&url);
        browser.wait_for("the first view", &js_page_contains("All replicas are in sync"));
        let views = "brokers broker/1 controllers failovers topics topic/orders groups \
                     group/readers transactions mirrors users acls mode shop";
        for view in views.split(' ').chain([""]) {
            open_view(&browser, &url, view, Some(&folder));
        }
        assert_ne!(browser.evaluate(crate::tools::console::TEXT), Value::Null);
    });
}

/// Opens a view, and saves screenshots if `folder` is set.
pub(crate) fn open_view(browser: &Browser, url: &str, view: &str, folder: Option<&Path>) {
    browser.navigate(&format!("{url}#{view}"));
    browser.wait_for("the view", "!document.querySelector('main [aria-busy=true]')");
    let Some(folder) = folder else { return };
    std::thread::sleep(Duration::from_secs(2));
    let name = if view.is_empty() { "cluster".into() } else { view.replace('/', "-") };
    for width in WIDTHS {
        for is_dark in [false, true] {
            let shade = if is_dark { "dark" } else { "light" };
            let path = folder.join(format!("{name}-{width}-{shade}.png"));
            fs::write(path, browser.screenshot(width, is_dark)).unwrap();
        }
    }
    let overflow = browser.evaluate("document.documentElement.scrollWidth");
    assert!(overflow.as_u64() <= Some(360), "{view}: {overflow} pixels wide");
}

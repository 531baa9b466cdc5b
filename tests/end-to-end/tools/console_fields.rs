//! Checks of the console's fields, downloads and charts. They run in the browser of a test in
//! `console.rs`.

use serde_json::{Value, json};
use tests::{Browser, Cluster};

use crate::tools::console::{fill_field, js_page_contains};

/// 2026-12-25T09:00:00+01:00, in milliseconds since the Unix epoch.
const NINE: i64 = 1_798_185_600_000;
const HOUR: i64 = 3_600_000;

/// Calls `function` from the console's `input.js` on each of `texts`, and returns each result or
/// error message.
fn call_input_parser(browser: &Browser, function: &str, texts: &[&str]) -> Vec<Value> {
    let call = format!("try {{ return input.{function}(it, 'Field'); }}");
    let script = format!(
        "import('/input.js').then(input => {}.map(it => {{ {call} catch (error) {{ return error.message; }} }}))",
        json!(texts)
    );
    serde_json::from_value(browser.evaluate(&script)).unwrap()
}

fn assert_accepts(browser: &Browser, function: &str, texts: &[&str], expected: impl Into<Value>) {
    let results = call_input_parser(browser, function, texts);
    assert_eq!(results, vec![expected.into(); texts.len()], "{texts:?}");
}

fn assert_rejects(browser: &Browser, function: &str, texts: &[&str], cause: &str) {
    for (text, result) in texts.iter().zip(call_input_parser(browser, function, texts)) {
        assert!(result.as_str().is_some_and(|it| it.contains(cause)), "{text}: {result}");
    }
}

pub(crate) fn check_parsers(browser: &Browser) {
    browser.set_time_zone("Europe/Berlin");
    let integers = ["1005", " 1,005 ", "1 005", "1\u{202f}005", "1'005", "1_005"];
    assert_accepts(browser, "parseInteger", &integers, 1005);
    assert_accepts(browser, "parseInteger", &["1.000.000", "1,000,000"], 1_000_000);
    assert_rejects(browser, "parseInteger", &["1.005"], "ambiguous");
    let fractions = ["1,5", "0,125", "1.5", "1,000.000", "1e3", "0x10", "12k", "1,0000"];
    assert_rejects(browser, "parseInteger", &fractions, "not a whole number");
    assert_rejects(browser, "parseInteger", &["-1"], "negative");
    assert_rejects(browser, "parseInteger", &["9007199254740993"], "too large");
    assert_accepts(browser, "parseBrokers", &["1,2", "1, 2,", "1 2"], json!([1, 2]));
    assert_rejects(browser, "parseBrokers", &["1,001"], "ambiguous");

    let times = [
        "2026-12-25T09:00",
        "2026-12-25 09:00:00.000",
        "2026-12-25 09:00:00.000 UTC+01:00",
        "2026-12-25T08:00Z",
        "2026-12-25T02:30-0530",
        "25.12.2026 09:00",
        "25/12/2026 9:00",
        "12/25/2026, 9:00 AM",
        "Dec 25, 2026 09:00",
        "25 December 2026 at 09:00",
        "@1798185600000",
    ];
    assert_accepts(browser, "parseTime", &times, NINE);
    let midnight = ["2026-12-25", "25.12.2026", "2026/12/25 12:00 am"];
    assert_accepts(browser, "parseTime", &midnight, NINE - 9 * HOUR);
    assert_accepts(browser, "parseTime", &["2026-12-25 9:00 pm"], NINE + 12 * HOUR);
    let is_today = "import('/input.js').then(input => [new Date().setHours(9, 0, 0, 0), \
                    input.parseTime('09:00'), new Date().setHours(9, 0, 0, 0)])";
    // Accept today's date from before or after the parse, in case midnight passes in between.
    let today = browser.evaluate(is_today);
    assert!(today[1] == today[0] || today[1] == today[2], "{today}");
    let ambiguous = ["03/04/2026", "25.12.26", "20261225", "1798185600", "2026-10-25 02:30"];
    assert_rejects(browser, "parseTime", &ambiguous, "ambiguous");
    assert_rejects(browser, "parseTime", &["2026-03-29 02:30"], "does not exist");
    let invalid = ["31.02.2026", "2026-13-01", "24:00", "13:00 pm", "09:60"];
    assert_rejects(browser, "parseTime", &invalid, "not a valid");
    assert_rejects(browser, "parseTime", &["yesterday", "9.30", "09:00 CET"], "not a known format");

    for (text, position) in [("1,005", "1005"), ("-1,000", "-1000"), ("-1h30m", "-1h30m")] {
        assert_accepts(browser, "parsePosition", &[text], json!({ "position": position }));
    }
    let at_nine = json!({ "position": format!("@{NINE}"), "timeMs": NINE });
    assert_accepts(browser, "parsePosition", &["@2026-12-25T09:00", "25.12.2026 09:00"], at_nine);
    assert_rejects(browser, "parsePosition", &["@20261225", "1.005"], "ambiguous");
    assert_rejects(browser, "parsePosition", &["-1,000s"], "is not");
}

/// Checks the console's input fields that select where to start reading a topic. The browser must
/// show a topic with more than 1,005 records in every partition.
pub(crate) fn check_start_fields(browser: &Browser) {
    let read_from = |start: &str, text: &str, result: &str| {
        browser.click(&format!("[name=start][value={start}]"));
        fill_field(browser, "#place", text);
        browser.click("#records button[type=submit]");
        browser.wait_for(result, &js_page_contains(result));
    };
    fill_field(browser, "#find", "");
    read_from("offset", "1,005", "30 records from offset 1,005");
    let first = browser.evaluate("document.querySelector('.found [data-at]').cells[2].textContent");
    assert_eq!(first, "1,005");
    let time = "document.querySelector('.found [data-at]').cells[0].textContent";
    assert_eq!(browser.evaluate(&format!(r"/^\d{{4}}-\d\d-\d\d \d\d:/.test({time})")), true);
    read_from("time", "25.12.2099 09:00", "No records from 2099-12-25 09:00");
    read_from("time", "03/04/2026", "either the day or the month");
    assert_eq!(browser.evaluate("document.querySelectorAll('.found [data-at]').length"), 0);
}

pub(crate) fn check_download(browser: &Browser, cluster: &Cluster, url: &str) {
    let value = "long ".repeat(12_008);
    cluster.create_topic("documents", 1, &[]);
    cluster.janus("produce documents").input(format!("short\n{value}\n")).run_successfully();
    browser.navigate(&format!("{url}#topic/documents"));
    browser.wait_for("both records", &js_page_contains("2 records"));
    // Capture the download in the page instead of saving it.
    browser.evaluate("void (URL.createObjectURL = blob => (window.saved = blob, ''))");
    browser.evaluate("void (HTMLAnchorElement.prototype.click = () => {})");
    browser.click(".under button:last-child");
    let file = browser.wait_for("the file", "window.saved?.text() ?? null");
    let records = file.as_str().unwrap().lines().map(|it| serde_json::from_str(it).unwrap());
    let values: Vec<Value> = records.map(|it: Value| it["value"].clone()).collect();
    assert!(values == [value.as_str(), "short"], "{} bytes", file.to_string().len());
}

/// Checks the chart labels of nearly simultaneous events, and of lines at the top of a narrow
/// chart.
pub(crate) fn check_chart_labels(browser: &Browser) {
    let script = "import('/draw.js').then(({ overTime }) => {
        const marks = [59e3, 60e3, 61e3, 119e3].map(at => ({ at, text: 'Broker 1 is back' }));
        const lines = ['written', 'read'].map(name => ({ name, values: [100, 100] }));
        const chart = document.body.appendChild(overTime([55e3, 120e3], lines, marks, 120e3, ''));
        chart.style.width = '320px';
        const boxes = [...chart.querySelectorAll('text.ink')].map(it => it.getBoundingClientRect());
        chart.remove();
        const overlap = (a, b) => a.left < b.right && b.left < a.right && a.top + 1 < b.bottom && b.top + 1 < a.bottom;
        return [boxes.length, boxes.filter(a => boxes.some(b => a !== b && overlap(a, b))).length];
    })";
    assert_eq!(browser.evaluate(script), json!([4, 0]), "labels, and those that overlap");
}

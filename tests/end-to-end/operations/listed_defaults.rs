//! Compares the defaults in the configuration reference with the values that running servers use.

use std::collections::BTreeMap;
use std::fs;

use serde_json::Value;
use tests::{Cluster, with_cluster};

/// The keys of the tables between two headings whose default is a value, with that value.
fn listed_defaults(from: &str, to: &str) -> BTreeMap<String, String> {
    let page = fs::read_to_string("../docs/reference/configuration.md").unwrap();
    let tables = page.split_once(from).unwrap().1.split(to).next().unwrap();
    let entry = |row: &str| {
        let cells = Vec::from_iter(row.strip_prefix("| `")?.split(" | "));
        let default = match cells[2] {
            "" | "empty" => "",
            cell => cell.strip_prefix('`')?.strip_suffix('`')?,
        };
        Some((cells[0].trim_end_matches('`').to_owned(), default.to_owned()))
    };
    tables.lines().filter_map(entry).collect()
}

fn assert_uses(cluster: &Cluster, resource: &str, listed: &BTreeMap<String, String>) {
    let described = cluster.janus_json(&format!("config get {resource} --all"));
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let unset = described.as_array().unwrap().iter().filter(|it| it["source"] == "default");
    let pairs = Vec::from_iter(unset.filter_map(|it| {
        let (key, default) = listed.get_key_value(it["key"].as_str()?)?;
        Some((key, default, text(&it["value"])))
    }));
    assert!(2 * pairs.len() > listed.len(), "{resource} has only {pairs:?}");
    let wrong = Vec::from_iter(pairs.iter().filter(|(_, default, used)| *default != used));
    assert!(wrong.is_empty(), "{resource}: (key, listed, used): {wrong:?}");
}

#[test]
fn an_unset_key_has_its_listed_default() {
    with_cluster(&["--brokers 1 --controllers 1"], |cluster| {
        cluster.janus_json("topics create orders");
        assert_uses(cluster, "broker 1", &listed_defaults("\n## Server", "\n## Topics"));
        assert_uses(cluster, "topic orders", &listed_defaults("\n## Topics", "\n## Group res"));
    });
}

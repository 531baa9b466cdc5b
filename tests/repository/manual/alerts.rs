//! Generates the page of alerts from the rules for Prometheus.

use serde_yaml_ng::Value;
use tests::manual::{assert_or_update_generated, read, table};

const FILES: [&str; 2] = ["deploy/prometheus/alerts.yml", "deploy/prometheus/mirror-alerts.yml"];

#[test]
fn the_alerts_page_is_current() {
    let mut page = String::new();
    for file in FILES {
        let document: Value = serde_yaml_ng::from_str(&read(file)).unwrap();
        for group in document["groups"].as_sequence().unwrap() {
            let rules = group["rules"].as_sequence().unwrap();
            let rows = rules.iter().filter(|it| it.get("alert").is_some()).map(row);
            let title = title_of(group["name"].as_str().unwrap());
            page += &table(title, ["Alert", "Summary", "What to do", "See"], rows);
        }
    }
    assert_or_update_generated("docs/operations/alerts.md", &page);
}

fn title_of(group: &str) -> &'static str {
    match group {
        "janus-partitions" => "Partitions and transactions",
        "janus-room" => "Disks and consumer lag",
        "janus-control" => "Controllers and metadata",
        "janus-servers" => "Servers",
        "janus-mirrors" => "Mirrors",
        _ => panic!("the group {group} needs a title"),
    }
}

fn row(rule: &Value) -> [String; 4] {
    let name = rule["alert"].as_str().unwrap();
    let is_critical = rule["labels"]["severity"].as_str() == Some("critical");
    let annotations = &rule["annotations"];
    let text = |key: &str| {
        let template = annotations[key].as_str().unwrap_or_else(|| panic!("{name} has no {key}"));
        with_placeholders(template)
    };
    let pages = annotations["manual"].as_str().unwrap_or_default();
    [
        if is_critical { format!("**`{name}`**") } else { format!("`{name}`") },
        text("summary"),
        text("action"),
        Vec::from_iter(pages.split_whitespace().map(link)).join(", "),
    ]
}

/// Replaces `{{ $labels.topic }}` with `*topic*`, and `{{ $value | humanize }}` with `*value*`.
fn with_placeholders(template: &str) -> String {
    let mut parts = template.split("{{");
    let mut text = parts.next().unwrap().to_owned();
    for part in parts {
        let (expression, rest) = part.split_once("}}").unwrap();
        let variable = expression.split_whitespace().next().unwrap();
        let name = variable.rsplit(['$', '.']).next().unwrap();
        text.extend(["*", name, "*", rest]);
    }
    text
}

/// A link that is named after its anchor or its page. `links.rs` checks that both exist.
fn link(path: &str) -> String {
    let page = path.strip_prefix("docs/").unwrap_or_else(|| panic!("{path} is not in the manual"));
    let name = page.rsplit(['/', '#']).next().unwrap().trim_end_matches(".md").replace('-', " ");
    format!("[{name}](../{page})")
}

//! Generates the configuration pages from the table of keys.

use config::{
    Key, KeySupport, SERVER_SECTIONS, Scope, Type, UpdateMode, client_metrics_keys, group_keys,
    topic_keys,
};
use tests::manual::{assert_or_update_generated, table};

#[test]
fn the_configuration_reference_is_current() {
    let columns = ["Key", "Type", "Default", "Valid values", "Scope", "Update mode", "Description"];
    let page = config_tables_markdown(columns, |key| {
        (key.usage == KeySupport::Used).then(|| {
            [
                format!("`{}`", key.name),
                key.kind.to_string().to_lowercase(),
                default_value_text(key),
                key.check.to_string(),
                scope(key).into(),
                update_mode(key),
                key.doc.into(),
            ]
        })
    });
    assert_or_update_generated("docs/reference/configuration.md", &page);
}

#[test]
fn the_ignored_keys_reference_is_current() {
    let page = config_tables_markdown(["Key", "Status", "Default", "Description"], |key| {
        let status = match key.usage {
            KeySupport::Used => return None,
            KeySupport::Unused => "no effect".into(),
            KeySupport::RejectedIf(condition) => format!("**rejected** {condition}"),
            KeySupport::Refused => "**unsupported**".into(),
            KeySupport::Retired => "removed".into(),
        };
        Some([format!("`{}`", key.name), status, default_value_text(key), key.doc.into()])
    });
    assert_or_update_generated("docs/reference/ignored-keys.md", &page);
}

fn config_tables_markdown<const N: usize>(
    columns: [&str; N],
    row: fn(&Key) -> Option<[String; N]>,
) -> String {
    let server = SERVER_SECTIONS.iter().map(|(title, keys)| (*title, Vec::from_iter(*keys)));
    let resources: [(&str, Vec<&Key>); 3] = [
        ("Topics", topic_keys().collect()),
        ("Group resources", group_keys().collect()),
        ("Client metrics subscriptions", client_metrics_keys().collect()),
    ];
    server
        .chain(resources)
        .map(|(title, keys)| {
            table(title, columns, keys.into_iter().filter(|key| !key.internal).filter_map(row))
        })
        .collect()
}

fn default_value_text(key: &Key) -> String {
    if let Some(rule) = key.adapted_default {
        return rule.into();
    }
    match key.default {
        None => String::new(),
        Some("9223372036854775807" | "1.7976931348623157E308") => "no limit".into(),
        Some("2147483647") if key.kind == Type::Int => "no limit".into(),
        Some("") => "empty".into(),
        Some(value) => format!("`{value}`"),
    }
}

fn scope(key: &Key) -> &'static str {
    match key.reader_scope() {
        Scope::Broker => "broker",
        Scope::Controller => "controller",
        Scope::Both => "both",
        Scope::Topic => "topic",
        Scope::Group => "group",
        Scope::ClientMetrics => "subscription",
    }
}

fn update_mode(key: &Key) -> String {
    match (key.scope, key.update) {
        (Scope::Topic | Scope::Group | Scope::ClientMetrics, _) => "dynamic".into(),
        (_, UpdateMode::ReadOnly) => "read-only".into(),
        (_, UpdateMode::PerBroker) => "per-broker".into(),
        (_, UpdateMode::ClusterWide) => "cluster-wide".into(),
    }
}

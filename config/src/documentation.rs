//! `docs/reference/configuration.md`, rendered from the table of keys.

use std::fmt::Write;

use crate::{Key, Scope, Type, Update, Usage, client_metrics_keys, group_keys, keys};

/// The whole page. A test compares it with the one in the tree.
pub fn documentation() -> String {
    let mut page = String::from(
        "# Configuration\n\n\
         This page is generated from `config/src/keys` by\n\
         `UPDATE=1 cargo test -p config --test documentation`.\n\n\
         Each server reads a `server.properties` file that uses Kafka's keys. `KAFKA_*` and\n\
         `KAFKA_CFG_*` environment variables override the file (`KAFKA_LOG_DIRS` sets\n\
         `log.dirs`), and `--override key=value` takes precedence over both.\n\
         Run `janus config explain KEY` to describe a single key.\n\n\
         An unknown key is an error. Kafka keys marked *no effect* are ignored with a warning.\n\
         Keys marked *unsupported* enable features that Janus lacks, such as authorization, and\n\
         accept only their default. If the configuration is invalid, the server reports every\n\
         error with its location and a suggested fix, and exits with code 2.\n\n\
         Changing a *read-only* key requires a restart. A *per-broker* key can be updated\n\
         dynamically for one broker, and a *cluster-wide* key also as the default for all brokers.\n",
    );
    for (title, keys) in keys::SERVER {
        section(&mut page, title, keys.iter());
    }
    section(&mut page, "Topics", keys::TOPIC.iter());
    section(&mut page, "Group resources", group_keys());
    section(&mut page, "Client metrics subscriptions", client_metrics_keys());
    page
}

fn section<'a>(page: &mut String, title: &str, keys: impl Iterator<Item = &'a Key>) {
    let _ = write!(
        page,
        "\n## {title}\n\n| Key | Type | Default | Valid values | Scope | Update mode \
                      | Description |\n"
    );
    page.push_str("|---|---|---|---|---|---|---|\n");
    for key in keys.filter(|key| !key.internal) {
        let _ = writeln!(
            page,
            "| `{}` | {} | {} | {} | {} | {} | {}{} |",
            key.name,
            key.kind.to_string().to_lowercase(),
            default(key),
            key.check,
            who(key),
            update(key),
            match key.usage {
                Usage::Used | Usage::Retired => "",
                Usage::Unused => "*No effect.* ",
                Usage::Refused => "*Unsupported.* ",
            },
            key.doc,
        );
    }
}

fn default(key: &Key) -> String {
    match key.default {
        None => String::new(),
        Some("9223372036854775807" | "1.7976931348623157E308") => "no limit".into(),
        Some("2147483647") if key.kind == Type::Int => "no limit".into(),
        Some("") => "empty".into(),
        Some(value) => format!("`{value}`"),
    }
}

fn who(key: &Key) -> &'static str {
    match key.scope {
        Scope::Broker => "broker",
        Scope::Controller => "controller",
        Scope::Both => "both",
        Scope::Topic => "topic",
        Scope::Group => "group",
        Scope::ClientMetrics => "subscription",
    }
}

fn update(key: &Key) -> String {
    match (key.scope, key.update) {
        (Scope::Topic | Scope::Group | Scope::ClientMetrics, _) => "dynamic".into(),
        (_, Update::ReadOnly) => "read-only".into(),
        (_, Update::PerBroker) => "per-broker".into(),
        (_, Update::ClusterWide) => "cluster-wide".into(),
    }
}

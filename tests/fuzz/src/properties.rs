//! Fuzzes the parsers of `server.properties`, its listeners, and dynamic config values.

use std::collections::BTreeMap;

use config::{KeySupport, Listeners, Settings};

const SYNTAX: &str = "# A comment\r\n! Another\nnode.id : 1\nlog.dirs /a,\\\n  /\\u00e4\\t\n";
const LISTENERS: &str = "node.id=1\nlisteners=A://[::1]:9092,B://:9093\nadvertised.listeners=A://localhost:9092\n\
    listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT\ninter.broker.listener.name=A\n\
    controller.quorum.voters=101@localhost:9094\nlistener.name.a.max.connections=5\n";

/// Returns one seed input per config key, because random mutations would not find the names.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let used = config::server_keys()
        .chain(config::topic_keys())
        .filter(|key| key.usage == KeySupport::Used);
    let texts = used.map(|key| format!("{}={}\nnode.id=1", key.name, key.default.unwrap_or("1")));
    let valid = texts.filter(|text| fuzz(text.as_bytes()).is_some());
    valid.chain([SYNTAX.into(), LISTENERS.into()]).map(Vec::from).collect()
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let text = String::from_utf8_lossy(input);
    let dynamic =
        text.lines().next().and_then(|line| line.split_once('=')).and_then(|(key, value)| {
            let values = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            let for_topic = config::validate_topic_configs(&Settings::default(), &values).ok();
            config::validate_broker_config(key, value, true).ok().or(for_topic)
        });
    parse_server_properties(&text).or(dynamic)
}

fn parse_server_properties(text: &str) -> Option<()> {
    let settings = Settings::from_text(text, "server.properties", &[])
        .map_err(|errors| errors.to_string())
        .ok()?;
    Listeners::of_broker(&settings, "localhost").ok();
    Listeners::of_controller(&settings, "localhost").ok();
    std::hint::black_box((
        settings.peer_address_overrides(),
        settings.zookeeper_address_overrides(),
        settings.log_dirs(),
    ));
    Some(())
}

//! The configuration of a topic or broker as the web console shows it, without secrets.

use kafka::messages::describe_configs::DescribeConfigsResourceResult;
use serde::Serialize;

/// The `config_source` value in a DescribeConfigs response that means DEFAULT_CONFIG.
const SOURCE_DEFAULT: i8 = 5;
/// The `config_type` value in a DescribeConfigs response that means PASSWORD.
const TYPE_PASSWORD: i8 = 9;
/// Configs with these name suffixes are hidden, because other Kafka-compatible brokers may not mark
/// their secrets as sensitive.
const SECRET_SUFFIXES: [&str; 4] = ["password", "secret", "jaas.config", "keystore.key"];

#[derive(Debug, Serialize)]
pub(crate) struct ConfigRow {
    name: String,
    value: Option<String>,
    /// The config source, or `None` for the default.
    set_by: Option<String>,
    default: Option<String>,
    /// Whether the config is a secret, whose value is not sent to the browser.
    sensitive: bool,
}

impl ConfigRow {
    /// Converts DescribeConfigs entries for display, sorted by name.
    pub(crate) fn all(configs: &[DescribeConfigsResourceResult]) -> Vec<Self> {
        let mut rows: Vec<Self> = configs.iter().map(Self::of).collect();
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        rows
    }

    fn of(config: &DescribeConfigsResourceResult) -> Self {
        let sensitive = config.is_sensitive
            || config.config_type == TYPE_PASSWORD
            || SECRET_SUFFIXES.iter().any(|it| config.name.ends_with(it));
        let text = |value: &Option<kafka::Str>| value.as_ref().map(ToString::to_string);
        let default = config.synonyms.iter().find(|it| it.source == SOURCE_DEFAULT && !sensitive);
        let set_by = match config.config_source {
            1 => Some("this topic"),
            2 => Some("one broker, at run time"),
            3 => Some("all brokers, at run time"),
            4 => Some("server.properties"),
            _ => None,
        };
        Self {
            name: config.name.to_string(),
            value: if sensitive { Some("hidden".into()) } else { text(&config.value) },
            set_by: set_by.map(str::to_owned),
            default: default.and_then(|it| text(&it.value)),
            sensitive,
        }
    }
}

#[cfg(test)]
mod tests {
    use kafka::messages::describe_configs::DescribeConfigsSynonym;

    use super::*;

    #[test]
    fn a_secret_is_withheld_even_if_the_broker_sends_it() {
        let is_shown = |name: &str, is_sensitive, config_type| {
            let value = Some("hunter2".into());
            let synonym = DescribeConfigsSynonym {
                name: name.into(),
                value: value.clone(),
                source: SOURCE_DEFAULT,
            };
            let config = DescribeConfigsResourceResult {
                name: name.into(),
                value,
                is_sensitive,
                config_type,
                synonyms: vec![synonym],
                ..Default::default()
            };
            serde_json::to_string(&ConfigRow::of(&config)).unwrap().contains("hunter2")
        };
        assert!(is_shown("broker.rack", false, 2));
        assert!(!is_shown("plugin.token", true, 2));
        assert!(!is_shown("plugin.token", false, TYPE_PASSWORD));
        assert!(!is_shown("listener.name.clients.plain.sasl.jaas.config", false, 2));
        assert!(!is_shown("ssl.key.password", false, 2));
    }
}

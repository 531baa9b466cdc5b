//! The origin of a configuration value.

/// The source of a config value. Variants are in order of precedence, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// A dynamic config of this topic.
    DynamicTopic,
    /// A dynamic config of this broker.
    DynamicBroker,
    /// A dynamic cluster-wide default for all brokers.
    DynamicDefault,
    /// `--override key=value`.
    Override,
    /// A `KAFKA_*` environment variable.
    Environment,
    /// The properties file, with the 1-based line number.
    File { line: usize },
    /// The key's own default.
    Default,
}

impl Source {
    /// The `config_source` code in a DescribeConfigs response.
    pub fn wire_id(self) -> i8 {
        match self {
            Source::DynamicTopic => 1,
            Source::DynamicBroker => 2,
            Source::DynamicDefault => 3,
            Source::Override | Source::Environment | Source::File { .. } => 4,
            Source::Default => 5,
        }
    }
}

//! The origin of a configuration value.

/// The source of a config value. Variants are in order of precedence, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Set for this topic while the cluster runs.
    DynamicTopic,
    /// Set for this broker while the cluster runs.
    DynamicBroker,
    /// Set for all brokers while the cluster runs.
    DynamicDefault,
    /// `--override key=value`.
    Override,
    /// A `KAFKA_*` environment variable.
    Environment,
    /// The file, at a line counted from 1.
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

//! A sweep runs an experiment once for each value of one setting.

use serde::{Deserialize, Deserializer, Serialize, de};

use super::properties::scalar_to_string;

/// The maximum number of values in a sweep. More would not fit in a plot.
const VALUES_MAX: usize = 20;

/// The `[sweep]` section, which runs the experiment once for each value of one setting.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sweep {
    /// The key of the setting, such as `load.acks`.
    pub setting: String,
    /// The values of the setting, in execution order.
    #[serde(deserialize_with = "deserialize_values")]
    pub values: Vec<String>,
    /// The metrics to plot. If empty, the outage is plotted, and lost records if there are any.
    #[serde(default)]
    pub plot: Vec<Metric>,
}

/// A metric that can be plotted against the varied setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Metric {
    /// The duration of the client stall that the fault caused.
    Outage,
    /// The longest time in which a partition acknowledged no write.
    WriteGap,
    /// The longest time in which a consumer received nothing from a partition.
    ReadGap,
    /// The longest time without a successful admin request.
    AdminGap,
    /// The time from the end of the last fault until the cluster was healthy.
    Recovery,
    /// Acknowledged records that are missing.
    Lost,
    /// Records that are stored twice.
    Duplicated,
    /// The number of failovers away from a broker that had not failed.
    FalseFailovers,
    /// Peak memory of all servers.
    Memory,
    /// CPU time of all servers.
    Cpu,
    /// The median write latency during the faults.
    WriteLatency,
    /// The median latency of metadata changes during the faults.
    CommitLatency,
    /// The number of elections held although no controller or ZooKeeper server had failed.
    NeedlessElections,
}

impl Sweep {
    /// Parses `KEY=VALUE,VALUE,...`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (setting, values) = text.split_once('=').ok_or("expected KEY=VALUE,VALUE,...")?;
        let values = validate_values(values.split(',').map(|it| it.trim().to_owned()).collect())?;
        Ok(Self { setting: setting.trim().to_owned(), values, plot: Vec::new() })
    }
}

fn deserialize_values<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let values: Option<Vec<String>> =
        Vec::<toml::Value>::deserialize(deserializer)?.iter().map(scalar_to_string).collect();
    let values = values.ok_or_else(|| "values must be strings, numbers or booleans".to_owned());
    values.and_then(validate_values).map_err(de::Error::custom)
}

fn validate_values(values: Vec<String>) -> Result<Vec<String>, String> {
    if !(1..=VALUES_MAX).contains(&values.len()) {
        return Err(format!("a sweep requires between 1 and {VALUES_MAX} values"));
    }
    match values.iter().enumerate().find(|(index, it)| values[..*index].contains(it)) {
        Some((_, value)) => Err(format!("the value '{value}' is listed twice")),
        None => Ok(values),
    }
}

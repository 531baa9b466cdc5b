//! Kafka properties in an experiment file, and the settings of the workload's producers.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer, de};
use toml::Value;

/// Kafka properties by name. An experiment file may omit the quotes around names and values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Properties(pub BTreeMap<String, String>);

impl Properties {
    pub fn pairs(&self) -> Vec<(String, String)> {
        self.0.clone().into_iter().collect()
    }

    /// Flattens nested tables into dotted names, because TOML reads `a.b = 1` as a table `a` with
    /// the key `b`.
    fn insert_flattened(&mut self, prefix: &str, table: toml::Table) -> Result<(), String> {
        for (key, value) in table {
            let key = format!("{prefix}{key}");
            let text = match value {
                Value::Table(table) => {
                    self.insert_flattened(&format!("{key}."), table)?;
                    continue;
                }
                Value::Array(items) => items
                    .iter()
                    .map(scalar_to_string)
                    .collect::<Option<Vec<_>>>()
                    .map(|it| it.join(",")),
                value => scalar_to_string(&value),
            };
            let text =
                text.ok_or_else(|| format!("{key} must be a string, a number or a boolean"))?;
            if self.0.insert(key.clone(), text).is_some() {
                return Err(format!("{key} is set twice"));
            }
        }
        Ok(())
    }
}

impl<'de> Deserialize<'de> for Properties {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut properties = Self::default();
        properties
            .insert_flattened("", toml::Table::deserialize(deserializer)?)
            .map_err(de::Error::custom)?;
        Ok(properties)
    }
}

/// Formats a TOML string, number or boolean as a property value.
pub(super) fn scalar_to_string(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::Boolean(flag) => Some(flag.to_string()),
        _ => None,
    }
}

/// The acknowledgement that a producer waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub enum Acks {
    /// `acks=0`: a record counts as acknowledged once it is sent.
    None,
    /// `acks=1`: the leader has appended the record.
    Leader,
    /// `acks=all`: all in-sync replicas have the record.
    All,
}

impl Acks {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "0" => Ok(Self::None),
            "1" => Ok(Self::Leader),
            "all" | "-1" => Ok(Self::All),
            _ => Err("acks must be 0, 1 or \"all\"".into()),
        }
    }
}

impl TryFrom<Value> for Acks {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        Self::parse(&scalar_to_string(&value).unwrap_or_default())
    }
}

impl fmt::Display for Acks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "0",
            Self::Leader => "1",
            Self::All => "all",
        })
    }
}

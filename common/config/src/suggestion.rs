//! Suggests fixes for invalid config values.

use crate::key::list_elements;
use crate::{Constraint, Key, Type};

impl Key {
    /// Suggests a fix for a value that [`Key::validate`] rejects.
    pub fn suggestion(&self, value: &str) -> String {
        let value = value.trim();
        let meant = match self.kind {
            Type::Boolean => suggest_boolean(value).map(str::to_owned),
            Type::Int | Type::Short | Type::Long => self.suggest_number(value),
            _ => self.suggest_allowed_value(value),
        };
        if let Some(meant) = meant.filter(|it| self.validate(it).is_ok()) {
            return format!("use {}={meant}", self.name);
        }
        let what = match (self.check, self.kind) {
            (Constraint::Any | Constraint::NotEmpty, Type::Boolean) => "use true or false".into(),
            (Constraint::Any, Type::Double) => "use a number, such as 0.5".into(),
            (Constraint::Any, _) => "use an integer without a unit".into(),
            (Constraint::OneOf(_) | Constraint::OneOfIgnoringCase(_), _) => {
                format!("valid values: {}", self.check)
            }
            (Constraint::Each("", _) | Constraint::AddressMap | Constraint::Connect, _)
                if value.is_empty() =>
            {
                "specify at least one address, such as localhost:9093".into()
            }
            (Constraint::Each("", _), _) => "use a value such as localhost:9093".into(),
            (Constraint::Each(separator, _), _) => {
                format!("use a value such as 101{separator}localhost:9093")
            }
            (Constraint::AddressMap, _) => "use a value such as zk1:2181=localhost:12181".into(),
            (Constraint::Connect, _) => {
                "use a value such as zk1:2181,zk2:2181,zk3:2181/janus".into()
            }
            (Constraint::NotEmpty | Constraint::ThrottledReplicas, _) => "specify a value".into(),
            (check, _) => format!("valid range: {check}"),
        };
        match self.default.filter(|it| !it.is_empty() && it.len() <= 20) {
            Some(default) => format!("{what}; the default is {default}"),
            None => what,
        }
    }

    /// Converts a number with a unit or digit separators to a plain number in this key's unit.
    fn suggest_number(&self, value: &str) -> Option<String> {
        let plain: String = value.chars().filter(|it| !"_, '".contains(*it)).collect();
        let end = plain.find(|it: char| it.is_ascii_alphabetic()).unwrap_or(plain.len());
        let (digits, unit) = plain.split_at(end);
        let number: i64 = digits.parse().ok()?;
        let factor = match unit.to_ascii_lowercase().as_str() {
            "" => 1,
            unit if self.name_has_unit("bytes") || self.name_has_unit("size") => {
                bytes_per_unit(unit)?
            }
            unit => {
                let of_key = match () {
                    () if self.name_has_unit("ms") => 1,
                    () if self.name_has_unit("seconds") => 1_000,
                    () if self.name_has_unit("minutes") => 60_000,
                    () if self.name_has_unit("hours") => 3_600_000,
                    () => return None,
                };
                let total = number.checked_mul(milliseconds_per_unit(unit)?)?;
                return (total % of_key == 0).then(|| (total / of_key).to_string());
            }
        };
        Some(number.checked_mul(factor)?.to_string())
    }

    fn name_has_unit(&self, unit: &str) -> bool {
        self.name.split('.').any(|part| part == unit)
    }

    /// The allowed value closest to a misspelled one. Corrects each element of a list.
    fn suggest_allowed_value(&self, value: &str) -> Option<String> {
        let (Constraint::OneOf(words) | Constraint::OneOfIgnoringCase(words)) = self.check else {
            return None;
        };
        let near = |element: &str| {
            let lower = element.to_lowercase();
            let distances =
                words.iter().map(|word| (strsim::osa_distance(&lower, &word.to_lowercase()), word));
            distances.min().filter(|(distance, _)| *distance <= 2).map(|(_, word)| *word)
        };
        let short = value.len() <= 100;
        let elements: Option<Vec<&str>> =
            list_elements(value).filter(|_| short).map(near).collect();
        elements.filter(|it| !it.is_empty()).map(|it| it.join(","))
    }
}

fn suggest_boolean(value: &str) -> Option<&'static str> {
    match value.to_ascii_lowercase().as_str() {
        "yes" | "y" | "on" | "1" | "t" | "enable" | "enabled" | "ture" => Some("true"),
        "no" | "n" | "off" | "0" | "f" | "disable" | "disabled" | "flase" => Some("false"),
        _ => None,
    }
}

fn bytes_per_unit(unit: &str) -> Option<i64> {
    Some(match unit {
        "b" | "bytes" => 1,
        "k" | "kb" | "kib" => 1 << 10,
        "m" | "mb" | "mib" => 1 << 20,
        "g" | "gb" | "gib" => 1 << 30,
        "t" | "tb" | "tib" => 1 << 40,
        _ => return None,
    })
}

fn milliseconds_per_unit(unit: &str) -> Option<i64> {
    Some(match unit {
        "ms" => 1,
        "s" | "sec" | "seconds" => 1_000,
        "m" | "min" | "minutes" => 60_000,
        "h" | "hours" => 3_600_000,
        "d" | "days" => 86_400_000,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use crate::server_key;

    #[test]
    fn invalid_values_get_a_suggested_fix() {
        for (key, value, expected) in [
            ("log.segment.bytes", "1GiB", "use log.segment.bytes=1073741824"),
            ("log.segment.bytes", "100_000_000", "use log.segment.bytes=100000000"),
            ("log.segment.bytes", "4GB", "valid range: at least 1048576"),
            ("log.retention.ms", "7d", "use log.retention.ms=604800000"),
            ("log.retention.hours", "7d", "use log.retention.hours=168"),
            ("log.retention.hours", "90m", "valid range: at least 1, or -1"),
            ("num.partitions", "3x", "valid range: at least 1; the default is 1"),
            ("num.partitions", "99999999999999999999", "valid range"),
            ("auto.create.topics.enable", "Yes", "use auto.create.topics.enable=true"),
            ("auto.create.topics.enable", "maybe", "use true or false; the default is true"),
            ("log.cleanup.policy", "deletes, compact", "use log.cleanup.policy=delete,compact"),
            ("compression.type", "brotli", "valid values: uncompressed, zstd"),
        ] {
            let key = server_key(key).unwrap();
            assert!(key.validate(value).is_err(), "{}={value}", key.name);
            let suggestion = key.suggestion(value);
            assert!(suggestion.starts_with(expected), "{}={value}: {suggestion}", key.name);
        }
    }
}

//! Lists the differences between two responses, and matches them against documented patterns.

use serde_json::Value;

use crate::codec::text;

/// One line per difference: `PATH: EXPECTED -> ACTUAL`. A path includes the errors along it, as
/// in `Fetch.Responses.Partitions(OFFSET_OUT_OF_RANGE).HighWatermark`.
pub(crate) fn differences(path: &str, expected: &Value, actual: &Value) -> Vec<String> {
    match (expected, actual) {
        _ if expected == actual => Vec::new(),
        (Value::Object(left), Value::Object(right)) => {
            let field = |path: &str, key: &str| {
                differences(&format!("{path}.{key}"), &expected[key], &actual[key])
            };
            let path = match [expected, actual].map(|it| text(&it["ErrorCode"])) {
                ["", ""] | ["NONE", "NONE"] => path.to_owned(),
                [a, b] if a == b => format!("{path}({a})"),
                ["NONE", _] | [_, "NONE"] => return field(path, "ErrorCode"),
                [a, b] => return vec![format!("{path} fails: {a} -> {b}")],
            };
            let keys = left.keys().chain(right.keys().filter(|it| !left.contains_key(*it)));
            keys.flat_map(|key| field(&path, key)).collect()
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            left.iter().zip(right).flat_map(|(a, b)| differences(path, a, b)).collect()
        }
        _ => vec![format!("{path}: {} -> {}", summary(expected), summary(actual))],
    }
}

fn summary(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", items.len()),
        Value::Object(_) => "{}".into(),
        Value::String(text) if !text.is_empty() => text.escape_debug().to_string(),
        _ => value.to_string(),
    }
}

/// Whether `line` matches `pattern`, in which `*` matches any text. As the actual value, `higher`
/// matches a number above the expected one.
pub(crate) fn matches(pattern: &str, line: &str) -> bool {
    if let Some(start) = pattern.strip_suffix(" -> higher") {
        let number = |text: &str| text.rsplit(' ').next()?.parse::<i64>().ok();
        return line.rsplit_once(" -> ").is_some_and(|(expected, actual)| {
            matches(start, expected) && number(expected).is_some_and(|it| Some(it) < number(actual))
        });
    }
    let Some((head, tail)) = pattern.split_once('*') else { return pattern == line };
    line.strip_prefix(head).is_some_and(|rest| {
        (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|rest| matches(tail, rest))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::normalize::Normalizer;

    fn compare(mut expected: Value, mut actual: Value) -> Vec<String> {
        Normalizer::new(1).normalize("", &mut expected);
        Normalizer::new(1).normalize("", &mut actual);
        differences("Api", &expected, &actual)
    }

    #[test]
    fn generated_ids_may_differ_but_must_map_one_to_one() {
        let ids = |a: i64, b: i64| json!({"Records": [{"ProducerId": a}, {"ProducerId": b}]});
        assert!(compare(ids(5, 6), ids(9, 8)).is_empty());
        assert_eq!(
            compare(ids(5, 6), ids(9, 9)),
            ["Api.Records.ProducerId: $producer1 -> $producer0"]
        );
    }

    #[test]
    fn order_matters_for_records_but_not_for_sets() {
        assert!(compare(json!({"Topics": [1, 2]}), json!({"Topics": [2, 1]})).is_empty());
        assert_eq!(compare(json!({"Records": [1, 2]}), json!({"Records": [2, 1]})).len(), 2);
    }

    #[test]
    fn higher_covers_only_a_greater_number() {
        for (values, covered) in [("9 -> 10", true), ("10 -> 9", false), ("null -> 3", false)] {
            assert_eq!(matches("Api.A: * -> higher", &format!("Api.A: {values}")), covered);
        }
    }

    #[test]
    fn a_pattern_covers_only_the_error_that_it_names() {
        for (code, covered) in [(1, true), (0, false)] {
            let found = compare(json!({"ErrorCode": code}), json!({"ErrorCode": code, "A": 3}));
            assert_eq!(matches("Api(OFFSET_*).A: null -> *", &found[0]), covered);
        }
    }
}

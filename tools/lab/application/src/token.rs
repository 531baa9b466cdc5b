//! Tokens: the numbers by which the lab recognizes its inputs in an application's outputs.
//!
//! A token is a number, so that it can be an ID in any format and survives parsing. It fits a 32-bit
//! integer, and is too large to be mistaken for a counter, an amount or an offset. It never ends in
//! 000, as the nanoseconds of a coarser clock do.

use records::Record;
use serde_json::Value;

const FIRST: u32 = 731_000_000;
/// More inputs than a history can hold.
const COUNT: u32 = 9_000_000;
/// The header that has an input's token.
pub const HEADER: &str = "janus-token";

pub fn of_input(index: u32) -> u32 {
    FIRST.saturating_add(index).saturating_add(index / 999 + 1)
}

/// The indexes of the inputs whose tokens a record contains, as text or as a big-endian integer.
pub(crate) fn find(record: &Record) -> Vec<u32> {
    let headers = record.headers.iter().map(|it| &it.1);
    let fields = [&record.key, &record.value].into_iter().chain(headers).flatten();
    let numbers = fields.flat_map(|field| {
        let binary = [4, 8].contains(&field.len()).then(|| number(field, 256, 0));
        let texts = field.split(|it| !it.is_ascii_digit()).filter(|it| it.len() >= 9);
        texts.map(|it| number(it, 10, b'0')).chain(binary)
    });
    let indexes =
        numbers.filter_map(|it| it?.checked_sub(FIRST)).filter(|it| *it < COUNT && it % 1000 != 0);
    let mut indexes = Vec::from_iter(indexes.map(|it| it - it / 1000 - 1));
    indexes.sort_unstable();
    indexes.dedup();
    indexes
}

fn number(digits: &[u8], base: u32, zero: u8) -> Option<u32> {
    digits.iter().try_fold(0_u32, |sum, it| sum.checked_mul(base)?.checked_add((it - zero).into()))
}

/// Puts the placeholder `{token}` into a sample that is a JSON object without a placeholder: into
/// its ID, which keeps its type, or else into a new field. Returns any other sample as it is.
pub fn add_placeholder(sample: &str) -> String {
    let has_one = sample.contains("{n}") || sample.contains("{token}");
    let (false, Ok(mut object @ Value::Object(_))) = (has_one, serde_json::from_str(sample)) else {
        return sample.to_owned();
    };
    let path = find_id(&object, sample).unwrap_or(vec!["janus_token".into()]);
    let id = path.iter().fold(&mut object, |it, name| &mut it[name]);
    *id = Value::from(match id.as_str() {
        Some(id) if id.len() == 36 && id.parse::<uuid::Uuid>().is_ok() => {
            format!("{}000{{token}}", &id[..24])
        }
        Some(id) => format!("{}{{token}}", id.trim_end_matches(|it: char| it.is_ascii_digit())),
        None => "{number}".into(),
    });
    object.to_string().replace("\"{number}\"", "{token}")
}

/// The path of an object's ID, or else of the ID of an object in it. `text` has the fields' order: a
/// record's own ID usually precedes those that it refers to.
fn find_id(object: &Value, text: &str) -> Option<Vec<String>> {
    let mut fields = Vec::from_iter(object.as_object()?);
    fields.sort_by_key(|(name, _)| {
        (!name.eq_ignore_ascii_case("id"), text.find(&format!("\"{name}\"")))
    });
    let own = fields.iter().find(|(name, value)| {
        (value.is_number() || value.is_string())
            && (*name == "id" || ["_id", "Id", "ID"].iter().any(|it| name.ends_with(it)))
    });
    let nested = |(name, value): &(&String, &Value)| {
        Some([vec![name.to_string()], find_id(value, text)?].concat())
    };
    own.map(|it| vec![it.0.clone()]).or_else(|| fields.iter().find_map(nested))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens_in(value: &[u8]) -> Vec<u32> {
        let value = Some(value.to_vec().into());
        find(&Record { offset: 0, timestamp: 0, key: None, value, headers: Vec::new() })
    }

    #[test]
    fn a_token_is_found_only_as_a_whole_number() {
        assert_eq!(tokens_in(b"[731000007,\"A-731000002\",731000007.0]"), [1, 6]);
        for index in [0, 998, 999, 1997, 1998] {
            assert_eq!(tokens_in(of_input(index).to_string().as_bytes()), [index]);
        }
        assert_eq!(tokens_in(&i64::from(of_input(5)).to_be_bytes()), [5]);
        assert_eq!(
            tokens_in(b"731000000 731001000 1731000007 7310000071 17 99999999999999999999999"),
            [0; 0]
        );
    }

    #[test]
    fn a_sample_keeps_its_shape_and_gets_a_token() {
        for (sample, expected) in [
            (r#"{"order_id":7,"customer_id":3}"#, r#"{"customer_id":3,"order_id":731000001}"#),
            (r#"{"userId":3,"id":"A-17"}"#, r#"{"id":"A-731000001","userId":3}"#),
            (
                r#"{"id":"123e4567-e89b-12d3-a456-426614174000"}"#,
                r#"{"id":"123e4567-e89b-12d3-a456-000731000001"}"#,
            ),
            (r#"{"order":{"id":17}}"#, r#"{"order":{"id":731000001}}"#),
            (r#"{"paid":1}"#, r#"{"janus_token":731000001,"paid":1}"#),
        ] {
            let input = add_placeholder(sample).replace("{token}", &of_input(0).to_string());
            assert_eq!(input.parse::<Value>().unwrap(), expected.parse::<Value>().unwrap());
            assert_eq!(tokens_in(input.as_bytes()), [0]);
        }
    }
}

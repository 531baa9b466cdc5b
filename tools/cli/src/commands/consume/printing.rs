//! Prints a consumed record with a template or as JSON.

use std::borrow::Cow;
use std::io::Write;

use rdkafka::message::{BorrowedMessage, Headers, Message};
use serde_json::{Map, Value, json};
use util::UsageError;

use crate::escapes;
use crate::output::{Format, Output};

pub(super) struct PrintedRecord<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp_ms: Option<i64>,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: Vec<(Cow<'a, str>, Option<&'a [u8]>)>,
    /// Only share groups count deliveries.
    pub(super) delivery_count: Option<i16>,
}

impl<'a> PrintedRecord<'a> {
    pub(super) fn of(record: &'a BorrowedMessage<'_>) -> Self {
        let headers = record.headers().into_iter().flat_map(|headers| headers.iter());
        Self {
            topic: record.topic(),
            partition: record.partition(),
            offset: record.offset(),
            timestamp_ms: record.timestamp().to_millis(),
            key: record.key(),
            value: record.payload(),
            headers: headers.map(|it| (it.key.into(), it.value)).collect(),
            delivery_count: None,
        }
    }

    pub(super) fn write_line(
        &self,
        template: &Template,
        output: Output,
        out: &mut impl Write,
    ) -> std::io::Result<()> {
        match output.format {
            Format::Json => output.write_json(out, &self.to_json())?,
            _ => template.write(self, output, out)?,
        }
        out.write_all(b"\n")
    }

    fn to_json(&self) -> Value {
        let headers = self
            .headers
            .iter()
            .map(|(key, value)| json!({ "key": key, "value": bytes_json(*value) }));
        let mut document = json!({
            "topic": self.topic,
            "partition": self.partition,
            "offset": self.offset,
            "timestamp_ms": self.timestamp_ms,
            "key": bytes_json(self.key),
            "value": bytes_json(self.value),
            "headers": headers.collect::<Vec<_>>(),
        });
        if let Some(count) = self.delivery_count {
            document["delivery_count"] = count.into();
        }
        document
    }
}

/// Converts bytes to JSON: a string if they are text, otherwise an object with their base64.
fn bytes_json(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    match std::str::from_utf8(bytes) {
        Ok(text) => text.into(),
        Err(_) => {
            let base64 = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, bytes);
            Value::Object(Map::from_iter([("base64".to_owned(), base64.into())]))
        }
    }
}

/// A format such as `%k %v`, parsed.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Template(Vec<TemplatePiece>);

#[derive(Clone, Debug, PartialEq)]
enum TemplatePiece {
    Text(String),
    Key,
    Value,
    Partition,
    Offset,
    Timestamp,
    Headers,
    Topic,
    DeliveryCount,
}

impl Template {
    pub(super) fn parse(format: &str) -> Result<Self, UsageError> {
        let mut pieces = Vec::new();
        let mut text = String::new();
        let mut letters = format.chars();
        while let Some(letter) = letters.next() {
            let piece = match letter {
                '%' => match letters.next() {
                    Some('k') => TemplatePiece::Key,
                    Some('v') => TemplatePiece::Value,
                    Some('p') => TemplatePiece::Partition,
                    Some('o') => TemplatePiece::Offset,
                    Some('t') => TemplatePiece::Timestamp,
                    Some('h') => TemplatePiece::Headers,
                    Some('T') => TemplatePiece::Topic,
                    Some('d') => TemplatePiece::DeliveryCount,
                    Some('%') => {
                        text.push('%');
                        continue;
                    }
                    other => {
                        let word: String = other.into_iter().collect();
                        return Err(UsageError::new(format!(
                            "unknown placeholder '%{word}'; use %k %v %p %o %t %h %T %d or %%"
                        )));
                    }
                },
                '\\' => {
                    escapes::push_unescaped(&mut text, letters.next());
                    continue;
                }
                other => {
                    text.push(other);
                    continue;
                }
            };
            if !text.is_empty() {
                pieces.push(TemplatePiece::Text(std::mem::take(&mut text)));
            }
            pieces.push(piece);
        }
        if !text.is_empty() {
            pieces.push(TemplatePiece::Text(text));
        }
        Ok(Self(pieces))
    }

    fn write(
        &self,
        record: &PrintedRecord<'_>,
        output: Output,
        out: &mut impl Write,
    ) -> std::io::Result<()> {
        for piece in &self.0 {
            match piece {
                TemplatePiece::Text(text) => out.write_all(text.as_bytes())?,
                TemplatePiece::Key => {
                    output.write_record_bytes(out, record.key.unwrap_or_default())?
                }
                TemplatePiece::Value => {
                    output.write_record_bytes(out, record.value.unwrap_or_default())?
                }
                TemplatePiece::Partition => write!(out, "{}", record.partition)?,
                TemplatePiece::Offset => write!(out, "{}", record.offset)?,
                TemplatePiece::DeliveryCount => {
                    write!(out, "{}", record.delivery_count.unwrap_or(-1))?
                }
                TemplatePiece::Timestamp => write!(out, "{}", record.timestamp_ms.unwrap_or(-1))?,
                TemplatePiece::Topic => output.write_record_bytes(out, record.topic.as_bytes())?,
                TemplatePiece::Headers => {
                    for (index, (key, value)) in record.headers.iter().enumerate() {
                        let comma = if index == 0 { "" } else { "," };
                        output.write_record_bytes(out, format!("{comma}{key}=").as_bytes())?;
                        output.write_record_bytes(out, value.unwrap_or_default())?;
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_is_parsed_into_pieces() {
        let text = |text: &str| TemplatePiece::Text(text.into());
        let template = Template::parse("%k=%v\\t%o%%!").unwrap();
        let pieces = vec![
            TemplatePiece::Key,
            text("="),
            TemplatePiece::Value,
            text("\t"),
            TemplatePiece::Offset,
            text("%!"),
        ];
        assert_eq!(template, Template(pieces));
        assert!(Template::parse("%x").unwrap_err().to_string().contains("'%x'"));
        assert!(Template::parse("100%").is_err());
    }

    #[test]
    fn binary_data_is_shown_as_base64() {
        assert_eq!(bytes_json(Some(b"abc")), json!("abc"));
        assert_eq!(bytes_json(Some(&[0xff])), json!({ "base64": "/w==" }));
        assert_eq!(bytes_json(None), Value::Null);
    }
}

//! Encodes and decodes messages as JSON values, by interpreting the schemas.
//!
//! A request may hold fields of several versions, such as a topic's name and id: those that the
//! chosen version lacks are dropped. Byte fields are strings with one character per byte.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use kafka::{Decoder, Encoder, Str};
use serde_json::{Map, Value, json};

use crate::batch;
use crate::schema::{self, Field, Message, Type};

pub(crate) const NO_UUID: &str = "00000000-0000-0000-0000-000000000000";

/// The elements of an array; none if the value is null.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn byte_string(bytes: &[u8]) -> Value {
    bytes.iter().copied().map(char::from).collect::<String>().into()
}

pub(crate) struct JsonMessageCodec(HashMap<String, Message>);

impl JsonMessageCodec {
    pub(crate) fn load(directory: &Path) -> Self {
        let messages = schema::read_directory(directory).into_iter().flat_map(|it| it.messages);
        Self(messages.map(|it| (it.name.clone(), it)).collect())
    }

    pub(crate) fn layout(&self, name: &str, version: i16) -> Result<Layout<'_>> {
        let message = self.0.get(name).with_context(|| format!("no schema for {name}"))?;
        Ok(Layout { message, version, flexible: message.flexible.contains(version) })
    }
}

/// The wire layout of a Kafka message in one API version.
pub(crate) struct Layout<'a> {
    pub(crate) message: &'a Message,
    version: i16,
    pub(crate) flexible: bool,
}

impl Layout<'_> {
    pub(crate) fn encode(&self, e: &mut Encoder, value: &Value) -> Result<()> {
        self.encode_struct(e, &self.message.name, value)
    }

    pub(crate) fn decode(&self, d: &mut Decoder) -> Result<Value> {
        let value = self.decode_struct(d, &self.message.name)?;
        ensure!(d.remaining() == 0, "{} is followed by more bytes", self.message.name);
        Ok(value)
    }

    fn fields(&self, name: &str) -> Vec<&Field> {
        let all = self.message.find_struct(name).fields.iter();
        all.filter(|it| it.versions.contains(self.version)).collect()
    }

    fn encode_struct(&self, e: &mut Encoder, name: &str, value: &Value) -> Result<()> {
        let known = &self.message.find_struct(name).fields;
        for key in value.as_object().into_iter().flat_map(Map::keys) {
            ensure!(known.iter().any(|it| it.name == *key), "{name} has no field {key}");
        }
        for field in self.fields(name).into_iter().filter(|it| it.tag.is_none()) {
            let default = field.default.as_deref().and_then(|it| it.parse().ok());
            let value = value.get(&field.name).or(default.as_ref()).unwrap_or(&Value::Null);
            self.encode_value(e, &field.kind, field.nullable.contains(self.version), value)?;
        }
        if self.flexible {
            e.no_tags();
        }
        Ok(())
    }

    fn encode_length(&self, e: &mut Encoder, length: i32) {
        if self.flexible { e.unsigned_varint((length + 1) as u32) } else { e.i32(length) }
    }

    fn encode_value(
        &self,
        e: &mut Encoder,
        kind: &Type,
        nullable: bool,
        value: &Value,
    ) -> Result<()> {
        let null = nullable && value.is_null();
        match kind {
            Type::String if null => e.nullable_string(None, self.flexible)?,
            Type::Struct(_) if null => e.presence_marker(false),
            _ if null => self.encode_length(e, -1),
            Type::Bool => e.bool(value.as_bool().unwrap_or_default()),
            Type::Int8 => e.i8(number(value) as i8),
            Type::Int16 | Type::Uint16 => e.i16(number(value) as i16),
            Type::Int32 => e.i32(number(value) as i32),
            Type::Int64 => e.i64(number(value)),
            Type::Float64 => e.f64(value.as_f64().unwrap_or_default()),
            Type::Uuid => e.uuid(text(value).parse().unwrap_or_default()),
            Type::String => e.string(text(value), self.flexible)?,
            Type::Bytes => {
                let bytes: Vec<u8> = text(value).chars().map(|it| it as u8).collect();
                e.bytes(&bytes, self.flexible)?;
            }
            Type::Records => e.bytes(&batch::encode(value)?, self.flexible)?,
            Type::Struct(name) => {
                if nullable {
                    e.presence_marker(true);
                }
                self.encode_struct(e, name, value)?;
            }
            Type::Array(element) => {
                self.encode_length(e, items(value).len() as i32);
                items(value).iter().try_for_each(|it| self.encode_value(e, element, false, it))?;
            }
        }
        Ok(())
    }

    fn decode_struct(&self, d: &mut Decoder, name: &str) -> Result<Value> {
        let fields = self.fields(name);
        let mut object = Map::new();
        let mut read = |d: &mut Decoder, field: &Field| -> Result<()> {
            let nullable = field.nullable.contains(self.version);
            object.insert(field.name.clone(), self.decode_value(d, &field.kind, nullable)?);
            Ok(())
        };
        fields.iter().filter(|it| it.tag.is_none()).try_for_each(|it| read(d, it))?;
        let tags = if self.flexible { d.tag_count()? } else { 0 };
        for _ in 0..tags {
            let tag = d.begin_tag()?;
            match fields.iter().find(|it| it.tag == Some(tag.number)) {
                Some(field) => read(d, field)?,
                None => bail!("{name} has no tag {}", tag.number),
            }
            d.end_tag(tag)?;
        }
        Ok(object.into())
    }

    fn decode_value(&self, d: &mut Decoder, kind: &Type, nullable: bool) -> Result<Value> {
        Ok(match kind {
            Type::Bool => d.bool()?.into(),
            Type::Int8 => d.i8()?.into(),
            Type::Int16 => d.i16()?.into(),
            Type::Uint16 => d.u16()?.into(),
            Type::Int32 => d.i32()?.into(),
            Type::Int64 => d.i64()?.into(),
            Type::Float64 => d.f64()?.into(),
            Type::Uuid => d.uuid()?.to_string().into(),
            Type::String => json!(d.nullable_string(self.flexible)?.as_ref().map(Str::to_string)),
            Type::Bytes => json!(d.nullable_bytes(self.flexible)?.as_deref().map(byte_string)),
            Type::Records => {
                json!(d.nullable_bytes(self.flexible)?.as_ref().map(batch::decode).transpose()?)
            }
            Type::Struct(_) if nullable && !d.is_struct_present()? => Value::Null,
            Type::Struct(name) => self.decode_struct(d, name)?,
            Type::Array(element) => {
                let length = if self.flexible { d.unsigned_varint()? as i32 - 1 } else { d.i32()? };
                let elements = (0..length).map(|_| self.decode_value(d, element, false));
                if length < 0 { Value::Null } else { elements.collect::<Result<_>>()? }
            }
        })
    }
}

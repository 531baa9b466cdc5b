//! Turns schemas into Rust: modules, plain structs with their defaults, the names of types.

use std::collections::BTreeSet;

use crate::schema::{Field, File, Kind, Message, Struct, Type, Versions};

/// Appends formatted text.
macro_rules! text {
    ($out:expr, $($format:tt)*) => { $out.push_str(&format!($($format)*)) };
}

/// Appends a formatted line.
macro_rules! line {
    ($out:expr, $($format:tt)*) => {{
        $out.push_str(&format!($($format)*));
        $out.push('\n');
    }};
}

pub(crate) use line;

/// Generates a module for each file, the re-exports, and the macro that lists the APIs.
pub(crate) fn generate(files: &[File]) -> String {
    let mut out = String::new();
    for file in files {
        line!(out, "pub mod {} {{\n{}}}", file.name, module_text(file));
    }
    for file in files {
        let names: Vec<_> = file.messages.iter().map(|m| m.name.as_str()).collect();
        line!(out, "pub use {}::{{{}}};", file.name, names.join(", "));
    }
    out.push_str(
        "
/// Calls a macro with all of `ProduceRequest ProduceResponse;` and so on, for code that must not
/// forget an API.
#[macro_export]
macro_rules! with_every_api { ($macro:ident) => { $macro! {
",
    );
    for file in files.iter().filter(|file| file.messages[0].kind == Kind::Request) {
        let [request, response] = file.messages.as_slice() else {
            panic!("{}: an API has a request and a response", file.name)
        };
        line!(out, "{} {};", request.name, response.name);
    }
    out.push_str("} }; }\n");
    out
}

fn module_text(file: &File) -> String {
    let about = match file.messages[0].kind {
        Kind::Data => format!("Data schemas `{}`", file.name),
        _ => {
            let api = file.messages[0].name.trim_end_matches("Request");
            format!("{api} (api key {})", file.messages[0].key)
        }
    };
    let mut body = String::new();
    for message in &file.messages {
        body.push_str(&message_text(message, &clashing_struct_names(file, message)));
    }
    let mut out = format!("//! {about}.\n\n");
    let uses = |word: &str| contains_identifier(&body, word);
    if uses("RangeInclusive") {
        out.push_str("use std::ops::RangeInclusive;\n\n");
    }
    for (name, path) in [("Bytes", "bytes::Bytes"), ("Uuid", "uuid::Uuid")] {
        if uses(name) {
            line!(out, "use {path};");
        }
    }
    out.push('\n');
    for (name, path) in
        [("required", "encoder::required"), ("DecodeReason", "decoder::DecodeReason")]
    {
        if uses(name) {
            line!(out, "use crate::{path};");
        }
    }
    let names = [
        "Chunks",
        "Data",
        "DecodeError",
        "Decoder",
        "EncodeError",
        "Encoder",
        "Message",
        "Request",
        "Str",
    ];
    let used: Vec<_> = names.into_iter().filter(|name| uses(name)).collect();
    line!(out, "use crate::{{{}}};\n", used.join(", "));
    out + &body
}

/// Returns the struct names that a response shares with its request, and that would clash in the
/// generated module.
fn clashing_struct_names(file: &File, message: &Message) -> BTreeSet<String> {
    if message.kind != Kind::Response {
        return BTreeSet::new();
    }
    let names = |message: &Message| -> BTreeSet<_> {
        message.structs.iter().map(|each| each.name.clone()).collect()
    };
    let request = &file.messages[0];
    names(request).intersection(&names(message)).cloned().collect()
}

/// The context for generating one struct of a message.
pub(crate) struct Context<'a> {
    pub(crate) message: &'a Message,
    clashes: &'a BTreeSet<String>,
    /// The message versions in which the struct being generated can occur.
    pub(crate) known: Versions,
}

fn message_text(message: &Message, clashes: &BTreeSet<String>) -> String {
    let mut out = String::new();
    for each in &message.structs {
        let context = Context { message, clashes, known: message.versions_of(&each.name) };
        context.emit_struct_definition(&mut out, each);
        context.emit_codec(&mut out, each);
    }
    out
}

impl Context<'_> {
    fn emit_struct_definition(&self, out: &mut String, each: &Struct) {
        let name = self.rust_struct_name(&each.name);
        if each.name == self.message.name {
            let versions = self.message.versions;
            let what = match self.message.kind {
                Kind::Request => "Request",
                Kind::Response => "Response",
                Kind::Data => "Data",
            };
            line!(out, "/// {what}, versions {} to {}.", versions.min, versions.max);
        } else {
            line!(out, "/// Part of [`{}`].", self.message.name);
        }
        let plain = each.fields.iter().all(|field| self.default_is_derived(field));
        let derive =
            if plain { "Clone, Debug, Default, PartialEq" } else { "Clone, Debug, PartialEq" };
        line!(out, "#[derive({derive})]\npub struct {name} {{");
        for field in &each.fields {
            let versions = field.versions.intersect(self.known);
            let doc = self.field_doc(field, versions);
            line!(
                out,
                "/// {doc}\npub {}: {},",
                rust_field_name(&field.name),
                self.rust_type(field)
            );
        }
        out.push_str("}\n\n");
        if !plain {
            line!(out, "impl Default for {name} {{ fn default() -> Self {{ Self {{");
            for field in &each.fields {
                line!(out, "{}: {},", rust_field_name(&field.name), self.default_expr(field));
            }
            out.push_str("} } }\n\n");
        }
    }

    fn field_doc(&self, field: &Field, versions: Versions) -> String {
        let all = self.message.versions;
        let mut doc = format!("`{}`", field.name);
        if versions == all {
            doc.push_str(", all versions");
        } else if versions.max == all.max {
            text!(doc, ", versions {}+", versions.min);
        } else {
            text!(doc, ", versions {} to {}", versions.min, versions.max);
        }
        let nullable = field.nullable.intersect(versions);
        if nullable == versions {
            doc.push_str(", nullable");
        } else if !nullable.is_empty() {
            text!(doc, ", nullable {}+", nullable.min);
        }
        doc.push('.');
        doc
    }

    /// Generates the expression that tests whether a field differs from its default.
    pub(crate) fn is_not_default_expr(&self, field: &Field) -> String {
        let place = format!("self.{}", rust_field_name(&field.name));
        if self.is_optional(field) {
            return if default_is_null(field) {
                format!("{place}.is_some()")
            } else if matches!(field.kind, Type::Struct(_)) {
                format!("{place} != {}", self.default_expr(field))
            } else {
                format!("{place}.as_ref().is_none_or(|value| !value.is_empty())")
            };
        }
        match &field.kind {
            Type::Bool if field.default.as_deref() == Some("true") => format!("!{place}"),
            Type::Bool => place,
            Type::String | Type::Bytes | Type::Records | Type::Array(_) => {
                format!("!{place}.is_empty()")
            }
            Type::Uuid => format!("!{place}.is_nil()"),
            Type::Struct(name) => format!("{place} != {}::default()", self.rust_struct_name(name)),
            _ => format!("{place} != {}", self.default_expr(field)),
        }
    }

    pub(crate) fn default_expr(&self, field: &Field) -> String {
        if default_is_null(field) && self.is_optional(field) {
            return "None".to_owned();
        }
        let value = match (&field.kind, field.default.as_deref()) {
            (Type::Bool, default) => default.unwrap_or("false").to_owned(),
            (Type::Float64, None) => "0.0".to_owned(),
            (Type::Int8 | Type::Int16 | Type::Uint16 | Type::Int32 | Type::Int64, default) => {
                match default.unwrap_or("0") {
                    "-2147483648" => "i32::MIN".to_owned(),
                    "2147483647" => "i32::MAX".to_owned(),
                    "9223372036854775807" => "i64::MAX".to_owned(),
                    number => number.to_owned(),
                }
            }
            (Type::Uuid, None) => "Uuid::nil()".to_owned(),
            (Type::String, None) => "Str::new()".to_owned(),
            (Type::Bytes, None) => "Bytes::new()".to_owned(),
            (Type::Records, None) => "Chunks::default()".to_owned(),
            (Type::Array(_), None) => "Vec::new()".to_owned(),
            (Type::Struct(name), None) => format!("{}::default()", self.rust_struct_name(name)),
            (kind, default) => panic!("{}: no default {default:?} for {kind:?}", field.name),
        };
        if self.is_optional(field) { format!("Some({value})") } else { value }
    }

    fn default_is_derived(&self, field: &Field) -> bool {
        match self.default_expr(field).as_str() {
            "None" | "false" | "0" | "0.0" => true,
            default => !self.is_optional(field) && default.ends_with(')'),
        }
    }

    fn rust_type(&self, field: &Field) -> String {
        let plain = self.plain_type(&field.kind);
        if self.is_optional(field) { format!("Option<{plain}>") } else { plain }
    }

    fn plain_type(&self, kind: &Type) -> String {
        match kind {
            Type::Bool => "bool".to_owned(),
            Type::Int8 => "i8".to_owned(),
            Type::Int16 => "i16".to_owned(),
            Type::Uint16 => "u16".to_owned(),
            Type::Int32 => "i32".to_owned(),
            Type::Int64 => "i64".to_owned(),
            Type::Float64 => "f64".to_owned(),
            Type::Uuid => "Uuid".to_owned(),
            Type::String => "Str".to_owned(),
            Type::Bytes => "Bytes".to_owned(),
            Type::Records => "Chunks".to_owned(),
            Type::Struct(name) => self.rust_struct_name(name),
            Type::Array(element) => format!("Vec<{}>", self.plain_type(element)),
        }
    }

    /// Whether the field is an `Option`: it is nullable in some version.
    pub(crate) fn is_optional(&self, field: &Field) -> bool {
        !field.nullable.intersect(self.known).is_empty()
    }

    pub(crate) fn rust_struct_name(&self, name: &str) -> String {
        if self.clashes.contains(name) { format!("Response{name}") } else { name.to_owned() }
    }

    /// The fewest bytes that a value takes in any of these versions.
    pub(crate) fn size_min(&self, kind: &Type, versions: Versions) -> usize {
        let sizes = (versions.min..=versions.max).map(|version| self.size_min_in(kind, version));
        sizes.min().unwrap_or(0)
    }

    fn size_min_in(&self, kind: &Type, version: i16) -> usize {
        let flexible = self.message.flexible.contains(version);
        match kind {
            Type::Bool | Type::Int8 => 1,
            Type::Int16 | Type::Uint16 => 2,
            Type::Int32 => 4,
            Type::Int64 | Type::Float64 => 8,
            Type::Uuid => 16,
            Type::String | Type::Bytes | Type::Records | Type::Array(_) if flexible => 1,
            Type::String => 2,
            Type::Bytes | Type::Records | Type::Array(_) => 4,
            Type::Struct(name) => {
                let fields = self.message.find_struct(name).fields.iter();
                let present = fields.filter(|f| f.tag.is_none() && f.versions.contains(version));
                let size_of = |field: &Field| match field.kind {
                    Type::Struct(_) if field.nullable.contains(version) => 1,
                    _ => self.size_min_in(&field.kind, version),
                };
                present.map(size_of).sum::<usize>() + usize::from(flexible)
            }
        }
    }

    pub(crate) fn field_condition(&self, field: &Field) -> Condition {
        self.range_condition(field.versions)
    }

    /// Builds the version check for whether a field is present, for generated code that runs only
    /// in flexible versions.
    pub(crate) fn field_condition_where_flexible(&self, field: &Field) -> Condition {
        condition(field.versions, self.known.intersect(self.message.flexible))
    }

    /// Builds the version check for whether a field is nullable, for generated code that runs only
    /// in `versions`.
    pub(crate) fn nullable_condition(&self, field: &Field, versions: Versions) -> Condition {
        condition(field.nullable, versions)
    }

    pub(crate) fn range_condition(&self, versions: Versions) -> Condition {
        condition(versions, self.known)
    }
}

/// A version check in generated code: always true, never true, or an expression and its negation.
pub(crate) enum Condition {
    Always,
    Never,
    If { yes: String, no: String },
}

/// Builds the check that a version is in `wanted`, given that it is in `known`.
fn condition(wanted: Versions, known: Versions) -> Condition {
    let both = wanted.intersect(known);
    let Versions { min, max } = both;
    let test = |yes: String, no: String| Condition::If { yes, no };
    if both.is_empty() {
        Condition::Never
    } else if both == known {
        Condition::Always
    } else if max == known.max {
        test(format!("version >= {min}"), format!("version < {min}"))
    } else if min == known.min {
        test(format!("version <= {max}"), format!("version > {max}"))
    } else if min == max {
        test(format!("version == {min}"), format!("version != {min}"))
    } else {
        let yes = format!("({min}..={max}).contains(&version)");
        test(yes.clone(), format!("!{yes}"))
    }
}

fn default_is_null(field: &Field) -> bool {
    match field.kind {
        Type::Records => true,
        _ => field.default.as_deref() == Some("null"),
    }
}

pub(crate) fn contains_identifier(body: &str, word: &str) -> bool {
    body.split(|c: char| !c.is_alphanumeric() && c != '_').any(|each| each == word)
}

/// Converts a schema field name to snake case, such as `TransactionalId` to `transactional_id`.
pub(crate) fn rust_field_name(name: &str) -> String {
    let mut out = String::new();
    let mut previous = '_';
    for letter in name.chars() {
        if letter.is_uppercase() && (previous.is_lowercase() || previous.is_ascii_digit()) {
            out.push('_');
        }
        out.extend(letter.to_lowercase());
        previous = letter;
    }
    if out == "match" { format!("r#{out}") } else { out }
}

//! The translation between the model's JSON frames and Protobuf.
//!
//! Invariant: it follows the schema's descriptor, and shares no code with the edge's codec.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::LazyLock;

use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{FieldDescriptorProto as Field, FileDescriptorSet};
use serde_json::{Map, Value, json};

use super::{number, text};

const JSON_TEXTS: [&str; 2] = ["body", "meta"];

/// The fields of each message, by the last part of its name.
static SCHEMA: LazyLock<BTreeMap<String, Vec<Field>>> = LazyLock::new(|| {
    let set = FileDescriptorSet::decode(&include_bytes!("descriptor.bin")[..]).expect("a descriptor");
    let messages = set.file.iter().flat_map(|file| &file.message_type);
    messages
        .flat_map(|it| it.nested_type.iter().chain([it]))
        .map(|it| (it.name().into(), it.field.clone()))
        .collect()
});

fn fields_of(field: &Field) -> &'static [Field] {
    &SCHEMA[field.type_name().rsplit('.').next().unwrap_or_default()]
}

pub(super) fn encode_command(command: &Value) -> Vec<u8> {
    let acting = command.get("as").unwrap_or(&command["connect"]["as"]);
    [encode(&SCHEMA["Command"], command), encode(&SCHEMA["Command"], &json!({"acting_as": acting}))].concat()
}

pub(super) fn decode_frame(bytes: &[u8]) -> Value {
    let mut frame = decode(&SCHEMA["Frame"], bytes);
    if frame["id"] == 0 {
        frame["id"].take();
    }
    frame
}

fn encode(fields: &[Field], message: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in message.as_object().into_iter().flatten().filter(|(name, _)| *name != "as") {
        let own_name = if name == "floor" { "floors" } else { name.as_str() };
        let field = fields.iter().find(|it| it.name() == own_name);
        let field = field.unwrap_or_else(|| panic!("the schema lacks `{name}` of {message}"));
        let mut put = |value: &Value| encode_field(field, value, &mut out);
        match (name.as_str(), value) {
            (name, _) if JSON_TEXTS.contains(&name) => put(&value.to_string().into()),
            (_, Value::Null) => {}
            ("floor", _) => put(&json!({"key": 1, "value": value})),
            ("floors", Value::Object(all)) => {
                all.iter().for_each(|(key, op)| put(&json!({"key": key, "value": op})));
            }
            ("muted", Value::Bool(true)) => put(&u32::MAX.into()),
            (_, Value::Array(items)) => items.iter().for_each(put),
            _ => put(value),
        }
    }
    out
}

fn encode_field(field: &Field, value: &Value, out: &mut Vec<u8>) {
    let tag = field.number().unsigned_abs();
    let bytes = match field.r#type() {
        // A member without a role.
        Type::Message if value.is_string() => encode(fields_of(field), &json!({"user": value})),
        Type::Message => encode(fields_of(field), value),
        Type::String => text(value).into(),
        // Only a chain value is sent as bytes.
        Type::Bytes => super::receipts::bytes::<32>(value).into(),
        _ => {
            encode_key(tag, WireType::Varint, out);
            return encode_varint(value.as_bool().map_or_else(|| number(value), u64::from), out);
        }
    };
    prost::encoding::bytes::encode(tag, &bytes, out);
}

fn decode(fields: &[Field], mut bytes: &[u8]) -> Value {
    let mut message = Map::new();
    while !bytes.is_empty() {
        let (tag, wire) = decode_key(&mut bytes).expect("a field's key");
        let field =
            fields.iter().find(|it| it.number().unsigned_abs() == tag).expect("a field of the schema");
        let number = decode_varint(&mut bytes).expect("a number or a length");
        let (content, rest) = bytes.split_at(if wire == WireType::Varint { 0 } else { number as usize });
        let value = decode_field(field, number, content);
        match message.get_mut(field.name()) {
            Some(Value::Array(items)) => items.push(value),
            _ if field.label() == Label::Repeated => {
                drop(message.insert(field.name().into(), vec![value].into()));
            }
            _ => drop(message.insert(field.name().into(), value)),
        }
        bytes = rest;
    }
    for field in fields.iter().filter(|it| it.oneof_index.is_none()) {
        if !message.contains_key(field.name())
            && field.label() != Label::Repeated
            && field.r#type() != Type::Message
        {
            message.insert(field.name().into(), decode_field(field, 0, &[]));
        }
    }
    message.into()
}

fn decode_field(field: &Field, number: u64, content: &[u8]) -> Value {
    match field.r#type() {
        Type::Message => decode(fields_of(field), content),
        Type::String if !JSON_TEXTS.contains(&field.name()) => str::from_utf8(content).expect("UTF-8").into(),
        Type::String if content.is_empty() => Value::Null,
        Type::String => serde_json::from_slice(content).expect("JSON text"),
        Type::Bytes => {
            let mut digits = String::with_capacity(2 * content.len());
            content.iter().for_each(|byte| write!(digits, "{byte:02x}").expect("a String is never full"));
            digits.into()
        }
        Type::Bool => (number > 0).into(),
        _ => number.into(),
    }
}

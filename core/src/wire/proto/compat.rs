//! The released translation between Protobuf and JSON. The server does not use it.
//!
//! In a frame, a `uint64` is a string of digits. `bytes` are hexadecimal, and JSON text is embedded verbatim. A `oneof`
//! is one member of its parent.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;

use prost::Message as _;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize as _, Deserializer};
use serde_json::value::RawValue;

use super::{Frame, InvalidCommand, JSON_FIELDS, Source, Target, Value, decode_command, json_field};
use crate::wire::codec::Malformed;
use crate::wire::hex::Hex;

/// The JSON form of a binary `Command`.
pub fn command_to_json(bytes: &[u8]) -> Result<Vec<u8>, InvalidCommand> {
    let command = decode_command(bytes)?;
    let members = [
        (command.id > 0).then_some(("id", Value::Number(command.id))),
        command.acting_as.as_deref().map(|user| ("as", Value::Text(user))),
        command.chosen().map(|(name, request)| (name, Value::Message(request))),
    ];
    let members = members.into_iter().flatten().map(|(name, value)| member(name, &print(value)));
    Ok(enclose("{", members.collect(), "}").into())
}

fn print(value: Value<'_>) -> String {
    match value {
        Value::Number(number) => number.to_string(),
        Value::Flag(flag) => flag.to_string(),
        Value::Text(text) => serde_json::to_string(text).expect("a string has a JSON form"),
        Value::Bytes(bytes) => {
            format!("\"{}\"", Hex(bytes))
        }
        Value::Map(map) => enclose("{", map.iter().map(|(key, op)| format!("\"{key}\":{op}")).collect(), "}"),
        Value::Names(names) => enclose("[", names.iter().map(|it| print(Value::Text(it))).collect(), "]"),
        Value::Members(list) => enclose("[", list.iter().map(|it| print(Value::Message(it))).collect(), "]"),
        Value::Message(message) => {
            enclose("{", message.names().iter().filter_map(|name| print_field(message, name)).collect(), "}")
        }
    }
}

fn print_field(message: &dyn Source, name: &str) -> Option<String> {
    if JSON_FIELDS.contains(&name) {
        return Some(member(name, json_field(message, name)?));
    }
    if matches!(name, "mentions" | "regions" | "key_packages" | "attachments")
        && matches!(message.field(name), Some(Value::Names([])))
    {
        return None;
    }
    // An absent message is null, and an absent scalar is left out.
    let absent = (name == "since").then(|| "null".into());
    Some(member(name, &message.field(name).map(print).or(absent)?))
}

fn member(name: &str, json: &str) -> String {
    ["\"", name, "\":", json].concat()
}

fn enclose(open: &str, items: Vec<String>, close: &str) -> String {
    [open, &items.join(","), close].concat()
}

/// Replaces the JSON frame that `buffer` holds from `start` on with the binary `Frame`.
pub fn frame_from_json(buffer: &mut Vec<u8>, start: usize) -> Result<(), Malformed> {
    let (mut frames, mut json) =
        (Vec::<Frame>::new(), serde_json::Deserializer::from_slice(&buffer[start..]));
    json.deserialize_map(Member { parent: &mut frames, name: "" })
        .and_then(|()| json.end())
        .map_err(|_| Malformed)?;
    buffer.truncate(start);
    frames[0].encode(buffer).map_err(|_| Malformed)
}

/// Reads a JSON value into a message's field, or into a list's next item.
struct Member<'a> {
    parent: &'a mut dyn Target,
    name: &'a str,
}

/// Tests notice a member that the schema lacks. Other builds skip it.
fn unknown<E: Error>(_: IgnoredAny) -> Result<(), E> {
    if cfg!(debug_assertions) { Err(E::custom("unknown member")) } else { Ok(()) }
}

impl Member<'_> {
    fn set<E: Error>(self, value: Value<'_>) -> Result<(), E> {
        let Some(field) = self.parent.field(self.name) else { return unknown(IgnoredAny) };
        field.set(value).ok_or_else(|| E::custom("wrong type"))
    }
}

impl<'a> DeserializeSeed<'a> for Member<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, json: D) -> Result<(), D::Error> {
        // `Limits` has a number of the name `body`.
        let is_text = |field: &mut (dyn Target + 'static)| field.set(Value::Text("")).is_some();
        if JSON_FIELDS.contains(&self.name) && self.parent.field(self.name).is_some_and(is_text) {
            return self.set(Value::Text(<&RawValue>::deserialize(json)?.get()));
        }
        json.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Member<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value of the schema")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<(), A::Error> {
        let Some(parent) = self.parent.field(self.name) else { return unknown(IgnoredAny.visit_map(map)?) };
        while let Some(name) = map.next_key()? {
            map.next_value_seed(Member { parent, name })?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<(), A::Error> {
        let Some(parent) = self.parent.field(self.name) else { return unknown(IgnoredAny.visit_seq(items)?) };
        while items.next_element_seed(Member { parent, name: "" })?.is_some() {}
        Ok(())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<(), E> {
        self.set(Value::Flag(flag))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<(), E> {
        self.set(Value::Number(number))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.set(Value::Text(text))
    }
}

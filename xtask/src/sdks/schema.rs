//! The messages of `proto/tigerchat.proto` in the form that JSON gives them, and the methods that use them.

use std::collections::BTreeSet;
use std::fs;

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use tigerchat_protocol::methods::{Method, Row};

use crate::repository::{Outcome, root};

const DESCRIPTOR: &str = "io-real/crates/gateway/src/schema/descriptor.bin";

/// The methods up to this field number of `Command` were released with hand-written types.
const LAST_HAND_WRITTEN: i32 = 52;

/// The numbers by which a descriptor's source locations name a file's messages and a message's fields.
const MESSAGES: i32 = 4;
const FIELDS: i32 = 2;

pub(super) struct Schema {
    pub(super) methods: Vec<Signature>,
    /// All messages but the envelopes `Command` and `Frame`.
    pub(super) messages: Vec<Message>,
}

pub(super) struct Signature {
    pub(super) row: &'static Row,
    pub(super) request: String,
    pub(super) reply: String,
}

pub(super) struct Message {
    pub(super) name: String,
    pub(super) comment: Option<String>,
    pub(super) fields: Vec<Field>,
    /// Whether clients send it. They receive all other messages.
    pub(super) is_request: bool,
    /// Whether a method without hand-written types uses it.
    pub(super) is_of_new_method: bool,
}

pub(super) struct Field {
    pub(super) name: String,
    pub(super) comment: Option<String>,
    pub(super) value: Value,
    pub(super) count: Count,
}

#[derive(PartialEq)]
pub(super) enum Value {
    Bool,
    U32,
    /// The server writes it as a string of decimal digits.
    U64,
    /// A string, or bytes in hexadecimal.
    Text,
    Json,
    /// A map from shards to ops.
    Floors,
    Message(String),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Count {
    One,
    Optional,
    List,
}

/// The compiled schema, which `proto/generator` writes.
pub(super) fn descriptor() -> Outcome<FileDescriptorProto> {
    let mut set = FileDescriptorSet::decode(&*fs::read(root().join(DESCRIPTOR))?)
        .map_err(|error| format!("{DESCRIPTOR}: {error}"))?;
    Ok(set.file.pop().ok_or_else(|| format!("{DESCRIPTOR} describes no file"))?)
}

impl Schema {
    pub(super) fn new(file: &FileDescriptorProto) -> Outcome<Self> {
        let mut methods = Vec::new();
        let mut of_requests = BTreeSet::new();
        let mut of_new_methods = BTreeSet::new();
        for row in Method::rows() {
            let request = envelope_field(file, "Command", row.name)?;
            let reply = envelope_field(file, "Frame", row.name)?;
            collect_messages(file, request, &mut of_requests);
            if request.number() > LAST_HAND_WRITTEN {
                collect_messages(file, request, &mut of_new_methods);
                collect_messages(file, reply, &mut of_new_methods);
            }
            methods.push(Signature {
                row,
                request: type_name(request).into(),
                reply: type_name(reply).into(),
            });
        }

        let mut messages = Vec::new();
        for (index, message) in (0..).zip(&file.message_type) {
            if ["Command", "Frame"].contains(&message.name()) {
                continue;
            }
            let fields = (0..)
                .zip(&message.field)
                .map(|(at, field)| Field::new(field, comment(file, &[MESSAGES, index, FIELDS, at])));
            messages.push(Message {
                name: message.name().into(),
                comment: comment(file, &[MESSAGES, index]),
                fields: fields.collect::<Outcome<_>>()?,
                is_request: of_requests.contains(message.name()),
                is_of_new_method: of_new_methods.contains(message.name()),
            });
        }

        Ok(Self { methods, messages })
    }
}

impl Field {
    fn new(field: &FieldDescriptorProto, comment: Option<String>) -> Outcome<Self> {
        let name = field.name();
        let is_list = field.label() == Label::Repeated;
        let value = match field.r#type() {
            Type::Bool => Value::Bool,
            Type::Uint32 => Value::U32,
            // Go's `string` option does not apply to the items of a list.
            Type::Uint64 if !is_list => Value::U64,
            Type::String if ["body", "meta"].contains(&name) => Value::Json,
            Type::String | Type::Bytes => Value::Text,
            Type::Message if name == "floors" => Value::Floors,
            Type::Message => Value::Message(type_name(field).into()),
            _ => {
                return Err(format!(
                    "the type of the field {name} has no form in the SDKs; add it in xtask/src/sdks"
                )
                .into());
            }
        };

        let count = match value {
            Value::Floors => Count::Optional,
            _ if is_list => Count::List,
            Value::Message(_) => Count::Optional,
            // An `optional` field is a `oneof` of its own.
            _ if field.oneof_index.is_some() => Count::Optional,
            _ => Count::One,
        };

        Ok(Self { name: name.into(), comment, value, count })
    }
}

fn find_message<'a>(file: &'a FileDescriptorProto, name: &str) -> Option<&'a DescriptorProto> {
    file.message_type.iter().find(|message| message.name() == name)
}

fn envelope_field<'a>(
    file: &'a FileDescriptorProto,
    envelope: &str,
    method: &str,
) -> Outcome<&'a FieldDescriptorProto> {
    find_message(file, envelope)
        .and_then(|message| message.field.iter().find(|field| field.name() == method))
        .ok_or_else(|| {
            format!("{envelope} has no field {method}; add it to the schema, and run proto/generator").into()
        })
}

/// The name of a field's message, without its package.
fn type_name(field: &FieldDescriptorProto) -> &str {
    field.type_name().rsplit('.').next().unwrap_or_default()
}

/// Adds a field's message, and all messages within it.
fn collect_messages<'a>(
    file: &'a FileDescriptorProto,
    field: &FieldDescriptorProto,
    found: &mut BTreeSet<&'a str>,
) {
    if let Some(message) = find_message(file, type_name(field))
        && found.insert(message.name())
    {
        message.field.iter().for_each(|inner| collect_messages(file, inner, found));
    }
}

fn comment(file: &FileDescriptorProto, path: &[i32]) -> Option<String> {
    let location = file.source_code_info.as_ref()?.location.iter().find(|location| location.path == path)?;
    Some(location.leading_comments().split_whitespace().collect::<Vec<_>>().join(" "))
}

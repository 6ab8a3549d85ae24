//! The generated types of the Rust SDK. It needs no lists, because it reads the method table itself.

use super::ORIGIN;
use super::schema::{Count, Field, Message, Schema, Value};

pub(super) fn types(schema: &Schema) -> String {
    let mut text = format!("// This file is @generated {ORIGIN}. Do not edit.\n");
    text += "//! The messages of the client protocol. The SDK re-exports those of new methods. Only tests compile the others.\n";
    text.extend(schema.messages.iter().map(structure));
    text
}

fn structure(message: &Message) -> String {
    let mut text = "\n".to_owned();
    text.extend(message.comment.iter().map(|comment| format!("/// {comment}\n")));
    text += if message.is_request {
        "#[derive(Clone, Debug, Default, serde::Serialize)]\n"
    } else {
        "#[derive(Clone, Debug, Default, serde::Deserialize)]\n#[serde(default)]\n"
    };
    text += "#[non_exhaustive]\n";
    if !message.is_of_new_method {
        text += "#[cfg(test)]\n";
    }

    text += &format!("pub struct {} {{\n", message.name);
    for field in &message.fields {
        text.extend(field.comment.iter().map(|comment| format!("    /// {comment}\n")));
        text.extend(
            serde_option(field, message.is_request).map(|option| format!("    #[serde({option})]\n")),
        );
        text += &format!("    pub {}: {},\n", field.name, type_of(field));
    }
    text + "}\n"
}

fn type_of(field: &Field) -> String {
    let value = match &field.value {
        Value::Bool => "bool",
        Value::U32 => "u32",
        Value::U64 => "u64",
        Value::Text => "String",
        Value::Json => "crate::Json",
        Value::Floors => "std::collections::BTreeMap<u32, u64>",
        Value::Message(name) => name,
    };

    match field.count {
        Count::List => format!("Vec<{value}>"),
        // `Json` has no default, so `None` stands for `null`.
        Count::One if field.value != Value::Json => value.into(),
        Count::One | Count::Optional => format!("Option<{value}>"),
    }
}

fn serde_option(field: &Field, is_request: bool) -> Option<&'static str> {
    match field.count {
        Count::Optional if is_request => Some(r#"skip_serializing_if = "Option::is_none""#),
        Count::List if is_request => Some(r#"skip_serializing_if = "Vec::is_empty""#),
        _ if is_request || field.value != Value::U64 => None,
        Count::Optional => Some(r#"deserialize_with = "tigerchat_protocol::client::json::optional_number""#),
        _ => Some(r#"deserialize_with = "tigerchat_protocol::client::json::number""#),
    }
}

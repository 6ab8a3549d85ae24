//! The generated files of the TypeScript SDK.

use tigerchat_protocol::methods::{Fact, Feature};

use super::ORIGIN;
use super::lists::{CONDITIONAL, FOREIGN_REPLY, KEYED, LATE_KEY, REPLICA_READ, UNREPEATABLE};
use super::schema::{Count, Field, Message, Schema, Value};

pub(super) fn lists() -> String {
    let mut text = format!("// Generated {ORIGIN}. Do not edit.\n");
    for list in [KEYED, LATE_KEY, CONDITIONAL, UNREPEATABLE, FOREIGN_REPLY, REPLICA_READ] {
        let name = list.name.to_uppercase();
        text += &format!("\n/** The methods {}. */\n", list.description);
        text += &format!("export const {name}: ReadonlySet<string> = new Set([\n{}]);\n", list.lines("  "));
    }
    text
}

pub(super) fn types(schema: &Schema) -> String {
    let mut text = format!("// Generated {ORIGIN}. Do not edit.\n");
    text += "import type { Json, U64, U64Like } from \"../protocol.js\";\n\n";
    text += &format!("export type Feature = \"{}\";\n\n", Feature::NAMES.join("\" | \""));

    text += "/** The parameters and the result of each method that an application can call. */\n";
    text += "export interface Methods {\n";
    for method in schema.methods.iter().filter(|method| !method.row.has(Fact::Reserved)) {
        text.extend(
            method.row.feature.map(|feature| format!("  /** Needs the feature {:?}. */\n", feature.name())),
        );
        text += &format!("  {}: [{}, {}];\n", method.row.name, method.request, method.reply);
    }
    text += "}\n";

    text.extend(schema.messages.iter().map(interface));
    text
}

fn interface(message: &Message) -> String {
    let mut text = "\n".to_owned();
    text.extend(message.comment.iter().map(|comment| format!("/** {comment} */\n")));
    if message.fields.is_empty() {
        return format!("{text}export type {} = Record<string, never>;\n", message.name);
    }

    text += &format!("export interface {} {{\n", message.name);
    for field in &message.fields {
        text.extend(field.comment.iter().map(|comment| format!("  /** {comment} */\n")));
        text += &format!("  {};\n", property(field, message.is_request));
    }
    text + "}\n"
}

fn property(field: &Field, is_request: bool) -> String {
    let value = match &field.value {
        Value::Bool => "boolean",
        Value::U32 => "number",
        Value::U64 if is_request => "U64Like",
        Value::U64 => "U64",
        Value::Text => "string",
        Value::Json if is_request => "unknown",
        Value::Json => "Json",
        Value::Floors => "Record<string, U64Like>",
        Value::Message(name) => name,
    };

    let name = &field.name;
    match field.count {
        Count::One => format!("{name}: {value}"),
        Count::Optional => format!("{name}?: {value}"),
        Count::List if is_request => format!("{name}?: readonly {value}[]"),
        Count::List => format!("{name}: {value}[]"),
    }
}

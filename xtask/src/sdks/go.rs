//! The generated files of the Go SDK, in the layout of `gofmt`.

use tigerchat_protocol::methods::{Feature, Method};

use super::ORIGIN;
use super::lists::{
    CONDITIONAL, EXPECT_SEQ, FOREIGN_REPLY, KEYED, LATE_KEY, REPLICA_READ, RESERVED, UNREPEATABLE,
};
use super::schema::{Count, Field, Message, Schema, Value};

/// The words that Go writes in capitals.
const INITIALISMS: &[&str] = &["id", "ms", "sha256", "url"];

pub(super) fn lists() -> String {
    let mut text = format!("// Code generated {ORIGIN}. DO NOT EDIT.\n\npackage tigerchat\n");
    for list in
        [KEYED, LATE_KEY, CONDITIONAL, EXPECT_SEQ, UNREPEATABLE, FOREIGN_REPLY, RESERVED, REPLICA_READ]
    {
        let name = format!("{}{}Methods", &list.name[..1], &exported(list.name)[1..]);
        text += &format!("\n// {name} are the methods {}.\n", list.description);
        text += &format!("var {name} = setOf(\n{})\n", list.lines("\t"));
    }

    text += "\n// featureOf returns the feature that a server lists if it has the method, or \"\".\n";
    text += "func featureOf(method string) string {\n\tswitch method {\n";
    for &feature in Feature::NAMES {
        let rows = Method::rows().filter(|row| row.feature.map(Feature::name) == Some(feature));
        let names: Vec<String> = rows.map(|row| format!("{:?}", row.name)).collect();
        if !names.is_empty() {
            text += &format!("\tcase {}:\n\t\treturn Feature{}\n", names.join(", "), exported(feature));
        }
    }
    text + "\t}\n\treturn \"\"\n}\n"
}

pub(super) fn types(schema: &Schema) -> String {
    let mut text = format!("// Code generated {ORIGIN}. DO NOT EDIT.\n\n");
    text += "// Package wire has the messages of the client protocol. The SDK exports those of new methods as aliases.\n";
    text += "package wire\n\nimport \"encoding/json\"\n";
    text.extend(schema.messages.iter().map(structure));
    text
}

fn structure(message: &Message) -> String {
    let mut text = "\n".to_owned();
    text.extend(message.comment.iter().map(|comment| format!("// {comment}\n")));
    text += &format!("type {} struct {{\n", message.name);

    // gofmt aligns the fields between two comments.
    for block in message.fields.chunk_by(|_, next| next.comment.is_none()) {
        let name_width = block.iter().map(|field| exported(&field.name).len()).max().unwrap_or(0);
        let type_width = block.iter().map(|field| type_of(field).len()).max().unwrap_or(0);
        for field in block {
            text.extend(field.comment.iter().map(|comment| format!("\t// {comment}\n")));
            text += &format!(
                "\t{:name_width$} {:type_width$} {}\n",
                exported(&field.name),
                type_of(field),
                tag(field)
            );
        }
    }
    text + "}\n"
}

fn type_of(field: &Field) -> String {
    let value = match &field.value {
        Value::Bool => "bool",
        Value::U32 => "uint32",
        Value::U64 => "uint64",
        Value::Text => "string",
        Value::Json => "json.RawMessage",
        Value::Floors => "map[uint32]uint64",
        Value::Message(name) => name,
    };

    let can_be_nil = matches!(field.value, Value::Json | Value::Floors);
    match field.count {
        Count::List => format!("[]{value}"),
        Count::Optional if !can_be_nil => format!("*{value}"),
        Count::Optional | Count::One => value.into(),
    }
}

fn tag(field: &Field) -> String {
    let quoted = if field.value == Value::U64 { ",string" } else { "" };
    let omitted = if field.count == Count::One { "" } else { ",omitzero" };
    format!("`json:\"{}{quoted}{omitted}\"`", field.name)
}

/// A name in snake case as an exported identifier.
fn exported(name: &str) -> String {
    let capitalized = |word: &str| {
        if INITIALISMS.contains(&word) { word.to_uppercase() } else { word[..1].to_uppercase() + &word[1..] }
    };
    name.split('_').map(capitalized).collect()
}

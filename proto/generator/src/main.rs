//! Generates what is derived from `tigerchat.proto`: core's message types, and the descriptor that serves gRPC reflection
//! and the OpenAPI document. Run it with `cargo run --manifest-path proto/generator/Cargo.toml`.
//!
//! The serde attributes make each message convertible to or from its JSON form. Their helpers are in
//! `core/src/wire/proto/json.rs`.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::Path;

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};

const PACKAGE: &str = ".tigerchat.v1";

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut set = protox::compile(["tigerchat.proto"], [root.join("proto")])?;
    let file = &mut set.file[0];
    if let Some(source) = &mut file.source_code_info {
        source.location.retain(|location| location.leading_comments.is_some());
    }
    let mut config = prost_build::Config::new();
    add_serde(&mut config, file);
    fs::write(root.join("io-real/crates/gateway/src/schema/descriptor.bin"), set.encode_to_vec())?;

    let folder = root.join("core/src/wire/proto");
    config.out_dir(&folder).btree_map(["."]).disable_comments(["."]).compile_fds(set)?;
    Ok(fs::rename(folder.join("tigerchat.v1.rs"), folder.join("generated.rs"))?)
}

/// Commands are only written as JSON, and frames only read from it.
fn add_serde(config: &mut prost_build::Config, file: &FileDescriptorProto) {
    let mut of_commands = BTreeSet::new();
    collect(file, "Command", &mut of_commands);
    for message in &file.message_type {
        // Without the leading dot, a path does not apply to the items below it.
        let path = format!("{}.{}", &PACKAGE[1..], message.name());
        let is_command = of_commands.contains(message.name());
        let derive = if is_command { "#[derive(serde::Serialize)]" } else { "#[derive(serde::Deserialize)]" };
        if let Some(oneof) = real_oneof(message) {
            let attributes = format!("{derive} #[serde(rename_all = \"snake_case\")]");
            config.enum_attribute(format!("{path}.{oneof}"), attributes);
            continue;
        }
        config.message_attribute(&path, derive);
        if !is_command {
            config.message_attribute(&path, "#[serde(default)]");
            // Tests then notice a member that the edge writes and the schema lacks.
            config.message_attribute(&path, "#[cfg_attr(debug_assertions, serde(deny_unknown_fields))]");
        }
        for field in &message.field {
            if let Some(attribute) = if is_command { written(field) } else { read(field) } {
                config.field_attribute(format!("{path}.{}", field.name()), format!("#[serde({attribute})]"));
            }
        }
    }
}

/// Adds a message and all that it refers to.
fn collect<'a>(file: &'a FileDescriptorProto, name: &str, found: &mut BTreeSet<&'a str>) {
    let Some(message) = file.message_type.iter().find(|message| message.name() == name) else { return };
    if found.insert(message.name()) {
        for field in &message.field {
            collect(file, field.type_name().trim_start_matches(PACKAGE).trim_start_matches('.'), found);
        }
    }
}

/// A `oneof` that was written as one, and does not stand for an optional field.
fn real_oneof(message: &DescriptorProto) -> Option<&str> {
    message.oneof_decl.iter().map(|oneof| oneof.name()).find(|name| !name.starts_with('_'))
}

fn is_json(field: &FieldDescriptorProto) -> bool {
    field.r#type() == Type::String && matches!(field.name(), "body" | "meta")
}

fn written(field: &FieldDescriptorProto) -> Option<&'static str> {
    match (is_json(field), field.proto3_optional()) {
        (true, true) => {
            Some(r#"skip_serializing_if = "Option::is_none", serialize_with = "json::write_some_raw""#)
        }
        (true, false) => Some(r#"skip_serializing_if = "str::is_empty", serialize_with = "json::write_raw""#),
        (false, true) if field.r#type() == Type::Bytes => {
            Some(r#"skip_serializing_if = "Option::is_none", serialize_with = "json::write_some_hex""#)
        }
        (false, true) => Some(r#"skip_serializing_if = "Option::is_none""#),
        (false, false) => None,
    }
}

fn read(field: &FieldDescriptorProto) -> Option<&'static str> {
    match field.r#type() {
        _ if field.label() == Label::Repeated => None,
        _ if is_json(field) => Some(r#"deserialize_with = "json::raw""#),
        Type::Uint64 => Some(r#"deserialize_with = "json::big""#),
        Type::Uint32 => Some(r#"deserialize_with = "json::small""#),
        Type::Bytes => Some(r#"deserialize_with = "json::hex""#),
        _ => None,
    }
}

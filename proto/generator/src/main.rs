//! Generates what is derived from `tigerchat.proto`: core's message types, and the descriptor that serves gRPC reflection
//! and the OpenAPI document. Run it with `cargo run --manifest-path proto/generator/Cargo.toml`.
//!
//! Each message also gets access to its fields by name, through the macros of `core/src/wire/proto/reflect.rs`.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::Path;

use prost::Message as _;
use prost_types::{DescriptorProto, FileDescriptorProto};

const PACKAGE: &str = ".tigerchat.v1";

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut set = protox::compile(["tigerchat.proto"], [root.join("proto")])?;
    let file = &mut set.file[0];
    if let Some(source) = &mut file.source_code_info {
        source.location.retain(|location| location.leading_comments.is_some());
    }
    let reflection = reflection(file);
    fs::write(root.join("io-real/crates/gateway/src/schema/descriptor.bin"), set.encode_to_vec())?;

    let folder = root.join("core/src/wire/proto");
    prost_build::Config::new().out_dir(&folder).btree_map(["."]).disable_comments(["."]).compile_fds(set)?;
    let types = folder.join("tigerchat.v1.rs");
    fs::write(folder.join("generated.rs"), fs::read_to_string(&types)? + &reflection)?;
    Ok(fs::remove_file(types)?)
}

/// One macro call for each message. Commands are only read, and frames only written.
fn reflection(file: &FileDescriptorProto) -> String {
    let mut of_commands = BTreeSet::new();
    collect(file, "Command", &mut of_commands);
    let mut calls = String::new();
    for message in &file.message_type {
        let name = message.name();
        calls += &format!("{}!({name}:", if of_commands.contains(name) { "source" } else { "target" });
        let (variants, fields): (Vec<_>, Vec<_>) =
            message.field.iter().partition(|field| field.oneof_index.is_some() && !field.proto3_optional());
        calls.extend(fields.iter().map(|field| format!(" {}", field.name())));
        if let Some(oneof) = real_oneof(message) {
            calls += &format!("; {oneof} {}::{},", name.to_lowercase(), camel_case(oneof));
            calls.extend(variants.iter().map(|it| format!("\n    {} {}", it.name(), camel_case(it.name()))));
        }
        calls += ");\n";
    }
    calls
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

fn camel_case(name: &str) -> String {
    name.split('_').map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}

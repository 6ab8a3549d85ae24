//! The comparison of the SDK's types with the schema.

use std::fmt::Debug;
use std::sync::LazyLock;

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{FieldDescriptorProto, FileDescriptorSet};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::wire;

static SCHEMA: LazyLock<FileDescriptorSet> = LazyLock::new(|| {
    let bytes = std::fs::read("../../io-real/crates/gateway/src/schema/descriptor.bin").unwrap();
    FileDescriptorSet::decode(&*bytes).unwrap()
});

/// The fields that the SDK fills in itself.
const LOCAL_FIELDS: &[&str] = &["last_blocked", "json"];

/// A reply that has every field of a message, none of them with its default value.
fn sample(name: &str) -> Value {
    let message = SCHEMA.file[0].message_type.iter().find(|message| message.name() == name).unwrap();
    message.field.iter().map(|field| (field.name(), sample_field(field))).collect()
}

fn sample_field(field: &FieldDescriptorProto) -> Value {
    let value = match (field.r#type(), field.name()) {
        (Type::Message, _) => sample(field.type_name().rsplit('.').next().unwrap()),
        (Type::Bool, _) => json!(true),
        (Type::Uint32, _) => json!(1),
        (Type::Uint64, _) => json!("1"),
        (Type::Bytes, "chain" | "content") => json!("ab".repeat(32)),
        (Type::String, "role") => json!("owner"),
        _ => json!("ab".repeat(16)),
    };
    if field.label() == Label::Repeated { json!([value]) } else { value }
}

/// The fields of `T`, at any depth, that a complete reply leaves at their defaults.
fn unfilled<T: DeserializeOwned + Debug>(message: &str) -> Vec<String> {
    let decoded: T = serde_json::from_str(&sample(message).to_string()).expect(message);
    format!("{decoded:#?}")
        .lines()
        .filter_map(|line| line.trim().trim_end_matches(',').split_once(": "))
        .filter(|(name, value)| {
            ["None", "false", "0", "[]", "\"\""].contains(value) && !LOCAL_FIELDS.contains(name)
        })
        .map(|(name, _)| format!("{message}: {name}"))
        .collect()
}

#[test]
fn the_schema_has_every_field_of_the_hand_written_replies() {
    let missing = [
        unfilled::<crate::OpenedRoom>("RoomHead"),
        unfilled::<crate::DirectRoom>("CreatedRoom"),
        unfilled::<crate::DeletedRoom>("DeletedRoom"),
        unfilled::<crate::Page>("Page"),
        unfilled::<crate::Presence>("PresencePage"),
        unfilled::<crate::RoomInfo>("RoomDetails"),
        unfilled::<crate::Members>("MemberPage"),
        unfilled::<crate::Inbox>("Inbox"),
        unfilled::<crate::Marker>("ReadMarker"),
        unfilled::<crate::Revocation>("Revocation"),
        unfilled::<crate::Identity>("Identity"),
        unfilled::<crate::Status>("ShardStatus"),
        unfilled::<crate::Profile>("Profile"),
        unfilled::<crate::Blocks>("BlockPage"),
        unfilled::<crate::ExportPage>("ExportPage"),
        unfilled::<crate::Deletion>("DeletionStatus"),
        unfilled::<crate::DevicePage>("DevicePage"),
        unfilled::<crate::ClaimedPackage>("ClaimedPackage"),
        unfilled::<crate::Batch>("Batch"),
        unfilled::<crate::Imported>("Imported"),
        unfilled::<crate::ChangePage>("ChangePage"),
        unfilled::<crate::SignedUrl>("UploadUrl"),
        unfilled::<crate::Receipt>("Commit"),
        unfilled::<crate::Membership>("RoomChange"),
        unfilled::<crate::Limits>("Limits"),
    ];
    assert_eq!(missing.concat(), Vec::<String>::new());
}

#[test]
fn a_field_that_the_schema_lacks_is_found() {
    assert_eq!(unfilled::<crate::DeletedRoom>("RoomHead"), ["RoomHead: duplicate"]);
}

#[test]
fn generated_replies_read_every_field() {
    let missing = [unfilled::<wire::Page>("Page"), unfilled::<wire::Push>("Push")];
    assert_eq!(missing.concat(), Vec::<String>::new());
}

#[test]
fn generated_requests_omit_absent_fields_and_keep_zeros() {
    let request = wire::PublishRequest { room: "a".into(), expect_seq: Some(0), ..Default::default() };
    assert_eq!(json!(request), json!({"room": "a", "body": null, "expect_seq": 0}));
}

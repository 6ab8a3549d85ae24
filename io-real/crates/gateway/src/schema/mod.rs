//! The descriptor of `proto/tigerchat.proto`. It names each command's fields for REST, gRPC and the OpenAPI document.

use std::sync::LazyLock;

use litemap::LiteMap;
use prost::Message as _;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use tigerchat_core::order::Collect as _;

/// `descriptor.bin`, which `proto/generator` writes and `build.rs` compresses.
pub(crate) static DESCRIPTOR: LazyLock<Vec<u8>> = LazyLock::new(|| {
    miniz_oxide::inflate::decompress_to_vec(include_bytes!(concat!(env!("OUT_DIR"), "/descriptor.deflate")))
        .expect("it is generated")
});
pub(crate) const SERVICE: &str = "tigerchat.v1.Chat";

/// The numbers by which a descriptor's source locations name its parts.
const MESSAGES: i32 = 4;
const SERVICES: i32 = 6;
const ITEMS: i32 = 2;

static FILE: LazyLock<FileDescriptorProto> =
    LazyLock::new(|| FileDescriptorSet::decode(&DESCRIPTOR[..]).expect("it is generated").file.remove(0));
static METHODS: LazyLock<LiteMap<&str, Method>> = LazyLock::new(|| {
    let methods =
        FILE.service[0].method.iter().zip(0..).filter(|(rpc, _)| !rpc.client_streaming()).map(|(rpc, at)| {
            let is_it = |field: &&FieldDescriptorProto| {
                field.name().replace('_', "").eq_ignore_ascii_case(rpc.name())
            };
            let field =
                message("Command").descriptor.field.iter().find(is_it).expect("each call is a command");
            let (request, reply) = (message(rpc.input_type()), message(rpc.output_type()));
            let (number, summary) = (field.number().unsigned_abs(), comment(&[SERVICES, 0, ITEMS, at]));
            (field.name(), Method { name: field.name(), rpc: rpc.name(), number, request, reply, summary })
        });
    methods.collect_lite_map()
});

/// A command that works without a connection of its own.
#[derive(Debug)]
pub(crate) struct Method {
    /// As in JSON, and as in the gRPC service.
    pub name: &'static str,
    pub rpc: &'static str,
    /// Its field in `Command` and in `Frame`.
    pub number: u32,
    pub request: Message,
    pub reply: Message,
    pub summary: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Message {
    descriptor: &'static DescriptorProto,
    index: i32,
}

pub(crate) fn method(name: &str) -> &'static Method {
    METHODS.get(name).expect("the schema has the method")
}

pub(crate) fn rpc(name: &str) -> Option<&'static Method> {
    METHODS.values().find(|method| method.rpc == name)
}

/// Takes a name with or without its package.
pub(crate) fn message(name: &str) -> Message {
    let name = name.rsplit('.').next().unwrap_or(name);
    let found = FILE.message_type.iter().zip(0..).find(|(message, _)| message.name() == name);
    found.map(|(descriptor, index)| Message { descriptor, index }).expect("the schema has it")
}

impl Message {
    pub(crate) fn name(self) -> &'static str {
        self.descriptor.name()
    }

    pub(crate) fn comment(self) -> Option<String> {
        comment(&[MESSAGES, self.index])
    }

    pub(crate) fn field(self, name: &str) -> Option<&'static FieldDescriptorProto> {
        self.descriptor.field.iter().find(|field| field.name() == name)
    }

    /// The fields with their comments.
    pub(crate) fn fields(self) -> impl Iterator<Item = (&'static FieldDescriptorProto, Option<String>)> {
        let fields = self.descriptor.field.iter().zip(0..);
        fields.map(move |(field, at)| (field, comment(&[MESSAGES, self.index, ITEMS, at])))
    }
}

fn comment(path: &[i32]) -> Option<String> {
    let location = FILE.source_code_info.as_ref()?.location.iter().find(|location| location.path == path)?;
    Some(location.leading_comments().split_whitespace().collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_call_has_a_summary_and_the_reply_that_its_frame_has() {
        for method in METHODS.values().filter(|method| method.name != "subscribe") {
            let field = message("Frame").field(method.name).unwrap();
            assert_eq!(field.number().unsigned_abs(), method.number, "{}", method.name);
            assert_eq!(message(field.type_name()).name(), method.reply.name());
            assert!(method.summary.is_some(), "{}", method.name);
        }
        assert_eq!(rpc("MemberSet").unwrap().name, "member_set");
    }
}

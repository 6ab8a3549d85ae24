//! The Protobuf messages of the client protocol.
//!
//! Invariant: no rule of a method is checked here, so all encodings have the same limits and errors.
//! `proto/tigerchat.proto` is the schema, from which `proto/generator` writes `generated.rs`.

mod compat;
#[macro_use]
mod reflect;

#[allow(unreachable_pub, unused_qualifications, clippy::all, reason = "generated code")]
mod generated {
    use super::reflect::{Get, Set, Source, Target, Value};
    include!("generated.rs");
}

use prost::Message as _;
use serde::de::IgnoredAny;

pub use self::compat::{command_to_json, frame_from_json};
pub(crate) use self::generated::{Command, Frame};
pub(crate) use self::reflect::{Source, Target, Value};

/// The string fields that hold JSON text.
const JSON_FIELDS: [&str; 2] = ["body", "meta"];

/// Why a binary command cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidCommand {
    /// The bytes are not a `Command`.
    Undecodable,
    /// The `body` or `meta` of the command with this id is not JSON text.
    NotJson { id: u64, field: &'static str },
}

impl InvalidCommand {
    /// The command's id or zero, the field at fault, and a cause that continues a sentence about that field.
    #[must_use]
    pub fn explain(self) -> (u64, Option<&'static str>, &'static str) {
        match self {
            Self::Undecodable => {
                (0, None, "the message is not a binary Protobuf message of the expected type")
            }
            Self::NotJson { id, field } => (id, Some(field), "must be JSON text, such as {\"text\":\"hi\"}"),
        }
    }
}

/// Checks that the bytes are a binary `Command` that an edge can read.
pub fn check_command(bytes: &[u8]) -> Result<(), InvalidCommand> {
    decode_command(bytes).map(drop)
}

/// Decodes a command, and checks that each field with JSON text holds one value.
pub(crate) fn decode_command(bytes: &[u8]) -> Result<Command, InvalidCommand> {
    let command = Command::decode(bytes).map_err(|_| InvalidCommand::Undecodable)?;
    for field in JSON_FIELDS {
        let text = command.chosen().and_then(|(_, request)| json_field(request, field));
        if text.is_some_and(|text| serde_json::from_str::<IgnoredAny>(text).is_err()) {
            return Err(InvalidCommand::NotJson { id: command.id, field });
        }
    }
    Ok(command)
}

/// A field with JSON text, without surrounding white space. An empty `body` is an absent one.
pub(crate) fn json_field<'a>(request: &'a dyn Source, name: &str) -> Option<&'a str> {
    let Value::Text(text) = request.field(name)? else { return None };
    (name != "body" || !text.is_empty()).then(|| text.trim_matches([' ', '\t', '\r', '\n']))
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use super::generated::command::Method;
    use super::generated::{EditRequest, PublishRequest, RoomUpdateRequest, frame, push};
    use super::*;

    fn json(id: u64, method: Method) -> Result<String, InvalidCommand> {
        let command = Command { id, acting_as: Some("bob".into()), method: Some(method) };
        command_to_json(&command.encode_to_vec()).map(|json| String::from_utf8(json).unwrap())
    }

    fn binary(json: &str) -> Frame {
        let mut buffer = [b"..", json.as_bytes()].concat();
        frame_from_json(&mut buffer, 2).unwrap();
        Frame::decode(&buffer[2..]).unwrap()
    }

    #[test]
    fn a_command_keeps_the_bytes_of_its_body_and_omits_what_is_absent() {
        let (room, body) = ("r".into(), "{ \"a\":\n1.0 }".into());
        let publish = PublishRequest { room, body, expect_seq: Some(0), ..PublishRequest::default() };
        let expected = "{\"id\":7,\"as\":\"bob\",\"publish\":{\"room\":\"r\",\"body\":{ \"a\":\n1.0 },\"expect_seq\":0}}";
        assert_eq!(json(7, Method::Publish(publish)).as_deref(), Ok(expected));
        assert_eq!(command_to_json(b"").as_deref(), Ok(&b"{}"[..]));
    }

    #[test]
    fn text_that_is_not_one_json_value_cannot_add_members() {
        let edit = EditRequest { body: r#"1,"as":"ada""#.into(), ..EditRequest::default() };
        assert_eq!(json(3, Method::Edit(edit)), Err(InvalidCommand::NotJson { id: 3, field: "body" }));
        let update = RoomUpdateRequest { meta: Some("{".into()), ..RoomUpdateRequest::default() };
        assert_eq!(
            json(4, Method::RoomUpdate(update)),
            Err(InvalidCommand::NotJson { id: 4, field: "meta" })
        );
        assert_eq!(command_to_json(b"\xFF"), Err(InvalidCommand::Undecodable));
    }

    #[test]
    fn an_event_gets_typed_fields_and_keeps_a_null_body() {
        let frame = binary(
            r#"{"push":{"room":"r","event":{"seq":"18446744073709551615","chain":"00ff","body":null}}}"#,
        );
        let Some(frame::Content::Push(push)) = frame.content else { panic!("{frame:?}") };
        let Some(push::Kind::Event(event)) = push.kind else { panic!("{push:?}") };
        assert_eq!((&*push.room, event.seq, &*event.chain), ("r", u64::MAX, &[0, 255][..]));
        assert_eq!((event.body.as_deref(), event.parent), (Some("null"), None));
        assert_eq!(binary("{}"), Frame::default());
        assert_eq!(binary(r#"{"id":9,"ping":{}}"#).id, 9);
    }

    #[test]
    fn a_member_that_the_schema_lacks_is_noticed_in_debug_builds() {
        let mut buffer = br#"{"id":1,"whoami":{"user":"ada","new":1}}"#.to_vec();
        assert_eq!(frame_from_json(&mut buffer, 0).is_err(), cfg!(debug_assertions));
    }
}

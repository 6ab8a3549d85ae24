//! The Protobuf encoding of the client protocol, as a translation to and from its JSON form.
//!
//! Invariant: no rule is checked here. A command is validated as JSON, so both encodings have the same limits and
//! errors. `proto/tigerchat.proto` is the schema, from which `proto/generator` writes `generated.rs`.

mod json;

#[allow(unreachable_pub, unused_qualifications, clippy::all, reason = "generated code")]
mod generated {
    use super::json;
    include!("generated.rs");
}

use alloc::vec::Vec;

use prost::Message as _;
use serde::Serialize;

use self::generated::command::Method;
use self::generated::{Command, Frame};
use super::codec::Malformed;

/// Why a binary command has no JSON form.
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

/// The JSON form of a binary `Command`.
pub fn command_to_json(bytes: &[u8]) -> Result<Vec<u8>, InvalidCommand> {
    #[derive(Serialize)]
    struct Envelope {
        #[serde(skip_serializing_if = "Option::is_none")]
        id: Option<u64>,
        #[serde(rename = "as", skip_serializing_if = "Option::is_none")]
        acting_as: Option<alloc::string::String>,
        #[serde(flatten)]
        method: Option<Method>,
    }
    let Command { id, acting_as, method } =
        Command::decode(bytes).map_err(|_| InvalidCommand::Undecodable)?;
    let has_meta = matches!(method, Some(Method::RoomCreate(_) | Method::RoomUpdate(_)));
    serde_json::to_vec(&Envelope { id: Some(id).filter(|id| *id > 0), acting_as, method })
        .map_err(|_| InvalidCommand::NotJson { id, field: if has_meta { "meta" } else { "body" } })
}

/// Replaces the JSON frame that `buffer` holds from `start` on with the binary `Frame`.
pub fn frame_from_json(buffer: &mut Vec<u8>, start: usize) -> Result<(), Malformed> {
    let frame: Frame = serde_json::from_slice(&buffer[start..]).map_err(|_| Malformed)?;
    buffer.truncate(start);
    frame.encode(buffer).map_err(|_| Malformed)
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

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

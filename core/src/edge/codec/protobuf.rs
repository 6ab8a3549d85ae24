//! The Protobuf codec. It reads and fills the generated messages by the names of their fields.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use prost::Message as _;
use serde_json::value::RawValue;

use super::fields::{Fields, Written};
use super::{fields, text};
use crate::edge::api::{
    Arguments, Command, Floors, Given, ListedMember, Method, NOT_A_CHAIN, Output, ReadPosition, Refusal,
    Since,
};
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::entry::Digest;
use crate::wire::proto::{self, Source, Target, Value};

pub(super) fn decode(bytes: &[u8], serve: &mut dyn FnMut(u64, Result<Command<'_>, Refusal>)) {
    let message = match proto::decode_command(bytes).map_err(proto::InvalidCommand::explain) {
        Ok(message) => message,
        Err((id, member, cause)) => return serve(id, Err(Refusal { member, ..Refusal::malformed(cause) })),
    };
    let (id, acting) = (message.id, message.acting_as.as_deref().map(Cow::from));
    let command = match message.chosen().and_then(|(name, request)| Some((Method::named(name)?, request))) {
        Some((method, request)) => Command::validate(method, id, Ok(acting), &request),
        // An empty message is a heartbeat.
        None if id == 0 && acting.is_none() => Ok(Command::ping()),
        None => Err(ErrorCode::UnknownMethod.into()),
    };
    serve(id, command);
}

impl<'a> Arguments<'a> for &'a dyn Source {
    fn text(&self, member: &'static str) -> Given<Cow<'a, str>> {
        Ok(if let Some(Value::Text(text)) = self.field(member) { Some(text.into()) } else { None })
    }

    fn number(&self, member: &'static str) -> Given<u64> {
        Ok(if let Some(Value::Number(number)) = self.field(member) { Some(number) } else { None })
    }

    fn flag(&self, member: &'static str) -> Given<bool> {
        Ok(if let Some(Value::Flag(flag)) = self.field(member) { Some(flag) } else { None })
    }

    fn chain(&self, member: &'static str) -> Given<Digest> {
        let Some(Value::Bytes(bytes)) = self.field(member) else { return Ok(None) };
        Ok(Some(Digest(bytes.try_into().map_err(|_| Refusal::of_member(member, NOT_A_CHAIN))?)))
    }

    fn json(&self, member: &'static str) -> Option<&'a str> {
        proto::json_field(*self, member)
    }

    fn names(&self, member: &'static str) -> Option<Option<Vec<Cow<'a, str>>>> {
        let Value::Names(names) = self.field(member)? else { return None };
        (!names.is_empty()).then(|| Some(names.iter().map(Cow::from).collect()))
    }

    fn members(&self, member: &'static str) -> Option<Vec<Option<ListedMember<'a>>>> {
        let Value::Members(members) = self.field(member)? else { return None };
        Some(members.iter().map(|it| Some((Cow::from(&it.user), it.role.as_ref().map(Cow::from)))).collect())
    }

    fn position(&self, member: &'static str, read: ReadPosition) -> Given<Result<Since, Refusal>> {
        Ok(if let Some(Value::Message(position)) = self.field(member) { Some(read(&position)) } else { None })
    }

    fn floors(&self) -> Result<Floors, Refusal> {
        let mut floors = Floors::default();
        if let Some(Value::Map(ops)) = self.field("floors") {
            ops.iter().for_each(|(shard, op)| floors.raise(ShardId(*shard), *op));
        }
        Ok(floors)
    }
}

/// Only a stored body that claims to be JSON and is not can fail. The client gets an error in its place.
pub(super) fn encode(out: &mut Vec<u8>, output: &Output<'_>) {
    let mut frame = proto::Frame::default();
    match fields::frame::<dyn Target>(&mut frame, output) {
        Ok(()) => frame.encode_raw(out),
        Err(_) => encode(out, &Output::Error(0, &ErrorCode::Internal.into(), None)),
    }
}

fn set(message: &mut dyn Target, name: &str, value: Value<'_>) {
    let is_set = message.field(name).and_then(|field| field.set(value)).is_some();
    debug_assert!(is_set, "the schema lacks `{name}`, or gives it another type");
}

impl Fields for dyn Target {
    type NotJson = serde_json::Error;

    fn number(&mut self, name: &str, value: u64) {
        set(self, name, Value::Number(value));
    }

    fn big(&mut self, name: &str, value: u64) {
        set(self, name, Value::Number(value));
    }

    fn flag(&mut self, name: &str, value: bool) {
        set(self, name, Value::Flag(value));
    }

    fn text(&mut self, name: &str, value: &str) {
        set(self, name, Value::Text(value));
    }

    fn bytes(&mut self, name: &str, value: &[u8]) {
        set(self, name, Value::Bytes(value));
    }

    fn id(&mut self, name: &str, value: &[u8]) {
        let mut digits = Vec::new();
        text::hex(&mut digits, value);
        self.text(name, core::str::from_utf8(&digits).expect("digits"));
    }

    fn null(&mut self, _: &str) {}

    fn json(&mut self, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Written<Self> {
        let mut json = Vec::new();
        write(&mut json);
        serde_json::from_slice(&json).map(|json: &RawValue| self.text(name, json.get()))
    }

    fn object<T>(&mut self, name: &str, write: impl FnOnce(&mut Self) -> T) -> T {
        write(self.field(name).expect("the schema has the field"))
    }

    fn list<T>(&mut self, name: &str, write: impl FnOnce(&mut Self) -> T) -> T {
        self.object(name, write)
    }
}

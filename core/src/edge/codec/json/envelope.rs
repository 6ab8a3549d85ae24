//! The structure of a JSON command: its id, its one method, and that method's members.
//!
//! Invariant: a mistake in a member never hides the id. Members are first collected as raw JSON, in one pass
//! and without allocation, and are given their types afterwards.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::edge::api::{
    Arguments, Command, Floors, Given, ListedMember, Method, NOT_A_CHAIN, ReadPosition, Refusal, Since, Text,
    unquote,
};
use crate::errors::ErrorCode;
use crate::shard::map::FIRST_SHARD;
use crate::types::ShardId;
use crate::wire::entry::Digest;
use crate::wire::hex;

/// Maximum number of members of one method.
const MEMBERS_MAX: usize = 18;
/// Beside the method, where `as` goes, these would have no effect.
const CONDITIONS: [&str; 3] = ["epoch", "expect_seq", "idempotency_key"];

const NOT_AN_OBJECT: &str = "must be an object";

pub(crate) fn decode(bytes: &[u8], serve: &mut dyn FnMut(u64, Result<Command<'_>, Refusal>)) {
    let mut envelope = Envelope::default();
    if envelope.parse(bytes).is_none() {
        return serve(0, Err(ErrorCode::Malformed.into()));
    }
    let Ok(id) = envelope.id.map(RawValue::get).filter(|id| *id != "null").map_or(Ok(0), str::parse) else {
        return serve(0, Err(Refusal::bad_id()));
    };
    let command = match (envelope.mistake, &envelope.method) {
        (Some(mistake), _) => Err(mistake),
        // `{}` is a heartbeat.
        (None, None) if envelope.size == 0 => Ok(Command::ping()),
        (None, None) => Err(ErrorCode::UnknownMethod.into()),
        (None, Some((method, members))) => Command::validate(*method, id, envelope.acting(members), members),
    };
    serve(id, command);
}

#[derive(Debug, Default)]
struct Envelope<'a> {
    id: Option<&'a RawValue>,
    /// The member `as`.
    acting: Option<&'a RawValue>,
    method: Option<(Method, Members<'a>)>,
    /// The number of members, known or not.
    size: usize,
    /// The first structural mistake.
    mistake: Option<Refusal>,
}

impl<'a> Envelope<'a> {
    /// Returns `None` unless the input is a JSON object.
    fn parse(&mut self, bytes: &'a [u8]) -> Option<()> {
        #[derive(Deserialize)]
        struct OnlyId<'a> {
            #[serde(borrow)]
            id: &'a RawValue,
        }
        let mut json = serde_json::Deserializer::from_slice(bytes);
        if json.deserialize_map(&mut *self).is_err() || json.end().is_err() {
            // Valid JSON can fail too, for example with a number out of range in place of a method's members.
            let json = Some(bytes).filter(|bytes| bytes.trim_ascii_start().starts_with(b"{"))?;
            self.id = Some(serde_json::from_slice::<OnlyId<'a>>(json).ok()?.id);
            self.mistake =
                Some(Refusal::malformed("the frame has invalid UTF-8, an invalid escape or number"));
        }
        Some(())
    }

    /// The user that `as` names, beside the method or among its members.
    fn acting(&self, members: &Members<'a>) -> Given<Cow<'a, str>> {
        let both = [self.acting, members.acting].into_iter().flatten();
        let mut given = both.map(RawValue::get).filter(|json| *json != "null");
        match (given.next(), given.next()) {
            (Some(_), Some(_)) => Err(Refusal::of_member("as", "is given twice")),
            (json, _) => {
                json.map(|json| unquote(json).ok_or(Refusal::of_member("as", "must be a string"))).transpose()
            }
        }
    }
}

impl<'a> Visitor<'a> for &mut Envelope<'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<(), M::Error> {
        while let Some(Text(name)) = map.next_key()? {
            self.size += 1;
            if name == "id" {
                if self.id.replace(map.next_value()?).is_some() {
                    self.mistake.get_or_insert(Refusal::of_member("id", "is given twice"));
                }
            } else if name == "as" {
                if self.acting.replace(map.next_value()?).is_some() {
                    self.mistake.get_or_insert(Refusal::of_member("as", "is given twice"));
                }
            } else if let Some(method) = Method::named(&name) {
                let mut members = Members::of(method.row().name, method.row().members);
                members.method = Some(method);
                if !map.next_value_seed(&mut members)? {
                    continue;
                }
                if self.method.is_some() {
                    let cause = "is a second method; send one command per frame";
                    self.mistake.get_or_insert(Refusal::of_member(members.name, cause));
                }
                self.mistake = self.mistake.or(members.mistake);
                self.method = Some((method, members));
            } else if let Some(member) = CONDITIONS.into_iter().find(|it| *it == name) {
                if map.next_value::<&RawValue>()?.get() != "null" {
                    self.mistake
                        .get_or_insert(Refusal::of_member(member, "belongs among the method's members"));
                }
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

/// The known members of an object. One whose value is null counts as absent.
#[derive(Debug)]
struct Members<'a> {
    name: &'static str,
    /// Absent for the members of a member.
    method: Option<Method>,
    has_unknown: bool,
    names: &'static [&'static str],
    values: [Option<&'a RawValue>; MEMBERS_MAX],
    /// The member `as`, which every method has. Ignoring it would run a command with a server's authority.
    acting: Option<&'a RawValue>,
    mistake: Option<Refusal>,
}

impl<'a> Members<'a> {
    fn of(name: &'static str, names: &'static [&'static str]) -> Self {
        Self {
            name,
            method: None,
            has_unknown: false,
            names,
            values: [None; MEMBERS_MAX],
            acting: None,
            mistake: None,
        }
    }

    /// A member's JSON text, unless it is null.
    fn given(&self, member: &'static str) -> Option<&'a str> {
        self.json(member).filter(|json| *json != "null")
    }

    /// Notes a member that the object does not have. One of another method may be refused, unless it asks for nothing.
    fn note_other(&mut self, name: &str, json: &str) {
        const NEUTRAL: [&str; 8] = ["null", "false", "0", "\"0\"", "\"\"", "[]", "{}", "\"open\""];
        let is_neutral = NEUTRAL[..if name == "kind" { 8 } else { 7 }].contains(&json);
        // An item of `members` may be passed on to remove its user.
        let is_neutral = is_neutral
            || (self.method == Some(Method::MemberRemove) && name == "role" && json != "\"banned\"");
        let foreign = self.method.and_then(|it| it.foreign_members().iter().find(|known| **known == name));
        if let Some(member) = foreign.filter(|_| !is_neutral) {
            self.mistake.get_or_insert(Refusal::of_member(member, "does not apply to this method"));
        }
        self.has_unknown |= json != "null" && !Method::rows().any(|row| row.members.contains(&name));
    }

    fn not_an_object<E>(&mut self) -> Result<bool, E> {
        self.mistake = Some(Refusal::of_member(self.name, NOT_AN_OBJECT));
        Ok(true)
    }
}

impl<'a> Arguments<'a> for Members<'a> {
    /// A member's JSON text, even if it is null.
    fn json(&self, member: &'static str) -> Option<&'a str> {
        let at = self.names.iter().position(|name| *name == member).expect("in the method table");
        self.values[at].map(RawValue::get)
    }

    fn text(&self, member: &'static str) -> Result<Option<Cow<'a, str>>, Refusal> {
        let parse = |json| unquote(json).ok_or(Refusal::of_member(member, "must be a string"));
        self.given(member).map(parse).transpose()
    }

    /// A whole number, written as a JSON number or as a string.
    fn number(&self, member: &'static str) -> Result<Option<u64>, Refusal> {
        let wrong = Refusal::of_member(member, "must be a whole number from 0 to 2^64 - 1");
        self.given(member).map(|json| whole_number(json).ok_or(wrong)).transpose()
    }

    fn flag(&self, member: &'static str) -> Result<Option<bool>, Refusal> {
        let wrong = Refusal::of_member(member, "must be true or false");
        self.given(member).map(|json| json.parse().map_err(|_| wrong)).transpose()
    }

    /// The member `floors`, raised by `floor`, which is for the first shard.
    fn floors(&self) -> Result<Floors, Refusal> {
        let wrong = Refusal::of_member("floors", "must be an object from shard numbers to ops");
        let given: Option<BTreeMap<u32, &RawValue>> =
            self.given("floors").map(serde_json::from_str).transpose().map_err(|_| wrong)?;
        let mut floors = Floors::default();
        for (shard, op) in given.unwrap_or_default() {
            floors.raise(ShardId(shard), whole_number(op.get()).ok_or(wrong)?);
        }
        floors.raise(FIRST_SHARD, self.number("floor")?.unwrap_or(0));
        floors.is_bare = floors.of(FIRST_SHARD) > 0 && self.given("floors").is_none();
        Ok(floors)
    }

    fn has_unknown(&self) -> bool {
        self.has_unknown
    }

    fn chain(&self, member: &'static str) -> Given<Digest> {
        let Some(text) = self.text(member)? else { return Ok(None) };
        let mut chain = Digest([0; 32]);
        hex::decode_into(&text, &mut chain.0).ok_or(Refusal::of_member(member, NOT_A_CHAIN))?;
        Ok(Some(chain))
    }

    fn names(&self, member: &'static str) -> Option<Option<Vec<Cow<'a, str>>>> {
        let names: Option<Vec<Text<'a>>> = serde_json::from_str(self.given(member)?).ok();
        Some(names.map(|names| names.into_iter().map(|Text(name)| name).collect()))
    }

    fn members(&self, member: &'static str) -> Option<Vec<Option<ListedMember<'a>>>> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct WithRole<'a> {
            #[serde(borrow)]
            user: Text<'a>,
            #[serde(borrow)]
            role: Option<Text<'a>>,
        }
        let with_role = |json| {
            serde_json::from_str(json).ok().map(|WithRole { user, role }| (user.0, role.map(|it| it.0)))
        };
        let read = |json| unquote(json).map(|user| (user, None)).or_else(|| with_role(json));
        let items: Vec<&'a RawValue> = serde_json::from_str(self.given(member).unwrap_or("[]")).ok()?;
        Some(items.into_iter().map(RawValue::get).map(read).collect())
    }

    fn position(&self, member: &'static str, read: ReadPosition) -> Given<Result<Since, Refusal>> {
        let Some(json) = self.given(member) else { return Ok(None) };
        let mut members = Self::of(member, &["epoch", "seq", "cluster", "chain"]);
        let parsed = serde_json::Deserializer::from_slice(json.as_bytes()).deserialize_any(&mut members);
        parsed.map_err(|_| Refusal::of_member(member, NOT_AN_OBJECT))?;
        members.mistake.map_or_else(|| Ok(Some(read(&members))), Err)
    }
}

fn whole_number(json: &str) -> Option<u64> {
    json.parse().ok().or_else(|| unquote(json)?.parse().ok())
}

/// Whether two names differ only in case, hyphens and underscores, as `expectSeq` and `expect_seq` do.
fn is_respelling(name: &str, known: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| !b"-_".contains(byte)).map(|byte| byte.to_ascii_lowercase())
    }
    letters(name).eq(letters(known))
}

impl<'a> DeserializeSeed<'a> for &mut Members<'a> {
    /// False for null.
    type Value = bool;

    fn deserialize<D: Deserializer<'a>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for &mut Members<'a> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<bool, M::Error> {
        let mut respelled = [false; MEMBERS_MAX];
        while let Some(Text(name)) = map.next_key()? {
            if let Some(at) = self.names.iter().position(|known| *known == name) {
                if self.values[at].replace(map.next_value()?).is_some() {
                    self.mistake.get_or_insert(Refusal::of_member(self.names[at], "is given twice"));
                }
                continue;
            }
            if name == "as" {
                if self.acting.replace(map.next_value()?).is_some() {
                    self.mistake.get_or_insert(Refusal::of_member("as", "is given twice"));
                }
                continue;
            }
            self.note_other(&name, map.next_value::<&RawValue>()?.get());
            // Other names are ignored, but ignoring `expectSeq` would silently drop a condition.
            let is_compound = |known: &&str| known.contains('_') && is_respelling(&name, known);
            if let Some(at) = self.names.iter().position(is_compound) {
                respelled[at] = true;
            }
        }
        if let Some(at) = (0..self.names.len()).find(|at| respelled[*at] && self.values[*at].is_none()) {
            self.mistake.get_or_insert(Refusal::of_member(self.names[at], "must be spelled exactly so"));
        }
        Ok(true)
    }

    /// Some languages encode an empty map as `[]`.
    fn visit_seq<S: SeqAccess<'a>>(self, mut items: S) -> Result<bool, S::Error> {
        let mut is_empty = true;
        while items.next_element::<IgnoredAny>()?.is_some() {
            is_empty = false;
        }
        if is_empty { Ok(true) } else { self.not_an_object() }
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<bool, E> {
        self.not_an_object()
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<bool, E> {
        self.not_an_object()
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<bool, E> {
        self.not_an_object()
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<bool, E> {
        self.not_an_object()
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<bool, E> {
        self.not_an_object()
    }
}

#[cfg(test)]
mod tests {
    use super::{MEMBERS_MAX, Method};

    #[test]
    fn the_members_of_every_method_fit() {
        assert_eq!(Method::rows().map(|row| row.members.len()).max(), Some(MEMBERS_MAX));
    }
}

//! The structure of a JSON command: its id, its one method, and that method's members.
//!
//! Invariant: a mistake in a member never hides the id. Members are first collected as raw JSON, in one pass
//! and without allocation, and are given their types afterwards.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use core::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::edge::refusal::Refusal;
use crate::edge::shards::Floors;
use crate::shard::map::FIRST_SHARD;
use crate::types::ShardId;

/// Maximum number of members of one method.
const MEMBERS_MAX: usize = 12;

type Signature = (&'static str, &'static [&'static str]);

/// Each method with its members.
const METHODS: &[Signature] = &[
    ("publish", &["room", "key", "body", "parent", "expect_seq", "idempotency_key"]),
    ("connect", &["token", "floor", "floors", "cluster"]),
    ("refresh", &["token"]),
    ("ping", &[]),
    ("room_open", &["room"]),
    ("subscribe", &["room", "since", "last", "presence", "thread"]),
    ("unsubscribe", &["room"]),
    ("erase", &["room", "key", "idempotency_key", "seq"]),
    ("signal", &["room", "body"]),
    (
        "history",
        &[
            "room",
            "thread",
            "from",
            "before",
            "around",
            "since_time",
            "until_time",
            "limit",
            "current",
            "floor",
            "floors",
            "consistency",
        ],
    ),
    ("presence", &["room", "floor", "floors", "consistency", "after", "limit"]),
    ("whoami", &[]),
    ("status", &[]),
    (
        "room_create",
        &[
            "room",
            "key",
            "idempotency_key",
            "kind",
            "members",
            "title",
            "meta",
            "slow_mode",
            "retain_bytes",
            "retain_until_read",
            "immutable",
        ],
    ),
    (
        "room_update",
        &[
            "room",
            "key",
            "idempotency_key",
            "title",
            "meta",
            "slow_mode",
            "retain_bytes",
            "retain_until_read",
            "immutable",
        ],
    ),
    ("room_delete", &["room"]),
    ("room_info", &["room", "floor", "floors", "consistency"]),
    ("direct_open", &["users"]),
    ("member_set", &["room", "key", "idempotency_key", "user", "role", "muted"]),
    ("member_remove", &["room", "key", "idempotency_key", "user"]),
    ("members", &["room", "after", "limit", "floor", "floors", "consistency"]),
    ("edit", &["room", "key", "idempotency_key", "seq", "body"]),
    ("react", &["room", "key", "idempotency_key", "seq", "emoji", "remove"]),
    ("rooms", &["before", "limit", "floor", "floors", "consistency"]),
    ("read", &["room", "seq"]),
    ("receipt", &["room", "seq", "floor", "floors", "consistency"]),
    ("revoke", &["user", "all"]),
];

#[derive(Debug, Default)]
pub(in crate::edge) struct Envelope<'a> {
    id: Option<&'a RawValue>,
    /// The member `as`.
    acting: Option<&'a RawValue>,
    pub(in crate::edge) method: Option<Members<'a>>,
    /// The number of members, known or not.
    pub(in crate::edge) size: usize,
    /// The first structural mistake.
    pub(in crate::edge) mistake: Option<Refusal>,
}

impl<'a> Envelope<'a> {
    /// Returns `None` unless the input is a JSON object.
    pub(in crate::edge) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut json = serde_json::Deserializer::from_slice(bytes);
        let envelope = json.deserialize_map(Self::default()).ok().filter(|_| json.end().is_ok());
        // Valid JSON can fail above, for example with a number out of range in place of a method's members.
        envelope.or_else(|| {
            #[derive(Deserialize)]
            struct OnlyId<'a> {
                #[serde(borrow)]
                id: &'a RawValue,
            }
            let json = Some(bytes).filter(|bytes| bytes.trim_ascii_start().starts_with(b"{"))?;
            let OnlyId { id } = serde_json::from_slice(json).ok()?;
            let mistake =
                Some(Refusal::malformed("the frame has invalid UTF-8, an invalid escape or number"));
            Some(Self { id: Some(id), acting: None, method: None, size: 1, mistake })
        })
    }

    /// The id, or zero if there is none.
    pub(in crate::edge) fn id(&self) -> Result<u64, Refusal> {
        let id = self.id.map(RawValue::get).filter(|id| *id != "null");
        id.map_or(Ok(0), str::parse).map_err(|_| bad_id())
    }

    /// The user that `as` names, beside the method or among its members.
    pub(in crate::edge) fn acting(&self) -> Result<Option<Cow<'a, str>>, Refusal> {
        let inner = self.method.as_ref().and_then(|members| members.acting);
        let mut given =
            [self.acting, inner].into_iter().flatten().map(RawValue::get).filter(|json| *json != "null");
        match (given.next(), given.next()) {
            (Some(_), Some(_)) => Err(Refusal::of_member("as", "is given twice")),
            (json, _) => {
                json.map(|json| unquote(json).ok_or(Refusal::of_member("as", "must be a string"))).transpose()
            }
        }
    }
}

pub(in crate::edge) fn bad_id() -> Refusal {
    Refusal::of_member("id", "must be a whole number above zero")
}

impl<'a> Visitor<'a> for Envelope<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut map: M) -> Result<Self, M::Error> {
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
            } else if let Some(signature) = METHODS.iter().find(|(method, _)| *method == name) {
                let Some(members) = map.next_value_seed(Members::of(*signature))? else { continue };
                if self.method.is_some() {
                    let cause = "is a second method; send one command per frame";
                    self.mistake.get_or_insert(Refusal::of_member(members.name, cause));
                }
                self.mistake = self.mistake.or(members.mistake);
                self.method = Some(members);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(self)
    }
}

/// A JSON string, borrowed unless it has escapes.
#[derive(Deserialize)]
pub(in crate::edge) struct Text<'a>(#[serde(borrow)] pub(in crate::edge) Cow<'a, str>);

/// The known members of an object. One whose value is null counts as absent.
#[derive(Debug)]
pub(in crate::edge) struct Members<'a> {
    pub(in crate::edge) name: &'static str,
    names: &'static [&'static str],
    values: [Option<&'a RawValue>; MEMBERS_MAX],
    /// The member `as`, which every method has. Ignoring it would run a command with a server's authority.
    acting: Option<&'a RawValue>,
    /// The shard that the command goes to.
    shard: ShardId,
    mistake: Option<Refusal>,
}

impl<'a> Members<'a> {
    fn of((name, names): Signature) -> Self {
        Self { name, names, values: [None; MEMBERS_MAX], acting: None, shard: FIRST_SHARD, mistake: None }
    }

    /// A member's JSON text, even if it is null.
    pub(in crate::edge) fn json(&self, member: &'static str) -> Option<&'a str> {
        let at = self.names.iter().position(|name| *name == member).expect("in the signature");
        self.values[at].map(RawValue::get)
    }

    /// A member's JSON text, unless it is null.
    pub(in crate::edge) fn given(&self, member: &'static str) -> Option<&'a str> {
        self.json(member).filter(|json| *json != "null")
    }

    pub(in crate::edge) fn text(&self, member: &'static str) -> Result<Option<Cow<'a, str>>, Refusal> {
        let parse = |json| unquote(json).ok_or(Refusal::of_member(member, "must be a string"));
        self.given(member).map(parse).transpose()
    }

    /// A whole number, written as a JSON number or as a string.
    pub(in crate::edge) fn number(&self, member: &'static str) -> Result<Option<u64>, Refusal> {
        let wrong = Refusal::of_member(member, "must be a whole number from 0 to 2^64 - 1");
        self.given(member).map(|json| whole_number(json).ok_or(wrong)).transpose()
    }

    pub(in crate::edge) fn flag(&self, member: &'static str) -> Result<Option<bool>, Refusal> {
        let wrong = Refusal::of_member(member, "must be true or false");
        self.given(member).map(|json| json.parse().map_err(|_| wrong)).transpose()
    }

    /// The floor for the shard that the command goes to, or zero.
    pub(in crate::edge) fn floor(&self) -> Result<u64, Refusal> {
        Ok(self.floors()?.of(self.shard))
    }

    /// The member `floors`, raised by `floor`, which is for the first shard.
    pub(in crate::edge) fn floors(&self) -> Result<Floors, Refusal> {
        let wrong = Refusal::of_member("floors", "must be an object from shard numbers to ops");
        let given: Option<BTreeMap<u32, &RawValue>> =
            self.given("floors").map(serde_json::from_str).transpose().map_err(|_| wrong)?;
        let mut floors = Floors::default();
        for (shard, op) in given.unwrap_or_default() {
            floors.raise(ShardId(shard), whole_number(op.get()).ok_or(wrong)?);
        }
        floors.raise(FIRST_SHARD, self.number("floor")?.unwrap_or(0));
        Ok(floors)
    }

    /// Finds the shard of a read's room, whose floor applies.
    pub(in crate::edge) fn route(&mut self, route: &dyn Fn(&str) -> Option<ShardId>) {
        if self.names.contains(&"floors") && self.names.contains(&"room") {
            self.shard =
                self.text("room").ok().flatten().and_then(|room| route(&room)).unwrap_or(FIRST_SHARD);
        }
    }

    /// A number that is capped at `most`.
    pub(in crate::edge) fn count(&self, member: &'static str, most: u32) -> Result<Option<u32>, Refusal> {
        Ok(self.number(member)?.map(|count| u32::try_from(count).unwrap_or(most).min(most)))
    }

    /// Reads a member with `read`, and refuses its absence.
    pub(in crate::edge) fn required<T>(
        &self,
        member: &'static str,
        read: fn(&Self, &'static str) -> Result<Option<T>, Refusal>,
    ) -> Result<T, Refusal> {
        read(self, member)?.ok_or(Refusal::of_member(member, "is missing"))
    }

    pub(in crate::edge) fn object(&self, signature: Signature) -> Result<Option<Self>, Refusal> {
        let Some(json) = self.given(signature.0) else { return Ok(None) };
        let members = Self::of(signature).deserialize(&mut serde_json::Deserializer::from_str(json));
        let members = members.ok().flatten().ok_or(Refusal::of_member(signature.0, NOT_AN_OBJECT))?;
        members.mistake.map_or(Ok(Some(members)), Err)
    }

    fn not_an_object<E>(self) -> Result<Option<Self>, E> {
        Ok(Some(Self { mistake: Some(Refusal::of_member(self.name, NOT_AN_OBJECT)), ..self }))
    }
}

fn whole_number(json: &str) -> Option<u64> {
    json.parse().ok().or_else(|| unquote(json)?.parse().ok())
}

const NOT_AN_OBJECT: &str = "must be an object";

/// The value of `json`, which is valid JSON, if it is a string.
pub(in crate::edge) fn unquote(json: &str) -> Option<Cow<'_, str>> {
    let inner = json.strip_prefix('"')?.strip_suffix('"')?;
    if inner.contains('\\') {
        serde_json::from_str(json).ok().map(|Text(text)| text)
    } else {
        Some(inner.into())
    }
}

/// Whether two names differ only in case, hyphens and underscores, as `expectSeq` and `expect_seq` do.
fn is_respelling(name: &str, known: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| !b"-_".contains(byte)).map(|byte| byte.to_ascii_lowercase())
    }
    letters(name).eq(letters(known))
}

impl<'a> DeserializeSeed<'a> for Members<'a> {
    /// `None` for null.
    type Value = Option<Self>;

    fn deserialize<D: Deserializer<'a>>(self, json: D) -> Result<Option<Self>, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Option<Self>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut map: M) -> Result<Option<Self>, M::Error> {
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
            map.next_value::<IgnoredAny>()?;
            // Other names are ignored, but ignoring `expectSeq` would silently drop a condition.
            let is_compound = |known: &&str| known.contains('_') && is_respelling(&name, known);
            if let Some(at) = self.names.iter().position(is_compound) {
                respelled[at] = true;
            }
        }
        if let Some(at) = (0..self.names.len()).find(|at| respelled[*at] && self.values[*at].is_none()) {
            self.mistake.get_or_insert(Refusal::of_member(self.names[at], "must be spelled exactly so"));
        }
        Ok(Some(self))
    }

    /// Some languages encode an empty map as `[]`.
    fn visit_seq<S: SeqAccess<'a>>(self, mut items: S) -> Result<Option<Self>, S::Error> {
        let mut is_empty = true;
        while items.next_element::<IgnoredAny>()?.is_some() {
            is_empty = false;
        }
        if is_empty { Ok(Some(self)) } else { self.not_an_object() }
    }

    fn visit_unit<E: Error>(self) -> Result<Option<Self>, E> {
        Ok(None)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Option<Self>, E> {
        self.not_an_object()
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Option<Self>, E> {
        self.not_an_object()
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Option<Self>, E> {
        self.not_an_object()
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Option<Self>, E> {
        self.not_an_object()
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Option<Self>, E> {
        self.not_an_object()
    }
}

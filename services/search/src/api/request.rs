//! The body of a search, and its cursor.

use std::collections::BTreeSet;

use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::refusal::{Kind, Refusal};
use crate::index::{Order, Place, Scan};
use crate::text::Query;

const LIMIT: u64 = 20;
const LIMIT_MAX: u64 = 100;
const NAMES_MAX: usize = 100;
const MEMBERS: &str = "query, exclude, rooms, users, has_attachments, since_time, until_time, order, limit, cursor, offsets and as";
/// In the year 2554. Its nanoseconds still fit in 64 bits, and a later value probably is in a smaller unit.
const TIME_MAX_MS: u64 = u64::MAX / 1_000_000;

/// The unit of the highlights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) enum Offsets {
    #[default]
    #[serde(rename = "utf-8")]
    Utf8,
    #[serde(rename = "utf-16")]
    Utf16,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) scan: Scan,
    pub(super) limit: usize,
    pub(super) offsets: Offsets,
    pub(super) acting: Option<String>,
}

impl Request {
    pub(super) fn parse(body: &[u8]) -> Result<Self, Refusal> {
        let members = serde_json::from_slice(body).map_err(|error| {
            let place = format_args!("line {}, column {}", error.line(), error.column()).to_string();
            let expected = "a JSON object in the body, whose strings have no unpaired surrogate";
            Kind::Malformed.because(format_args!("expected {expected}: see {place}"))
        });
        let mut members = Members(members?);
        let query: Option<String> = members.take("query", "a string")?;
        let exclude = Query::parse(&members.take::<String>("exclude", "a string")?.unwrap_or_default());
        let order = members.take("order", "`relevance`, `newest` or `oldest`")?.unwrap_or_default();
        let after = members.take::<String>("cursor", "a string")?.filter(|it| !it.is_empty());
        let after = after.map(|it| parse_cursor(&it, order)).transpose()?;

        let since = members.time("since_time")?;
        let until = members.time("until_time")?;
        let has_time = since.is_some() || until.is_some();
        let times = since.unwrap_or(0)..until.unwrap_or(u64::MAX);
        if times.is_empty() {
            return Err(Kind::RangeEmpty.because("since_time is not before until_time"));
        }

        let rooms = BTreeSet::from_iter(members.names("rooms")?);
        let authors = members.names("users")?;
        let needs_attachments = members.take("has_attachments", "true or false")?.unwrap_or(false);
        let has_filter = needs_attachments || has_time || !rooms.is_empty() || !authors.is_empty();
        let query = match query {
            None if !has_filter => return Err(Refusal::member("query", "given, unless there is a filter")),
            query => query.filter(|it| !(has_filter && it.trim().is_empty())).map(|it| Query::parse(&it)),
        };

        let this = Self {
            scan: Scan { query, exclude, needs_attachments, rooms, authors, times, order, after },
            limit: members.number("limit")?.filter(|it| *it > 0).unwrap_or(LIMIT).min(LIMIT_MAX) as usize,
            offsets: members.take("offsets", "`utf-8` or `utf-16`")?.unwrap_or_default(),
            acting: members.take("as", "a string")?,
        };
        // A misspelled filter would widen the search unnoticed.
        match members.0.iter().find(|it| !it.1.is_null()) {
            Some((name, _)) => Err(Refusal::member(name, format_args!("absent: the members are {MEMBERS}"))),
            None => Ok(this),
        }
    }
}

struct Members(Map<String, Value>);

impl Members {
    fn take<T: DeserializeOwned>(&mut self, name: &str, expected: &str) -> Result<Option<T>, Refusal> {
        serde_json::from_value(self.0.remove(name).unwrap_or_default())
            .map_err(|_| Refusal::member(name, expected))
    }

    /// As everywhere in the API, a number may be written as a string.
    fn number(&mut self, name: &str) -> Result<Option<u64>, Refusal> {
        let parse = |it: Value| it.as_u64().or_else(|| it.as_str()?.parse().ok());
        let value = self.0.remove(name).filter(|it| !it.is_null());
        value.map(|it| parse(it).ok_or_else(|| Refusal::member(name, "a whole number from 0 up"))).transpose()
    }

    /// In nanoseconds.
    fn time(&mut self, name: &str) -> Result<Option<u64>, Refusal> {
        match self.number(name)? {
            Some(ms) if ms > TIME_MAX_MS => Err(Refusal::member(name, "a time in Unix milliseconds")),
            ms => Ok(ms.map(|it| it * 1_000_000)),
        }
    }

    fn names(&mut self, name: &str) -> Result<Vec<String>, Refusal> {
        let expected = format!("a list of at most {NAMES_MAX} names");
        let names: Vec<String> = self.take(name, &expected)?.unwrap_or_default();
        if names.len() > NAMES_MAX { Err(Refusal::member(name, expected)) } else { Ok(names) }
    }
}

/// It has only facts about the last hit of its page, and grants nothing, so it needs no protection.
pub(super) fn cursor(order: Order, last: &Place) -> String {
    BASE64URL_NOPAD.encode(&serde_json::to_vec(&(order, last)).expect("it is plain data"))
}

fn parse_cursor(text: &str, order: Order) -> Result<Place, Refusal> {
    let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).unwrap_or_default();
    let parsed = serde_json::from_slice::<(Order, Place)>(&bytes).ok().filter(|it| it.0 == order);
    parsed.map(|it| it.1).ok_or_else(|| Refusal::member("cursor", "that of a reply with the same `order`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_is_absent_and_numbers_may_be_strings() {
        let body =
            br#"{"query":"a","rooms":null,"cursor":"","since_time":"2","until_time":3,"limit":999,"x":null}"#;
        let request = Request::parse(body).unwrap();
        assert_eq!((request.scan.times, request.limit), (2_000_000..3_000_000, 100));
        assert!(request.scan.rooms.is_empty() && request.scan.after.is_none());
    }

    #[test]
    fn a_wrong_member_is_named() {
        for (name, value) in [
            ("rooms", r#""a""#),
            ("exclude", "1"),
            ("has_attachments", "1"),
            ("users", "[1]"),
            ("since_time", "1795444688185000000"),
            ("until_time", "1.5"),
            ("limit", "-1"),
            ("order", r#""best""#),
            ("offsets", r#""utf-32""#),
            ("cursor", r#""AAAA""#),
            ("sinceTime", "1"),
        ] {
            let refusal =
                Request::parse(format!(r#"{{"query":"a","{name}":{value}}}"#).as_bytes()).unwrap_err();
            assert_eq!((refusal.status, refusal.error["member"].as_str()), (400, Some(name)));
        }
    }
}

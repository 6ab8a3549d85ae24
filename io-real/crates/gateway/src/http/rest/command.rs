//! The JSON command that a request stands for.
//!
//! Invariant: the body's members are copied verbatim, and only after it was found to be one JSON object. The edge refuses a
//! member that is given twice, so a body cannot replace what the path says.

use std::fmt::{Display, Write as _};

use axum::http::HeaderName;
use axum::http::request::Parts;
use prost_types::field_descriptor_proto::{Label, Type};
use serde_json::Value;
use serde_json::value::RawValue;
use tigerchat_core::errors::ErrorCode;

use crate::decode::history::{FLOORS_FORMAT, floors};
use crate::http::api_error::ApiError;
use crate::http::call::{acting_user, single_header};
use crate::schema::Method;

pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const WHOLE_NUMBER: &str = "a whole number from 0 to 2^64 - 1";

/// The members of a command that do not come from the body.
#[derive(Clone, Debug)]
pub(super) struct Members {
    method: &'static Method,
    /// Each member is followed by a comma.
    json: String,
}

pub(super) fn invalid(cause: impl Display) -> ApiError {
    ApiError::new(ErrorCode::RequestInvalid, cause)
}

impl Members {
    pub(super) fn new(method: &'static Method) -> Self {
        Self { method, json: String::new() }
    }

    /// `pattern` is the path of the route that `request` has matched.
    pub(super) fn of(method: &'static Method, pattern: &str, request: &Parts) -> Result<Self, ApiError> {
        let mut members = Self::new(method).with("as", acting_user(&request.headers)?);
        for (name, value) in path_parameters(pattern, request)? {
            members.parse(name, &value)?;
        }
        for (name, value) in form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes()) {
            members.parse(&name, &value)?;
        }
        let key = idempotency_key(request)?.filter(|_| method.request.field("idempotency_key").is_some());
        Ok(members.with("idempotency_key", key))
    }

    pub(super) fn with(self, name: &str, value: Option<impl Into<Value>>) -> Self {
        self.with_json(value.map(|value| (name, value.into())))
    }

    pub(super) fn with_json(mut self, member: Option<(&str, impl Display)>) -> Self {
        member.into_iter().for_each(|(name, value)| self.push(name, value));
        self
    }

    fn push(&mut self, name: &str, json: impl Display) {
        let _ = write!(self.json, "\"{name}\":{json},");
    }

    pub(super) fn parse(&mut self, name: &str, text: &str) -> Result<(), ApiError> {
        let field = self.method.request.field(name).filter(|field| field.label() != Label::Repeated);
        let (value, expected) = match (name, field.map(|field| field.r#type())) {
            ("floors", _) => (floors(text), FLOORS_FORMAT),
            ("floor", _) | (_, Some(Type::Uint64 | Type::Uint32)) => {
                (text.parse::<u64>().ok().map(Value::from), WHOLE_NUMBER)
            }
            (_, Some(Type::Bool)) => (text.parse::<bool>().ok().map(Value::from), "true or false"),
            ("as", _) | (_, Some(Type::String)) => (Some(text.into()), ""),
            // The edge decides whether any other name may be ignored, as it does for those in the body.
            (_, None) if self.method.request.field(name).is_none() && is_word(name) => {
                (Some(text.parse::<bool>().map_or_else(|_| text.into(), Value::from)), "")
            }
            _ => return Ok(()),
        };
        self.push(name, value.ok_or_else(|| invalid(format_args!("parameter {name}: expected {expected}")))?);
        Ok(())
    }

    /// Adds the members of `body`, which is a JSON object or empty.
    pub(super) fn command(&self, id: usize, body: &[u8]) -> Result<Vec<u8>, ApiError> {
        let inner = object(body)?.map_or("", |object| object[1..object.len() - 1].trim());
        let own = if inner.is_empty() { self.json.trim_end_matches(',') } else { &self.json };
        Ok(format!(r#"{{"id":{id},"{}":{{{own}{inner}}}}}"#, self.method.name).into_bytes())
    }
}

/// Whether a name could be meant as a member's. It then needs no escaping.
fn is_word(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphabetic() || b"-_".contains(&byte))
}

/// The text of the JSON object in a body, or `None` for an empty one. Nesting costs no stack here, and the edge limits it.
pub(super) fn object(body: &[u8]) -> Result<Option<&str>, ApiError> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body).trim_ascii();
    if body.is_empty() {
        return Ok(None);
    }
    let malformed =
        |cause: &dyn Display| ApiError::new(ErrorCode::Malformed, format_args!("the request body {cause}"));
    let json: &RawValue =
        serde_json::from_slice(body).map_err(|error| malformed(&format_args!("is not JSON: {error}")))?;
    if json.get().starts_with('{') { Ok(Some(json.get())) } else { Err(malformed(&"must be a JSON object")) }
}

pub(super) fn path_parameters<'a>(
    pattern: &'a str,
    request: &Parts,
) -> Result<Vec<(&'a str, String)>, ApiError> {
    let pairs = pattern.split('/').zip(request.uri.path().split('/'));
    let named = pairs.filter_map(|(part, value)| Some((part.strip_prefix('{')?.strip_suffix('}')?, value)));
    let decode = |(name, value)| match percent_encoding::percent_decode_str(value).decode_utf8() {
        Ok(text) => Ok((name, text.into())),
        Err(_) => Err(invalid(format_args!("parameter {name}: expected percent-encoded UTF-8"))),
    };
    named.map(decode).collect()
}

/// The header's draft standard quotes the key, and most clients do not.
pub(super) fn idempotency_key(request: &Parts) -> Result<Option<&str>, ApiError> {
    let key = single_header(&request.headers, &IDEMPOTENCY_KEY)?;
    let key = key.map(|key| key.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(key));
    if key == Some("") { Err(invalid("header Idempotency-Key: expected a value")) } else { Ok(key) }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;
    use crate::schema;

    fn command(
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<String, ErrorCode> {
        let request =
            headers.iter().fold(Request::get(target), |request, (name, value)| request.header(*name, *value));
        let head = request.body(()).unwrap().into_parts().0;
        let command = Members::of(schema::method(method), "/{room}", &head)
            .and_then(|it| it.command(1, body.as_bytes()));
        command.map(|bytes| String::from_utf8(bytes).unwrap()).map_err(|error| error.code)
    }

    #[test]
    fn members_come_from_all_parts_of_a_request() {
        let headers = [("TigerChat-As", "zo%C3%AB"), ("Idempotency-Key", "\"a b\"")];
        let expected = r#"{"id":1,"publish":{"as":"zoë","room":"a\"b","idempotency_key":"a b","body": 1.0}}"#;
        assert_eq!(
            command("publish", "/a%22b", &headers, "\u{feff}{\"body\": 1.0}\r\n").as_deref(),
            Ok(expected)
        );
        let expected = r#"{"id":1,"history":{"room":"r","current":true,"floors":{"1":9,"2":3}}}"#;
        assert_eq!(
            command("history", "/r?current=true&_=%22&floors=1:9,2:3", &headers[1..], "{ }").as_deref(),
            Ok(expected)
        );
    }

    #[test]
    fn the_edge_sees_a_misspelled_or_unknown_parameter() {
        let expected = r#"{"id":1,"member_set":{"room":"r","expectSeq":"1","banned":true}}"#;
        assert_eq!(
            command("member_set", "/r?expectSeq=1&banned=true&a%22=1", &[], "").as_deref(),
            Ok(expected)
        );
    }

    #[test]
    fn a_body_cannot_leave_its_object() {
        for body in [r#"{},"as":"ada"}"#, r#"{"body":1}}"#, "[]", "1", &"{\"a\":".repeat(100_000)] {
            assert_eq!(command("publish", "/r", &[], body), Err(ErrorCode::Malformed));
        }
        for target in ["/%FF", "/r?limit=-1", "/r?current=1", "/r?floors=1"] {
            assert_eq!(command("history", target, &[], ""), Err(ErrorCode::RequestInvalid), "{target}");
        }
    }
}

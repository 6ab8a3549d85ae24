//! The portability check for JSON message bodies.
//!
//! A body is forwarded verbatim in the frames of every subscriber. A client that cannot parse one frame is
//! stuck: it sees a gap, requests the message again and fails again. Parsers differ, so the edge rejects what
//! common ones reject: deep nesting, unpaired surrogates, and numbers beyond the range of a double. It also
//! rejects duplicate member names, of which parsers keep different values.

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;

use serde::Deserialize;

use super::refusal::{Place, Refusal};
use crate::errors::ErrorCode;

/// Maximum nesting of objects and arrays. The strictest common default is 64, and the frame adds its own
/// levels.
const DEPTH_MAX: usize = 32;

/// Number of member names that are compared without allocation.
const FEW: usize = 16;

/// The member names seen so far, each with the offset of its object.
#[derive(Default)]
struct Names<'a> {
    few: [(usize, &'a str); FEW],
    len: usize,
    others: BTreeSet<(usize, Cow<'a, str>)>,
}

impl<'a> Names<'a> {
    /// Returns false if the object already has this name.
    fn insert(&mut self, object: usize, name: Cow<'a, str>) -> bool {
        if self.few[..self.len].contains(&(object, &name)) {
            return false;
        }
        match name {
            Cow::Borrowed(name) if self.len < FEW && self.others.is_empty() => {
                self.few[self.len] = (object, name);
                self.len += 1;
                true
            }
            name => self.others.insert((object, name)),
        }
    }
}

/// Checks that common parsers accept `json`, which must already be valid, and agree on its value.
pub(crate) fn check_portable(json: &str) -> Result<(), Refusal> {
    let Some((at, cause)) = first_flaw(json) else { return Ok(()) };
    let place = u32::try_from(at).ok().map(Place::Byte);
    Err(Refusal { member: Some("body"), place, ..Refusal::because(ErrorCode::BodyUnfit, cause) })
}

/// The offset of the first value that is not portable, and what is wrong with it.
fn first_flaw(text: &str) -> Option<(usize, &'static str)> {
    let (json, mut at, mut depth) = (text.as_bytes(), 0, 0);
    let (mut starts, mut names) = ([0; DEPTH_MAX + 1], Names::default());
    // Without escapes a string ends at its next quote, which is found a word at a time.
    let has_escapes = json.contains(&b'\\');
    while let Some(byte) = json.get(at) {
        match byte {
            b'{' | b'[' if depth == DEPTH_MAX => return Some((at, "is nested deeper than 32 levels")),
            b'{' | b'[' => {
                depth += 1;
                starts[depth] = at;
            }
            b'}' | b']' => depth -= 1,
            b'"' => {
                let len = if has_escapes {
                    string(&json[at + 1..])
                } else {
                    text[at + 1..].find('"').map(|end| end + 1)
                };
                let Some(len) = len else { return Some((at, "has a string with an unpaired surrogate")) };
                let is_name = json[at + len + 1..].trim_ascii_start().starts_with(b":");
                if is_name
                    && !unquote(&text[at..=at + len]).is_some_and(|name| names.insert(starts[depth], name))
                {
                    return Some((at, "has a duplicate member name"));
                }
                at += len;
            }
            b'-' | b'0'..=b'9' => {
                let is_part = |byte: &&u8| matches!(byte, b'-' | b'+' | b'.' | b'e' | b'E' | b'0'..=b'9');
                let len = json[at..].iter().take_while(is_part).count();
                if !is_finite(&json[at..at + len]) {
                    return Some((at, "has a number beyond the range of a double (1.8e308)"));
                }
                at += len - 1;
            }
            _ => {}
        }
        at += 1;
    }
    None
}

/// The length of a string, including its closing quote. `None` if a `\u` escape is an unpaired surrogate.
fn string(json: &[u8]) -> Option<usize> {
    let (mut at, mut half) = (0, false);
    loop {
        let unit = match (json.get(at)?, json.get(at + 1)) {
            (b'\\', Some(b'u')) => {
                let digits = core::str::from_utf8(json.get(at + 2..at + 6)?).ok()?;
                at += 6;
                u16::from_str_radix(digits, 16).ok()?
            }
            (b'\\', _) => {
                at += 2;
                0
            }
            (b'"', _) => return (!half).then_some(at + 1),
            _ => {
                at += 1;
                0
            }
        };
        match (half, unit) {
            (false, 0xD800..=0xDBFF) => half = true,
            (true, 0xDC00..=0xDFFF) => half = false,
            (true, _) | (false, 0xDC00..=0xDFFF) => return None,
            (false, _) => {}
        }
    }
}

/// Whether the number fits a double. Parsers treat an overflow to infinity as either null or an error.
fn is_finite(number: &[u8]) -> bool {
    let number = core::str::from_utf8(number).ok().and_then(|text| text.parse::<f64>().ok());
    number.is_some_and(f64::is_finite)
}

/// A JSON string, borrowed unless it has escapes.
#[derive(Deserialize)]
pub(crate) struct Text<'a>(#[serde(borrow)] pub(crate) Cow<'a, str>);

/// The value of `json`, which is valid JSON, if it is a string.
pub(crate) fn unquote(json: &str) -> Option<Cow<'_, str>> {
    let inner = json.strip_prefix('"')?.strip_suffix('"')?;
    if inner.contains('\\') {
        serde_json::from_str(json).ok().map(|Text(text)| text)
    } else {
        Some(inner.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::string::String;

    fn nested(depth: usize) -> String {
        format!("{}1{}", "[".repeat(depth), "]".repeat(depth))
    }

    #[test]
    fn json_that_common_parsers_accept_is_portable() {
        for json in [
            r#"{"text":"Hello","n":[1,-2.5e-7,0.1E+10,{}],"t":true,"x":null}"#,
            r#""\"quoted\" \\ \n é 🐯 \ud83d\udc2f \u00e9""#,
            r#"{"a":{"a":"a","b":[{"a":1},{"a":2}]},"b":"a"}"#,
            "1e308",
            "-1.7976931348623157e308",
            "0e999",
            "1e-999",
            "-179769313486231570000000000000000000000",
            r#"{"brackets":"[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[["}"#,
            &nested(32),
        ] {
            assert_eq!(first_flaw(json), None, "{json}");
            assert!(serde_json::from_str::<serde_json::Value>(json).is_ok(), "{json}");
        }
    }

    #[test]
    fn json_that_some_parser_rejects_is_not_portable() {
        let long = format!("1{}", "0".repeat(400));
        for json in [
            &nested(33),
            r#""\ud800""#,
            r#"{"a":"x\udc2f"}"#,
            r#""\ud83d x""#,
            r#""\ud83d\u0041""#,
            r#""\ud83d\ud83d\udc2f""#,
            r#"{"a":1,"b":{},"a" :2}"#,
            r#"[{"\u0061":1,"a":2}]"#,
            &format!("{{{}\"19\":0}}", (0..20).map(|name| format!("\"{name}\":0,")).collect::<String>()),
            "[1e999]",
            "1.8e308",
            "1e99999999999999999999",
            &long,
        ] {
            assert!(first_flaw(json).is_some(), "{json}");
        }
    }

    #[test]
    fn a_refusal_names_the_one_cause_and_its_position() {
        assert_eq!(first_flaw(r#"{"a":1,"a":2}"#), Some((7, "has a duplicate member name")));
        assert_eq!(first_flaw(r#"[1,"\ud800"]"#), Some((3, "has a string with an unpaired surrogate")));
        assert_eq!(first_flaw(&nested(33)), Some((32, "is nested deeper than 32 levels")));
        assert_eq!(first_flaw("[0,1e999]"), Some((3, "has a number beyond the range of a double (1.8e308)")));
    }
}

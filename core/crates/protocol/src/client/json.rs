//! The protocol's conventions for JSON values: verbatim bodies, 64-bit numbers as strings, and hexadecimal bytes.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use core::fmt;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

pub use crate::hex::Hex;
use crate::hex::decode_into;

/// A valid JSON value, kept as its exact text. Equality compares the text.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Json(Box<RawValue>);

impl Json {
    /// Serializes a value.
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self, serde_json::Error> {
        serde_json::value::to_raw_value(value).map(Self)
    }

    /// Takes text that is already JSON.
    pub fn from_text(text: impl Into<String>) -> Result<Self, serde_json::Error> {
        RawValue::from_string(text.into()).map(Self)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.get()
    }

    /// The value if it is a string, or else its member `text`.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct WithText {
            text: String,
        }
        match self.as_str().as_bytes().first()? {
            b'{' => self.parse::<WithText>().ok().map(|body| body.text),
            _ => self.parse().ok(),
        }
    }

    /// Deserializes the value.
    pub fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.as_str())
    }
}

impl From<&RawValue> for Json {
    fn from(raw: &RawValue) -> Self {
        Self(alloc::borrow::ToOwned::to_owned(raw))
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Json {}

impl fmt::Debug for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

struct Number;

impl Visitor<'_> for Number {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a whole number, or a string of its digits")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
        Ok(number)
    }

    fn visit_str<E: Error>(self, digits: &str) -> Result<u64, E> {
        digits.parse().map_err(E::custom)
    }
}

/// For `deserialize_with`: a whole number in either form.
pub fn number<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    from.deserialize_any(Number)
}

/// Like [`number`], for a member that may be null.
pub fn optional_number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    #[derive(Deserialize)]
    struct Given(#[serde(deserialize_with = "number")] u64);
    Ok(Option::<Given>::deserialize(from)?.map(|given| given.0))
}

/// For `deserialize_with`: bytes in hexadecimal.
pub fn hex<'de, D: Deserializer<'de>, const N: usize>(from: D) -> Result<[u8; N], D::Error> {
    let Text(digits) = Text::deserialize(from)?;
    let mut bytes = [0; N];
    decode_into(&digits, &mut bytes).ok_or_else(|| D::Error::custom("expected hexadecimal digits"))?;
    Ok(bytes)
}

/// For `serialize_with`: the form that [`hex`] reads.
pub fn write_hex<S: Serializer, const N: usize>(bytes: &[u8; N], to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(&Hex(bytes))
}

pub(super) fn optional_hex<'de, D: Deserializer<'de>, const N: usize>(
    from: D,
) -> Result<Option<[u8; N]>, D::Error> {
    #[derive(Deserialize)]
    struct Given<const N: usize>(#[serde(deserialize_with = "hex")] [u8; N]);
    Ok(Option::<Given<N>>::deserialize(from)?.map(|given| given.0))
}

pub(super) fn write_optional_hex<S: Serializer, const N: usize>(
    bytes: &Option<[u8; N]>,
    to: S,
) -> Result<S::Ok, S::Error> {
    bytes.as_ref().map(|bytes| Hex(bytes).to_string()).serialize(to)
}

/// A member whose value may be null, which `Option` would take for absent.
pub(super) fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Json>, D::Error> {
    Json::deserialize(from).map(Some)
}

/// A JSON string, borrowed unless it has escapes.
#[derive(Deserialize)]
pub(super) struct Text<'a>(#[serde(borrow)] pub(super) Cow<'a, str>);

pub(super) fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("every string is JSON")
}

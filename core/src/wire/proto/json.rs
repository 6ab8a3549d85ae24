//! The JSON form of Protobuf fields, for the serde attributes of the generated types.
//!
//! A `uint64` is a string of digits, `bytes` are hexadecimal, and JSON text is embedded verbatim. A `oneof` is one
//! member of its parent.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::marker::PhantomData;

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer};
use serde::de::{DeserializeSeed, Error as _, MapAccess, Visitor};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize as _, Serializer};
use serde_json::value::RawValue;

use super::generated::{Frame, Push};

pub(super) fn write_raw<S: Serializer>(text: &str, out: S) -> Result<S::Ok, S::Error> {
    serde_json::from_str::<&RawValue>(text).map_err(S::Error::custom)?.serialize(out)
}

pub(super) fn write_some_raw<S: Serializer>(text: &Option<String>, out: S) -> Result<S::Ok, S::Error> {
    write_raw(text.as_deref().unwrap_or("null"), out)
}

pub(super) fn write_some_hex<S: Serializer>(bytes: &Option<Vec<u8>>, out: S) -> Result<S::Ok, S::Error> {
    let digits = bytes.iter().flatten().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect::<String>().serialize(out)
}

pub(super) fn raw<'a, D: Deserializer<'a>, T: From<String>>(json: D) -> Result<T, D::Error> {
    Ok(String::from(<&RawValue>::deserialize(json)?.get()).into())
}

pub(super) fn big<'a, D: Deserializer<'a>, T: From<u64>>(json: D) -> Result<T, D::Error> {
    <&str>::deserialize(json)?.parse::<u64>().map(T::from).map_err(D::Error::custom)
}

/// Saturates: JSON has no limit for counts and delays.
pub(super) fn small<'a, D: Deserializer<'a>, T: From<u32>>(json: D) -> Result<T, D::Error> {
    Ok(u32::try_from(u64::deserialize(json)?).unwrap_or(u32::MAX).into())
}

pub(super) fn hex<'a, D: Deserializer<'a>, T: From<Vec<u8>>>(json: D) -> Result<T, D::Error> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let pairs = <&str>::deserialize(json)?.as_bytes().as_chunks().0.iter();
    let bytes = pairs.map(|[high, low]| u8::try_from(digit(*high)? << 4 | digit(*low)?).ok());
    bytes.collect::<Option<Vec<u8>>>().map(T::from).ok_or_else(|| D::Error::custom("not hexadecimal"))
}

impl<'a> Deserialize<'a> for Frame {
    fn deserialize<D: Deserializer<'a>>(json: D) -> Result<Self, D::Error> {
        json.deserialize_map(WithOneof("id", PhantomData)).map(|(id, content)| Self { id, content })
    }
}

impl<'a> Deserialize<'a> for Push {
    fn deserialize<D: Deserializer<'a>>(json: D) -> Result<Self, D::Error> {
        json.deserialize_map(WithOneof("room", PhantomData)).map(|(room, kind)| Self { room, kind })
    }
}

/// Reads an object that has the named member and a `oneof`. serde's `flatten` would not keep JSON text verbatim.
struct WithOneof<M, O>(&'static str, PhantomData<(M, O)>);

impl<'a, M: Deserialize<'a> + Default, O: Deserialize<'a>> Visitor<'a> for WithOneof<M, O> {
    type Value = (M, Option<O>);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut member, mut oneof) = (M::default(), None);
        while let Some(name) = map.next_key::<&str>()? {
            if name == self.0 {
                member = map.next_value()?;
            } else {
                oneof = Some(O::deserialize(MapAccessDeserializer::new(Current(name, &mut map)))?);
            }
        }
        Ok((member, oneof))
    }
}

/// The member whose name has just been read from a map.
struct Current<'a, A>(&'a str, A);

impl<'a, A: MapAccess<'a>> MapAccess<'a> for Current<'a, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'a>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        seed.deserialize(BorrowedStrDeserializer::new(self.0)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'a>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.1.next_value_seed(seed)
    }
}

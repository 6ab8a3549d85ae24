//! The binary encoding of changes and reports: little-endian integers, and a 32-bit length before each list or string.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::types::{ReplicaId, ShardId, TenantId};
use crate::wire::codec::{Malformed, Reader};

pub(super) trait Field: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed>;

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.put(&mut bytes);
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let value = Self::take(&mut reader)?;
        reader.finish().map(|()| value)
    }
}

/// Encodes a struct as its fields in the given order.
macro_rules! fields {
    ($type:ty: $($field:tt),+) => {
        impl $crate::directory::codec::Field for $type {
            fn put(&self, out: &mut alloc::vec::Vec<u8>) {
                $($crate::directory::codec::Field::put(&self.$field, out);)+
            }

            fn take(reader: &mut $crate::wire::codec::Reader<'_>) -> Result<Self, $crate::wire::codec::Malformed> {
                Ok(Self { $($field: $crate::directory::codec::Field::take(reader)?),+ })
            }
        }
    };
}
pub(super) use fields;

/// Encodes an enum as a one-byte code, followed by the variant's fields. Codes are never reused.
macro_rules! variants {
    ($type:ty: $($code:literal => $variant:ident { $($field:ident),* }),+ $(,)?) => {
        impl $crate::directory::codec::Field for $type {
            fn put(&self, out: &mut alloc::vec::Vec<u8>) {
                match self {$(
                    Self::$variant { $($field),* } => {
                        out.push($code);
                        $($crate::directory::codec::Field::put($field, out);)*
                    }
                )+}
            }

            fn take(reader: &mut $crate::wire::codec::Reader<'_>) -> Result<Self, $crate::wire::codec::Malformed> {
                match reader.u8()? {
                    $($code => Ok(Self::$variant { $($field: $crate::directory::codec::Field::take(reader)?),* }),)+
                    _ => Err($crate::wire::codec::Malformed),
                }
            }
        }
    };
}
pub(super) use variants;

macro_rules! integers {
    ($($type:ty),+) => {$(
        impl Field for $type {
            fn put(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }

            fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                reader.array().map(Self::from_le_bytes)
            }
        }
    )+};
}
integers!(u8, u16, u32, u64);

fields!(ShardId: 0);
fields!(ReplicaId: 0);
fields!(TenantId: 0);

impl Field for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        [false, true].get(usize::from(reader.u8()?)).copied().ok_or(Malformed)
    }
}

/// In whole milliseconds.
impl Field for Duration {
    fn put(&self, out: &mut Vec<u8>) {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.u64().map(Self::from_millis)
    }
}

impl<const N: usize> Field for [u8; N] {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.array()
    }
}

impl Field for String {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        out.extend_from_slice(self.as_bytes());
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        core::str::from_utf8(reader.long()?).map(Into::into).map_err(|_| Malformed)
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        self.iter().for_each(|item| item.put(out));
    }

    /// Every item takes a byte or more, so a false length ends with the input.
    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut items = Self::new();
        for _ in 0..reader.u32()? {
            items.push(T::take(reader)?);
        }
        Ok(items)
    }
}

/// As a list of pairs.
impl<K: Field + Ord, V: Field> Field for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut items = Self::new();
        for _ in 0..reader.u32()? {
            items.insert(K::take(reader)?, V::take(reader)?);
        }
        Ok(items)
    }
}

impl<T: Field + Ord> Field for BTreeSet<T> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut items = Self::new();
        for _ in 0..reader.u32()? {
            items.insert(T::take(reader)?);
        }
        Ok(items)
    }
}

impl<T: Field> Field for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        bool::take(reader)?.then(|| T::take(reader)).transpose()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok((A::take(reader)?, B::take(reader)?))
    }
}

//! The values of rows and notes, as structs whose fields are stored in order as LEB128.

use crate::chat::ids::{Position, RoomId, Seq};
use crate::store::rows::Bytes;
use crate::types::{ShardId, TenantId};

/// A field of a [`packed`] struct.
pub(crate) trait Number {
    fn from_stored(number: u64) -> Self;
    fn to_stored(self) -> u64;
}

macro_rules! numbers {
    ($($type:ty: $from:expr, $to:expr;)*) => {
        $(impl Number for $type {
            fn from_stored(number: u64) -> Self {
                $from(number)
            }

            fn to_stored(self) -> u64 {
                $to(self)
            }
        })*
    };
}

numbers! {
    u64: core::convert::identity, core::convert::identity;
    u32: |number| number as u32, u64::from;
    u16: |number| number as u16, u64::from;
    u8: |number| number as u8, u64::from;
    bool: |number| number > 0, u64::from;
    Position: Position, |Position(position)| position;
    Seq: Seq, |Seq(seq)| seq;
    RoomId: |number| RoomId(number as u32), |RoomId(slot)| u64::from(slot);
    ShardId: |number| ShardId(number as u32), |ShardId(shard)| u64::from(shard);
    TenantId: |number| TenantId(number as u32), |TenantId(tenant)| u64::from(tenant);
}

/// The encoding of a [`packed`] struct. Fields that a value lacks are zero, so an absent row decodes to the default.
pub(crate) trait Packed: Sized {
    fn pack(&self) -> Bytes;

    /// Decodes the start of a value, and leaves the rest in `value`.
    fn take(value: &mut &[u8]) -> Self;

    fn unpack(mut value: &[u8]) -> Self {
        Self::take(&mut value)
    }
}

/// Defines structs that implement [`Packed`]. The order of their fields is the stored format.
macro_rules! packed {
    ($(
        $(#[$meta:meta])*
        $visibility:vis struct $name:ident { $($(#[$doc:meta])* $field:ident: $type:ty,)* }
    )*) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        $visibility struct $name { $($(#[$doc])* $visibility $field: $type,)* }

        impl $crate::chat::rows::packed::Packed for $name {
            fn pack(&self) -> $crate::store::rows::Bytes {
                $crate::store::rows::pack(&[$($crate::chat::rows::packed::Number::to_stored(self.$field)),*])
            }

            fn take(value: &mut &[u8]) -> Self {
                let [$($field),*] = $crate::store::rows::unpack(value);
                Self { $($field: $crate::chat::rows::packed::Number::from_stored($field)),* }
            }
        }
    )*};
}

pub(crate) use packed;

//! Access to the fields of generated messages by name. A field has the same name as its JSON member, so one
//! description of a command or a reply serves both encodings.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::generated::NewMember;
use crate::wire::hex;

#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Number(u64),
    Flag(bool),
    Text(&'a str),
    Bytes(&'a [u8]),
    Map(&'a BTreeMap<u32, u64>),
    Names(&'a [String]),
    Members(&'a [NewMember]),
    Message(&'a dyn Source),
}

/// A message that is read.
pub(crate) trait Source {
    fn names(&self) -> &'static [&'static str];

    /// `None` for a field that is absent or unknown.
    fn field(&self, name: &str) -> Option<Value<'_>>;
}

/// A message, list or scalar that is written. Both methods return `None` for what the schema does not allow.
pub(crate) trait Target {
    /// A message's field, which becomes present, or a list's next item.
    fn field(&mut self, _name: &str) -> Option<&mut (dyn Target + 'static)> {
        None
    }

    /// Sets a scalar. A `uint64` also takes decimal text, and `bytes` take hexadecimal text.
    fn set(&mut self, _value: Value<'_>) -> Option<()> {
        None
    }
}

/// A field of a [`Source`].
pub(super) trait Get {
    fn value(&self) -> Option<Value<'_>>;
}

/// A field of a [`Target`].
pub(super) trait Set {
    fn present(&mut self) -> &mut (dyn Target + 'static);
}

macro_rules! source {
    ($message:ident: $($field:ident)*) => {
        impl Source for $message {
            fn names(&self) -> &'static [&'static str] {
                &[$(stringify!($field)),*]
            }

            fn field(&self, name: &str) -> Option<Value<'_>> {
                match name {
                    $(stringify!($field) => self.$field.value(),)*
                    _ => None,
                }
            }
        }
    };
    ($message:ident: $($field:ident)*; $oneof:ident $choice:ty, $($name:ident $variant:ident)*) => {
        impl $message {
            /// The name and the message of the `oneof`.
            pub(crate) fn chosen(&self) -> Option<(&'static str, &dyn Source)> {
                type Choice = $choice;
                Some(match self.$oneof.as_ref()? {
                    $(Choice::$variant(message) => (stringify!($name), message),)*
                })
            }
        }
    };
}

macro_rules! target {
    ($message:ident: $($field:ident)* $(; $oneof:ident $choice:ty, $($name:ident $variant:ident)*)?) => {
        impl Target for $message {
            fn field(&mut self, name: &str) -> Option<&mut (dyn Target + 'static)> {
                $(type Choice = $choice;)?
                match name {
                    $(stringify!($field) => Some(self.$field.present()),)*
                    $($(stringify!($name) => match self.$oneof.insert(Choice::$variant(Default::default())) {
                        Choice::$variant(message) => Some(message),
                        _ => None,
                    },)*)?
                    _ => None,
                }
            }
        }
    };
}

macro_rules! getters {
    ($($type:ty: |$field:ident| $value:expr;)*) => {
        $(impl Get for $type {
            fn value(&self) -> Option<Value<'_>> {
                let $field = self;
                Some($value)
            }
        })*
    };
}

getters! {
    u32: |number| Value::Number((*number).into());
    u64: |number| Value::Number(*number);
    bool: |flag| Value::Flag(*flag);
    String: |text| Value::Text(text);
    Vec<u8>: |bytes| Value::Bytes(bytes);
    BTreeMap<u32, u64>: |map| Value::Map(map);
    Vec<String>: |names| Value::Names(names);
    Vec<NewMember>: |members| Value::Members(members);
}

impl<T: Source> Get for T {
    fn value(&self) -> Option<Value<'_>> {
        Some(Value::Message(self))
    }
}

impl<T: Get> Get for Option<T> {
    fn value(&self) -> Option<Value<'_>> {
        self.as_ref()?.value()
    }
}

macro_rules! setters {
    ($($type:ty: $($given:pat => $value:expr),*;)*) => {
        $(impl Target for $type {
            fn set(&mut self, value: Value<'_>) -> Option<()> {
                *self = match value {
                    $($given => $value,)*
                    _ => return None,
                };
                Some(())
            }
        })*
    };
}

setters! {
    // Saturates: JSON has no limit for counts and delays.
    u32: Value::Number(number) => number.try_into().unwrap_or(u32::MAX);
    u64: Value::Number(number) => number, Value::Text(digits) => digits.parse().ok()?;
    bool: Value::Flag(flag) => flag;
    String: Value::Text(text) => text.into();
    Vec<u8>: Value::Bytes(bytes) => bytes.into(), Value::Text(digits) => hex::decode(digits)?;
}

impl<T: Target + Default + 'static> Target for Vec<T> {
    fn field(&mut self, _name: &str) -> Option<&mut (dyn Target + 'static)> {
        self.push(T::default());
        Some(self.last_mut()?)
    }
}

impl<T: Target + 'static> Set for T {
    fn present(&mut self) -> &mut (dyn Target + 'static) {
        self
    }
}

impl<T: Target + Default + 'static> Set for Option<T> {
    fn present(&mut self) -> &mut (dyn Target + 'static) {
        self.get_or_insert_default()
    }
}

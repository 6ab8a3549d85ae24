//! The form in which user names are stored. The rules for valid names are in `tigerchat_protocol::names`.

use core::ops::Deref;

pub use tigerchat_protocol::names::{
    check_new_user_name, direct_room_id, is_new_user_name, is_room_id, is_room_name, is_user_name,
};
pub(crate) use tigerchat_protocol::names::{
    check_path_segment, direct_id, explain_user_name, is_vault, matches_pattern,
};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::store::sector::is_zero;
use crate::wire::chat::SHORT_NAME_MAX;
use crate::wire::entry::Digest;

/// Whether a user name needs release 3.
pub(crate) fn is_long_name(name: &str) -> bool {
    name.len() > SHORT_NAME_MAX
}

/// The first byte of an alias, which no user name has.
const ALIAS: u8 = 1;

/// A user name in the form that rows have. That of a stored name is the name itself.
pub(crate) enum StoredName<'a> {
    Short(&'a str),
    /// For a long name: [`ALIAS`], and the first 63 hexadecimal digits of its SHA-256.
    Alias([u8; SHORT_NAME_MAX]),
}

impl<'a> StoredName<'a> {
    #[inline]
    pub(crate) fn of(name: &'a str) -> Self {
        if is_long_name(name) { Self::Alias(alias(name)) } else { Self::Short(name) }
    }
}

impl Deref for StoredName<'_> {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        match self {
            Self::Short(name) => name,
            Self::Alias(bytes) => core::str::from_utf8(bytes).expect("an alias is ASCII"),
        }
    }
}

#[cold]
fn alias(name: &str) -> [u8; SHORT_NAME_MAX] {
    let digits = Digest::of(name.as_bytes()).0.into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let mut alias = [ALIAS; SHORT_NAME_MAX];
    alias[1..].iter_mut().zip(digits).for_each(|(to, digit)| *to = b"0123456789abcdef"[usize::from(digit)]);
    alias
}

pub(super) fn is_alias(stored: &[u8]) -> bool {
    stored.len() == SHORT_NAME_MAX && stored[0] == ALIAS
}

/// Whether a row may have this text in place of a user.
pub(super) fn is_stored_name(stored: &str) -> bool {
    is_user_name(stored) || is_alias(stored.as_bytes())
}

/// A [`StoredName`] inline, in memory or in a row.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct UserName {
    len: u8,
    bytes: [u8; SHORT_NAME_MAX],
}

impl UserName {
    /// Returns `None` if the name is invalid.
    pub(super) fn new(name: &str) -> Option<Self> {
        let mut bytes = [0; SHORT_NAME_MAX];
        let name = is_user_name(name).then(|| StoredName::of(name))?;
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Some(Self { len: u8::try_from(name.len()).ok()?, bytes })
    }

    /// Validates a name from a checkpoint, and its padding.
    pub(super) fn checked(&self) -> Option<&str> {
        let (name, padding) = self.bytes.split_at_checked(self.len.into())?;
        core::str::from_utf8(name).ok().filter(|name| is_stored_name(name) && is_zero(padding))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    pub(super) fn as_str(&self) -> &str {
        core::str::from_utf8(self.as_bytes()).expect("made from a str")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::chat::{ROOM_NAME_MAX, USER_NAME_MAX};

    #[test]
    fn the_alias_of_a_long_name_does_not_change_and_is_no_user_name() {
        let (short, long) = ("u".repeat(64), "u".repeat(65));
        assert_eq!(&*StoredName::of(&short), short);
        let alias = StoredName::of(&long);
        assert_eq!(&*alias, "\u{1}f20e249d15fa4b9f44ba21d154f62e1efa76ddfdce5d25139a33a4787cee5a8");
        assert!(!is_user_name(&alias) && *StoredName::of(&alias) == *alias);
    }

    #[test]
    fn room_and_user_names_are_validated() {
        let longest = "r".repeat(ROOM_NAME_MAX);
        for good in ["a", "Room_1:x.y-z", &longest] {
            assert!(is_room_name(good), "{good}");
        }
        for bad in ["", "a b", "ä", "a/b", &"r".repeat(ROOM_NAME_MAX + 1)] {
            assert!(!is_room_name(bad), "{bad}");
        }
        for good in ["ann", "Jürgen", "李", "a@b.c", "🐯"] {
            assert!(is_user_name(good), "{good}");
            assert_eq!(UserName::new(good).unwrap().as_str(), good);
        }
        for bad in ["", "a b", "a\n", "a\u{200b}", "\u{202e}evil", "\u{a0}", &"u".repeat(USER_NAME_MAX + 1)] {
            assert!(!is_user_name(bad), "{bad:?}");
            assert!(UserName::new(bad).is_none());
        }
    }
}

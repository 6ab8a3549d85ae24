//! Validation of room and user names.
//!
//! Invariant: the rules are spelled out here and use no library's Unicode tables. Those change between compiler
//! releases, and all replicas must always agree (H39).

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Deref;

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::store::sector::is_zero;
use crate::wire::chat::{ROOM_NAME_MAX, SHORT_NAME_MAX, USER_NAME_MAX};
use crate::wire::entry::Digest;
use crate::wire::people::REPORTS;
use crate::wire::rooms::DIRECT;

/// Whether `name` is 1 to 128 characters from `A-Z a-z 0-9 . _ : -`.
#[must_use]
pub fn is_room_name(name: &str) -> bool {
    let allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"._:-".contains(byte);
    (1..=ROOM_NAME_MAX).contains(&name.len()) && name.as_bytes().iter().all(allowed)
}

/// Whether `id` is a room name, `@reports`, or the id of a direct room: `@` and 32 lower-case hexadecimal digits.
#[must_use]
pub fn is_room_id(id: &str) -> bool {
    let is_digest =
        |text: &str| text.len() == 32 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    id.strip_prefix(DIRECT).map_or_else(|| is_room_name(id), |rest| is_digest(rest) || id == REPORTS)
}

/// The id of the direct room of these users: the first 16 bytes of the SHA-256 of their sorted names, each followed
/// by a line feed.
#[must_use]
pub fn direct_room_id(users: &BTreeSet<&str>) -> String {
    direct_id(users, false)
}

/// For an encrypted room, an empty line follows the names.
#[inline(never)]
pub(crate) fn direct_id(users: &BTreeSet<&str>, is_encrypted: bool) -> String {
    let mut names: Vec<u8> = users.iter().flat_map(|user| user.bytes().chain(*b"\n")).collect();
    names.extend(is_encrypted.then_some(b'\n'));
    let digest = u128::from_be_bytes(*Digest::of(&names).0.first_chunk().expect("32 bytes"));
    alloc::format!("{DIRECT}{digest:032x}")
}

/// Whether `name` is 1 to 255 bytes of UTF-8 without control characters, spaces and the common invisible ones.
///
/// Replicas execute this rule, so it changes only with a release. [`check_new_user_name`] is stricter.
#[must_use]
pub fn is_user_name(name: &str) -> bool {
    (1..=USER_NAME_MAX).contains(&name.len())
        && (name.bytes().all(|byte| byte.is_ascii_graphic()) || name.chars().all(is_visible))
}

/// Refuses the two names that HTTP clients resolve in a path, even if they are percent-encoded.
pub(crate) fn check_path_segment(name: &str) -> Result<(), &'static str> {
    if matches!(name, "." | "..") {
        Err("`.` and `..` are not names, because a URL cannot hold them")
    } else {
        Ok(())
    }
}

/// The rule for names that are being chosen: [`is_user_name`], neither `.` nor `..`, and no character that is blank or
/// that Unicode calls default ignorable. The error names the cause.
pub fn check_new_user_name(name: &str) -> Result<(), &'static str> {
    check_path_segment(name)?;
    if is_user_name(name) && !name.chars().any(is_blank) { Ok(()) } else { Err(explain_user_name(name)) }
}

/// Why a user name is refused.
pub(crate) fn explain_user_name(name: &str) -> &'static str {
    match name.chars().find(|char| !is_visible(*char)) {
        _ if name.is_empty() => "the user name is empty",
        _ if name.len() > USER_NAME_MAX => "the user name is longer than 255 bytes of UTF-8",
        Some(' ') => "the user name has a space",
        Some('\0'..='\u{1f}' | '\u{7f}'..='\u{9f}') => "the user name has a control character",
        _ => "the user name has an invisible character",
    }
}

/// Whether a pattern of a token matches a room. It is a room's name, or the start of one followed by `*`.
pub(crate) fn matches_pattern(pattern: &str, room: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == room, |stem| room.starts_with(stem))
}

/// Whether [`check_new_user_name`] accepts `name`.
#[must_use]
pub fn is_new_user_name(name: &str) -> bool {
    check_new_user_name(name).is_ok()
}

/// The characters without a glyph that [`is_visible`] accepts.
fn is_blank(char: char) -> bool {
    matches!(
        char,
        '\u{34f}'
            | '\u{61c}'
            | '\u{115f}'..='\u{1160}'
            | '\u{17b4}'..='\u{17b5}'
            | '\u{180b}'..='\u{180f}'
            | '\u{2800}'
            | '\u{3164}'
            | '\u{fe00}'..='\u{fe0f}'
            | '\u{ffa0}'
            | '\u{13430}'..='\u{13442}'
            | '\u{16fe4}'
            | '\u{1bca0}'..='\u{1bca3}'
            | '\u{1d159}'
            | '\u{1d173}'..='\u{1d17a}'
    )
}

fn is_visible(char: char) -> bool {
    !matches!(
        char,
        '\0'..=' '
            | '\u{7f}'..='\u{a0}'
            | '\u{ad}'
            | '\u{1680}'
            | '\u{180e}'
            | '\u{2000}'..='\u{200f}'
            | '\u{2028}'..='\u{202f}'
            | '\u{205f}'..='\u{206f}'
            | '\u{3000}'
            | '\u{feff}'
            | '\u{fff0}'..='\u{ffff}'
            | '\u{e0000}'..='\u{10ffff}'
    )
}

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

    #[test]
    fn new_names_have_no_blank_characters_but_old_ones_stay_valid() {
        for blank in ['\u{3164}', '\u{34f}', '\u{61c}', '\u{fe0f}', '\u{2800}', '\u{115f}', '\u{ffa0}'] {
            let name = alloc::format!("ada{blank}");
            assert!(is_user_name(&name) && !is_new_user_name(&name), "{blank:?}");
        }
        assert!(["ann", "Jürgen", "李", "علي", "🐯"].into_iter().all(is_new_user_name));
        assert!(check_new_user_name(&"李".repeat(86)).unwrap_err().contains("255 bytes"));
    }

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

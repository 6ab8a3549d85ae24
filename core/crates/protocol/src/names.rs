//! Validation of room and user names.
//!
//! Invariant: the rules are spelled out here and use no library's Unicode tables. Those change between compiler
//! releases, and all replicas must always agree (H39).

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use crate::sha256::Sha256;

/// Maximum length of a room name, in bytes.
pub const ROOM_NAME_MAX: usize = 128;
/// Maximum length of a user name, in bytes.
pub const USER_NAME_MAX: usize = 255;
/// The first character of a direct room's id, which no room name has.
pub const DIRECT: char = '@';
/// The room of a tenant's reports. No user can create a room of this name.
pub const REPORTS: &str = "@reports";
/// The start of a vault's name. 32 hexadecimal digits follow.
#[doc(hidden)]
pub const VAULT: &str = "tigerchat.vault.";

/// Whether a room is a vault, in which one user's devices keep encrypted copies of their texts.
#[doc(hidden)]
#[must_use]
pub fn is_vault(room: &str) -> bool {
    room.strip_prefix(VAULT).is_some_and(is_digest)
}

fn is_digest(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Whether `name` is 1 to 128 characters from `A-Z a-z 0-9 . _ : -`.
#[must_use]
#[inline]
pub fn is_room_name(name: &str) -> bool {
    let allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"._:-".contains(byte);
    (1..=ROOM_NAME_MAX).contains(&name.len()) && name.as_bytes().iter().all(allowed)
}

/// Whether `id` is a room name, `@reports`, or the id of a direct room: `@` and 32 lower-case hexadecimal digits.
#[must_use]
#[inline]
pub fn is_room_id(id: &str) -> bool {
    id.strip_prefix(DIRECT).map_or_else(|| is_room_name(id), |rest| is_digest(rest) || id == REPORTS)
}

/// The id of the direct room of these users: the first 16 bytes of the SHA-256 of their sorted names, each followed
/// by a line feed.
#[must_use]
pub fn direct_room_id(users: &BTreeSet<&str>) -> String {
    direct_id(users, false)
}

/// For an encrypted room, an empty line follows the names.
#[doc(hidden)]
pub fn direct_id(users: &BTreeSet<&str>, is_encrypted: bool) -> String {
    let mut names: Vec<u8> = users.iter().flat_map(|user| user.bytes().chain(*b"\n")).collect();
    names.extend(is_encrypted.then_some(b'\n'));
    let digest = u128::from_be_bytes(*Sha256::digest(&names).first_chunk().expect("32 bytes"));
    alloc::format!("{DIRECT}{digest:032x}")
}

/// Whether `name` is 1 to 255 bytes of UTF-8 without control characters, spaces and the common invisible ones.
///
/// Replicas execute this rule, so it changes only with a release. [`check_new_user_name`] is stricter.
#[must_use]
#[inline]
pub fn is_user_name(name: &str) -> bool {
    (1..=USER_NAME_MAX).contains(&name.len())
        && (name.bytes().all(|byte| byte.is_ascii_graphic()) || name.chars().all(is_visible))
}

/// Refuses the two names that HTTP clients resolve in a path, even if they are percent-encoded.
#[doc(hidden)]
pub fn check_path_segment(name: &str) -> Result<(), &'static str> {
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
#[doc(hidden)]
pub fn explain_user_name(name: &str) -> &'static str {
    match name.chars().find(|char| !is_visible(*char)) {
        _ if name.is_empty() => "the user name is empty",
        _ if name.len() > USER_NAME_MAX => "the user name is longer than 255 bytes of UTF-8",
        Some(' ') => "the user name has a space",
        Some('\0'..='\u{1f}' | '\u{7f}'..='\u{9f}') => "the user name has a control character",
        _ => "the user name has an invisible character",
    }
}

/// Whether a pattern of a token matches a room. It is a room's name, or the start of one followed by `*`.
#[doc(hidden)]
#[inline]
pub fn matches_pattern(pattern: &str, room: &str) -> bool {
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
}

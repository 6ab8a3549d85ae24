//! The syntax of the tokens file: lines of `USER SHA256`, blank lines, and comments that begin with `#`.
//!
//! An error never quotes a line, which may hold a token that was pasted by mistake. The fuzz targets compile this file by
//! path, so it uses only `super::parse`, core and the standard library.

use std::collections::BTreeMap;
use std::fmt;

use tigerchat_core::chat::is_user_name;
use tigerchat_core::edge::TokenEntry;
use tigerchat_core::types::TenantId;

use super::parse::{lines, parse_hex};

/// Why a line is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalid {
    Syntax,
    Digest,
    UserName,
    CommentMark,
    Encoding,
    /// A name that existing files may have, but that no new token gets.
    NewName(&'static str),
    /// The digest is also on this earlier line, for another user.
    SharedDigest {
        first_line: usize,
    },
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax => f.write_str("expected USER SHA256, optionally followed by a # comment"),
            Self::Digest => {
                f.write_str("expected USER SHA256, with the token's digest as 64 hexadecimal digits")
            }
            Self::UserName => {
                f.write_str("expected a user name of 1 to 255 bytes, printable and without spaces")
            }
            Self::CommentMark => {
                f.write_str("a user name cannot begin with #, which starts a comment in the tokens file")
            }
            Self::Encoding => f.write_str("the text is not valid UTF-8"),
            Self::NewName(cause) => f.write_str(cause),
            Self::SharedDigest { first_line } => {
                write!(
                    f,
                    "line {first_line} has the same digest for another user: give each user a separate token"
                )
            }
        }
    }
}

/// Checks that a user name can be written to a tokens file and read back.
pub fn check_user(user: &str) -> Result<(), Invalid> {
    if user.starts_with('#') {
        Err(Invalid::CommentMark)
    } else if user.contains(char::REPLACEMENT_CHARACTER) {
        Err(Invalid::Encoding)
    } else if is_user_name(user) {
        Ok(())
    } else {
        Err(Invalid::UserName)
    }
}

/// The entries of a tokens file, or the number of the first invalid line and the reason.
pub fn parse_tokens(text: &str) -> Result<Vec<TokenEntry>, (usize, Invalid)> {
    let (mut entries, mut seen) = (Vec::new(), BTreeMap::new());
    for (number, line) in lines(text) {
        let Some((user, digest)) = parse_line(line).map_err(|why| (number, why))? else { continue };
        let (first_line, first_user) = *seen.entry(digest).or_insert((number, user));
        if first_user != user {
            return Err((number, Invalid::SharedDigest { first_line }));
        }
        if first_line == number {
            entries.push(TokenEntry { tenant: TenantId(1), user: user.into(), digest });
        }
    }
    Ok(entries)
}

fn parse_line(line: &str) -> Result<Option<(&str, [u8; 32])>, Invalid> {
    if line.starts_with('#') {
        return Ok(None);
    }
    // A user name may contain #, so a comment begins only after it.
    let (user, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let digest = rest.split_once('#').map_or(rest, |(digest, _comment)| digest).trim();
    if user.contains(char::REPLACEMENT_CHARACTER) || digest.contains(char::REPLACEMENT_CHARACTER) {
        return Err(Invalid::Encoding);
    }
    if digest.is_empty() || digest.contains(char::is_whitespace) {
        return Err(Invalid::Syntax);
    }
    let digest = parse_hex(digest).ok_or(Invalid::Digest)?;
    check_user(user).map(|()| Some((user, digest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a text in which `<1>` and `<2>` stand for two digests.
    fn parse(text: &str) -> Result<Vec<(String, u8)>, (usize, Invalid)> {
        let text = text.replace("<1>", &"01".repeat(32)).replace("<2>", &"0A".repeat(32));
        Ok(parse_tokens(&text)?.into_iter().map(|entry| (entry.user, entry.digest[31])).collect())
    }

    #[test]
    fn blank_space_comments_and_line_ends_do_not_change_the_entries() {
        for text in [
            "ada <1>\nc#d <2>",
            "# users\r\n\r\n  ada\t<1>  # laptop\r\nc#d\u{a0} <2>#phone\r\n",
            "# users\rada <1>\rc#d <2>\r",
            "\u{feff}ada <1> # caf\u{fffd}\n\u{feff}c#d <2>\n#eve <1>\nada <1>\n",
        ] {
            assert_eq!(parse(text), Ok(vec![("ada".into(), 1), ("c#d".into(), 10)]), "{text:?}");
        }
        assert_eq!(parse("ada <1>\nada <2>").unwrap().len(), 2, "a user may have several tokens");
    }

    #[test]
    fn an_invalid_line_is_reported_with_its_number_and_the_reason() {
        let signed = format!("eve +1{}", "0".repeat(62));
        for (line, why) in [
            ("eve", Invalid::Syntax),
            ("eve # <2>", Invalid::Syntax),
            ("line eve <2>", Invalid::Syntax),
            ("eve 0123", Invalid::Digest),
            (&signed, Invalid::Digest),
            ("e\u{7}ve <2>", Invalid::UserName),
            ("ev\u{fffd} <2>", Invalid::Encoding),
            ("eve <1>", Invalid::SharedDigest { first_line: 1 }),
        ] {
            assert_eq!(parse(&format!("ada <1>\r\n\r\n{line}\n")), Err((3, why)), "{line:?}");
        }
    }
}

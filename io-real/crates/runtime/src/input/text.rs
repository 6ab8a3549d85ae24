//! The reader for text files that people edit by hand: configuration, tokens, keys and signatures.
//!
//! Editors and shells on Windows add a byte order mark or save as UTF-16, and both are read. An error never quotes the
//! text, which may hold a secret.

use std::fmt;

/// A text encoding that is recognized by the first bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Utf8,
    Utf8WithMark,
    Utf16Little,
    Utf16Big,
    /// Recognized by its zero bytes. It is named in errors, but not decoded.
    Utf16WithoutMark,
    /// Named in errors, but not decoded.
    Utf32,
}

impl Encoding {
    /// The encoding of a text, and the text without its byte order mark.
    pub fn detect(bytes: &[u8]) -> (Self, &[u8]) {
        match bytes {
            [0xEF, 0xBB, 0xBF, rest @ ..] => (Self::Utf8WithMark, rest),
            [0xFF, 0xFE, 0, 0, rest @ ..] | [0, 0, 0xFE, 0xFF, rest @ ..] => (Self::Utf32, rest),
            [0xFF, 0xFE, rest @ ..] => (Self::Utf16Little, rest),
            [0xFE, 0xFF, rest @ ..] => (Self::Utf16Big, rest),
            [1..=0x7F, 0, 1..=0x7F, 0, ..] | [0, 1..=0x7F, 0, 1..=0x7F, ..] => {
                (Self::Utf16WithoutMark, bytes)
            }
            _ => (Self::Utf8, bytes),
        }
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Utf8 => "UTF-8",
            Self::Utf8WithMark => "UTF-8 with a byte order mark",
            Self::Utf16Little | Self::Utf16Big => "UTF-16",
            Self::Utf16WithoutMark => "UTF-16 without a byte order mark",
            Self::Utf32 => "UTF-32",
        })
    }
}

/// Why a file is not readable text. The message leaves the file and the line to the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}: save the file as UTF-8")]
pub struct TextError {
    /// The first line that cannot be decoded, counted from 1.
    pub line: usize,
    pub cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error("the text is not valid UTF-8")]
    InvalidUtf8,
    #[error("the text is not valid UTF-16")]
    InvalidUtf16,
    #[error("the text is encoded as {0}")]
    Unsupported(Encoding),
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The mark is removed; line ends stay as they are.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    match Encoding::detect(bytes) {
        (Encoding::Utf8 | Encoding::Utf8WithMark, text) => utf8(text),
        (Encoding::Utf16Little, text) => utf16(text, u16::from_le_bytes),
        (Encoding::Utf16Big, text) => utf16(text, u16::from_be_bytes),
        (other, _) => Err(TextError { line: 1, cause: Cause::Unsupported(other) }),
    }
}

/// Like [`decode`], but invalid UTF-8 becomes U+FFFD, so that a comment may be in a legacy encoding. The caller must
/// refuse that character outside comments.
pub fn decode_lossy(bytes: &[u8]) -> Result<String, TextError> {
    match Encoding::detect(bytes) {
        (Encoding::Utf8 | Encoding::Utf8WithMark, text) => Ok(String::from_utf8_lossy(text).into_owned()),
        _ => decode(bytes),
    }
}

/// The bytes that add `line` to a file with this content, in the file's encoding and with its kind of line end. A missing
/// final line break is added first.
pub fn line_to_append(content: &[u8], line: &str) -> Vec<u8> {
    let text = decode_lossy(content).unwrap_or_default();
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let before = if text.is_empty() || text.ends_with('\n') { "" } else { end };
    let addition = format!("{before}{line}{end}");
    match Encoding::detect(content).0 {
        Encoding::Utf16Little => addition.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        Encoding::Utf16Big => addition.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        _ => addition.into_bytes(),
    }
}

fn utf8(bytes: &[u8]) -> Result<String, TextError> {
    str::from_utf8(bytes)
        .map(str::to_owned)
        .map_err(|error| error_after(&bytes[..error.valid_up_to()], Cause::InvalidUtf8))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, odd_byte) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let character = character.map_err(|_| error_after(text.as_bytes(), Cause::InvalidUtf16))?;
        text.push(character);
    }
    if odd_byte.is_empty() { Ok(text) } else { Err(error_after(text.as_bytes(), Cause::InvalidUtf16)) }
}

fn error_after(valid: &[u8], cause: Cause) -> TextError {
    TextError { line: valid.split(|byte| *byte == b'\n').count(), cause }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = 1\r\n# café 🐯\n";

    fn utf16_of(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn utf8_and_marked_utf16_give_the_same_text() {
        let marked = format!("\u{feff}{TEXT}");
        let (little, big) = (utf16_of(&marked, u16::to_le_bytes), utf16_of(&marked, u16::to_be_bytes));
        for bytes in [TEXT.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(TEXT));
            assert_eq!(decode_lossy(bytes).as_deref(), Ok(TEXT));
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn an_appended_line_matches_the_file() {
        for (content, expected) in [("", "b\n"), ("a\n", "b\n"), ("a", "\nb\n"), ("a\r\na", "\r\nb\r\n")] {
            assert_eq!(line_to_append(content.as_bytes(), "b"), expected.as_bytes());
            for unit in [u16::to_le_bytes, u16::to_be_bytes] {
                let content = utf16_of(&format!("\u{feff}{content}"), unit);
                assert_eq!(line_to_append(&content, "b"), utf16_of(expected, unit));
            }
        }
    }

    #[test]
    fn an_error_names_the_line_and_the_cause() {
        let latin1 = b"one\ntwo\ncaf\xE9\n";
        assert_eq!(decode(latin1), Err(TextError { line: 3, cause: Cause::InvalidUtf8 }));
        assert_eq!(decode_lossy(latin1).as_deref(), Ok("one\ntwo\ncaf\u{fffd}\n"));
        for tail in [&[0x41][..], &[0x00, 0xD8, 0x41, 0x00]] {
            let broken = [&utf16_of("\u{feff}one\n", u16::to_le_bytes), tail].concat();
            assert_eq!(decode(&broken), Err(TextError { line: 2, cause: Cause::InvalidUtf16 }));
        }
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(
                decode(&utf16_of(TEXT, unit)).unwrap_err().to_string(),
                "the text is encoded as UTF-16 without a byte order mark: save the file as UTF-8"
            );
        }
        assert_eq!(decode(b"\xFF\xFE\0\0a\0\0\0").unwrap_err().cause, Cause::Unsupported(Encoding::Utf32));
    }
}

//! The reader for files that people edit: UTF-8 or UTF-16, with any kind of line end.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::{Code, Result};

pub fn read(path: &Path, code: Code) -> Result<String> {
    let bytes = fs::read(path).map_err(|error| code.error(error).at(path.display()))?;
    decode(&bytes).ok_or_else(|| code.error("unknown encoding: save the file as UTF-8").at(path.display()))
}

/// Also refuses a file that other users can read, by the server's rule.
pub fn read_secret(path: &Path, code: Code) -> Result<String> {
    let text = read(path, code)?;
    let file = fs::metadata(path).map_err(|error| code.error(error).at(path.display()))?;
    let mode = file.mode() & 0o777;
    let is_for_service = mode == 0o440 || (mode == 0o640 && file.uid() == 0 && file.gid() != 0);
    if mode & 0o077 != 0 && !is_for_service {
        let cause = format!("it has mode {mode:03o}: chmod 600 it (440 if its group must read it)");
        return Err(Code::KeyFileExposed.error(cause).at(path.display()));
    }
    Ok(text.trim().into())
}

fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks() else { return None };
        char::decode_utf16(pairs.iter().copied().map(unit)).map(|it| it.ok()).collect::<Option<String>>()
    };
    let text = match bytes {
        [0xFF, 0xFE, ..] => utf16(u16::from_le_bytes)?,
        [0xFE, 0xFF, ..] => utf16(u16::from_be_bytes)?,
        _ => str::from_utf8(bytes).ok()?.into(),
    };
    (!text.contains('\0')).then(|| text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_from_windows_give_the_same_text() {
        let text = "\u{feff}a = \"é🐯\"\r\n";
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for bytes in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).unwrap(), "a = \"é🐯\"\n");
        }
    }

    #[test]
    fn other_encodings_are_not_guessed() {
        for bytes in [&b"caf\xE9"[..], b"a\0b\0", b"\xFF\xFEa", b"\xFF\xFE\0\0a\0\0\0"] {
            assert_eq!(decode(bytes), None);
        }
    }
}

//! The text in which a relay carries batches and positions: base64url, with a checksum that also covers the room's name.

use alloc::string::String;
use alloc::vec::Vec;

use data_encoding::BASE64URL_NOPAD;

use crate::wire::entry::Digest;

fn checksum(room: &str, bytes: &[u8]) -> [u8; 6] {
    *Digest::of(&[room.as_bytes(), b" ", bytes].concat()).0.first_chunk().expect("32 bytes")
}

pub(crate) fn to_text(room: &str, bytes: &[u8]) -> String {
    BASE64URL_NOPAD.encode(&[bytes, &checksum(room, bytes)].concat())
}

pub(super) fn from_text(room: &str, text: &str) -> Option<Vec<u8>> {
    let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).ok()?;
    let (content, sum) = bytes.split_last_chunk()?;
    (*sum == checksum(room, content)).then(|| content.into())
}

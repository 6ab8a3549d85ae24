//! Bytes as hexadecimal text.

use alloc::vec::Vec;
use core::fmt::{self, Write as _};

pub fn decode(digits: &str) -> Option<Vec<u8>> {
    let mut bytes = alloc::vec![0; digits.len() / 2];
    decode_into(digits, &mut bytes).map(|()| bytes)
}

/// Fills `bytes`, if `digits` are exactly enough for that.
#[inline]
pub fn decode_into(digits: &str, bytes: &mut [u8]) -> Option<()> {
    if digits.len() != 2 * bytes.len() {
        return None;
    }
    let value = |digit: u8| u8::try_from(char::from(digit).to_digit(16)?).ok();
    for (byte, [high, low]) in bytes.iter_mut().zip(digits.as_bytes().as_chunks().0) {
        *byte = value(*high)? << 4 | value(*low)?;
    }
    Some(())
}

/// Displays bytes in hexadecimal, as the protocol writes keys and chain values.
#[derive(Clone, Copy, Debug)]
pub struct Hex<'a>(pub &'a [u8]);

impl fmt::Display for Hex<'_> {
    #[inline]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut nibbles = self.0.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        nibbles.try_for_each(|nibble| f.write_char(b"0123456789abcdef"[usize::from(nibble)].into()))
    }
}

//! Writing of numbers and strings into a buffer, without allocation.

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

pub(super) fn text(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(text.as_bytes());
}

pub(super) fn number(out: &mut Vec<u8>, value: u64) {
    const EIGHT_DIGITS: u64 = 100_000_000;
    if value < 10 {
        return out.push(b'0' + value as u8);
    }

    let digits = eight_digits(value % EIGHT_DIGITS);
    let mut padding = 0;
    if value < EIGHT_DIGITS {
        padding = digits.trailing_zeros() as usize / 8;
    } else {
        number(out, value / EIGHT_DIGITS);
    }

    // A copy of constant length is one instruction.
    out.extend_from_slice(&((digits | repeated(b'0')) >> (8 * padding)).to_le_bytes());
    out.truncate(out.len() - padding);
}

/// The decimal digits of a value below 10^8, one in each byte, with the first in the lowest. Each multiplication
/// divides all parts of the word at once: by 100, and then by 10.
fn eight_digits(value: u64) -> u64 {
    let fours = (value / 10_000) | ((value % 10_000) << 32);
    let hundreds = ((fours * 10_486) >> 20) & 0x0000_007f_0000_007f;
    let pairs = hundreds | ((fours - 100 * hundreds) << 16);
    let tens = ((pairs * 103) >> 10) & 0x000f_000f_000f_000f;
    tens | ((pairs - 10 * tens) << 8)
}

const fn repeated(byte: u8) -> u64 {
    u64::from_le_bytes([byte; 8])
}

/// Whether any of eight bytes must be escaped in a JSON string.
fn needs_escape(bytes: [u8; 8]) -> bool {
    let word = u64::from_le_bytes(bytes);
    let any_below = |word: u64, limit: u8| word.wrapping_sub(repeated(limit)) & !word & repeated(0x80);
    (any_below(word, 0x20) | any_below(word ^ repeated(b'"'), 1) | any_below(word ^ repeated(b'\\'), 1)) != 0
}

/// The number of leading bytes that need no escape.
fn plain_len(bytes: &[u8]) -> usize {
    let in_words = 8 * bytes.as_chunks::<8>().0.iter().take_while(|word| !needs_escape(**word)).count();
    in_words + bytes[in_words..].iter().take_while(|byte| !matches!(**byte, 0..0x20 | b'"' | b'\\')).count()
}

pub(super) fn hex(out: &mut Vec<u8>, bytes: &[u8]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    static PAIRS: [[u8; 2]; 256] = {
        let (mut pairs, mut byte) = ([[0; 2]; 256], 0);
        while byte < 256 {
            pairs[byte] = [DIGITS[byte >> 4], DIGITS[byte & 15]];
            byte += 1;
        }
        pairs
    };
    let start = out.len();
    out.resize(start + 2 * bytes.len(), 0);
    for (digits, byte) in out[start..].as_chunks_mut().0.iter_mut().zip(bytes) {
        *digits = PAIRS[usize::from(*byte)];
    }
}

/// A JSON string.
pub(super) fn string(out: &mut Vec<u8>, value: &str) {
    out.push(b'"');
    let (plain, rest) = value.as_bytes().split_at(plain_len(value.as_bytes()));
    out.extend_from_slice(plain);
    for &byte in rest {
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            0..0x20 => {
                out.extend_from_slice(b"\\u00");
                hex(out, &[byte]);
            }
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}

/// Writes formatted text. It is slower than the other functions.
pub(super) fn print(out: &mut Vec<u8>, arguments: fmt::Arguments<'_>) {
    struct Appender<'a>(&'a mut Vec<u8>);
    impl fmt::Write for Appender<'_> {
        fn write_str(&mut self, part: &str) -> fmt::Result {
            text(self.0, part);
            Ok(())
        }
    }
    fmt::write(&mut Appender(out), arguments).expect("a Vec is never full");
}

/// Rounds up, so that a client that waits this long is not early.
pub(super) fn millis(wait: Duration) -> u64 {
    u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn numbers_of_every_length_are_written_in_decimal() {
        let around_powers =
            (0..20).map(|exponent| 10_u64.pow(exponent)).flat_map(|power| power - 1..=power + 1);
        let in_both_halves = (0..10_000).map(|half| half * 10_001);
        for value in around_powers.chain(in_both_halves).chain([u64::MAX]) {
            let mut out = b"x".to_vec();
            number(&mut out, value);
            assert_eq!(out, format!("x{value}").as_bytes());
        }
    }

    #[test]
    fn a_byte_that_needs_an_escape_is_found_at_every_offset() {
        for byte in 0..=u8::MAX {
            let is_special = byte < 0x20 || byte == b'"' || byte == b'\\';
            for at in 0..19 {
                let mut bytes = [b'a'; 19];
                bytes[at] = byte;
                assert_eq!(plain_len(&bytes), if is_special { at } else { 19 }, "{byte} at {at}");
            }
        }
    }
}

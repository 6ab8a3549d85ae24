//! The body of the entry that announces an erasure.

const BEGINS: &[u8] = b"{\"erased\":\"";
const ENDS: &[u8] = b"\"}";
const DIGITS: usize = 20;
/// Maximum size of an erasure entry's body, in bytes.
pub(crate) const BODY_MAX: usize = BEGINS.len() + DIGITS + ENDS.len();

/// The body of an erasure entry, which names the erased message: `{"erased":"7"}`.
pub(super) fn encode_body(seq: u64, buffer: &mut [u8; BODY_MAX]) -> &[u8] {
    let powers = (0..=seq.checked_ilog10().unwrap_or(0)).rev();
    let digits = powers.map(|power| b'0' + (seq / 10_u64.pow(power) % 10) as u8);
    let len = BEGINS.len() + digits.clone().count() + ENDS.len();
    let bytes = BEGINS.iter().copied().chain(digits).chain(ENDS.iter().copied());
    buffer.iter_mut().zip(bytes).for_each(|(slot, byte)| *slot = byte);
    &buffer[..len]
}

/// Parses the sequence of the erased message from an erasure entry's body. Returns `None` for any other body.
#[must_use]
pub fn erased_seq(body: &[u8]) -> Option<u64> {
    let digits = body.strip_prefix(BEGINS)?.strip_suffix(ENDS)?;
    core::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_erasure_body_parses_to_a_sequence() {
        for seq in [0, 1, 7, 10, 431, u64::MAX] {
            assert_eq!(erased_seq(encode_body(seq, &mut [0; _])), Some(seq));
        }
        assert_eq!(encode_body(7, &mut [0; _]), br#"{"erased":"7"}"#);
        for other in [&b""[..], b"{}", br#"{"erased":7}"#, br#"{"erased":"x"}"#, br#"{"erased":"7"} "#] {
            assert_eq!(erased_seq(other), None);
        }
    }
}

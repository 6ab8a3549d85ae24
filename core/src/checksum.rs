//! The checksum of frame headers and of unencrypted sectors. It is SHA-256, but the simulator may replace it with a cheaper one.
//!
//! Invariant: only a build with debug assertions can do so, and nothing but the checksums' own bytes depends on it.

use core::sync::atomic::{AtomicBool, Ordering};

use crate::sha256::Sha256;

static IS_CHEAP: AtomicBool = AtomicBool::new(false);

/// Odd, so that multiplying by it loses no bit.
const FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;

/// Makes this process unable to read or write real frames and files. Call it before the first of either exists.
pub fn use_cheap_one_for_simulation() {
    IS_CHEAP.store(true, Ordering::Relaxed);
}

#[must_use]
#[inline]
pub fn of<const N: usize>(parts: [&[u8]; N]) -> [u8; 32] {
    if cfg!(debug_assertions) && IS_CHEAP.load(Ordering::Relaxed) {
        cheap(&parts)
    } else {
        Sha256::of_parts(parts)
    }
}

/// Every step is reversible, so a change within one word is always detected.
fn cheap(parts: &[&[u8]]) -> [u8; 32] {
    let mut state = FACTOR;
    let mut add = |word: u64| {
        state = (state ^ word).wrapping_mul(FACTOR);
        state = (state ^ state >> 32).wrapping_mul(FACTOR);
    };

    for part in parts {
        let (words, rest) = part.as_chunks();
        words.iter().for_each(|word| add(u64::from_le_bytes(*word)));
        rest.iter().for_each(|byte| add((*byte).into()));
        add(part.len() as u64);
    }
    zerocopy::transmute!([state.to_le_bytes(); 4])
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::cheap;

    #[test]
    fn the_cheap_checksum_tells_all_flips_of_up_to_two_bits_apart() {
        let mut seen = BTreeSet::from([cheap(&[&[0; 20]])]);
        for first in 0..160 {
            for second in first..160 {
                let mut bytes = [0; 20];
                bytes[first / 8] |= 1 << (first % 8);
                bytes[second / 8] |= 1 << (second % 8);
                assert!(seen.insert(cheap(&[&bytes])), "bits {first} and {second}");
            }
        }
    }
}

//! The checksum of frame headers and of unencrypted sectors. It is SHA-256, but the simulator may replace it with a cheaper one.
//! Other digests then come from a cache.
//!
//! Invariant: only a build with debug assertions can do so, and nothing but the checksums' own bytes depends on it.

mod cache;

use core::sync::atomic::{AtomicBool, Ordering};

use crate::sha256::Sha256;

static IS_CHEAP: AtomicBool = AtomicBool::new(false);

/// Odd, so that multiplying by it loses no bit.
const FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;

/// Makes this process unable to read or write real frames and files. Call it before the first of either exists.
pub fn use_cheap_one_for_simulation() {
    IS_CHEAP.store(true, Ordering::Relaxed);
}

#[inline]
fn is_cheap() -> bool {
    cfg!(debug_assertions) && IS_CHEAP.load(Ordering::Relaxed)
}

#[must_use]
#[inline]
pub fn of<const N: usize>(parts: [&[u8]; N]) -> [u8; 32] {
    if is_cheap() {
        zerocopy::transmute!([fingerprint(&parts).to_le_bytes(); 4])
    } else {
        Sha256::of_parts(parts)
    }
}

/// The SHA-256 of the concatenated parts, in every build.
#[inline]
pub(crate) fn sha256<const N: usize>(parts: [&[u8]; N]) -> [u8; 32] {
    if is_cheap() { cache::sha256(parts) } else { Sha256::of_parts(parts) }
}

/// A fast hash for simulations. Every step is reversible, so a change within one word is always detected.
#[must_use]
pub fn fingerprint(parts: &[&[u8]]) -> u64 {
    // The processor works on all lanes at once. They start apart, because two equal lanes would cancel in the last step.
    let mut lanes = [1, 2, 3, 4].map(|lane| FACTOR.wrapping_mul(lane));

    for part in parts {
        let mut rest = *part;
        while let Some((stripe, after)) = rest.split_first_chunk::<32>() {
            let words: [[u8; 8]; 4] = zerocopy::transmute!(*stripe);
            lanes[0] = mix(lanes[0], u64::from_le_bytes(words[0]));
            lanes[1] = mix(lanes[1], u64::from_le_bytes(words[1]));
            lanes[2] = mix(lanes[2], u64::from_le_bytes(words[2]));
            lanes[3] = mix(lanes[3], u64::from_le_bytes(words[3]));
            rest = after;
        }

        while let Some((word, after)) = rest.split_first_chunk() {
            lanes[0] = mix(lanes[0], u64::from_le_bytes(*word));
            rest = after;
        }
        lanes[1] = mix(lanes[1], rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
        lanes[2] = mix(lanes[2], part.len() as u64);
    }
    lanes.into_iter().fold(0, mix)
}

#[inline]
fn mix(state: u64, word: u64) -> u64 {
    let state = (state ^ word).wrapping_mul(FACTOR);
    let state = (state ^ state >> 32).wrapping_mul(FACTOR);
    state ^ state >> 29
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::vec;

    use super::fingerprint;

    #[test]
    fn the_cheap_checksum_tells_all_flips_of_up_to_two_bits_apart() {
        // Whole stripes alone, and with a tail.
        for len in [64, 76] {
            assert_flips_differ(len);
        }
    }

    fn assert_flips_differ(len: usize) {
        let zeros = vec![0; len];
        let mut seen = BTreeSet::from([fingerprint(&[&zeros])]);

        for first in 0..len * 8 {
            for second in first..len * 8 {
                let mut bytes = zeros.clone();
                bytes[first / 8] |= 1 << (first % 8);
                bytes[second / 8] |= 1 << (second % 8);
                assert!(seen.insert(fingerprint(&[&bytes])), "bits {first} and {second} of {len} bytes");
            }
        }
    }
}

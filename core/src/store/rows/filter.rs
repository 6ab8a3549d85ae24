//! The Bloom filter of a block's keys. It is stored, so its hash must not change (I34).

use alloc::boxed::Box;
use alloc::vec;

use crate::prefetch::prefetch;

/// With [`PROBES`] probes, about one in a hundred absent keys passes.
const BITS_PER_KEY: usize = 10;
const PROBES: u32 = 6;

/// The first bytes of the keys that have a [`stem`].
pub(crate) mod stemmed {
    pub(crate) const ROSTER: u8 = 2;
    pub(crate) const SETTER: u8 = 18;
    pub(crate) const FACT: u8 = 22;
    pub(crate) const AUTHOR: u8 = 44;
    pub(crate) const ROOM_TEXT: u8 = 0x82;
}

/// The bytes of a tag, a room and a position.
const ENTRY_KEY_BYTES: usize = 1 + 4 + 8;

/// The prefix that a filter may hold in place of a key, once for all keys that share it. It must not change either.
pub(super) fn stem(key: &[u8]) -> Option<&[u8]> {
    match *key.first()? {
        // These rows are only scanned.
        stemmed::ROSTER | stemmed::AUTHOR => key.get(..1),
        // The rows of one stem are written or read together.
        stemmed::FACT => key.get(..ENTRY_KEY_BYTES),
        stemmed::SETTER | stemmed::ROOM_TEXT => key.get(..key.len() - 1),
        _ => None,
    }
}

/// The position of one bit in a slice of bytes.
#[derive(Clone, Copy)]
struct Bit {
    byte: usize,
    mask: u8,
}

impl Bit {
    fn set(self, bits: &mut [u8]) {
        bits[self.byte] |= self.mask;
    }

    /// False for a bit beyond the slice, so that an empty filter passes nothing.
    fn is_set(self, bits: &[u8]) -> bool {
        bits.get(self.byte).is_some_and(|byte| byte & self.mask != 0)
    }
}

pub(crate) fn hash(key: &[u8]) -> u64 {
    let mix = |word: u64| {
        let wide = u128::from(word ^ 0x2545_f491_4f6c_dd1d) * 0x9e37_79b9_7f4a_7c15;
        wide as u64 ^ (wide >> 64) as u64
    };

    let (words, rest) = key.as_chunks();
    let hash = words.iter().fold(mix(key.len() as u64), |hash, word| mix(hash ^ u64::from_le_bytes(*word)));
    let last_word = rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    mix(mix(hash ^ last_word))
}

/// The bits that stand for a hash in a filter of `bytes` bytes, by double hashing.
fn probes(hash: u64, bytes: usize) -> impl Iterator<Item = Bit> {
    (0..PROBES).map(move |probe| {
        let point = (hash as u32).wrapping_add(((hash >> 32) as u32).wrapping_mul(probe));
        let bit = (u64::from(point) * (bytes as u64 * 8)) >> 32;
        Bit { byte: bit as usize / 8, mask: 1 << (bit % 8) }
    })
}

pub(super) fn build(hashes: &[u64]) -> Box<[u8]> {
    let bytes = (hashes.len() * BITS_PER_KEY).div_ceil(8);
    let mut filter = vec![0; bytes];
    hashes.iter().flat_map(|hash| probes(*hash, bytes)).for_each(|bit| bit.set(&mut filter));
    filter.into()
}

/// Prefetches what [`passes`] reads.
pub(super) fn prefetch_probes(filter: &[u8], hash: u64) {
    probes(hash, filter.len()).filter_map(|bit| filter.get(bit.byte)).for_each(prefetch);
}

pub(super) fn passes(filter: &[u8], hash: u64) -> bool {
    probes(hash, filter.len()).all(|bit| bit.is_set(filter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bits_of_a_hash_never_change() {
        let bits = probes(0x2000_0000_1000_0000, 16).map(|bit| bit.byte * 8 + bit.mask.ilog2() as usize);
        assert!(bits.eq([8, 24, 40, 56, 72, 88]));
    }
}

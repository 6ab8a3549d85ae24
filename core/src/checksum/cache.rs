//! The simulator's cache of SHA-256 values. Each replica of a run hashes the same entries and blocks, and each frame is hashed at
//! both ends of its link.
//!
//! Invariant: a lookup returns the true SHA-256, unless two inputs in the cache have the same 64-bit fingerprint. Such inputs can
//! be constructed, so a server must never use the cache.

use core::sync::atomic::{AtomicU64, Ordering};

use super::fingerprint;
use crate::sha256::Sha256;

const INDEX_BITS: u32 = 15;

/// Shared by all threads, without a lock.
static SLOTS: [Slot; 1 << INDEX_BITS] = [const { Slot::empty() }; 1 << INDEX_BITS];

struct Slot {
    /// The XOR of the input's fingerprint and all words of the digest. A slot with words of two writers matches neither input.
    check: AtomicU64,
    digest: [AtomicU64; 4],
}

impl Slot {
    const fn empty() -> Self {
        Self { check: AtomicU64::new(0), digest: [const { AtomicU64::new(0) }; 4] }
    }

    fn get(&self, fingerprint: u64) -> Option<[u8; 32]> {
        let words: [u64; 4] = self.digest.each_ref().map(|word| word.load(Ordering::Relaxed));
        let digest: [u8; 32] = zerocopy::transmute!(words);
        (self.check.load(Ordering::Relaxed) == check_of(fingerprint, words)).then_some(digest)
    }

    fn set(&self, fingerprint: u64, digest: [u8; 32]) {
        let words: [u64; 4] = zerocopy::transmute!(digest);
        for (stored, word) in self.digest.iter().zip(words) {
            stored.store(word, Ordering::Relaxed);
        }
        self.check.store(check_of(fingerprint, words), Ordering::Relaxed);
    }
}

fn check_of(fingerprint: u64, words: [u64; 4]) -> u64 {
    fingerprint ^ words[0] ^ words[1] ^ words[2] ^ words[3]
}

pub(super) fn sha256<const N: usize>(parts: [&[u8]; N]) -> [u8; 32] {
    let fingerprint = fingerprint(&parts);
    let slot = &SLOTS[(fingerprint >> (u64::BITS - INDEX_BITS)) as usize];

    slot.get(fingerprint).unwrap_or_else(|| {
        let digest = Sha256::of_parts(parts);
        slot.set(fingerprint, digest);
        digest
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misses_and_hits_return_the_true_digest() {
        for len in (0..600).chain(0..600) {
            let bytes = &[0; 600][..len];
            assert_eq!(sha256([bytes]), Sha256::digest(bytes), "{len} bytes");
        }
    }

    #[test]
    fn a_slot_with_a_word_of_another_writer_is_a_miss() {
        let slot = Slot::empty();
        let digest = Sha256::digest(b"entry");
        slot.set(7, digest);
        assert_eq!([slot.get(7), slot.get(8)], [Some(digest), None]);

        slot.digest[2].store(1, Ordering::Relaxed);
        assert_eq!(slot.get(7), None);
    }
}

//! SHA-256, backed by either `sha2` or `ring`.
//!
//! `sha2` is pure Rust, so this crate builds without a C compiler. The `ring` feature uses ring's
//! assembly, which takes half the time on processors without SHA extensions, where hashing is most
//! of a message's cost (`docs/performance.md`). With the extensions both libraries use them, and
//! one-shot hashes go to `sha2`: most inputs are short, and ring's setup and finalization cost as
//! much as hashing a frame header.

#[cfg(feature = "ring")]
use ring::digest::Context as State;
#[cfg(not(feature = "ring"))]
use sha2::Sha256 as State;

use sha2::Digest as _;

#[cfg(all(feature = "ring", target_arch = "x86_64"))]
cpufeatures::new!(extensions, "sha");

/// Whether one-shot hashes should use ring.
#[inline]
fn prefers_ring() -> bool {
    #[cfg(all(feature = "ring", target_arch = "x86_64"))]
    return !extensions::get();
    #[cfg(not(all(feature = "ring", target_arch = "x86_64")))]
    return cfg!(feature = "ring");
}

/// An incremental SHA-256 hasher.
#[derive(Clone)]
pub struct Sha256(State);

impl Sha256 {
    #[must_use]
    #[inline]
    pub fn new() -> Self {
        #[cfg(feature = "ring")]
        let state = State::new(&ring::digest::SHA256);
        #[cfg(not(feature = "ring"))]
        let state = State::new();
        Self(state)
    }

    /// Hashes `bytes`.
    #[must_use]
    #[inline]
    pub fn digest(bytes: &[u8]) -> [u8; 32] {
        Self::of_parts([bytes])
    }

    /// Hashes the concatenation of `parts`.
    #[must_use]
    #[inline]
    pub fn of_parts<const N: usize>(parts: [&[u8]; N]) -> [u8; 32] {
        if prefers_ring() {
            return parts.iter().fold(Self::new(), Self::chain_update).finalize();
        }
        let mut state = sha2::Sha256::new();
        parts.iter().for_each(|part| state.update(part));
        state.finalize().into()
    }

    #[inline]
    pub fn update(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.update(bytes.as_ref());
    }

    #[must_use]
    #[inline]
    pub fn chain_update(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.update(bytes);
        self
    }

    #[must_use]
    #[inline]
    pub fn finalize(self) -> [u8; 32] {
        #[cfg(feature = "ring")]
        return self.0.finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
        #[cfg(not(feature = "ring"))]
        return self.0.finalize().into();
    }
}

/// A hasher for many short pieces. It buffers them, because each update of a [`Sha256`] costs about
/// as much as hashing a short piece.
#[derive(Debug)]
pub struct Pieces {
    bytes: [u8; BUFFER_SIZE],
    len: usize,
    /// The hash state of the bytes that overflowed the buffer.
    before: Option<Sha256>,
}

/// Buffer size in bytes: enough for a message's chain input, unless its names are long.
const BUFFER_SIZE: usize = 320;

impl Pieces {
    #[must_use]
    #[inline]
    pub fn new() -> Self {
        Self { bytes: [0; BUFFER_SIZE], len: 0, before: None }
    }

    #[inline]
    pub fn put(&mut self, piece: &[u8]) {
        match self.bytes.get_mut(self.len..self.len + piece.len()) {
            Some(room) => {
                room.copy_from_slice(piece);
                self.len += piece.len();
            }
            None => self.flush(piece),
        }
    }

    #[cold]
    fn flush(&mut self, piece: &[u8]) {
        let before = self.before.get_or_insert_default();
        before.update(&self.bytes[..self.len]);
        before.update(piece);
        self.len = 0;
    }

    #[must_use]
    #[inline]
    pub fn finalize(&self) -> [u8; 32] {
        let bytes = &self.bytes[..self.len];
        match &self.before {
            Some(before) => before.clone().chain_update(bytes).finalize(),
            None => Sha256::digest(bytes),
        }
    }
}

impl Default for Pieces {
    fn default() -> Self {
        Self::new()
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self::new()
    }
}

impl core::fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Sha256").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{BUFFER_SIZE, Pieces, Sha256};
    use alloc::vec::Vec;
    use sha2::Digest as _;

    /// Covers updates both aligned and unaligned to the 64-byte block.
    #[test]
    fn digests_match_the_other_library() {
        let bytes: Vec<u8> = (0..300_u16).map(|n| n.to_le_bytes()[0]).collect();
        for len in 0..=bytes.len() {
            let expected: [u8; 32] = sha2::Sha256::digest(&bytes[..len]).into();
            assert_eq!(Sha256::digest(&bytes[..len]), expected, "{len} bytes");
            for part in [1, 63, 64, 65] {
                let parts = bytes[..len].chunks(part);
                let hash = parts.fold(Sha256::new(), |hash, part| hash.chain_update(part));
                assert_eq!(hash.finalize(), expected, "{len} bytes in parts of {part}");
            }
        }
    }
    /// Covers inputs that overflow the buffer, in one piece or in many.
    #[test]
    fn incremental_hashing_matches_one_shot_hashing() {
        let bytes: Vec<u8> = (0..2 * BUFFER_SIZE + 9).map(|n| n as u8).collect();
        for len in [0, 1, BUFFER_SIZE - 1, BUFFER_SIZE, BUFFER_SIZE + 1, bytes.len()] {
            for part in [1, 7, BUFFER_SIZE - 1, BUFFER_SIZE, BUFFER_SIZE + 1] {
                let mut pieces = Pieces::new();
                bytes[..len].chunks(part).for_each(|piece| pieces.put(piece));
                assert_eq!(
                    pieces.finalize(),
                    Sha256::digest(&bytes[..len]),
                    "{len} bytes in parts of {part}"
                );
            }
        }
    }
}

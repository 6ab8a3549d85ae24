//! The stored form of a message.
//!
//! Invariant: erasable data is separate from what the hash chain needs. `content` is the salt and
//! the body, and the chain covers only `SHA-256(content)`. An erased record holds that digest
//! instead, so the chain still verifies, and without the salt the body cannot be guessed.
//!
//! History treats `meta` and `content` as opaque bytes; the chat state machine interprets them. The
//! layout is in `docs/reference/grid-format.md`.

use alloc::vec::Vec;

use super::Key;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::Digest;

/// One message in history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub room: u32,
    pub seq: u64,
    /// Unix nanoseconds. Increases with `seq`.
    pub time: u64,
    /// The sequence of the message that this one replies to, or zero.
    pub parent: u64,
    /// The room's chain value at this message.
    pub chain: Digest,
    pub state: State,
    pub meta: &'a [u8],
    pub content: &'a [u8],
}

/// How much of a message remains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum State {
    /// The complete message.
    Whole = 0,
    /// `content` is the digest of the original content.
    Erased = 1,
    /// Only sequence, time and chain value. This is the last message before retention's cut.
    Anchor = 2,
}

/// Bytes of a record without meta and content.
pub const RECORD_HEAD: usize = 68;
/// Maximum size of `meta`, in bytes.
pub const META_MAX: usize = u16::MAX as usize;

/// The exclusive upper bound of sequences.
pub const SEQ_MAX: u64 = u64::MAX / 2;

impl<'a> Record<'a> {
    #[must_use]
    pub fn key(&self) -> Key {
        Key { room: self.room, seq: self.seq }
    }

    /// Bytes that [`Self::encode`] writes.
    #[must_use]
    pub fn size(&self) -> usize {
        RECORD_HEAD + self.meta.len() + self.content.len()
    }

    /// Appends the encoded record to `out`.
    ///
    /// # Panics
    /// If `meta` is longer than [`META_MAX`].
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.head());
        out.extend_from_slice(self.meta);
        out.extend_from_slice(self.content);
    }

    /// Encodes the record into the first [`Self::size`] bytes of `bytes`.
    pub(super) fn encode_over(&self, bytes: &mut [u8]) {
        let (head, rest) = bytes.split_at_mut(RECORD_HEAD);
        let (meta, rest) = rest.split_at_mut(self.meta.len());
        head.copy_from_slice(&self.head());
        meta.copy_from_slice(self.meta);
        rest[..self.content.len()].copy_from_slice(self.content);
    }

    /// The fixed-size header, built as one array to avoid a capacity check per field.
    fn head(&self) -> [u8; RECORD_HEAD] {
        let meta = u16::try_from(self.meta.len()).expect("meta is at most META_MAX bytes");
        let content = u32::try_from(self.content.len()).expect("bodies are below 4 GiB");
        let mut head = [0; RECORD_HEAD];
        head[..4].copy_from_slice(&self.room.to_le_bytes());
        head[4..6].copy_from_slice(&meta.to_le_bytes());
        head[6..8].copy_from_slice(&(self.state as u16).to_le_bytes());
        head[8..16].copy_from_slice(&self.seq.to_le_bytes());
        head[16..24].copy_from_slice(&self.time.to_le_bytes());
        head[24..32].copy_from_slice(&self.parent.to_le_bytes());
        head[32..36].copy_from_slice(&content.to_le_bytes());
        head[36..].copy_from_slice(&self.chain.0);
        head
    }

    /// The size of the record at the start of `bytes`, if there is one and its key is less than `key`.
    #[inline]
    pub(super) fn size_if_before(bytes: &[u8], key: Key) -> Option<usize> {
        let head: &[u8; RECORD_HEAD] = bytes.first_chunk()?;
        let room = u32::from_le_bytes(*head.first_chunk()?);
        let meta = u16::from_le_bytes(*head[4..].first_chunk()?);
        let seq = u64::from_le_bytes(*head[8..].first_chunk()?);
        let content = u32::from_le_bytes(*head[32..].first_chunk()?);
        (Key { room, seq } < key)
            .then_some((RECORD_HEAD + usize::from(meta)).saturating_add(content as usize))
    }

    /// Decodes the next record.
    #[inline]
    pub fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        // One bounds check for the whole header, not one per field.
        let head: [u8; RECORD_HEAD] = fields.array()?;
        let mut head = Reader::new(&head);
        let (room, meta, state) = (head.u32()?, head.u16()?, head.u16()?);
        let (seq, time, parent, content) = (head.u64()?, head.u64()?, head.u64()?, head.u32()?);
        let chain = Digest(head.array()?);
        let (meta, content) = (fields.take(usize::from(meta))?, fields.take(content as usize)?);
        let state = match state {
            0 => State::Whole,
            1 if content.len() == 32 => State::Erased,
            2 if meta.is_empty() && content.is_empty() && parent == 0 => State::Anchor,
            _ => return Err(Malformed),
        };
        if room == u32::MAX || !(1..SEQ_MAX).contains(&seq) || parent >= seq {
            return Err(Malformed);
        }
        Ok(Self { room, seq, time, parent, chain, state, meta, content })
    }

    /// The anchor that remains when retention cuts just after this message.
    #[must_use]
    pub fn to_anchor(&self) -> Record<'static> {
        Record {
            room: self.room,
            seq: self.seq,
            time: self.time,
            parent: 0,
            chain: self.chain,
            state: State::Anchor,
            meta: &[],
            content: &[],
        }
    }

    /// The record that remains after erasure. `digest` is `SHA-256(content)`.
    #[must_use]
    pub fn to_erased<'b>(&self, digest: &'b Digest) -> Record<'b>
    where
        'a: 'b,
    {
        Record { state: State::Erased, content: &digest.0, ..*self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn records_survive_encoding(
            room in 0u32..1000, seq in 1u64..1000, time: u64, chain: [u8; 32],
            meta in prop::collection::vec(any::<u8>(), 0..50), content in prop::collection::vec(any::<u8>(), 0..50),
        ) {
            let chain = Digest(chain);
            let intact =
                Record { room, seq, time, parent: seq / 2, chain, state: State::Whole, meta: &meta, content: &content };
            let digest = Digest::of(&content);
            let mut bytes = Vec::new();
            for record in [intact, intact.to_erased(&digest), intact.to_anchor()] {
                bytes.clear();
                record.encode(&mut bytes);
                prop_assert_eq!(bytes.len(), record.size());
                let mut fields = Reader::new(&bytes);
                prop_assert_eq!(Record::decode(&mut fields), Ok(record));
                prop_assert!(fields.is_empty());
            }
        }

        #[test]
        fn decoding_a_record_from_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200), state in 0u16..4) {
            let mut bytes = bytes;
            if bytes.len() > RECORD_HEAD {
                bytes[4..6].copy_from_slice(&1u16.to_le_bytes());
                bytes[6..8].copy_from_slice(&state.to_le_bytes());
                bytes[32..36].copy_from_slice(&32u32.to_le_bytes());
            }
            let mut fields = Reader::new(&bytes);
            if let Ok(record) = Record::decode(&mut fields) {
                let mut again = Vec::new();
                record.encode(&mut again);
                prop_assert_eq!(&bytes[..again.len()], &again[..]);
            }
        }
    }
}

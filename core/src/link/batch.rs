//! A batch: the frames that one turn sends over one link, under one signature.
//!
//! Each batch is a leaf of a Merkle tree, and a node signs only the root. A turn therefore costs one signature however
//! many links it writes to, and a feed payload is signed once for all edges. Each leaf still binds its own link,
//! direction and sequence number.
//!
//! The header lists the digests of the frames that follow it, so a receiver verifies the signature first and need not
//! buffer the batch.

use alloc::vec::Vec;

use super::{Rejection, Signature, Signer, Verifier};
use crate::checksum;
use crate::sha256::Sha256;
use crate::wire::codec::Reader;
use crate::wire::entry::Digest;

/// Most frames in one batch.
pub const BATCH_FRAMES_MAX: usize = 256;
/// Most bytes in a batch header.
pub const BATCH_HEADER_MAX: usize = PREFIX + PROOF + 32 * (DEPTH_MAX + BATCH_FRAMES_MAX);
/// A batch without frames, which shows that an idle link is alive.
pub const HEARTBEAT: [u8; PREFIX] = [0; PREFIX];

/// Frame count, tree depth and flags.
const PREFIX: usize = 4;
/// Leaf index, sequence number and signature.
const PROOF: usize = 4 + 8 + 64;
const DEPTH_MAX: usize = 12;
const SIGNED: u8 = 1;
const DOMAIN: &[u8; 21] = b"tigerchat.v1.batches\0";

/// The header of an outgoing batch. [`Channel::batch`](super::Channel::batch) creates it.
#[derive(Clone, Debug)]
pub struct Batch {
    frames: u16,
    /// Absent on a link without signatures.
    proof: Option<Proof>,
}

/// What ties the frames of a batch to a signed Merkle root.
#[derive(Clone, Debug)]
pub(super) struct Proof {
    /// The link and direction. Both sides know it, so it is not sent.
    direction: Digest,
    pub(super) sequence: u64,
    pub(super) digests: Vec<Digest>,
    index: u32,
    /// Siblings from the leaf up to the root.
    path: Vec<Digest>,
    signature: Signature,
}

/// A received batch header.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) frames: usize,
    pub(super) proof: Option<Proof>,
    /// Bytes that it occupied.
    pub(super) len: usize,
}

/// Signs batches, usually of different links, with one signature. Batches of unsigned links are skipped.
pub fn sign<'a>(batches: impl IntoIterator<Item = &'a mut Batch>, signer: &dyn Signer) {
    let mut proofs: Vec<&mut Proof> = batches.into_iter().filter_map(|batch| batch.proof.as_mut()).collect();
    for proofs in proofs.chunks_mut(1 << DEPTH_MAX) {
        let mut level: Vec<Digest> = proofs.iter().map(|proof| proof.leaf()).collect();
        level.resize(level.len().next_power_of_two(), Digest::ZERO);
        let mut height = 0;
        while level.len() > 1 {
            for (index, proof) in proofs.iter_mut().enumerate() {
                proof.path.push(level[(index >> height) ^ 1]);
            }
            level = level.as_chunks::<2>().0.iter().map(|pair| parent(&pair[0], &pair[1])).collect();
            height += 1;
        }
        let signature = signer.sign(&signed_message(&level[0]));
        for (index, proof) in (0..).zip(proofs) {
            (proof.index, proof.signature) = (index, signature);
        }
    }
}

impl Batch {
    pub(super) fn unsigned(frames: usize) -> Self {
        assert!((1..=BATCH_FRAMES_MAX).contains(&frames), "a batch of {frames} frames");
        Self { frames: u16::try_from(frames).expect("just checked"), proof: None }
    }

    pub(super) fn to_sign(direction: Digest, sequence: u64, digests: Vec<Digest>) -> Self {
        let batch = Self::unsigned(digests.len());
        let proof = Proof { direction, sequence, digests, index: 0, path: Vec::new(), signature: [0; 64] };
        Self { proof: Some(proof), ..batch }
    }

    /// How many frames must follow the header.
    #[must_use]
    pub fn frames(&self) -> usize {
        usize::from(self.frames)
    }

    /// Appends the header. Call [`sign`] first.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.frames.to_le_bytes());
        let Some(proof) = &self.proof else { return out.extend_from_slice(&[0, 0]) };
        out.extend_from_slice(&[u8::try_from(proof.path.len()).expect("at most DEPTH_MAX"), SIGNED]);
        out.extend_from_slice(&proof.index.to_le_bytes());
        out.extend_from_slice(&proof.sequence.to_le_bytes());
        out.extend_from_slice(&proof.signature);
        for digest in proof.path.iter().chain(&proof.digests) {
            out.extend_from_slice(&digest.0);
        }
    }
}

impl Received {
    /// The header at the start of `bytes`, or `None` if it is incomplete.
    pub(super) fn decode(bytes: &[u8], direction: Digest) -> Result<Option<Self>, Rejection> {
        let Some((&[low, high, depth, flags], rest)) = bytes.split_first_chunk::<PREFIX>() else {
            return Ok(None);
        };
        let (frames, depth) = (usize::from(u16::from_le_bytes([low, high])), usize::from(depth));
        match (flags, frames, depth) {
            (0, 0..=BATCH_FRAMES_MAX, 0) => return Ok(Some(Self { frames, proof: None, len: PREFIX })),
            (SIGNED, 1..=BATCH_FRAMES_MAX, 0..=DEPTH_MAX) => {}
            _ => return Err(Rejection::Malformed),
        }
        let Some(rest) = rest.get(..PROOF + 32 * (depth + frames)) else { return Ok(None) };
        let mut reader = Reader::new(rest);
        let (index, sequence, signature) = (reader.u32()?, reader.u64()?, reader.array()?);
        if index >> depth != 0 {
            return Err(Rejection::Malformed);
        }
        let mut digests = |count| (0..count).map(|_| reader.array().map(Digest)).collect::<Result<_, _>>();
        let (path, digests) = (digests(depth)?, digests(frames)?);
        let proof = Proof { direction, sequence, digests, index, path, signature };
        Ok(Some(Self { frames, proof: Some(proof), len: PREFIX + rest.len() }))
    }
}

impl Proof {
    pub(super) fn is_signed_by(&self, peer: &dyn Verifier) -> bool {
        let root = self.path.iter().enumerate().fold(self.leaf(), |node, (height, sibling)| {
            if self.index >> height & 1 == 0 { parent(&node, sibling) } else { parent(sibling, &node) }
        });
        peer.verify(&signed_message(&root), &self.signature)
    }

    /// Leaves start with 0 and inner nodes with 1, so that neither can pass for the other.
    fn leaf(&self) -> Digest {
        let mut hash = Sha256::new().chain_update([0]);
        hash.update(self.direction.0);
        hash.update(self.sequence.to_le_bytes());
        self.digests.iter().for_each(|digest| hash.update(digest.0));
        Digest(hash.finalize())
    }
}

fn parent(left: &Digest, right: &Digest) -> Digest {
    Digest(checksum::sha256([&[1], &left.0, &right.0]))
}

fn signed_message(root: &Digest) -> [u8; DOMAIN.len() + 32] {
    let mut message = [0; DOMAIN.len() + 32];
    message[..DOMAIN.len()].copy_from_slice(DOMAIN);
    message[DOMAIN.len()..].copy_from_slice(&root.0);
    message
}

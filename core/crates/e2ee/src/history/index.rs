//! What a device remembers of a vault's pieces, so that it uploads each text once and can erase what is obsolete.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::piece::Piece;
use crate::api::Text;
use crate::envelope::{digest, hex};
use crate::lists::id_of_line;

/// The sequences in a bucket: one page of history.
pub(super) const BUCKET: u64 = 200;
/// Times are multiples of a clock's step, so they are shortened modulo a prime.
const TIME_MODULUS: u64 = 4_294_967_291;

/// A range of a room's sequences, which is compared with a vault in one step.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bucket {
    pub(super) room: String,
    pub(super) number: u64,
}

impl Bucket {
    pub(super) fn of(room: &str, seq: u64) -> Self {
        Self { room: room.into(), number: seq / BUCKET }
    }

    /// The name of its row. A room's buckets are adjacent, and the newest comes first.
    pub(super) fn name(&self) -> String {
        format!("{}{:016x}", hex(&digest(self.room.as_bytes())[..16]), !self.number)
    }

    pub(super) fn range(&self) -> RangeInclusive<u64> {
        let start = self.number * BUCKET;
        start..=start.saturating_add(BUCKET - 1)
    }
}

/// A text within its bucket, as one small number: its shortened time, its offset, and whether it is forwarded.
/// The time tells it from a text that had its sequence before a restore.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark(u64);

impl Mark {
    pub(super) fn new(seq: u64, time: u64, is_forwarded: bool) -> Self {
        Self((time % TIME_MODULUS * BUCKET + seq % BUCKET) * 2 + u64::from(is_forwarded))
    }

    pub(super) fn of(text: &Text) -> Self {
        Self::new(text.seq, text.time.parse().unwrap_or(0), text.forwarded_by.is_some())
    }

    pub(super) fn seq(self, bucket: &Bucket) -> u64 {
        bucket.range().start().saturating_add(self.0 / 2 % BUCKET)
    }

    /// Whether both are of one entry, and this one is verified if the other is.
    pub(super) fn covers(self, other: Self) -> bool {
        self.0 / 2 == other.0 / 2 && self.0 <= other.0
    }
}

/// A piece that the vault has.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Indexed {
    /// The sequence of its message in the vault.
    pub(super) seq: u64,
    pub(super) bucket: Bucket,
    pub(super) marks: Vec<Mark>,
    /// The ids of its lists.
    #[serde(default)]
    pub(super) lists: Vec<String>,
    pub(super) size: usize,
    /// This device has written it, and need not import it.
    pub(super) is_own: bool,
}

impl Indexed {
    /// `None` for the empty piece.
    pub(super) fn new(seq: u64, piece: &Piece, is_own: bool) -> Option<Self> {
        Some(Self {
            seq,
            bucket: piece.bucket()?,
            marks: piece.items.iter().map(|it| Mark::new(it.seq, it.time, it.is_forwarded)).collect(),
            lists: piece.lines.lines().map(id_of_line).collect(),
            size: piece.size(),
            is_own,
        })
    }

    pub(super) fn name(seq: u64) -> String {
        format!("{seq:016x}")
    }
}

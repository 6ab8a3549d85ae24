//! Log entries: an immutable header and a body, with the same bytes on the wire and on every disk.
//!
//! An entry's digest is the SHA-256 of its header, and `parent` links entries into a hash chain
//! (I09). The body is a sequence of requests, each a [`RequestHeader`] followed by its commands.
//! Layouts are in `docs/reference/wire-format.md`.

use core::fmt;

use crate::checksum;
use crate::wire::rules::Rules;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::frame::NUMBER_MAX;

/// A SHA-256 value.
#[derive(
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(transparent)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    pub const ZERO: Self = Self([0; 32]);

    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(checksum::sha256([bytes]))
    }

    /// The first 16 bytes, for frame fields that cannot hold a full digest.
    #[must_use]
    pub fn half(&self) -> u128 {
        let (half, _) = self.0.split_first_chunk::<16>().expect("32 bytes hold 16");
        u128::from_le_bytes(*half)
    }

    /// The first eight bytes, for logs and traces.
    #[must_use]
    pub fn short(&self) -> u64 {
        let (head, _) = self.0.split_first_chunk::<8>().expect("32 bytes hold 8");
        u64::from_be_bytes(*head)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.short())
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The 128-byte header that identifies a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct EntryHeader {
    pub cluster: U128,
    /// Digest of the entry of `op - 1`.
    pub parent: Digest,
    /// SHA-256 of the body.
    pub body: Digest,
    /// The view in which a primary created this entry. Non-decreasing along the log (I10).
    pub view: U64,
    pub op: U64,
    /// Unix nanoseconds, strictly increasing along the log; command `i` of the op has `timestamp + i`.
    pub timestamp: U64,
    /// Header and body, in bytes.
    pub size: U32,
    pub shard: U32,
    pub config: U32,
    /// The release whose rules apply when the entry is executed. Non-decreasing along the log
    /// (I26).
    pub release: U32,
    pub version: u8,
    /// Zero, except for [`Self::reset_time`] and, in the last byte, the weight.
    pub reserved: [u8; 7],
}

/// Bytes of an entry header.
pub const ENTRY_HEADER: usize = 128;
const _: () = assert!(size_of::<EntryHeader>() == ENTRY_HEADER);

/// The latest allowed timestamp, in the year 2262. Clocks count signed nanoseconds, and the next
/// entry's timestamp must not overflow.
const TIME_MAX: u64 = i64::MAX as u64;

/// The offset of the weight in [`EntryHeader::reserved`]. The bytes before it hold any time up to [`TIME_MAX`] in milliseconds.
const WEIGHT_AT: usize = 6;

/// The first release that can set a shard's time back.
pub const RESET_RELEASE: u32 = 3;

/// The format version of entries.
pub const ENTRY_VERSION: u8 = 1;

impl EntryHeader {
    /// The entry's identity.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::of(self.as_bytes())
    }

    /// The shard's time in Unix nanoseconds, if a reset has left it behind the timestamp.
    #[must_use]
    pub fn reset_time(&self) -> Option<u64> {
        let mut millis = [0; 8];
        millis[..WEIGHT_AT].copy_from_slice(&self.reserved[..WEIGHT_AT]);
        Some(u64::from_le_bytes(millis).saturating_mul(1_000_000)).filter(|time| *time > 0)
    }

    pub(crate) fn set_reset_time(&mut self, time: Option<u64>) {
        self.reserved[..WEIGHT_AT]
            .copy_from_slice(&(time.unwrap_or(0) / 1_000_000).to_le_bytes()[..WEIGHT_AT]);
    }

    /// How much of its checkpoint interval the entry takes beyond its size. See `vsr/checkpoint/interval.rs`.
    pub(crate) fn weight(&self) -> u8 {
        self.reserved[WEIGHT_AT]
    }

    pub(crate) fn set_weight(&mut self, weight: u8) {
        self.reserved[WEIGHT_AT] = weight;
    }

    /// The time by which the entry's commands are checked, in Unix nanoseconds.
    #[must_use]
    pub fn shard_time(&self) -> u64 {
        self.reset_time().unwrap_or(self.timestamp.get())
    }

    /// Decodes a header that a peer sent without its body. `None` if its view, op or timestamp is
    /// out of range.
    #[must_use]
    pub fn decode(bytes: &[u8; ENTRY_HEADER]) -> Option<Self> {
        let header = Self::read_from_bytes(bytes).expect("any 128 bytes are a header");
        header.leaves_room().then_some(header)
    }

    /// Whether view, op and timestamp are small enough for another entry to follow without
    /// overflow.
    #[must_use]
    pub fn leaves_room(&self) -> bool {
        let counted = [self.view, self.op].iter().all(|number| number.get() <= NUMBER_MAX);
        counted && self.timestamp.get() <= TIME_MAX
    }

    /// Splits an entry into header and body, checking sizes, version and the body's digest.
    #[must_use]
    pub fn split(entry: &[u8]) -> Option<(Self, &[u8])> {
        let (header, body) = Self::read_from_prefix(entry).ok()?;
        let is_valid = header.version == ENTRY_VERSION
            && header.reset_time().is_none_or(|time| {
                Rules::of(header.release.get()).time_resets && time < header.timestamp.get()
            })
            && (header.weight() == 0 || Rules::of(header.release.get()).weighted_entries)
            && header.size.get() as usize == entry.len()
            && Digest::of(body) == header.body;
        is_valid.then_some((header, body))
    }
}

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum RequestKind {
    /// Commands for the chat state machine.
    Commands = 1,
    /// Opens a replication session for a client (an edge).
    Register = 2,
    /// Closes a session whose lease expired. Only the primary creates these.
    Expire = 3,
    /// Sets the members from the next entry on; an empty payload leaves them unchanged. Only the
    /// primary creates these.
    Reconfigure = 4,
    /// Marks the entry whose header has the next release. Only the primary creates these.
    Upgrade = 5,
}

impl RequestKind {
    #[must_use]
    pub fn from_code(code: u32) -> Option<Self> {
        match code {
            1 => Some(Self::Commands),
            2 => Some(Self::Register),
            3 => Some(Self::Expire),
            4 => Some(Self::Reconfigure),
            5 => Some(Self::Upgrade),
            _ => None,
        }
    }
}

/// The 48-byte header of a request, both in an entry's body and at the start of a request frame's
/// payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct RequestHeader {
    /// The edge's id.
    pub client: U64,
    /// The op that registered the session. In a registration, the client's previous session, or
    /// zero.
    pub session: U64,
    /// The request's number within the session, from 1. Zero in a registration.
    pub number: U64,
    /// Bytes of the commands that follow.
    pub size: U32,
    /// A [`RequestKind`].
    pub kind: U32,
    /// First half of the SHA-256 of the commands; echoed by the reply (H46).
    pub digest: U128,
}

/// Bytes of a request header.
pub const REQUEST_HEADER: usize = 48;
const _: () = assert!(size_of::<RequestHeader>() == REQUEST_HEADER);

impl RequestHeader {
    /// Computes the `digest` field for these commands.
    #[must_use]
    pub fn digest_of(commands: &[u8]) -> u128 {
        Digest::of(commands).half()
    }
}

/// An iterator over the requests in an entry's body. It stops at malformed data, which a primary
/// never puts in an entry.
#[derive(Clone, Debug)]
pub struct Requests<'a> {
    body: &'a [u8],
}

impl<'a> Requests<'a> {
    #[must_use]
    pub fn new(body: &'a [u8]) -> Self {
        Self { body }
    }
}

impl<'a> Iterator for Requests<'a> {
    type Item = (RequestHeader, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (header, rest) = RequestHeader::read_from_prefix(self.body).ok()?;
        let (commands, rest) = rest.split_at_checked(header.size.get() as usize)?;
        self.body = rest;
        Some((header, commands))
    }
}

//! Frames: the messages between replicas and edges, each a header and an optional payload.
//!
//! The header carries sender, receiver, incarnation and counter, so that a frame that is
//! redirected, reflected or replayed can be rejected. It has 256 bytes. The last 64 are reserved
//! and zero, because signatures cover whole batches ([`crate::link`]).
//!
//! `docs/reference/wire-format.md` has the layout and the meaning of each field for each command.

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::entry::{Digest, ENTRY_HEADER, REQUEST_HEADER};
use crate::checksum;
use crate::pool::SharedBuffer;
use crate::types::{Address, ClusterId, EdgeId, ReplicaId, ShardId};

/// The type of a frame. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Command {
    Ping = 1,
    Pong = 2,
    PingClient = 3,
    PongClient = 4,
    Request = 5,
    Reply = 6,
    Prepare = 7,
    PrepareOk = 8,
    Commit = 9,
    StartViewChange = 10,
    DoViewChange = 11,
    StartView = 12,
    RequestStartView = 13,
    RequestHeaders = 14,
    Headers = 15,
    RequestPrepare = 16,
    RequestReply = 17,
    RequestBlocks = 18,
    Block = 19,
    Eviction = 20,
    HandOver = 21,
    Follow = 22,
    Committed = 23,
    Query = 24,
    Answer = 25,
    Signal = 26,
    Reconfigure = 27,
    Members = 28,
    Checkpoint = 29,
}

impl Command {
    /// All commands, in the order of their numbers.
    pub const ALL: [Self; 29] = [
        Self::Ping,
        Self::Pong,
        Self::PingClient,
        Self::PongClient,
        Self::Request,
        Self::Reply,
        Self::Prepare,
        Self::PrepareOk,
        Self::Commit,
        Self::StartViewChange,
        Self::DoViewChange,
        Self::StartView,
        Self::RequestStartView,
        Self::RequestHeaders,
        Self::Headers,
        Self::RequestPrepare,
        Self::RequestReply,
        Self::RequestBlocks,
        Self::Block,
        Self::Eviction,
        Self::HandOver,
        Self::Follow,
        Self::Committed,
        Self::Query,
        Self::Answer,
        Self::Signal,
        Self::Reconfigure,
        Self::Members,
        Self::Checkpoint,
    ];

    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        Self::ALL.get(usize::from(code).checked_sub(1)?).copied()
    }

    /// Whether the payload is a log entry, whose digest then serves as the payload digest.
    #[must_use]
    pub fn carries_entry(self) -> bool {
        matches!(self, Self::Prepare)
    }
}

/// The header of a frame. All integers are little-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct FrameHeader {
    /// SHA-256 of bytes 32..192 of this header.
    pub digest: Digest,
    /// SHA-256 of the payload, or zero if there is none. For an entry or a request it covers only
    /// that header, which has the digest of the rest.
    pub payload_digest: Digest,
    pub cluster: U128,
    /// Depends on the command, and usually matches an answer to its question. See
    /// [`super::fields`].
    pub nonce: U128,
    /// Identifies one process start of the sender.
    pub incarnation: U64,
    /// Increases with each frame that this incarnation sends, for replay detection.
    pub counter: U64,
    /// The sender's view, durable at the sender.
    pub view: U64,
    pub op: U64,
    /// The sender's commit number.
    pub commit: U64,
    /// Depends on the command. See [`super::fields`].
    pub a: U64,
    /// Depends on the command. See [`super::fields`].
    pub b: U64,
    /// Header and payload, in bytes.
    pub size: U32,
    pub shard: U32,
    pub config: U32,
    pub release: U32,
    pub sender: U64,
    pub receiver: U64,
    /// 1 replica, 2 edge, 3 replica of another shard during a split.
    pub sender_kind: u8,
    pub receiver_kind: u8,
    pub command: u8,
    pub version: u8,
    /// Depends on the command.
    pub flags: U16,
    /// The fingerprint of a replica's format sizes ([`ShardConfig::sizes`]), or zero if not
    /// reported.
    ///
    /// [`ShardConfig::sizes`]: crate::store::superblock::ShardConfig::sizes
    pub sizes: U16,
    /// Reserved, and zero in this version.
    pub signature: [u8; 64],
}

/// Bytes of a frame header.
pub const FRAME_HEADER: usize = 256;
const _: () = assert!(size_of::<FrameHeader>() == FRAME_HEADER);
const SIGNED: core::ops::Range<usize> = 32..192;

/// Set in the nonce of a ping that does not ask for the time.
pub(crate) const NOT_A_TIME_PROBE: u128 = 1 << 127;

/// The format version of frames.
pub const FRAME_VERSION: u8 = 1;

/// The highest view, op or commit number accepted from a replica. Real values stay far below it,
/// and counting on from it cannot overflow.
pub const NUMBER_MAX: u64 = (1 << 62) - 1;

const KIND_REPLICA: u8 = 1;
const KIND_EDGE: u8 = 2;
/// A replica of another shard than the receiver, during a split.
const KIND_RELATIVE: u8 = 3;

/// Why a frame was dropped before it was processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FrameError {
    HeaderDigest,
    PayloadDigest,
    Version,
    Command,
    Size,
    /// A view, op or commit number exceeds [`NUMBER_MAX`].
    Number,
    Cluster,
    Address,
}

fn pack(address: Address) -> (u8, u64, u32) {
    match address {
        Address::Replica { shard, replica } => (KIND_REPLICA, u64::from(replica.0), shard.0),
        Address::Edge(EdgeId(id)) => (KIND_EDGE, id, 0),
    }
}

fn unpack(kind: u8, id: u64, shard: u32) -> Option<Address> {
    match kind {
        KIND_REPLICA => {
            Some(Address::Replica { shard: ShardId(shard), replica: ReplicaId(u16::try_from(id).ok()?) })
        }
        KIND_EDGE => Some(Address::Edge(EdgeId(id))),
        _ => None,
    }
}

impl FrameHeader {
    /// Creates a header with command, version, cluster, shard and release set, and all other fields
    /// zero.
    #[must_use]
    pub fn new(command: Command, cluster: ClusterId, shard: ShardId) -> Self {
        let mut header = Self::new_zeroed();
        header.command = command as u8;
        header.version = FRAME_VERSION;
        header.cluster = U128::new(cluster.0);
        header.shard = U32::new(shard.0);
        header.release = U32::new(crate::types::RELEASE);
        header
    }

    fn new_zeroed() -> Self {
        Self::read_from_bytes(&[0; FRAME_HEADER]).expect("any 256 bytes are a header")
    }

    /// Decodes an untrusted header, checking its digest, version, command, size, numbers and
    /// addresses. `payload_max` is the largest payload to accept, in bytes.
    pub fn decode(bytes: &[u8; FRAME_HEADER], payload_max: usize) -> Result<Self, FrameError> {
        let header = Self::read_from_bytes(bytes).expect("any 256 bytes are a header");
        if Digest(checksum::of([&bytes[SIGNED]])) != header.digest {
            return Err(FrameError::HeaderDigest);
        }
        if header.version != FRAME_VERSION || header.signature != [0; 64] {
            return Err(FrameError::Version);
        }
        if Command::from_code(header.command).is_none() {
            return Err(FrameError::Command);
        }
        let size = header.size.get() as usize;
        if size < FRAME_HEADER || size - FRAME_HEADER > payload_max {
            return Err(FrameError::Size);
        }
        // An edge may forward a number chosen by a client. Replicas answer that there is no such
        // op.
        let counted = [header.view, header.op, header.commit];
        if header.sender_kind != KIND_EDGE && counted.iter().any(|number| number.get() > NUMBER_MAX) {
            return Err(FrameError::Number);
        }
        if header.from().is_none() || header.to().is_none() {
            return Err(FrameError::Address);
        }
        Ok(header)
    }

    /// The frame's command.
    ///
    /// # Panics
    /// If the command is invalid, which [`Self::decode`] and [`Self::new`] rule out.
    #[must_use]
    pub fn command(&self) -> Command {
        Command::from_code(self.command).expect("checked by decode")
    }

    #[must_use]
    pub fn payload_len(&self) -> usize {
        (self.size.get() as usize).saturating_sub(FRAME_HEADER)
    }

    #[must_use]
    pub fn from(&self) -> Option<Address> {
        match (self.sender_kind, self.sender.get()) {
            (KIND_RELATIVE, id) if self.receiver_kind == KIND_REPLICA => {
                unpack(KIND_REPLICA, id & 0xFFFF_FFFF, (id >> 32) as u32)
            }
            (kind, id) => unpack(kind, id, self.shard.get()),
        }
    }

    #[must_use]
    pub fn to(&self) -> Option<Address> {
        unpack(self.receiver_kind, self.receiver.get(), self.shard.get())
    }
}

/// A header and its payload. Cloning shares the payload.
#[derive(Clone, Debug)]
pub struct Frame {
    pub header: FrameHeader,
    pub payload: Option<SharedBuffer>,
}

impl Frame {
    /// The payload, empty when there is none.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        self.payload.as_deref().unwrap_or(&[])
    }

    /// Fills in addresses, counters, size and digests, as the last step before sending. A
    /// `payload_digest` that is already set is kept, so a broadcast hashes its payload once.
    pub fn seal(&mut self, from: Address, to: Address, incarnation: u64, counter: u64) {
        self.address(from, to, incarnation, counter);

        let header = &mut self.header;
        let payload = self.payload.as_deref().unwrap_or(&[]);
        if !payload.is_empty() && header.payload_digest == Digest::ZERO {
            header.payload_digest = payload_digest(header.command(), payload);
        }
        header.digest = Digest(checksum::of([&header.as_bytes()[SIGNED]]));
    }

    /// Like [`Self::seal`] without the digests, for a frame that is never encoded.
    pub(crate) fn address(&mut self, from: Address, to: Address, incarnation: u64, counter: u64) {
        let header = &mut self.header;
        let (kind, id) = match (pack(from), to) {
            ((KIND_REPLICA, id, own), Address::Replica { shard, .. }) if own != shard.0 => {
                header.shard = shard.0.into();
                (KIND_RELATIVE, u64::from(own) << 32 | id)
            }
            ((kind, id, _), _) => (kind, id),
        };
        (header.sender_kind, header.sender) = (kind, U64::new(id));
        let (kind, id, _) = pack(to);
        (header.receiver_kind, header.receiver) = (kind, U64::new(id));
        header.incarnation = U64::new(incarnation);
        header.counter = U64::new(counter);
        let payload = self.payload.as_deref().unwrap_or(&[]);
        let size = u32::try_from(FRAME_HEADER + payload.len()).expect("frames are below 4 GiB");
        header.size = U32::new(size);
    }

    /// Joins a decoded header and its payload, checking the payload's size and digest. An entry's
    /// body is verified later by [`EntryHeader::split`](super::entry::EntryHeader::split), and a
    /// request's commands by the replica that handles it.
    pub fn join(header: FrameHeader, payload: Option<SharedBuffer>) -> Result<Self, FrameError> {
        let frame = Self { header, payload };
        let body = frame.body();
        if body.len() != header.payload_len() {
            return Err(FrameError::Size);
        }
        let expected = if body.is_empty() { Digest::ZERO } else { payload_digest(header.command(), body) };
        if expected != header.payload_digest {
            return Err(FrameError::PayloadDigest);
        }
        Ok(frame)
    }
}

/// A payload too short for its own header is hashed as it is, and rejected when that header is
/// parsed.
fn payload_digest(command: Command, payload: &[u8]) -> Digest {
    let own_header = match command {
        command if command.carries_entry() => ENTRY_HEADER,
        Command::Request => REQUEST_HEADER,
        _ => payload.len(),
    };
    Digest::of(&payload[..own_header.min(payload.len())])
}

#[cfg(test)]
mod tests {
    use super::super::entry::{EntryHeader, RequestHeader};
    use super::*;
    use crate::pool::{Class, Pool};
    use alloc::vec::Vec;

    const TO: Address = Address::Edge(EdgeId(9));
    const FROM: Address = Address::Replica { shard: ShardId(3), replica: ReplicaId(1) };

    fn sealed() -> Frame {
        let mut frame =
            Frame { header: FrameHeader::new(Command::Ping, ClusterId(7), ShardId(3)), payload: None };
        frame.seal(FROM, TO, 5, 6);
        frame
    }

    #[test]
    fn a_checksummed_header_round_trips() {
        let frame = sealed();
        let bytes = frame.header.as_bytes().try_into().unwrap();
        let header = FrameHeader::decode(bytes, 0).unwrap();
        assert_eq!((header.from(), header.to()), (Some(FROM), Some(TO)));
        assert_eq!(header, frame.header);
    }

    #[test]
    fn h28_every_flipped_bit_of_a_frame_header_is_refused() {
        let frame = sealed();
        let bytes: [u8; FRAME_HEADER] = frame.header.as_bytes().try_into().unwrap();
        for bit in 0..FRAME_HEADER * 8 {
            let mut damaged = bytes;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(FrameHeader::decode(&damaged, 1 << 20).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn an_implausibly_large_number_is_refused() {
        let setters: [fn(&mut FrameHeader, U64); 3] =
            [|header, n| header.view = n, |header, n| header.op = n, |header, n| header.commit = n];
        for set in setters {
            for (number, from, fine) in
                [(NUMBER_MAX, FROM, true), (NUMBER_MAX + 1, FROM, false), (u64::MAX, TO, true)]
            {
                let mut frame = sealed();
                set(&mut frame.header, number.into());
                frame.seal(from, TO, 5, 6);
                let bytes = frame.header.as_bytes().try_into().unwrap();
                let expected = if fine { Ok(frame.header) } else { Err(FrameError::Number) };
                assert_eq!(FrameHeader::decode(bytes, 0), expected);
            }
        }
    }

    /// For each bit of a payload, whether flipping it makes the frame invalid.
    fn refused(command: Command, payload: &[u8]) -> Vec<bool> {
        let pool = Pool::new(&[Class { size: payload.len(), count: 2 }]);
        let message = |bytes: &[u8]| {
            let mut draft = pool.draft(bytes.len()).unwrap();
            draft.extend(bytes).unwrap();
            Some(draft.seal())
        };
        let header = FrameHeader::new(command, ClusterId(7), ShardId(3));
        let mut frame = Frame { header, payload: message(payload) };
        frame.seal(FROM, TO, 5, 6);
        assert!(Frame::join(frame.header, message(payload)).is_ok());
        let damaged = |bit: usize| {
            let mut bytes = payload.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let joined = Frame::join(frame.header, message(&bytes)).map(|_| ());
            assert!(matches!(joined, Ok(()) | Err(FrameError::PayloadDigest)), "bit {bit}");
            joined.is_err()
        };
        (0..8 * payload.len()).map(damaged).collect()
    }

    #[test]
    fn h28_every_flipped_bit_of_a_payload_is_refused() {
        assert!(refused(Command::Reply, &[9; 100]).iter().all(|refused| *refused));
    }

    #[test]
    fn h28_every_flipped_bit_of_an_entry_header_in_a_frame_is_refused() {
        let mut entry = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).unwrap();
        (entry.op, entry.size) = (3.into(), u32::try_from(ENTRY_HEADER).unwrap().into());
        assert!(refused(Command::Prepare, entry.as_bytes()).iter().all(|refused| *refused));
    }

    /// The header of a request has the digest of its commands.
    #[test]
    fn h28_every_flipped_bit_of_a_request_is_refused_by_the_frame_or_by_the_request() {
        let commands = [9; 100];
        let mut request = RequestHeader::read_from_bytes(&[0; REQUEST_HEADER]).unwrap();
        request.digest = RequestHeader::digest_of(&commands).into();
        let payload = [request.as_bytes(), &commands].concat();
        for (bit, refused) in refused(Command::Request, &payload).into_iter().enumerate() {
            let mut bytes = payload.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let is_detected = RequestHeader::digest_of(&bytes[REQUEST_HEADER..]) != request.digest.get();
            assert!(refused || is_detected, "bit {bit}");
        }
    }
}

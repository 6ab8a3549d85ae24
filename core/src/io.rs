//! The boundary between core and IO: events, effects, and the traits that perform the effects.
//!
//! State machines receive [`Event`]s or [`EdgeEvent`]s and emit effects, which
//! [`crate::node::Node`] turns into trait calls. They cannot branch on the result of IO: it arrives
//! later as an event with the request's [`Token`].

use alloc::vec::Vec;
use core::fmt;

use crate::clock::ClockState;
use crate::errors::ErrorCode;
use crate::pool::{Draft, SharedBuffer};
use crate::shard::membership::Members;
use crate::shard::release::WrongRelease;
use crate::types::{Address, ConnectionId, Now, ShardId};
use crate::wire::frame::Frame;

/// Matches a completion to its disk operation. Chosen by the state machine and opaque to the IO
/// layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// Identifies a data file in this process. Each replica has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u32);

/// A disk operation. Offsets and lengths are multiples of 4 KiB.
#[derive(Debug)]
pub enum DiskOp {
    /// Reads `into.len()` bytes at `offset`, and completes with the filled buffer.
    Read { token: Token, offset: u64, into: Draft },
    /// Writes `data` at `offset`. A `durable` write completes after a flush that started after it.
    /// That flush guarantees nothing about other writes.
    Write { token: Token, offset: u64, data: SharedBuffer, durable: bool },
    /// Makes everything durable that was previously written or read.
    Sync { token: Token },
    /// Returns a byte range to the file system. It reads as zeros until it is written again. The
    /// operation may be refused.
    Discard { token: Token, offset: u64, len: u64 },
}

/// Why a disk operation failed. `Fsync` stops the replica (H31); the others are repaired or
/// reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskError {
    Read,
    Write,
    Full,
    Fsync,
}

/// An input to a replica.
#[derive(Debug)]
pub enum Event {
    Received {
        from: Address,
        frame: Frame,
    },
    /// A disk operation completed. A read carries its data.
    Stored {
        token: Token,
        result: Result<Option<SharedBuffer>, DiskError>,
    },
    /// The connection to this peer was reset and reconnecting was refused, so its process has
    /// exited.
    PeerReset(Address),
    /// The deadline passed.
    Elapsed,
}

/// Why a replica must stop. The process reports it, and its other replicas keep running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fatal {
    /// A flush failed, so the state of recent writes is unknown (H31).
    FsyncFailed,
    /// Superblock writes keep failing.
    SuperblockLost,
    /// The checkpoint is unreadable, and there is no peer to repair it from.
    CheckpointLost,
    /// A log entry that may have been acknowledged is unreadable, and no other replica has it.
    LogLost,
    /// A checkpoint does not fit in the grid. This is a bug: commands that would not fit are
    /// refused.
    GridFull,
    /// The replica was removed from its shard.
    Removed,
    /// The data file was reformatted under an existing id. The previous disk may have acknowledged
    /// entries that this one lacks (H23).
    FormattedAnew,
    /// The data file was rolled back: peers have seen a later state than its superblock has (H23).
    FileOlder,
    /// The data file was formatted with different sizes than the other replicas (H39).
    SizesDiffer,
    /// The replica's checkpoint differs from the majority's at the same op (H39).
    StateDiffers,
    /// Bootstrap failed, because another voter's data file has different quorums or a different
    /// log.
    BegunOtherwise,
    /// The log has ops of a release that this binary does not support.
    Release(WrongRelease),
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self {
            Self::FsyncFailed => "a flush failed, so recent writes may be lost: restart the replica",
            Self::SuperblockLost => {
                "the superblock cannot be written: replace this replica with `replace-replica`"
            }
            Self::CheckpointLost => "the checkpoint is unreadable and no peer has a copy",
            Self::LogLost => return ErrorCode::LogLost.fmt(f),
            Self::GridFull => "the checkpoint does not fit in the grid",
            Self::Removed => "this replica was removed from its shard",
            Self::FormattedAnew => return ErrorCode::FormattedAnew.fmt(f),
            Self::FileOlder => return ErrorCode::FileOlder.fmt(f),
            Self::SizesDiffer => return ErrorCode::SizesDiffer.fmt(f),
            Self::StateDiffers => return ErrorCode::StateDiffers.fmt(f),
            Self::BegunOtherwise => return ErrorCode::BegunOtherwise.fmt(f),
            Self::Release(wrong) => return wrong.fmt(f),
        };
        f.write_str(why)
    }
}

/// An output of a replica.
#[derive(Debug)]
pub enum Effect {
    Send { to: Address, frame: Frame },
    Disk(DiskOp),
    Stop(Fatal),
}

/// The effects of one turn, in order. The vector is reused to avoid allocation.
pub type Effects = Vec<Effect>;

/// A client's transport. Each has its own encoding of the same envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transport {
    /// WebSocket with JSON text frames. Input is one frame's payload; output is complete frames
    /// with headers.
    WebSocket,
    /// The line protocol. Input is one line without its terminator; output is complete lines.
    Line,
    /// One HTTP request. Input is one JSON command; output is one JSON reply, after which the edge
    /// closes.
    Http,
}

/// An input to an edge.
#[derive(Debug)]
pub enum EdgeEvent<'a> {
    /// A client connected. `token` is from its `Authorization: Bearer` header.
    Opened { connection: ConnectionId, transport: Transport, token: Option<&'a [u8]> },
    /// One complete frame or line. It is refused if it exceeds the announced limit.
    Frame { connection: ConnectionId, bytes: &'a [u8] },
    /// A frame or line was too long to read. After such a frame, the rest of the stream cannot be
    /// parsed.
    TooLarge { connection: ConnectionId },
    /// This many of the bytes passed to [`Clients::send`] were written to the socket.
    Drained { connection: ConnectionId, bytes: usize },
    /// The client disconnected.
    Closed { connection: ConnectionId },
    /// A frame from a replica.
    Received { from: Address, frame: Frame },
    /// The connection to this replica was reset and reconnecting was refused.
    PeerReset(Address),
    /// The deadline passed.
    Elapsed,
}

/// Why the edge closes a connection, as a WebSocket close code. Clients should reconnect after
/// 3000-3499 but not after 3500-3999.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CloseCode(pub u16);

impl CloseCode {
    /// A normal close: the HTTP reply was sent, or the user typed `exit`.
    pub const DONE: Self = Self(1000);
    pub const GOING_AWAY: Self = Self(3000);
    pub const SLOW_CONSUMER: Self = Self(3001);
    pub const IDLE: Self = Self(3002);
    pub const TOO_MANY_CONNECTIONS: Self = Self(3003);
    /// A new connection or an HTTP command exceeded a rate limit.
    pub const RATE_LIMITED: Self = Self(3004);
    /// The connection's token has expired. The client may reconnect with a new one.
    pub const TOKEN_EXPIRED: Self = Self(3005);
    /// The token in a header cannot be checked yet, for example because its key is being fetched. The client may retry with the same token.
    pub const KEY_PENDING: Self = Self(3006);
    pub const UNAUTHENTICATED: Self = Self(3500);
    pub const PROTOCOL: Self = Self(3501);
    pub const TOKEN_REVOKED: Self = Self(3502);
}

/// An output of an edge.
#[derive(Debug)]
pub enum EdgeEffect {
    Send { to: Address, frame: Frame },
    Client { to: ConnectionId, bytes: SharedBuffer },
    Close { to: ConnectionId, why: CloseCode },
}

pub type EdgeEffects = Vec<EdgeEffect>;

/// The source of monotonic and wall-clock time.
pub trait Clock {
    fn now(&self) -> Now;
    /// What is known about [`Self::now`], if its time comes from a [`NodeClock`](crate::clock::NodeClock).
    fn clock_state(&self) -> Option<ClockState> {
        None
    }
}

/// Sends frames between replicas and edges. It is bounded, never blocks and may drop frames.
pub trait Network {
    fn send(&mut self, from: Address, to: Address, frame: Frame);

    /// Whether frames for this address are handed over in memory, where nothing verifies their digests.
    fn is_in_process(&self, _: Address) -> bool {
        false
    }
}

/// Performs disk operations. They complete later and in any order, and a durable write completes
/// after its own flush.
///
/// An implementation must ensure that reads return what is on disk or what the next flush will
/// write. They must not return pages that the OS still caches after a failed flush (H31).
pub trait Storage {
    fn submit(&mut self, file: FileId, op: DiskOp);
    /// Sends pending output and starts the flushes, with group commit per file and files in
    /// parallel. Background work may follow in the same turn.
    fn turn_ended(&mut self);
    /// May do the same in the middle of a turn, before a long step that the output so far need not wait for.
    fn start_early(&mut self) {}
}

/// Sends bytes to clients. Nothing is dropped, and [`EdgeEvent::Drained`] reports progress.
pub trait Clients {
    fn send(&mut self, to: ConnectionId, bytes: SharedBuffer);
    fn close(&mut self, to: ConnectionId, why: CloseCode);
}

/// All IO of one process.
pub trait Io: Clock + Network + Storage {
    /// The clients of this process's edge.
    fn clients(&mut self) -> &mut dyn Clients;
    /// Reports a shard's new members and their addresses. A network that does not route by address
    /// can ignore it.
    fn members_changed(&mut self, _shard: ShardId, _members: &Members) {}
    /// Reports that the replica on `file` has stopped.
    fn stop(&mut self, file: FileId, why: Fatal);
}

//! The seam: what goes into a state machine, what comes out, and the four traits that carry it to the world.
//!
//! *Pure effects inside, traits at the rim.* State machines see [`Event`]s and [`EdgeEvent`]s and write effects;
//! [`crate::node::Node`] turns effects into calls of the traits. Nothing in here can branch on the result of IO:
//! results come back as events that carry the [`Token`] of what they answer.

use alloc::vec::Vec;
use core::fmt;

use crate::errors::ErrorCode;
use crate::pool::{Draft, SharedBuffer};
use crate::shard::membership::Members;
use crate::shard::release::WrongRelease;
use crate::types::{Address, ConnectionId, Now, ShardId};
use crate::wire::frame::Frame;

/// What an effect's completion is for. Made by the state machine, opaque to the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// A data file of this process: one for each replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u32);

/// Work for a disk. Offsets and lengths are multiples of 4 KiB.
#[derive(Debug)]
pub enum DiskOp {
    /// Fills `into` (its length says how much) from `offset`; completes with the sealed message.
    Read { token: Token, offset: u64, into: Draft },
    /// Writes `data` at `offset`. With `durable` it completes after a flush that began after the write; of other writes that
    /// flush promises nothing.
    Write { token: Token, offset: u64, data: SharedBuffer, durable: bool },
    /// Makes everything durable that was written or read before.
    Sync { token: Token },
    /// Gives the room of so many bytes back to the file system: they read as zeros until somebody writes there. It may be
    /// refused.
    Discard { token: Token, offset: u64, len: u64 },
}

/// Why a disk operation failed. All but `Fsync` are repaired or answered; `Fsync` ends the replica (H31).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskError {
    Read,
    Write,
    Full,
    Fsync,
}

/// What a replica is told.
#[derive(Debug)]
pub enum Event {
    Received {
        from: Address,
        frame: Frame,
    },
    /// A disk operation ended; reads carry what they read.
    Stored {
        token: Token,
        result: Result<Option<SharedBuffer>, DiskError>,
    },
    /// The connection to this peer was reset and reconnecting was refused: its process is gone.
    PeerReset(Address),
    /// The deadline passed.
    Elapsed,
}

/// Why a replica can't go on. The process reports it and stops this replica, not its neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fatal {
    /// A flush failed: what was written last is unknown (H31).
    FsyncFailed,
    /// The disk refuses to write the superblock, however often it is tried.
    SuperblockLost,
    /// The checkpoint that the superblock names can't be read, and there is no peer to repair it from.
    CheckpointLost,
    /// An entry of the log that may have been acknowledged can't be read, and nobody else has it.
    LogLost,
    /// A checkpoint does not fit the grid: what does not fit is refused before it is in the log, so this is our own bug.
    GridFull,
    /// It is no member of its shard any more.
    Removed,
    /// Its data file is new, and its id is not: the disk before it may have acknowledged what this one lacks (H23).
    FormattedAnew,
    /// Its data file is an older state of itself: others heard of more than its superblock has (H23).
    FileOlder,
    /// Its data file has other sizes than those of the other replicas (H39).
    SizesDiffer,
    /// Its checkpoint of an op is another one than that of a majority (H39).
    StateDiffers,
    /// Its new shard can't be born: another voter's data file has other quorums, or another log.
    BegunOtherwise,
    /// The log has ops of a release that this binary does not run.
    Release(WrongRelease),
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self {
            Self::FsyncFailed => "a flush failed, and what was written last is unknown: start it again",
            Self::SuperblockLost => {
                "the disk refuses to write the superblock: put another replica in its place (`replace-replica`)"
            }
            Self::CheckpointLost => "its checkpoint can't be read, and no peer has another",
            Self::LogLost => return ErrorCode::LogLost.fmt(f),
            Self::GridFull => "its checkpoint does not fit the grid",
            Self::Removed => "it is no member of its shard any more",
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

/// What a replica wants done.
#[derive(Debug)]
pub enum Effect {
    Send { to: Address, frame: Frame },
    Disk(DiskOp),
    Stop(Fatal),
}

/// Effects of one turn, in order. Reused from turn to turn, so that it stops allocating.
pub type Effects = Vec<Effect>;

/// How a client talks. Each has its own encoding of the same envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transport {
    /// WebSocket with JSON text frames: in, the payload of one frame; out, whole frames with their headers.
    WebSocket,
    /// The plain line protocol: in, one line without its end; out, whole lines.
    Line,
    /// One HTTP request: in, one JSON command; out, one JSON reply, after which the edge closes.
    Http,
}

/// What an edge is told.
#[derive(Debug)]
pub enum EdgeEvent<'a> {
    /// A client came. `token` is what an `Authorization: Bearer` header carried.
    Opened { connection: ConnectionId, transport: Transport, token: Option<&'a [u8]> },
    /// One whole frame or line. One that is longer than the announced limit is refused.
    Frame { connection: ConnectionId, bytes: &'a [u8] },
    /// A frame or line that was longer than is read. Of a frame the rest is on its way, and nothing after it can be understood.
    TooLarge { connection: ConnectionId },
    /// So many of the bytes handed to [`Clients::send`] went out to the socket.
    Drained { connection: ConnectionId, bytes: usize },
    /// The client is gone.
    Closed { connection: ConnectionId },
    /// A frame from a replica.
    Received { from: Address, frame: Frame },
    /// The connection to this replica was reset and reconnecting was refused.
    PeerReset(Address),
    /// The deadline passed.
    Elapsed,
}

/// Why the edge closes a connection: the WebSocket close code. 3000-3499 reconnect, 3500-3999 do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CloseCode(pub u16);

impl CloseCode {
    /// All was said (HTTP reply sent, `exit` typed).
    pub const DONE: Self = Self(1000);
    pub const GOING_AWAY: Self = Self(3000);
    pub const SLOW_CONSUMER: Self = Self(3001);
    pub const IDLE: Self = Self(3002);
    pub const TOO_MANY_CONNECTIONS: Self = Self(3003);
    pub const UNAUTHENTICATED: Self = Self(3500);
    pub const PROTOCOL: Self = Self(3501);
}

/// What an edge wants done.
#[derive(Debug)]
pub enum EdgeEffect {
    Send { to: Address, frame: Frame },
    Client { to: ConnectionId, bytes: SharedBuffer },
    Close { to: ConnectionId, why: CloseCode },
}

pub type EdgeEffects = Vec<EdgeEffect>;

/// Reads both clocks.
pub trait Clock {
    fn now(&self) -> Now;
}

/// Carries frames between replicas and edges. Bounded, never blocks, may drop.
pub trait Network {
    fn send(&mut self, from: Address, to: Address, frame: Frame);
}

/// Carries disk operations. They complete later, in any order; a durable write completes after its own flush. Who opens a
/// file makes sure that reads show what is on the disk, or what the next flush will write: nothing else that a system keeps in
/// its memory after a flush has failed (H31).
pub trait Storage {
    fn submit(&mut self, file: FileId, op: DiskOp);
    /// Whatever there is to say and to write by now is to leave: start the flushes. Group commit per file, files in
    /// parallel. Work that nobody waits for may follow in the same turn.
    fn turn_ended(&mut self);
}

/// Carries bytes to clients. Nothing is dropped: [`EdgeEvent::Drained`] tells how much went out.
pub trait Clients {
    fn send(&mut self, to: ConnectionId, bytes: SharedBuffer);
    fn close(&mut self, to: ConnectionId, why: CloseCode);
}

/// A process's whole outside.
pub trait Io: Clock + Network + Storage {
    /// The clients of this process's edge.
    fn clients(&mut self) -> &mut dyn Clients;
    /// A shard's members are others now: where they are reached. What carries frames by itself need not know.
    fn members_changed(&mut self, _shard: ShardId, _members: &Members) {}
    /// This replica can't go on.
    fn stop(&mut self, file: FileId, why: Fatal);
}

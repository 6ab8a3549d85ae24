//! The observations of a run, which are the input of every checker. The system under test is unaware of them.
//!
//! Room names are qualified by their tenant ([`crate::workload::tenants`]).

pub mod clients;
pub mod sessions;
pub mod teams;
pub mod webhooks;

use std::sync::Arc;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::metrics::Load;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Address, Instant, ReplicaId};
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::frame::Command;

/// A simulated user. It keeps its id across reconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserId(pub u32);

/// A user's call. All retries with one idempotency key belong to the same call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub u64);

/// Something that happened, with its virtual time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub at: Instant,
    pub what: What,
}

/// The content of an [`Observation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A replica executed an op.
    Executed {
        replica: ReplicaId,
        op: u64,
        entry: Digest,
        parent: Digest,
        entry_view: u64,
        /// The config number in its header.
        config: u32,
        /// The release in its header.
        release: u32,
        /// The time in its header, Unix nanoseconds.
        time: u64,
    },
    /// A replica's wall clock at a start or after a step, in nanoseconds ahead of virtual time.
    Clock {
        replica: ReplicaId,
        ahead: i64,
    },
    /// A replica's state machine switched to another release, under which it executed its latest op, `op`.
    Release {
        replica: ReplicaId,
        op: u64,
        release: u32,
    },
    /// A replica uses this membership from now on.
    Members {
        replica: ReplicaId,
        members: Members,
    },
    /// A replica's position, after each turn that changed it. A `Recovering` replica has none yet.
    Position {
        replica: ReplicaId,
        incarnation: u64,
        view: u64,
        log_view: u64,
        op: u64,
        commit: u64,
        checkpoint: u64,
    },
    /// A checkpoint became durable.
    Checkpointed {
        replica: ReplicaId,
        op: u64,
        state: Digest,
    },
    /// The disks that durably hold an executed entry, in the log or under a checkpoint. Reported at its first
    /// execution, and again for the newest entries each time the log wraps.
    OnDisks {
        op: u64,
        /// The highest op that was executed anywhere by then.
        newest: u64,
        whole: Vec<ReplicaId>,
        /// Disks that lost it to an injected fault, or that are gone.
        harmed: Vec<ReplicaId>,
    },
    /// A replica sent a frame with a new claim about its view or its durable entries. Includes what its disk
    /// would hold after a power cut now.
    Claimed {
        replica: ReplicaId,
        command: Command,
        view: u64,
        log_view: u64,
        /// The durable `view` and `log_view`, or `None` without a valid superblock.
        disk: Option<(u64, u64)>,
        /// The first entry that it claims is durable and is not.
        missing: Option<u64>,
        /// The first entry that it claims never to have had, although it acknowledged it in the same log
        /// view.
        denied: Option<u64>,
    },
    /// `op` is the highest op that a replica acknowledged on top of this checkpoint.
    Leaned {
        replica: ReplicaId,
        checkpoint: u64,
        op: u64,
    },
    /// A replica that joined later got a new disk. A peer with outdated knowledge may let it start from
    /// scratch.
    Replaced {
        replica: ReplicaId,
    },
    /// A superblock that names a new checkpoint was submitted, while `volatile` of its sectors were not
    /// durable.
    Named {
        replica: ReplicaId,
        op: u64,
        volatile: usize,
    },
    /// The contents of a healed replica's disk at the end, after one more scrub cycle.
    Audited {
        replica: ReplicaId,
        /// The number of valid blocks in its checkpoint. `damaged` counts the others.
        whole: u64,
        damaged: usize,
        /// Every block is accounted for: referenced once or free.
        fits: bool,
        /// Ops above the checkpoint whose entries are not intact.
        entries: Vec<u64>,
    },
    /// A starting replica cannot read its checkpoint, although its superblock records no state transfer.
    StateLost {
        replica: ReplicaId,
        /// Its disk was never damaged, and reads from it do not fail.
        sound_disk: bool,
    },
    /// A replica discarded its state for a state transfer. Execution resumes after a checkpoint, as after a
    /// start.
    StateGivenUp {
        replica: ReplicaId,
    },
    Crashed {
        replica: ReplicaId,
        power: bool,
    },
    Started {
        replica: ReplicaId,
    },
    /// A queue or table of a replica or an edge reached a new high-water mark for this process. An edge's
    /// address holds its number in the run, from 0, not its id.
    Fuller {
        at: Address,
        load: Load,
    },
    /// What a replica is waiting for, in a run that did not become quiet in time.
    Waits {
        replica: ReplicaId,
        what: String,
    },
    /// A user sent a publish for the first time.
    Published {
        user: UserId,
        call: CallId,
        room: String,
        author: String,
        key: Key,
        /// The message that it replies to, or 0.
        parent: u64,
        body: Vec<u8>,
    },
    /// The acknowledgement reached the user.
    Acknowledged {
        user: UserId,
        call: CallId,
        seq: u64,
        op: u64,
        index: u32,
        time: u64,
        chain: Digest,
        epoch: u64,
        duplicate: bool,
    },
    /// A permanent error reached the user. The call had no effect; a conflict refers to the key's first use.
    Refused {
        user: UserId,
        call: CallId,
        error: ErrorCode,
        /// It was sent more than once.
        again: bool,
    },
    /// A subscription began, and `next` must be the next message delivered. A lost connection ends it
    /// (`Unsubscribed`), and resuming begins a new one at the user's position.
    Subscribed {
        user: UserId,
        room: String,
        epoch: u64,
        next: u64,
    },
    Unsubscribed {
        user: UserId,
        room: String,
    },
    /// A live or caught-up message reached the user.
    Delivered {
        user: UserId,
        message: Arc<SeenMessage>,
    },
    /// A user requested a page of history.
    HistoryCalled {
        user: UserId,
        call: CallId,
        room: String,
        asked: Asked,
        /// The page must include everything that any user had seen before.
        linearizable: bool,
    },
    HistoryRead {
        user: UserId,
        call: CallId,
        room: String,
        first: u64,
        head: u64,
        ends: Ends,
        messages: Vec<Arc<SeenMessage>>,
    },
    /// The user became present in a room, for the first time or after a lost connection.
    Entered {
        user: UserId,
        room: String,
    },
    Left {
        user: UserId,
        room: String,
    },
    /// The call erases this message. The erasure entry that it publishes was reported just before.
    Erases {
        user: UserId,
        call: CallId,
        room: String,
        seq: u64,
    },
    /// A user requested a subscription on this connection. Reported only in runs with erasures.
    Subscribes {
        user: UserId,
        room: String,
    },
    /// An operator requested a retention rule: the messages to keep, and their maximum age in seconds. An
    /// empty `room` sets the default for rooms without a rule. Only one request is pending at a time.
    Retains {
        room: String,
        messages: Option<u32>,
        age_s: Option<u32>,
    },
    /// The last requested rule is in force from this log time at the latest; `None` if it was rejected.
    Retained {
        time: Option<u64>,
    },
    /// A replica's grid became full, or stopped being full.
    GridFull {
        replica: ReplicaId,
        full: bool,
    },
    /// A call was rejected for now because storage is full. `full_disks` disks were recently full.
    NoRoom {
        user: UserId,
        call: CallId,
        full_disks: usize,
    },
    /// The result of the erasure operator's search, when all erasures up to op `due` should be wiped. The
    /// replica reports them wiped up to `op`, and `holds` lists the messages whose bodies are on its disk.
    Cleared {
        replica: ReplicaId,
        due: u64,
        op: u64,
        holds: Vec<(String, u64)>,
    },
    /// Faults have ended for the replicas in `core`, a quorum. All outstanding work must now finish in time.
    Healed {
        core: Vec<ReplicaId>,
    },
    /// The cost of the run so far: frames sent, including those of edges, and operations of all disks.
    Worked {
        frames: u64,
        disk: u64,
    },
    /// A step of the run's drill completed or timed out.
    Step {
        step: String,
        taken: bool,
    },
    /// All outstanding work of all users finished.
    Quiet,
}

/// Which page a user asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The parent of the thread to read, or 0 for the room.
    pub thread: u64,
    pub way: Way,
    pub limit: u32,
}

/// The position of a page: a room sequence number, a reply number in a thread, or a time in Unix nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Newest,
    From(u64),
    Before(u64),
    Around(u64),
    Since(u64),
    Between(u64, u64),
    Until(u64),
}

/// What a page reports about the messages outside it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    pub older: bool,
    pub newer: bool,
    /// For a thread, the numbers of its first and last available replies.
    pub thread: Option<(u64, u64)>,
}

/// A message as a client saw it. Equal ones usually share an allocation, which makes comparison cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenMessage {
    pub room: String,
    pub epoch: u64,
    pub seq: u64,
    pub time: u64,
    pub author: String,
    pub key: Key,
    pub kind: u8,
    pub parent: u64,
    /// Its number among the replies to its parent, or 0 if it is not a reply.
    pub thread_seq: u64,
    pub content_type: String,
    pub salt: [u8; 16],
    pub chain: Digest,
    /// For an erased message, the digest of its former salt and body.
    pub erased: Option<Digest>,
    pub body: Vec<u8>,
}

impl SeenMessage {
    /// The digest of salt and body, even if they are erased.
    #[must_use]
    pub fn content(&self) -> Digest {
        self.erased.unwrap_or_else(|| Digest::of(&[&self.salt, &self.body[..]].concat()))
    }

    /// Whether both are the same message, allowing for an erasure between the two observations.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        if self.erased.is_some() == other.erased.is_some() {
            return std::ptr::eq(self, other) || self == other;
        }
        let bare = |message: &Self| Self {
            erased: Some(message.content()),
            salt: [0; 16],
            body: Vec::new(),
            ..message.clone()
        };
        bare(self) == bare(other)
    }
}

/// The final state of a quiet run: what every replica holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Final {
    pub replicas: Vec<FinalReplica>,
    /// Rooms and their users with a live, joined connection when all was quiet.
    pub connected: Vec<(String, Vec<String>)>,
}

/// One replica's state at the end of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinalReplica {
    pub replica: ReplicaId,
    pub commit: u64,
    /// The digest of the encoded state.
    pub state: Digest,
    pub rooms: Vec<FinalRoom>,
}

/// One room on one replica at the end of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinalRoom {
    pub room: String,
    pub epoch: u64,
    /// First sequence still held.
    pub first: u64,
    pub head: u64,
    pub messages: Vec<Arc<SeenMessage>>,
    pub present: Vec<String>,
}

/// A violated guarantee, described in one sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub checker: &'static str,
    pub what: String,
}

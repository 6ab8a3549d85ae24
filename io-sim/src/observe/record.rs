//! What a run with a directory records for its checkers, in addition to the observations of its first shard.

use crate::observe::mirrors::MirrorEvent;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tigerchat_core::client::Discontinuity;
use tigerchat_core::directory::{Directory, NodeId, Settings};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ReplicaId, ShardId, TenantId};
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::retention::Policy;

use super::conclusions::Conclusion;
use super::histories::Branch;
use super::history::{Final, What};
use super::reconciliation::Reconciliation;

/// The phases of a run, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    Faults,
    Healing,
    /// This shard is down, and nothing else is wrong.
    Outage(ShardId),
    /// The outage is over. Clients take a last step under frame faults, and complete what they have begun.
    Finishing,
    /// The balancer has reported that it has nothing to do.
    Quiet,
    /// Every client lists its rooms for the last time.
    Listing,
    /// No run enters it: accidents are part of [`Self::Faults`].
    Accident,
    /// No run enters it: clients complete their work in [`Self::Healing`].
    Aftermath,
    /// After the listing: the final checks that every run has.
    Audit,
}

impl Phase {
    #[must_use]
    pub fn is_accident(self) -> bool {
        matches!(self, Self::Accident | Self::Aftermath)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    Crash,
    PowerLoss,
    /// A crash between two of an agent's outputs.
    CrashInAgent,
    Pause,
    Partition,
    Death,
    LostDisk,
    StuckDisk,
    ReplicaStop,
    ShardDown,
    StaleDirectory,
    WrongMap,
    Disconnect,
    ClockStep,
    MissingVolume,
    LostQuorum,
    LostRegion,
    /// The coordinator fails or is cut off just after it has proposed a change.
    AtProposal,
    /// One of the recurring faults that every run has.
    Recurring,
    /// At a stage of an operation, one machine is delayed and another fails.
    AtStage,
}

/// A user of a tenant. Each has one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct User {
    pub tenant: TenantId,
    pub name: &'static str,
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of tenant {}", self.name, self.tenant.0)
    }
}

/// An entry of a room. The body of a message, and the title of a private room, begin with `tN/` for tenant N.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub seq: u64,
    pub author: String,
    pub is_message: bool,
    /// JSON.
    pub body: String,
}

/// A user's state in a private room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    pub head: u64,
    pub unread: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedRoom {
    pub room: String,
    pub title: String,
    pub standing: Standing,
}

/// What the verdict on health has told the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Claim {
    Healthy,
    Unhealthy(String),
    /// The nodes that it has restarted are ready, so it stops the next.
    NextStep,
    /// It has given up waiting for that.
    NeverReady(String),
}

/// A replica that runs, and has its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Intact {
    pub node: NodeId,
    pub shard: ShardId,
    pub id: ReplicaId,
}

/// The types of message that agents and clocks exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NodeMessage {
    Clock,
    Heartbeat,
    Log,
    Transfer,
    Support,
    Refetch,
    Disk,
    RollCall,
    LeaderQuery,
}

/// What a client did or learned.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientEvent {
    Connected {
        machine: usize,
    },
    /// The cluster id of its new connection.
    Cluster {
        id: String,
    },
    /// Its subscription has reported that what it has received may no longer hold.
    Interrupted {
        room: String,
    },
    Queued {
        room: String,
        body: String,
    },
    Acknowledged {
        room: String,
        body: String,
        seq: u64,
    },
    /// Its creation of a private room was acknowledged.
    Created {
        room: String,
    },
    /// It wants the entries after this one, or with `None`, those from now on.
    Subscribing {
        room: String,
        after: Option<u64>,
    },
    Subscribed {
        room: String,
        next: u64,
    },
    Unsubscribed {
        room: String,
    },
    Received {
        room: String,
        shard: ShardId,
        entry: Entry,
    },
    RoomChanged {
        room: String,
        standing: Option<Standing>,
    },
    Listing,
    Listed {
        rooms: Vec<ListedRoom>,
        is_partial: bool,
    },
    /// A page of the change stream. After one that `is_last`, nothing committed before its call is missing.
    Changes {
        entries: Vec<(String, u64)>,
        is_last: bool,
    },
    /// A write, call or subscription ended with an error that a retry does not cure.
    Failed {
        what: String,
    },
    /// The op of the `Acknowledged`, `Created` or `Received` that follows.
    #[doc(hidden)]
    Logged {
        shard: ShardId,
        op: u64,
    },
    /// The cause of the `Interrupted` that follows.
    #[doc(hidden)]
    Discontinued {
        room: String,
        cause: Discontinuity,
    },
    /// A write or a subscription was refused, because a room that the user has known or their membership does not exist.
    #[doc(hidden)]
    Missing {
        room: String,
        what: String,
    },
    /// The message of the refusal that follows may have been stored by an earlier attempt.
    #[doc(hidden)]
    Uncertain {
        body: String,
    },
    /// The change stream has refused its cursor as one of another history. It reads from the start again.
    #[doc(hidden)]
    CursorReplaced,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Record {
    Phase(Phase),
    Fault {
        fault: Fault,
        what: String,
    },
    /// A start or stop, an operator's action or an agent's problem. No checker reads it.
    Note(String),
    /// A step of the balancer.
    Step {
        node: NodeId,
        text: String,
    },
    /// A machine has replaced its cached log.
    Cached {
        machine: usize,
        log: Vec<u8>,
    },
    /// This node must still be able to go back to the previous release.
    ReleaseHeld(NodeId),
    /// After an accident: the blocked users from before a fork on a tenant's first shard, and all those on another shard.
    Blocks {
        tenant: TenantId,
        shard: ShardId,
        listed: Vec<String>,
        copied: Vec<String>,
    },
    /// A version that no machine had before.
    Directory(Arc<Directory>),
    /// A configuration that no replica of the shard had before.
    Members {
        shard: ShardId,
        voters: Vec<ReplicaId>,
        standbys: Vec<ReplicaId>,
    },
    /// The primary of a new view.
    Leader {
        shard: ShardId,
        node: NodeId,
        view: u64,
    },
    /// The cluster begins this far ahead of the true time, or its operator has set it and its shards to that.
    ClusterTime {
        ahead_s: i64,
    },
    /// A shard has executed an entry that is this far ahead of the true time. Only changes are recorded.
    ShardTime {
        shard: ShardId,
        ahead_s: i64,
    },
    /// An agent has deleted a data file.
    Deleted {
        node: NodeId,
        shard: ShardId,
        replica: ReplicaId,
    },
    /// A node that knows that it has no replica left is switched off, with these files.
    Retired {
        node: NodeId,
        files: Vec<(ShardId, ReplicaId)>,
    },
    /// A shard has a new room, other than a system room. Once a split has begun, also a new entry in one.
    Room {
        shard: ShardId,
        tenant: TenantId,
        room: String,
    },
    /// A shard has refused a room from the edge with the wrong map.
    Refused,
    /// The outcome of an acknowledged publish that this edge has repeated at a shard without the room.
    StrayRetry(Option<ErrorCode>),
    /// The outcome of a read of moved rooms through an edge that has missed their split, unless the reply says `partial`.
    StrayRead {
        method: &'static str,
        error: Option<ErrorCode>,
    },
    /// At the end: the rule of retention that the operator has set for a tenant, and the one on one of its shards.
    TenantRule {
        tenant: TenantId,
        shard: ShardId,
        set: Policy,
        found: Policy,
    },
    Client(User, ClientEvent),
    /// A claim, and the truth at that moment.
    Verdict {
        claim: Claim,
        intact: Vec<Intact>,
    },
    /// What was still to be done when the time for healing was over.
    Unsettled {
        placement: Vec<String>,
        clients: Vec<String>,
    },
    End(Box<Snapshot>),
    /// A node has formatted a replica that it never had.
    Formatted {
        node: NodeId,
        shard: ShardId,
        replica: ReplicaId,
    },
    /// A node without its volume has formatted a member whose file the directory had recorded.
    FormattedAgain {
        node: NodeId,
        shard: ShardId,
        replica: ReplicaId,
    },
    /// An observation of the directory's replicas, or of those of a shard other than the first.
    Shard(ShardId, What),
    /// What a shard's replicas hold after the final checks.
    ShardEnd(ShardId, Final),
    /// An operator has learned whether its settings became this version of the directory.
    Decided {
        version: u64,
        settings: Settings,
        is_committed: bool,
    },
    /// The first message of a type between nodes.
    Sent(NodeMessage),
    Mirror(ShardId, MirrorEvent),
    /// A split has ended, and the grid of a replica that has reported its purge has these bodies of residents.
    Cleared {
        shard: ShardId,
        bodies: Vec<String>,
    },
    #[doc(hidden)]
    Reconciled(Box<Reconciliation>),
    /// The operator gives up all data of a shard that has lost its quorum.
    RestartedEmpty(ShardId),
    /// It precedes the version of the directory that has the fork.
    #[doc(hidden)]
    Branched(Branch),
    /// A `Shard`, `ShardEnd` or `Decided` of the history with this number. Those of a first history stand alone.
    #[doc(hidden)]
    InHistory(usize, Box<Record>),
    #[doc(hidden)]
    Concluded(Conclusion),
    /// A node has deleted a dropped replica's file, and the shard has had no leader since the node stored the drop.
    #[doc(hidden)]
    DeletedWithoutLeader {
        node: NodeId,
        shard: ShardId,
    },
}

impl Record {
    /// The number of its history, and the record without that number.
    #[doc(hidden)]
    #[must_use]
    pub fn in_history(&self) -> (usize, &Self) {
        match self {
            Self::InHistory(number, record) => (*number, record),
            record => (0, record),
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fault { fault, what } => write!(f, "fault {fault:?}: {what}"),
            Self::Note(text) => f.write_str(text),
            Self::Step { node, text } => write!(f, "node {} takes a step: {text}", node.0),
            Self::Cached { machine, log } => write!(f, "machine {machine} caches {} bytes", log.len()),
            Self::Directory(directory) => {
                write!(f, "directory version {}, replica@node:", directory.version)?;
                directory.shards.values().try_for_each(|shard| {
                    write!(f, " shard {}", shard.id.0)?;
                    shard.replicas.iter().try_for_each(|it| {
                        write!(
                            f,
                            " {}@{}{}",
                            it.id.0,
                            it.node.0,
                            if it.is_leaving { " (leaving)" } else { "" }
                        )
                    })?;
                    f.write_str(";")
                })
            }
            Self::Client(user, event) => write!(f, "{user}: {event:?}"),
            Self::Verdict { claim, .. } => write!(f, "verdict: {claim:?}"),
            Self::End(_) => f.write_str("the run ends"),
            Self::Shard(shard, what) => write!(f, "shard {}: {what:?}", shard.0),
            Self::ShardEnd(shard, _) => write!(f, "shard {} ends", shard.0),
            Self::InHistory(number, record) => write!(f, "history {number}, {record}"),
            other => write!(f, "{other:?}"),
        }
    }
}

/// The cluster at the end of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The nodes that can host replicas, and have not died.
    pub nodes: BTreeMap<NodeId, FinalNode>,
    /// Each room's entries, as the primary of its shard has them.
    pub rooms: BTreeMap<(TenantId, String), Vec<Entry>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinalNode {
    /// The version of its cached directory.
    pub version: u64,
    pub files: Vec<(ShardId, ReplicaId)>,
    pub replicas: Vec<FinalReplica>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinalReplica {
    pub shard: ShardId,
    pub id: ReplicaId,
    pub is_primary: bool,
    pub members: Vec<ReplicaId>,
    /// The chain value at the head of each room.
    pub chains: BTreeMap<(TenantId, String), Digest>,
}

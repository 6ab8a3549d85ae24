//! The source of observations: a replica's position and executed ops after each turn, and its state at the
//! end.
//!
//! Invariant: the system under test is unaware of being observed. This module only reads.

use std::collections::{BTreeMap, BTreeSet};

use tigerchat_core::chat::Chat;
use tigerchat_core::checksum;
use tigerchat_core::edge::{Edge, loads};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::forest::Forest;
use tigerchat_core::store::grid::block::{self, BlockRef};
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::store::sealing::Sealing;
use tigerchat_core::store::sector::{Place, Zone};
use tigerchat_core::types::{Address, ClusterId, EdgeId, ReplicaId, ShardId, TenantId};
use tigerchat_core::vsr::diagnostics::load::LOADS;
use tigerchat_core::vsr::diagnostics::marks::Marks;
use tigerchat_core::vsr::replica::{Replica, ReplicaInfo, Status};
use tigerchat_core::wire::chat::MessageEvent;
use tigerchat_core::wire::entry::Digest;

use crate::disk::Disk;
use crate::observe::history::{FinalReplica, FinalRoom, SeenMessage, What};
use crate::observe::interner::Interner;
use crate::observe::wipes::WipeState;
use crate::workload::tenants;
use crate::world::{CLUSTER, SHARD};

/// What was last seen of one replica.
#[derive(Debug, Default)]
pub struct Watch {
    last: Option<ReplicaInfo>,
    /// The last op reported as executed.
    executed: u64,
    checkpoint: u64,
    /// The release that its state machine uses.
    release: Option<u32>,
    /// Its grid was full.
    full: bool,
    /// The high-water mark of each queue and table.
    fullest: [usize; LOADS],
    /// The branches that it has reached.
    marks: Marks,
    /// Unlike `last`, this also follows a mirror and a replica that recovers.
    progress: Option<Progress>,
    pub(super) wipe: Option<WipeState>,
}

/// All that decides whether a replica's log and role have anything new to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) state: ReplicaInfo,
    pub(crate) life: u64,
    pub(crate) is_current: bool,
    pub(crate) is_mirror: bool,
}

/// What was last seen of an edge's process.
#[derive(Debug, Default)]
pub struct EdgeWatch {
    edge: Option<EdgeId>,
    fullest: [usize; loads::LOADS],
}

impl EdgeWatch {
    /// Reports what changed since the last call. A restarted edge has a new id and starts empty.
    pub fn look(&mut self, id: EdgeId, edge: &Edge, mut emit: impl FnMut(What)) {
        if self.edge != Some(id) {
            *self = Self { edge: Some(id), fullest: [0; loads::LOADS] };
        }
        for (load, fullest) in edge.loads().into_iter().zip(&mut self.fullest) {
            if load.holds > *fullest {
                *fullest = load.holds;
                emit(What::Fuller { at: Address::Edge(id), load });
            }
        }
    }
}

impl Watch {
    /// Resets the watch for a new process, whose execution resumes after its checkpoint.
    pub fn restarted(&mut self) {
        self.last = None;
        self.executed = 0;
        self.release = None;
        self.full = false;
        self.fullest = [0; LOADS];
        self.marks = Marks::default();
        self.wipe = None;
    }

    /// Returns whether the progress differs from that of the last call. Most turns change nothing.
    pub(crate) fn note_progress(&mut self, progress: Progress) -> bool {
        self.progress.replace(progress) != Some(progress)
    }

    /// The branches that it has reached since the last call.
    pub fn reached(&mut self, marks: Marks) -> Marks {
        let new = marks.beyond(self.marks);
        self.marks = marks;
        new
    }

    /// Its status, and whether it is primary.
    #[must_use]
    pub fn stance(&self) -> Option<(Status, bool)> {
        self.last.map(|last| (last.status, last.is_primary))
    }

    /// Its state after its latest turn, once it has recovered.
    pub(crate) fn last(&self) -> Option<ReplicaInfo> {
        self.last
    }

    /// The op of its newest checkpoint when it was last observed.
    #[must_use]
    pub fn checkpoint(&self) -> u64 {
        self.checkpoint
    }

    /// Clients retry a command that was refused for a miss, so no checker of their histories would notice it.
    fn assert_no_missed_rows(id: ReplicaId, replica: &Replica<Chat>) {
        let missed = replica.machine().missed_rows();
        assert_eq!(missed, 0, "replica {} has read rows that were not fetched", id.0);
    }

    /// The part of [`Self::look`] that applies to a mirror too.
    pub(super) fn look_at_loads(
        &mut self,
        id: ReplicaId,
        replica: &Replica<Chat>,
        mut emit: impl FnMut(What),
    ) {
        Self::assert_no_missed_rows(id, replica);

        for (load, fullest) in replica.loads().iter().zip(&mut self.fullest) {
            if load.holds > *fullest {
                *fullest = load.holds;
                let at = Address::Replica { shard: replica.config().shard, replica: id };
                emit(What::Fuller { at, load: *load });
            }
        }
    }

    /// Reports what changed since the last call, and adds to `views` the view in which the replica is normal.
    pub fn look(
        &mut self,
        id: ReplicaId,
        replica: &Replica<Chat>,
        sound_disk: bool,
        views: &mut BTreeSet<u64>,
        mut emit: impl FnMut(What),
    ) {
        self.look_at_loads(id, replica, &mut emit);

        let now = replica.observe();
        if self.last == Some(now) || now.status == Status::Recovering {
            return;
        }
        if now.status == Status::Normal {
            views.insert(now.view);
        }
        if self.last.is_none() && now.state_lost && !now.transferring {
            emit(What::StateLost { replica: id, sound_disk });
        }
        if self.last.is_some_and(|last| !last.state_lost) && now.state_lost {
            emit(What::StateGivenUp { replica: id });
        }
        if self.last.is_none_or(|last| last.members != now.members) {
            emit(What::Members { replica: id, members: replica.members().clone() });
        }
        let moved = self.last.is_none_or(|last| position(&last) != position(&now));
        if moved {
            let ReplicaInfo { incarnation, view, log_view, op, commit, checkpoint, .. } = now;
            emit(What::Position { replica: id, incarnation, view, log_view, op, commit, checkpoint });
        }
        let from = if self.last.is_none() { now.checkpoint } else { self.executed };
        for op in from + 1..=now.commit {
            // Ops that arrived in a checkpoint were executed elsewhere.
            let Some((header, entry)) = replica.committed(op) else { continue };
            let (entry_view, config, release) =
                (header.view.get(), header.config.get(), header.release.get());
            emit(What::Executed {
                replica: id,
                op,
                entry,
                parent: header.parent,
                entry_view,
                config,
                release,
                time: header.timestamp.get(),
            });
        }
        // A replica without state has no release.
        let release = (!now.state_lost).then(|| replica.machine().release());
        if let Some(release) = release.filter(|release| self.release != Some(*release)) {
            self.release = Some(release);
            emit(What::Release { replica: id, op: now.commit, release });
        }
        let full = replica.machine().forest().is_full() && !now.state_lost;
        if full != std::mem::replace(&mut self.full, full) {
            emit(What::GridFull { replica: id, full });
        }
        self.executed = now.commit;
        if now.checkpoint > self.checkpoint {
            self.checkpoint = now.checkpoint;
            emit(What::Checkpointed { replica: id, op: now.checkpoint, state: now.checkpoint_digest });
        }
        self.last = Some(now);
    }
}

fn position(view: &ReplicaInfo) -> (u64, u64, u64, u64, u64, u64) {
    (view.incarnation, view.view, view.log_view, view.op, view.commit, view.checkpoint)
}

/// A block source that reads each block from the first disk with an intact copy.
#[derive(Debug)]
pub struct DiskBlocks<'a> {
    pub(crate) cluster: ClusterId,
    pub(crate) shard: ShardId,
    layout: Layout,
    disks: Vec<(&'a Disk, Option<&'a dyn Sealing>)>,
    image: Vec<u8>,
    /// A cache of blocks, since all replicas have the same history.
    opened: BTreeMap<BlockRef, Vec<u8>>,
    /// The state that was digested last.
    encoded: Vec<u8>,
    digest: Digest,
    /// The buffer for the next state, which takes megabytes.
    spare: Vec<u8>,
}

impl<'a> DiskBlocks<'a> {
    #[must_use]
    pub fn new(layout: Layout, disks: Vec<(&'a Disk, Option<&'a dyn Sealing>)>) -> Self {
        let image = vec![0; layout.grid().block_bytes()];
        Self {
            cluster: CLUSTER,
            shard: SHARD,
            layout,
            disks,
            image,
            opened: BTreeMap::new(),
            encoded: Vec::new(),
            digest: Digest::ZERO,
            spare: Vec::new(),
        }
    }

    fn digest_of(&mut self, chat: &Chat) -> Digest {
        self.spare.clear();
        chat.encode(&mut self.spare);

        if self.spare != self.encoded {
            std::mem::swap(&mut self.spare, &mut self.encoded);
            self.digest = Digest(checksum::of([&self.encoded]));
        }
        self.digest
    }
}

impl Blocks for DiskBlocks<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let (grid, image) = (self.layout.grid(), &mut self.image);
        if !self.opened.contains_key(reference) {
            let mut payload = Vec::new();
            let is_intact = self.disks.iter().any(|(disk, sealing)| {
                let place =
                    Place { cluster: self.cluster, shard: self.shard, zone: Zone::Grid, sealing: *sealing };
                disk.peek(grid.offset_of(reference.address), image);
                block::open(place, &grid, reference, image, &mut payload).is_ok()
            });
            is_intact.then(|| self.opened.insert(*reference, payload))?;
        }
        self.opened.get(reference).map(Vec::as_slice)
    }
}

/// A block source that prefers the blocks that a replica's forest is still writing.
pub(crate) struct AllBlocks<'a, 'b> {
    pub(crate) forest: &'a Forest,
    pub(crate) disks: &'a mut DiskBlocks<'b>,
}

impl Blocks for AllBlocks<'_, '_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.forest.under_way(reference).or_else(|| self.disks.get(reference))
    }
}

/// Passes a room's entries to `see`, as far as their blocks are on some disk, and checks their age marks.
pub(crate) fn read_room(
    chat: &Chat,
    (tenant, room): (TenantId, &str),
    disks: &mut DiskBlocks<'_>,
    mut see: impl FnMut(MessageEvent<'_>),
) {
    let _ = chat.messages(tenant, room, &mut AllBlocks { forest: chat.forest(), disks }, &mut |entry| {
        super::age_marks::check(chat, &entry);
        see(entry);
    });
}

/// What a replica holds at the end.
///
/// # Panics
/// If a block of its history is on no disk, which the atlas rules out.
pub(crate) fn final_of(
    id: ReplicaId,
    replica: &Replica<Chat>,
    disks: &mut DiskBlocks<'_>,
    interner: &mut Interner,
) -> FinalReplica {
    let chat = replica.machine();
    let mut blocks = AllBlocks { forest: chat.forest(), disks };
    let rooms = chat.rooms().map(|room| {
        let mut messages = Vec::new();
        let mut see = |message: MessageEvent<'_>| {
            super::age_marks::check(chat, &message);
            messages.push(interner.share(seen(message)));
        };
        let read = chat.messages(room.tenant, room.name, &mut blocks, &mut see);
        assert_eq!(read, Ok(()), "history of {} on replica {} must be intact on some disk", room.name, id.0);
        FinalRoom {
            room: tenants::qualified(room.tenant, room.name),
            epoch: room.epoch,
            first: room.first,
            head: room.head,
            messages,
            present: chat.present(room.tenant, room.name).into_iter().map(str::to_owned).collect(),
        }
    });
    FinalReplica {
        replica: id,
        commit: replica.observe().commit,
        rooms: rooms.collect(),
        state: blocks.disks.digest_of(chat),
    }
}

/// A message as a client saw it.
fn seen(message: MessageEvent<'_>) -> SeenMessage {
    SeenMessage {
        room: tenants::qualified(message.tenant, message.room),
        epoch: message.epoch,
        seq: message.seq,
        time: message.time,
        author: message.author.to_owned(),
        key: message.key,
        kind: message.kind,
        parent: message.parent,
        thread_seq: message.thread.seq,
        content_type: message.content_type.to_owned(),
        salt: message.salt,
        chain: message.chain,
        erased: message.erased,
        body: message.body.to_vec(),
    }
}

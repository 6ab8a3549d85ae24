//! What a run with a standby region records about each shard's members and mirrors.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::fork;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::sealing::{Sealer, Sealing};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{Address, ReplicaId};
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::frame::{Command, FrameHeader};
use zerocopy::FromBytes as _;

use super::record::Record;
use crate::world::World;
use crate::world::network::Place;

/// The config number of a frame to a mirror.
const OUTSIDE: u32 = u32::MAX;
/// The flag of a `prepare` whose entry is committed.
const COMMITTED: u16 = 4;

/// `forks` is the number of the shard's forks, and so names one of its logs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MirrorEvent {
    /// A replica has executed an entry.
    Executed {
        forks: usize,
        op: u64,
        digest: Digest,
        by: ReplicaId,
        is_mirror: bool,
    },
    Checkpoint {
        forks: usize,
        op: u64,
        root: Digest,
    },
    /// Whether a replica has a state. A member's counts too, because a handover makes its file a mirror even while it is down.
    /// `all` are the shard's mirrors if this is a change in a running mirror, and otherwise none.
    State {
        of: ReplicaId,
        is_complete: bool,
        all: Vec<ReplicaId>,
    },
    /// A replica has started, and cannot read the state in its file.
    Damaged {
        of: ReplicaId,
    },
    /// The operator is told that the log is copied through this op.
    Copied {
        forks: usize,
        op: u64,
    },
    /// The operator is told of a copied op or a lag. `holders` are the mirrors that have answered, and have had that op.
    Status {
        copied: u64,
        holders: usize,
        members: usize,
    },
    /// A member has sent a mirror an entry as committed, although no member has executed it.
    SentUncommitted {
        op: u64,
        by: ReplicaId,
    },
    /// A replica runs on a log that continues the one before it from this op.
    Forked {
        forks: usize,
        op: u64,
    },
    /// A mirror has answered a read, this long after the regions were cut apart.
    Answered {
        after: Duration,
    },
    /// A member has executed the handover at this op.
    Sealed {
        forks: usize,
        op: u64,
        by: ReplicaId,
    },
    /// The operator orders the fork that begins this log, from members that may have less than the mirrors.
    Recovered {
        forks: usize,
    },
    /// A file was made a mirror, at least in part. Its intact log now ends at `head`.
    Converted {
        file: StoredLog,
        head: u64,
    },
    /// A file that is ahead of a fork was kept, and an empty mirror has taken its place.
    KeptAside {
        file: StoredLog,
    },
    /// A mirror's file was given to a member of a fork. Its intact log now ends at `head`.
    Reused {
        file: StoredLog,
        head: u64,
    },
    Deleted {
        file: StoredLog,
    },
}

/// What a stopped replica's file has before it is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredLog {
    pub of: ReplicaId,
    pub is_mirror: bool,
    /// The log on which it last ran.
    pub forks: usize,
    /// The last op of its intact log.
    pub head: u64,
    /// The lowest op of the forks since it last ran.
    pub forked_at: Option<u64>,
}

/// What has been recorded of one process of a replica.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recorded {
    commit: u64,
    checkpoint: u64,
    is_complete: Option<bool>,
}

impl World<'_> {
    /// Observes a mirror after its turn.
    pub(crate) fn watch_mirror(&mut self, place: Place) {
        let id = self.id_at(place);
        let mut seen = Vec::new();
        for (_, replica) in self.processes[place].node.iter().flat_map(|node| node.replicas()) {
            self.watches[place].look_at_loads(id, replica, |what| seen.push(what));
        }
        seen.into_iter().for_each(|what| self.observe_at(place, what));

        // Corruption may strike the entries that it has copied.
        self.record_head(place);
    }

    /// The healed members of all shards, and their running mirrors.
    pub(crate) fn all_copies(&self) -> Vec<Place> {
        let mirrors = (0..self.processes.len()).filter(|place| self.is_copying(*place));
        self.all_core_members().into_iter().chain(mirrors).collect()
    }

    pub(crate) fn record_copy(&mut self, place: Place) {
        let ((shard, by), key) = (self.key_at(place), (place, self.processes[place].life));
        let Some(replica) = self.replica(place).filter(|it| it.observe().status != Status::Recovering) else {
            return;
        };
        let (state, is_mirror, routes) =
            (replica.observe(), replica.is_mirror(), &self.cluster.machines[self.host_of(place)].routes);
        let known = self.cluster.seen.copies.get(&key).copied();
        let plans = if known.is_none() { routes.forks_of(shard) } else { Vec::new() };
        let (forks, old) = known.unwrap_or((plans.len(), Recorded::default()));
        let is_complete = !state.transferring && !state.state_lost && state.op > 0;
        let mut events = Vec::from_iter(plans.last().map(|it| MirrorEvent::Forked { forks, op: it.fork.op }));
        // What a new shard has inherited is checked by the chain of its own entries.
        let own = |op| replica.committed(op).filter(|(header, _)| header.shard == shard.0);
        let executed = (old.commit + 1..=state.commit).filter_map(|op| Some((op, own(op)?.1)));
        events.extend(executed.map(|(op, digest)| MirrorEvent::Executed {
            forks,
            op,
            digest,
            by,
            is_mirror,
        }));
        if replica.is_sealed() && state.commit != old.commit {
            events.push(MirrorEvent::Sealed { forks, op: state.commit, by });
        }
        if state.checkpoint != old.checkpoint {
            events.push(MirrorEvent::Checkpoint {
                forks,
                op: state.checkpoint,
                root: state.checkpoint_digest,
            });
        }
        if old.is_complete != Some(is_complete) {
            if old.is_complete.is_none() && state.state_lost {
                events.push(MirrorEvent::Damaged { of: by });
            }
            let is_judged = is_mirror && old.is_complete.is_some();
            events.push(MirrorEvent::State {
                of: by,
                is_complete,
                all: routes.mirrors_of(shard).iter().filter(|_| is_judged).map(|it| it.id).collect(),
            });
        }
        let recorded =
            Recorded { commit: state.commit, checkpoint: state.checkpoint, is_complete: Some(is_complete) };
        self.cluster.seen.copies.insert(key, (forks, recorded));
        events.into_iter().for_each(|event| self.record(Record::Mirror(shard, event)));
    }

    /// The keys of a stopped replica's file.
    pub(crate) fn sealer_of(&mut self, place: Place) -> Sealer {
        self.read_keys(place);
        self.processes[place].sealing.clone().map(|it| it as Arc<dyn Sealing>)
    }

    /// The last op that a fork of a stopped replica's file would keep.
    pub(crate) fn stored_head(&mut self, place: Place) -> u64 {
        let sealing = self.sealer_of(place);
        let disk = self.processes[place].disk.as_ref().expect("replicas have disks");
        fork::assess(sealing, &mut |offset, into| disk.read_now(offset, into).is_ok()).map_or(0, |it| it.head)
    }

    /// `None` for a replica that has not been recorded, and for a mirror of the current log.
    pub(crate) fn stored_log(&mut self, place: Place) -> Option<StoredLog> {
        let (shard, of) = self.key_at(place);
        let (_, &(forks, _)) = self.cluster.seen.copies.iter().rfind(|(key, _)| key.0 == place)?;
        let plans = self.agent(self.host_of(place))?.directory().forks_of(shard);
        let forked_at = plans.iter().skip(forks).map(|it| it.fork.op).min();

        let zone = self.processes[place].disk.as_ref()?.beginning(SUPERBLOCK_ZONE);
        let is_mirror = Superblock::open(&zone).ok()?.members.is_mirror();
        if is_mirror && forked_at.is_none() {
            return None;
        }
        Some(StoredLog { of, is_mirror, forks, head: self.stored_head(place), forked_at })
    }

    /// Observes a frame that is being sent, if it is a mirror's answer or an entry for a mirror.
    pub(super) fn record_mirror_frame(&mut self, place: Place, to: Address, command: Command, bytes: &[u8]) {
        match command {
            Command::Answer => self.record_answer(place),
            // The edges' subscriptions may be from before the separation.
            Command::Committed if to == Address::Edge(self.console_id()) => self.record_answer(place),
            Command::Prepare => self.record_sent_entry(place, bytes),
            _ => {}
        }
    }

    fn record_sent_entry(&mut self, place: Place, bytes: &[u8]) {
        let Ok((frame, _)) = FrameHeader::ref_from_prefix(bytes) else { return };
        if frame.config.get() != OUTSIDE || frame.flags.get() & COMMITTED == 0 {
            return;
        }

        let (shard, by) = self.key_at(place);
        let op = frame.op.get();
        let member = self.replica(place).filter(|it| !it.is_mirror() && it.observe().commit < op);
        // What a new shard has inherited was executed by its source.
        let entry = member.and_then(|it| it.header(op)).filter(|it| it.shard == shard.0);
        if entry.is_some_and(|it| !self.has_executed(self.history_at(place), &it)) {
            self.record(Record::Mirror(shard, MirrorEvent::SentUncommitted { op, by }));
        }
    }

    fn record_answer(&mut self, place: Place) {
        if let Some(at) =
            self.cluster.seen.separated_at.filter(|_| self.replica(place).is_some_and(|it| it.is_mirror()))
        {
            self.record(Record::Mirror(
                self.shard_at(place),
                MirrorEvent::Answered { after: self.now.since(at) },
            ));
        }
    }
}

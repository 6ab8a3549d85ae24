//! What a run with a standby region records about each shard's members and mirrors.

use std::time::Duration;

use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::entry::Digest;

use super::record::Record;
use crate::world::World;
use crate::world::network::Place;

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
    /// The operator is told that the log is copied through this op.
    Copied {
        forks: usize,
        op: u64,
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
}

/// What has been recorded of one process of a replica.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recorded {
    commit: u64,
    checkpoint: u64,
    is_complete: Option<bool>,
}

impl World<'_> {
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
        if state.checkpoint != old.checkpoint {
            events.push(MirrorEvent::Checkpoint {
                forks,
                op: state.checkpoint,
                root: state.checkpoint_digest,
            });
        }
        if old.is_complete != Some(is_complete) {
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

    pub(crate) fn record_answer(&mut self, place: Place) {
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

//! Splits. The new shard gets a copy of its source's states, and each side keeps only its own rooms in all of them.
//!
//! Invariant: a moved room counts as having always been on its new shard, whose log is that of the source up to the
//! fence. So it does not matter in which round the model learns of a split.

use serde_json::Value;

use super::{Floors, NO_SHARD, Shards, Versions};
use crate::json::Members as _;
use crate::state::State;
use crate::{Verdict, require};

/// A split of the tenant that can no longer be cancelled.
#[derive(Clone, Copy, Debug)]
pub struct Split {
    pub from: u64,
    pub to: u64,
    /// The last op that both shards have.
    pub fence: u64,
    /// The first and the last bucket that move.
    pub buckets: (u16, u16),
    pub bucket_of: fn(&str) -> u16,
    /// The source keeps no bucket, so the new shard takes its place.
    pub moves_all: bool,
}

impl Split {
    /// Whether a room of the source moves. The empty name stands for revocations, profiles and blocks.
    fn moves(&self, room: &str) -> bool {
        let (first, last) = self.buckets;
        self.moves_all || (!room.is_empty() && (first..=last).contains(&(self.bucket_of)(room)))
    }
}

fn restrict(state: &mut State, keeps: impl Fn(&str) -> bool) {
    state.rooms.retain(|name, _| keeps(name));
    state.deleted.retain(|(name, _)| keeps(name));
    state.ended_global.retain(|name| keeps(name));
    state.direct_ids.retain(|_, id| keeps(id));
    state.keys.retain(|used| keeps(used.call.room()));
    state.revoked.retain(|_, _| keeps(""));
}

impl Shards {
    /// Applies those of the splits since the last fork that are new.
    pub(crate) fn follow(&mut self, splits: &[Split]) -> Verdict {
        for split in &splits[self.splits.len()..] {
            self.split(split)?;
            self.splits.push(*split);
        }
        Ok(())
    }

    fn split(&mut self, split: &Split) -> Verdict {
        let Some(source) = self.versions.get_mut(&split.from) else { return Ok(()) };
        let mut copy = Vec::from_iter(source.between(0, split.fence).cloned());

        for (name, room) in source.latest().rooms.iter().filter(|(name, _)| split.moves(name)) {
            let op = room.entries.last().map_or(room.epoch, |entry| entry.op);
            require!(op <= split.fence, "{name} was written at op {op}, after the fence of {split:?}");
        }

        copy.iter_mut().for_each(|state| restrict(state, |name| split.moves(name)));
        source.0.iter_mut().for_each(|state| restrict(state, |name| !split.moves(name)));

        // A promoted directory can finish a split again. A scene that began after the fence has nothing to copy, and may
        // already have written to the new shard through the other region.
        let heir = self.versions.entry(split.to).or_default();
        if copy.iter().any(|state| state.op > 0) {
            *heir = Versions(copy);
        }
        if split.moves_all {
            self.versions.remove(&split.from);
        }

        for (name, home) in &mut self.homes {
            if *home == split.from && split.moves(name) {
                *home = split.to;
            }
        }
        self.unite();
        Ok(())
    }

    /// The shard that now has what a result or an event shows of a room. Only up to the fence may that name the source.
    pub(crate) fn heir(&self, room: &str, shown: &Value) -> Verdict<u64> {
        let mut shard = shown.has_between("shard", NO_SHARD + 1, u64::MAX)?;
        for split in &self.splits {
            if split.from == shard && split.moves(room) {
                require!(shown.number("op") <= split.fence, "{shown} is after the fence of {split:?}");
                shard = split.to;
            }
        }
        Ok(shard)
    }

    /// Checks the `shard` of an event.
    pub(crate) fn check_shard(&self, room: &str, event: &Value) -> Verdict {
        let home = self.home(room);
        require!(self.heir(room, event)? == home, "`shard` is {}, expected {home}", event["shard"]);
        Ok(())
    }

    /// Adds the new shards to the shards and ops of a list that was read before their fences.
    pub(crate) fn add_heirs(&self, sources: &mut Vec<(u64, u64)>) {
        for split in &self.splits {
            let source = sources.iter().find(|(shard, op)| *shard == split.from && *op <= split.fence);
            let heir = source.map(|(_, op)| (split.to, *op));
            let is_listed = sources.iter().any(|(shard, _)| *shard == split.to);
            sources.extend(heir.filter(|_| !is_listed));
        }
    }

    /// A client's floor for a shard. It includes what the client has seen of that shard's log on its source.
    pub(crate) fn floor(&self, floors: &Floors, shard: u64) -> u64 {
        let origin = self.splits.iter().find(|split| split.to == shard);
        let inherited = origin.map_or(0, |split| self.floor(floors, split.from).min(split.fence));
        floors.of(shard).max(inherited)
    }

    /// Whether a split since the last fork has created this shard.
    pub(crate) fn is_new(&self, shard: u64) -> bool {
        self.splits.iter().any(|split| split.to == shard)
    }

    /// From now on, no reply may name a room's earlier shard.
    pub(crate) fn forget_splits(&mut self) {
        self.splits.clear();
    }
}

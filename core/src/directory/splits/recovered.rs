//! Shards that are recovered from a copy from before a split. Both sides can continue from such a copy of the source.
//!
//! Invariant: until a shard has given up the other side's rooms again, it answers no read. Those rooms are out of date
//! there, so a sweep could remove files that they still use.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use super::SplitStage;
use crate::chat::{Chat, Holding};
use crate::directory::Directory;
use crate::shard::lineage::{LogTail, Survivor};
use crate::shard::map::RANGES_ROOM;
use crate::shard::splits::Split;
use crate::types::ShardId;

impl Directory {
    /// The splits that have led to a shard, newest first.
    #[doc(hidden)]
    #[must_use]
    pub fn ancestry(&self, shard: ShardId) -> Vec<Split> {
        let open = self.open_split().filter(|it| it.stage == SplitStage::Decided && it.split.to == shard);
        let earlier = self.splitting.done.ancestry(open.map_or(shard, |it| it.split.from));
        open.map(|it| &it.split).into_iter().chain(earlier).copied().collect()
    }

    /// Whether a copy of a split's source still has the rooms that moved.
    #[doc(hidden)]
    #[must_use]
    pub fn predates(&self, copy: &Survivor, split: &Split) -> bool {
        (copy.forks_passed(&self.forks_of(split.from)), copy.head) <= (split.forks as usize, split.op)
    }

    /// This directory for a restore in which these shards begin empty, and so share no op with another side.
    #[doc(hidden)]
    #[must_use]
    pub fn with_empty_shards(&self, empty: &[ShardId]) -> Self {
        let mut directory = self.clone();
        for split in &mut directory.splitting.done.all {
            if empty.contains(&split.from) || empty.contains(&split.to) {
                split.op = 0;
            }
        }
        directory
    }

    /// What a fork of `shard` would keep of a copy of one of its ancestors.
    #[doc(hidden)]
    #[must_use]
    pub fn inherit(&self, shard: ShardId, ancestor: ShardId, copy: &Survivor) -> Survivor {
        let mut inherited = Survivor { tail: LogTail::default(), ..*copy };
        for split in self.ancestry(shard).iter().filter(|it| it.from >= ancestor) {
            let mut forks = self.forks_of(split.from);
            forks.truncate(split.forks as usize);
            inherited.committed = inherited.last_shared_op(&forks).min(split.op);
        }
        inherited
    }
}

/// A system room that names a shard's buckets.
pub(in crate::directory) struct RangeRoom {
    pub(in crate::directory) name: String,
    pub(in crate::directory) title: Option<String>,
}

/// The splits of a shard that has forked.
fn splits_to_repeat(directory: &Directory, shard: ShardId) -> impl Iterator<Item = &Split> {
    let own = directory.splits().iter().filter(move |it| it.from == shard || it.to == shard);
    own.filter(move |_| directory.forked_at(shard) > 0)
}

/// The next room that a shard needs before it can repeat its splits. A shard removes only the rooms of tenants whose
/// buckets its log names, and its copy may be older than a tenant or than the directory.
pub(in crate::directory) fn missing_range(
    directory: &Directory,
    shard: ShardId,
    chat: &Chat,
) -> Option<RangeRoom> {
    let first = splits_to_repeat(directory, shard).next()?;
    if !chat.has_ranges() {
        return Some(RangeRoom { name: RANGES_ROOM.into(), title: None });
    }

    // The split that has made this shard empties the ranges of all other tenants, so those of later splits follow it. A
    // tenant that has left needs a range too, or an edge that has missed its split would get empty lists.
    let is_first_pending = chat.holding(first.tenant).is_some_and(|it| it.split < first.to.0);
    let later = splits_to_repeat(directory, shard).filter(|_| !is_first_pending).map(|it| it.tenant);
    let mut tenants = [first.tenant].into_iter().chain(chat.tenants_without_range()).chain(later);
    let tenant = tenants.find(|it| chat.holding(*it).is_none() && directory.tenant(*it).is_some())?;
    let holding = Holding { buckets: directory.buckets_on(tenant, shard), split: 0, is_home: true };
    Some(RangeRoom { name: format!("{RANGES_ROOM}.{}", tenant.0), title: Some(holding.to_string()) })
}

/// Whether a shard's state has neither the fence nor the result of one of its splits.
pub(in crate::directory) fn has_missed_split(directory: &Directory, shard: ShardId, chat: &Chat) -> bool {
    let is_missed = |split: &Split| {
        chat.fence().to != split.to && chat.holding(split.tenant).is_some_and(|it| it.split < split.to.0)
    };
    splits_to_repeat(directory, shard).any(is_missed) || missing_range(directory, shard, chat).is_some()
}

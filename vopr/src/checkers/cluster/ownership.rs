//! The `cluster-ownership` checker (I59): only the shard that has a room's bucket creates or extends it, and every cached
//! log of the directory is a prefix of the longest with the same last recovery and as many compactions.

use std::collections::BTreeMap;

use io_sim::cluster::record::{ClientEvent, Record};
use tigerchat_core::directory::{Directory, DirectoryLog, SplitStage};
use tigerchat_core::shard::splits::Split;
use tigerchat_core::types::{ClusterId, ShardId, TenantId};

use super::{Checker, DIRECTORY, Run, bucket_of, require};

#[derive(Debug, Default)]
pub(super) struct Ownership {
    rooms: BTreeMap<(TenantId, String), ShardId>,
    longest: BTreeMap<(Option<ClusterId>, u64), Vec<u8>>,
    /// The splits whose new shard any version of the directory has let serve.
    serving: Vec<Split>,
}

impl Ownership {
    fn note_splits(&mut self, directory: &Directory) {
        for split in directory.splits() {
            if !self.serving.contains(split) {
                self.serving.push(*split);
            }
        }
    }

    /// Whether a split has given a room to this shard, in a change that a fork of the directory has lost. The lost side
    /// still follows that change, even if the new directory has cancelled the split.
    fn has_moved_unseen(&self, run: &Run, tenant: TenantId, room: &str, shard: ShardId) -> bool {
        let is_open = run.directory.open_split().is_some_and(|it| it.split.to == shard);
        let is_lost = run.forks.of_directory > 0 && run.directory.splits().iter().all(|it| it.to != shard);
        let moves_room = |split: &Split| {
            (split.tenant, split.to) == (tenant, shard)
                && run.owner(tenant, room) == Some(split.from)
                && (split.span.0..=split.span.1).contains(&(bucket_of(room) as u16))
        };
        (is_open || is_lost) && self.serving.iter().any(moves_room)
    }
}

fn check_owner(run: &Run, tenant: TenantId, room: &str, shard: ShardId) -> Result<(), String> {
    let owner = run.owner(tenant, room);
    require(owner == Some(shard), || {
        let owner = owner.map_or("no shard".into(), |owner| format!("shard {}", owner.0));
        format!("{room} of tenant {} is on shard {}, but belongs to {owner}", tenant.0, shard.0)
    })
}

/// The same for what may be from before a split.
fn check_any_owner(run: &Run, tenant: TenantId, room: &str, shard: ShardId) -> Result<(), String> {
    if run.owners(tenant, room).contains(&shard) { Ok(()) } else { check_owner(run, tenant, room, shard) }
}

impl Checker for Ownership {
    fn name(&self) -> &'static str {
        "cluster-ownership"
    }

    fn on_restore(&mut self) {
        *self = Self::default();
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        if let Record::Directory(directory) = record {
            self.note_splits(directory);
        }

        // A fork of the directory can lose the change that let a split's new shard serve, which is then made again.
        if let Record::Directory(directory) = record
            && run.forks.of_directory > 0
            && let Some(open) = directory.open_split().filter(|it| it.stage == SplitStage::Decided)
        {
            self.rooms.retain(|_, shard| *shard != open.split.to);
        }

        match record {
            Record::Room { shard, tenant, room } if self.has_moved_unseen(run, *tenant, room, *shard) => {
                Ok(())
            }
            Record::Room { shard, tenant, room } => {
                self.rooms.insert((*tenant, room.clone()), *shard);
                check_owner(run, *tenant, room, *shard)
            }
            // Only a split may give an existing room another owner.
            Record::Directory(_) => self
                .rooms
                .iter()
                .try_for_each(|((tenant, room), shard)| check_any_owner(run, *tenant, room, *shard)),
            Record::Client(user, ClientEvent::Received { room, shard, .. })
                if !self.has_moved_unseen(run, user.tenant, room, *shard) =>
            {
                check_any_owner(run, user.tenant, room, *shard)
            }
            // Each machine stores the same log, which is slow to decode.
            Record::Cached { log, .. } if self.longest.values().any(|longest| longest == log) => Ok(()),
            Record::Cached { machine, log } => {
                let decoded = DirectoryLog::decode(log).ok();
                // The lost side of a fork of the directory shows only in these copies.
                decoded.iter().for_each(|it| self.note_splits(it.directory()));

                let recovery =
                    decoded.as_ref().and_then(|it| Some(it.directory().forks_of(DIRECTORY).last()?.fork.id));
                let compactions = decoded.map_or(0, |it| it.compactions());
                let longest = self.longest.entry((recovery, compactions)).or_default();

                let differs = log.iter().zip(&*longest).position(|(ours, theirs)| ours != theirs);
                if let Some(offset) = differs {
                    return Err(format!(
                        "the directory's log on machine {machine} differs from another at byte {offset}"
                    ));
                }
                if log.len() > longest.len() {
                    longest.clone_from(log);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

//! The `cluster-ownership` checker (I59): only the shard that has a room's bucket creates or extends it, and every cached
//! log of the directory is a prefix of the longest with the same last recovery and as many compactions.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::cluster::record::{ClientEvent, Record};
use tigerchat_core::directory::{DirectoryLog, SplitStage};
use tigerchat_core::types::{ClusterId, ShardId, TenantId};

use super::{Checker, DIRECTORY, Run, bucket_of, require};

#[derive(Debug, Default)]
pub(super) struct Ownership {
    rooms: BTreeMap<(TenantId, String), ShardId>,
    longest: BTreeMap<(Option<ClusterId>, u64), Vec<u8>>,
    /// The new shards of the splits that any version of the directory has let serve.
    serving: BTreeSet<ShardId>,
}

impl Ownership {
    /// Whether the open split has given a room to this shard, in a change that a fork of the directory has lost. Edges on
    /// the lost side still follow that change.
    fn has_moved_unseen(&self, run: &Run, tenant: TenantId, room: &str, shard: ShardId) -> bool {
        run.directory.open_split().map(|it| it.split).is_some_and(|split| {
            (split.tenant, split.to) == (tenant, shard)
                && self.serving.contains(&shard)
                && run.owner(tenant, room) == Some(split.from)
                && (split.span.0..=split.span.1).contains(&(bucket_of(room) as u16))
        })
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
            self.serving.extend(directory.splits().iter().map(|it| it.to));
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
                self.serving.extend(decoded.iter().flat_map(|it| it.directory().splits()).map(|it| it.to));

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

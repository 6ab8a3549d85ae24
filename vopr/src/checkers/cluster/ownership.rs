//! The `cluster-ownership` checker (I59): a room exists on exactly one shard, the one that has its bucket, and every
//! cached log of the directory is a prefix of the longest.

use std::collections::BTreeMap;

use io_sim::cluster::record::{ClientEvent, Record};
use tigerchat_core::types::{ShardId, TenantId};

use super::{Checker, Run, require};

#[derive(Debug, Default)]
pub(super) struct Ownership {
    rooms: BTreeMap<(TenantId, String), ShardId>,
    longest: Vec<u8>,
}

fn check_owner(run: &Run, tenant: TenantId, room: &str, shard: ShardId) -> Result<(), String> {
    let owner = run.owner(tenant, room);
    require(owner == Some(shard), || {
        let owner = owner.map_or("no shard".into(), |owner| format!("shard {}", owner.0));
        format!("{room} of tenant {} is on shard {}, but belongs to {owner}", tenant.0, shard.0)
    })
}

impl Checker for Ownership {
    fn name(&self) -> &'static str {
        "cluster-ownership"
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Room { shard, tenant, room } => {
                self.rooms.insert((*tenant, room.clone()), *shard);
                check_owner(run, *tenant, room, *shard)
            }
            // No version may give an existing room another owner.
            Record::Directory(_) => self
                .rooms
                .iter()
                .try_for_each(|((tenant, room), shard)| check_owner(run, *tenant, room, *shard)),
            Record::Client(user, ClientEvent::Received { room, shard, .. }) => {
                check_owner(run, user.tenant, room, *shard)
            }
            Record::Cached { machine, log } => {
                let differs = log.iter().zip(&self.longest).position(|(ours, theirs)| ours != theirs);
                if let Some(offset) = differs {
                    return Err(format!(
                        "the directory's log on machine {machine} differs from another at byte {offset}"
                    ));
                }
                if log.len() > self.longest.len() {
                    self.longest.clone_from(log);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

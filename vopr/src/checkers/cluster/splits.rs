//! The `cluster-splits` checker (I67, I74): after a split no replica has a room or a body of another shard, and a cursor of
//! the change stream gives each entry once and in order. An edge that has missed a split gives no final answer about moved rooms.

use std::collections::BTreeMap;

use io_sim::cluster::record::{ClientEvent, Phase, Record, Snapshot};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;

use super::{Checker, Run, require};

#[derive(Debug, Default)]
pub(super) struct Splits {
    /// The room of each body.
    rooms: BTreeMap<String, (TenantId, String)>,
    /// The last entry of each room that the stream has given, and its tenant once it has been read to its end.
    streamed: BTreeMap<String, u64>,
    complete: Option<TenantId>,
    /// How often its reader has had to begin again.
    restarts: usize,
}

impl Splits {
    fn at_end(&mut self, run: &Run, end: &Snapshot) -> Result<(), String> {
        for replica in end.nodes.values().flat_map(|node| &node.replicas) {
            let foreign = replica
                .chains
                .keys()
                .find(|(tenant, room)| tenant.0 > 0 && run.owner(*tenant, room) != Some(replica.shard));
            require(foreign.is_none(), || format!("shard {} ends with {foreign:?}", replica.shard.0))?;
        }
        let complete = self.complete.take();
        end.rooms.iter().filter(|((tenant, _), _)| Some(*tenant) == complete).try_for_each(
            |((_, room), entries)| {
                let (given, head) = (self.streamed.get(room), entries.last().map(|it| &it.seq));
                require(given == head, || {
                    format!("the change stream has given {room} up to {given:?}, but its head is {head:?}")
                })
            },
        )
    }
}

impl Checker for Splits {
    fn name(&self) -> &'static str {
        "cluster-splits"
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Client(user, ClientEvent::Queued { room, body }) => {
                self.rooms.insert(body.clone(), (user.tenant, room.clone()));
            }
            Record::Client(user, ClientEvent::Changes { entries, is_last }) => {
                for (room, seq) in entries {
                    let last = self.streamed.insert(room.clone(), *seq).unwrap_or(0);
                    require(last + 1 == *seq, || {
                        format!("the change stream gives entry {seq} of {room} after {last}")
                    })?;
                }
                self.complete = (*is_last && run.phase == Phase::Listing).then_some(user.tenant);
            }
            Record::Client(user, ClientEvent::CursorReplaced) => {
                require(self.restarts < run.forks.all.len(), || {
                    format!("the cursor of {user} is refused without a new fork")
                })?;
                self.restarts += 1;
                self.streamed.clear();
            }
            Record::Cleared { shard, bodies } => {
                let is_foreign = |body: &&String| {
                    self.rooms
                        .get(*body)
                        .is_some_and(|(tenant, room)| run.owner(*tenant, room) != Some(*shard))
                };
                let foreign = bodies.iter().find(is_foreign);
                require(foreign.is_none(), || {
                    format!("after a split, a file of shard {} still has {foreign:?}", shard.0)
                })?;
            }
            Record::StrayRead { method, error } => {
                // The login may have failed.
                let is_open = error.is_some_and(|it| it.entry().temporary || it == ErrorCode::NotConnected);
                require(is_open, || {
                    format!(
                        "an edge that has missed a split gives `{method}` a final answer, with error {error:?}"
                    )
                })?;
            }
            Record::End(end) => self.at_end(run, end)?,
            _ => {}
        }
        Ok(())
    }
}

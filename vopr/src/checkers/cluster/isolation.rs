//! The `cluster-isolation` checker (I60): nothing crosses tenants, a dedicated shard has one tenant, and while one shard or
//! the directory is down, every other shard acknowledges its messages.

use std::collections::BTreeMap;
use std::time::Duration;

use io_sim::cluster::record::{ClientEvent, Entry, Phase, Record, User};
use tigerchat_core::types::{Instant, ShardId, TenantId};

use super::{Checker, Run, require};

/// The longest wait for an acknowledgement during another shard's outage. A client may have to reconnect in that time.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// By body, the unacknowledged messages of the outage that are for other shards.
    waiting: BTreeMap<String, Waiting>,
}

#[derive(Debug)]
struct Waiting {
    since: Instant,
    shard: ShardId,
    down: ShardId,
}

/// Bodies and titles begin with their tenant.
fn is_of(tenant: TenantId, text: &str) -> bool {
    text.trim_start_matches('"').starts_with(&format!("t{}/", tenant.0))
}

fn check_entry(tenant: TenantId, room: &str, entry: &Entry) -> Result<(), String> {
    require(!entry.is_message || is_of(tenant, &entry.body), || {
        format!("{room} of tenant {} shows another tenant's message {}", tenant.0, entry.body)
    })
}

fn check_dedicated(run: &Run) -> Result<(), String> {
    let tenants = &run.directory.tenants;
    for tenant in tenants.iter().filter(|tenant| tenant.is_dedicated) {
        let others = tenants.iter().filter(|other| other.id != tenant.id);
        if let Some(shard) =
            others.flat_map(|other| &other.shards).find(|shard| tenant.shards.contains(shard))
        {
            return Err(format!("shard {} is dedicated to tenant {}, but has another", shard.0, tenant.id.0));
        }
    }
    Ok(())
}

impl Isolation {
    fn on_client(&mut self, run: &Run, user: User, event: &ClientEvent) -> Result<(), String> {
        match (event, run.phase) {
            (ClientEvent::Queued { room, body }, Phase::Outage(down)) => {
                let shard = run.owner(user.tenant, room).filter(|shard| *shard != down);
                self.waiting
                    .extend(shard.map(|shard| (body.clone(), Waiting { since: run.now, shard, down })));
            }
            (ClientEvent::Acknowledged { body, .. }, _) => drop(self.waiting.remove(body)),
            // The shard has answered. `cluster-delivery` judges whether a fork has lost the room.
            (ClientEvent::Missing { what, .. }, _) => self.waiting.retain(|body, _| !what.starts_with(body)),
            (ClientEvent::Received { room, entry, .. }, _) => check_entry(user.tenant, room, entry)?,
            (ClientEvent::Listed { rooms, .. }, _) => {
                if let Some(foreign) = rooms.iter().find(|listed| !is_of(user.tenant, &listed.title)) {
                    return Err(format!("the rooms of {user} include {}, of another tenant", foreign.title));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Checker for Isolation {
    fn name(&self) -> &'static str {
        "cluster-isolation"
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        if let Some((body, late)) = self.waiting.iter().find(|(_, it)| run.now.since(it.since) > WAIT_MAX) {
            let (shard, down) = (late.shard.0, late.down.0);
            return Err(format!(
                "shard {shard} has not acknowledged {body} in {WAIT_MAX:?}, while only shard {down} is down"
            ));
        }
        match record {
            Record::Phase(_) => {
                self.waiting.clear();
                Ok(())
            }
            Record::Client(user, event) => self.on_client(run, *user, event),
            Record::Directory(_) => check_dedicated(run),
            Record::End(end) => end.rooms.iter().try_for_each(|((tenant, room), entries)| {
                entries.iter().try_for_each(|entry| check_entry(*tenant, room, entry))
            }),
            _ => Ok(()),
        }
    }
}

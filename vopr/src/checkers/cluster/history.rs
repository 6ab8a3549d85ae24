//! The `cluster-history` checker (I65): no position of a room has two values, unless its clients were notified, and no
//! node replaces a missing file with an empty one.

use std::collections::BTreeMap;

use io_sim::cluster::record::{ClientEvent, Entry, Record, Snapshot, User};
use tigerchat_core::client::Discontinuity;
use tigerchat_core::types::TenantId;

use super::{Checker, Run, require};

/// A cluster id as clients see it, a tenant, a room and a sequence number.
type Position = (String, TenantId, String, u64);

#[derive(Debug, Default)]
pub(super) struct History {
    /// The cluster id of each client's connection.
    clusters: BTreeMap<User, String>,
    /// Every message has another body, and clients verify the chain, so a body stands for its chain value.
    bodies: BTreeMap<Position, String>,
    /// What each subscriber has received and has not been told to drop.
    shown: BTreeMap<(User, String), Vec<Entry>>,
}

impl History {
    fn place(&mut self, user: User, room: &str, seq: u64, body: &str) -> Result<(), String> {
        let cluster = self.clusters.get(&user).cloned().unwrap_or_default();
        let known =
            self.bodies.entry((cluster, user.tenant, room.into(), seq)).or_insert_with(|| body.into());
        require(known == body, || {
            format!("{user} got {body} as entry {seq} of {room}, which is {known} under the same cluster id")
        })
    }

    fn on_client(&mut self, user: User, event: &ClientEvent) -> Result<(), String> {
        match event {
            ClientEvent::Cluster { id } => drop(self.clusters.insert(user, id.clone())),
            ClientEvent::Acknowledged { room, body, seq } => self.place(user, room, *seq, body)?,
            ClientEvent::Received { room, entry, .. } if entry.is_message => {
                self.place(user, room, entry.seq, &entry.body)?;
                self.shown.entry((user, room.clone())).or_default().push(entry.clone());
            }
            ClientEvent::Discontinued { room, cause: Discontinuity::Retracted { from } } => {
                self.shown.entry((user, room.clone())).or_default().retain(|entry| entry.seq < *from);
            }
            ClientEvent::Discontinued { room, .. } | ClientEvent::Unsubscribed { room } => {
                self.shown.remove(&(user, room.clone()));
            }
            _ => {}
        }
        Ok(())
    }

    fn at_end(&self, snapshot: &Snapshot) -> Result<(), String> {
        let has = |tenant: TenantId, room: &String, seq: u64, body: &str| {
            let mut entries = snapshot.rooms.get(&(tenant, room.clone())).into_iter().flatten();
            entries.any(|entry| entry.seq == seq && entry.body == body)
        };
        for ((user, room), entries) in &self.shown {
            let lost = entries.iter().find(|entry| !has(user.tenant, room, entry.seq, &entry.body));
            require(lost.is_none(), || format!("{user} was not notified that {room} has lost {lost:?}"))?;
        }
        Ok(())
    }
}

impl Checker for History {
    fn name(&self) -> &'static str {
        "cluster-history"
    }

    fn check(&mut self, _: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Client(user, event) => self.on_client(*user, event)?,
            Record::FormattedAgain { node, shard, replica } => {
                return Err(format!(
                    "node {} has formatted the missing replica {} of shard {}",
                    node.0, replica.0, shard.0
                ));
            }
            Record::End(snapshot) => self.at_end(snapshot)?,
            _ => {}
        }
        Ok(())
    }
}

//! The `cluster-history` checker (I65): no position of a room has two values, unless its clients were notified.
//!
//! It is the only checker that continues through an accident, in which acknowledged messages may be lost.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::cluster::record::{ClientEvent, Entry, Phase, Record, Snapshot, User};
use tigerchat_core::types::{ShardId, TenantId};

use super::{Checker, Run, require};

/// The lowest replica id of a recovered shard.
const RECOVERED: u16 = 100;

/// A cluster id as clients see it, a tenant, a room and a sequence number.
type Position = (String, TenantId, String, u64);

#[derive(Debug, Default)]
pub(super) struct History {
    /// The cluster id of each client's connection.
    clusters: BTreeMap<User, String>,
    /// Every message has another body, and clients verify the chain, so a body stands for its chain value.
    bodies: BTreeMap<Position, String>,
    /// The messages from before the accident, which every replica had.
    safe: Vec<Position>,
    /// The shards whose data the operator has given up.
    emptied: BTreeSet<ShardId>,
    /// What each subscriber has received since it was last notified of a break.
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
            ClientEvent::Interrupted { room } | ClientEvent::Unsubscribed { room } => {
                self.shown.remove(&(user, room.clone()));
            }
            _ => {}
        }
        Ok(())
    }

    fn at_end(&self, run: &Run, snapshot: &Snapshot) -> Result<(), String> {
        let has = |tenant: TenantId, room: &String, seq: u64, body: &str| {
            let mut entries = snapshot.rooms.get(&(tenant, room.clone())).into_iter().flatten();
            entries.any(|entry| entry.seq == seq && entry.body == body)
        };
        for ((user, room), entries) in &self.shown {
            let lost = entries.iter().find(|entry| !has(user.tenant, room, entry.seq, &entry.body));
            require(lost.is_none(), || format!("{user} was not notified that {room} has lost {lost:?}"))?;
        }
        for (position @ (_, tenant, room, seq), body) in &self.bodies {
            let shard = run.owner(*tenant, room).and_then(|shard| run.directory.shards.get(&shard));
            let is_given_up = shard.is_some_and(|it| self.emptied.contains(&it.id));
            let may_be_lost = shard.is_some_and(|it| it.highest.0 >= RECOVERED)
                && (is_given_up || self.safe.binary_search(position).is_err());
            require(may_be_lost || has(*tenant, room, *seq, body), || {
                format!("entry {seq} of {room}, {body}, is lost")
            })?;
        }
        let mut chains = BTreeMap::new();
        snapshot.nodes.values().flat_map(|node| &node.replicas).try_for_each(|replica| {
            let first = chains.entry(replica.shard).or_insert(&replica.chains);
            require(**first == replica.chains, || {
                format!("the replicas of shard {} have different chains", replica.shard.0)
            })
        })
    }
}

impl Checker for History {
    fn name(&self) -> &'static str {
        "cluster-history"
    }

    fn covers_accidents(&self) -> bool {
        true
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Client(user, event) => self.on_client(*user, event)?,
            Record::Phase(Phase::Accident) => self.safe = self.bodies.keys().cloned().collect(),
            Record::RestartedEmpty(shard) => _ = self.emptied.insert(*shard),
            Record::Unsettled { placement, clients } if run.phase.is_accident() => {
                return Err(format!("the cluster did not come back: {placement:?} {clients:?}"));
            }
            Record::End(snapshot) if run.phase.is_accident() => self.at_end(run, snapshot)?,
            _ => {}
        }
        Ok(())
    }
}

//! Changes to the cluster: the directory's map of shards, and the forks of recovered shards.
//!
//! Invariant: nothing that the edge or a connection has learned from a shard outlives that shard's fork.

use alloc::vec::Vec;

use super::Edge;
use crate::edge::api::{Detail, Forks, Output, Refusal};
use crate::edge::auth::User;
use crate::edge::codec::{Encoding, Format};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, Transport};
use crate::order::Collect as _;
use crate::shard::lineage::Lineage;
use crate::shard::map::ShardMap;
use crate::shard::splits::Split;
use crate::types::{Address, ClusterId, ConnectionId, Now};

impl Edge {
    /// Makes the edge serve the shards of a directory, or updates what it knows of them. Clients of a tenant that had
    /// other shards before, except through splits, are asked to reconnect in the next turn.
    pub fn set_shard_map(&mut self, now: Now, map: ShardMap) {
        self.env.now = now;
        let differs = |old: &ShardMap| {
            (&old.tenants, old.is_migrating, old.is_standby)
                != (&map.tenants, map.is_migrating, map.is_standby)
        };
        let is_rerouted = self.env.routing.map().is_none_or(differs);
        let (routing, known) = (&self.env.routing, self.env.routing.splits());
        // An edge without a map may have had a tenant on the wrong shard.
        let is_followed = |it: &&Split| routing.map().is_some_and(|old| old.tenants.contains_key(&it.tenant));
        let splits: Vec<Split> = map
            .splits
            .all
            .strip_prefix(&known.all[..])
            .unwrap_or_default()
            .iter()
            .filter(is_followed)
            .copied()
            .collect();
        if is_rerouted {
            let moves = |user: &User| {
                routing.shards_of(user.tenant) != map.shards_of(user.tenant)
                    && splits.iter().all(|it| it.tenant != user.tenant)
            };
            for connection in self.connections.select(&|client| client.user().is_some_and(moves)) {
                self.close_with(connection, ErrorCode::GoingAway, CloseCode::GOING_AWAY);
            }
        }
        let old = self.env.routing.replace_map(map);
        self.shards.iter_mut().for_each(|shard| shard.upstream.on_map(&self.env, old.as_ref()));
        splits.into_iter().for_each(|split| self.follow_split(split));
        if is_rerouted {
            self.place_webhooks();
            self.shards.open_needed(&self.env, &self.rooms, self.signals.copies_events());
        }
    }

    /// Names the replicas on the edge's node. It takes their shards' feeds from them whenever they keep up.
    pub fn set_local_replicas(&mut self, replicas: Vec<Address>) {
        self.env.local_replicas = replicas;
    }

    /// Gives each shard the webhooks of its tenants.
    pub(super) fn place_webhooks(&mut self) {
        for &shard in self.webhooks.configured().iter().flat_map(|it| self.env.routing.shards_of(it.tenant)) {
            self.shards.open(&self.env, &self.rooms, shard);
        }
        self.each_shard(|edge, shard| edge.sender(shard).place());
    }

    /// Gives the edge the cluster's forks. For each new one, it forgets what it knew of that shard, and closes the
    /// connections of the shard's tenants in the next turn. [`Self::set_shard_map`] must name the new replicas before
    /// that turn.
    pub fn set_lineage(&mut self, now: Now, lineage: Lineage) {
        if lineage == *self.env.lineage() {
            return;
        }
        let (old, new, seen) = (self.env.lineage().forks(), lineage.forks(), self.env.cluster());
        // A directory that was itself recovered may have forgotten forks.
        let differing = old.iter().chain(new).filter(|fork| old.contains(fork) != new.contains(fork));
        let forked = differing.map(|fork| fork.shard).collect_set();
        self.env.now = now;
        self.env.set_lineage(lineage);
        self.sweeps.reset();
        let is_concerned =
            |user: &User| self.env.routing.shards_of(user.tenant).iter().any(|id| forked.contains(id));
        for connection in self.connections.select(&|client| client.user().is_some_and(is_concerned)) {
            self.end_at_fork(connection, seen);
        }
        for shard in forked {
            self.shards.forget(&self.env, &self.rooms, shard);
            self.deletions.on_fork(shard, now.mono);
        }
        self.place_webhooks();
    }

    /// A client that presents its `cluster` when it reconnects gets error 14008 then. The others get it now.
    fn end_at_fork(&mut self, connection: ConnectionId, seen: ClusterId) {
        let Format { transport, encoding, .. } = self.connections[&connection].format();
        let why = CloseCode::GOING_AWAY;
        match (transport, encoding) {
            (Transport::Http, _) => self.close_with(connection, ErrorCode::OutcomeUnknown, why),
            (Transport::Line, _) | (_, Encoding::ProtobufStream) => {
                self.send_replaced(connection, 0, self.env.lineage().since(self.env.config.cluster, seen));
                self.close(connection, why);
            }
            _ => self.close_with(connection, Refusal::recovered(ErrorCode::GoingAway), why),
        }
    }

    /// Sends error 14008 with the current id, and with the forks that led to it if there are any.
    pub(super) fn send_replaced(&mut self, to: ConnectionId, id: u64, forks: Option<Forks>) {
        let error = ErrorCode::ClusterReplaced;
        let refusal = if forks.is_some() { Refusal::recovered(error) } else { error.into() };
        let replacement = Detail::Replaced { cluster: self.env.cluster(), forks };
        self.connections.send(&mut self.env, to, &Output::Error(id, &refusal, Some(&replacement)));
    }
}

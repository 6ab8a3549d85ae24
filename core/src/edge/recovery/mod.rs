//! The forks of recovered shards, and the cluster id that clients see.
//!
//! Invariant: nothing that the edge or a connection has learned from a shard outlives that shard's fork.

mod position;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

pub(super) use self::position::{Origin, PositionCheck};
use super::Edge;
use super::connection::Connection;
use super::framing::Encoding;
use super::refusal::Refusal;
use super::shards::Upstream;
use super::text::{self, member};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::shard::lineage::Lineage;
use crate::types::{Address, ClusterId, ConnectionId, Now, ShardId, TenantId};

const RECOVERED: &str = "a shard was recovered, and its latest entries may be lost";

impl Edge {
    /// Gives the edge the cluster's forks. For each new one, it forgets what it knew of that shard, and closes the
    /// connections of the shard's tenants in the next turn. [`Self::set_shard_map`] must name the new replicas before
    /// that turn.
    pub fn set_lineage(&mut self, now: Now, lineage: Lineage) {
        if lineage == self.lineage {
            return;
        }
        let (old, new, seen) = (self.lineage.forks(), lineage.forks(), self.cluster);
        // A directory that was itself recovered may have forgotten forks.
        let differing = old.iter().chain(new).filter(|fork| old.contains(fork) != new.contains(fork));
        let forked: BTreeSet<ShardId> = differing.map(|fork| fork.shard).collect();
        (self.now, self.cluster) = (now, lineage.cluster(self.config.cluster));
        self.lineage = lineage;

        let is_concerned = |client: &Connection| {
            client.user.iter().flat_map(|user| self.shards_of(user.tenant)).any(|id| forked.contains(id))
        };
        let concerned: Vec<ConnectionId> =
            self.connections.iter().filter(|(_, client)| is_concerned(client)).map(|(id, _)| *id).collect();
        let mut effects = core::mem::take(&mut self.deferred);
        concerned.into_iter().for_each(|connection| self.end_at_fork(connection, seen, &mut effects));
        self.deferred = effects;
        forked.into_iter().for_each(|shard| self.forget_shard(shard));
        self.place_webhooks();
    }

    /// A client that presents its `cluster` when it reconnects gets error 14008 then. The others get it now.
    fn end_at_fork(&mut self, connection: ConnectionId, seen: ClusterId, effects: &mut EdgeEffects) {
        let client = &self.connections[&connection];
        match (client.transport, client.encoding) {
            (Transport::Http, _) => self.send_error(connection, 0, ErrorCode::OutcomeUnknown, effects),
            (Transport::Line, _) | (_, Encoding::ProtobufStream) => {
                let forks = self.lineage.since(self.config.cluster, seen);
                self.send_replaced((connection, 0), forks.as_ref(), effects);
            }
            _ => self.send_error(connection, 0, Refusal::because(ErrorCode::GoingAway, RECOVERED), effects),
        }
        self.close(connection, CloseCode::GOING_AWAY, effects);
    }

    /// The forks since a client saw the id `seen`, or `None` if that is another cluster's.
    pub(super) fn forks_since(
        &self,
        tenant: TenantId,
        seen: ClusterId,
    ) -> Result<Option<BTreeMap<ShardId, u64>>, Refusal> {
        let forks = self.lineage.since(self.config.cluster, seen);
        let is_silent =
            |shard: &Upstream| !shard.session.has_answered(self.now.mono, self.timeouts.primary_silent);
        // The id may be that of a fork which another edge has learned first.
        if forks.is_none() && self.shards_of(tenant).iter().filter_map(|id| self.upstream(*id)).any(is_silent)
        {
            let cause = "the edge does not know this cluster id, and cannot reach a shard";
            return Err(Refusal::because(ErrorCode::Behind, cause));
        }
        Ok(forks)
    }

    /// Sends error 14008 with the current id, and with the forks that led to it if there are any.
    pub(super) fn send_replaced(
        &mut self,
        (connection, id): (ConnectionId, u64),
        forks: Option<&BTreeMap<ShardId, u64>>,
        effects: &mut EdgeEffects,
    ) {
        let (error, cluster) = (ErrorCode::ClusterReplaced, self.cluster);
        self.measures.refusals[error.index()] += 1;
        let write = |out: &mut Vec<u8>, transport| {
            forks.map_or(error.into(), |_| Refusal::because(error, RECOVERED)).write(out, transport, id);
            if transport == Transport::Line {
                return;
            }
            out.truncate(out.len() - "}}".len());
            text::cluster(out, cluster);
            if let Some(forks) = forks {
                member(out, "forks").push(b'[');
                for (shard, op) in forks {
                    text::item(out).push(b'{');
                    text::number(member(out, "shard"), shard.0.into());
                    text::big(member(out, "op"), *op);
                    out.push(b'}');
                }
                out.push(b']');
            }
            text::text(out, "}}");
        };
        self.frame_for(connection, write, effects);
    }

    /// Whether a sender may belong to a group that the current shard had before a fork.
    pub(super) fn is_from_before_fork(&self, from: Address) -> bool {
        let session = &self.shard.session;
        self.lineage.forks().iter().any(|fork| fork.shard == self.shard.id)
            && session.replicas.iter().all(|replica| session.address(*replica) != from)
    }
}

/// The id of the fork that an op belongs to, which tells it from a lost op with the same number. Later forks that keep the
/// op do not change it.
pub(super) fn cluster_at(lineage: &Lineage, shard: ShardId, op: u64) -> Option<ClusterId> {
    lineage.forks().iter().rfind(|fork| fork.shard == shard && fork.op < op).map(|fork| fork.id)
}

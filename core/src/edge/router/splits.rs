//! An edge's part in a split: its clients stay connected, and their rooms continue on the new shard.
//!
//! Invariant: a list of a tenant's rooms or changes uses a shard's answer only if both know the same splits. Otherwise it
//! would miss the moved rooms, or have them twice.

use super::Edge;
use super::clients::inbox_user;
use crate::edge::shards::Shard;
use crate::edge::upstream::{Answer, Purpose, Read};
use crate::errors::ErrorCode;
use crate::shard::splits::Split;
use crate::types::ShardId;

impl Edge {
    /// Acts on a split that the map has just brought, perhaps together with later ones.
    #[cold]
    pub(super) fn follow_split(&mut self, Split { tenant, from, to, op, .. }: Split) {
        let [stays, serves] = [from, to].map(|it| self.env.routing.shards_of(tenant).contains(&it));
        let has_source = self.shards.upstream(from).is_some();
        for connection in
            self.connections.select(&|client| inbox_user(client).is_some_and(|it| it.tenant == tenant))
        {
            let Some(user) = self.connections[&connection].user() else { continue };
            if serves {
                let Shard { inboxes, upstream, .. } = self.shards.open(&self.env, &self.rooms, to);
                inboxes.watch(upstream, connection, user);
                inboxes.listed(user);
            }
            if has_source {
                for room in self.shards.get_mut(from).inboxes.rooms_of(connection, user) {
                    let Some(shard) = self.env.routing.route(tenant, &room).ok().filter(|it| *it != from)
                    else {
                        continue;
                    };
                    self.shards.get_mut(from).inboxes.give_up(connection, user, &room);
                    self.shards.open(&self.env, &self.rooms, shard).inboxes.take_over(user, &room);
                }
            }
            if has_source && !stays {
                self.shards.get_mut(from).inboxes.unwatch(connection, user);
            }
        }
        for room in self.rooms.on(from, tenant) {
            if let Some(shard) =
                self.env.routing.route(tenant, &self.rooms.name(room)).ok().filter(|it| *it != from)
            {
                self.fanout(from).give_up_room(room);
                self.open(shard);
                self.fanout(shard).take_over_room(room, op);
            }
        }
        self.block_copies.interrupt();
        self.polls.interrupt(tenant, self.env.now.mono);
    }

    /// Whether a read must be repeated, because the edge or the replica has yet to learn of a split. It is an error if the
    /// read is older than one that the edge knows.
    pub(super) fn awaits_split(
        &self,
        shard: ShardId,
        at: usize,
        Answer { head, .. }: &Answer<'_>,
    ) -> Result<bool, ErrorCode> {
        let Some(&Read { connection, purpose, split, .. }) =
            self.shards.upstream(shard).map(|it| it.reads.get(at))
        else {
            return Ok(false);
        };
        let has_moved = head.error == Some(ErrorCode::WrongShard);
        Ok(match (split, purpose, connection) {
            (Some((tenant, split)), ..) if split != self.env.routing.splits().last(tenant, shard) => {
                return Err(ErrorCode::Behind);
            }
            (Some((_, split)), ..) => has_moved || head.epoch != u64::from(split),
            (_, Purpose::Roster { .. }, _) => has_moved,
            (_, Purpose::Subscription { room }, Some(connection)) if has_moved => {
                self.connections[&connection].cursors.of(room).is_some_and(|it| it.is_open())
            }
            _ => false,
        })
    }
}

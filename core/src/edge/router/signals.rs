//! The way of a signal, which the shard never sees, to the edge's batch.
//!
//! Invariant: a signal is accepted only if its sender's state in the room is known. If the edge does not follow that
//! user, or has not caught up with them, it asks the shard.

use super::Edge;
use crate::edge::api::{Reply, ReplyTo, Served};
use crate::edge::auth::User;
use crate::edge::fanout::may_signal;
use crate::edge::shards::Shard;
use crate::edge::upstream::Answer;
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::people::Personal;
use crate::wire::rooms::{Membership, RoomInfo};

impl Edge {
    pub(super) fn signal(
        &mut self,
        shard: ShardId,
        to: ReplyTo,
        user: &User,
        room: &str,
        body: &str,
    ) -> Served {
        let (Shard { inboxes, upstream, .. }, client) =
            (self.shards.get_mut(shard), &self.connections[&to.connection]);
        let subscription = self.rooms.subscription(client, room).filter(|it| it.is_open());
        let confirmed = subscription.ok_or(ErrorCode::NotSubscribed)?.confirmed;
        let is_known = client.user() == Some(user)
            && upstream.feed.last_seen() >= confirmed
            && inboxes.knows(upstream, user);
        if user.is_admin || upstream.support.lacks_rooms() {
            self.accept_signal(shard, to, (user, None), room, body)
        } else if is_known && inboxes.is_blocked(user, room) {
            Err(ErrorCode::Blocked.into())
        } else if is_known {
            let state = inboxes.state(user, room);
            self.accept_signal(shard, to, (user, state), room, body)
        } else {
            self.call(shard, to, user, room).check_signal(body)
        }
    }

    pub(super) fn resume_signal(
        &mut self,
        shard: ShardId,
        to: ReplyTo,
        (user, room, body): (&User, &str, &str),
        Answer { head, mut items, .. }: Answer<'_>,
    ) -> Served {
        let state = match head.error {
            // The shard has no members yet.
            Some(ErrorCode::Malformed | ErrorCode::UpgradePending) => None,
            Some(error) => return Err(error.into()),
            None => Some(RoomInfo::decode(&mut items).map_err(|_| ErrorCode::Internal)?.state),
        };
        if Personal::decode(&mut items).is_ok_and(|personal| personal.is_blocked) {
            return Err(ErrorCode::Blocked.into());
        }
        self.accept_signal(shard, to, (user, state), room, body)
    }

    /// The reply says only that the signal was accepted.
    fn accept_signal(
        &mut self,
        shard: ShardId,
        to: ReplyTo,
        (user, state): (&User, Option<Membership>),
        room: &str,
        body: &str,
    ) -> Served {
        state.map_or(Ok(()), |state| may_signal(&state, self.env.now))?;
        self.signals.accept(&mut self.env, &mut self.shards.get_mut(shard).signals, user, (room, body))?;
        self.reply(to, &Reply::Empty)
    }
}

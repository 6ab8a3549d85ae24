//! The end of a subscriber's access: by a removal, a ban, the room's deletion or a new token.
//!
//! Invariant: a subscription outlives an event that withdraws its user's access only if the shard has confirmed
//! that access at a later op (I28, H56).

use alloc::vec::Vec;

use super::Fanout;
use crate::edge::auth::User;
use crate::edge::cursors::SubscriptionState;
use crate::errors::ErrorCode;
use crate::types::{ConnectionId, TenantId};
use crate::wire::rooms::{Role, ShardEvent};

impl Fanout<'_> {
    /// Ends the subscriptions that an event of the feed forbids.
    pub(crate) fn enforce(&mut self, event: &ShardEvent<'_>, op: u64) {
        match *event {
            ShardEvent::Member { tenant, room, user, state, may_read: false } => {
                let error = if state.role == Role::Banned { ErrorCode::Banned } else { ErrorCode::NotMember };
                self.end_subscriptions((tenant, room), op, &|it| *it.name == *user && !it.is_admin, error);
            }
            ShardEvent::Deleted { tenant, room, .. } => {
                self.end_subscriptions((tenant, room), op, &|_| true, ErrorCode::RoomDeleted);
            }
            _ => {}
        }
    }

    /// Ends a subscription that the connection's new token does not allow.
    pub(crate) fn forbid(&mut self, connection: ConnectionId, at: usize) {
        match self.connections.subscription(connection, at).map(|one| one.state) {
            Some(SubscriptionState::Opening { id, .. }) => {
                self.unsubscribe(connection, at);
                self.connections.refuse(self.env, connection, id, ErrorCode::Forbidden);
            }
            _ => self.resync(connection, at, (ErrorCode::Forbidden, 0)),
        }
    }

    /// Moves a subscription to the connection's new user. The shard must confirm it before it continues.
    pub(crate) fn change_user(&mut self, connection: ConnectionId, at: usize, old: &User, new: &User) {
        self.count_user(connection, at, &old.name, false);
        self.count_user(connection, at, &new.name, true);
        let subscription = self.connections.subscription(connection, at);
        let Some(subscription) = subscription.filter(|_| self.upstream.support.has_members()) else { return };
        if subscription.is_open() {
            (subscription.state, subscription.confirmed) = (SubscriptionState::CatchingUp, 0);
        }
        self.repeat_page(connection, at);
    }

    /// Drops a subscription's read, if it has one, and starts another.
    fn repeat_page(&mut self, connection: ConnectionId, at: usize) {
        self.drop_page(connection, at);
        self.upstream.reads.forget_page(connection, at);
        self.connections.touch(connection);
    }

    /// Ends the chosen clients' subscriptions to a room that were confirmed before `op`. One that is still opening
    /// asks again, because its answer may be older.
    fn end_subscriptions(
        &mut self,
        (tenant, room): (TenantId, &str),
        op: u64,
        is_chosen: &dyn Fn(&User) -> bool,
        error: ErrorCode,
    ) {
        let Some(at) = self.rooms.find_on(self.upstream.id, tenant, room) else { return };
        let subscribers = self.rooms.get(at).into_iter().flat_map(|room| room.subscribers.iter().copied());
        let chosen: Vec<ConnectionId> =
            subscribers.filter(|id| self.connections[id].user().is_some_and(is_chosen)).collect();

        // The queued entries precede the event. A backlog for a whole large room is too much for one turn.
        let ends_large_room = error == ErrorCode::RoomDeleted && chosen.len() > self.env.slicing.size;
        if !ends_large_room || self.queued_size(at) <= self.burst_max() {
            self.deliver_queued(at, &chosen);
        }

        for connection in chosen {
            let Some(subscription) = self.connections.subscription(connection, at) else { continue };
            if !subscription.is_open() {
                self.repeat_page(connection, at);
            } else if subscription.confirmed < op {
                self.resync(connection, at, (error, 0));
            }
        }
    }
}

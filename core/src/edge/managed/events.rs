//! The feed's events of release 2, and the subscriptions that they end.
//!
//! Invariant: a subscription outlives an event that withdraws its user's access only if the shard has confirmed
//! that access at a later op (I28, H56).

use alloc::vec::Vec;

use crate::edge::Edge;
use crate::edge::connection::{Connection, SubscriptionState};
use crate::edge::reads::Purpose;
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::{ConnectionId, TenantId};
use crate::wire::rooms::{Role, ShardEvent};

impl Edge {
    pub(in crate::edge) fn on_shard_event(
        &mut self,
        event: ShardEvent<'_>,
        op: u64,
        effects: &mut EdgeEffects,
    ) {
        self.shard.inboxes.apply(&event, op);
        match event {
            ShardEvent::Member { tenant, room, user, state, may_read } => {
                self.shard.support.has_members = true;
                self.follow_new_room((tenant, user), room, op);
                let error = if state.role == Role::Banned { ErrorCode::Banned } else { ErrorCode::NotMember };
                let is_theirs = |client: &Connection| {
                    client.user.as_ref().is_some_and(|it| *it.name == *user && !it.is_admin)
                };
                if !may_read {
                    self.end_subscriptions((tenant, room), op, is_theirs, error, effects);
                }
            }
            ShardEvent::Deleted { tenant, room, .. } => {
                self.end_subscriptions((tenant, room), op, |_| true, ErrorCode::RoomDeleted, effects);
            }
            ShardEvent::Revoked { tenant, user, before_ms } => {
                self.note_revocation(tenant, Some(user).filter(|user| !user.is_empty()), before_ms, effects);
            }
            ShardEvent::Activity { .. } => {}
        }
    }

    /// Makes the shard confirm a subscription before it continues, because its connection has another user.
    pub(in crate::edge) fn confirm_again(&mut self, connection: ConnectionId, at: usize) {
        let has_members = self.shard.support.has_members;
        let client = self.connections.get_mut(&connection).filter(|_| has_members);
        let Some(subscription) = client.and_then(|client| client.subscription(at)) else { return };
        if subscription.is_open() {
            (subscription.state, subscription.confirmed) = (SubscriptionState::CatchingUp, 0);
        }
        self.repeat_page(connection, at);
    }

    /// Drops a subscription's read, if it has one, and starts another.
    fn repeat_page(&mut self, connection: ConnectionId, at: usize) {
        let client = self.connections.get_mut(&connection);
        client.and_then(|client| client.subscription(at)).into_iter().for_each(|one| one.asked = false);
        self.shard.reads.forget(|reader, purpose| {
            (reader, purpose) == (Some(connection), Purpose::Subscription { room: at })
        });
        self.touch(connection);
    }

    /// Ends the chosen clients' subscriptions to a room that were confirmed before `op`. One that is still opening
    /// asks again, because its answer may be older.
    fn end_subscriptions(
        &mut self,
        (tenant, room): (TenantId, &str),
        op: u64,
        is_chosen: impl Fn(&Connection) -> bool,
        error: ErrorCode,
        effects: &mut EdgeEffects,
    ) {
        let Some(at) = self.room_here(tenant, room) else { return };
        let subscribers = self.rooms.get(at).into_iter().flat_map(|room| room.subscribers.iter().copied());
        let chosen: Vec<ConnectionId> =
            subscribers.filter(|id| self.connections.get(id).is_some_and(&is_chosen)).collect();
        for connection in chosen {
            let client = self.connections.get_mut(&connection);
            let Some(subscription) = client.and_then(|client| client.subscription(at)) else { continue };
            if !subscription.is_open() {
                self.repeat_page(connection, at);
            } else if subscription.confirmed < op {
                self.lost_subscription(connection, at, (error, 0), effects);
            }
        }
    }
}

//! The start and end of a subscription, and its move to another shard.

use alloc::boxed::Box;

use super::Fanout;
use crate::edge::api::{PresenceMode, Push, Refusal, Reply, ReplyTo, Served, Since, SubscribeOptions};
use crate::edge::cursors::{
    CATCH_UP, PositionCheck, PresenceCursor, Subscription, SubscriptionState, SummaryCursor,
};
use crate::edge::upstream::Purpose;
use crate::errors::ErrorCode;
use crate::types::ConnectionId;
use crate::wire::filter::FilterKey;

/// Where a subscription starts, and what it follows.
pub(crate) struct NewSubscription {
    pub(crate) since: Since,
    pub(crate) options: SubscribeOptions,
    /// The check that its position needs, or why that position is refused.
    pub(crate) check: Result<Option<Box<PositionCheck>>, Refusal>,
}

impl NewSubscription {
    pub(crate) fn from_now() -> Self {
        Self { since: Since::Now, options: SubscribeOptions::default(), check: Ok(None) }
    }
}

impl Fanout<'_> {
    /// Adds a subscription. Its first page is requested at the end of the turn, and the command is answered
    /// when that page arrives.
    pub(crate) fn subscribe(&mut self, to: ReplyTo, name: &str, new: NewSubscription) -> Served {
        let mut client = self.connections.get_mut(&to.connection).ok_or(ErrorCode::NotConnected)?;
        let user = client.user().ok_or(ErrorCode::NotConnected)?;
        let tenant = user.tenant;
        let (shard, others) = (self.upstream.id, client.cursors.subscriptions.len());
        if !crate::chat::is_room_id(name) {
            return Err(ErrorCode::RoomNameInvalid.into());
        }
        if self.rooms.subscription(&client, name).is_some() {
            return Err(ErrorCode::AlreadySubscribed.into());
        }
        if others >= self.env.config.limits.subscriptions as usize {
            return Err(ErrorCode::TooManySubscriptions.into());
        }
        let check = new.check?;
        let (next, epoch, limit) = match new.since {
            Since::Now => (0, 0, 0),
            Since::Last(last) => (0, 0, last),
            Since::Position { seq, epoch, .. } => (seq.saturating_add(1), epoch.unwrap_or(0), CATCH_UP),
        };

        let options = new.options;
        let position = next.saturating_sub(1);
        let counted = options.counted.unwrap_or(position);
        let summary =
            options.wants_summaries.then(|| Box::new(SummaryCursor::new(&user.name, position, counted)));

        let room = self.rooms.find_or_make(tenant, name, shard, self.upstream.feed.last_seen());
        self.upstream.interest.want(FilterKey::room(tenant, name));
        self.rooms.enter_summaries(room, to.connection, summary.as_ref().map(|cursor| cursor.user));
        if options.presence != PresenceMode::None {
            self.rooms.get_mut(room).expect("it was made").presence_followers += 1;
        }

        // Most connections have one subscription, and `push` would allocate space for four.
        client.cursors.subscriptions.reserve_exact(usize::from(others == 0));
        client.cursors.subscriptions.push(Subscription {
            room,
            shard,
            slot: self.rooms.enter(room, to.connection, others),
            next,
            state: SubscriptionState::Opening { id: to.id, epoch, limit },
            live_since: self.env.now.mono,
            asked: false,
            presence: PresenceCursor {
                mode: options.presence,
                is_background: options.is_background,
                ..PresenceCursor::default()
            },
            markers: options.wants_markers.then(|| self.rooms.follow_markers(room)),
            summary,
            epoch: 0,
            confirmed: 0,
            thread: options.thread,
            check,
        });
        client.touch();
        Ok(())
    }

    /// Handles the command `unsubscribe`.
    pub(crate) fn leave(&mut self, to: ReplyTo, room: &str) -> Served {
        let subscription = self.rooms.subscription(&self.connections[&to.connection], room);
        let Subscription { room: at, state, .. } = *subscription.ok_or(ErrorCode::NotSubscribed)?;
        if let SubscriptionState::Opening { id, .. } = state {
            // The pending subscribe needs an answer too.
            self.connections.refuse(self.env, to.connection, id, ErrorCode::NotSubscribed);
        }
        self.unsubscribe(to.connection, at);
        self.connections.reply(self.env, to, &Reply::Unsubscribed { room });
        Ok(())
    }

    /// Ends a subscription. The user's presence ends with their last one.
    pub(crate) fn unsubscribe(&mut self, connection: ConnectionId, room: usize) {
        let Some(client) = self.connections.get(&connection) else { return };
        let Some(subscription) = client.cursors.of(room) else { return };
        self.upstream.mark_used(self.env.now.mono);
        if let Some(name) = client.user().filter(|_| subscription.is_open()).map(|user| user.name.clone()) {
            self.count_user(connection, room, &name, false);
        }
        self.drop_subscription(connection, room);
    }

    pub(super) fn drop_subscription(&mut self, connection: ConnectionId, room: usize) {
        let Some(mut client) = self.connections.get_mut(&connection) else { return };
        let Some(index) = client.cursors.subscriptions.iter().position(|one| one.room == room) else {
            return;
        };
        let Subscription { slot, asked, presence, summary, .. } = client.cursors.subscriptions.remove(index);
        self.rooms.leave_summaries(room, connection, summary.map(|cursor| cursor.user));
        if presence.mode != PresenceMode::None {
            self.rooms.get_mut(room).expect("it has a subscriber").presence_followers -= 1;
        }

        if asked {
            self.upstream.reads.forget_page(connection, room);
        }
        if self.rooms.get(room).is_some_and(|room| room.subscribers.len() == 1 && room.presence.is_loading())
            && !self.presence.to_load.remove(&room)
        {
            self.upstream.reads.forget(|_, purpose| purpose == Purpose::Roster { room });
        }
        if let Some(moved) = self.rooms.leave(room, slot, client.cursors.subscriptions.len()) {
            let moved = self.connections.subscription(moved, room);
            moved.expect("a subscriber has a subscription").slot = slot;
        }
    }

    /// Drops the reads for a room that has moved to another shard.
    pub(crate) fn give_up_room(&mut self, room: usize) {
        self.presence.to_load.remove(&room);
        self.upstream
            .reads
            .forget(|_, it| it == Purpose::Roster { room } || it == Purpose::Subscription { room });
    }

    /// Continues its subscriptions here, from history. Both logs have the ops up to `fence`.
    pub(crate) fn take_over_room(&mut self, at: usize, fence: u64) {
        let Some(room) = self.rooms.get_mut(at) else { return };
        room.shard = self.upstream.id;
        self.upstream.interest.want(FilterKey::room(room.tenant, &room.name));
        for &connection in &room.subscribers {
            let subscription = self.connections.subscription(connection, at).expect("it is a subscriber");
            (subscription.shard, subscription.asked) = (room.shard, false);
            if subscription.is_open() {
                subscription.state = SubscriptionState::CatchingUp;
            }
            self.connections.touch(connection);
        }
        room.presence.branch(fence);
    }

    /// Ends an open subscription with a `resync` push, which has this error and first sequence.
    pub(super) fn resync(&mut self, connection: ConnectionId, at: usize, loss: (ErrorCode, u64)) {
        let (error, first) = loss;
        let Some((tenant, name)) = self.rooms.get(at).map(|room| (room.tenant, room.name.clone())) else {
            return;
        };
        self.unsubscribe(connection, at);
        if let Some(user) = self.connections.get(&connection).and_then(|client| client.user())
            && error == ErrorCode::RoomDeleted
            && self.rooms.get(at).is_some()
        {
            // Another connection of the user may be in a new room of that name, which has not heard of them.
            self.presence.unreported.insert((tenant, name.clone(), user.name.clone()));
        }
        self.connections.push(self.env, connection, &name, Push::Resync { error, first });
    }
}

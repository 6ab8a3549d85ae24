//! The rooms that this edge's clients subscribe to: subscriptions and fan-out.
//!
//! Invariant: a cursor advances only by its next event, taken from the live stream if possible and otherwise
//! from history. Events that are lost, duplicated or reordered on the way to the edge cannot affect what a
//! client receives (H52, H53).

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::command::Since;
use super::connection::{Subscription, SubscriptionState, share};
use super::framing::Format;
use super::presence::{PresenceCursor, RoomPresence};
use super::reads::{Purpose, Question};
use super::refusal::Refusal;
use super::{Edge, line, text};
use crate::chat::erased_seq;
use crate::errors::ErrorCode;
use crate::io::{EdgeEffects, Transport};
use crate::pool::SharedBuffer;
use crate::types::{ConnectionId, ShardId, TenantId};
use crate::wire::chat::{AnswerHead, KIND_ERASURE, KIND_MESSAGE, MessageEvent, Query, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::filter::FilterKey;
use crate::wire::rooms::ShardEvent;

/// Messages per page while catching up.
pub(super) const CATCH_UP: u32 = 100;
/// Maximum catch-up reads in flight per client and shard. A client that resubscribes to 200 rooms receives them a few at
/// a time, as fast as it reads.
const PAGES: usize = 4;

#[derive(Debug)]
pub(super) struct Room {
    pub(super) tenant: TenantId,
    pub(super) name: Arc<str>,
    pub(super) shard: ShardId,
    /// The epoch and sequence of the last entry seen on the feed.
    epoch: u64,
    seen: u64,
    pub(super) subscribers: Vec<ConnectionId>,
    pub(super) presence: RoomPresence,
}

impl Room {
    /// Notes an entry on the feed.
    pub(super) fn see(&mut self, message: &MessageEvent<'_>) {
        (self.epoch, self.seen) = (self.epoch, self.seen).max((message.epoch, message.seq));
    }
}

/// All rooms with subscribers. A room keeps its index as long as it has any.
#[derive(Debug, Default)]
pub(super) struct Rooms {
    index: BTreeMap<TenantId, BTreeMap<Arc<str>, usize>>,
    list: Vec<Option<Room>>,
    free: Vec<usize>,
    pub(super) subscriptions: u64,
    /// At index `n`, the number of connections that have more than `n` subscriptions. Has no trailing zero.
    with_more_than: Vec<u32>,
}

impl Rooms {
    pub(super) fn find(&self, tenant: TenantId, name: &str) -> Option<usize> {
        self.index.get(&tenant)?.get(name).copied()
    }

    pub(super) fn get(&self, room: usize) -> Option<&Room> {
        self.list.get(room)?.as_ref()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (usize, &mut Room)> {
        self.list.iter_mut().enumerate().filter_map(|(at, room)| Some((at, room.as_mut()?)))
    }

    pub(super) fn get_mut(&mut self, room: usize) -> Option<&mut Room> {
        self.list.get_mut(room)?.as_mut()
    }

    /// `op` is the last op of which the feed has delivered any event.
    fn find_or_make(&mut self, tenant: TenantId, name: &str, (shard, op): (ShardId, u64)) -> usize {
        if let Some(room) = self.find(tenant, name) {
            return room;
        }
        let (name, presence) = (Arc::<str>::from(name), RoomPresence::new(op));
        let room =
            Room { tenant, name: name.clone(), shard, epoch: 0, seen: 0, subscribers: Vec::new(), presence };
        let at = self.free.pop().unwrap_or(self.list.len());
        if at == self.list.len() {
            self.list.push(None);
        }
        self.list[at] = Some(room);
        self.index.entry(tenant).or_default().insert(name, at);
        at
    }

    /// The number of subscriptions of the connection that has the most.
    pub(super) fn most_subscriptions(&self) -> usize {
        self.with_more_than.len()
    }

    /// Adds a subscriber that has `others` subscriptions already, and returns its slot.
    fn enter(&mut self, at: usize, connection: ConnectionId, others: usize) -> usize {
        if others == self.with_more_than.len() {
            self.with_more_than.push(0);
        }
        self.with_more_than[others] += 1;
        self.subscriptions += 1;
        let subscribers = &mut self.get_mut(at).expect("the room exists").subscribers;
        subscribers.push(connection);
        subscribers.len() - 1
    }

    /// Removes a subscriber, and the room with its last one. Returns the subscriber that now has the slot. Does
    /// not report presence.
    fn leave(&mut self, at: usize, slot: usize, others: usize) -> Option<ConnectionId> {
        self.with_more_than[others] -= 1;
        self.with_more_than.pop_if(|count| *count == 0);
        self.subscriptions -= 1;
        let room = self.get_mut(at).expect("it has a subscriber");
        room.subscribers.swap_remove(slot);
        let moved = room.subscribers.get(slot).copied();
        if room.subscribers.is_empty() {
            let room = self.list[at].take().expect("looked at");
            if let Some(names) = self.index.get_mut(&room.tenant) {
                names.remove(&room.name);
            }
            self.free.push(at);
        }
        moved
    }
}

impl Edge {
    /// Adds a subscription. Its first page is requested at the end of the turn, and the command is answered
    /// when that page arrives.
    pub(super) fn subscribe(
        &mut self,
        connection: ConnectionId,
        id: u64,
        name: &str,
        (since, thread): (Since, u64),
        wants_counts: bool,
        effects: &mut EdgeEffects,
    ) {
        let Some(client) = self.connections.get(&connection) else { return };
        let Some(user) = client.user.clone() else { return };
        if !crate::chat::is_room_id(name) {
            return self.send_error(connection, id, ErrorCode::RoomNameInvalid, effects);
        }
        let full = client.subscriptions.len() >= self.config.limits.subscriptions as usize;
        let known = self.rooms.find(user.tenant, name);
        if known.is_some_and(|room| client.subscriptions.iter().any(|one| one.room == room)) {
            return self.send_error(connection, id, ErrorCode::AlreadySubscribed, effects);
        }
        if full {
            return self.send_error(connection, id, ErrorCode::TooManySubscriptions, effects);
        }
        let check = match &since {
            Since::Position { seq, origin: Some(origin), .. } => self.plan_check(user.tenant, *seq, **origin),
            _ => Ok(None),
        };
        let check = match check {
            Ok(check) => check,
            Err(refusal) => return self.send_error(connection, id, refusal, effects),
        };
        let (next, limit) = match since {
            Since::Now => (0, 0),
            Since::Last(last) => (0, last),
            Since::Position { seq, .. } => (seq.saturating_add(1), CATCH_UP),
        };
        let at = self.rooms.find_or_make(user.tenant, name, (self.shard.id, self.shard.feed.last_seen()));
        self.shard.interest.want(FilterKey::room(user.tenant, name));
        let slot = self.rooms.enter(at, connection, client.subscriptions.len());
        let epoch = if let Since::Position { epoch: Some(epoch), .. } = since { epoch } else { 0 };
        let state = SubscriptionState::Opening { id, epoch, limit };
        let client = self.connections.get_mut(&connection).expect("looked at");
        if client.subscriptions.is_empty() {
            // Most connections have one subscription, and `push` would allocate space for four.
            client.subscriptions.reserve_exact(1);
        }
        let presence = PresenceCursor::new(wants_counts);
        client.subscriptions.push(Subscription {
            room: at,
            shard: self.shard.id,
            slot,
            next,
            state,
            asked: false,
            presence,
            epoch: 0,
            confirmed: 0,
            thread,
            check,
        });
        self.touch(connection);
    }

    /// The index of a room, if the connection is subscribed to it.
    pub(super) fn subscribed_room(&self, connection: ConnectionId, name: &str) -> Option<usize> {
        let client = self.connections.get(&connection)?;
        let at = self.rooms.find(client.user.as_ref()?.tenant, name)?;
        client.subscriptions.iter().any(|one| one.room == at).then_some(at)
    }

    fn drop_subscription(&mut self, connection: ConnectionId, room: usize) {
        let Some(client) = self.connections.get_mut(&connection) else { return };
        let Some(index) = client.subscriptions.iter().position(|one| one.room == room) else { return };
        let Subscription { slot, asked, .. } = client.subscriptions.remove(index);
        if asked {
            self.shard.reads.forget(|reader, purpose| {
                (reader, purpose) == (Some(connection), Purpose::Subscription { room })
            });
        }
        if self.rooms.get(room).is_some_and(|room| room.subscribers.len() == 1 && room.presence.is_loading())
            && !self.shard.presence.to_load.remove(&room)
        {
            self.shard.reads.forget(|_, purpose| purpose == Purpose::Roster { room });
        }
        if let Some(moved) = self.rooms.leave(room, slot, client.subscriptions.len()) {
            let moved = self.connections.get_mut(&moved).and_then(|client| client.subscription(room));
            moved.expect("a subscriber has a subscription").slot = slot;
        }
    }

    /// Ends a subscription. The user's presence ends with their last one.
    pub(super) fn unsubscribe(&mut self, connection: ConnectionId, room: usize) {
        let Some(client) = self.connections.get(&connection) else { return };
        let Some(subscription) = client.subscriptions.iter().find(|one| one.room == room) else { return };
        let user = client.user.clone().filter(|_| subscription.is_open());
        self.on_shard(subscription.shard, |edge| {
            user.into_iter().for_each(|user| edge.count_user(connection, room, &user.name, false));
            edge.drop_subscription(connection, room);
        });
    }

    /// The index of a room of the current shard, if it has subscribers.
    pub(super) fn room_here(&self, tenant: TenantId, name: &str) -> Option<usize> {
        self.rooms
            .find(tenant, name)
            .filter(|at| self.rooms.get(*at).is_some_and(|room| room.shard == self.shard.id))
    }

    /// Delivers the events of an op, in order.
    pub(super) fn on_events(&mut self, events: &[u8], op: u64, effects: &mut EdgeEffects) {
        let mut reader = Reader::new(events);
        while !reader.is_empty() {
            if ShardEvent::is_next(&reader)
                && let Ok(event) = ShardEvent::decode(&mut reader.clone())
            {
                reader.long().expect("it was decoded");
                self.on_shard_event(event, op, effects);
                continue;
            }
            match RoomEvent::decode(&mut reader) {
                Ok(RoomEvent::Message(message)) => self.deliver_from(message, &mut reader, op, effects),
                Ok(RoomEvent::Presence { tenant, room, user, present }) => {
                    if let Some(at) = self.room_here(tenant, room) {
                        self.presence_changed(at, user, present, op);
                    }
                }
                Ok(RoomEvent::Opened { .. }) => {}
                Err(_) => {
                    self.stats.ignored += 1;
                    return;
                }
            }
        }
    }

    /// Delivers a live message to every subscriber whose cursor is at it. It is encoded once per encoding.
    pub(super) fn deliver(
        &mut self,
        at: usize,
        message: &MessageEvent<'_>,
        op: u64,
        effects: &mut EdgeEffects,
    ) {
        let room = self.rooms.get(at).expect("it has subscribers");
        let shard = self.shard.id;
        let mut encoded: [Option<SharedBuffer>; Format::SHARED] = Default::default();
        let budget = self.config.limits.send_queue as usize;
        for connection in &room.subscribers {
            let Some(client) = self.connections.get_mut(connection) else { continue };
            let (format, queued, is_timed) = (client.format(), client.queued, client.is_timed());
            let Some(subscription) = client.subscription(at) else { continue };
            let (position, cursor) = ((message.epoch, message.seq), (subscription.epoch, subscription.next));
            if subscription.state != SubscriptionState::Live || position < cursor {
                continue;
            }
            if position == cursor && !concerns(subscription.thread, message) {
                subscription.next += 1;
                continue;
            }
            let slot = &mut encoded[format.index(is_timed)];
            if slot.is_none() {
                let write =
                    |out: &mut Vec<u8>| write_event(out, (format.transport, shard), message, is_timed);
                *slot = share(format.frame(&mut self.shared, self.cluster, write), &self.pool);
                self.is_short |= slot.is_none();
            }
            let (Some(bytes), true, true) = (slot.as_ref(), position == cursor, queued < budget) else {
                // A gap, a full send queue or no buffer: this client catches up from history.
                subscription.state = SubscriptionState::CatchingUp;
                self.stats.lagged += 1;
                if !client.touched {
                    client.touched = true;
                    self.touched.push(*connection);
                }
                continue;
            };
            subscription.next += 1;
            client.floors.raise(self.shard.id, op);
            self.busy.note(*connection, client, self.now.mono);
            client.share(*connection, bytes, effects);
            self.stats.deliveries += 1;
        }
    }

    /// After a feed jump, makes every live subscription catch up from history.
    pub(super) fn feed_was_reset(&mut self) {
        self.connections.for_each_mut(|connection, client| {
            let mut is_concerned = false;
            for subscription in client.subscriptions.iter_mut().filter(|one| one.shard == self.shard.id) {
                if subscription.state == SubscriptionState::Live {
                    subscription.state = SubscriptionState::CatchingUp;
                }
                is_concerned = true;
            }
            if is_concerned && !client.touched {
                client.touched = true;
                self.touched.push(connection);
            }
        });
    }

    /// Requests the next pages of a client's subscriptions, from each of their shards.
    pub(super) fn read_on(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) {
        let mut done = None;
        while let Some(client) = self.connections.get(&connection)
            && let wanted =
                client.subscriptions.iter().filter(|one| one.wants_page() && Some(one.shard) > done)
            && let Some(shard) = wanted.map(|one| one.shard).min()
        {
            self.on_shard(shard, |edge| edge.read_pages(connection, effects));
            done = Some(shard);
        }
    }

    /// The same for the current shard, if the client's send queue has space. Returns false if no read could be started.
    pub(super) fn read_pages(&mut self, connection: ConnectionId, effects: &mut EdgeEffects) -> bool {
        let budget = self.config.limits.send_queue as usize / 2;
        let Some(client) = self.connections.get(&connection).filter(|client| client.queued < budget) else {
            return true;
        };
        let under_way =
            client.subscriptions.iter().filter(|one| one.asked && one.shard == self.shard.id).count();
        // The page must include everything that the feed has already delivered. The answering replica may be
        // behind the followed one, or may have restarted.
        let floor = client.floors.of(self.shard.id).max(self.shard.feed.last_seen());
        let Some(user) = client.user.clone() else { return true };
        for _ in under_way..PAGES {
            let Some(client) = self.connections.get_mut(&connection) else { return true };
            let Some(index) = client.next_to_read(self.shard.id) else { return true };
            let Subscription { room: at, next: from, state, .. } = client.subscriptions[index];
            let limit = if let SubscriptionState::Opening { limit, .. } = state { limit } else { CATCH_UP };
            let room = self.rooms.get(at).expect("it has a subscriber");
            let (tenant, name) = (room.tenant, room.name.clone());
            let query = Query::History { tenant, room: &name, from, limit };
            let purpose = Purpose::Subscription { room: at };
            if self
                .ask(Some(connection), purpose, user.asks(Question::Chat(query)), (floor, false), effects)
                .is_err()
            {
                self.wait_to_read(connection);
                return false;
            }
            let client = self.connections.get_mut(&connection).expect("looked at");
            client.subscriptions[index].asked = true;
            client.reads_next = index + 1;
        }
        true
    }

    pub(super) fn subscription_unanswered(
        &mut self,
        connection: ConnectionId,
        at: usize,
        effects: &mut EdgeEffects,
    ) {
        let Some(client) = self.connections.get_mut(&connection) else { return };
        let Some(subscription) = client.subscription(at) else { return };
        subscription.asked = false;
        if let SubscriptionState::Opening { id, .. } = subscription.state {
            self.drop_subscription(connection, at);
            return self.send_error(connection, id, ErrorCode::Behind, effects);
        }
        self.touch(connection);
    }

    /// Handles a subscription's page. The first page answers the command, each page advances the cursor, and
    /// the last one makes the subscription live.
    pub(super) fn subscription_page(
        &mut self,
        connection: ConnectionId,
        at: usize,
        head: &AnswerHead,
        commit: u64,
        mut reader: Reader<'_>,
        effects: &mut EdgeEffects,
    ) {
        let Some(subscription) =
            self.connections.get_mut(&connection).and_then(|client| client.subscription(at))
        else {
            return;
        };
        subscription.asked = false;
        let Subscription { state, mut next, thread, .. } = *subscription;
        let is_replaced = subscription.is_open() && head.epoch != subscription.epoch;
        let was_unconfirmed = subscription.confirmed < self.shard.feed.jumped_to;
        (subscription.epoch, subscription.confirmed) = (head.epoch, commit);
        if let SubscriptionState::Opening { id, epoch, .. } = state {
            let error =
                head.error.or((epoch != 0 && epoch != head.epoch).then_some(ErrorCode::EpochMismatch));
            if let Some(error) = error {
                self.drop_subscription(connection, at);
                let named = if error == ErrorCode::PositionGone { head.first } else { head.head };
                return self.send_error(connection, id, Refusal::at(error, named), effects);
            }
            let first_message = RoomEvent::decode(&mut reader.clone());
            next = match (next, first_message) {
                (0, Ok(RoomEvent::Message(message))) => message.seq,
                (0, _) => head.head + 1,
                (next, _) => next,
            };
            self.opened_subscription(connection, at, id, next, head, effects);
        } else if head.error.is_some() || is_replaced {
            return self.lost_subscription(connection, at, loss(head, is_replaced), effects);
        }
        let Some(client) = self.connections.get_mut(&connection) else { return };
        client.lags_presence |= was_unconfirmed;
        let (is_timed, shard) = (client.is_timed(), self.shard.id);
        while let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader) {
            if message.seq == next && concerns(thread, &message) {
                let write =
                    |out: &mut Vec<u8>, transport| write_event(out, (transport, shard), &message, is_timed);
                self.frame_for(connection, write, effects);
                self.stats.deliveries += 1;
            }
            next += u64::from(message.seq == next);
        }
        let room = self.rooms.get(at).filter(|room| room.epoch == head.epoch);
        let seen = room.map_or(0, |room| room.seen).max(head.head);
        let Some(subscription) =
            self.connections.get_mut(&connection).and_then(|client| client.subscription(at))
        else {
            return;
        };
        subscription.next = next;
        // A page older than the feed's last jump does not cover the skipped ops. Example: a page is requested
        // at op 150, the feed jumps from 160 to 191, and the page arrives as of op 155 with head 84. Going live
        // now would miss messages 85 to 100, which were in the skipped ops.
        if next > seen && commit >= self.shard.feed.jumped_to {
            subscription.state = SubscriptionState::Live;
            let name = self.rooms.get(at).map(|room| room.name.clone()).unwrap_or_default();
            self.frame_for(connection, |out, transport| write_live(out, transport, &name, next - 1), effects);
        } else {
            subscription.state = SubscriptionState::CatchingUp;
            self.touch(connection);
        }
    }

    fn opened_subscription(
        &mut self,
        connection: ConnectionId,
        at: usize,
        id: u64,
        next: u64,
        head: &AnswerHead,
        effects: &mut EdgeEffects,
    ) {
        if let Some(subscription) =
            self.connections.get_mut(&connection).and_then(|client| client.subscription(at))
        {
            subscription.state = SubscriptionState::CatchingUp;
        }
        let name = self.rooms.get(at).map(|room| room.name.clone()).unwrap_or_default();
        let Some(client) = self.connections.get(&connection) else { return };
        let (op, shard) = (client.floors.of(self.shard.id), self.shard.id);
        self.frame_for(
            connection,
            |out, transport| write_subscribed(out, transport, id, &name, (next, shard, op), head),
            effects,
        );
        self.begin_presence(connection, at);
    }

    /// Ends an open subscription with a `resync` push, which has this error and first sequence.
    pub(super) fn lost_subscription(
        &mut self,
        connection: ConnectionId,
        at: usize,
        (error, first): (ErrorCode, u64),
        effects: &mut EdgeEffects,
    ) {
        let Some((tenant, name)) = self.rooms.get(at).map(|room| (room.tenant, room.name.clone())) else {
            return;
        };
        self.unsubscribe(connection, at);
        if let Some(user) = self.connections.get(&connection).and_then(|client| client.user.as_ref())
            && error == ErrorCode::RoomDeleted
            && self.rooms.get(at).is_some()
        {
            // Another connection of the user may be in a new room of that name, which has not heard of them.
            self.shard.presence.unreported.insert((tenant, name.clone(), user.name.clone()));
        }
        self.frame_for(connection, |out, transport| write_lost(out, transport, &name, error, first), effects);
    }
}

/// Whether a subscriber of this thread gets an entry. An edge cannot tell which thread an edited message is in, so
/// it passes on what refers to the parent or any later message.
fn concerns(thread: u64, entry: &MessageEvent<'_>) -> bool {
    match entry.kind {
        _ if thread == 0 => true,
        KIND_MESSAGE => entry.parent == thread,
        KIND_ERASURE => erased_seq(entry.body).is_some_and(|seq| seq >= thread),
        _ => entry.parent >= thread,
    }
}

pub(super) fn write_event(
    out: &mut Vec<u8>,
    (transport, shard): (Transport, ShardId),
    message: &MessageEvent<'_>,
    is_timed: bool,
) {
    if transport == Transport::Line {
        return line::output::message(out, message, is_timed);
    }
    text::text(out, "{\"push\":{\"room\":");
    text::string(out, message.room);
    text::text(out, ",\"event\":");
    text::event(out, shard, message);
    text::text(out, "}}");
}

pub(super) fn write_live(out: &mut Vec<u8>, transport: Transport, room: &str, seq: u64) {
    if transport == Transport::Line {
        text::text(out, "* live in ");
        text::text(out, room);
        text::text(out, " from #");
        return text::number(out, seq);
    }
    text::text(out, "{\"push\":{\"room\":");
    text::string(out, room);
    text::text(out, ",\"live\":{\"seq\":");
    text::big(out, seq);
    text::text(out, "}}}");
}

fn write_subscribed(
    out: &mut Vec<u8>,
    transport: Transport,
    id: u64,
    room: &str,
    (next, shard, op): (u64, ShardId, u64),
    head: &AnswerHead,
) {
    if transport == Transport::Line {
        text::text(out, "* joined ");
        return text::text(out, room);
    }
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"subscribe\":{\"epoch\":");
    text::big(out, head.epoch);
    text::op(out, shard, op);
    text::text(out, ",\"head\":");
    text::big(out, head.head);
    text::text(out, ",\"first\":");
    text::big(out, head.first);
    text::text(out, ",\"next\":");
    text::big(out, next);
    text::text(out, "}}");
}

/// Why an open subscription ends, and the first position that remains: retention overtook the subscriber, the
/// room is gone, or access has ended. A subscription never skips messages silently.
fn loss(head: &AnswerHead, is_replaced: bool) -> (ErrorCode, u64) {
    let is_denied = |error: &ErrorCode| matches!(error, ErrorCode::NotMember | ErrorCode::Banned);
    let error = head.error.filter(|error| !is_replaced || is_denied(error));
    error.map_or((ErrorCode::RoomDeleted, 0), |error| (error, head.first))
}

pub(super) fn write_lost(out: &mut Vec<u8>, transport: Transport, room: &str, error: ErrorCode, first: u64) {
    if transport == Transport::Line {
        return Refusal::at(error, first).write(out, transport, 0);
    }
    text::text(out, "{\"push\":{\"room\":");
    text::string(out, room);
    text::text(out, ",\"resync\":{\"code\":");
    text::number(out, u64::from(error.code()));
    text::text(out, ",\"name\":\"");
    text::text(out, error.entry().name);
    text::text(out, "\",\"first\":");
    text::big(out, first);
    text::text(out, "}}}");
}

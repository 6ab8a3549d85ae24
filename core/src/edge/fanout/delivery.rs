//! Delivery of live entries, one by one or as a *burst*: consecutive messages of one room in one op.
//!
//! Invariant: a subscriber receives the same bytes as if the messages were delivered one by one.
//!
//! A burst is encoded into one buffer, so its subscribers are visited once and each socket gets one slice.

use alloc::vec::Vec;

use super::Fanout;
use crate::chat::erased_seq;
use crate::edge::api::Push;
use crate::edge::codec::Format;
use crate::edge::connections::share;
use crate::edge::cursors::SubscriptionState;
use crate::pool::SharedBuffer;
use crate::wire::chat::{KIND_ERASURE, KIND_MESSAGE};
use crate::wire::codec::Reader;
use crate::wire::global::Entry;
use crate::wire::rooms::ShardEvent;

/// The largest encoded burst: a buffer of the class for the largest message.
const BYTES_MAX: usize = 20 * 1024;
/// A little more than JSON adds to the names and body of an ordinary message. A burst that turns out too long is delivered
/// message by message.
const ENVELOPE: usize = 400;
const ORIGIN: usize = 150;

impl Fanout<'_> {
    /// Delivers `first` and the rest of its burst, which it takes from `events`. Returns the burst, if there is one.
    /// The caller applies the activity events that were taken with it.
    pub(crate) fn deliver_from<'a>(
        &mut self,
        first: Entry<'a>,
        events: &mut Reader<'a>,
        op: u64,
    ) -> Vec<Entry<'a>> {
        let Some(at) = self.rooms.find_on(self.upstream.id, first.tenant, first.room) else {
            return Vec::new();
        };
        // A burst counts as one message against a send queue, so it must be small beside that.
        let most = BYTES_MAX.min(self.env.config.limits.send_queue as usize / 4);
        let burst = take_burst(first, events, most);
        self.rooms.get_mut(at).expect("found").see(burst.last().unwrap_or(&first));
        if burst.is_empty() {
            self.deliver(at, &first, op);
        } else if !self.deliver_burst(at, &burst, op) {
            burst.iter().for_each(|message| self.deliver(at, message, op));
        }
        burst
    }

    /// Delivers a burst to the subscribers that take all of it. Returns whether no other is live.
    fn deliver_burst(&mut self, at: usize, burst: &[Entry<'_>], op: u64) -> bool {
        let mut encoded: [Option<Option<SharedBuffer>>; Format::SHARED] = Default::default();
        let (budget, shard, mut is_done) =
            (self.env.config.limits.send_queue as usize, self.upstream.id, true);
        let mut frames = core::mem::take(&mut self.rooms.scratch);
        for connection in &self.rooms.get(at).expect("found").subscribers {
            let Some(mut client) = self.connections.get_mut(connection) else { continue };
            let (format, has_space) = (client.format(), client.queued() < budget);
            let live = client.subscription(at).filter(|it| it.state == SubscriptionState::Live);
            let Some(subscription) = live else { continue };
            let is_next = (subscription.epoch, subscription.next) == (burst[0].epoch, burst[0].seq);
            let encode = || {
                frames.clear();
                for message in burst {
                    let push = Push::Event(shard, message);
                    frames.extend_from_slice(self.env.encoder.push(format, message.room, push));
                }
                let fits = frames.len() <= BYTES_MAX && self.env.pool.has_plenty(frames.len(), 1);
                share(fits.then_some(&frames)?, &self.env.pool)
            };
            let takes_all = is_next && has_space && subscription.thread == 0;
            let Some(Some(bytes)) = takes_all.then(|| &*encoded[format.index()].get_or_insert_with(encode))
            else {
                is_done = false;
                continue;
            };
            subscription.next += burst.len() as u64;
            client.floors.raise(shard, op);
            client.share(self.env, bytes);
            self.env.stats.deliveries += burst.len() as u64;
        }
        self.rooms.scratch = frames;
        is_done
    }

    /// Delivers a live message to every subscriber whose cursor is at it. It is encoded once per encoding.
    fn deliver(&mut self, at: usize, message: &Entry<'_>, op: u64) {
        let room = self.rooms.get(at).expect("it has subscribers");
        let shard = self.upstream.id;
        let mut encoded: [Option<SharedBuffer>; Format::SHARED] = Default::default();
        let budget = self.env.config.limits.send_queue as usize;
        for connection in &room.subscribers {
            let Some(mut client) = self.connections.get_mut(connection) else { continue };
            let (format, queued) = (client.format(), client.queued());
            let Some(subscription) = client.subscription(at) else { continue };
            let (position, cursor) = ((message.epoch, message.seq), (subscription.epoch, subscription.next));
            if subscription.state != SubscriptionState::Live || position < cursor {
                continue;
            }
            if position == cursor && !concerns(subscription.thread, message) {
                subscription.next += 1;
                continue;
            }
            let slot = &mut encoded[format.index()];
            if slot.is_none() {
                let frame = self.env.encoder.push(format, message.room, Push::Event(shard, message));
                *slot = share(frame, &self.env.pool);
                self.env.is_short |= slot.is_none();
            }
            let (Some(bytes), true, true) = (slot.as_ref(), position == cursor, queued < budget) else {
                // A gap, a full send queue or no buffer: this client catches up from history.
                subscription.state = SubscriptionState::CatchingUp;
                self.env.stats.lagged += 1;
                client.touch();
                continue;
            };
            subscription.next += 1;
            client.floors.raise(shard, op);
            client.share(self.env, bytes);
            self.env.stats.deliveries += 1;
        }
    }
}

/// Whether a subscriber of this thread gets an entry. An edge cannot tell which thread an edited message is in, so
/// it passes on what refers to the parent or any later message.
pub(super) fn concerns(thread: u64, entry: &Entry<'_>) -> bool {
    match entry.kind {
        _ if thread == 0 => true,
        KIND_MESSAGE => entry.parent == thread,
        KIND_ERASURE => erased_seq(entry.body).is_some_and(|seq| seq >= thread),
        _ => entry.parent >= thread,
    }
}

/// `first` and the messages that follow it in its room, of about `most` bytes together. Empty if none follows, so that a
/// single message needs no allocation.
fn take_burst<'a>(first: Entry<'a>, events: &mut Reader<'a>, most: usize) -> Vec<Entry<'a>> {
    let size = |it: &Entry<'_>| {
        ENVELOPE + it.origin.map_or(0, |_| ORIGIN) + it.room.len() + it.author.len() + it.body.len()
    };
    let (mut burst, mut bytes, mut rest) = (Vec::new(), size(&first), events.clone());
    while skip_activity(&mut rest, first.room)
        && !ShardEvent::is_next(&rest)
        && let Ok(next) = Entry::decode(&mut rest)
        && (next.tenant, next.room, next.epoch) == (first.tenant, first.room, first.epoch)
        && next.seq == burst.last().unwrap_or(&first).seq + 1
        && bytes + size(&next) <= most
    {
        if burst.is_empty() {
            burst.push(first);
        }
        burst.push(next);
        (bytes, *events) = (bytes + size(&next), rest.clone());
    }
    burst
}

/// Skips the activity event that precedes an entry in a room with members. It affects no subscription. Returns false at any
/// other shard event, which ends a burst because it may take access away.
fn skip_activity(events: &mut Reader<'_>, burst_room: &str) -> bool {
    !ShardEvent::is_next(events)
        || matches!(ShardEvent::decode(events), Ok(ShardEvent::Activity { room, .. }) if room == burst_room)
}

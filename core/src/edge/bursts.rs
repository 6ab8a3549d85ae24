//! Fan-out of a *burst*: consecutive messages of one room in one op.
//!
//! Invariant: a subscriber receives the same bytes as if the messages were delivered one by one.
//!
//! A burst is encoded into one buffer, so its subscribers are visited once and each socket gets one slice.

use alloc::vec::Vec;

use super::Edge;
use super::connection::{SubscriptionState, share};
use super::framing::Format;
use super::rooms::write_event;
use crate::io::EdgeEffects;
use crate::pool::SharedBuffer;
use crate::wire::chat::{MessageEvent, RoomEvent};
use crate::wire::codec::Reader;
use crate::wire::rooms::ShardEvent;

/// The largest encoded burst: a buffer of the class for the largest message.
const BYTES_MAX: usize = 20 * 1024;
/// A little more than JSON adds to the names and body of an ordinary message. A burst that turns out too long is delivered
/// message by message.
const ENVELOPE: usize = 400;

impl Edge {
    /// Delivers `first` and the rest of its burst, which it takes from `events`.
    pub(super) fn deliver_from<'a>(
        &mut self,
        first: MessageEvent<'a>,
        events: &mut Reader<'a>,
        op: u64,
        effects: &mut EdgeEffects,
    ) {
        self.shard.webhooks.note(&first, self.shard.id);
        let Some(at) = self.room_here(first.tenant, first.room) else { return };
        // A burst counts as one message against a send queue, so it must be small beside that.
        let most = BYTES_MAX.min(self.config.limits.send_queue as usize / 4);
        let burst = take_burst(first, events, most);
        burst.iter().skip(1).for_each(|message| self.shard.webhooks.note(message, self.shard.id));
        self.rooms.get_mut(at).expect("found").see(burst.last().unwrap_or(&first));
        if burst.is_empty() {
            self.deliver(at, &first, op, effects);
        } else if !self.deliver_burst(at, &burst, op, effects) {
            burst.iter().for_each(|message| self.deliver(at, message, op, effects));
        }
    }

    /// Delivers a burst to the subscribers that take all of it. Returns whether no other is live.
    fn deliver_burst(
        &mut self,
        at: usize,
        burst: &[MessageEvent<'_>],
        op: u64,
        effects: &mut EdgeEffects,
    ) -> bool {
        let mut encoded: [Option<Option<SharedBuffer>>; Format::SHARED] = Default::default();
        let (budget, shard, mut is_done) = (self.config.limits.send_queue as usize, self.shard.id, true);
        for connection in &self.rooms.get(at).expect("found").subscribers {
            let Some(client) = self.connections.get_mut(connection) else { continue };
            let (format, has_space, is_timed) = (client.format(), client.queued < budget, client.is_timed());
            let Some(subscription) = client.subscription(at).filter(|it| it.state == SubscriptionState::Live)
            else {
                continue;
            };
            let is_next = (subscription.epoch, subscription.next) == (burst[0].epoch, burst[0].seq);
            let encode = || {
                self.scratch.clear();
                for message in burst {
                    let write =
                        |out: &mut Vec<u8>| write_event(out, (format.transport, shard), message, is_timed);
                    self.scratch.extend_from_slice(format.frame(&mut self.shared, self.cluster, write));
                }
                let fits = self.scratch.len() <= BYTES_MAX && self.pool.has_plenty(self.scratch.len(), 1);
                share(fits.then_some(&self.scratch)?, &self.pool)
            };
            let takes_all = is_next && has_space && subscription.thread == 0;
            let Some(Some(bytes)) =
                takes_all.then(|| &*encoded[format.index(is_timed)].get_or_insert_with(encode))
            else {
                is_done = false;
                continue;
            };
            subscription.next += burst.len() as u64;
            client.floors.raise(shard, op);
            self.busy.note(*connection, client, self.now.mono);
            client.share(*connection, bytes, effects);
            self.stats.deliveries += burst.len() as u64;
        }
        is_done
    }
}

/// `first` and the messages that follow it in its room, of about `most` bytes together. Empty if none follows, so that a
/// single message needs no allocation.
fn take_burst<'a>(first: MessageEvent<'a>, events: &mut Reader<'a>, most: usize) -> Vec<MessageEvent<'a>> {
    let size = |it: &MessageEvent<'_>| ENVELOPE + it.room.len() + it.author.len() + it.body.len();
    let (mut burst, mut bytes, mut rest) = (Vec::new(), size(&first), events.clone());
    while !ShardEvent::is_next(&rest)
        && let Ok(RoomEvent::Message(next)) = RoomEvent::decode(&mut rest)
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

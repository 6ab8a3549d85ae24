//! Delivery of live entries, one by one or as a *burst*: consecutive messages of one room in one op.
//!
//! Invariant: a subscriber receives the same bytes as if the messages were delivered one by one.
//!
//! A burst is encoded into one buffer, so its subscribers are visited once and each socket gets one buffer.

use alloc::vec::Vec;

use super::Fanout;
use super::summaries::counted_in_id;
use crate::chat::erased_seq;
use crate::edge::api::Push;
use crate::edge::codec::Format;
use crate::edge::connections::share;
use crate::edge::cursors::{SubscriptionState, is_minor};
use crate::pool::SharedBuffer;
use crate::types::ConnectionId;
use crate::wire::attention::{AttentionEvent, Mentioned};
use crate::wire::chat::{KIND_ERASURE, KIND_MESSAGE};
use crate::wire::codec::Reader;
use crate::wire::global::Entry;
use crate::wire::people::PersonEvent;
use crate::wire::rooms::ShardEvent;

/// The largest encoded burst: a buffer of the class for the largest message.
const BYTES_MAX: usize = 20 * 1024;
/// A little more than JSON adds to the names and body of an ordinary message. A burst that turns out too long is delivered
/// message by message.
const ENVELOPE: usize = 400;
const ORIGIN: usize = 150;

/// An entry's buffer for each format that a subscriber has needed.
type EntryBuffers = [Option<SharedBuffer>; Format::SHARED];

/// The buffers of a burst or a single entry, which the slices of a pass share.
#[derive(Debug, Default)]
struct Encoded {
    single: EntryBuffers,
    /// The users whom a single entry mentions, and the buffers for them.
    mentioned: Option<Mentioned>,
    marked: EntryBuffers,
    /// `Some(None)` if the burst has found no buffer.
    burst: [Option<Option<SharedBuffer>>; Format::SHARED],
    /// For the subscribers that get the burst entry by entry.
    parts: Vec<EntryBuffers>,
}

/// The users whom an entry mentions, and its buffers for them.
struct Marked<'a> {
    users: &'a Mentioned,
    buffers: &'a mut EntryBuffers,
}

/// Entries of one room that wait for a pass. Their bursts may span ops.
#[derive(Debug, Default)]
pub(super) struct QueuedEntries {
    /// In the encoding of the feed.
    bytes: Vec<u8>,
    /// The estimated bytes of their pushes.
    size: usize,
    /// The op, epoch and sequence of the last entry.
    op: u64,
    epoch: u64,
    seq: u64,
    /// The limit by which `encoded` is divided into bursts. A reload does not change it.
    burst_max: usize,
    encoded: Vec<Encoded>,
}

impl QueuedEntries {
    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn push(
        &mut self,
        entry: &Entry<'_>,
        mentioned: Option<&Mentioned>,
        op: u64,
        burst_max: usize,
    ) {
        if let Some(mentioned) = mentioned {
            mentioned.encode(entry.tenant, entry.room, &mut self.bytes);
        }
        entry.encode(&mut self.bytes).expect("a Vec is never full");
        self.size += push_size(entry);
        self.op = op;
        // The feed repeats the start of an op after a change of replica.
        (self.epoch, self.seq) = (self.epoch, self.seq).max((entry.epoch, entry.seq));
        self.burst_max = burst_max;
        // The entry may extend a burst that was encoded for a removed subscriber.
        self.encoded.clear();
    }

    /// An empty list that keeps the space for a few entries.
    pub(super) fn recycled(mut self) -> Self {
        if self.size > BYTES_MAX {
            return Self::default();
        }

        self.bytes.clear();
        self.encoded.clear();
        Self { size: 0, ..self }
    }
}

impl Fanout<'_> {
    /// Delivers or queues `first` and the rest of its burst, which it takes from `events`. Returns the burst, if there is one.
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
        let mentioned = self.rooms.get_mut(at).expect("found").mentioned.take();
        let mentioned = mentioned.as_deref().filter(|it| it.epoch == first.epoch && it.seq == first.seq);

        let burst =
            if mentioned.is_some() { Vec::new() } else { take_burst(first, events, self.burst_max()) };
        let entries = if burst.is_empty() { core::slice::from_ref(&first) } else { &burst[..] };
        let room = self.rooms.get_mut(at).expect("found");
        room.see(burst.last().unwrap_or(&first));

        if room.summaries.is_none() {
            self.deliver_to_all(at, entries, mentioned, op);
            return burst;
        }
        for part in entries.chunk_by(|one, next| is_minor(one) == is_minor(next)) {
            if !self.summarize(at, part, op) {
                self.deliver_to_all(at, part, mentioned, op);
            }
        }
        burst
    }

    fn deliver_to_all(&mut self, at: usize, entries: &[Entry<'_>], mentioned: Option<&Mentioned>, op: u64) {
        if self.is_sliced(at) {
            entries.iter().for_each(|entry| self.queue_entry(at, entry, mentioned, op));
        } else {
            self.visit_all(at, |fanout, to| {
                let mut encoded = Encoded { mentioned: mentioned.cloned(), ..Encoded::default() };
                fanout.deliver_to(at, to, entries, op, &mut encoded);
            });
        }
    }

    /// Delivers entries to a few subscribers, ahead of any pass.
    pub(super) fn deliver_early(&mut self, at: usize, to: &[ConnectionId], entries: &[Entry<'_>], op: u64) {
        self.deliver_queued(at, to);
        self.deliver_to(at, to, entries, op, &mut Encoded::default());
    }

    /// A burst counts as one message against a send queue, so it must be small beside that.
    pub(super) fn burst_max(&self) -> usize {
        BYTES_MAX.min(self.env.config.limits.send_queue as usize / 4)
    }

    /// Whether a subscriber is live and has yet to pass the last of these entries.
    pub(super) fn awaits_entries(
        &mut self,
        connection: ConnectionId,
        at: usize,
        queued: &QueuedEntries,
    ) -> bool {
        let live =
            self.connections.subscription(connection, at).filter(|it| it.state == SubscriptionState::Live);
        live.is_some_and(|it| (it.epoch, it.next) <= (queued.epoch, queued.seq))
    }

    /// Delivers queued entries to some of a room's subscribers. One that has them already is skipped.
    pub(super) fn deliver_entries(&mut self, at: usize, to: &[ConnectionId], queued: &mut QueuedEntries) {
        let mut reader = Reader::new(&queued.bytes);
        let mut index = 0;
        while !reader.is_empty() {
            let mentioned = take_mentions(&mut reader);
            let first = Entry::decode(&mut reader).expect("this edge encoded it");
            let burst = if mentioned.is_some() {
                Vec::new()
            } else {
                take_burst(first, &mut reader, queued.burst_max)
            };
            let entries = if burst.is_empty() { core::slice::from_ref(&first) } else { &burst[..] };

            if index == queued.encoded.len() {
                queued.encoded.push(Encoded { mentioned, ..Encoded::default() });
            }
            self.deliver_to(at, to, entries, queued.op, &mut queued.encoded[index]);
            index += 1;
        }
    }

    /// Delivers a burst or a single entry.
    fn deliver_to(
        &mut self,
        at: usize,
        to: &[ConnectionId],
        entries: &[Entry<'_>],
        op: u64,
        encoded: &mut Encoded,
    ) {
        if let [entry] = entries {
            let marked =
                encoded.mentioned.as_ref().map(|users| Marked { users, buffers: &mut encoded.marked });
            self.deliver(at, to, entry, op, &mut encoded.single, marked);
        } else if !self.deliver_burst(at, to, entries, op, &mut encoded.burst) {
            encoded.parts.resize_with(entries.len(), EntryBuffers::default);
            for (entry, buffers) in entries.iter().zip(&mut encoded.parts) {
                self.deliver(at, to, entry, op, buffers, None);
            }
        }
    }

    /// Delivers a burst to the subscribers that take all of it. Returns whether no other is live.
    fn deliver_burst(
        &mut self,
        at: usize,
        to: &[ConnectionId],
        burst: &[Entry<'_>],
        op: u64,
        encoded: &mut [Option<Option<SharedBuffer>>; Format::SHARED],
    ) -> bool {
        let (budget, shard, mut is_done) =
            (self.env.config.limits.send_queue as usize, self.upstream.id, true);
        let mut frames = core::mem::take(&mut self.rooms.scratch);
        let room = self.rooms.get(at).expect("it has subscribers");
        let has_minor = room.summaries.is_some() && burst.iter().any(|entry| is_minor(entry));
        for connection in to {
            let Some(mut client) = self.connections.get_mut(connection) else { continue };
            let (format, has_space) = (client.format(), client.queued() < budget);
            let live = client.subscription(at).filter(|it| it.state == SubscriptionState::Live);
            let Some(subscription) = live else { continue };
            room.skip_minor(subscription);
            if subscription.epoch == burst[0].epoch && subscription.next >= burst[0].seq + burst.len() as u64
            {
                continue;
            }

            let differs = subscription.summary.is_some()
                && (has_minor || counted_in_id(subscription, format).is_some());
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
            let takes_all = is_next && has_space && subscription.thread == 0 && !differs;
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
    fn deliver(
        &mut self,
        at: usize,
        to: &[ConnectionId],
        message: &Entry<'_>,
        op: u64,
        encoded: &mut EntryBuffers,
        mut marked: Option<Marked<'_>>,
    ) {
        let room = self.rooms.get(at).expect("it has subscribers");
        let shard = self.upstream.id;
        let budget = self.env.config.limits.send_queue as usize;
        for connection in to {
            let Some(mut client) = self.connections.get_mut(connection) else { continue };
            let (format, queued) = (client.format(), client.queued());
            let marked =
                marked.as_mut().filter(|it| client.user().is_some_and(|user| it.users.includes(&user.name)));
            let Some(subscription) = client.subscription(at) else { continue };
            room.skip_minor(subscription);
            let (position, cursor) = ((message.epoch, message.seq), (subscription.epoch, subscription.next));
            if subscription.state != SubscriptionState::Live || position < cursor {
                continue;
            }
            if position == cursor && !(concerns(subscription.thread, message) && subscription.admit(message))
            {
                subscription.next += 1;
                continue;
            }

            let counted = counted_in_id(subscription, format);
            let mut unshared = None;
            let is_mentioned = marked.is_some();
            let slot = match marked {
                _ if counted.is_some() => &mut unshared,
                Some(marked) => &mut marked.buffers[format.index()],
                None => &mut encoded[format.index()],
            };
            if slot.is_none() {
                let frame = self.env.encoder.push(
                    format,
                    message.room,
                    Push::event(shard, message, counted, is_mentioned),
                );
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

/// The estimated bytes of an entry's push.
fn push_size(entry: &Entry<'_>) -> usize {
    ENVELOPE + entry.origin.map_or(0, |_| ORIGIN) + entry.room.len() + entry.author.len() + entry.body.len()
}

/// The mentions that precede a queued entry, which is then in no burst.
fn take_mentions(queued: &mut Reader<'_>) -> Option<Mentioned> {
    let event =
        PersonEvent::is_next(queued).then(|| PersonEvent::decode(queued).expect("this edge encoded it"))?;
    let AttentionEvent::Mentioned { mentioned, .. } = AttentionEvent::of(&event)? else { return None };
    Some(mentioned)
}

/// `first` and the messages that follow it in its room, of about `most` bytes together. Empty if none follows, so that a
/// single message needs no allocation.
fn take_burst<'a>(first: Entry<'a>, events: &mut Reader<'a>, most: usize) -> Vec<Entry<'a>> {
    let mut burst = Vec::new();
    let mut bytes = push_size(&first);
    let mut rest = events.clone();

    while skip_activity(&mut rest, first.room)
        && !ShardEvent::is_next(&rest)
        && let Ok(next) = Entry::decode(&mut rest)
        && (next.tenant, next.room, next.epoch) == (first.tenant, first.room, first.epoch)
        && next.seq == burst.last().unwrap_or(&first).seq + 1
        && bytes + push_size(&next) <= most
    {
        if burst.is_empty() {
            burst.push(first);
        }
        burst.push(next);
        (bytes, *events) = (bytes + push_size(&next), rest.clone());
    }
    burst
}

/// Skips the activity event that precedes an entry in a room with members. It affects no subscription. Returns false at any
/// other shard event, which ends a burst because it may take access away.
fn skip_activity(events: &mut Reader<'_>, burst_room: &str) -> bool {
    !ShardEvent::is_next(events)
        || matches!(ShardEvent::decode(events), Ok(ShardEvent::Activity { room, .. }) if room == burst_room)
}

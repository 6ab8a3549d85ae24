//! Presence pushes: each subscription is a cursor in its room's log of changes.
//!
//! Invariant: presence never closes a client. A cursor advances only while the client's queue and the pool
//! have space, and cursors at the same version share their buffers.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Load, RoomPresence};
use crate::edge::connection::{GATHER, Subscription, SubscriptionState, share};
use crate::edge::framing::Format;
use crate::edge::rooms::write_live;
use crate::edge::{Edge, text};
use crate::io::{EdgeEffects, Transport};
use crate::pool::{Pool, SharedBuffer};
use crate::types::{ClusterId, ConnectionId};

/// Maximum bytes of one shared buffer of changes.
const BATCH_MAX: usize = 16 * 1024;
/// Maximum presence buffers that a client is given while its socket accepts nothing.
const UNREAD_BATCHES_MAX: u8 = 8;

/// A subscription's position in its room's presence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::edge) struct PresenceCursor {
    pub(super) version: u64,
    wants_counts: bool,
    /// The last count sent, while the subscription receives only counts.
    count: Option<u32>,
}

/// What a cursor needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Update {
    /// The changes above this version.
    Changes(u64),
    Count {
        counts_only: bool,
    },
}

impl PresenceCursor {
    pub(in crate::edge) fn new(wants_counts: bool) -> Self {
        Self { wants_counts, ..Self::default() }
    }

    fn next(&self, room: &RoomPresence, counts_above: u32) -> Option<Update> {
        if self.wants_counts {
            // The gap between the thresholds keeps a room near one from making its clients list it repeatedly.
            let threshold = if self.count.is_some() { counts_above / 2 } else { counts_above };
            let count = room.roster.count;
            match room.load {
                Load::NotStarted | Load::Running { .. } => return None,
                Load::Complete if count > threshold => {
                    return (self.count != Some(count)).then_some(Update::Count { counts_only: true });
                }
                _ if self.count.is_some() => return Some(Update::Count { counts_only: false }),
                _ => {}
            }
        }
        (self.version < room.roster.version).then_some(Update::Changes(self.version))
    }
}

/// An encoded update, with the version and the op that it brings a client to.
#[derive(Debug)]
struct Batch {
    bytes: SharedBuffer,
    version: u64,
    op: u64,
}

/// The batches of one pass over subscribers, during which no roster changes. `None` means that the pool had no
/// buffer.
#[derive(Debug, Default)]
pub(in crate::edge) struct Batches(BTreeMap<(usize, Update, Format), Option<Batch>>);

impl Edge {
    /// Sends this turn's changes to the subscribers of every room that had any.
    pub(in crate::edge) fn push_changed_rooms(&mut self, effects: &mut EdgeEffects) {
        while let Some(at) = self.presence.changed.pop_first() {
            let (mut batches, mut slot) = (Batches::default(), 0);
            while let Some(&connection) = self.rooms.get(at).and_then(|room| room.subscribers.get(slot)) {
                self.push_presence(connection, at, &mut batches, effects);
                slot += 1;
            }
            if let Some(room) = self.rooms.get_mut(at) {
                room.presence.roster.prune(self.now.mono);
            }
        }
    }

    /// Continues with a client that is behind on presence.
    pub(in crate::edge) fn resume_presence(
        &mut self,
        connection: ConnectionId,
        batches: &mut Batches,
        effects: &mut EdgeEffects,
    ) {
        let Some(client) = self.connections.get_mut(&connection) else { return };
        if core::mem::take(&mut client.lags_presence) {
            for index in 0..client.subscriptions.len() {
                let at = self.connections[&connection].subscriptions[index].room;
                self.push_presence(connection, at, batches, effects);
            }
        }
    }

    fn push_presence(
        &mut self,
        connection: ConnectionId,
        at: usize,
        batches: &mut Batches,
        effects: &mut EdgeEffects,
    ) {
        // The ops that the feed has skipped may have ended the user's access.
        let shard = self.rooms.get(at).and_then(|room| self.upstream(room.shard));
        let confirmed =
            shard.filter(|shard| shard.support.has_rooms()).map_or(0, |shard| shard.feed.jumped_to);
        let (Some(client), Some(room)) = (self.connections.get_mut(&connection), self.rooms.get(at)) else {
            return;
        };
        let is_it = |one: &Subscription| one.room == at && one.is_open() && one.confirmed >= confirmed;
        let Some(index) = client.subscriptions.iter().position(is_it) else {
            return;
        };
        let (roster, format, cluster) = (&room.presence.roster, client.format(), self.cluster);
        let budget = self.config.limits.send_queue as usize / 2;
        while let Some(update) =
            client.subscriptions[index].presence.next(&room.presence, self.presence.counts_above)
        {
            if client.queued >= budget || client.unread_batches >= UNREAD_BATCHES_MAX {
                client.lags_presence = true;
                return;
            }
            let subscription = &mut client.subscriptions[index];
            if matches!(update, Update::Changes(version) if version < roster.pruned) {
                // Clients list presence after each `live`. One that is catching up will get its own.
                subscription.presence.version = roster.version;
                if subscription.state == SubscriptionState::Live {
                    let (name, seq) = (room.name.clone(), subscription.next - 1);
                    self.frame_for(
                        connection,
                        |out, transport| write_live(out, transport, &name, seq),
                        effects,
                    );
                }
                return;
            }
            let encode = || {
                encode(update, &room.name, &room.presence, (format, cluster), &self.pool, &mut self.shared)
            };
            let Some(batch) = batches.0.entry((at, update, format)).or_insert_with(encode) else {
                (client.lags_presence, self.is_short) = (true, true);
                return self.touch(connection);
            };
            subscription.presence.version = batch.version;
            subscription.presence.count =
                (update == Update::Count { counts_only: true }).then_some(roster.count);
            // Raise the floor, so that a later presence read includes these changes.
            client.floors.raise(room.shard, batch.op);
            client.unread_batches += 1;
            self.busy.note(connection, client, self.now.mono);
            client.share(connection, &batch.bytes, effects);
        }
    }
}

fn encode(
    update: Update,
    name: &str,
    room: &RoomPresence,
    (format, cluster): (Format, ClusterId),
    pool: &Pool,
    scratch: &mut Vec<u8>,
) -> Option<Batch> {
    let (mut frames, mut version, mut op) = (Vec::new(), room.roster.version, 0);
    match update {
        Update::Count { counts_only } => {
            let write = |out: &mut Vec<u8>| write_count(out, name, room.roster.count, counts_only);
            frames.extend_from_slice(format.frame(scratch, cluster, write));
            op = room.roster.changes(version.saturating_sub(1)).last().map_or(0, |(_, change)| change.op);
        }
        Update::Changes(after) => {
            let most = if pool.has_plenty(BATCH_MAX, 1) { BATCH_MAX } else { GATHER };
            for (next, change) in room.roster.changes(after) {
                let write = |out: &mut Vec<u8>| {
                    write_change(out, format.transport, name, &change.user, change.present);
                };
                let frame = format.frame(scratch, cluster, write);
                if frames.len() + frame.len() > most {
                    version = next - 1;
                    break;
                }
                frames.extend_from_slice(frame);
                op = op.max(change.op);
            }
        }
    }
    Some(Batch { bytes: share(&frames, pool)?, version, op })
}

fn write_change(out: &mut Vec<u8>, transport: Transport, room: &str, user: &str, present: bool) {
    if transport == Transport::Line {
        text::text(out, "* ");
        text::text(out, user);
        text::text(out, if present { " came into " } else { " left " });
        return text::text(out, room);
    }
    text::text(out, "{\"push\":{\"room\":");
    text::string(out, room);
    text::text(out, ",\"presence\":{\"user\":");
    text::string(out, user);
    text::text(out, if present { ",\"present\":true}}}" } else { ",\"present\":false}}}" });
}

fn write_count(out: &mut Vec<u8>, room: &str, count: u32, counts_only: bool) {
    text::text(out, "{\"push\":{\"room\":");
    text::string(out, room);
    text::text(out, ",\"presence_count\":{\"users\":");
    text::number(out, u64::from(count));
    text::text(out, if counts_only { ",\"counts_only\":true}}}" } else { ",\"counts_only\":false}}}" });
}

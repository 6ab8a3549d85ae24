//! Presence pushes: each subscription is a cursor in its room's log of changes.
//!
//! Invariant: presence never closes a client. A cursor advances only while the client's queue and the pool
//! have space, and cursors at the same version share their buffers.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Load, RoomPresence};
use crate::edge::api::{PresenceMode, Push};
use crate::edge::codec::Format;
use crate::edge::config::GATHER;
use crate::edge::connections::share;
use crate::edge::cursors::{PresenceCursor, Subscription, SubscriptionState};
use crate::edge::env::Env;
use crate::edge::fanout::Fanout;
use crate::pool::SharedBuffer;
use crate::types::ConnectionId;

/// Maximum bytes of one shared buffer of changes.
const BATCH_MAX: usize = 16 * 1024;
/// Maximum presence buffers that a client is given while its socket accepts nothing.
const UNREAD_BATCHES_MAX: u8 = 8;

/// What a cursor needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Update {
    /// The changes above this version.
    Changes(u64),
    /// The number of users.
    Count { counts_only: bool },
}

impl PresenceCursor {
    fn next(&self, room: &RoomPresence, counts_above: u32) -> Option<Update> {
        if self.mode == PresenceMode::None {
            return None;
        }

        if self.mode == PresenceMode::Counts {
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

/// The batches for one slice of subscribers, during which no roster changes. `None` means that the pool had no
/// buffer.
#[derive(Debug, Default)]
pub(crate) struct Batches(BTreeMap<(usize, Update, Format), Option<Batch>>);

impl Fanout<'_> {
    /// Sends this turn's changes to a room's subscribers, or leaves them to its next pass.
    pub(crate) fn push_changes(&mut self, at: usize) {
        let is_followed = self.rooms.get(at).is_some_and(|room| room.presence_followers > 0);
        if is_followed && self.is_sliced(at) {
            self.open_batch(at).has_presence = true;
        } else if is_followed {
            self.visit_all(at, |fanout, to| fanout.push_presence_to(at, to));
        }

        if let Some(room) = self.rooms.get_mut(at) {
            room.presence.roster.prune(self.env.now.mono);
        }
    }

    pub(crate) fn push_presence_to(&mut self, at: usize, to: &[ConnectionId]) {
        let mut batches = Batches::default();
        to.iter().for_each(|connection| self.push_presence(*connection, at, &mut batches));
    }

    /// Advances one subscriber's cursor as far as it can.
    pub(crate) fn push_presence(&mut self, connection: ConnectionId, at: usize, batches: &mut Batches) {
        // The ops that the feed has skipped may have ended the user's access.
        let confirmed = if self.upstream.support.has_rooms() { self.upstream.feed.jumped_to() } else { 0 };
        let Some(mut client) = self.connections.get_mut(&connection) else { return };
        let Some(room) = self.rooms.get(at) else { return };
        let is_it = |one: &Subscription| one.room == at && one.is_open() && one.confirmed >= confirmed;
        let Some(index) = client.cursors.subscriptions.iter().position(is_it) else { return };
        let (roster, format) = (&room.presence.roster, Format { is_timed: false, ..client.format() });
        let threshold = self.rooms.presence.counts_above;
        while let Some(update) = client.cursors.subscriptions[index].presence.next(&room.presence, threshold)
        {
            if !client.takes_batch(self.env, UNREAD_BATCHES_MAX) {
                client.cursors.lags_presence = true;
                return;
            }
            let subscription = &mut client.cursors.subscriptions[index];
            if matches!(update, Update::Changes(version) if version < roster.pruned) {
                // Clients list presence after each `live`. One that is catching up will get its own.
                subscription.presence.version = roster.version;
                if subscription.state == SubscriptionState::Live {
                    let live = subscription.live_push(self.upstream.feed.last_seen());
                    self.connections.push(self.env, connection, &room.name, live);
                }
                return;
            }
            let encode = || encode(self.env, update, &room.name, &room.presence, format);
            let Some(batch) = batches.0.entry((at, update, format)).or_insert_with(encode) else {
                (client.cursors.lags_presence, self.env.is_short) = (true, true);
                return self.connections.touch(connection);
            };
            subscription.presence.version = batch.version;
            subscription.presence.count =
                (update == Update::Count { counts_only: true }).then_some(roster.count);
            // Raise the floor, so that a later presence read includes these changes.
            client.floors.raise(room.shard, batch.op);
            client.share_batch(self.env, &batch.bytes);
        }
    }
}

fn encode(env: &mut Env, update: Update, name: &str, room: &RoomPresence, format: Format) -> Option<Batch> {
    let (mut frames, mut version, mut op) = (Vec::new(), room.roster.version, 0);
    match update {
        Update::Count { counts_only } => {
            let push = Push::PresenceCount { users: room.roster.count, counts_only };
            frames.extend_from_slice(env.encoder.push(format, name, push));
            op = room.roster.changes(version.saturating_sub(1)).last().map_or(0, |(_, change)| change.op);
        }
        Update::Changes(after) => {
            let most = if env.pool.has_plenty(BATCH_MAX, 1) { BATCH_MAX } else { GATHER };
            for (next, change) in room.roster.changes(after) {
                let push = Push::Presence { user: &change.user, present: change.present };
                let frame = env.encoder.push(format, name, push);
                if frames.len() + frame.len() > most {
                    version = next - 1;
                    break;
                }
                frames.extend_from_slice(frame);
                op = op.max(change.op);
            }
        }
    }
    Some(Batch { bytes: share(&frames, &env.pool)?, version, op })
}

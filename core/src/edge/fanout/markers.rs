//! Read receipts: the members' markers, for the subscribers that ask for them.
//!
//! Invariant: a live subscriber gets each member's latest marker from after its last page, or else `live` again. It is a
//! cursor in a log with one item for each member, so changes coalesce, and a slow client costs nothing.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::num::NonZeroU64;
use core::time::Duration;

use super::rooms::{Room, Rooms};
use crate::edge::api::Push;
use crate::edge::config::GATHER;
use crate::edge::connections::Connections;
use crate::edge::cursors::{Allowance, SubscriptionState};
use crate::edge::env::Env;
use crate::types::{ConnectionId, Instant, ShardId};
use crate::wire::rooms::ShardEvent;

const LOG_MAX: usize = 1024;
/// The time between two rounds of pushes. A round ends after this many, and sends a subscriber at most that many.
const PAUSE: Duration = Duration::from_millis(100);
const ROUND_MAX: usize = 16 * 1024;
const SUBSCRIBER_MAX: usize = 64;
/// The most bytes of a push.
const PUSH_BYTES: usize = 512;

#[derive(Debug, Default)]
pub(super) struct Markers {
    /// The rooms in which a subscriber may be behind, and which wait for the next round.
    changed: Vec<usize>,
    /// The rooms of the current round, in the order of their next slices.
    current: VecDeque<usize>,
    /// The pushes that the current round may still send. Zero between rounds.
    left: usize,
    paused_until: Instant,
}

#[derive(Debug)]
pub(super) struct MarkerLog {
    /// By ascending version.
    items: Vec<Item>,
    next_version: NonZeroU64,
    /// The version and the op of the last item that was dropped.
    dropped: (u64, u64),
    /// The slots below this one are still to be visited. Visits descend, because a subscriber only moves to a lower slot.
    unvisited: usize,
    is_changed: bool,
}

#[derive(Debug)]
struct Item {
    version: NonZeroU64,
    user: Box<str>,
    seq: u64,
    op: u64,
}

impl Rooms {
    /// Returns a new subscriber's cursor.
    #[cold]
    pub(super) fn follow_markers(&mut self, room: usize) -> NonZeroU64 {
        let empty = MarkerLog {
            items: Vec::new(),
            next_version: NonZeroU64::MIN,
            dropped: (0, 0),
            unvisited: 0,
            is_changed: false,
        };
        self.get_mut(room)
            .expect("it has a subscriber")
            .markers
            .get_or_insert_with(|| empty.into())
            .next_version
    }

    pub(crate) fn markers_due(&self) -> Option<Instant> {
        let Markers { changed, current, paused_until, .. } = &self.markers;
        (!changed.is_empty() || !current.is_empty()).then_some(*paused_until)
    }

    pub(crate) fn note_marker(&mut self, shard: ShardId, event: &ShardEvent<'_>, op: u64) {
        let (tenant, room, user, state) = match *event {
            ShardEvent::Member { tenant, room, user, state, .. } => (tenant, room, user, state),
            // The marker has followed its user's own message.
            ShardEvent::Activity { tenant, room, author, state } if state.read == state.head => {
                (tenant, room, author, state)
            }
            _ => return,
        };
        let Some(at) = state.role.is_member().then(|| self.find_on(shard, tenant, room)).flatten() else {
            return;
        };
        let Some(log) = self.get_mut(at).and_then(|room| room.markers.as_mut()) else { return };
        if let Some(earlier) = log.items.iter().rposition(|item| *item.user == *user) {
            log.items.remove(earlier);
        } else if log.items.len() == LOG_MAX {
            let Item { version, op, .. } = log.items.remove(0);
            log.dropped = (version.get(), op);
        }
        log.items.push(Item { version: log.next_version, user: user.into(), seq: state.read, op });
        log.next_version = log.next_version.saturating_add(1);
        if !core::mem::replace(&mut log.is_changed, true) && log.unvisited == 0 {
            self.markers.changed.push(at);
        }
    }

    /// Sends a slice of a round of pushes, if one is due. Rooms take turns.
    #[cold]
    pub(crate) fn push_markers(&mut self, env: &mut Env, connections: &mut Connections) {
        if self.markers_due().is_none_or(|due| due > env.now.mono) {
            return;
        }
        if self.markers.left == 0 {
            self.markers.left = ROUND_MAX;
            self.markers.current.extend(self.markers.changed.drain(..));
        }

        let mut left = self.markers.left;
        let mut visits = env.slicing.size;
        while left.min(visits) > 0
            && let Some(at) = self.markers.current.pop_front()
        {
            let Some(Room { name, subscribers, markers: Some(log), .. }) = self.get_mut(at) else { continue };
            if log.unvisited == 0 {
                log.is_changed = false;
                log.unvisited = subscribers.len();
            }

            log.unvisited = log.unvisited.min(subscribers.len());
            while left.min(visits).min(log.unvisited) > 0 {
                visits -= 1;
                log.unvisited -= 1;
                log.is_changed |=
                    log.push_to(env, connections, subscribers[log.unvisited], (at, name), &mut left);
            }

            if log.unvisited > 0 {
                self.markers.current.push_back(at);
            } else if log.is_changed {
                self.markers.changed.push(at);
            }
        }

        self.markers.left = if self.markers.current.is_empty() { 0 } else { left };
        self.markers.paused_until =
            if self.markers.left > 0 { env.next_slice() } else { env.now.mono.after(PAUSE) };
    }
}

impl MarkerLog {
    /// Returns whether the subscriber is still behind.
    fn push_to(
        &self,
        env: &mut Env,
        connections: &mut Connections,
        to: ConnectionId,
        (at, room): (usize, &str),
        left: &mut usize,
    ) -> bool {
        let Some(mut client) = connections.get_mut(&to) else { return false };
        let space = (env.config.limits.send_queue as usize / 2).saturating_sub(client.queued());
        let Some(subscription) = client.subscription(at) else { return false };
        let (Some(cursor), confirmed) = (subscription.markers, subscription.confirmed) else { return false };
        if subscription.state != SubscriptionState::Live {
            return true;
        }

        let mut allow =
            |wanted| subscription.summary.as_mut().map_or(wanted, |it| it.markers.take(wanted, env.now.mono));
        if cursor.get() <= self.dropped.0 && confirmed < self.dropped.1 {
            // The `live` that follows stands for a second's markers.
            if allow(Allowance::PER_SECOND) > 0 {
                subscription.state = SubscriptionState::CatchingUp;
                client.touch();
            }
            return true;
        }
        let owed =
            &self.items[self.items.partition_point(|item| item.version < cursor || item.op <= confirmed)..];
        let count = owed.len().min(SUBSCRIBER_MAX).min(space.div_ceil(PUSH_BYTES));
        let count =
            if env.pool.has_plenty(GATHER, (count * PUSH_BYTES).div_ceil(GATHER)) { allow(count) } else { 0 };
        subscription.markers = Some(owed.get(count).map_or(self.next_version, |item| item.version));
        let own = client.user().map(|user| user.name.clone()).unwrap_or_default();
        for Item { user, seq, .. } in owed[..count].iter().filter(|item| *item.user != *own) {
            connections.push(env, to, room, Push::Marker { user, seq: *seq });
        }
        *left = left.saturating_sub(count);
        count < owed.len()
    }
}

//! The events that an edge needs from one shard, as the filter of its feed.
//!
//! Invariant: a read that the feed is to continue includes every op that was filtered without its key (H52). A new key
//! counts from the op at which a frame with its version of the filter arrives, and frames of older versions are gaps
//! from then on.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::edge::Edge;
use crate::edge::reads::Purpose;
use crate::pool::{Pool, SharedBuffer};
use crate::shard::map::SYSTEM;
use crate::types::Instant;
use crate::wire::codec::Reader;
use crate::wire::filter::{FILTER_MAX, FilterKey};
use crate::wire::rooms::{Asker, Membership, RoomQuery};

/// Bytes of bitmap for each key, so that about one in 16 of the other events passes, and the smallest bitmap.
const BYTES_PER_KEY: usize = 2;
const FILTER_MIN: usize = 64;
/// The interval at which keys that are no longer needed are removed.
const PRUNE_EVERY: Duration = Duration::from_secs(5);
/// The shortest time between two requests for the feed's position.
const NUDGE_EVERY: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(in crate::edge) struct Interest {
    /// The version of the filter. Zero while the feed is not filtered.
    pub(in crate::edge) version: u64,
    /// The newest version that the replica has used, and the one in its last frame.
    confirmed: u64,
    seen: u64,
    /// The current version has not been sent, so new keys can join it.
    is_unsent: bool,
    keys: BTreeMap<FilterKey, Wanted>,
    /// The keys that wait for a version, in its order.
    pending: Vec<(u64, FilterKey)>,
    bitmap: Vec<u8>,
    passes_all: bool,
    /// When the follow request is to be repeated, and when it last was.
    pub(in crate::edge) due: Option<Instant>,
    sent: Instant,
    prune_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Wanted {
    /// The feed has all its events after this op. `None` until that is confirmed.
    since: Option<u64>,
    /// It has been asked for since the last pruning.
    is_used: bool,
}

impl Interest {
    /// Adds a key if it is new. Returns the op after which the feed has all its events, once that is known.
    pub(in crate::edge) fn want(&mut self, key: FilterKey) -> Option<u64> {
        if self.version == 0 {
            return Some(0);
        }
        if let Some(wanted) = self.keys.get_mut(&key) {
            wanted.is_used = true;
            return wanted.since;
        }
        self.change();
        self.keys.insert(key, Wanted { since: None, is_used: true });
        self.pending.push((self.version, key));
        key.set(&mut self.bitmap);
        None
    }

    fn change(&mut self) {
        self.version += u64::from(!core::mem::replace(&mut self.is_unsent, true));
        self.due = Some(self.sent);
    }

    /// Makes the filter pass every event, or only those of its keys.
    pub(in crate::edge) fn pass_all(&mut self, passes_all: bool) {
        if self.version > 0 && core::mem::replace(&mut self.passes_all, passes_all) != passes_all {
            self.change();
        }
    }

    /// Repeats the follow request soon. The replica then confirms the filter, and reports the ops that it has left out.
    pub(in crate::edge) fn nudge(&mut self) {
        if self.version > 0 {
            self.due.get_or_insert(self.sent.after(NUDGE_EVERY));
        }
    }

    /// Whether a frame with this version has all events that are needed. Version zero has every event.
    pub(in crate::edge) fn accepts(&self, version: u64) -> bool {
        version == 0 || version >= self.confirmed
    }

    /// Notes the version in a frame of the current stream. `op` is the last of which the edge has any event.
    pub(in crate::edge) fn confirm(&mut self, version: u64, op: u64) {
        self.seen = version.min(self.version - u64::from(self.is_unsent));
        self.confirmed = self.confirmed.max(self.seen);
        let confirmed = self.pending.partition_point(|(version, _)| *version <= self.confirmed);
        for (_, key) in self.pending.drain(..confirmed) {
            self.keys.entry(key).and_modify(|wanted| wanted.since = Some(op));
        }
    }

    /// The bitmap for a follow request, of at most `most` bytes, unless the replica is known to have it.
    pub(in crate::edge) fn payload(
        &mut self,
        is_new_stream: bool,
        most: usize,
        pool: &Pool,
        now: Instant,
    ) -> Option<SharedBuffer> {
        (self.due, self.sent, self.is_unsent) = (None, now, false);
        self.seen *= u64::from(!is_new_stream);
        if self.seen == self.version {
            return None;
        }
        let size = (BYTES_PER_KEY * self.keys.len())
            .next_power_of_two()
            .max(FILTER_MIN)
            .min(1 << most.min(FILTER_MAX).ilog2());
        if size != self.bitmap.len() {
            self.rebuild(size);
        }
        let bitmap = if self.passes_all { &[u8::MAX][..] } else { &self.bitmap };
        let mut draft = pool.draft(bitmap.len())?;
        draft.extend(bitmap).expect("measured");
        Some(draft.seal())
    }

    fn rebuild(&mut self, size: usize) {
        self.bitmap = vec![0; size];
        self.keys.keys().for_each(|key| key.set(&mut self.bitmap));
    }
}

impl Edge {
    /// Makes the edge ask each shard of release 2 for only the events that its clients and webhooks need.
    pub fn filter_feeds(&mut self) {
        self.shards.filters = true;
    }

    /// Starts the filter when the shard supports one, and from then on removes the keys that nothing needs.
    pub(in crate::edge) fn update_interest(&mut self) {
        let (now, is_first) = (self.now.mono, self.shard.interest.version == 0);
        if !self.shards.filters || !self.has_rooms() || now < self.shard.interest.prune_at {
            return;
        }
        let shard = &mut *self.shard;
        let rooms = self.rooms.iter_mut().filter(|(_, room)| room.shard == shard.id);
        let rooms = rooms.map(|(_, room)| FilterKey::room(room.tenant, &room.name));
        let senders =
            shard.webhooks.sending_tenants().flat_map(|tenant| [tenant, SYSTEM].map(FilterKey::tenant));
        // Until it has seen a member, the edge loads nobody's memberships.
        let members = (!shard.support.has_members).then_some(FilterKey::MEMBERS);
        let interest = &mut shard.interest;
        for key in rooms.chain(shard.inboxes.keys()).chain(senders).chain(members) {
            if is_first {
                interest.keys.insert(key, Wanted { since: Some(0), is_used: true });
            } else {
                interest.want(key);
            }
        }
        let before = interest.keys.len();
        interest.keys.retain(|_, wanted| core::mem::take(&mut wanted.is_used) || wanted.since.is_none());
        if is_first || interest.keys.len() < before {
            interest.rebuild(interest.bitmap.len().max(FILTER_MIN));
            interest.change();
        }
        interest.prune_at = now.after(PRUNE_EVERY);
    }

    /// The op that an answer must include for the feed to continue it, or `None` while the filter lacks a key for that.
    pub(in crate::edge) fn interest_floor(
        &mut self,
        purpose: Purpose,
        query: &[u8],
        mut items: Reader<'_>,
    ) -> Option<u64> {
        if self.shard.interest.version == 0 {
            return Some(0);
        }
        let room = match purpose {
            Purpose::Subscription { room } | Purpose::Roster { room } => Some(room),
            _ => self.presence_room(query),
        };
        let interest = &mut self.shard.interest;
        let floor = match (Asker::split(query), room.and_then(|at| self.rooms.get(at))) {
            (_, Some(room)) => interest.want(FilterKey::room(room.tenant, &room.name)),
            ((Some(Asker { user, .. }), query), _) if purpose == Purpose::Memberships => {
                let Ok(RoomQuery::Memberships { tenant, .. }) = RoomQuery::decode(query) else {
                    return Some(0);
                };
                let mut floor = interest.want(FilterKey::user(tenant, user));
                while let (Ok(room), Ok(_)) = (items.short_str(), Membership::decode(&mut items)) {
                    floor = interest.want(FilterKey::room(tenant, room)).zip(floor).map(|(a, b)| a.max(b));
                }
                floor
            }
            _ => Some(0),
        };
        if floor.is_none() {
            interest.nudge();
        }
        floor
    }
}

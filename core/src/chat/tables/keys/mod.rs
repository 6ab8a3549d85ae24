//! The deduplication table: the result of each idempotency key, for exactly-once publishing.
//!
//! Invariant: a used key is either remembered or rejected, never forgotten and executed again (H45). To make
//! space, the oldest key is evicted and a *horizon* advances past it: the author's horizon if the author has
//! used up their share of the table, otherwise the shard's. Keys older than a horizon are rejected unless they
//! are still in the table.
//!
//! Keys are ordered by their embedded timestamp, then by first use. Each author has a list for keys that arrive
//! in timestamp order (the common case, O(1)) and a leftist heap for the rest. A binary heap of authors,
//! ordered by their oldest key, finds the oldest key overall. Both heaps are O(log n) in the worst case,
//! whatever keys clients choose. Their shapes differ between replicas, but the eviction order does not.
//!
//! Keys with frozen timestamps are evicted in order of use. One that is dated by the wrong time
//! moves no horizon, which would refuse all correct keys, so like a key without a time it counts only while remembered.
//!
//! A key's row exists only in the forest. Authors and the horizon are written through to it. Heaps and indexes are
//! rebuilt on restore.

mod look_ahead;

use alloc::vec::Vec;
use core::cell::Cell;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::author_heap::{AuthorAge, AuthorHeap};
use super::keys_ahead::{AHEAD, KeysAhead};
use super::{CONTENT, Counters, Hash, Index, KeyRow, KeyScope, NAMED, NO_ENTRY, Row as _, Slots, put_at};
use crate::chat::ids::MessageId;
use crate::chat::names::{StoredName, UserName};
use crate::errors::ErrorCode;
use crate::shard::limits::Limits;
use crate::store::forest::Forest;
use crate::types::TenantId;
use crate::wire::chat::Key;

/// The stored part of an [`Author`].
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct AuthorRow {
    tenant: U32,
    horizon: U64,
    name: UserName,
}

/// No slot.
const NONE: u32 = u32::MAX;

/// A key's node in its author's list (`left` is the next node) or leftist heap. It holds a copy of the
/// key's age, so that ordering keys reads no row.
#[derive(Clone, Copy)]
struct Links {
    /// See [`Dedup::eviction_time`].
    unix_ms: u64,
    /// The op of the key's first use.
    op: u64,
    /// The index of that use within the op.
    index: u32,
    /// The key's hash in the index.
    hash: u32,
    /// The tag of its room's name, by which it is indexed.
    tag: u32,
    left: u32,
    right: u32,
    /// Right-spine lengths of both children, cached so that descending into one does not load the other.
    left_rank: u8,
    right_rank: u8,
}

impl Links {
    /// The order of eviction.
    fn age(&self) -> (u64, u64, u32) {
        (self.unix_ms, self.op, self.index)
    }

    /// Length of this node's right spine.
    fn rank(&self) -> u8 {
        self.right_rank + 1
    }
}

/// A user who has keys in the table.
#[derive(Clone, Copy)]
struct Author {
    tenant: TenantId,
    name: UserName,
    /// This author's keys older than this are rejected. Unix milliseconds.
    horizon: u64,
    keys: u32,
    /// Oldest and newest entry of the list of keys that arrived in timestamp order.
    first: u32,
    last: u32,
    /// Root (oldest key) of the heap of out-of-order keys.
    root: u32,
}

/// A key without a time that had to leave the table.
pub(crate) struct Evicted {
    pub(crate) tenant: TenantId,
    pub(crate) author: UserName,
    pub(crate) tag: u32,
    pub(crate) used: KeyRow,
}

/// The tag of a key that has left its slot, and whose row was not [`NAMED`].
struct ReplacedTag {
    slot: u32,
    tag: u32,
}

pub(crate) struct Dedup {
    /// Set by an insertion, for its caller to take.
    pub(crate) evicted: Option<Evicted>,
    /// One for each key, by the slot of its row.
    links: Vec<Links>,
    /// Those of the current command. If it is taken back, the names of their rooms may be only on disk.
    replaced_tags: Vec<ReplacedTag>,
    index: Index,
    authors: Vec<Author>,
    author_slots: Slots,
    author_index: Index,
    /// The authors who have keys.
    by_age: AuthorHeap,
    ahead: KeysAhead,
    /// Keys of any author older than this are rejected. Unix milliseconds.
    horizon: u64,
    /// The bound on frozen timestamps in Unix nanoseconds, and the latest credible date of a key in milliseconds.
    frozen_until: u64,
    latest: u64,
    limit: u32,
    share: u32,
    seed: u64,
}

impl Dedup {
    pub(crate) fn new(limits: &Limits, seed: u64) -> Self {
        let entries = limits.keys as usize;
        Self {
            evicted: None,
            links: Vec::with_capacity(entries),
            replaced_tags: Vec::with_capacity(1),
            index: Index::new(limits.keys),
            authors: Vec::with_capacity(entries),
            author_slots: Slots::new(limits.keys),
            author_index: Index::new(limits.keys),
            by_age: AuthorHeap::with_capacity(entries),
            ahead: KeysAhead::default(),
            horizon: 0,
            frozen_until: 0,
            latest: u64::MAX,
            limit: limits.keys,
            share: limits.keys_per_author(),
            seed,
        }
    }

    pub(crate) fn grow(&mut self, limits: &Limits) {
        self.author_slots.grow(limits.keys);
        self.limit = limits.keys;
        self.share = limits.keys_per_author();
    }

    pub(crate) fn len(&self) -> u32 {
        self.links.len() as u32
    }

    /// Keys of any author older than this are rejected. Unix milliseconds.
    pub(crate) fn horizon(&self) -> u64 {
        self.horizon
    }

    pub(crate) fn set_frozen(&mut self, until: u64, latest: u64) {
        self.frozen_until = until;
        self.latest = latest;
    }

    /// A key's date, or zero if it comes from the time before a reset.
    fn credible(&self, unix_ms: u64) -> u64 {
        if unix_ms > self.latest { 0 } else { unix_ms }
    }

    /// What keys are evicted by, before their order of use.
    fn eviction_time(&self, used: &KeyRow) -> u64 {
        if used.time.get() < self.frozen_until { 0 } else { used.unix_ms() }
    }

    /// The node of a key that is in no list or heap yet.
    fn unlinked(&self, used: &KeyRow, tag: u32) -> Links {
        Links {
            unix_ms: self.eviction_time(used),
            op: used.op.get(),
            index: used.index.get(),
            hash: self.hash(tag, used.author(), &used.key),
            tag,
            left: NONE,
            right: NONE,
            left_rank: 0,
            right_rank: 0,
        }
    }

    /// Admits keys from `now` on again. Earlier ones that were refused stay refused, because their clients may have
    /// sent them again under a new key. Times are Unix milliseconds.
    pub(crate) fn set_horizons_back(&mut self, forest: &mut Forest, refused_before: u64, now: u64) {
        let latest = self.latest;
        let horizon = self.horizon.max(refused_before);
        self.horizon = if horizon > latest { now } else { horizon };
        Counters::at_mut(forest, 0).horizon.set(self.horizon);

        for slot in self.author_slots.iter() {
            if self.authors[slot as usize].horizon > latest {
                self.authors[slot as usize].horizon = now;
                self.write_author(forest, slot);
            }
        }
    }

    /// Checks whether this author may use a new key with timestamp `made`. Times are Unix milliseconds.
    ///
    /// When the table is full, an eviction advances the shard's horizon. If the evicted key's timestamp is
    /// still in the future, clients with accurate clocks would then be rejected, so the new key gets
    /// `Overloaded` instead. An author who has used up their share advances only their own horizon and is
    /// admitted, unless the key is more than [`AHEAD`] in the future: a few such authors could otherwise keep
    /// the table full of future keys and block all others.
    pub(crate) fn admit(
        &self,
        forest: &Forest,
        tenant: TenantId,
        name: &str,
        made: u64,
        now: u64,
    ) -> Result<(), ErrorCode> {
        let author = self.author(tenant, name);
        let own = author.map_or(0, |author| self.authors[author as usize].horizon);
        if made < own.max(self.horizon) {
            return Err(ErrorCode::KeyTooOld);
        }
        self.has_space(forest, author, made, now)
    }

    /// Like [`Self::admit`] for a key without a time, to which no horizon applies.
    pub(crate) fn admit_opaque(
        &self,
        forest: &Forest,
        tenant: TenantId,
        name: &str,
        now: u64,
    ) -> Result<(), ErrorCode> {
        self.has_space(forest, self.author(tenant, name), now, now)
    }

    /// Checks the tenant's share of the keys that are ahead.
    pub(crate) fn admit_ahead(&self, tenant: TenantId, made: u64, now: u64) -> Result<(), ErrorCode> {
        if self.ahead.admits(tenant, made, now, self.limit) { Ok(()) } else { Err(ErrorCode::Overloaded) }
    }

    fn has_space(&self, forest: &Forest, author: Option<u32>, made: u64, now: u64) -> Result<(), ErrorCode> {
        let has_share = author.is_some_and(|author| self.authors[author as usize].keys >= self.share);
        let leaves = || self.credible(KeyRow::at(forest, self.oldest(self.by_age.oldest())).unix_ms());
        let is_full = self.len() == self.limit;
        let must_wait =
            is_full && if has_share { self.credible(made) > now + AHEAD } else { leaves() >= now };
        if must_wait { Err(ErrorCode::Overloaded) } else { Ok(()) }
    }

    /// The row of this author's key for a room's name. It is `Err` if it belongs to no existing room.
    pub(crate) fn find<'a>(
        &self,
        forest: &'a Forest,
        tag: u32,
        room: Option<KeyScope>,
        tenant: TenantId,
        name: &str,
        key: Key,
    ) -> Option<Result<&'a KeyRow, &'a KeyRow>> {
        let author = self.author(tenant, name)?;
        let former = Cell::new(NONE);
        let current = self.find_slot(forest, tag, author, key, |slot, used| {
            // The index has no fixed order, so the lowest slot counts if names collide.
            former.set(if used.has(NAMED) && used.tag.get() == tag {
                slot.min(former.get())
            } else {
                former.get()
            });
            room.is_some_and(|room| used.is_of(room))
        });

        match current {
            Some(slot) => Some(Ok(KeyRow::at(forest, slot))),
            None => (former.get() != NONE).then(|| Err(KeyRow::at(forest, former.get()))),
        }
    }

    /// Inserts a key that is not in the table, evicting the oldest one if necessary.
    pub(crate) fn insert(
        &mut self,
        forest: &mut Forest,
        tenant: TenantId,
        name: &str,
        tag: u32,
        mut used: KeyRow,
    ) {
        let author = self.author(tenant, name);
        let over_share = author.filter(|author| self.authors[*author as usize].keys >= self.share);
        let slot = if let Some(author) = over_share {
            let (slot, unix_ms) = self.remove_oldest(forest, author);
            self.authors[author as usize].horizon = self.authors[author as usize].horizon.max(unix_ms + 1);
            self.write_author(forest, author);
            slot
        } else if self.len() == self.limit {
            let author = self.by_age.oldest();
            let (slot, unix_ms) = self.remove_oldest(forest, author);
            self.horizon = self.horizon.max(unix_ms + 1);
            if self.authors[author as usize].keys == 0 {
                self.forget(author);
                AuthorRow::clear(forest, author);
            }
            Counters::at_mut(forest, 0).horizon.set(self.horizon);
            slot
        } else {
            self.len()
        };

        // The eviction may have removed the author.
        let author = author.filter(|author| self.author_slots.is_taken(*author)).unwrap_or_else(|| {
            let author = self.author_slots.take();
            let name = UserName::new(name).expect("the caller checked the name");
            self.put_author(author, tenant, name, 0);
            self.write_author(forest, author);
            author
        });

        used.author.copy_from_slice(&author.to_le_bytes()[..3]);
        let row = KeyRow::at_mut(forest, slot);
        if slot < self.len() && used.has(NAMED) && !row.has(NAMED) {
            self.replaced_tags.push(ReplacedTag { slot, tag: self.links[slot as usize].tag });
        }

        *row = used;
        self.attach(slot, &used, tag);
        self.prefetch_eviction(forest, author);
    }

    /// Begins a command.
    pub(crate) fn forget_replaced_tags(&mut self) {
        self.replaced_tags.clear();
    }

    /// The tags by slot. Where the key before the current command was not [`NAMED`], it is that key's tag.
    pub(crate) fn former_tags(&self) -> Vec<u32> {
        let mut tags: Vec<u32> = self.links.iter().map(|links| links.tag).collect();
        for replaced in &self.replaced_tags {
            tags[replaced.slot as usize] = replaced.tag;
        }
        tags
    }

    /// Clears the salt and digest of an erased message, because together they could confirm a guess of its
    /// content. `name` is empty if the message was no longer readable; then all keys are scanned, which takes a
    /// few milliseconds.
    pub(crate) fn erase(
        &self,
        forest: &mut Forest,
        entry: MessageId,
        tag: u32,
        tenant: TenantId,
        name: &str,
        key: Key,
    ) {
        let is_target =
            |used: &KeyRow| used.room == entry.room.0 && used.seq == entry.position.0 && !used.has(NO_ENTRY);
        let slot = if name.is_empty() {
            (0..self.len()).find(|slot| is_target(KeyRow::at(forest, *slot)))
        } else {
            self.author(tenant, name)
                .and_then(|author| self.find_slot(forest, tag, author, key, |_, used| is_target(used)))
        };

        let Some(slot) = slot else { return };
        let used = KeyRow::at_mut(forest, slot);
        used.salt = [0; 16];
        used.content = [0; CONTENT];
        used.tag = if used.has(NAMED) { used.tag } else { 0.into() };
    }

    /// All authors with their slots, in slot order.
    fn authors(&self) -> impl Iterator<Item = (u32, &Author)> {
        self.author_slots.iter().map(|slot| (slot, &self.authors[slot as usize]))
    }

    /// Restores the horizon from a checkpoint. Call before restoring authors and keys.
    pub(crate) fn restore_horizon(&mut self, horizon: u64) {
        self.horizon = horizon;
    }

    /// Restores an author from a checkpoint, before their keys. Returns false if the row is invalid.
    pub(crate) fn restore_author(&mut self, slot: u32, row: &AuthorRow) -> bool {
        let tenant = TenantId(row.tenant.get());
        let Some(name) = row.name.checked() else { return false };
        if self.author(tenant, name).is_some() || !self.author_slots.take_at(slot) {
            return false;
        }
        self.put_author(slot, tenant, row.name, row.horizon.get());
        true
    }

    /// Restores a key from a checkpoint. Call in slot order, then call [`Self::finish_restore`]. Returns false
    /// if the row is invalid. `room` is the one that is in its slot now.
    pub(crate) fn restore_used(
        &mut self,
        forest: &Forest,
        used: KeyRow,
        tag: u32,
        room: Option<KeyScope>,
    ) -> bool {
        let author = used.author();
        let room = room.filter(|room| used.is_of(*room));
        let possible = self.len() < self.limit
            && self.author_slots.is_taken(author)
            && self.authors[author as usize].keys < self.share
            && room.is_none_or(|room| {
                self.find_slot(forest, tag, author, Key(used.key), |_, it| it.is_of(room)).is_none()
            });

        if possible {
            let links = self.unlinked(&used, tag);
            self.index.insert(links.hash, self.len());
            self.links.push(links);
            self.authors[author as usize].keys += 1;
            self.ahead.count(self.authors[author as usize].tenant, &used, 1);
        }
        possible
    }

    /// Builds every author's list in one pass. Returns false if an author has no keys and so could never be
    /// evicted.
    pub(crate) fn finish_restore(&mut self, forest: &Forest) -> bool {
        let slots = (0..).zip(&self.links);
        let mut ages: Vec<(u32, (u64, u64, u32), u32)> =
            slots.map(|(slot, links)| (KeyRow::at(forest, slot).author(), links.age(), slot)).collect();
        ages.sort_unstable();

        for of_author in ages.chunk_by(|a, b| a.0 == b.0) {
            let (author, .., first) = of_author[0];
            for pair in of_author.windows(2) {
                self.links[pair[0].2 as usize].left = pair[1].2;
            }
            let entry = &mut self.authors[author as usize];
            entry.first = first;
            entry.last = of_author.last().map_or(first, |newest| newest.2);
            self.by_age.insert(self.age_of(author));
        }

        self.authors().all(|(_, author)| author.keys > 0)
    }

    fn author(&self, tenant: TenantId, name: &str) -> Option<u32> {
        let name = &*StoredName::of(name);
        self.author_index.find(self.author_hash(tenant, name.as_bytes()), |slot| {
            let author = &self.authors[slot as usize];
            author.tenant == tenant && author.name.as_bytes() == name.as_bytes()
        })
    }

    fn find_slot(
        &self,
        forest: &Forest,
        tag: u32,
        author: u32,
        key: Key,
        is: impl Fn(u32, &KeyRow) -> bool,
    ) -> Option<u32> {
        self.index.find(self.hash(tag, author, &key.0), |slot| {
            let used = KeyRow::at(forest, slot);
            used.author() == author && used.key == key.0 && is(slot, used)
        })
    }

    fn put_author(&mut self, slot: u32, tenant: TenantId, name: UserName, horizon: u64) {
        self.author_index.insert(self.author_hash(tenant, name.as_bytes()), slot);
        let first = NONE;
        let last = NONE;
        let root = NONE;
        let author = Author { tenant, name, horizon, keys: 0, first, last, root };
        put_at(&mut self.authors, slot, author);
    }

    fn write_author(&self, forest: &mut Forest, slot: u32) {
        let Author { tenant, horizon, name, .. } = self.authors[slot as usize];
        AuthorRow { tenant: tenant.0.into(), horizon: horizon.into(), name }.put(forest, slot);
    }

    /// Adds a stored key to the index and to its author's list, or to their heap if it is out of order.
    fn attach(&mut self, slot: u32, used: &KeyRow, tag: u32) {
        let author = used.author();
        let links = self.unlinked(used, tag);
        put_at(&mut self.links, slot, links);
        self.index.insert(links.hash, slot);
        self.authors[author as usize].keys += 1;
        self.ahead.count(self.authors[author as usize].tenant, used, 1);

        let Author { keys, last, root, .. } = self.authors[author as usize];
        if last == NONE {
            self.authors[author as usize].first = slot;
            self.authors[author as usize].last = slot;
        } else if self.links[last as usize].unix_ms <= links.unix_ms {
            self.links[last as usize].left = slot;
            self.authors[author as usize].last = slot;
            // The author's oldest key is unchanged.
            return;
        } else {
            self.authors[author as usize].root = self.merge(root, slot).0;
        }

        if keys == 1 {
            self.by_age.insert(self.age_of(author));
        } else {
            self.by_age.update(self.age_of(author));
        }
    }

    /// Removes the oldest key of an author. Returns its slot and time.
    fn remove_oldest(&mut self, forest: &Forest, author: u32) -> (u32, u64) {
        let slot = self.oldest(author);
        let used = KeyRow::at(forest, slot);
        let links = self.links[slot as usize];
        self.index.remove(links.hash, slot);

        if Key(used.key).is_opaque() {
            let Author { tenant, name, .. } = self.authors[author as usize];
            self.evicted = Some(Evicted { tenant, author: name, tag: links.tag, used: *used });
        }
        if slot == self.authors[author as usize].first {
            let entry = &mut self.authors[author as usize];
            entry.first = links.left;
            entry.last = if links.left == NONE { NONE } else { entry.last };
        } else {
            self.authors[author as usize].root = self.merge(links.left, links.right).0;
        }

        let entry = &mut self.authors[author as usize];
        entry.keys -= 1;
        self.ahead.count(entry.tenant, used, -1);

        if entry.keys > 0 {
            self.by_age.update(self.age_of(author));
        } else {
            self.by_age.remove(author);
        }

        (slot, self.credible(used.unix_ms()))
    }

    /// Removes an author who has no keys. The shard's horizon advances to the author's, so that their old keys
    /// stay rejected. It is usually there already, because their newest key was the oldest overall.
    fn forget(&mut self, author: u32) {
        let Author { tenant, name, horizon, .. } = self.authors[author as usize];
        self.author_index.remove(self.author_hash(tenant, name.as_bytes()), author);
        self.author_slots.release(author);
        self.horizon = self.horizon.max(horizon);
    }

    /// Whether the key in slot `a` is evicted before the one in slot `b`.
    fn is_older(&self, a: u32, b: u32) -> bool {
        self.links[a as usize].age() < self.links[b as usize].age()
    }

    /// Merges two leftist heaps along their right spines, in O(log n). Returns the root and its spine length.
    fn merge(&mut self, a: u32, b: u32) -> (u32, u8) {
        if a == NONE || b == NONE {
            let root = a.min(b);
            return (root, self.links.get(root as usize).map_or(0, Links::rank));
        }

        let (older, newer) = if self.is_older(a, b) { (a, b) } else { (b, a) };
        let node = self.links[older as usize];
        let Links { left, right, left_rank, .. } = node;
        let (right, right_rank) = self.merge(right, newer);
        let links = if left_rank < right_rank {
            Links { left: right, right: left, left_rank: right_rank, right_rank: left_rank, ..node }
        } else {
            Links { right, right_rank, ..node }
        };

        self.links[older as usize] = links;
        (older, links.rank())
    }

    /// The oldest key of an author who has at least one.
    fn oldest(&self, author: u32) -> u32 {
        let Author { first, root, .. } = self.authors[author as usize];
        if first == NONE || root != NONE && self.is_older(root, first) { root } else { first }
    }

    fn age_of(&self, author: u32) -> AuthorAge {
        let Links { unix_ms, op, index, .. } = self.links[self.oldest(author) as usize];
        AuthorAge { unix_ms, op, index, author }
    }

    fn hash(&self, tag: u32, author: u32, key: &[u8; 16]) -> u32 {
        Hash::new(self.seed).number(u64::from(tag) << 32 | u64::from(author)).bytes(key).finish()
    }

    fn author_hash(&self, tenant: TenantId, name: &[u8]) -> u32 {
        Hash::new(self.seed).number(u64::from(tenant.0)).bytes(name).finish()
    }
}

#[cfg(test)]
impl Dedup {
    /// Rewrites all rows, so that tests can compare them with the incrementally written ones.
    pub(crate) fn write_all(&self, source: &Forest, forest: &mut Forest) {
        Counters::at_mut(forest, 0).horizon.set(self.horizon);
        self.authors().for_each(|(slot, _)| self.write_author(forest, slot));
        (0..self.len()).for_each(|slot| KeyRow::at(source, slot).put(forest, slot));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chat::shape::forest_shape;
    use crate::chat::tests::LAYOUT;
    use proptest::prelude::*;

    use zerocopy::FromZeros;

    const ROOM: Option<KeyScope> = Some(KeyScope { id: crate::chat::ids::RoomId(0), base: 0, epoch: 1 });
    const NAMES: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

    fn used(unix_ms: u64, number: u64) -> KeyRow {
        let mut random = [0; 10];
        random[..8].copy_from_slice(&number.to_le_bytes());
        // No message has op 0, because an all-zero row is free. Three keys per op.
        let op = U64::new(1 + number / 3);
        let index = U32::new(number as u32 % 3);
        KeyRow { key: Key::new(unix_ms, random).0, op, index, seq: 1.into(), ..KeyRow::new_zeroed() }
    }

    proptest! {
            /// Compares the heaps, with a full table and many authors, against a linear-search model.
            #[test]
            fn the_oldest_key_is_evicted_first(inserts in prop::collection::vec((0usize..144, 0u64..300), 1..900)) {
                let limits = Limits { keys: 128, ..Limits::tiny() };
                let mut dedup = Dedup::new(&limits, 0);
                let mut forest = Forest::new(forest_shape(&limits, &LAYOUT));
                // Author, time and number of each key, by slot.
                let mut model: Vec<(usize, u64, u64)> = Vec::new();
                for (number, (author, unix_ms)) in inserts.into_iter().enumerate() {
                    // Some authors write far more than others.
    let author = author.isqrt();
    let number = number as u64;
                    dedup.insert(&mut forest, TenantId(1), NAMES[author], 0, used(unix_ms, number));
                    let key = (author, unix_ms, number);
                    let keys = model.iter().filter(|key| key.0 == author).count();
                    let over_share = keys == limits.keys_per_author() as usize;
                    if over_share || model.len() == 128 {
                        let leaving = model.iter().enumerate().filter(|(_, key)| !over_share || key.0 == author);
                        let (slot, _) = leaving.min_by_key(|(_, key)| (key.1, key.2)).unwrap();
                        model[slot] = key;
                    } else {
                        model.push(key);
                    }
                }
                prop_assert_eq!(dedup.len() as usize, model.len());
                for (slot, (author, unix_ms, number)) in model.into_iter().enumerate() {
                    let key = used(unix_ms, number);
                    prop_assert_eq!(KeyRow::at(&forest, slot as u32).key, key.key);
                    let found = dedup.find(&forest, 0, ROOM, TenantId(1), NAMES[author], Key(key.key));
                    prop_assert_eq!(found.and_then(Result::ok).map(|found| found.key), Some(key.key));
                }
                let ranks = dedup.links.iter().map(Links::rank).max();
                prop_assert!(ranks < Some(6), "right spines are logarithmic");
                // After a restore the heaps have a different shape but evict the same keys.
                let mut copy = Forest::new(forest_shape(&limits, &LAYOUT));
                dedup.write_all(&forest, &mut copy);
                let mut other = Dedup::new(&limits, 7);
                other.restore_horizon(dedup.horizon);
                prop_assert!(AuthorRow::all(&forest).all(|(slot, row)| other.restore_author(slot, row)));
                prop_assert!(KeyRow::all(&copy).all(|(_, used)| other.restore_used(&copy, *used, 0, ROOM)));
                prop_assert!(other.finish_restore(&copy));
                for (number, author) in (1_000..1_200).zip((0..NAMES.len()).cycle()) {
                    for (dedup, forest) in [(&mut dedup, &mut forest), (&mut other, &mut copy)] {
                        dedup.insert(forest, TenantId(1), NAMES[author], 0, used(number / 3 % 400, number));
                    }
                    prop_assert!(KeyRow::all(&forest).eq(KeyRow::all(&copy)));
                    prop_assert_eq!(dedup.horizon, other.horizon);
                }
            }
        }
}

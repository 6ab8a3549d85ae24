//! The rows of rooms, and their index by tenant and name.
//!
//! Invariant: a room's sequences run from 1 without gaps. Tables hold them as [positions](super).
//!
//! A shard has many rooms and most are idle, so a room's state has no copy in memory.

use alloc::collections::BTreeSet;
use core::cell::Cell;
use core::ops::Range;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros as _, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{Hash, Index, Mark, NAMES, Name, RETENTION, ROOMS, RULES, Row as _, Text, require};
use crate::chat::ids::{RoomId, StoredRoom};
use crate::prefetch::prefetch;
use crate::shard::limits::Limits;
use crate::shard::map::SYSTEM;
use crate::store::forest::Forest;
use crate::store::pages::eviction::ROOM_USED;
use crate::store::sector::is_zero;
use crate::types::TenantId;
use crate::wire::chat::ROOM_NAME_MAX;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::Digest;
use crate::wire::rooms::{META_MAX, RoomKind, TITLE_MAX};

/// Tenant, epoch, head and chain of a room.
const ROOM_HEAD: usize = 4 + 8 + 8 + 32;
/// `ROOM_HEAD` plus the end offset of the room's name in `NAMES`. A name starts where the previous one ends.
pub(super) const ROOM: usize = ROOM_HEAD + 4;
/// `ROOM_HEAD` plus the name itself, for shards whose limits have no name table.
pub(super) const ROOM_WITH_NAME: usize = ROOM_HEAD + 1 + ROOM_NAME_MAX;

/// A room's state, without its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Room {
    pub(crate) tenant: TenantId,
    /// The op that created it.
    pub(crate) epoch: u64,
    /// Position of the newest entry, or the base if there is none.
    pub(crate) head: u64,
    /// Chain value at `head`.
    pub(crate) chain: Digest,
}

pub(crate) struct Rooms {
    /// The number of slots that have ever been used, and those among them whose room was deleted.
    len: u32,
    free: BTreeSet<u32>,
    index: Index,
    seed: u64,
    limit: u32,
}

impl Rooms {
    pub(crate) fn new(forest: &Forest, seed: u64) -> Self {
        let limit = forest.slots(ROOMS);
        let index = Index::new(limit.min(forest.pages().packing().dense_rooms));
        Self { len: 0, free: BTreeSet::new(), index, seed, limit }
    }

    pub(crate) fn grow(&mut self, limit: u32) {
        self.limit = limit;
    }

    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    /// The rooms that exist.
    pub(crate) fn iter(&self) -> impl Iterator<Item = RoomId> {
        self.ids().filter(|id| !self.free.contains(&id.0))
    }

    /// All slots that have ever been used, including those of deleted rooms.
    pub(crate) fn ids(&self) -> impl Iterator<Item = RoomId> + use<> {
        (0..self.len).map(RoomId)
    }

    /// The slots of a range that have ever been used.
    pub(crate) fn ids_in(&self, slots: Range<u32>) -> impl Iterator<Item = RoomId> + use<> {
        (slots.start..slots.end.min(self.len)).map(RoomId)
    }

    /// Whether a slot has ever been used.
    pub(crate) fn has_slot(&self, id: RoomId) -> bool {
        id.0 < self.len
    }

    pub(crate) fn count(&self) -> u32 {
        self.len - self.free.len() as u32
    }

    pub(crate) fn is_full(&self) -> bool {
        self.count() == self.limit
    }

    /// In a trial, it also requires all rows of the room, so that a fetch which looks a room up has it loaded.
    pub(crate) fn find(&self, forest: &Forest, tenant: TenantId, name: &str) -> Option<RoomId> {
        let hash = self.hash(tenant, name.as_bytes());
        if forest.residency().is_in_trial() && !self.require_candidates(forest, hash) {
            return None;
        }

        let slot = self.index.find(hash, |slot| {
            let id = RoomId(slot);
            room(forest, id).tenant == tenant && room_name_bytes(forest, id) == Some(name.as_bytes())
        });
        slot.map(RoomId)
    }

    /// Requires each room with this hash, because execution may compare their names in another order.
    #[inline(never)]
    fn require_candidates(&self, forest: &Forest, hash: u32) -> bool {
        let are_complete = Cell::new(true);
        self.index.find(hash, |slot| {
            forest.residency().set_flag(slot, ROOM_USED, true);
            are_complete.set(super::require_room(forest, RoomId(slot)) && are_complete.get());
            false
        });
        are_complete.get()
    }

    /// Prefetches the room's index cell and returns its hash.
    pub(crate) fn prefetch(&self, tenant: TenantId, name: &str) -> u32 {
        let hash = self.hash(tenant, name.as_bytes());
        self.index.prefetch(hash);
        hash
    }

    /// The room that most likely has this hash.
    pub(crate) fn guess(&self, hash: u32) -> Option<RoomId> {
        self.index.guess(hash).map(RoomId)
    }

    /// Indexes a new room. The caller writes its rows, and guarantees that the name is valid and new and that the
    /// table is not full.
    pub(crate) fn add(&mut self, tenant: TenantId, name: &str) -> RoomId {
        let id = self.free.pop_first().unwrap_or(self.len);
        self.index.insert(self.hash(tenant, name.as_bytes()), id);
        self.len = self.len.max(id + 1);
        RoomId(id)
    }

    pub(crate) fn remove(&mut self, tenant: TenantId, name: &str, id: RoomId) {
        self.index.remove(self.hash(tenant, name.as_bytes()), id.0);
        self.free.insert(id.0);
    }

    /// Restores the next slot from a checkpoint, with its room unless that was deleted.
    pub(crate) fn restore(&mut self, room: Option<(TenantId, &str)>) {
        match room {
            Some((tenant, name)) => self.index.insert(self.hash(tenant, name.as_bytes()), self.len),
            None => drop(self.free.insert(self.len)),
        }
        self.len += 1;
    }

    /// Prepares to restore all slots again. The rooms whose origin is evicted stay in the index.
    pub(crate) fn keep_only_evicted(&mut self, forest: &Forest) {
        let free = core::mem::take(&mut self.free);
        for id in self.ids().filter(|id| !free.contains(&id.0)) {
            if let Some(name) = resident_name(forest, id) {
                self.index.remove(self.hash(room(forest, id).tenant, name.as_bytes()), id.0);
            }
        }

        self.len = 0;
        self.limit = forest.slots(ROOMS);
    }

    /// Restores the next slot, whose room [`Self::keep_only_evicted`] has left in the index.
    pub(crate) fn restore_evicted(&mut self) {
        self.len += 1;
    }

    fn hash(&self, tenant: TenantId, name: &[u8]) -> u32 {
        Hash::new(self.seed).number(u64::from(tenant.0)).bytes(name).finish()
    }
}

/// Reads an existing room.
pub(crate) fn room(forest: &Forest, id: RoomId) -> Room {
    let mut row = Reader::new(forest.slot(ROOMS, id.0));
    let mut read = || {
        let tenant = TenantId(row.u32()?);
        let epoch = row.u64()?;
        let head = row.u64()?;
        Ok::<_, Malformed>(Room { tenant, epoch, head, chain: Digest(row.array()?) })
    };
    read().expect("rows have the size of their table")
}

/// Writes a new room to row `id`. All earlier rooms must have been written.
pub(crate) fn put_room(forest: &mut Forest, id: RoomId, room: &Room, name: &[u8]) {
    let begins = name_ends_before(forest, id);
    put_nameless_room(forest, id, room);

    let rest = &mut forest.slot_mut(ROOMS, id.0)[ROOM_HEAD..];
    if rest.len() > ROOM - ROOM_HEAD {
        rest.fill(0);
        rest[0] = u8::try_from(name.len()).expect("names are short");
        rest[1..=name.len()].copy_from_slice(name);
    } else {
        rest.copy_from_slice(&((begins + name.len()) as u32).to_le_bytes());
        put_names(forest, begins, name);
    }
}

fn put_names(forest: &mut Forest, mut at: usize, mut left: &[u8]) {
    let page = forest.slot(NAMES, 0).len();
    while !left.is_empty() {
        let (now, later) = left.split_at(left.len().min(page - at % page));
        forest.slot_mut(NAMES, (at / page) as u32)[at % page..][..now.len()].copy_from_slice(now);
        at += now.len();
        left = later;
    }
}

/// Writes a room's row but for the name, or the end of its name, which the next room's name needs.
pub(crate) fn put_nameless_room(forest: &mut Forest, id: RoomId, room: &Room) {
    let row = forest.slot_mut(ROOMS, id.0);
    row[..4].copy_from_slice(&room.tenant.0.to_le_bytes());
    row[4..12].copy_from_slice(&room.epoch.to_le_bytes());
    put_head(forest, id, room.head, &room.chain);
}

/// Overwrites the name that `put_room` wrote with zeros.
pub(crate) fn blank_name(forest: &mut Forest, id: RoomId) {
    let len = room_name(forest, id).len();
    if forest.slot(ROOMS, id.0).len() == ROOM {
        put_names(forest, name_ends_before(forest, id), &[0; ROOM_NAME_MAX][..len]);
    } else {
        forest.slot_mut(ROOMS, id.0)[ROOM_HEAD..].fill(0);
    }
}

/// Updates a room's head and chain value after a message is appended.
pub(crate) fn put_head(forest: &mut Forest, id: RoomId, head: u64, chain: &Digest) {
    let row = &mut forest.slot_mut(ROOMS, id.0)[4 + 8..ROOM_HEAD];
    row[..8].copy_from_slice(&head.to_le_bytes());
    row[8..].copy_from_slice(&chain.0);
}

/// The offset in `NAMES` where the names of the rooms before `id` end.
fn name_ends_before(forest: &Forest, id: RoomId) -> usize {
    let Some(before) = id.0.checked_sub(1) else { return 0 };
    let end = forest.slot(ROOMS, before)[ROOM_HEAD..].first_chunk();
    end.map_or(0, |end| u32::from_le_bytes(*end) as usize)
}

/// A room's name, or `None` if the row is invalid. A room whose name is read is not idle.
pub(crate) fn room_name_bytes(forest: &Forest, id: RoomId) -> Option<&[u8]> {
    forest.residency().set_flag(id.0, ROOM_USED, true);
    if has_flag(forest, id, RENAMED) {
        return origin_name(forest, id);
    }
    // Few simulated rooms have a name that can be evicted, so the simulator treats the others alike.
    if forest.pages().packing().evicts_eagerly() && super::has_evicted_rows(forest, id) {
        super::require_room(forest, id);
    }
    slot_name(forest, id)
}

/// Like [`room_name_bytes`], but it does not count as a use of the room.
fn peek_name(forest: &Forest, id: RoomId) -> Option<&str> {
    let name = if has_flag(forest, id, RENAMED) { origin_name(forest, id) } else { slot_name(forest, id) };
    core::str::from_utf8(name?).ok()
}

/// A room's name, or `None` if its [`Origin`] is evicted. It does not count as a use of the room.
pub(crate) fn resident_name(forest: &Forest, id: RoomId) -> Option<&str> {
    let is_resident = !forest.is_evicted(Origin::TABLE, id.0);
    is_resident.then(|| peek_name(forest, id).expect("names are checked where they come from"))
}

/// The name that [`put_room`] wrote.
#[inline]
fn slot_name(forest: &Forest, id: RoomId) -> Option<&[u8]> {
    let (_, name) = forest.slot(ROOMS, id.0).split_at(ROOM_HEAD);
    match name.first_chunk() {
        Some(end) if name.len() == ROOM - ROOM_HEAD => {
            let names = name_ends_before(forest, id)..u32::from_le_bytes(*end) as usize;
            forest.table(NAMES).get(names)
        }
        _ => name[1..].get(..name[0].into()),
    }
}

/// The name in a room's [`Origin`]. A valid name has no zero byte, so a packed row has it in one piece.
fn origin_name(forest: &Forest, id: RoomId) -> Option<&[u8]> {
    match forest.packed_start(Origin::TABLE, id.0) {
        Some(start) => Some(&start[..start.len().min(ROOM_NAME_MAX)]),
        None => Some(Origin::ref_from_bytes(forest.slot(Origin::TABLE, id.0)).ok()?.name.bytes()),
    }
}

/// The name of an existing room.
pub(crate) fn room_name(forest: &Forest, id: RoomId) -> &str {
    let name = room_name_bytes(forest, id).and_then(|name| core::str::from_utf8(name).ok());
    name.expect("names are checked where they come from")
}

/// Whether the name table is all zeros after the names of the first `rooms` rooms.
pub(crate) fn is_blank_behind_names(forest: &Forest, rooms: u32) -> bool {
    let end = name_ends_before(forest, RoomId(rooms));
    let mut rest = forest.used_slots(NAMES).map(|slot| {
        let page = forest.slot(NAMES, slot);
        &page[end.saturating_sub(slot as usize * page.len()).min(page.len())..]
    });
    rest.all(is_zero)
}

/// Validates and reads a room and its name from a checkpoint. Returns `None` if the slot is free. All earlier
/// rooms must have been validated.
pub(crate) fn checked_room(forest: &Forest, id: RoomId) -> Result<Option<(Room, &str)>, Malformed> {
    let Some(row) = Some(forest.slot(ROOMS, id.0)).filter(|row| !is_zero(row)) else { return Ok(None) };
    let name = peek_name(forest, id).ok_or(Malformed)?;
    if row.len() == ROOM_WITH_NAME && !details(forest, id).has(RENAMED) {
        require(is_zero(&row[ROOM_HEAD + 1 + name.len()..]))?;
    }
    Ok(Some((room(forest, id), name)))
}

/// Prefetches what a publish reads: the room's row, the start of its name, its rules and its
/// newest mark.
pub(crate) fn prefetch_room(forest: &Forest, id: RoomId, limits: &Limits) {
    prefetch(forest.slot(ROOMS, id.0));
    prefetch(&forest.slot(ROOMS, id.0.saturating_sub(1))[ROOM_HEAD..ROOM]);
    if limits.marks > 0 {
        forest.prefetch_slot(RETENTION, id.0, RULES + size_of::<Mark>());
    }
    if forest.slots(Details::TABLE) > 0 {
        forest.prefetch_slot(Details::TABLE, id.0, size_of::<Details>());
    }
}

/// The room allows no edit, erasure, retention or deletion.
pub(crate) const IMMUTABLE: u8 = 1;
/// The slot has no room.
pub(crate) const DELETED: u8 = 2;
/// The room's name is in its [`Origin`].
pub(crate) const RENAMED: u8 = 4;
/// Entries are removed once every member has read them.
pub(crate) const UNTIL_READ: u8 = 8;
/// The room's [`SettingsRow`] have a limit in bytes.
pub(crate) const BY_BYTES: u8 = 16;
/// The room has had rows on disk: of users, of threads, and of edits or reactions.
pub(crate) const HAS_MEMBER_ROWS: u8 = 32;
pub(crate) const HAS_THREADS: u8 = 64;
pub(crate) const HAS_PARTS: u8 = 128;

/// It is added to the kind of a direct room in which a member has ignored a message.
pub(crate) const HAS_IGNORED: u8 = 16;
/// It is added to the kind of an end-to-end encrypted room.
pub(crate) const ENCRYPTED: u8 = 128;
/// These are added to the kind of a room that has had, since release 4, any mention and a mention of the whole room.
pub(crate) const HAS_MENTIONS: u8 = 64;
pub(crate) const HAS_ROOM_MENTIONS: u8 = 32;

/// The bytes of a text that one row on disk holds.
pub(crate) const PIECE_BYTES: usize = 232;
/// The parts of [`Details::settings`].
const SLOT_MASK: u32 = (1 << 26) - 1;
const TITLE_PIECES_MASK: u32 = 7 << 26;
const META_PIECES_MASK: u32 = 7 << 29;
const _: () = assert!(META_MAX.div_ceil(PIECE_BYTES) <= 7 && super::TABLE_MAX <= SLOT_MASK);

/// One of a room's two texts. The numbers are stored in keys.
#[derive(Clone, Copy)]
pub(crate) enum RoomText {
    Title = 0,
    Meta = 1,
}

impl RoomText {
    pub(crate) const ALL: [Self; 2] = [Self::Title, Self::Meta];

    fn pieces_mask(self) -> u32 {
        match self {
            Self::Title => TITLE_PIECES_MASK,
            Self::Meta => META_PIECES_MASK,
        }
    }
}

/// A room's second row. All zeros is an open room that has only messages.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Details {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    /// The slot of its [`SettingsRow`] plus one, or zero. The highest bits count the pieces of its texts on disk.
    settings: U32,
    /// The number of its rows in the table of members.
    pub(crate) members: U32,
    pub(crate) slow_s: U32,
    /// The last position of the slot's previous room.
    pub(crate) base: U64,
    /// The number of its entries that are not messages.
    pub(crate) others: U64,
    /// The position and time of its last message. They are kept only while it has members.
    pub(crate) last_message: U64,
    pub(crate) last_time: U64,
    /// The position of its last erasure entry.
    pub(crate) last_erasure: U64,
}

impl Details {
    /// The row of a slot whose room ended at position `head`.
    pub(crate) fn deleted(head: u64) -> Self {
        Self { flags: DELETED | RENAMED, base: head.into(), ..Self::new_zeroed() }
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    pub(crate) fn settings_slot(&self) -> Option<u32> {
        (self.settings.get() & SLOT_MASK).checked_sub(1)
    }

    pub(crate) fn set_settings_slot(&mut self, slot: Option<u32>) {
        self.settings.set((self.settings.get() & !SLOT_MASK) | slot.map_or(0, |slot| slot + 1));
    }

    /// The number of rows on disk that hold a text.
    pub(crate) fn pieces(&self, field: RoomText) -> u8 {
        let mask = field.pieces_mask();
        ((self.settings.get() & mask) >> mask.trailing_zeros()) as u8
    }

    pub(crate) fn set_pieces(&mut self, field: RoomText, pieces: u8) {
        let mask = field.pieces_mask();
        self.settings.set((self.settings.get() & !mask) | (u32::from(pieces) << mask.trailing_zeros()));
    }

    pub(crate) fn has_texts_on_disk(&self) -> bool {
        self.settings.get() > SLOT_MASK
    }

    /// Whether the room has a [`SettingsRow`], or texts on disk.
    pub(crate) fn has_settings(&self) -> bool {
        self.settings != 0
    }

    pub(crate) fn has_members(&self) -> bool {
        self.members > 0 || self.has(HAS_MEMBER_ROWS)
    }

    pub(crate) fn set(&mut self, flag: u8, is_on: bool) {
        self.flags = if is_on { self.flags | flag } else { self.flags & !flag };
    }

    pub(crate) fn kind(&self) -> RoomKind {
        RoomKind::from_code(self.created_kind() & !ENCRYPTED).unwrap_or(RoomKind::Private)
    }

    /// The stored kind, without the flags that the room has gained since its creation.
    pub(crate) fn created_kind(&self) -> u8 {
        self.kind & !(HAS_IGNORED | HAS_MENTIONS | HAS_ROOM_MENTIONS)
    }

    pub(crate) fn has_mentions(&self) -> bool {
        self.kind & HAS_MENTIONS != 0
    }

    pub(crate) fn has_room_mentions(&self) -> bool {
        self.kind & HAS_ROOM_MENTIONS != 0
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.kind & ENCRYPTED != 0
    }
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Origin {
    /// The name of a room that the packed table of names cannot hold: its slot is reused or was added.
    pub(crate) name: Text<ROOM_NAME_MAX>,
    /// The user whose quota the room and its members count against, if any.
    pub(crate) creator: Name,
}

/// The number of chunks into which retention by bytes divides a room.
pub(crate) const CHUNKS: usize = 8;

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Chunk {
    /// Its first position. Zero if it is unused.
    pub(crate) from: U64,
    pub(crate) bytes: U64,
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct SettingsRow {
    pub(crate) room: StoredRoom,
    pub(crate) retain_bytes: U64,
    /// Newest first.
    pub(crate) chunks: [Chunk; CHUNKS],
    pub(crate) title: Text<TITLE_MAX>,
    pub(crate) meta: Text<META_MAX>,
}

impl SettingsRow {
    /// A text, unless it is on disk.
    pub(crate) fn text(&self, field: RoomText) -> &str {
        match field {
            RoomText::Title => self.title.get(),
            RoomText::Meta => self.meta.get(),
        }
    }

    pub(crate) fn set_text(&mut self, field: RoomText, text: &str) {
        match field {
            RoomText::Title => self.title = Text::new(text),
            RoomText::Meta => self.meta = Text::new(text),
        }
    }

    /// Whether the row has texts that belong on disk, or is no longer needed. The system's rooms keep their texts here,
    /// because any command may read the title that names a tenant's buckets.
    pub(crate) fn is_movable(&self, forest: &Forest) -> bool {
        let has_text = !self.title.bytes().is_empty() || !self.meta.bytes().is_empty();
        (has_text || self.retain_bytes == 0) && room(forest, self.room.id()).tenant != SYSTEM
    }
}

/// A room's details, also in a shard without that table.
pub(crate) fn details(forest: &Forest, id: RoomId) -> Details {
    if forest.slots(Details::TABLE) > 0 { Details::copy_of(forest, id) } else { Details::new_zeroed() }
}

/// Whether a room's details have a flag. It unpacks only the start of the row.
pub(crate) fn has_flag(forest: &Forest, id: RoomId, flag: u8) -> bool {
    const FLAGS: usize = core::mem::offset_of!(Details, flags);
    let mut start = [0; FLAGS + 1];
    if forest.slots(Details::TABLE) > 0 {
        forest.read_slot(Details::TABLE, id.0, &mut start);
    }
    start[FLAGS] & flag != 0
}

/// What is subtracted from a room's positions to get its sequences.
pub(crate) fn base(forest: &Forest, id: RoomId) -> u64 {
    details(forest, id).base.get()
}

pub(crate) fn settings(forest: &Forest, id: RoomId) -> Option<SettingsRow> {
    details(forest, id).settings_slot().map(|slot| SettingsRow::copy_of(forest, slot))
}

/// The user whose quota a room counts against, or the empty name.
pub(crate) fn creator(forest: &Forest, id: RoomId) -> Name {
    if forest.slots(Origin::TABLE) > 0 { Origin::copy_of(forest, id).creator } else { Name::new_zeroed() }
}

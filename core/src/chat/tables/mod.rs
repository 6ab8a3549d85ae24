//! The forest tables that hold the chat state, and their row encodings. The layout is in
//! `docs/reference/chat-format.md`.
//!
//! Invariant: the forest holds the complete state at all times. A command that changes a row in memory also
//! writes it here, and a free row is all zeros. A checkpoint therefore needs only the forest's pages.

use alloc::vec;
use alloc::vec::Vec;

use zerocopy::{FromBytes, IntoBytes};

use super::checkpoint::require;
use super::dedup::{USED, Used};
use super::managed::rows::{self, Origin, Row as _};
use super::names::UserName;
use super::retention::{MARK, Mark};
use super::rooms::Room;
use super::threads::{THREAD, ThreadRow};
use crate::prefetch::prefetch;
use crate::shard::limits::{Limits, MARKS};
use crate::store::forest::Forest;
use crate::store::pages::TableShape;
use crate::store::sector::is_zero;
use crate::types::{FIRST_RELEASE, TenantId};
use crate::wire::chat::{ROOM_NAME_MAX, USER_NAME_MAX};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::{Digest, RESET_RELEASE};
use crate::wire::retention::Policy;

pub(super) const ROOMS: usize = 0;
pub(super) const KEYS: usize = 1;
pub(super) const AUTHORS: usize = 2;
pub(super) const PEOPLE: usize = 3;
pub(super) const STAYS: usize = 4;
/// A single row: the release of the last executed op minus [`FIRST_RELEASE`], the bound on frozen timestamps, the
/// shard's key horizon, the last checkpoint whose wipe is expedited, and retention's clock and hand. All zeros
/// encodes the empty state.
pub(super) const COUNTERS: usize = 5;
/// One row per thread slot, plus a last row that holds the next slot to sweep.
pub(super) const THREADS: usize = 6;
/// Retention rules and marks, one row per room.
pub(super) const RETENTION: usize = 7;
/// Tenants that have retention rules, in ascending order.
pub(super) const TENANTS: usize = 8;
/// All room names, concatenated. Each row is a full page, so the bytes are contiguous.
pub(super) const NAMES: usize = 9;

/// Tenant, epoch, head and chain of a room.
const ROOM_HEAD: usize = 4 + 8 + 8 + 32;
/// `ROOM_HEAD` plus the end offset of the room's name in `NAMES`. A name starts where the previous one ends.
const ROOM: usize = ROOM_HEAD + 4;
/// `ROOM_HEAD` plus the name itself, for shards whose limits have no name table.
const ROOM_WITH_NAME: usize = ROOM_HEAD + 1 + ROOM_NAME_MAX;
const AUTHOR: usize = 4 + 8 + 1 + USER_NAME_MAX;
const PERSON: usize = 4 + 1 + USER_NAME_MAX;
const STAY: usize = 4 + 8;
const COUNTER: usize = 1 + 3 + 8 + 8 + 4 + 4;
const HOUR: u64 = 3_600_000_000_000;
/// Bytes of a room's rules, which precede its marks.
const RULES: usize = 4 + 4;
const TENANT: usize = 4 + RULES;

/// Bytes of the largest row.
pub(super) const ROW_MAX: usize = RULES + *MARKS.end() as usize * MARK;
const _: () = assert!(
    ROW_MAX >= ROOM_WITH_NAME
        && ROW_MAX >= USED
        && ROW_MAX >= AUTHOR
        && ROW_MAX >= PERSON
        && ROW_MAX >= THREAD
);

/// The table shapes for these limits and this page size, indexed by table number.
pub(super) fn shapes(limits: &Limits, page_bytes: usize) -> Vec<TableShape> {
    let table = |slot_bytes: usize, slots| TableShape { slot_bytes: slot_bytes as u32, slots };
    let names = limits.rooms as usize * ROOM_NAME_MAX;
    let (room, names) =
        if limits.names { (ROOM, names.div_ceil(page_bytes) as u32) } else { (ROOM_WITH_NAME, 0) };
    vec![
        table(room, limits.rooms),
        table(USED, limits.keys),
        table(AUTHOR, limits.keys),
        table(PERSON, limits.present),
        table(STAY, limits.present),
        table(COUNTER, 1),
        table(THREAD, if limits.threads == 0 { 0 } else { limits.threads + 1 }),
        table(RULES + limits.marks as usize * MARK, if limits.marks == 0 { 0 } else { limits.rooms }),
        table(TENANT, limits.tenants),
        table(page_bytes, names),
    ]
}

/// A user who has idempotency keys in the deduplication table.
pub(super) struct AuthorRow<'a> {
    pub(super) tenant: TenantId,
    pub(super) horizon: u64,
    pub(super) name: &'a str,
}

/// A user present in a room.
pub(super) struct PersonRow<'a> {
    pub(super) room: u32,
    pub(super) name: &'a str,
}

/// A cursor that writes a row front to back.
struct Row<'a>(&'a mut [u8]);

impl Row<'_> {
    fn put(&mut self, bytes: &[u8]) {
        let (field, rest) = core::mem::take(&mut self.0).split_at_mut(bytes.len());
        field.copy_from_slice(bytes);
        self.0 = rest;
    }

    /// Writes a name as the row's last field and zeroes the rest.
    fn name(mut self, name: &[u8]) {
        self.put(&[u8::try_from(name.len()).expect("names are short")]);
        self.put(name);
        self.0.fill(0);
    }
}

fn row(forest: &mut Forest, table: usize, slot: u32) -> Row<'_> {
    Row(forest.slot_mut(table, slot))
}

/// Writes a new room to row `id`. All earlier rooms must have been written.
pub(super) fn put_room(forest: &mut Forest, id: u32, room: &Room, name: &[u8]) {
    let begins = name_ends_before(forest, id);
    put_nameless_room(forest, id, room);
    let mut row = Row(&mut forest.slot_mut(ROOMS, id)[ROOM_HEAD..]);
    if row.0.len() > ROOM - ROOM_HEAD {
        row.name(name);
        return;
    }
    row.put(&((begins + name.len()) as u32).to_le_bytes());
    put_names(forest, begins, name);
}

fn put_names(forest: &mut Forest, mut at: usize, mut left: &[u8]) {
    let page = forest.slot(NAMES, 0).len();
    while !left.is_empty() {
        let (now, later) = left.split_at(left.len().min(page - at % page));
        forest.slot_mut(NAMES, (at / page) as u32)[at % page..][..now.len()].copy_from_slice(now);
        (at, left) = (at + now.len(), later);
    }
}

/// Writes a room's row but for the name, or the end of its name, which the next room's name needs.
pub(super) fn put_nameless_room(forest: &mut Forest, id: u32, room: &Room) {
    let mut row = row(forest, ROOMS, id);
    row.put(&room.tenant.0.to_le_bytes());
    row.put(&room.epoch.to_le_bytes());
    row.put(&room.head.to_le_bytes());
    row.put(&room.chain.0);
}

/// Overwrites the name that `put_room` wrote with zeros.
pub(super) fn blank_name(forest: &mut Forest, id: u32) {
    let len = room_name(forest, id).len();
    if forest.slot(ROOMS, id).len() == ROOM {
        put_names(forest, name_ends_before(forest, id), &[0; ROOM_NAME_MAX][..len]);
    } else {
        forest.slot_mut(ROOMS, id)[ROOM_HEAD..].fill(0);
    }
}

/// Updates a room's head and chain value after a message is appended.
pub(super) fn put_head(forest: &mut Forest, id: u32, head: u64, chain: &Digest) {
    let mut row = Row(&mut forest.slot_mut(ROOMS, id)[4 + 8..]);
    row.put(&head.to_le_bytes());
    row.put(&chain.0);
}

/// Reads an existing room.
pub(super) fn room(forest: &Forest, id: u32) -> Room {
    let mut row = Reader::new(forest.slot(ROOMS, id));
    let mut read = || {
        let (tenant, epoch, head) = (TenantId(row.u32()?), row.u64()?, row.u64()?);
        Ok::<_, Malformed>(Room { tenant, epoch, head, chain: Digest(row.array()?) })
    };
    read().expect("rows have the size of their table")
}

/// The offset in `NAMES` where the names of the rooms before `id` end.
fn name_ends_before(forest: &Forest, id: u32) -> usize {
    let Some(before) = id.checked_sub(1) else { return 0 };
    let end = forest.slot(ROOMS, before)[ROOM_HEAD..].first_chunk();
    end.map_or(0, |end| u32::from_le_bytes(*end) as usize)
}

/// A room's name, or `None` if the row is invalid.
pub(super) fn room_name_bytes(forest: &Forest, id: u32) -> Option<&[u8]> {
    if rows::details(forest, id).has(rows::RENAMED) {
        return Some(Origin::at(forest, id).name.bytes());
    }
    let (_, name) = forest.slot(ROOMS, id).split_at(ROOM_HEAD);
    match name.first_chunk() {
        Some(end) if name.len() == ROOM - ROOM_HEAD => {
            let names = name_ends_before(forest, id)..u32::from_le_bytes(*end) as usize;
            forest.table(NAMES).get(names)
        }
        _ => name[1..].get(..name[0].into()),
    }
}

/// The name of an existing room.
pub(super) fn room_name(forest: &Forest, id: u32) -> &str {
    let name = room_name_bytes(forest, id).and_then(|name| core::str::from_utf8(name).ok());
    name.expect("names are checked where they come from")
}

/// Whether the name table is all zeros after the names of the first `rooms` rooms.
pub(super) fn is_blank_behind_names(forest: &Forest, rooms: u32) -> bool {
    let end = name_ends_before(forest, rooms);
    let mut rest = forest.used_slots(NAMES).map(|slot| {
        let page = forest.slot(NAMES, slot);
        &page[end.saturating_sub(slot as usize * page.len()).min(page.len())..]
    });
    rest.all(is_zero)
}

/// Prefetches what a publish reads ([`super::ahead`]): the room's row, the start of its name, its rules and its
/// newest mark.
pub(super) fn prefetch_room(forest: &Forest, id: u32, limits: &Limits) {
    prefetch(forest.slot(ROOMS, id));
    prefetch(&forest.slot(ROOMS, id.saturating_sub(1))[ROOM_HEAD..ROOM]);
    if limits.marks > 0 {
        prefetch(&forest.slot(RETENTION, id)[..RULES + MARK]);
    }
    if forest.slots(rows::DETAILS) > 0 {
        prefetch(forest.slot(rows::DETAILS, id));
    }
}

pub(super) fn put_used(forest: &mut Forest, slot: u32, used: &Used) {
    row(forest, KEYS, slot).put(used.as_bytes());
}

pub(super) fn put_author(forest: &mut Forest, slot: u32, tenant: TenantId, horizon: u64, name: &UserName) {
    let mut row = row(forest, AUTHORS, slot);
    row.put(&tenant.0.to_le_bytes());
    row.put(&horizon.to_le_bytes());
    row.name(name.as_bytes());
}

pub(super) fn put_person(forest: &mut Forest, slot: u32, room: u32, name: &UserName) {
    let mut row = row(forest, PEOPLE, slot);
    row.put(&room.to_le_bytes());
    row.name(name.as_bytes());
}

/// Stores the person's slot plus one, so that no stay is all zeros.
pub(super) fn put_stay(forest: &mut Forest, slot: u32, person: u32, session: u64) {
    let mut row = row(forest, STAYS, slot);
    row.put(&(person + 1).to_le_bytes());
    row.put(&session.to_le_bytes());
}

pub(super) fn put_release(forest: &mut Forest, release: u32) {
    row(forest, COUNTERS, 0).put(&[u8::try_from(release.saturating_sub(FIRST_RELEASE)).unwrap_or(u8::MAX)]);
}

/// Writes the bound on frozen timestamps, rounded up to an hour.
pub(super) fn put_frozen_until(forest: &mut Forest, time: u64) {
    forest.slot_mut(COUNTERS, 0)[1..4].copy_from_slice(&time.div_ceil(HOUR).to_le_bytes()[..3]);
}

pub(super) fn frozen_until(forest: &Forest) -> u64 {
    let mut hours = [0; 8];
    hours[..3].copy_from_slice(&forest.slot(COUNTERS, 0)[1..4]);
    u64::from_le_bytes(hours).saturating_mul(HOUR)
}

pub(super) fn put_horizon(forest: &mut Forest, horizon: u64) {
    forest.slot_mut(COUNTERS, 0)[4..12].copy_from_slice(&horizon.to_le_bytes());
}

/// Writes the last checkpoint whose wipe is expedited.
pub(super) fn put_hurry(forest: &mut Forest, until: u64) {
    forest.slot_mut(COUNTERS, 0)[12..20].copy_from_slice(&until.to_le_bytes());
}

/// Writes retention's clock and hand.
pub(super) fn put_clock(forest: &mut Forest, clock: u32, hand: u32) {
    let mut row = Row(&mut forest.slot_mut(COUNTERS, 0)[20..]);
    row.put(&clock.to_le_bytes());
    row.put(&hand.to_le_bytes());
}

pub(super) fn put_policy(forest: &mut Forest, room: u32, policy: Policy) {
    let mut row = row(forest, RETENTION, room);
    row.put(&policy.messages.to_le_bytes());
    row.put(&policy.age_s.to_le_bytes());
}

pub(super) fn policy(forest: &Forest, room: u32) -> Policy {
    let row = forest.slot(RETENTION, room);
    let word = |at: usize| u32::from_le_bytes([row[at], row[at + 1], row[at + 2], row[at + 3]]);
    Policy { messages: word(0), age_s: word(4) }
}

/// A room's marks, the newest first.
pub(super) fn marks(forest: &Forest, room: u32) -> &[Mark] {
    <[Mark]>::ref_from_bytes(&forest.slot(RETENTION, room)[RULES..])
        .expect("rows have the size of their table")
}

pub(super) fn marks_mut(forest: &mut Forest, room: u32) -> &mut [Mark] {
    let row = &mut forest.slot_mut(RETENTION, room)[RULES..];
    <[Mark]>::mut_from_bytes(row).expect("rows have the size of their table")
}

/// Writes the rules of all tenants and clears the remaining rows.
pub(super) fn put_tenants(forest: &mut Forest, tenants: &[(TenantId, Policy)], limit: u32) {
    for slot in 0..limit {
        let mut row = [0; TENANT];
        if let Some((tenant, policy)) = tenants.get(slot as usize) {
            row[..4].copy_from_slice(&tenant.0.to_le_bytes());
            row[4..8].copy_from_slice(&policy.messages.to_le_bytes());
            row[8..].copy_from_slice(&policy.age_s.to_le_bytes());
        }
        if forest.slot(TENANTS, slot) != row {
            forest.slot_mut(TENANTS, slot).copy_from_slice(&row);
        }
    }
}

/// A tenant's rules, or `None` if the row is free.
pub(super) fn tenant(forest: &Forest, slot: u32) -> Result<Option<(TenantId, Policy)>, Malformed> {
    let Some(mut row) = taken(forest, TENANTS, slot) else { return Ok(None) };
    let (tenant, messages, age_s) = (TenantId(row.u32()?), row.u32()?, row.u32()?);
    Ok(Some((tenant, Policy { messages, age_s })))
}

pub(super) fn put_thread(forest: &mut Forest, slot: u32, thread: &ThreadRow) {
    row(forest, THREADS, slot).put(thread.as_bytes());
}

/// Writes the next thread slot to sweep.
pub(super) fn put_hand(forest: &mut Forest, limit: u32, hand: u32) {
    row(forest, THREADS, limit).put(&hand.to_le_bytes());
}

/// Frees a slot.
pub(super) fn clear(forest: &mut Forest, table: usize, slot: u32) {
    forest.slot_mut(table, slot).fill(0);
}

/// A reader over a slot, or `None` if the slot is free.
fn taken(forest: &Forest, table: usize, slot: u32) -> Option<Reader<'_>> {
    let bytes = forest.slot(table, slot);
    (!is_zero(bytes)).then(|| Reader::new(bytes))
}

/// Validates and reads a room and its name from a checkpoint. Returns `None` if the slot is free. All earlier
/// rooms must have been validated.
pub(super) fn checked_room(forest: &Forest, id: u32) -> Result<Option<(Room, &str)>, Malformed> {
    let Some(row) = taken(forest, ROOMS, id) else { return Ok(None) };
    let name = room_name_bytes(forest, id).ok_or(Malformed)?;
    if row.rest().len() == ROOM_WITH_NAME && !rows::details(forest, id).has(rows::RENAMED) {
        require(is_zero(&row.rest()[ROOM_HEAD + 1 + name.len()..]))?;
    }
    Ok(Some((room(forest, id), core::str::from_utf8(name).map_err(|_| Malformed)?)))
}

pub(super) fn used(forest: &Forest, slot: u32) -> Result<Option<Used>, Malformed> {
    let Some(row) = taken(forest, KEYS, slot) else { return Ok(None) };
    Used::read_from_bytes(row.rest()).map(Some).map_err(|_| Malformed)
}

pub(super) fn author(forest: &Forest, slot: u32) -> Result<Option<AuthorRow<'_>>, Malformed> {
    let Some(mut row) = taken(forest, AUTHORS, slot) else { return Ok(None) };
    let (tenant, horizon) = (TenantId(row.u32()?), row.u64()?);
    Ok(Some(AuthorRow { tenant, horizon, name: name(row)? }))
}

pub(super) fn person(forest: &Forest, slot: u32) -> Result<Option<PersonRow<'_>>, Malformed> {
    let Some(mut row) = taken(forest, PEOPLE, slot) else { return Ok(None) };
    let room = row.u32()?;
    Ok(Some(PersonRow { room, name: name(row)? }))
}

/// The person's slot, and the session.
pub(super) fn stay(forest: &Forest, slot: u32) -> Result<Option<(u32, u64)>, Malformed> {
    let Some(mut row) = taken(forest, STAYS, slot) else { return Ok(None) };
    let person = row.u32()?.checked_sub(1).ok_or(Malformed)?;
    Ok(Some((person, row.u64()?)))
}

pub(super) fn thread(forest: &Forest, slot: u32) -> Result<Option<ThreadRow>, Malformed> {
    let Some(row) = taken(forest, THREADS, slot) else { return Ok(None) };
    ThreadRow::read_from_bytes(row.rest()).map(Some).map_err(|_| Malformed)
}

pub(super) fn hand(forest: &Forest, limit: u32) -> Result<u32, Malformed> {
    let mut row = Reader::new(forest.slot(THREADS, limit));
    let hand = row.u32()?;
    require(row.rest().iter().all(|byte| *byte == 0))?;
    Ok(hand)
}

/// The decoded row of the `COUNTERS` table.
pub(super) struct Counters {
    /// The release of the last executed op.
    pub(super) release: u32,
    /// The shard's key horizon.
    pub(super) horizon: u64,
    /// The last checkpoint whose wipe is expedited.
    pub(super) hurry: u64,
    pub(super) clock: u32,
    pub(super) hand: u32,
}

pub(super) fn counters(forest: &Forest) -> Result<Counters, Malformed> {
    let mut row = Reader::new(forest.slot(COUNTERS, 0));
    let release = u32::from(row.u8()?) + FIRST_RELEASE;
    require(is_zero(row.take(3)?) || release >= RESET_RELEASE)?;
    let (horizon, hurry) = (row.u64()?, row.u64()?);
    Ok(Counters { release, horizon, hurry, clock: row.u32()?, hand: row.u32()? })
}

/// Reads the name at the end of a row and checks the zero padding.
fn name(mut row: Reader<'_>) -> Result<&str, Malformed> {
    let name = row.short_str()?;
    require(row.rest().iter().all(|byte| *byte == 0))?;
    Ok(name)
}

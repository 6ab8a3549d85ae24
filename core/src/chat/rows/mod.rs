//! The rows that a shard keeps on disk from release 3 on. Their layouts are in `docs/reference/rooms-format.md`.
//!
//! Invariant: a fact is in a table of release 2 or in a row, never in both. Readers look at the table first.

pub(super) mod annotations;
pub(super) mod attachments;
pub(super) mod authors;
pub(super) mod blocked_reactions;
pub(super) mod erasure_records;
mod fences;
pub(super) mod global;
pub(super) mod members;
pub(super) mod messages;
pub(super) mod new_rows;
pub(super) mod notes;
pub(super) mod packed;
pub(super) mod people;
mod removed_files;
mod room_mentions;
mod texts;
pub(super) mod thread_markers;
mod threads;
mod withheld;

use self::new_rows::NewRows;
use self::notes::SumNote;
use self::packed::Packed as _;
use super::ids::{MessageId, Position, RoomId};
use super::tables::{self, Details, HAS_MEMBER_ROWS, Row as _};
use super::{Chat, SECOND};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, ONLY_POINTERS, Source, TEXT, concat, notes_max, stemmed};
use crate::types::TenantId;

/// The first byte of a row's key.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(super) enum Tag {
    /// A member, by user and by room, and a room's numbers of members.
    Membership = 1,
    Roster = stemmed::ROSTER,
    Census = 3,
    /// What has become of a message, and the replies, edits and reactions that belong to it.
    Message = 4,
    Reply = 5,
    Part = 6,
    /// The erasure of a message, for unread counts.
    Erasure = 7,
    Key = 8,
    /// What a user has taken from the reserve.
    Reserve = 9,
    /// A user whom a message mentions.
    Mention = 10,
    /// A user's own settings and mentions in a room, and by room those who have hidden or silenced it.
    Personal = 11,
    Quiet = 12,
    /// A block, and the counts of a user or a tenant.
    Block = 13,
    Counts = 14,
    /// A user's deletion, its place in the tenant's queue, and an immutable room that it has found. The last tag also has
    /// the rooms that it has affected and, under shorter keys, the time of a profile, the mark of a deleted user and a
    /// tenant's last comparison.
    Deletion = 15,
    Queued = 16,
    Kept = 17,
    /// The user who set a room's title or `meta`.
    Setter = stemmed::SETTER,
    /// An entry of a global room by its id and by its position, and the last stamp of a run.
    Merged = 19,
    Trace = 20,
    Run = 21,
    /// What such an entry has set, and the last entry that has set a member or a setting.
    Fact = stemmed::FACT,
    Version = 23,
    /// A global room that was deleted.
    Ended = 24,
    /// An encrypted room's latest fence, and the time at which each user first joined it.
    Basis = 25,
    /// A user's device, and a piece of one of its key packages.
    Device = 26,
    Package = 27,
    /// What a sweep visits: an upload by the time at which it is due, an erased message that has attachments, and an
    /// attachment by its message.
    Due = 28,
    Detached = 29,
    Attached = 30,
    /// An attachment by its id, and the bytes of a tenant's or a user's attachments.
    Attachment = 31,
    Uploaded = 32,
    /// The store of the shard's attachments.
    Store = 40,
    /// An attachment whose removal is delayed, by its owner.
    Postponed = 41,
    /// An erased user who still has attachments.
    ErasedOwner = 42,
    /// An attachment whose removal is delayed, by its message.
    Expired = 43,
    /// A room in which a user has written, by the user.
    Author = stemmed::AUTHOR,
    /// A room whose title or `meta` a user has set, by the user.
    Titled = 45,
    /// A member's markers in the threads of a room, by the user.
    ThreadMarkers = 50,
    /// A message that mentions its whole room.
    RoomMention = 51,
    /// The users whom a direct room has lost.
    Absences = 70,
    /// The id of a direct room that has a successor.
    Superseded = 71,
    /// A message that a member ignores, because they had blocked its author.
    Ignored = 72,
    /// A report, by an entry or an author that it quotes.
    Quoted = 73,
    /// An entry or an author that late reports must not quote, or the note of a deleted author.
    Withdrawn = 74,
    /// A moderator's edit that repeats the text of a message, by that message's author.
    Copied = 80,
    /// A device's label and last use.
    DeviceUse = 90,
    /// A device that was removed.
    RemovedDevice = 91,
    /// An upload that no message names yet, by its owner.
    Unused = 100,
    /// An emoji with its count.
    Emoji = TEXT,
    /// A piece of a profile's field.
    Profile = TEXT + 1,
    /// A piece of a room's title or `meta`.
    RoomText = stemmed::ROOM_TEXT,
}

/// The first byte of a note's key.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(super) enum Note {
    /// The number of users' roles on disk. It exists once any member's row or block does.
    Roles = 1,
    /// By how much the shard's time has been set back in all.
    SetBack = 2,
    /// The [tasks](super::tasks).
    Announcing = 3,
    Erasing = 4,
    Trimming = 5,
    /// The number of users' deletions that are unfinished.
    Deletions = 6,
    /// The last split, and the task that follows it.
    Fence = 7,
    Shedding = 8,
    /// The shard has never had a row but those of authors. Few other notes can exist then, so this one needs no reserved place.
    NoRows = ONLY_POINTERS,
    /// The id of the log, in a shard that has had a global room. It takes the place of a task.
    History = 10,
    /// The rooms that the author index lacks. It takes the place of a task.
    Indexing = 20,
}

/// The error for a [miss](super::misses). Released edges cannot decode a reply that has an unknown code, so it is an existing
/// one, which tells clients that nothing was done and that they should retry after a pause.
pub(super) const MISSED_ROW: ErrorCode = ErrorCode::Overloaded;

/// The notes that exist at most once, and so always have a place.
const SINGLE_NOTES: usize = 6;
/// The classes by which rows are counted.
pub(super) const THREADS: u8 = 1;
pub(super) const ANNOTATIONS: u8 = 2;
/// The most bytes of rows that a command writes, apart from the members of a new room.
const COMMAND_BYTES: u64 = 2048;
/// The most that a member's rows take beyond twice the name.
pub(super) const MEMBER_BYTES: u64 = 200;

/// How much of an interval's rows a write may use up.
#[derive(Clone, Copy)]
pub(super) enum Claim {
    /// Half: this many further bytes, or a task.
    Bulk(u64),
    /// Three quarters.
    Ordinary,
    /// All, because it takes access away or removes text.
    Reserve,
}

/// A key that begins with a room's slot and one of its positions.
#[inline(never)]
pub(super) fn key_of(tag: u8, entry: MessageId, rest: &[u8]) -> Bytes {
    concat(&[&[tag], &entry.room.to_be_bytes(), &entry.position.0.to_be_bytes(), rest])
}

/// The slot and the position with which some bytes of a key begin.
pub(super) fn message_of(bytes: &[u8]) -> MessageId {
    let room = RoomId(bytes.first_chunk().map_or(u32::MAX, |slot| u32::from_be_bytes(*slot)));
    room.at(Position(number_of(bytes.get(4..).unwrap_or_default())))
}

/// The tenant with which some bytes of a key begin.
pub(super) fn tenant_of(bytes: &[u8]) -> TenantId {
    TenantId(bytes.first_chunk().map_or(u32::MAX, |tenant| u32::from_be_bytes(*tenant)))
}

/// The number with which some bytes of a key begin.
pub(super) fn number_of(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |number| u64::from_be_bytes(*number))
}

impl Chat {
    /// Whether the forest stores rows, which it does from the first op whose rules have them.
    pub(super) fn has_rows(&self) -> bool {
        self.forest.rows.is_enabled()
    }

    #[inline(never)]
    pub(super) fn row(&self, source: &mut Source<'_>, key: &[u8]) -> Option<Bytes> {
        source.get(&self.forest, key)
    }

    /// Whether the current command or step has read a row that was not fetched, and must be taken back.
    pub(super) fn has_missed(&self) -> bool {
        self.prefetched.refuses_misses && self.forest.rows.misses.count() != self.prefetched.misses_before
    }

    /// A row's value. It is empty if the row is absent, or if the shard has no rows yet.
    #[inline(never)]
    pub(super) fn row_or_empty(&self, source: &mut Source<'_>, key: &[u8]) -> Bytes {
        if self.has_rows() { self.row(source, key).unwrap_or_default() } else { Bytes::new() }
    }

    /// Whether a room may have the kind of rows that this flag stands for.
    pub(super) fn may_have(&self, id: RoomId, flag: u8) -> bool {
        self.has_rows() && (!self.is_extended() || tables::has_flag(&self.forest, id, flag))
    }

    fn flag_room(&mut self, id: RoomId, flag: u8) {
        if !self.may_have(id, flag) {
            Details::at_mut(&mut self.forest, id).set(flag, true);
            if flag == HAS_MEMBER_ROWS {
                self.note_new_rows(NewRows::Members(id));
            }
        }
    }

    /// The bytes of rows that such a write may still add, beyond those of one command.
    pub(super) fn row_space(&self, claim: Claim) -> Option<u64> {
        let rows = &self.forest.rows;
        let kept = match claim {
            Claim::Bulk(bytes) => rows.budget() / 2 + bytes,
            Claim::Ordinary => rows.budget() / 4,
            Claim::Reserve => 0,
        };
        rows.bytes_left().checked_sub(kept + COMMAND_BYTES)
    }

    /// Checks that the interval has space for a command's rows (I39).
    pub(super) fn check_row_space(&self, claim: Claim) -> Result<(), ErrorCode> {
        let never_fits = |bytes| bytes + COMMAND_BYTES > self.forest.row_bytes(self.forest.admits()) / 2;
        match claim {
            // Most commands come here before their first change. Stopping them saves rebuilding the indexes after an undo.
            _ if self.has_missed() => Err(MISSED_ROW),
            _ if !self.has_rows() || self.row_space(claim).is_some() => Ok(()),
            Claim::Bulk(bytes) if never_fits(bytes) => Err(ErrorCode::StorageFull),
            _ if never_fits(0) => Err(ErrorCode::StorageFull),
            _ => Err(ErrorCode::Overloaded),
        }
    }

    /// Whether another task can be noted, if it may take one in `share` of the notes.
    pub(super) fn has_task_space(&self, share: usize) -> bool {
        // These notes are never removed, and would use up a small share.
        let exempt = |note| usize::from(share > 1 && self.noted(note).is_some());
        let exempt = exempt(Note::History) + exempt(Note::Indexing);
        self.forest.rows.note_count() - exempt + SINGLE_NOTES < notes_max(&self.forest.shape().grid) / share
    }

    pub(super) fn noted(&self, note: Note) -> Option<u64> {
        self.forest.rows.note(&[note as u8]).map(|value| SumNote::unpack(value).sum)
    }

    pub(super) fn add_to_note(&mut self, note: Note, change: i64) {
        let sum = self.noted(note).unwrap_or(0).saturating_add_signed(change);
        self.forest.rows.put_note(&[note as u8], &SumNote { sum }.pack());
    }

    /// How far the rows' clock is ahead of the shard's time. A reset of that time so changes no row.
    pub(super) fn clock_lead(&self) -> u64 {
        self.noted(Note::SetBack).unwrap_or(0)
    }

    /// The second of the rows' clock at which these nanoseconds will have passed.
    pub(super) fn second_after(&self, nanoseconds: u64) -> u64 {
        self.forest.rows.clock().saturating_add(nanoseconds).div_ceil(SECOND)
    }
}

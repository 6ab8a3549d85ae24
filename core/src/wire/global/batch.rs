//! The *batch*, in which a copy's entries travel to another cluster.
//!
//! Invariant: an item has what its entry did as [facts](Fact), apart from the body. An erased ban is thus still a ban.

use alloc::vec::Vec;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use super::{EntryId, Provenance, REGIONS_MAX, Roles};
use crate::pool::Full;
use crate::wire::attachments::{AttachmentId, FileRemoval};
use crate::wire::codec::{Malformed, Put, Reader};

const VERSION: u8 = 1;
/// The kind of an item that only has facts, in place of entries that have expired.
pub(crate) const KIND_STATE: u8 = 0;
/// The flags of an item: its content is a digest, and no entry of the source has yet announced that erasure.
pub(crate) const IS_ERASED: u8 = 1;
pub(crate) const IS_UNANNOUNCED: u8 = 2;
/// The source does not know whom this edit mentions, because mentions expire with their message.
pub(crate) const LACKS_MENTIONS: u8 = 4;
/// The content of this item of state is the room's [identity](super::RoomIdentity).
pub(super) const IS_IDENTITY: u8 = 8;
/// The content of this item of state is the ids of the files that the next item removes. Before release 4, a region ignores it.
const REMOVES_FILES: u8 = 16;
/// This message was published without files, so its body can only quote an id. Before release 4, a region ignores the flag.
pub(crate) const HAS_NO_FILES: u8 = 32;
/// This message mentions the whole room. Before release 4, a region ignores the flag.
pub(crate) const MENTIONS_ALL: u8 = 64;
/// The rank of what a room's creation has set. A role has it as its `number`, and a setting as its `code`.
pub(crate) const INITIAL: u8 = 1;

/// A place in another region's copy.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, FromBytes, IntoBytes, Immutable, KnownLayout,
)]
#[repr(C)]
pub(crate) struct Place {
    pub(crate) seq: U64,
    /// The start of that entry's chain value. Among items of state, `seq` is zero and this is the hash of the last.
    pub(crate) tag: U64,
}

impl Place {
    /// Whether all items of state precede it. Their places have no sequence, and a tag of 63 bits.
    pub(crate) fn is_after_state(&self) -> bool {
        self.seq.get() > 0 || self.tag.get() >> 63 == 1
    }
}

/// A place as a relay sees it, with the id of its room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct PeerPosition {
    pub(crate) room: U64,
    pub(crate) place: Place,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    Entries,
    /// It asks for the position.
    Probe,
    /// The source or the destination is detached, or the source has no such room any more.
    End,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct BatchHead {
    /// Those of the source.
    pub(crate) roles: Roles,
    pub(crate) to: u8,
    pub(crate) room_kind: u8,
    /// The source's time, in Unix nanoseconds.
    pub(crate) clock: U64,
    pub(crate) after: PeerPosition,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch<'a> {
    pub(crate) intent: Intent,
    pub(crate) head: &'a BatchHead,
    /// The items of `Entries`. The others have the ids of the deleted rooms of this name, each with its last home.
    pub(crate) rest: &'a [u8],
}

impl<'a> Batch<'a> {
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        [&[VERSION, self.intent as u8], self.head.as_bytes(), self.rest].concat()
    }

    /// Checks the head, and the layout of everything else.
    #[cold]
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let [VERSION, intent @ ..=2, rest @ ..] = bytes else { return Err(Malformed) };
        let (head, rest) = BatchHead::ref_from_prefix(rest).map_err(|_| Malformed)?;
        let intent = [Intent::Entries, Intent::Probe, Intent::End][usize::from(*intent)];
        let mut items = Reader::new(rest);
        while intent == Intent::Entries && !items.is_empty() {
            let mut facts = Reader::new(Item::decode(&mut items)?.facts);
            while !facts.is_empty() {
                Fact::decode(&mut facts)?;
            }
        }
        let has_ends =
            head.roles.is_valid() && usize::from(head.to) < head.roles.count() && head.to != head.roles.own;
        has_ends.then_some(Self { intent, head, rest }).ok_or(Malformed)
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = Item<'a>> + use<'a> {
        let mut items = Reader::new(if self.intent == Intent::Entries { self.rest } else { &[] });
        core::iter::from_fn(move || Item::decode(&mut items).ok())
    }

    /// The region that has deleted a room, if the source knows of one.
    pub(crate) fn deleter(&self, room: U64) -> Option<u8> {
        let deletions = self.rest.as_chunks::<9>().0.iter().filter(|_| self.intent != Intent::Entries);
        deletions
            .filter(|it| it.starts_with(room.as_bytes()))
            .map(|it| it[8])
            .find(|at| usize::from(*at) < REGIONS_MAX)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct ItemHead {
    pub(crate) place: Place,
    pub(crate) origin: Provenance,
    /// Its parent, or the entry that it erases.
    pub(crate) target: EntryId,
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) salt: [u8; 16],
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Item<'a> {
    pub(crate) head: ItemHead,
    pub(crate) author: &'a str,
    pub(crate) content_type: &'a str,
    pub(crate) content: &'a [u8],
    pub(crate) facts: &'a [u8],
}

impl<'a> Item<'a> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), Full> {
        out.put(self.head.as_bytes())?;
        out.put_short(self.author.as_bytes())?;
        out.put_short(self.content_type.as_bytes())?;
        out.put_long(self.content)?;
        out.put_long(self.facts)
    }

    fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let head = ItemHead::read_from_bytes(fields.take(size_of::<ItemHead>())?).map_err(|_| Malformed)?;
        let (author, content_type) = (fields.short_str()?, fields.short_str()?);
        Ok(Self { head, author, content_type, content: fields.long()?, facts: fields.long()? })
    }

    pub(crate) fn id(&self) -> EntryId {
        self.head.origin.id
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.head.flags & flag != 0
    }

    /// Whether it is the item of state that stands for the erasure of the entry with its id.
    pub(crate) fn is_erasure_record(&self) -> bool {
        self.head.kind == KIND_STATE && self.has(IS_UNANNOUNCED)
    }

    /// The item that precedes the edit of a removal. It repeats the place before it, so no import resumes between the two.
    pub(crate) fn before_removal(place: Place, ids: &'a [u8]) -> Self {
        let head = ItemHead { place, flags: REMOVES_FILES, ..ItemHead::default() };
        Self { head, content: ids, ..Self::default() }
    }

    /// The files that the next item removes.
    pub(crate) fn removed_files(&self) -> Option<&'a [AttachmentId]> {
        (self.head.kind == KIND_STATE && self.has(REMOVES_FILES))
            .then(|| AttachmentId::all(self.content))
            .filter(|ids| ids.len() <= FileRemoval::IDS_MAX)
    }

    pub(crate) fn facts(&self) -> impl Iterator<Item = Fact<'a>> + use<'a> {
        let mut facts = Reader::new(self.facts);
        core::iter::from_fn(move || Fact::decode(&mut facts).ok())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    /// `text` is the user, and `code` their role with its flags. `number` is the rank, or zero for that of the entry.
    Member,
    Title,
    Meta,
    SlowMode,
    RetainBytes,
    Immutable,
    Home,
    /// `number` has a bit for each region.
    Detached,
    /// `number` is the fingerprint of the emoji in `text`, and `code` is 1 if it is added.
    Reaction,
    Mention,
    /// `text` is the user, and `number` the end of their mute.
    Mute,
}

impl Field {
    pub(crate) fn from_code(code: u8) -> Option<Self> {
        use Field::{
            Detached, Home, Immutable, Member, Mention, Meta, Mute, Reaction, RetainBytes, SlowMode, Title,
        };
        let all =
            [Member, Title, Meta, SlowMode, RetainBytes, Immutable, Home, Detached, Reaction, Mention, Mute];
        all.get(usize::from(code)).copied()
    }
}

/// One value that an entry has set. A text that was erased is empty.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fact<'a> {
    pub(crate) field: Field,
    pub(crate) code: u8,
    pub(crate) number: u64,
    pub(crate) text: &'a str,
}

impl<'a> Fact<'a> {
    /// Its bytes without the text.
    pub(crate) const SIZE: usize = 14;

    pub(crate) fn of(field: Field, number: u64) -> Self {
        Self { field, code: 0, number, text: "" }
    }

    /// The user whom it is about, or the empty name.
    pub(crate) fn user(&self) -> &'a str {
        if matches!(self.field, Field::Member | Field::Mute) { self.text } else { "" }
    }

    /// Of two facts about one value, the higher rank prevails. It follows the merged order, unless the fact gives its own.
    pub(crate) fn rank(&self, entry: EntryId) -> u64 {
        let given = if self.field == Field::Member { self.number } else { self.code.into() };
        if given > 0 {
            given
        } else {
            entry.stamp().saturating_mul(REGIONS_MAX as u64) | entry.region() as u64
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), Full> {
        out.put(&[self.field as u8, self.code])?;
        out.put_u64(self.number)?;
        out.put_long(self.text.as_bytes())
    }

    fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (field, code) = (Field::from_code(fields.u8()?).ok_or(Malformed)?, fields.u8()?);
        Ok(Self { field, code, number: fields.u64()?, text: crate::wire::rooms::long_str(fields)? })
    }
}

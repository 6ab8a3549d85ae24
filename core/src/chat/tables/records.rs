//! Conversion between messages and history records. The layout is in `docs/reference/chat-format.md`.
//!
//! Invariant: a record decodes to the message that was published, or is rejected as malformed. Records come
//! from disk, so decoding validates them. An erased message decodes with an empty body, a zero salt and all
//! other fields intact.

use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::room_of;
use crate::chat::ids::RoomId;
use crate::chat::names::is_long_name;
use crate::shard::limits::Limits;
use crate::store::forest::Forest;
use crate::store::history::record::{RECORD_HEAD, Record, State};
use crate::types::TenantId;
use crate::wire::chat::{
    CONTENT_TYPE_MAX, JSON, KIND_MESSAGE, Key, MessageEvent, SHORT_NAME_MAX, Thread, USER_NAME_MAX,
};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::Digest;
use crate::wire::global::{Entry, Provenance};

/// Maximum bytes of record metadata: op, index, key, kind, author, content type, and a reply's thread number.
const METADATA_MAX: usize = 8 + 4 + 16 + 1 + 1 + SHORT_NAME_MAX + 1 + CONTENT_TYPE_MAX + 8;
const SALT: usize = 16;
/// Maximum length of a content type in a record that counts other entries, so that it stays within [`METADATA_MAX`].
pub(crate) const COUNTED_CONTENT_TYPE_MAX: usize = CONTENT_TYPE_MAX - 8;

/// Maximum bytes of a record whose body has at most `body_max` bytes.
pub(crate) fn record_max(body_max: u32) -> u32 {
    ((RECORD_HEAD + METADATA_MAX + SALT) as u32).saturating_add(body_max)
}

/// The bytes of an author's name that count toward the limit of the body. The largest record is fixed at `format`, so
/// a long name has only the space that a short one and the content type leave.
pub(crate) fn name_excess(author: &str, content_type: &str) -> usize {
    if !is_long_name(author) {
        return 0;
    }
    (author.len() + content_type.len()).saturating_sub(SHORT_NAME_MAX + COUNTED_CONTENT_TYPE_MAX)
}

/// The same in a global room, whose records also have the origin.
pub(crate) fn global_excess(author: &str, content_type: &str) -> usize {
    (author.len() + content_type.len() + size_of::<Provenance>())
        .saturating_sub(SHORT_NAME_MAX + COUNTED_CONTENT_TYPE_MAX)
}

/// Preallocated buffers for encoding records.
pub(crate) struct Scratch {
    meta: Vec<u8>,
    content: Vec<u8>,
}

impl Scratch {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            meta: Vec::with_capacity(METADATA_MAX + USER_NAME_MAX - SHORT_NAME_MAX),
            content: Vec::with_capacity(SALT + limits.body_max as usize),
        }
    }

    /// Encodes an entry as the history record at this room number and position. `others` counts the room's entries
    /// so far that are not messages.
    pub(crate) fn record(
        &mut self,
        room: u32,
        seq: u64,
        Entry { message, origin }: &Entry<'_>,
        others: u64,
    ) -> Record<'_> {
        let Self { meta, content } = self;
        meta.clear();
        meta.extend_from_slice(&message.op.to_le_bytes());
        meta.extend_from_slice(&message.index.to_le_bytes());
        meta.extend_from_slice(&message.key.0);
        meta.push(message.kind);

        for text in [message.author, message.content_type] {
            meta.push(u8::try_from(text.len()).expect("names are short"));
            meta.extend_from_slice(text.as_bytes());
        }
        if message.thread.seq > 0 || (message.parent > 0 && others > 0) {
            meta.extend_from_slice(&message.thread.seq.to_le_bytes());
        }

        if others > 0 {
            meta.extend_from_slice(&others.to_le_bytes());
        }
        if let Some((provenance, _)) = origin {
            meta.extend_from_slice(provenance.as_bytes());
        }

        content.clear();
        if let Some(digest) = &message.erased {
            content.extend_from_slice(&digest.0);
        } else {
            content.extend_from_slice(&message.salt);
            content.extend_from_slice(message.body);
        }

        Record {
            room,
            seq,
            time: message.time,
            parent: message.parent,
            chain: message.chain,
            state: if message.erased.is_some() { State::Erased } else { State::Whole },
            meta,
            content,
        }
    }
}

pub(crate) fn is_message(record: &Record<'_>) -> bool {
    kind(record) == Some(KIND_MESSAGE)
}

pub(crate) fn kind(record: &Record<'_>) -> Option<u8> {
    record.meta.get(8 + 4 + 16).copied()
}

/// The number of entries up to this one that are not messages. Zero if the record is invalid.
pub(crate) fn others(record: &Record<'_>) -> u64 {
    let mut meta = Reader::new(record.meta);
    let mut read = || {
        meta.take(8 + 4 + 16 + 1)?;
        meta.short().and(meta.short())?;
        take_provenance(&mut meta);
        meta.take(if record.parent == 0 { 0 } else { 8 })?;
        meta.u64()
    };

    read().unwrap_or(0)
}

/// Removes the origin from the end of what follows the names. The numbers before it are shorter than it is.
fn take_provenance<'a>(meta: &mut Reader<'a>) -> Option<&'a Provenance> {
    let (numbers, provenance) = Provenance::ref_from_suffix(meta.rest()).ok()?;
    *meta = Reader::new(numbers);
    Some(provenance)
}

/// Decodes a history record into a message.
pub(crate) fn event<'a>(forest: &'a Forest, record: &Record<'a>) -> Result<MessageEvent<'a>, Malformed> {
    entry(forest, record).map(|entry| entry.message)
}

/// Decodes a history record into a message with its origin.
pub(crate) fn entry<'a>(forest: &'a Forest, record: &Record<'a>) -> Result<Entry<'a>, Malformed> {
    let id = room_of(forest, record.room).ok_or(Malformed)?;
    entry_in(forest, &RoomFields::of(forest, id), record)
}

/// The fields that all entries of a room share. A page looks them up once.
pub(crate) struct RoomFields<'a> {
    pub(crate) id: RoomId,
    tenant: TenantId,
    name: &'a str,
    epoch: u64,
    base: u64,
}

impl<'a> RoomFields<'a> {
    pub(crate) fn of(forest: &'a Forest, id: RoomId) -> Self {
        let room = super::room(forest, id);
        let name = super::room_name(forest, id);
        Self { id, tenant: room.tenant, name, epoch: room.epoch, base: super::base(forest, id) }
    }
}

/// Like [`entry`], for a record of this room.
pub(crate) fn entry_in<'a>(
    forest: &'a Forest,
    room: &RoomFields<'a>,
    record: &Record<'a>,
) -> Result<Entry<'a>, Malformed> {
    debug_assert!(room_of(forest, record.room) == Some(room.id), "the record is of this room");

    let mut meta = Reader::new(record.meta);
    let op = meta.u64()?;
    let index = meta.u32()?;
    let key = Key(meta.array()?);
    let kind = meta.u8()?;
    let author = meta.short_str()?;
    let content_type = meta.short_str_likely(JSON)?;
    let provenance = take_provenance(&mut meta);

    // A record written before threads existed may have a parent but no thread number.
    let thread_seq = if record.parent == 0 || meta.is_empty() { 0 } else { meta.u64()? };
    if !meta.is_empty() && meta.u64()? == 0 {
        return Err(Malformed);
    }
    meta.finish()?;

    let (salt, body, erased) = match record.state {
        State::Whole => {
            let (salt, body) = record.content.split_first_chunk::<SALT>().ok_or(Malformed)?;
            (*salt, body, None)
        }
        State::Erased => {
            let digest = record.content.try_into().map_err(|_| Malformed)?;
            ([0; SALT], &[][..], Some(Digest(digest)))
        }
        State::Anchor => return Err(Malformed),
    };

    let message = MessageEvent {
        tenant: room.tenant,
        room: room.name,
        epoch: room.epoch,
        seq: record.seq.checked_sub(room.base).ok_or(Malformed)?,
        op,
        index,
        time: record.time,
        author,
        key,
        kind,
        parent: record.parent,
        chain: record.chain,
        salt,
        content_type,
        body,
        thread: Thread { seq: thread_seq, ..Thread::default() },
        erased,
    };

    Ok(Entry { message, origin: provenance.and_then(|it| named(forest, room.id, it)) })
}

/// An origin with the name of its region.
pub(crate) fn named<'a>(
    forest: &'a Forest,
    id: RoomId,
    origin: &'a Provenance,
) -> Option<(&'a Provenance, &'a str)> {
    Some((origin, super::global(forest, id)?.roles.name(origin.id.region())))
}

/// The entry for a user who returns as a reader. The edge writes that of a new member, because it cannot know.
pub(crate) fn as_reader(body: &[u8]) -> Option<Vec<u8>> {
    body.strip_suffix(br#""member"}"#).map(|start| [start, br#""reader"}"#].concat())
}

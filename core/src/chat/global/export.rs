//! The query `export`, which makes the next batch for a peer.
//!
//! Invariant: a batch continues at the peer's place only if this copy has the same chain value there. Otherwise this copy has
//! lost entries, and is read again from its start.

use alloc::vec::Vec;

use serde_json::value::RawValue;
use zerocopy::IntoBytes as _;
use zerocopy::little_endian::U64;

use super::erasure_records::RECORD_AUTHOR;
use crate::chat::answer::{begin, refuse};
use crate::chat::history;
use crate::chat::history::budget::{BLOCKS_MAX, BlockBudget, or_partial};
use crate::chat::ids::{MessageId, RoomId, Seq};
use crate::chat::rows::erasure_records::ERASURE_RECORD;
use crate::chat::rows::global::{DELETIONS_MAX, Trace, decode_fact, ended_key, latest_key};
use crate::chat::rows::messages::{ATTACHED, MENTIONS_ROOM};
use crate::chat::rows::{Tag, key_of, number_of};
use crate::chat::state::{Chat, NEVER_FULL};
use crate::chat::tables::{self, CopyState, GlobalRow, RoomText, Row as _, records};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::{Source, concat};
use crate::types::TenantId;
use crate::wire::chat::KIND_MESSAGE;
use crate::wire::codec::Reader;
use crate::wire::entry::Digest;
use crate::wire::global::{
    Batch, BatchHead, Entry, EntryId, Fact, Field, HAS_NO_FILES, IS_ERASED, IS_UNANNOUNCED, Intent, Item,
    ItemHead, LACKS_MENTIONS, MENTIONS_ALL, PeerPosition, Place, Provenance, REGIONS_MAX, Region,
};
use crate::wire::rooms::{KIND_EDIT, Texts};

/// The limits of a batch. Its first item may exceed the bytes.
const ITEMS_MAX: u32 = 256;
const BYTES_MAX: usize = 32 * 1024;
/// What stands for a chain value in the place after the items of state.
const AFTER_STATE: Digest = Digest([u8::MAX; 32]);

/// The items of a batch.
struct Items {
    bytes: Vec<u8>,
    most: usize,
    end: Place,
    has_more: bool,
    is_gap: bool,
}

impl Items {
    /// Returns false if it does not fit.
    fn put(&mut self, item: &Item<'_>) -> bool {
        self.put_with(None, item)
    }

    /// Adds an item together with the files that it removes, or neither.
    fn put_with(&mut self, removed_files: Option<&[u8]>, item: &Item<'_>) -> bool {
        let before = self.bytes.len();
        if let Some(ids) = removed_files {
            Item::before_removal(self.end, ids).encode(&mut self.bytes).expect(NEVER_FULL);
        }
        item.encode(&mut self.bytes).expect(NEVER_FULL);
        self.has_more |= before > 0 && self.bytes.len() > self.most;

        if self.has_more {
            self.bytes.truncate(before);
        } else {
            self.end = item.head.place;
        }
        !self.has_more
    }
}

/// A copy may have members or settings whose entries only a detached region had, or may have cleared a text without an
/// entry. Its tags then change, so that the other peers read its state again.
fn tag_of(row: &GlobalRow, chain: &Digest) -> U64 {
    let mut tag = *chain.0.first_chunk().expect("32 bytes");
    tag[0] = if row.gaps > 0 { !(row.roles.detached | (row.gaps >> 1) << REGIONS_MAX) } else { u8::MAX };
    U64::from_bytes(tag)
}

/// Whether a place in a peer's copy is the head that the peer has named. If that entry has expired, its chain value no
/// longer counts.
pub(super) fn is_at_head(place: Place, head: Place) -> bool {
    let expired = Place { tag: (place.tag.get() | !0xff).into(), ..place };
    place == head || (place.seq > 0 && expired == head)
}

/// A relay's request for the next batch of a room.
#[derive(Clone, Copy)]
pub(crate) struct ExportQuery<'a> {
    pub(crate) tenant: TenantId,
    pub(crate) name: &'a str,
    /// This region, and the peer.
    pub(crate) ends: [Region; 2],
    pub(crate) after: PeerPosition,
    pub(crate) clock: u64,
}

#[cold]
pub(crate) fn export(
    chat: &Chat,
    ExportQuery { tenant, name, ends, after, clock }: ExportQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let id = chat.rooms.find(&chat.forest, tenant, name);
    let copy = id.and_then(|id| {
        tables::global(&chat.forest, id).and_then(|row| Some((id, row, row.roles.find_peer(&ends[1])?)))
    });
    let mut head = BatchHead { to: 1, clock: clock.into(), ..BatchHead::default() };
    let mut intent = Intent::End;
    let mut lag = 0;

    head.roles.regions[..2].copy_from_slice(&ends);
    let mut items = Items {
        bytes: Vec::new(),
        most: BYTES_MAX.min(answer.remaining() / 2),
        end: after.place,
        has_more: false,
        is_gap: false,
    };

    if let Some((id, row, to)) = copy {
        head = BatchHead {
            roles: row.roles,
            to: to as u8,
            room_kind: chat.details(id).created_kind(),
            after: PeerPosition { room: row.room, ..after },
            ..head
        };
        if row.roles.is_linked(to) {
            intent = if after.room == row.room { Intent::Entries } else { Intent::Probe };
            lag = chat.room_row(id).head - chat.base(id) - row.confirmed[to].get();
        }
        if intent == Intent::Entries {
            chat.fill(id, &mut items, blocks)?;
            // A peer that is new to the room has lost nothing.
            items.is_gap &= row.confirmed[to] > 0 || after.place.seq > 0;
        }
    }

    if intent != Intent::Entries {
        items.bytes = chat.deleted_rooms(tenant, name, blocks)?;
    }

    let bytes = if intent == Intent::Entries && items.bytes.is_empty() {
        Vec::new()
    } else {
        copy.map_or(Ok(()), |(id, ..)| chat.put_identity(id, intent, &mut items, blocks))?;
        Batch { intent, head: &head, rest: &items.bytes }.to_bytes()
    };

    let position = if intent == Intent::Entries {
        PeerPosition { place: items.end, ..after }
    } else {
        PeerPosition::default()
    };

    let missing = copy
        .is_none()
        .then(|| chat.missing_room(tenant, name))
        .filter(|it| *it != ErrorCode::RoomUnknown || items.bytes.is_empty());
    let is_too_large =
        crate::wire::chat::ANSWER_HEAD + size_of_val(&position) + bytes.len() > answer.remaining();
    if let Some(error) =
        chat.check_owned(tenant, name).err().or(missing).or(is_too_large.then_some(ErrorCode::BodyTooLarge))
    {
        refuse(chat, error, None, answer);
    } else if let Some(mut page) = begin(chat, None, None, answer) {
        page.put([position.as_bytes(), &bytes]);
        page.set_numbers([lag, 0]);
        page.finish_both(items.has_more || intent == Intent::Probe, items.is_gap);
    }
    Ok(())
}

impl Chat {
    fn put_identity(
        &self,
        id: RoomId,
        intent: Intent,
        items: &mut Items,
        blocks: &mut dyn Blocks,
    ) -> Result<(), Unanswered> {
        let mut source = Source::new(blocks);
        if self.rules().global_guarantees {
            let row = GlobalRow::at(&self.forest, id);
            let room = self.room_row(id);
            let chain = if self.first(id) > room.head { AFTER_STATE } else { room.chain };

            let mut identity = self.identity(&mut source, id);
            identity.head = Place { seq: (room.head - self.base(id)).into(), tag: tag_of(row, &chain) };
            identity.has_extra_state = row.gaps > 0 || row.state().has(CopyState::HAS_DROPPED_ERASURES);
            identity.is_partial = row.state().has(CopyState::IS_PARTIAL);
            identity.encode(intent, items.end, &mut items.bytes);
        }
        Ok(source.check()?)
    }

    /// The ids of the deleted rooms that had a name.
    fn deleted_rooms(
        &self,
        tenant: TenantId,
        name: &str,
        blocks: &mut dyn Blocks,
    ) -> Result<Vec<u8>, Unanswered> {
        let mut source = Source::new(blocks);
        let mut ids = Vec::new();
        source.scan(&self.forest, &ended_key(tenant, name, &[]), &[], &mut |room, home| {
            ids.extend_from_slice(&concat(&[room, home]));
            ids.len() < DELETIONS_MAX * (room.len() + 1)
        });
        Ok(source.check().map(|()| ids)?)
    }

    /// Adds what follows the end of `items`.
    fn fill(&self, id: RoomId, items: &mut Items, blocks: &mut dyn Blocks) -> Result<(), Unanswered> {
        let Place { seq, tag } = items.end;
        let base = self.base(id);
        let first = self.first(id);
        let room = self.room_row(id);
        let at = base.saturating_add(seq.get());
        let row = GlobalRow::at(&self.forest, id);
        let has_state = first > base + 1 || row.gaps > 0 || row.state().has(CopyState::HAS_DROPPED_ERASURES);
        let after_state = tag_of(row, &AFTER_STATE);
        let is_valid = match at {
            _ if at < first => at + 1 == first && after_state == if seq > 0 { tag | !0xff } else { tag },
            _ if at >= room.head => at == room.head && tag == tag_of(row, &room.chain),
            _ => tag == history::read_one(self, id, at, blocks, |record| Ok(tag_of(row, &record.chain)))?,
        };

        if is_valid || !has_state {
            return self.put_entries(id, if is_valid { at + 1 } else { first }, items, blocks);
        }

        let cursor = if items.end.is_after_state() { 0 } else { tag.get() + 1 };
        items.is_gap = at < first - 1 && cursor <= 1;

        let mut source = Source::new(blocks);
        self.put_state(&mut source, id, cursor, items);

        let place = Place { seq: (first - 1 - base).into(), tag: after_state };
        items.put(&Item { head: ItemHead { place, ..ItemHead::default() }, ..Item::default() });
        items.has_more = true;
        Ok(source.check()?)
    }

    /// Adds the members, the settings and the records of erasures from a hash on.
    fn put_state(&self, source: &mut Source<'_>, id: RoomId, from: u64, items: &mut Items) {
        let has_settings = self.details(id).has_settings();
        let [title, meta] =
            RoomText::ALL.map(|field| has_settings.then(|| self.room_text(source, id, field)));
        source.scan(
            &self.forest,
            &concat(&[&[Tag::Version as u8], &id.to_be_bytes()]),
            &from.to_be_bytes(),
            &mut |key, value| {
                let place = Place { seq: U64::ZERO, tag: number_of(key).into() };
                let origin = Provenance::new(EntryId::of(value), 0, false);
                let head = ItemHead { place, origin, ..ItemHead::default() };
                if let Some([ERASURE_RECORD, base @ ..]) = key.get(8..) {
                    let head = ItemHead { flags: IS_UNANNOUNCED, ..head };
                    let is_of_earlier_room = number_of(base) != self.base(id);
                    return is_of_earlier_room
                        || items.put(&Item { head, author: RECORD_AUTHOR, ..Item::default() });
                }

                let mut facts = Vec::new();
                if let Some(fact) = key
                    .get(8..)
                    .zip(value.get(size_of::<EntryId>()..))
                    .and_then(|(key, value)| decode_fact(key, value))
                {
                    put_fact(fact, [title.as_deref(), meta.as_deref(), None], &mut facts);
                }
                items.put(&Item { head, facts: &facts, ..Item::default() })
            },
        );
    }

    fn put_entries(
        &self,
        id: RoomId,
        from: u64,
        items: &mut Items,
        blocks: &mut dyn Blocks,
    ) -> Result<(), Unanswered> {
        let head = self.room_row(id).head;
        let mut events = Vec::new();
        if from > head {
            return Ok(());
        }

        let mut budget = BlockBudget::new(blocks, BLOCKS_MAX - 1);
        let read = history::read(
            self,
            &mut history::ascending(self, id, from, head, ITEMS_MAX),
            &mut budget,
            |record| {
                records::entry(&self.forest, record)?.encode(&mut events).expect(NEVER_FULL);
                Ok(events.len() < 2 * items.most)
            },
        );

        or_partial(read, budget.is_exhausted)?;
        let mut events = Reader::new(&events);
        let mut source = Source::new(blocks);
        while let (false, Ok(entry)) = (items.has_more, Entry::decode(&mut events)) {
            self.put_entry(&mut source, id, &entry, items);
        }

        items.has_more = self.base(id) + items.end.seq.get() < head;
        Ok(source.check()?)
    }

    fn put_entry(&self, source: &mut Source<'_>, id: RoomId, entry: &Entry<'_>, items: &mut Items) {
        let own = self.entry_at(id, Seq(entry.seq));
        let mut facts = Vec::new();
        let origin = entry.origin.map(|(origin, _)| *origin).unwrap_or_default();
        let mut flags = entry.erased.map_or(0, |_| IS_ERASED);

        if matches!(entry.kind, KIND_MESSAGE | KIND_EDIT) {
            let message = if entry.kind == KIND_EDIT { self.entry_at(id, Seq(entry.parent)) } else { own };
            if entry.kind == KIND_EDIT
                && (!self.is_retained(message)
                    || self.setter_of(source, &latest_key(message, "", 0)) < origin.id)
            {
                flags |= LACKS_MENTIONS;
            }
            if entry.kind == KIND_MESSAGE && self.summary(source, own).shows(MENTIONS_ROOM) {
                flags |= MENTIONS_ALL;
            }
            for (user, _) in
                self.mentioned(source, message).iter().filter(|(_, added)| *added <= Seq(entry.seq))
            {
                put_fact(Fact { text: user, ..Fact::of(Field::Mention, 0) }, [None; 3], &mut facts);
            }
        } else {
            let Texts { title, meta, emoji, .. } = Texts::of(entry.body);
            source.scan(&self.forest, &key_of(Tag::Fact as u8, own, &[]), &[], &mut |key, value| {
                let texts = [title.as_deref(), meta.map(RawValue::get), emoji.as_deref()];
                decode_fact(key, value).map(|fact| put_fact(fact, texts, &mut facts)).is_some()
            });
        }

        let trace = self.trace(source, own);
        if trace.as_ref().is_some_and(|it| self.has_no_files(source, own, it)) {
            flags |= HAS_NO_FILES;
        }

        let is_unannounced = trace
            .as_ref()
            .is_some_and(|it| it.was_erased && !it.is_announced && !self.is_of_erased(source, id, it));
        let head = ItemHead {
            place: Place {
                seq: entry.seq.into(),
                tag: tag_of(GlobalRow::at(&self.forest, id), &entry.chain),
            },
            origin,
            target: trace.map(|it| it.target).unwrap_or_default(),
            kind: entry.kind,
            flags: flags | if is_unannounced { IS_UNANNOUNCED } else { 0 },
            salt: entry.salt,
        };

        let content = entry.erased.as_ref().map_or(entry.body, |digest| &digest.0);
        let item =
            Item { head, author: entry.author, content_type: entry.content_type, content, facts: &facts };
        let removed_files = (entry.kind == KIND_EDIT).then(|| self.files_removed_by(source, own)).flatten();
        items.put_with(removed_files.as_deref(), &item);
    }

    /// Whether a message is known to have been published without files. Only its origin has rows for them.
    fn has_no_files(&self, source: &mut Source<'_>, message: MessageId, trace: &Trace) -> bool {
        if !self.rules().content || trace.kind != KIND_MESSAGE {
            return false;
        }
        if trace.is_imported() {
            trace.has_no_files
        } else {
            self.summary(source, message).flags & ATTACHED == 0
        }
    }
}

/// Encodes a fact with the title, `meta` or emoji that its row lacks.
fn put_fact(fact: Fact<'_>, [title, meta, emoji]: [Option<&str>; 3], out: &mut Vec<u8>) {
    let text = match fact.field {
        Field::Title => title,
        Field::Meta => meta,
        Field::Reaction => emoji,
        _ => None,
    };
    Fact { text: text.unwrap_or(fact.text), ..fact }.encode(out).expect(NEVER_FULL);
}

//! The rows of a global room, which map the ids of its entries to their positions and decide between concurrent changes.
//!
//! Invariant: a copy has a prefix of each *run*, the entries that one region wrote without having lost any in between. A run's
//! last stamp therefore tells whether an entry was here before it expired.

use zerocopy::IntoBytes as _;
use zerocopy::little_endian::U64;

use super::new_rows::NewRows;
use super::packed::{Packed as _, packed};
use super::people::person_key;
use super::{Tag, key_of};
use crate::chat::ids::{MessageId, Person, Position, RoomId, Seq};
use crate::chat::names::{StoredName, is_long_name};
use crate::chat::state::{Chat, SECOND, Turn};
use crate::chat::tables::{self, CopyState, GlobalRow, HAS_NOT_READ, Row as _};
use crate::store::rows::{Bytes, Life, Source, concat, pack};
use crate::types::TenantId;
use crate::wire::chat::{KIND_ERASURE, KIND_MESSAGE, Key, MessageEvent};
use crate::wire::entry::Digest;
use crate::wire::global::{EntryId, Fact, Field, INITIAL, Provenance, RoomIdentity};
use crate::wire::people::{PersonId, person_id};
use crate::wire::rooms::{KIND_EDIT, KIND_REACTION, fingerprint};

/// How long a run and a tombstone are remembered. A peer that restores an older backup can bring expired entries back.
const REMEMBERED: u64 = 400 * 86_400 * SECOND;
/// The kinds of part that rank a message's edits, and that name a user's last reaction with an emoji.
const RANKED: u8 = 0x80;
const LATEST: u8 = 0x81;
/// Among a room's runs, the key of the ids that it has merged with. No run or entry id begins with this byte.
const MERGED_IDS: u8 = 0x80;
/// The most deleted rooms of one name that are read.
pub(crate) const DELETIONS_MAX: usize = 256;

/// The flags of a [`TraceHead`].
const WAS_ERASED: u8 = 1;
const IS_ANNOUNCED: u8 = 2;
const HAS_TARGET: u8 = 4;
const HAS_KEY: u8 = 8;
const HAS_NO_FILES: u8 = 16;

/// From release 4 on, the kind of a reply in its room's merged order.
pub(crate) const MERGED_REPLY: u8 = 0x80 | KIND_MESSAGE;

packed! {
    /// The start of a stored [`Trace`]. The id follows, then the target and the key if flagged, and then the author.
    struct TraceHead {
        kind: u8,
        flags: u8,
        parent: Position,
        long_author: u64,
    }

    /// An entry in the merged order of a room, of a thread, or of a message's edits.
    pub(crate) struct MergedEntry {
        position: Position,
        kind: u8,
    }

    /// How much of a run the copy has had.
    struct RunEnd {
        stamp: u64,
    }

    /// The numbers of a [`Fact`]. Its field and its user are in the row's key.
    struct FactValue {
        number: u64,
        code: u8,
    }
}

/// How a change of a role compares with concurrent changes in other regions.
#[derive(Clone, Copy)]
pub(crate) enum Rank {
    /// The creation has set it, so any other change prevails.
    Initial,
    /// The change would not have ended a ban, as when a user leaves. It keeps the rank of the role that it replaces, and so
    /// yields to whatever a moderator has decided since.
    Inherited,
    /// A moderator has named the role, and the merged order decides.
    Newest,
}

/// The version of a member or a setting. The higher one prevails.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FactVersion {
    pub(crate) rank: u64,
    pub(crate) entry: EntryId,
}

/// What an entry brings from another region.
pub(crate) struct Import {
    pub(crate) origin: Provenance,
    /// `None` for an entry that an import makes this region write.
    pub(crate) target: Option<EntryId>,
    pub(crate) erased: Option<Digest>,
    /// The origin knows that this message was published without files.
    pub(crate) has_no_files: bool,
}

/// What execution needs to know of an entry, since it cannot read history.
#[derive(Clone, Debug)]
pub(crate) struct Trace {
    pub(crate) id: EntryId,
    /// Its parent, or the entry that it erases.
    pub(crate) target: EntryId,
    /// The position of its parent, if it has one.
    pub(crate) parent: Position,
    pub(crate) kind: u8,
    /// It has arrived erased.
    pub(crate) was_erased: bool,
    /// An entry has announced its erasure.
    pub(crate) is_announced: bool,
    /// It has arrived as a message that was published without files.
    pub(crate) has_no_files: bool,
    pub(crate) key: Key,
    /// The stored name, and the fingerprint of a long one.
    author: Bytes,
    long_author: u64,
}

impl Trace {
    pub(crate) fn author(&self) -> &str {
        core::str::from_utf8(&self.author).unwrap_or_default()
    }

    pub(crate) fn author_fingerprint(&self) -> u64 {
        if self.long_author > 0 { self.long_author } else { fingerprint(self.author()) }
    }

    /// The author's id, unless the name is too long for a trace.
    pub(crate) fn person(&self, tenant: TenantId) -> Option<PersonId> {
        (self.long_author == 0).then(|| person_id(tenant, self.author()))
    }

    pub(crate) fn is_imported(&self) -> bool {
        self.key.0 == self.id.to_bytes()
    }

    pub(crate) fn is_part(&self) -> bool {
        matches!(self.kind, KIND_EDIT | KIND_REACTION)
    }
}

/// The key of an edit among those of its message, or their prefix. The last in the merged order is the first.
pub(crate) fn ranked_key(message: MessageId, edit: Option<EntryId>) -> Bytes {
    let mut key = key_of(Tag::Part as u8, message, &[RANKED]);
    edit.inspect(|id| key.extend_from_slice_copy(&id.to_bytes().map(|byte| !byte)));
    key
}

#[inline(never)]
pub(crate) fn latest_key(message: MessageId, user: &str, emoji: u64) -> Bytes {
    key_of(
        Tag::Part as u8,
        message,
        &concat(&[&[LATEST], &emoji.to_be_bytes(), StoredName::of(user).as_bytes()]),
    )
}

/// The key of a deleted room with this id, or the prefix of all that had its name.
pub(crate) fn ended_key(tenant: TenantId, name: &str, room: &[u8]) -> Bytes {
    person_key(Tag::Ended, Person { tenant, user: name }, room)
}

/// A fact from the end of its row's key, and from the end of its value. Only a member's has its text.
pub(crate) fn decode_fact<'a>(key: &'a [u8], value: &[u8]) -> Option<Fact<'a>> {
    let (field, user) = key.split_first()?;
    let FactValue { number, code } = FactValue::unpack(value);
    Some(Fact { field: Field::from_code(*field)?, code, number, text: core::str::from_utf8(user).ok()? })
}

/// A number that is never zero, and that a region which has lost entries does not get a second time.
pub(crate) fn unique_number(turn: Turn, salt: &[u8]) -> U64 {
    let Digest(digest) = Digest::of(&concat(&[salt, &pack(&[turn.time, turn.op])]));
    U64::from_bytes(*digest.first_chunk().expect("32 bytes")) | 1
}

impl Chat {
    pub(in crate::chat) fn is_global(&self, id: RoomId) -> bool {
        tables::global(&self.forest, id).is_some()
    }

    /// The origin of this region's next entry. No edge keeps its session across a restore or a fork, so a new one begins a new run.
    #[cold]
    pub(in crate::chat) fn next_origin(&mut self, turn: Turn, id: RoomId, salt: &[u8]) -> Provenance {
        let seq = self.room_row(id).head + 1 - self.base(id);
        let row = GlobalRow::at_mut(&mut self.forest, id);
        if row.run_since <= turn.session {
            row.run = unique_number(turn, salt).to_bytes();
            row.run_since = turn.op.into();
            row.run[0] = row.roles.own;
        }

        let stamp = turn.now.max(row.highest.get().saturating_add(1));
        Provenance::new(EntryId { run: self.own_run(id), ..EntryId::at(stamp) }, seq, false)
    }

    /// The run of the entries that the current op writes. Each view has its own, because a fork can keep an op that a
    /// later view has replaced. A peer that has the later view's entries would otherwise skip that op's.
    fn own_run(&self, id: RoomId) -> [u8; 8] {
        let run = u64::from_le_bytes(GlobalRow::at(&self.forest, id).run);
        let view = if self.rules().global_guarantees { self.entry_view } else { 0 };
        // The first byte is the region.
        (run ^ (view << u8::BITS)).to_le_bytes()
    }

    /// The prefix of the merged order of a room, or of the thread whose parent has this position.
    pub(in crate::chat) fn merged_key(&self, id: RoomId, parent: Position, entry: &[u8]) -> Bytes {
        let is_thread = parent != Position::NONE;
        let owner = id.at(parent.max(Position(self.base(id))));
        key_of(Tag::Merged as u8, owner, &concat(&[&[u8::from(is_thread)], entry]))
    }

    /// This copy's entry that has a global id.
    #[inline(never)]
    pub(in crate::chat) fn find_entry(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        entry: EntryId,
    ) -> Option<MessageId> {
        if entry.stamp() == 0 {
            return None;
        }
        let row = self.row(source, &self.merged_key(id, Position::NONE, entry.as_bytes()))?;
        Some(id.at(MergedEntry::unpack(&row).position))
    }

    #[inline(never)]
    pub(in crate::chat) fn trace(&self, source: &mut Source<'_>, entry: MessageId) -> Option<Trace> {
        let row = self.row(source, &key_of(Tag::Trace as u8, entry, &[]))?;
        let mut rest = &row[..];
        let TraceHead { kind, flags, parent, long_author } = TraceHead::take(&mut rest);
        let mut next =
            |is_there: bool| is_there.then(|| rest.split_off(..size_of::<EntryId>()).map(EntryId::of))?;
        let id = next(true)?;
        let target = next(flags & HAS_TARGET != 0).unwrap_or_default();
        let key = Key(next(flags & HAS_KEY != 0).unwrap_or(id).to_bytes());

        Some(Trace {
            id,
            target,
            parent,
            kind,
            was_erased: flags & WAS_ERASED != 0,
            is_announced: flags & IS_ANNOUNCED != 0,
            has_no_files: flags & HAS_NO_FILES != 0,
            key,
            author: concat(&[rest]),
            long_author,
        })
    }

    /// Stores an entry's rows by position and by id. They last as long as the room's newest entry.
    #[inline(never)]
    pub(in crate::chat) fn put_trace(&mut self, entry: MessageId, trace: &Trace) {
        let target = if trace.target.stamp() > 0 { trace.target.as_bytes() } else { &[] };
        let key = if trace.is_imported() { &[] } else { &trace.key.0[..] };
        let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        let flags = flag(WAS_ERASED, trace.was_erased)
            | flag(IS_ANNOUNCED, trace.is_announced)
            | flag(HAS_NO_FILES, trace.has_no_files)
            | flag(HAS_TARGET, !target.is_empty())
            | flag(HAS_KEY, !key.is_empty());
        let head =
            TraceHead { kind: trace.kind, flags, parent: trace.parent, long_author: trace.long_author };

        let life = self.life_of(self.newest_entry(entry.room));
        let value = concat(&[&head.pack(), trace.id.as_bytes(), target, key, &trace.author]);
        self.forest.rows.put(&key_of(Tag::Trace as u8, entry, &[]), life, &value);

        let by_id = self.merged_key(entry.room, Position::NONE, trace.id.as_bytes());
        let is_reply = self.rules().attention && trace.kind == KIND_MESSAGE && trace.parent > Position::NONE;
        let kind = if is_reply { MERGED_REPLY } else { trace.kind };
        self.forest.rows.put(&by_id, life, &MergedEntry { position: entry.position, kind }.pack());
    }

    /// Writes the rows of the entry that has just become the head. `named` is the entry's parent or the entry that it
    /// erases, or zero.
    #[cold]
    pub(in crate::chat) fn index_entry(
        &mut self,
        id: RoomId,
        entry: &MessageEvent<'_>,
        own: EntryId,
        import: Option<&Import>,
        named: Seq,
    ) {
        let source = &mut Source::fetched();
        let target = import.and_then(|it| it.target);
        let kind = entry.kind;
        let position = self.entry_at(id, Seq(entry.seq)).position;
        let parent =
            if entry.parent > 0 { self.entry_at(id, Seq(entry.parent)).position } else { Position::NONE };
        let other = (named > Seq(0)).then(|| self.trace(source, self.entry_at(id, named))).flatten();
        let is_in_order = target.is_none() || self.last_of_run(source, id, own) < own.stamp();
        let trace = Trace {
            id: own,
            target: target.or(other.as_ref().map(|it| it.id)).unwrap_or_default(),
            parent,
            kind,
            was_erased: entry.erased.is_some(),
            is_announced: false,
            has_no_files: self.rules().content && import.is_some_and(|it| it.has_no_files),
            key: entry.key,
            author: concat(&[StoredName::of(entry.author).as_bytes()]),
            long_author: if is_long_name(entry.author) { fingerprint(entry.author) } else { 0 },
        };

        self.put_trace(id.at(position), &trace);
        if kind == KIND_ERASURE || trace.was_erased {
            self.put_erasure_record(id, if trace.was_erased { own } else { trace.target });
        }

        // A later item of an import may name this entry by its id, from which the fetch could not derive the position.
        self.note_new_rows(NewRows::EntriesFrom(id.at(position)));
        let life = self.life_of(id.at(position));
        let value = MergedEntry { position, kind }.pack();
        match other {
            Some(_) if kind == KIND_MESSAGE => {
                let key = self.merged_key(id, parent, own.as_bytes());
                self.forest.rows.put(&key, life, &value);
            }
            // A message's erasure must find it as long as one of its parts is left.
            Some(it) => self.put_trace(
                self.entry_at(id, named),
                &Trace { is_announced: it.is_announced || kind == KIND_ERASURE, ..it },
            ),
            None => {}
        }

        if kind == KIND_EDIT && entry.erased.is_none() {
            self.forest.rows.put(&ranked_key(id.at(parent), Some(own)), life, &value);
        }
        if is_in_order {
            let key = self.room_key(Tag::Run, id, &own.run);
            let until_s = self.second_after(REMEMBERED);
            self.forest.rows.put(&key, Life { until_s, ..life }, &RunEnd { stamp: own.stamp() }.pack());
        }

        self.raise_stamp(id, own);
    }

    pub(in crate::chat) fn raise_stamp(&mut self, id: RoomId, entry: EntryId) {
        let row = GlobalRow::at_mut(&mut self.forest, id);
        row.highest = row.highest.max(entry.stamp().into());
    }

    /// The last stamp that the copy has had of an entry's run.
    #[inline(never)]
    pub(in crate::chat) fn last_of_run(&self, source: &mut Source<'_>, id: RoomId, entry: EntryId) -> u64 {
        RunEnd::unpack(&self.row_or_empty(source, &self.room_key(Tag::Run, id, &entry.run))).stamp
    }

    /// Notes that the copy has dropped an edit, a reaction or the erasure of an entry that it lacks. That entry has expired
    /// in some region, but another peer may still send it, with text that is outdated or erased.
    pub(in crate::chat) fn put_tombstone(&mut self, id: RoomId, entry: EntryId) {
        let key = self.room_key(Tag::Run, id, entry.as_bytes());
        let until_s = self.second_after(REMEMBERED);
        let life = Life { until_s, ..self.life_of(self.newest_entry(id)) };
        self.forest.rows.put(&key, life, &[0]);
    }

    pub(in crate::chat) fn has_tombstone(&self, source: &mut Source<'_>, id: RoomId, entry: EntryId) -> bool {
        self.row(source, &self.room_key(Tag::Run, id, entry.as_bytes())).is_some()
    }

    /// The id and position of the edit that gives a message's body.
    #[inline(never)]
    pub(in crate::chat) fn winning_edit(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
    ) -> Option<(EntryId, Position)> {
        let mut found = None;
        source.scan(&self.forest, &ranked_key(message, None), &[], &mut |key, value| {
            found = Some((
                EntryId::of(&EntryId::of(key).to_bytes().map(|byte| !byte)),
                MergedEntry::unpack(value).position,
            ));
            false
        });
        found
    }

    /// The entry that has last set the value with a key of [`latest_key`] or [`Self::version_key`].
    #[inline(never)]
    pub(in crate::chat) fn setter_of(&self, source: &mut Source<'_>, key: &[u8]) -> EntryId {
        EntryId::of(&self.row(source, key).unwrap_or_default())
    }

    /// The key of a member's or a setting's version. It has a hash in place of a position. The hash is neither zero nor
    /// the maximum, so that an export can use it as a cursor.
    #[inline(never)]
    pub(in crate::chat) fn version_key(&self, id: RoomId, fact: &Fact<'_>) -> Bytes {
        let rest = concat(&[&[fact.field as u8], fact.user().as_bytes()]);
        let Digest(hash) = Digest::of(&concat(&[GlobalRow::at(&self.forest, id).room.as_bytes(), &rest]));
        let cursor = super::number_of(&hash) >> 1 | 1;
        concat(&[&[Tag::Version as u8], &id.to_be_bytes(), &cursor.to_be_bytes(), &rest])
    }

    /// The version of the value that a fact is about.
    #[inline(never)]
    pub(in crate::chat) fn version(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        fact: &Fact<'_>,
    ) -> FactVersion {
        let row = self.row(source, &self.version_key(id, fact)).unwrap_or_default();
        let entry = EntryId::of(&row);
        let FactValue { number, code } =
            FactValue::unpack(row.get(size_of::<EntryId>()..).unwrap_or_default());
        FactVersion { rank: Fact { code, number, ..*fact }.rank(entry), entry }
    }

    pub(in crate::chat) fn rank_of_role(&self, source: &mut Source<'_>, id: RoomId, user: &str) -> u64 {
        self.version(source, id, &Fact { text: user, ..Fact::of(Field::Member, 0) }).rank
    }

    /// Stores a member or a setting with the entry that has set it.
    #[inline(never)]
    pub(in crate::chat) fn put_version(&mut self, id: RoomId, fact: &Fact<'_>, entry: EntryId) {
        let key = self.version_key(id, fact);
        let life = self.life_in(id);
        self.forest.rows.put(
            &key,
            life,
            &concat(&[entry.as_bytes(), &FactValue { number: fact.number, code: fact.code }.pack()]),
        );
    }

    /// Stores a fact of the room's newest entry.
    #[inline(never)]
    pub(in crate::chat) fn put_fact(&mut self, id: RoomId, fact: &Fact<'_>) {
        let entry = self.newest_entry(id);
        let key = key_of(Tag::Fact as u8, entry, &concat(&[&[fact.field as u8], fact.user().as_bytes()]));
        let life = self.life_of(entry);
        self.forest.rows.put(&key, life, &FactValue { number: fact.number, code: fact.code }.pack());
    }

    /// The id of the entry that this region has just appended.
    pub(in crate::chat) fn newest_id(&self, id: RoomId) -> EntryId {
        let row = GlobalRow::at(&self.forest, id);
        EntryId { run: self.own_run(id), ..EntryId::at(row.highest.get()) }
    }

    /// Stores a member or a setting that this entry has set.
    #[inline(never)]
    pub(in crate::chat) fn record_fact(&mut self, id: RoomId, fact: &Fact<'_>) {
        self.put_fact(id, fact);
        self.put_version(id, fact, self.newest_id(id));
    }

    /// A role and a mute are separate facts, so that a change of one does not undo a concurrent change of the other.
    #[cold]
    pub(in crate::chat) fn record_member(
        &mut self,
        id: RoomId,
        user: &str,
        role: Option<Rank>,
        mute: Option<u64>,
    ) {
        if let Some(rank) = role {
            let rank = match rank {
                _ if !self.rules().global_guarantees => 0,
                Rank::Initial => INITIAL.into(),
                Rank::Inherited => {
                    self.rank_of_role(&mut Source::fetched(), id, user).max(u64::from(INITIAL) + 1)
                }
                Rank::Newest => 0,
            };
            let code =
                self.standing(&mut Source::fetched(), id, user).unwrap_or_default().row.role & !HAS_NOT_READ;
            self.record_fact(id, &Fact { code, text: user, ..Fact::of(Field::Member, rank) });
        }
        mute.inspect(|until| self.record_fact(id, &Fact { text: user, ..Fact::of(Field::Mute, *until) }));
    }

    /// The fingerprint of a reaction's emoji.
    pub(in crate::chat) fn emoji_of(&self, source: &mut Source<'_>, entry: MessageId) -> u64 {
        let row = self.row(source, &key_of(Tag::Fact as u8, entry, &[Field::Reaction as u8]));
        FactValue::unpack(&row.unwrap_or_default()).number
    }

    /// Remembers a deletion and the region that made it, so that no peer brings the room back.
    pub(in crate::chat) fn put_ended(&mut self, id: RoomId, name: &str, home: u8) {
        let tenant = self.room_row(id).tenant;
        // The records of the room's erasures end with it, so this row must outlast every backup.
        let life = if self.rules().global_guarantees {
            Life::ENDLESS
        } else {
            Life { until_s: self.second_after(REMEMBERED), ..Life::default() }
        };
        for room in self.identity(&mut Source::fetched(), id).ids {
            self.forest.rows.put(&ended_key(tenant, name, room.as_bytes()), life, &[home]);
        }
    }

    #[inline(never)]
    pub(in crate::chat) fn identity(&self, source: &mut Source<'_>, id: RoomId) -> RoomIdentity {
        let row = GlobalRow::at(&self.forest, id);
        let mut identity =
            RoomIdentity { creation: Some(row.state().creation), ..RoomIdentity::bare(row.room) };
        if row.state().has(CopyState::HAS_MERGED) {
            let merged = self.row_or_empty(source, &self.room_key(Tag::Run, id, &[MERGED_IDS]));
            merged.as_chunks().0.iter().for_each(|room| identity.add(U64::from_bytes(*room)));
        }
        identity
    }

    pub(in crate::chat) fn put_merged_ids(&mut self, id: RoomId, merged: &[U64]) {
        let key = self.room_key(Tag::Run, id, &[MERGED_IDS]);
        let life = self.life_in(id);
        self.forest.rows.put(&key, life, merged.as_bytes());
        GlobalRow::at_mut(&mut self.forest, id).state_mut().flags |= CopyState::HAS_MERGED;
    }
}

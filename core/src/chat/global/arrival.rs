//! The merge of one imported item into a copy.
//!
//! Invariant: an id occurs once in a copy, and erased content never returns. Rights were checked at the origin, so an item
//! can only be delayed here.

use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use super::facts::as_settings;
use crate::chat::chain;
use crate::chat::entries::Stored;
use crate::chat::erasure_body::{BODY_MAX, encode_body};
use crate::chat::ids::{MessageId, RoomId};
use crate::chat::rows::global::{Import, Trace, latest_key, ranked_key};
use crate::chat::rows::messages::{ERASED, MENTIONS, Summary};
use crate::chat::rows::{Claim, MEMBER_BYTES};
use crate::chat::state::{Chat, NEVER_FULL, SECOND, Turn};
use crate::chat::tables::records::global_excess;
use crate::chat::tables::{GlobalRow, Row as _};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::attachments::AttachmentId;
use crate::wire::chat::{Command, JSON, KIND_ERASURE, KIND_MESSAGE, Key, Publish};
use crate::wire::codec::Put as _;
use crate::wire::entry::Digest;
use crate::wire::global::{
    Field, HAS_NO_FILES, IS_ERASED, IS_UNANNOUNCED, Item, KIND_STATE, LACKS_MENTIONS, MENTIONS_ALL,
    Provenance,
};
use crate::wire::rooms::{
    Action, Context, KIND_EDIT, KIND_MEMBER, KIND_REACTION, KIND_ROOM, ShardEvent, Subject,
};

/// How far another region's clock may be ahead.
const AHEAD_MAX: u64 = 60 * SECOND;

/// An item, with the entry that it becomes.
pub(crate) struct Arrival<'a> {
    pub(super) item: &'a Item<'a>,
    pub(super) entry: Publish<'a>,
    /// The source's time.
    pub(super) clock: u64,
    /// The files that an edit removes from its message.
    pub(super) removed_files: &'a [AttachmentId],
}

impl<'a> Arrival<'a> {
    pub(crate) fn new(Subject { tenant, room, .. }: Subject<'a>, item: &'a Item<'a>) -> Self {
        let Item { head, author: user, content_type, content: body, .. } = *item;
        let key = Key(item.id().to_bytes());
        let kind = head.kind;
        let salt = head.salt;

        Self {
            item,
            entry: Publish {
                tenant,
                room,
                user,
                key,
                kind,
                parent: 0,
                expect_seq: None,
                salt,
                content_type,
                body,
            },
            clock: 0,
            removed_files: &[],
        }
    }

    pub(crate) fn action(&self, parent: u64) -> Action<'a> {
        Action::Plain(Command::Publish(Publish { parent, ..self.entry }))
    }

    fn digest(&self) -> Option<Digest> {
        self.item.content.try_into().ok().filter(|_| self.item.has(IS_ERASED)).map(Digest)
    }

    fn import(&self, is_superseded: bool, erased: Option<Digest>) -> Import {
        let origin = Provenance::new(self.item.id(), self.item.head.origin.seq(), is_superseded);
        Import {
            origin,
            target: Some(self.item.head.target),
            erased,
            has_no_files: self.item.has(HAS_NO_FILES),
        }
    }
}

/// The encoded names of the users whom an item mentions.
pub(crate) fn mention_list(item: &Item<'_>) -> Vec<u8> {
    let mut list = Vec::new();
    for fact in item.facts().filter(|fact| fact.field == Field::Mention) {
        // A name that is too long makes the whole batch invalid.
        list.put_short(fact.text.as_bytes()).unwrap_or_default();
    }
    list
}

impl Chat {
    /// Checks that a new item can be stored now. Erasures and changes of members use the reserve.
    pub(super) fn check_arrival(
        &self,
        turn: Turn,
        id: Option<RoomId>,
        arrival: &Arrival<'_>,
    ) -> Result<(), ErrorCode> {
        let Arrival { item, entry, clock, .. } = arrival;
        // Stamps never go back, so they are accepted once the source's clock has been corrected.
        if item.id().stamp().min(*clock) > turn.now.saturating_add(AHEAD_MAX) {
            return Err(ErrorCode::StampAhead);
        }
        self.check_global_size(entry)?;

        if matches!(entry.kind, KIND_ERASURE | KIND_MEMBER) {
            let fits =
                self.forest.admits_erasure(entry.body.len() + global_excess(entry.user, entry.content_type));
            return if fits { self.check_row_space(Claim::Reserve) } else { Err(ErrorCode::StorageFull) };
        }

        if self.forest.is_full() {
            return Err(ErrorCode::StorageFull);
        }
        if self.byte_excess(&turn, &arrival.action(0)).is_some() {
            return Err(ErrorCode::QuotaExceeded);
        }

        let mut bytes = 0;
        for fact in item.facts().filter(|_| matches!(entry.kind, KIND_ROOM | KIND_STATE)) {
            if self.check_settings(id, &as_settings(&fact)) == Err(ErrorCode::TooManyRooms) {
                return Err(ErrorCode::TooManyRooms);
            }
            bytes += if fact.user().is_empty() { 0 } else { 2 * (MEMBER_BYTES + 2 * fact.text.len() as u64) };
        }

        self.check_row_space(if bytes > 0 { Claim::Bulk(bytes) } else { Claim::Ordinary })
    }

    /// Returns whether it has added an entry.
    pub(super) fn take_item(
        &mut self,
        turn: Turn,
        id: RoomId,
        arrival: &Arrival<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<bool, ErrorCode> {
        let source = &mut Source::fetched();
        let item = arrival.item;
        let kind = arrival.entry.kind;
        if kind == KIND_STATE {
            return self.take_state(turn, id, arrival, feed).map(|()| false);
        }
        if let Some(known) = self.find_entry(source, id, item.id()) {
            return self.take_again(turn, known, arrival, feed);
        }

        let target =
            self.find_entry(source, id, item.head.target).and_then(|at| Some((at, self.trace(source, at)?)));
        let message = target
            .as_ref()
            .filter(|(at, it)| it.kind == KIND_MESSAGE && self.is_retained(*at))
            .map(|it| it.0);
        let is_unseen = self.last_of_run(source, id, item.id()) < item.id().stamp();

        if matches!(kind, KIND_EDIT | KIND_ERASURE)
            && self.guarantees_immutable(id)
            && !target.as_ref().is_some_and(|(_, it)| self.has_lost_content(source, id, it))
        {
            // The log has the item's text.
            self.forest.note_removal();
            return Ok(false);
        }

        // An entry expires after its target. So one that has a target is new even if a copy that lacked the target has
        // dropped it from its run.
        let is_new = match kind {
            KIND_EDIT | KIND_REACTION => message.is_some(),
            KIND_ERASURE => target.as_ref().is_some_and(|(at, it)| {
                it.kind != KIND_ERASURE && (is_unseen || !it.is_announced || self.is_retained(*at))
            }),
            _ => is_unseen,
        };

        // An erased reaction still ends the earlier ones of its user and emoji, and an erased edit still gives the mentions.
        let has_effect =
            turn.rules.global_guarantees && item.has(IS_ERASED) && matches!(kind, KIND_EDIT | KIND_REACTION);
        if !is_new || (!has_effect && self.has_tombstone(source, id, item.id())) {
            return self.drop_item(id, item, target.is_some()).map(|()| false);
        }
        self.check_arrival(turn, Some(id), arrival)?;

        match (kind, target) {
            (KIND_ERASURE, Some((at, trace))) => {
                self.take_erasure(turn, at, &trace, &arrival.entry, Some(arrival.import(false, None)), feed)?;
            }
            (KIND_MEMBER | KIND_ROOM, _) => {
                let is_superseded = !item.facts().any(|fact| self.prevails(id, &fact, item.id()));
                self.append_imported(
                    turn,
                    id,
                    arrival.entry,
                    &arrival.import(is_superseded, arrival.digest()),
                    feed,
                );
                item.facts().for_each(|fact| self.put_fact(id, &fact));
                self.apply_facts(turn, id, item, feed);
            }
            _ => {
                self.take_content(turn, id, message, arrival, feed)?;
                message.inspect(|message| self.take_removal(*message, arrival));
            }
        }
        Ok(true)
    }

    /// Passes over an item that the copy has had before, or whose target it lacks.
    fn drop_item(&mut self, id: RoomId, item: &Item<'_>, has_target: bool) -> Result<(), ErrorCode> {
        let kind = item.head.kind;
        if kind == KIND_ERASURE && self.details(id).has_texts_on_disk() {
            self.check_row_space(Claim::Reserve)?;
        }
        if !has_target && matches!(kind, KIND_EDIT | KIND_REACTION | KIND_ERASURE) {
            self.check_row_space(if kind == KIND_ERASURE { Claim::Reserve } else { Claim::Ordinary })?;
            self.put_tombstone(id, item.head.target);
            if kind == KIND_ERASURE {
                self.record_dropped_erasure(id, item.head.target);
            }
        }

        if kind == KIND_ERASURE && self.retract_texts(id, item.head.target) {
            // No entry of this copy tells the other peers.
            GlobalRow::at_mut(&mut self.forest, id).note_retraction();
        }

        // The log has the item's text.
        self.forest.note_removal();
        Ok(())
    }

    fn take_state(
        &mut self,
        turn: Turn,
        id: RoomId,
        arrival: &Arrival<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        if arrival.item.facts().any(|fact| self.prevails(id, &fact, arrival.item.id())) {
            self.check_arrival(turn, Some(id), arrival)?;
            self.apply_facts(turn, id, arrival.item, feed);
            self.raise_stamp(id, arrival.item.id());
            GlobalRow::at_mut(&mut self.forest, id).gaps |= 1;
        }
        Ok(())
    }

    /// Takes an entry that the copy has. If the source has it erased and lacks the erasure, that may have been lost, so this
    /// region writes another.
    pub(super) fn take_again(
        &mut self,
        turn: Turn,
        known: MessageId,
        arrival: &Arrival<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<bool, ErrorCode> {
        let source = &mut Source::fetched();
        if arrival.entry.kind == KIND_ERASURE {
            // An earlier batch of this peer may have brought the text back into the log.
            self.forest.note_removal();
        }

        let item = arrival.item;
        let id = known.room;
        let message = self.find_entry(source, id, item.head.target).filter(|at| self.is_retained(*at));
        if let Some(message) = message.filter(|at| self.gives_mentions(*at, item)) {
            // It first came from a peer that had lost them.
            let action = arrival.action(self.seq_of(message).0);
            let list = mention_list(item);
            self.check_mentions(turn, &action, &list)?;
            self.note_latest(message, "", item.id(), 0);
            self.put_mentions(
                Turn { context: Context::default(), ..turn },
                &action,
                self.seq_of(known),
                &list,
                feed,
            );
        }

        let erases = item.has(IS_UNANNOUNCED) && !self.guarantees_immutable(id);
        let trace = erases.then(|| self.trace(source, known)).flatten();
        let Some(trace) =
            trace.filter(|it| it.kind != KIND_ERASURE && !self.has_lost_content(source, id, it))
        else {
            return Ok(false);
        };

        self.take_erasure(turn, known, &trace, &arrival.entry, None, feed).map(|()| true)
    }

    #[inline(never)]
    fn take_erasure(
        &mut self,
        turn: Turn,
        erased: MessageId,
        target: &Trace,
        entry: &Publish<'_>,
        import: Option<Import>,
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let id = erased.room;
        if !self.has_lost_content(&mut Source::fetched(), id, target) {
            self.erase_merged(turn, erased, target, entry.user)?;
        }

        let import = import.unwrap_or_else(|| Import {
            origin: self.next_origin(turn, id, &entry.key.0),
            target: None,
            erased: None,
            has_no_files: false,
        });

        let seq = self.seq_of(erased).0;
        let mut body = [0; BODY_MAX];
        let key = Key(import.origin.id.to_bytes());
        let entry = Publish {
            key,
            kind: KIND_ERASURE,
            content_type: JSON,
            body: encode_body(seq, &mut body),
            ..*entry
        };

        let was_counted = target.kind == KIND_MESSAGE && !target.is_announced && self.has_members(id);
        let author = was_counted.then(|| target.author_fingerprint());
        author.inspect(|author| self.log_erasure(erased, *author, &[]));
        self.append_imported(turn, id, entry, &import, feed);

        if let Some(author) = author {
            ShardEvent::erasure(&entry, (seq, author), self.membership(id, None))
                .encode(feed)
                .expect(NEVER_FULL);
        }
        Ok(())
    }

    /// Whether an item is an edit that replaces the mentions of a message. Erasing an edit leaves its mentions.
    #[inline(never)]
    fn gives_mentions(&self, message: MessageId, item: &Item<'_>) -> bool {
        let source = &mut Source::fetched();
        item.head.kind == KIND_EDIT
            && !item.has(LACKS_MENTIONS)
            && self.summary(source, message).flags & ERASED == 0
            && self.setter_of(source, &latest_key(message, "", 0)) < item.id()
    }

    /// Adds a message, an edit or a reaction. `parent` is the message that it names.
    fn take_content(
        &mut self,
        turn: Turn,
        id: RoomId,
        parent: Option<MessageId>,
        arrival: &Arrival<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let source = &mut Source::fetched();
        let item = arrival.item;
        let added = self.next_entry(id);
        let entry = Publish { parent: parent.map_or(0, |at| self.seq_of(at).0), ..arrival.entry };
        let message = parent.filter(|_| entry.kind != KIND_MESSAGE);
        let flags = message.map_or(0, |message| self.summary(source, message).flags);
        let erased = arrival
            .digest()
            .or_else(|| (flags & ERASED != 0).then(|| chain::salted(&entry.salt, entry.body)));
        // The edits of an erased message do not matter, and a task may have removed those that were fetched.
        let winner = message
            .filter(|_| entry.kind == KIND_EDIT && flags & ERASED == 0)
            .and_then(|message| self.winning_edit(source, message));
        let mut is_superseded = flags & ERASED != 0 || winner.is_some_and(|(winner, _)| item.id() < winner);

        let action = arrival.action(entry.parent);
        let list = mention_list(item);
        let edited = message.filter(|it| self.gives_mentions(*it, item));
        let has_mentions = (edited.is_some() || (message.is_none() && erased.is_none()))
            && (!list.is_empty() || flags & MENTIONS != 0);

        if has_mentions {
            self.check_mentions(turn, &action, &list)?;
        }

        let uploads = self.returned_uploads(id, item)?;

        edited.inspect(|message| self.note_latest(*message, "", item.id(), 0));
        let reaction = item.facts().find(|fact| fact.field == Field::Reaction);
        if let Some((message, fact)) = message.zip(reaction).filter(|_| !is_superseded) {
            is_superseded = !self.merge_reaction(message, entry.user, item.id(), &fact);
        }

        match (message, erased) {
            (Some(message), None) => self.add_imported_part(message, &entry, added),
            (None, Some(_)) => {
                self.put_summary(added, Summary { flags: ERASED, ..Summary::default() });
                parent.inspect(|parent| self.uncount_reply(*parent));
            }
            // The log may have its text.
            (Some(_), Some(_)) => self.forest.note_removal(),
            (None, None) => {}
        }

        let start = feed.len();
        self.append_imported(turn, id, entry, &arrival.import(is_superseded, erased), feed);
        reaction.inspect(|fact| self.put_fact(id, fact));
        if !uploads.is_empty() {
            self.attach(id, &entry, uploads.as_bytes());
        }

        if turn.rules.attention && item.has(MENTIONS_ALL) && entry.kind == KIND_MESSAGE && erased.is_none() {
            self.mention_room(added, entry.user);
        }
        if has_mentions {
            let of_author = Turn { context: Context::default(), ..turn };
            self.put_mentions(of_author, &action, self.seq_of(added), &list, feed);
        }
        self.announce_mentions(id, &entry, start, feed);
        Ok(())
    }

    /// Removes the files of the edit that has just been appended. Those of an erased message have ended already.
    fn take_removal(&mut self, message: MessageId, arrival: &Arrival<'_>) {
        let Arrival { entry, removed_files, .. } = arrival;
        if entry.kind == KIND_EDIT
            && !removed_files.is_empty()
            && self.summary(&mut Source::fetched(), message).flags & ERASED == 0
        {
            self.end_files(entry.tenant, message, removed_files);
            self.record_removal(message, self.newest_entry(message.room), removed_files);
        }
    }

    fn add_imported_part(&mut self, message: MessageId, entry: &Publish<'_>, added: MessageId) {
        self.add_part(message, entry.kind, added.position, &entry.key.0, entry.user);
        if entry.kind == KIND_EDIT
            && let Some(edited) = self.trace(&mut Source::fetched(), message)
        {
            self.index_copy(edited.author_fingerprint(), edited.person(entry.tenant), entry.user, added);
        }
    }

    #[inline(never)]
    fn append_imported(
        &mut self,
        turn: Turn,
        id: RoomId,
        entry: Publish<'_>,
        import: &Import,
        feed: &mut Vec<u8>,
    ) {
        let entry =
            if import.erased.is_some() { Publish { salt: [0; 16], body: &[], ..entry } } else { entry };
        self.append_as(turn, &entry, Stored { import: Some(import), ..Stored::default() }, id, feed);
    }

    /// Fetches what [`Self::take_item`] reads, apart from mentions. For an edit, that includes the latest `edits` of its
    /// message. Returns the item's target.
    pub(in crate::chat) fn fetch_item(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        item: &Item<'_>,
        edits: usize,
    ) -> Option<MessageId> {
        if let Some(own) = self.find_entry(source, id, item.id()).filter(|_| item.has(IS_UNANNOUNCED)) {
            self.fetch_target(source, own);
        }

        self.last_of_run(source, id, item.id());
        self.has_tombstone(source, id, item.id());
        self.has_erasure_record(
            source,
            id,
            if item.head.kind == KIND_ERASURE { item.head.target } else { item.id() },
        );
        self.fetch_member(source, id, item.author);

        let target = self.find_entry(source, id, item.head.target);
        for fact in item.facts() {
            match (fact.field, target) {
                (Field::Reaction, Some(message)) => {
                    self.fetch_merged_reaction(source, message, item.author, fact.number);
                }
                (Field::Reaction | Field::Mention, _) => {}
                _ => drop(self.setter_of(source, &self.version_key(id, &fact))),
            }
            if !fact.user().is_empty() {
                self.fetch_member(source, id, fact.text);
                self.personal(source, id, fact.text);
            }
        }

        self.fetch_target(source, target?);
        if item.head.kind == KIND_EDIT {
            self.setter_of(source, &latest_key(target?, "", 0));
            source.cover(&self.forest, &ranked_key(target?, None), &[], edits);
        }
        target
    }
}

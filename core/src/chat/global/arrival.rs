//! The merge of one imported item into a copy.
//!
//! Invariant: an id occurs once in a copy, and erased content never returns. Rights were checked at the origin, so an item
//! can only be delayed here.

use alloc::vec::Vec;

use super::facts::as_settings;
use crate::chat::chain;
use crate::chat::entries::{Import, Stored};
use crate::chat::erasure_body::{BODY_MAX, encode_body};
use crate::chat::rows::global::{Trace, latest_key};
use crate::chat::rows::messages::{ERASED, MENTIONS, MessageId, Summary};
use crate::chat::rows::{Claim, MEMBER_BYTES};
use crate::chat::state::{Chat, NEVER_FULL, SECOND, Turn};
use crate::chat::tables::records::global_excess;
use crate::chat::tables::{GlobalRow, RoomId, Row as _};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{Command, JSON, KIND_ERASURE, KIND_MESSAGE, Key, Publish};
use crate::wire::codec::Put as _;
use crate::wire::entry::Digest;
use crate::wire::global::{Field, IS_ERASED, IS_UNANNOUNCED, Item, KIND_STATE, LACKS_MENTIONS, Provenance};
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
}

impl<'a> Arrival<'a> {
    pub(crate) fn new(Subject { tenant, room, .. }: Subject<'a>, item: &'a Item<'a>) -> Self {
        let Item { head, author: user, content_type, content: body, .. } = *item;
        let (key, kind, salt) = (Key(item.id().to_bytes()), head.kind, head.salt);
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
        Import { origin, target: Some(self.item.head.target), erased }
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
        let Arrival { item, entry, clock } = arrival;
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
        let (source, item, kind) = (&mut Source::fetched(), arrival.item, arrival.entry.kind);
        if kind == KIND_STATE {
            return self.take_state(turn, id, arrival, feed).map(|()| false);
        }
        if let Some(position) = self.position_of(source, id, item.id()) {
            return self.take_again(turn, (id, position), arrival, feed);
        }
        let target = self
            .position_of(source, id, item.head.target)
            .and_then(|at| Some((at, self.trace(source, (id, at))?)));
        let message = target
            .as_ref()
            .filter(|(at, it)| it.kind == KIND_MESSAGE && *at >= self.first(id))
            .map(|it| it.0);
        let is_unseen = self.last_of_run(source, id, item.id()) < item.id().stamp();
        // An entry expires after its target. So one that has a target is new even if a copy that lacked the target has
        // dropped it from its run.
        let is_new = match kind {
            KIND_EDIT | KIND_REACTION => message.is_some(),
            KIND_ERASURE => target.as_ref().is_some_and(|(at, it)| {
                it.kind != KIND_ERASURE && (is_unseen || !it.is_announced || *at >= self.first(id))
            }),
            _ => is_unseen,
        };
        if !is_new || self.has_tombstone(source, id, item.id()) {
            if target.is_none() && matches!(kind, KIND_EDIT | KIND_REACTION | KIND_ERASURE) {
                self.check_row_space(if kind == KIND_ERASURE { Claim::Reserve } else { Claim::Ordinary })?;
                self.put_tombstone(id, item.head.target);
            }
            if kind == KIND_ERASURE && self.retract_texts(id, item.head.target) {
                // No entry of this copy tells the other peers.
                GlobalRow::at_mut(&mut self.forest, id).note_retraction();
            }
            self.forest.note_removal();
            return Ok(false);
        }
        self.check_arrival(turn, Some(id), arrival)?;
        match (kind, target) {
            (KIND_ERASURE, Some((at, trace))) => self.take_erasure(
                turn,
                (id, at, &trace),
                (&arrival.entry, Some(arrival.import(false, None))),
                feed,
            )?,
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
            _ => self.take_content(turn, (id, message), arrival, feed)?,
        }
        Ok(true)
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
    fn take_again(
        &mut self,
        turn: Turn,
        (id, position): (RoomId, u64),
        arrival: &Arrival<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<bool, ErrorCode> {
        let source = &mut Source::fetched();
        if arrival.entry.kind == KIND_ERASURE {
            // An earlier batch of this peer may have brought the text back into the log.
            self.forest.note_removal();
        }
        let (item, base) = (arrival.item, self.base(id));
        let message = self.position_of(source, id, item.head.target).filter(|at| *at >= self.first(id));
        if let Some(message) = message.filter(|at| self.gives_mentions((id, *at), item)) {
            // It first came from a peer that had lost them.
            let (action, list) = (arrival.action(message - base), mention_list(item));
            self.check_mentions(turn, &action, &list)?;
            self.note_latest((id, message), ("", item.id()), 0);
            self.put_mentions(
                Turn { context: Context::default(), ..turn },
                (&action, position - base),
                &list,
                feed,
            );
        }
        let trace = item.has(IS_UNANNOUNCED).then(|| self.trace(source, (id, position))).flatten();
        let Some(trace) =
            trace.filter(|it| it.kind != KIND_ERASURE && !self.has_lost_content(source, id, it))
        else {
            return Ok(false);
        };
        self.take_erasure(turn, (id, position, &trace), (&arrival.entry, None), feed).map(|()| true)
    }

    #[inline(never)]
    fn take_erasure(
        &mut self,
        turn: Turn,
        (id, position, target): (RoomId, u64, &Trace),
        (entry, import): (&Publish<'_>, Option<Import>),
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        if !self.has_lost_content(&mut Source::fetched(), id, target) {
            self.erase_merged(turn, (id, position), target, entry.user)?;
        }
        let import = import.unwrap_or_else(|| Import {
            origin: self.next_origin(turn, id, &entry.key.0),
            target: None,
            erased: None,
        });
        let (seq, mut body, key) =
            (position - self.base(id), [0; BODY_MAX], Key(import.origin.id.to_bytes()));
        let entry = Publish {
            key,
            kind: KIND_ERASURE,
            content_type: JSON,
            body: encode_body(seq, &mut body),
            ..*entry
        };
        let was_counted = target.kind == KIND_MESSAGE && !target.is_announced && self.has_members(id);
        let author = was_counted.then(|| target.author_fingerprint());
        author.inspect(|author| self.log_erasure(id, position, *author));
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

    /// Adds a message, an edit or a reaction. `parent` is the position of the message that it names.
    fn take_content(
        &mut self,
        turn: Turn,
        (id, parent): (RoomId, Option<u64>),
        arrival: &Arrival<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let (source, item, position) = (&mut Source::fetched(), arrival.item, self.room_row(id).head + 1);
        let entry = Publish { parent: parent.map_or(0, |at| at - self.base(id)), ..arrival.entry };
        let message = parent.filter(|_| entry.kind != KIND_MESSAGE).map(|at| (id, at));
        let flags = message.map_or(0, |message| self.summary(source, message).flags);
        let erased = arrival
            .digest()
            .or_else(|| (flags & ERASED != 0).then(|| chain::salted(&entry.salt, entry.body)));
        let winner = message
            .filter(|_| entry.kind == KIND_EDIT)
            .and_then(|message| self.winning_edit(source, message));
        let mut is_superseded = flags & ERASED != 0 || winner.is_some_and(|(winner, _)| item.id() < winner);

        let (action, list) = (arrival.action(entry.parent), mention_list(item));
        let edited = message.filter(|it| self.gives_mentions(*it, item));
        let has_mentions = (edited.is_some() || (message.is_none() && erased.is_none()))
            && (!list.is_empty() || flags & MENTIONS != 0);
        if has_mentions {
            self.check_mentions(turn, &action, &list)?;
        }
        edited.inspect(|message| self.note_latest(*message, ("", item.id()), 0));
        let reaction = item.facts().find(|fact| fact.field == Field::Reaction);
        if let Some((message, fact)) = message.zip(reaction).filter(|_| !is_superseded) {
            is_superseded = !self.merge_reaction(message, (entry.user, item.id()), &fact);
        }
        match (message, erased) {
            (Some(message), None) => self.add_part(message, (entry.kind, position), &entry.key.0, entry.user),
            (None, Some(_)) => {
                self.put_summary((id, position), Summary { flags: ERASED, ..Summary::default() });
            }
            // The log may have its text.
            (Some(_), Some(_)) => self.forest.note_removal(),
            (None, None) => {}
        }
        self.append_imported(turn, id, entry, &arrival.import(is_superseded, erased), feed);
        reaction.inspect(|fact| self.put_fact(id, fact));
        if has_mentions {
            let of_author = Turn { context: Context::default(), ..turn };
            self.put_mentions(of_author, (&action, position - self.base(id)), &list, feed);
        }
        Ok(())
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
        self.append_as(turn, &entry, Stored { body: None, import: Some(import) }, id, feed);
    }
}

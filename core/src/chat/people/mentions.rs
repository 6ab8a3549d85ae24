//! The mentions of a message. Each has a row by message, and is in the list of a user who is a member.

use alloc::string::String;
use alloc::vec::Vec;

use crate::chat::ids::{MessageId, Person, RoomId, Seq};
use crate::chat::rows::messages::{MENTIONS, MENTIONS_ROOM, Summary};
use crate::chat::rows::new_rows::NewRows;
use crate::chat::rows::packed::{Packed as _, packed};
use crate::chat::rows::{Claim, Tag, key_of};
use crate::chat::tables::{Details, HAS_MENTIONS, Row as _};
use crate::chat::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::attention::{Mentioned, user_hash};
use crate::wire::chat::{Command, KIND_MESSAGE, Publish};
use crate::wire::people::{MENTIONS_MAX, News, names};
use crate::wire::rooms::{Action, Change, Guard, KIND_EDIT};

/// The most that the rows of a mention take beyond twice the name, and what its author is charged beyond the name.
const MENTION_BYTES: u64 = 330;
const CHARGED_BYTES: u64 = 50;

packed! {
    struct MentionRow {
        /// The message or the edit that added the mention.
        added: Seq,
    }
}

/// The entry of an action that can have mentions.
fn entry_of<'a>(action: &'a Action<'_>) -> Option<&'a Publish<'a>> {
    match action {
        Action::Plain(Command::Publish(entry)) | Action::Entry(entry, Change::Edit { .. }) => Some(entry),
        _ => None,
    }
}

impl Chat {
    /// The users whom a message mentions, each with the sequence of the entry that added them.
    #[inline(never)]
    pub(in crate::chat) fn mentioned(
        &self,
        source: &mut Source<'_>,
        message: MessageId,
    ) -> Vec<(String, Seq)> {
        let mut found = Vec::new();
        if self.summary(source, message).shows(MENTIONS) {
            source.scan(&self.forest, &key_of(Tag::Mention as u8, message, &[]), &[], &mut |user, value| {
                found.push((
                    core::str::from_utf8(user).unwrap_or_default().into(),
                    MentionRow::unpack(value).added,
                ));
                true
            });
        }
        found
    }

    /// The room of an entry, and the mentions that it replaces.
    #[inline(never)]
    fn replaced_mentions(
        &self,
        source: &mut Source<'_>,
        entry: &Publish<'_>,
    ) -> Option<(RoomId, Vec<(String, Seq)>)> {
        let id = self.rooms.find(&self.forest, entry.tenant, entry.room)?;
        let message = self.entry_at(id, Seq(entry.parent));
        Some((
            id,
            if entry.kind == KIND_EDIT && entry.parent > 0 {
                self.mentioned(source, message)
            } else {
                Vec::new()
            },
        ))
    }

    #[cold]
    pub(in crate::chat) fn fetch_mentions(&self, source: &mut Source<'_>, action: &Action<'_>, list: &[u8]) {
        let Some(entry) = entry_of(action) else { return };
        for user in names(list).take(MENTIONS_MAX) {
            self.block(source, Person { tenant: entry.tenant, user }, entry.user);
        }

        let Some((id, old)) = self.replaced_mentions(source, entry) else { return };
        // An imported edit is fetched only here.
        self.fetch_announced(source, id, entry);
        for user in names(list).take(MENTIONS_MAX).chain(old.iter().map(|(user, _)| &**user)) {
            self.standing(source, id, user);
            self.personal(source, id, user);
        }
    }

    #[cold]
    pub(in crate::chat) fn check_mentions(
        &self,
        turn: Turn,
        action: &Action<'_>,
        list: &[u8],
    ) -> Result<(), ErrorCode> {
        let entry =
            entry_of(action).filter(|_| names(list).count() <= MENTIONS_MAX).ok_or(ErrorCode::Malformed)?;
        let old = self.replaced_mentions(&mut Source::fetched(), entry).unwrap_or_default().1;
        let mut bytes = 0;

        for user in names(list).chain(old.iter().map(|(user, _)| &**user)) {
            turn.check_user(user)?;
            bytes += MENTION_BYTES + 2 * user.len() as u64;
        }

        self.check_row_space(Claim::Bulk(bytes))
    }

    /// Stores the mentions of the entry that has just been appended at `seq`.
    #[cold]
    pub(in crate::chat) fn put_mentions(
        &mut self,
        turn: Turn,
        action: &Action<'_>,
        seq: Seq,
        list: &[u8],
        feed: &mut Vec<u8>,
    ) {
        let source = &mut Source::fetched();
        let entry = entry_of(action).expect("it was checked");
        let (id, old) = self.replaced_mentions(source, entry).expect("it has the entry");
        let target = if entry.kind == KIND_EDIT { Seq(entry.parent) } else { seq };
        let message = self.entry_at(id, target);
        let summary = if target == seq { self.new_summary(message) } else { self.summary(source, message) };
        // A mention of the room already counts for every member.
        let is_listed = summary.flags & MENTIONS_ROOM == 0;
        let mut bytes = 0;

        for (user, _) in old.iter().filter(|(user, _)| names(list).all(|kept| kept != user)) {
            self.forest.rows.remove(&key_of(Tag::Mention as u8, message, user.as_bytes()));
            if is_listed {
                self.list_mention(id, user, target, false, feed);
            }
        }
        for user in
            names(list).filter(|user| *user != entry.user && old.iter().all(|(known, _)| known != user))
        {
            let is_blocked = !turn.context.is_admin
                && self.has_blocked(source, Person { tenant: entry.tenant, user }, entry.user);
            let Some(actor) = self.reader(id, user, false).ok().filter(|_| !is_blocked) else { continue };
            let life = self.life_of(message);
            self.forest.rows.put(
                &key_of(Tag::Mention as u8, message, user.as_bytes()),
                life,
                &MentionRow { added: seq }.pack(),
            );
            bytes += CHARGED_BYTES + user.len() as u64;
            if is_listed && actor.role.is_member() {
                self.list_mention(id, user, target, true, feed);
            }
        }

        if bytes > 0 {
            if turn.rules.attention {
                Details::at_mut(&mut self.forest, id).kind |= HAS_MENTIONS;
            }
            if summary.flags & MENTIONS == 0 {
                self.note_new_rows(NewRows::Mentions(message));
            }
            self.put_summary(message, Summary { flags: summary.flags | MENTIONS, ..summary });
            self.charge(id, entry, bytes);
        }
    }

    /// Stores and announces the mentions of a command's message or edit, whose events begin at `start`.
    #[cold]
    pub(in crate::chat) fn apply_mentions(
        &mut self,
        turn: Turn,
        action: &Action<'_>,
        guard: Option<&Guard<'_>>,
        start: usize,
        feed: &mut Vec<u8>,
    ) {
        let Command::Publish(entry) = &action.carrier() else { return };
        let id = self.rooms.find(&self.forest, entry.tenant, entry.room).expect("it has the entry");
        let added = self.newest_entry(id);

        if entry.kind == KIND_MESSAGE && guard.is_some_and(|it| it.mentions_room) {
            self.mention_room(added, entry.user);
        }
        if let Some(list) = guard.and_then(|it| it.mentions) {
            self.put_mentions(turn, action, self.seq_of(added), list, feed);
        }
        self.announce_mentions(id, entry, start, feed);
    }

    /// Fetches what [`Self::announce_mentions`] reads.
    pub(in crate::chat) fn fetch_announced(&self, source: &mut Source<'_>, id: RoomId, entry: &Publish<'_>) {
        if entry.kind == KIND_EDIT && self.rules().attention {
            let message = self.entry_at(id, Seq(entry.parent));
            self.mentioned(source, message);
            self.room_mentioner(source, message);
        }
    }

    /// Inserts the [`Mentioned`] event of the message or edit that has just been appended, at `start` of its events.
    #[cold]
    pub(in crate::chat) fn announce_mentions(
        &self,
        id: RoomId,
        entry: &Publish<'_>,
        start: usize,
        feed: &mut Vec<u8>,
    ) {
        if !self.details(id).has_mentions() {
            return;
        }

        let own = self.newest_entry(id);
        let message = if entry.kind == KIND_EDIT { self.entry_at(id, Seq(entry.parent)) } else { own };
        // The rows of a new message are in no block, and those of an edited message have been fetched.
        let source = &mut Source::partial();
        let mentioned = Mentioned {
            epoch: self.room_row(id).epoch,
            seq: self.seq_of(own).0,
            message: self.seq_of(message).0,
            all_but: self.room_mentioner(source, message).unwrap_or(0),
            users: self.mentioned(source, message).iter().map(|(user, _)| user_hash(user)).collect(),
        };

        if mentioned.all_but != 0 || !mentioned.users.is_empty() {
            let later = feed.split_off(start);
            mentioned.encode(entry.tenant, entry.room, feed);
            feed.extend_from_slice(&later);
        }
    }

    #[inline(never)]
    fn list_mention(&mut self, id: RoomId, user: &str, Seq(seq): Seq, is_on: bool, feed: &mut Vec<u8>) {
        let source = &mut Source::fetched();
        let mut personal = self.personal(source, id, user);
        let state = self.membership(id, self.standing(source, id, user).as_ref());
        personal.set_mention(seq, is_on);
        personal.mentions.retain(|seq| *seq > state.read);
        self.put_personal(id, user, &personal);
        self.announce_personal(id, user, News::Mention { seq, is_on }, feed);
    }
}

//! One tenant's rooms and keys on a shard after some op. A copy shares what has not changed.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::Value;

use crate::attachments::Upload;
use crate::call::{Call, When};
use crate::global::Regions;
use crate::json::Members as _;
use crate::people::People;
use crate::refusals::Refusals;

pub(crate) const MESSAGE: u64 = 1;
pub(crate) const ERASURE: u64 = 2;
pub(crate) const EDIT: u64 = 3;
pub(crate) const REACTION: u64 = 4;
pub(crate) const MEMBER: u64 = 5;
pub(crate) const SETTINGS: u64 = 6;
pub(crate) const HANDSHAKE: u64 = 7;
pub(crate) const SECOND: u64 = 1_000_000_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// The op and the time of the last write. The time is a lower bound.
    pub(crate) op: u64,
    pub(crate) time: u64,
    pub(crate) rooms: BTreeMap<String, Rc<Room>>,
    /// The names and epochs of deleted rooms.
    pub(crate) deleted: BTreeSet<(String, u64)>,
    /// The names of those that were global.
    pub(crate) ended_global: BTreeSet<String>,
    /// By their users, and by whether they are encrypted.
    pub(crate) direct_ids: BTreeMap<(BTreeSet<String>, bool), String>,
    /// Each key's first use, the latest last.
    pub(crate) keys: Vec<Rc<UsedKey>>,
    /// The time of each user's last revocation in Unix milliseconds. The empty name stands for all.
    pub(crate) revoked: BTreeMap<String, u64>,
    pub(crate) people: Rc<People>,
    /// An edge may have executed the last write at an earlier op too.
    pub(crate) may_be_early: bool,
}

#[derive(Debug)]
pub(crate) struct UsedKey {
    pub(crate) call: Call,
    pub(crate) result: Value,
    /// It added the entry that its result names.
    pub(crate) has_entry: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    #[default]
    None,
    Banned,
    Reader,
    Member,
    Moderator,
    Owner,
}

impl Role {
    const NAMES: [(Self, &str); 6] = [
        (Self::None, "none"),
        (Self::Banned, "banned"),
        (Self::Reader, "reader"),
        (Self::Member, "member"),
        (Self::Moderator, "moderator"),
        (Self::Owner, "owner"),
    ];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(_, known)| *known == name).map(|(role, _)| *role)
    }

    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    pub(crate) fn is_member(self) -> bool {
        self >= Self::Reader
    }
}

/// A user's place in a room.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Standing {
    pub(crate) role: Role,
    /// Unix nanoseconds.
    pub(crate) muted_until: u64,
    /// The user was a reader of this open room, and left it.
    pub(crate) stays_reader: bool,
    /// The time of joining, unless that was at the room's creation.
    pub(crate) joined: Option<u64>,
    pub(crate) marker: u64,
    /// The marker is no longer only the position of joining.
    pub(crate) has_read: bool,
    /// The time of the user's last message, and whether the present slow mode applied to it.
    pub(crate) last_message: Option<(u64, bool)>,
    pub(crate) hidden: Option<Hidden>,
    pub(crate) is_silenced: bool,
    pub(crate) only_mentions: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hidden {
    Always,
    UntilMessage,
}

/// An entry. The reply to a room's creation tells neither time nor chain value.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) seq: u64,
    pub(crate) op: u64,
    pub(crate) time: Option<u64>,
    pub(crate) chain: Option<String>,
    pub(crate) author: String,
    /// Others who opened its direct room in the same op. No reply tells who was first.
    pub(crate) rivals: Vec<String>,
    pub(crate) key: Option<String>,
    pub(crate) kind: u64,
    pub(crate) parent: u64,
    pub(crate) body: Value,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Settings {
    pub(crate) title: String,
    pub(crate) meta: Value,
    pub(crate) slow_mode: u64,
    pub(crate) retain_bytes: u64,
    pub(crate) retain_until_read: bool,
    pub(crate) is_immutable: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Room {
    pub(crate) epoch: u64,
    pub(crate) kind: String,
    pub(crate) is_encrypted: bool,
    /// Who opened or created it in its first round. It counts against one of them. The empty name is a backend's.
    pub(crate) creators: BTreeSet<String>,
    /// The members at its creation. The first entry need not list them all.
    pub(crate) founders: BTreeSet<String>,
    pub(crate) settings: Settings,
    pub(crate) regions: Option<Regions>,
    /// The peers that were attached at the last fork, or added during the wait, if the room was global then.
    pub(crate) awaited: Option<BTreeSet<String>>,
    pub(crate) users: BTreeMap<String, Standing>,
    pub(crate) entries: Vec<Rc<Entry>>,
    pub(crate) erased: BTreeSet<u64>,
    /// Message, emoji without variation selectors, and user.
    pub(crate) reactions: BTreeSet<(u64, String, String)>,
    /// Message and user.
    pub(crate) mentions: BTreeSet<(u64, String)>,
    /// The messages that were sent with `mention_room`.
    pub(crate) room_mentions: BTreeSet<u64>,
    /// By user and parent.
    pub(crate) thread_markers: BTreeMap<(String, u64), u64>,
    /// A write to it may have been executed before release 4.
    pub(crate) predates_release_4: bool,
    /// The messages of a direct room whose author a member had blocked, with that member.
    pub(crate) ignored: BTreeSet<(u64, String)>,
    /// By their ids.
    pub(crate) uploads: BTreeMap<String, Upload>,
    /// The least and the most entries that retention has removed.
    pub(crate) removed: (u64, u64),
    /// The room has been without members since its last message, which an inbox then need not show.
    pub(crate) was_vacant: bool,
}

impl Entry {
    /// The author, or the rival that `fits`.
    pub(crate) fn author_that(&self, fits: impl Fn(&str) -> bool) -> &str {
        self.rivals.iter().find(|rival| fits(rival)).unwrap_or(&self.author)
    }
}

impl State {
    /// Adds what another shard holds.
    pub(crate) fn with(mut self, other: &Self) -> Self {
        let Self { rooms, deleted, ended_global, direct_ids, keys, revoked, people, .. } = other.clone();
        self.rooms.extend(rooms);
        self.deleted.extend(deleted);
        self.ended_global.extend(ended_global);
        self.direct_ids.extend(direct_ids);
        self.keys.extend(keys);
        self.revoked.extend(revoked);
        if people.version > self.people.version {
            self.people = people;
        }
        self
    }

    pub(crate) fn people_mut(&mut self) -> &mut People {
        let people = Rc::make_mut(&mut self.people);
        people.version += 1;
        people
    }

    pub(crate) fn room_mut(&mut self, name: &str) -> &mut Room {
        Rc::make_mut(self.rooms.get_mut(name).expect("the command was not refused"))
    }

    /// The room, or the one error that a user without access to it gets.
    pub(crate) fn enter(&self, name: &str, user: &str, is_admin: bool) -> Result<&Room, &'static str> {
        match self.rooms.get(name) {
            None if name.starts_with('@') && !is_admin => Err("not_member"),
            None => Err("room_unknown"),
            Some(room) if is_admin => Ok(room),
            Some(room) => room.admit(user),
        }
    }

    pub(crate) fn enter_for(&self, call: &Call) -> Result<&Room, Refusals> {
        self.enter(call.room(), call.user(), call.is_admin()).map_err(Refusals::only)
    }

    pub(crate) fn is_revoked(&self, subject: &str, issued: u64) -> bool {
        ["", subject].into_iter().any(|name| self.revoked.get(name).is_some_and(|before| issued < *before))
    }
}

impl Room {
    pub(crate) fn head(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(crate) fn entry(&self, seq: u64) -> Option<&Entry> {
        self.entries.get(usize::try_from(seq.checked_sub(1)?).ok()?).map(|entry| &**entry)
    }

    pub(crate) fn standing(&self, user: &str) -> Standing {
        self.users.get(user).copied().unwrap_or_default()
    }

    pub(crate) fn standing_mut(&mut self, user: &str) -> &mut Standing {
        self.users.entry(user.to_owned()).or_default()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = (&String, &Standing)> {
        self.users.iter().filter(|(_, standing)| standing.role.is_member())
    }

    pub(crate) fn admit(&self, user: &str) -> Result<&Self, &'static str> {
        match self.standing(user).role {
            Role::Banned => Err("banned"),
            Role::None if self.kind != "open" => Err("not_member"),
            _ => Ok(self),
        }
    }

    /// The other user of a pair's direct room.
    pub(crate) fn partner(&self, user: &str) -> Option<&str> {
        let is_pair = self.kind == "direct" && self.members().count() == 2;
        self.members().map(|(name, _)| name.as_str()).find(|name| is_pair && *name != user)
    }

    /// The entries that still have a user's text, whether or not they are retained.
    pub(crate) fn texts_of(&self, user: &str) -> impl Iterator<Item = &Entry> {
        let has_text = |entry: &&Entry| match entry.kind {
            SETTINGS => !entry.body.text("title").is_empty() || !entry.body["meta"].is_null(),
            kind => [MESSAGE, EDIT, REACTION].contains(&kind),
        };
        let own = self.entries.iter().filter(move |it| it.author == user && !self.erased.contains(&it.seq));
        own.map(|entry| &**entry).filter(has_text)
    }

    /// The texts and titles of the erased entries. The removal of a file repeats a text in an edit, so another version of
    /// the same message may still have it.
    pub(crate) fn erased_texts(&self) -> impl Iterator<Item = &str> {
        let entries = self.erased.iter().filter_map(|seq| self.entry(*seq));
        let is_in_other_version = move |edit: &Entry| {
            let mut versions = self.children(edit.parent, EDIT).chain(self.entry(edit.parent));
            versions.any(|it| !self.erased.contains(&it.seq) && it.body["text"] == edit.body["text"])
        };

        entries
            .filter(move |entry| entry.kind != EDIT || !is_in_other_version(entry))
            .map(|entry| entry.body.text(if entry.kind == SETTINGS { "title" } else { "text" }))
    }

    /// The entries of one kind that name a message as their parent.
    pub(crate) fn children(&self, parent: u64, kind: u64) -> impl Iterator<Item = &Entry> {
        self.entries.iter().map(|entry| &**entry).filter(move |it| (it.parent, it.kind) == (parent, kind))
    }

    /// A user's reactions to a message.
    pub(crate) fn emojis_of(&self, user: &str, seq: u64) -> impl Iterator<Item = &str> {
        self.reactions.iter().filter(move |(message, _, by)| *message == seq && by == user).map(|it| &*it.1)
    }

    /// The messages that may change a user's inbox.
    pub(crate) fn noticed_by(&self, user: &str) -> impl DoubleEndedIterator<Item = &Entry> {
        let messages = self.entries.iter().map(|entry| &**entry).filter(|it| it.kind == MESSAGE);
        messages.filter(move |it| !self.ignored.iter().any(|(seq, by)| *seq == it.seq && by == user))
    }

    /// The messages of others after a user's marker that are not erased, whether or not they are retained.
    pub(crate) fn messages_after_marker(&self, user: &str) -> u64 {
        let marker = self.standing(user).marker;
        let later = self.noticed_by(user).filter(|it| it.seq > marker);
        later.filter(|it| it.author != user && !self.erased.contains(&it.seq)).count() as u64
    }

    /// The least and the most that may be shown as a member's unread count.
    pub(crate) fn unread(&self, user: &str) -> (u64, u64) {
        let count = self.messages_after_marker(user);
        (count.min(self.head() - self.removed.1), count.min(self.head() - self.removed.0))
    }

    /// The same for the unread messages that mention them.
    pub(crate) fn unread_mentions(&self, user: &str) -> (u64, u64) {
        let count = |removed| self.mentions_after(user, removed).count();
        (count(self.removed.1) as u64, count(self.removed.0) as u64)
    }

    /// Adds the error for a position that retention has, or may have, removed.
    pub(crate) fn check_retained(&self, seq: u64, name: &'static str, refusals: &mut Refusals) {
        refusals.when(seq <= self.removed.0, name);
        refusals.perhaps(seq <= self.removed.1, name);
    }

    pub(crate) fn check_not_muted(&self, call: &Call, when: When, refusals: &mut Refusals) {
        let until = if call.is_admin() { 0 } else { self.standing(call.user()).muted_until };
        refusals.when(when.is_surely_before(until), "muted");
        refusals.perhaps(when.may_be_before(until), "muted");
    }

    /// The rules for messages, edits, reactions and signals.
    pub(crate) fn check_writer(&self, call: &Call, when: When, refusals: &mut Refusals) {
        let standing = self.standing(call.user());
        refusals
            .when(!call.is_admin() && (standing.role == Role::Reader || standing.stays_reader), "forbidden");
        self.check_not_muted(call, when, refusals);
    }

    /// The rules for what takes a moderator or an owner.
    pub(crate) fn check_rank(&self, call: &Call, least: Role, when: When, refusals: &mut Refusals) {
        refusals.when(!call.is_admin() && self.standing(call.user()).role < least, "forbidden");
        self.check_not_muted(call, when, refusals);
    }
}

/// An emoji without the selectors that choose only how it is drawn.
pub(crate) fn plain_emoji(emoji: &str) -> String {
    emoji.replace(['\u{fe0e}', '\u{fe0f}'], "")
}

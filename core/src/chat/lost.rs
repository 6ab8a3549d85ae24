//! What a shard's old group committed after a fork, and which of it the new group must do again.
//!
//! Invariant: a remedy only takes away. It names only rooms and entries from before the fork, which both logs share, because
//! the new log gives later epochs and sequence numbers to others. Peers return the later entries of a global room, so those
//! are named by their ids.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::Deserialize;

use super::ids::{Person, Position, RoomId};
use super::rows::global::ended_key;
use super::tables::{self, DeletionRow, RevocationRow, Row as _, records};
use super::{Chat, SECOND, history};
use crate::chat::names::is_alias;
use crate::machine::Unanswered;
use crate::shard::map::SYSTEM;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::chat::{JSON, KIND_ERASURE, Key, MessageEvent, Publish};
use crate::wire::codec::Reader;
use crate::wire::global::Entry;
use crate::wire::people::PersonChange;
use crate::wire::rooms::{Action, Change, Context, Guard, Guarded, KIND_MEMBER, Role, RoomCommand, Subject};

/// Receives the findings of [`Chat::lost_since`].
pub trait LostSink {
    fn entry(&mut self, entry: &MessageEvent<'_>);
    fn remedy(&mut self, remedy: Remedy<'_>);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RemedyKind {
    /// The number is the entry's sequence.
    Erase,
    Ban,
    Remove,
    /// The number is its end in Unix seconds.
    Mute,
    DeleteRoom,
    Revoke,
    /// The number is 1 if the user's entries are erased too.
    DeleteUser,
}

impl RemedyKind {
    pub const ALL: [Self; 7] =
        [Self::Erase, Self::Ban, Self::Remove, Self::Mute, Self::DeleteRoom, Self::Revoke, Self::DeleteUser];

    #[must_use]
    pub fn name(self) -> &'static str {
        ["erase", "ban", "remove", "mute", "delete_room", "revoke", "delete_user"][self as usize]
    }

    /// The kind and the subject of a command that only [`Remedy::encode`] makes for an operator.
    #[must_use]
    pub fn of<'a>(action: &Action<'a>) -> Option<(Self, Subject<'a>)> {
        let (kind, user) = match *action {
            Action::Entry(_, Change::Member { user, role: Some(Role::Banned), mute_s: None }) => {
                (Self::Ban, user)
            }
            Action::Entry(_, Change::Member { user, role: None, mute_s: Some(1..) }) => (Self::Mute, user),
            Action::Entry(entry, Change::Depart) => (Self::Remove, entry.user),
            Action::Delete(..) => (Self::DeleteRoom, ""),
            Action::Person(subject, PersonChange::Delete { .. }) => (Self::DeleteUser, subject.user),
            _ => return None,
        };

        Some((kind, Subject { user, ..action.subject() }))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remedy<'a> {
    pub kind: RemedyKind,
    pub subject: Subject<'a>,
    pub epoch: u64,
    pub number: u64,
    /// The id of a lost entry, which gives the epoch and an erasure's number once a peer has returned it. It is zero for a
    /// global room whose entries went with its deletion.
    pub returned: Option<Key>,
}

/// What the command of a remedy needs besides.
#[derive(Clone, Copy, Debug)]
pub struct Circumstances {
    /// A new key, which also gives the time, and a random salt.
    pub key: Key,
    pub salt: [u8; 16],
    /// The number of the tenant's shards, and how long a revocation is kept.
    pub shards: u16,
    pub keep_s: u32,
}

impl Remedy<'_> {
    /// Its command. A room is deleted only if its head is the number. `None` for a mute that has ended, and for an erasure,
    /// which needs the entry.
    #[must_use]
    pub fn encode(&self, Circumstances { key, salt, shards, keep_s }: Circumstances) -> Option<Vec<u8>> {
        let Self { kind, subject: subject @ Subject { tenant, room, user }, epoch, number, .. } = *self;
        let seconds = u32::try_from(number.saturating_sub(key.unix_ms() / 1_000)).unwrap_or(u32::MAX);
        let member = match kind {
            RemedyKind::Mute if seconds == u32::MAX => r#""muted":true"#.into(),
            RemedyKind::Mute => format!(r#""muted":{seconds}"#),
            _ => format!(
                r#""role":"{}""#,
                if kind == RemedyKind::Ban { Role::Banned } else { Role::None }.name()
            ),
        };

        let body = format!(r#"{{"user":{},{member}}}"#, serde_json::to_string(user).ok()?);
        let content_type = JSON;
        let body = body.as_bytes();
        let entry = Publish {
            tenant,
            room,
            user: "operator",
            key,
            kind: KIND_MEMBER,
            parent: 0,
            expect_seq: None,
            salt,
            content_type,
            body,
        };

        let action = match kind {
            RemedyKind::Ban => {
                Action::Entry(entry, Change::Member { user, role: Some(Role::Banned), mute_s: None })
            }
            RemedyKind::Mute if seconds > 0 => {
                Action::Entry(entry, Change::Member { user, role: None, mute_s: Some(seconds) })
            }
            // Unlike the role `none`, this leaves a ban in place.
            RemedyKind::Remove => Action::Entry(Publish { user, ..entry }, Change::Depart),
            RemedyKind::DeleteRoom => Action::Delete(Subject { user: entry.user, ..subject }, epoch),
            RemedyKind::Revoke => Action::Revoke(subject, keep_s),
            RemedyKind::DeleteUser => {
                Action::Person(subject, PersonChange::Delete { erases: number > 0, shards, keep_s })
            }
            RemedyKind::Erase | RemedyKind::Mute => return None,
        };

        let head = (kind == RemedyKind::DeleteRoom).then_some(number);
        let guard = (epoch > 0).then(|| Guard { epoch: Some(epoch), head, ..Guard::default() });
        let context = Context { is_admin: true, ..Context::default() };
        let mut bytes = Vec::new();

        Guarded { terms: None, guard, command: RoomCommand { context, action } }.encode(&mut bytes).ok()?;
        Some(bytes)
    }
}

/// The next entry of a page, and whether it was imported. Such an entry may be a lost one that a peer has given back.
pub fn next_entry<'a>(page: &mut Reader<'a>) -> Option<(MessageEvent<'a>, bool)> {
    let Entry { message, origin } = Entry::decode(page).ok()?;
    Some((message, origin.is_some_and(|(it, _)| it.id.to_bytes() == message.key.0)))
}

/// The members of an erasure's body and of a member change's.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Body {
    erased: String,
    user: String,
}

impl Chat {
    /// Reports the entries after the op `fork`, and the remedies. `time` is that op's timestamp. Without it, deletions and
    /// revocations count from the first entry that is lost.
    #[cold]
    pub fn lost_since(
        &self,
        (fork, time): (u64, Option<u64>),
        blocks: &mut dyn Blocks,
        sink: &mut dyn LostSink,
    ) -> Result<(), Unanswered> {
        let mut first = u64::MAX;
        for id in self.rooms.iter().filter(|id| self.room_row(*id).tenant != SYSTEM) {
            first = first.min(self.lost_in_room(id, fork, blocks, sink)?);
        }

        let since = time.unwrap_or(first);
        let mut source = Source::new(blocks);
        for &(_, slot) in self.changes.deletions.iter().filter(|(time, _)| *time > since) {
            let row = DeletionRow::at(&self.forest, slot);
            let subject = Subject { tenant: TenantId(row.tenant.get()), room: row.name.get(), user: "" };
            let mut returned = None;
            source.scan(&self.forest, &ended_key(subject.tenant, subject.room, &[]), &[], &mut |_, _| {
                returned = (row.epoch > fork).then_some(Key([0; 16]));
                false
            });

            if (row.epoch <= fork || returned.is_some()) && subject.tenant != SYSTEM {
                sink.remedy(Remedy {
                    kind: RemedyKind::DeleteRoom,
                    subject,
                    epoch: row.epoch.get(),
                    number: 0,
                    returned,
                });
            }
        }

        for (_, row) in RevocationRow::all(&self.forest).filter(|(_, row)| row.before >= since / 1_000_000) {
            let subject = Subject { tenant: TenantId(row.tenant.get()), room: "", user: row.user.get() };
            let deletion = self
                .deletion(&mut source, Person { tenant: subject.tenant, user: subject.user })
                .filter(|it| it.id > since && !is_alias(subject.user.as_bytes()));
            let (kind, number) =
                deletion.map_or((RemedyKind::Revoke, 0), |it| (RemedyKind::DeleteUser, it.erases.into()));
            sink.remedy(Remedy { kind, subject, epoch: 0, number, returned: None });
        }

        Ok(source.check()?)
    }

    /// Returns the time of the room's first lost entry.
    fn lost_in_room(
        &self,
        id: RoomId,
        fork: u64,
        blocks: &mut dyn Blocks,
        sink: &mut dyn LostSink,
    ) -> Result<u64, Unanswered> {
        let room = self.room_row(id);
        let mut time = u64::MAX;
        let mut read = |at, visit: &mut dyn FnMut(&MessageEvent<'_>)| {
            history::read_one(self, id, at, blocks, |record| {
                Ok(records::event(&self.forest, record).inspect(&mut *visit)?.op)
            })
        };

        let mut first = room.head + 1;
        while first > self.first(id) && read(first - 1, &mut |_| ())? > fork {
            first -= 1;
        }

        let subject = Subject { tenant: room.tenant, room: tables::room_name(&self.forest, id), user: "" };
        let remedy =
            Remedy { kind: RemedyKind::Erase, subject, epoch: room.epoch, number: 0, returned: None };
        let mut users = Vec::new();
        let mut lost_targets = Vec::new();

        for at in first..=room.head {
            read(at, &mut |entry| {
                sink.entry(entry);
                time = time.min(entry.time);
                let body = [KIND_ERASURE, KIND_MEMBER]
                    .contains(&entry.kind)
                    .then(|| serde_json::from_slice(entry.body).ok());
                let Body { erased, user } =
                    body.flatten().filter(|_| room.epoch <= fork || self.is_global(id)).unwrap_or_default();
                // Retention may have removed lost entries, so only those that are known to be shared count.
                if let Some(number) =
                    erased.parse().ok().filter(|seq| first > self.first(id) && *seq < first - self.base(id))
                {
                    sink.remedy(Remedy { number, ..remedy });
                } else if self.is_global(id) {
                    lost_targets.extend(erased.parse::<u64>());
                }
                users.extend((!user.is_empty() && !users.contains(&user)).then_some(user));
            })?;
        }

        let mut source = Source::new(blocks);
        let mut id_at =
            |position| self.trace(&mut source, id.at(Position(position))).map(|it| Key(it.id.to_bytes()));
        for number in lost_targets {
            id_at(self.base(id) + number)
                .inspect(|it| sink.remedy(Remedy { number, returned: Some(*it), ..remedy }));
        }

        let returned = id_at(first).filter(|_| room.epoch > fork);
        self.lost_restrictions(&mut source, id, &users, Remedy { returned, ..remedy }, sink).map(|()| time)
    }

    /// Reports what restricts these users now.
    fn lost_restrictions(
        &self,
        source: &mut Source<'_>,
        id: RoomId,
        users: &[String],
        remedy: Remedy<'_>,
        sink: &mut dyn LostSink,
    ) -> Result<(), Unanswered> {
        for user in users {
            let row = self.standing(source, id, user).unwrap_or_default().row;
            let subject = Subject { user, ..remedy.subject };
            source.check()?;

            match row.role() {
                Role::Banned => sink.remedy(Remedy { kind: RemedyKind::Ban, subject, ..remedy }),
                Role::None => sink.remedy(Remedy { kind: RemedyKind::Remove, subject, ..remedy }),
                _ => {}
            }

            if row.muted_until > self.timestamp {
                sink.remedy(Remedy {
                    kind: RemedyKind::Mute,
                    subject,
                    number: row.muted_until.get() / SECOND,
                    ..remedy
                });
            }
        }

        Ok(source.check()?)
    }
}

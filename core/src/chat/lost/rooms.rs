//! The lost entries of each room, and the erasures, roles and settings that they record.
//!
//! Invariant: a sequence names only an entry that the fork may have kept, because the new log gives later ones to others. Peers
//! return the later entries of a global room, so those are named by their ids.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::Value;

use super::{FORMER_READERS_END_S, LoggedErasure, LostChange, LostKind, Search};
use crate::chat::ids::{Position, RoomId, Seq};
use crate::chat::rows::messages::FILE_REMOVED;
use crate::chat::tables::{self, records};
use crate::chat::{SECOND, history};
use crate::machine::Unanswered;
use crate::order;
use crate::shard::map::SYSTEM;
use crate::store::rows::Source;
use crate::wire::attachments::AttachmentId;
use crate::wire::chat::KIND_ERASURE;
use crate::wire::global::Entry;
use crate::wire::rooms::{KIND_EDIT, KIND_MEMBER, KIND_ROOM, Role, Subject};

/// What the lost entries of one room have changed.
pub(super) struct Touched {
    id: RoomId,
    /// The position of the first of them.
    first: u64,
    /// In a global room, the highest stamp of a change of members or settings.
    stamp: u64,
    erased: Vec<u64>,
    edited: BTreeSet<u64>,
    users: BTreeSet<String>,
    settings: BTreeSet<String>,
    /// Lost entries may have expired, or been erased, whose commands the log no longer has.
    has_gap: bool,
    /// A lost change of a member has been erased, and so no longer names its user.
    has_erased_member: bool,
}

impl Touched {
    fn add(&mut self, entry: &Entry<'_>) {
        if let (Some((origin, _)), KIND_MEMBER | KIND_ROOM) = (entry.origin, entry.kind) {
            self.stamp = self.stamp.max(origin.id.stamp());
        }

        let body = || serde_json::from_slice::<Value>(entry.body).unwrap_or_default();
        match entry.kind {
            KIND_ERASURE => {
                self.erased.extend(body()["erased"].as_str().and_then(|seq| seq.parse::<u64>().ok()));
            }
            KIND_EDIT => {
                self.edited.insert(entry.parent);
            }
            KIND_MEMBER if entry.erased.is_some() => self.has_erased_member = true,
            KIND_MEMBER => self.users.extend(body()["user"].as_str().map(String::from)),
            // The first entry is the room's creation.
            KIND_ROOM if body().get("kind").is_none() => {
                self.settings.extend(body().as_object().into_iter().flat_map(|it| it.keys().cloned()));
            }
            _ => {}
        }
    }
}

impl Search<'_> {
    pub(super) fn in_room(&self, id: RoomId, kind: LostKind, user: &str) -> LostChange {
        let row = self.chat.room_row(id);
        let subject = Subject { tenant: row.tenant, room: tables::room_name(&self.chat.forest, id), user };
        LostChange { epoch: row.epoch, ..LostChange::of(kind, subject) }
    }

    /// The op and the time of an entry.
    fn commit_of(&mut self, id: RoomId, position: u64) -> Result<(u64, u64), Unanswered> {
        history::read_one(self.chat, id, position, self.blocks, |record| {
            records::event(&self.chat.forest, record).map(|entry| (entry.op, entry.time))
        })
    }

    /// Reports all lost entries.
    pub(super) fn entries(&mut self) -> Result<Vec<Touched>, Unanswered> {
        let chat = self.chat;
        let mut rooms = Vec::new();
        for id in chat.rooms.iter().filter(|id| chat.room_row(*id).tenant != SYSTEM) {
            let head = chat.room_row(id).head;
            let mut first = head + 1;
            while first > chat.first(id) {
                let (op, time) = self.commit_of(id, first - 1)?;
                if op <= self.fork.op {
                    self.since = self.since.max(time);
                    break;
                }
                first -= 1;
            }

            let mut touched = Touched {
                id,
                first,
                stamp: 0,
                erased: Vec::new(),
                edited: BTreeSet::new(),
                users: BTreeSet::new(),
                settings: BTreeSet::new(),
                has_gap: false,
                has_erased_member: false,
            };
            for position in first..=head {
                history::read_one(chat, id, position, self.blocks, |record| {
                    let entry = records::entry(&chat.forest, record)?;
                    self.sink.entry(&entry);
                    touched.add(&entry);
                    Ok(())
                })?;
            }

            if first == chat.first(id) && first > chat.base(id) + 1 {
                self.add_expired(&mut touched)?;
            } else if touched.has_erased_member {
                self.add_unnamed_members(&mut touched)?;
            }
            if first <= head || touched.has_gap || !touched.users.is_empty() || !touched.erased.is_empty() {
                rooms.push(touched);
            }
        }
        Ok(rooms)
    }

    /// Adds what the log and the members show of lost entries that retention has removed.
    fn add_expired(&mut self, touched: &mut Touched) -> Result<(), Unanswered> {
        let chat = self.chat;
        let id = touched.id;
        let is_here = |tenant, room: &str| chat.rooms.find(&chat.forest, tenant, room) == Some(id);
        let mut source = Source::new(self.blocks);

        let epoch = chat.room_row(id).epoch;
        let expired = 1..touched.first - chat.base(id);
        for &LoggedErasure { erase, needs_moderator } in &self.erasures {
            if erase.epoch == epoch && expired.contains(&erase.seq) && is_here(erase.tenant, erase.room) {
                let role = Role::from_code(chat.describe_standing(&mut source, id, erase.user).role)?;
                if !needs_moderator || matches!(role, Role::Moderator | Role::Owner) {
                    touched.erased.push(erase.seq);
                }
            }
        }
        order::sort(&mut touched.erased);
        touched.erased.dedup();

        source.check()?;
        self.add_unnamed_members(touched)
    }

    /// Adds the users whom lost entries may have named, if those entries can no longer be read.
    fn add_unnamed_members(&mut self, touched: &mut Touched) -> Result<(), Unanswered> {
        let chat = self.chat;
        let id = touched.id;
        let members =
            self.members.iter().filter(|it| chat.rooms.find(&chat.forest, it.tenant, it.room) == Some(id));
        touched.users.extend(members.map(|it| String::from(it.user)));

        let mut source = Source::new(self.blocks);
        touched.has_gap = self.log.fork_time.is_none();
        if touched.has_gap {
            chat.scan_roster(&mut source, id, &[], &mut |user, member| {
                if member.row.role() == Role::Banned || member.row.shown_mute() > chat.timestamp {
                    touched.users.insert(user.into());
                }
                true
            });
        }
        Ok(source.check()?)
    }

    fn global_id(&mut self, id: RoomId, position: u64) -> Result<Option<[u8; 16]>, Unanswered> {
        let mut source = Source::new(self.blocks);
        let trace = self.chat.trace(&mut source, id.at(Position(position)));
        source.check()?;
        Ok(trace.map(|it| it.id.to_bytes()))
    }

    pub(super) fn room(&mut self, touched: &Touched) -> Result<(), Unanswered> {
        let id = touched.id;
        let epoch = self.chat.room_row(id).epoch;
        let first_id = if epoch > self.fork.op { self.global_id(id, touched.first)? } else { None };
        if epoch > self.fork.last_kept && first_id.is_none() {
            return Ok(());
        }

        for &seq in &touched.erased {
            self.report_for_entry(touched, seq, self.in_room(id, LostKind::Erase, ""))?;
        }
        for &seq in &touched.edited {
            self.file_removals(touched, seq)?;
        }

        let room = LostChange { id: first_id, time: touched.stamp, ..self.in_room(id, LostKind::Other, "") };
        let mut report = |kind, user: &str, number| {
            self.sink.change(LostChange { kind, user: user.into(), number, ..room.clone() });
        };
        let mut source = Source::new(self.blocks);

        let was_used = touched.first <= self.chat.room_row(id).head
            || self.chat.details(id).last_time.get() > self.since;
        if touched.has_gap && was_used {
            report(LostKind::Other, "any erasures, removals and roles in expired entries", 0);
        }

        for user in &touched.users {
            let standing = self.chat.describe_standing(&mut source, id, user);
            source.check()?;
            match Role::from_code(standing.role)? {
                Role::Banned => report(LostKind::Ban, user, 0),
                Role::None => report(LostKind::Remove, user, standing.owners.get()),
                role => report(LostKind::Role, user, role as u64),
            }
            if standing.muted_until > self.chat.timestamp {
                report(LostKind::Mute, user, standing.muted_until.get() / SECOND);
            }
            if standing.stays_reader > 0 {
                report(LostKind::Mute, user, FORMER_READERS_END_S);
            }
        }

        for setting in &touched.settings {
            let standing = self.chat.describe_standing(&mut source, id, "");
            match LostKind::named(setting) {
                Some(kind @ LostKind::RetainBytes) => report(kind, "", standing.retain_bytes.get()),
                Some(kind @ LostKind::RetainUntilRead) => {
                    report(kind, "", standing.retains_until_read.into());
                }
                Some(kind @ LostKind::Immutable) if standing.is_immutable > 0 => report(kind, "", 1),
                _ => report(LostKind::Other, setting, 0),
            }
        }
        Ok(source.check()?)
    }

    /// A sweep leaves no record of a removed file. But a message never gains files, so those that stay show which have gone.
    fn file_removals(&mut self, touched: &Touched, seq: u64) -> Result<(), Unanswered> {
        let chat = self.chat;
        let message = chat.entry_at(touched.id, Seq(seq));
        let mut source = Source::new(self.blocks);
        let has_rows = chat.summary(&mut source, message).shows(FILE_REMOVED);
        let has_removal = (has_rows || chat.has_any_removal(&mut source, message))
            && !chat.is_erased_message(&mut source, message);
        let kept = Vec::from_iter(chat.files_of(&mut source, message).iter().map(AttachmentId::short_name));
        source.check()?;
        if !has_removal {
            return Ok(());
        }

        if has_rows && chat.is_retained(message) && !chat.is_foreign(touched.id) {
            let change = self.in_room(touched.id, LostKind::RemoveFiles, &kept.join(" "));
            return self.report_for_entry(touched, seq, change);
        }

        // A sweep may have taken the other files too, or another region has their rows, so the operator decides.
        let what = format!("any removal of a file from message {seq}");
        let change = self.in_room(touched.id, LostKind::Other, &what);
        self.sink.change(change);
        Ok(())
    }

    /// Reports a change of one entry, with what identifies that entry after the fork.
    fn report_for_entry(
        &mut self,
        &Touched { id, first, .. }: &Touched,
        seq: u64,
        change: LostChange,
    ) -> Result<(), Unanswered> {
        let position = self.chat.base(id).saturating_add(seq);
        let mut change = LostChange { number: seq, ..change };
        if (first..=self.chat.room_row(id).head).contains(&position) {
            let (op, time) = self.commit_of(id, position)?;
            change.id = self.global_id(id, position)?;
            change.time = time;
            if op > self.fork.last_kept && change.id.is_none() {
                return Ok(());
            }
        } else if first == self.chat.first(id) {
            // Retention has removed the entry, so only the current shard can tell whether it is from before the fork.
            change.time = self.chat.timestamp;

            let logged = self.erasures.iter().map(|it| it.erase).find(|it| {
                it.seq == seq
                    && it.epoch == change.epoch
                    && it.tenant == change.tenant
                    && it.room == change.room
            });
            if let Some(erase) = logged {
                change.user = erase.author.into();
                change.key = Some(erase.of);
            }
        }

        self.sink.change(change);
        Ok(())
    }
}

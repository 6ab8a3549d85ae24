//! The rows that an entry may read, which are fetched before it is executed.
//!
//! Invariant: their keys follow from the entry and the state before it. Whatever an earlier command of the entry makes
//! necessary is either fetched regardless, or so new that it is in no block (I68).

mod global;

use super::Chat;
use super::keys::entryless;
use super::messages::erase::{BODY_MAX, entry_of};
use super::rows::Tag;
use super::rows::members::ROSTER_STEP;
use super::rows::messages::{MessageId, emoji_key};
use super::tables::{RoomId, UNTIL_READ};
use crate::machine::Unanswered;
use crate::store::history::reader::{Blocks, NoBlocks};
use crate::store::rows::{Map, Source};
use crate::wire::chat::{Command, Erase};
use crate::wire::codec::Reader;
use crate::wire::global::GlobalChange;
use crate::wire::rooms::{
    Action, Change, DIRECT, Finding, Guarded, RoomKind, Subject, fingerprint, plain_emoji,
};

/// A pass ends after this many commands that lack a block.
const MISSES_MAX: usize = 24;

impl Chat {
    /// See [`crate::machine::Machine::prefetch`]. `done` counts the tasks as one, and then the commands.
    pub(super) fn fetch(
        &mut self,
        timestamp: u64,
        requests: &mut dyn Iterator<Item = &[u8]>,
        done: &mut usize,
        blocks: &mut dyn Blocks,
    ) -> Result<(), Unanswered> {
        let mut rows = self.forest.rows.fetched.take().filter(|_| *done > 0).unwrap_or_default();
        if *done == 0 {
            self.prefetched = Default::default();
            self.prefetched.steps = self.plan_tasks(timestamp, blocks, &mut rows)?;
            (self.prefetched.timestamp, *done) = (Some(timestamp), 1);
        }
        if self.forest.rows.is_empty() {
            return Ok(());
        }
        let (mut count, mut misses, mut result) = (1, 0, Ok(()));
        for commands in requests {
            let mut reader = Reader::new(commands);
            while misses < MISSES_MAX && !reader.is_empty() {
                let Ok(command) = Guarded::decode(&mut reader) else { break };
                count += 1;
                if count > *done {
                    let fetched = self.fetch_command(&command, blocks, &mut rows);
                    (misses, result) = (misses + usize::from(fetched.is_err()), result.and(fetched));
                    *done += usize::from(misses == 0);
                }
            }
        }
        self.forest.rows.fetched = Some(rows);
        result
    }

    /// Prefetches for a caller that has not.
    ///
    /// # Panics
    /// If that takes a block.
    pub(super) fn ensure_fetched(&mut self, timestamp: u64, commands: &[u8]) {
        if self.has_rows() && self.prefetched.timestamp != Some(timestamp) {
            let fetched = self.fetch(timestamp, &mut [commands].into_iter(), &mut 0, &mut NoBlocks);
            fetched.expect("an entry that needs blocks is prefetched");
            self.prefetched.timestamp = None;
        }
    }

    fn fetch_command(
        &mut self,
        Guarded { guard, command, .. }: &Guarded<'_>,
        blocks: &mut dyn Blocks,
        rows: &mut Map,
    ) -> Result<(), Unanswered> {
        let (action, mut body, mut source) = (&command.action, [0; BODY_MAX], Source::fetching(blocks, rows));
        let Subject { tenant, room, user } = action.subject();
        let id = self.rooms.find(&self.forest, tenant, room);
        self.fetch_people(&mut source, id, action);
        if let Some(list) = guard.and_then(|guard| guard.mentions) {
            self.fetch_mentions(&mut source, action, list);
        }
        if let Some(list) = guard.and_then(|guard| guard.attachments) {
            self.fetch_uploads(&mut source, action.subject(), list);
        }
        if let Some(id) = id {
            if self.has_members(id) {
                self.fetch_members(&mut source, (id, user), action);
            }
            if self.details(id).is_encrypted() {
                self.fetch_basis(&mut source, id, action);
            }
            self.fetch_messages(
                &mut source,
                id,
                action,
                guard.map_or(Finding::Nothing, |guard| guard.finding),
            );
        }
        if let Action::Global(subject, GlobalChange::Import(batch)) = *action {
            self.prefetched.has_new_room |= self.fetch_import(&mut source, (id, subject), batch);
        }
        self.drawn(&mut source, action);
        let keyed = match action.carrier() {
            Command::Publish(entry) => Some(entry),
            Command::Erase(erase) => Some(entry_of(&erase, &mut body)),
            _ => guard.and_then(|guard| guard.key).map(|key| entryless(action, key)),
        };
        let Some(keyed) = keyed.filter(|keyed| keyed.key.is_opaque()) else { return Ok(source.check()?) };
        let used = self.evicted(&mut source, &keyed);
        source.check()?;
        used.map_or(Ok(()), |used| self.fetch_digest(&used, &keyed, blocks))
    }

    /// Blocks do not depend on the room, which an earlier command of the entry may create.
    fn fetch_people(&self, source: &mut Source<'_>, id: Option<RoomId>, action: &Action<'_>) {
        let subject @ Subject { tenant, room, user } = action.subject();
        let changed = match *action {
            Action::Entry(_, Change::Create { members, .. }) => {
                for (blocker, blocked) in members.iter().map(|(name, _)| (name, user)).chain(members.pair()) {
                    self.block(source, (tenant, blocker), blocked);
                }
                user
            }
            Action::Entry(_, Change::Member { user: added, .. }) => {
                self.block(source, (tenant, added), user);
                added
            }
            Action::Person(_, ref change) => {
                self.fetch_person(source, subject, change);
                user
            }
            Action::Attachment(_, change) => {
                self.fetch_attachments(source, subject, change);
                user
            }
            Action::Entry(_, Change::Depart) => user,
            Action::Entry(..) | Action::Plain(Command::Publish(_)) if room.starts_with(DIRECT) => user,
            _ => return,
        };
        if let Some(id) = id {
            self.personal(source, id, changed);
        }
    }

    fn fetch_members(&self, source: &mut Source<'_>, (id, user): (RoomId, &str), action: &Action<'_>) {
        self.fetch_member(source, id, user);
        let details = self.details(id);
        let is_walked = match *action {
            Action::Entry(_, Change::Member { user, .. }) => {
                self.fetch_member(source, id, user);
                details.kind() == RoomKind::Direct
            }
            Action::Entry(_, Change::Update(settings)) => settings.retain_until_read == Some(true),
            Action::Read(_, marker) => {
                self.fetch_erasures(source, id, marker.seq.saturating_add(details.base.get()));
                if !details.has(UNTIL_READ) {
                    return;
                }
                true
            }
            Action::Delete(..) | Action::Entry(_, Change::Depart) => false,
            _ => return,
        };
        if self.disk_census(source, id).roles <= ROSTER_STEP as u64
            && (is_walked || details.has(UNTIL_READ))
            && source.check().is_ok()
        {
            source.cover(&self.forest, &self.room_key(Tag::Roster, id, &[]), &[], ROSTER_STEP);
        }
    }

    #[inline(never)]
    fn fetch_member(&self, source: &mut Source<'_>, id: RoomId, user: &str) {
        let Some(member) = self.standing(source, id, user) else { return };
        if member.is_in_table() {
            self.disk_census(source, id);
        }
        if member.row.role().is_member() {
            self.fetch_erasures(source, id, member.through.max(member.row.read.get()));
        }
    }

    fn fetch_erasures(&self, source: &mut Source<'_>, id: RoomId, after: u64) {
        if let Some((prefix, from)) = self.erasures_after(id, after) {
            source.cover(&self.forest, &prefix, &from, usize::MAX);
        }
    }

    fn fetch_messages(&self, source: &mut Source<'_>, id: RoomId, action: &Action<'_>, finding: Finding) {
        if self.is_global(id) {
            self.fetch_named(source, id, action);
        }
        let (seq, reaction) = match (*action, action.carrier(), finding) {
            (Action::Entry(entry, Change::React { emoji, .. }), ..) => {
                (entry.parent, Some((entry.user, fingerprint(&plain_emoji(emoji)))))
            }
            (_, Command::Publish(entry), _) if entry.parent > 0 => (entry.parent, None),
            (_, Command::Erase(Erase { author, .. }), Finding::Entry { parent, texts, .. }) => {
                (parent, Some((author, texts[0])))
            }
            (_, Command::Erase(erase), _) => (erase.seq, None),
            _ => return,
        };
        let message: MessageId = (id, seq.saturating_add(self.base(id)));
        self.summary(source, message);
        if let Some((user, emoji)) = reaction {
            self.own_emoji(source, message, user);
            self.row(source, &emoji_key(message, emoji));
        }
    }
}

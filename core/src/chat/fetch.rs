//! The rows that an entry may read, which are fetched before it is executed.
//!
//! Invariant: their keys follow from the entry and the state before it. Whatever an earlier command of the entry makes
//! necessary is either fetched regardless, or so new that it is in no block (I68). Any other read is a
//! [miss](super::misses).
//!
//! This module only dispatches. Each `fetch_*` function stands beside the rule or the accessor whose reads it predicts.

use super::Chat;
use super::global::erasures_in;
use super::guards::keyed_entry;
use super::ids::{RoomId, Seq};
use super::messages::erase::BODY_MAX;
use crate::machine::Unanswered;
use crate::prefetch::AHEAD;
use crate::store::history::reader::{Blocks, NoBlocks};
use crate::store::rows::{RowTable, Source};
use crate::wire::attachments::AttachmentId;
use crate::wire::chat::Command;
use crate::wire::codec::Reader;
use crate::wire::global::GlobalChange;
use crate::wire::people::{PersonChange, REPORTS};
use crate::wire::rooms::{Action, Change, DIRECT, Finding, Guarded, KIND_ROOM, Subject};

/// A pass ends after this many commands that lack a block.
const WAITING_MAX: usize = 24;

impl Chat {
    /// See [`crate::machine::Machine::prefetch`]. `done` counts the tasks as one, and then the commands.
    pub(super) fn fetch(
        &mut self,
        timestamp: u64,
        requests: &mut dyn Iterator<Item = &[u8]>,
        done: &mut usize,
        blocks: &mut dyn Blocks,
    ) -> Result<(), Unanswered> {
        let has_evicted = self.forest.residency().is_in_trial();
        if has_evicted && !self.require_queued_rooms() {
            // The trial is spoiled, so the caller loads those rooms and starts again.
            return Ok(());
        }

        let mut rows = self.forest.rows.fetched.take().unwrap_or_default();
        if *done == 0 {
            rows.reset(rows.len());
            self.prefetched = Default::default();
            self.forest.rows.misses.new_rows.clear();
            self.prefetched.steps = self.plan_tasks(timestamp, blocks, &mut rows)?;
            self.prefetched.timestamp = Some(timestamp);
            *done = 1;
            if has_evicted {
                self.require_rooms_of_entry();
            }
        }

        let is_rowless = self.is_rowless();
        if is_rowless && !has_evicted {
            return Ok(());
        }
        // The entry with an upgrade is fetched under the earlier release, and so treats misses as that release does.
        self.prefetched.refuses_misses = self.rules().refuses_missed_rows && !is_rowless;

        let mut count = 1;
        let mut erasures = 0;
        let mut waiting = 0;
        let mut result = Ok(());
        for commands in requests {
            let mut reader = Reader::new(commands);
            let mut decoded = core::iter::from_fn(|| Guarded::decode(&mut reader).ok()).fuse().peekable();
            while waiting < WAITING_MAX && decoded.peek().is_some() {
                let group: [_; AHEAD] = core::array::from_fn(|_| decoded.next());
                // A single command has no loads that could overlap.
                if count + AHEAD > *done && group[1].is_some() {
                    self.look_ahead_of_fetch(&group);
                }

                for command in group.iter().flatten() {
                    count += 1;
                    erasures += erasures_in(&command.command.action);
                    if count > *done && waiting < WAITING_MAX {
                        let fetched = self.fetch_command(command, erasures, blocks, &mut rows);
                        waiting += usize::from(fetched.is_err());
                        result = result.and(fetched);
                        *done += usize::from(waiting == 0);
                    }
                }
            }
        }

        if has_evicted {
            self.require_rooms_of_hand(count as u32);
        }
        // A shard without rows has come this far only to look up its rooms.
        self.forest.rows.fetched = (!is_rowless).then_some(rows);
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

    /// `erasures` counts those of the entry up to and including this command.
    fn fetch_command(
        &mut self,
        Guarded { guard, command, .. }: &Guarded<'_>,
        erasures: usize,
        blocks: &mut dyn Blocks,
        rows: &mut RowTable,
    ) -> Result<(), Unanswered> {
        let action = &command.action;
        if self.forest.residency().is_in_trial() {
            self.require_rooms_of_command(action);
        }

        let mut source = Source::fetching(blocks, rows);
        let Subject { tenant, room, user } = action.subject();
        let id = self.rooms.find(&self.forest, tenant, room);

        self.fetch_people(&mut source, id, action);
        self.would_leave_quotes(&mut source, command.context.is_admin, action, guard.as_ref());
        if room.starts_with(DIRECT) && self.rules().accounts {
            self.fetch_decisions(&mut source, id, action);
        }
        if let Some(list) = guard.and_then(|guard| guard.mentions) {
            self.fetch_mentions(&mut source, action, list);
        }
        if let Some(list) = guard.and_then(|guard| guard.attachments) {
            self.fetch_uploads(&mut source, action.subject(), list);
        }
        if guard.is_some_and(|guard| guard.regions.is_some()) {
            self.fetch_predecessors(&mut source, tenant, room);
        }

        if let Some(id) = id {
            if self.has_members(id) {
                self.fetch_members(&mut source, id, user, action);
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
            self.fetch_import(&mut source, id, subject, batch, erasures);
        }

        self.reserve_use(&mut source, action);
        if let (Some(id), Action::Read(_, marker)) = (id, *action)
            && let Some(wanted) = marker.as_unresolved().filter(|it| it.seq.is_some())
            // A refused marker does not move, so a client could repeat its read of history without end.
            && guard.and_then(|guard| guard.epoch).is_none_or(|epoch| epoch == self.room_row(id).epoch)
        {
            let member = self.standing(&mut source, id, user);
            source.check()?;
            if let Some(member) = member {
                self.fetch_marker_counts(id, user, &member.row, wanted, blocks)?;
            }
            source = Source::fetching(blocks, rows);
        }

        let mut body = [0; BODY_MAX];
        let keyed = keyed_entry(action, guard.and_then(|guard| guard.key), &mut body);

        // Only keys without a time are kept on disk.
        let Some(keyed) = keyed.filter(|keyed| keyed.key.is_opaque()) else { return Ok(source.check()?) };

        self.fetch_refused_reply(&mut source, &keyed, guard.as_ref());
        let used = self.evicted(&mut source, &keyed);
        source.check()?;
        used.map_or(Ok(()), |used| self.fetch_digest(&used, &keyed, blocks))
    }

    /// Makes the choices that execution takes from the state before the entry, in direct rooms and the room of reports.
    fn fetch_decisions(&mut self, source: &mut Source<'_>, id: Option<RoomId>, action: &Action<'_>) {
        match (action, id) {
            (Action::Person(subject, PersonChange::Withdraw(it)), Some(id)) => {
                self.fetch_withdrawal(source, id, *subject, it);
            }
            _ => self.fetch_blockers(source, id, action),
        }
    }

    /// Blocks do not depend on the room, which an earlier command of the entry may create.
    fn fetch_people(&self, source: &mut Source<'_>, id: Option<RoomId>, action: &Action<'_>) {
        let subject @ Subject { room, user, .. } = action.subject();
        let changed = match *action {
            Action::Entry(_, Change::Create { members, .. }) => {
                self.fetch_creation(source, subject, members);
                self.fetch_succession(source, subject, id);
                user
            }
            Action::Entry(_, Change::Member { user: added, .. }) => {
                self.fetch_may_add(source, subject, added);
                // Release 2 let a server token empty a direct room, so the room may have no members.
                if let Some(id) = id {
                    self.absences(source, id);
                }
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
            Action::Entry(_, Change::QuotingReport(ref quote)) => {
                self.is_withdrawn(source, subject.tenant, quote);
                user
            }
            Action::Entry(_, Change::Update(_)) if room == REPORTS => {
                self.marked_epoch(source, subject.tenant, REPORTS);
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

    fn fetch_members(&self, source: &mut Source<'_>, id: RoomId, user: &str, action: &Action<'_>) {
        self.fetch_actor(source, id, user);

        match *action {
            Action::Entry(_, Change::Member { user, .. }) => self.fetch_member_change(source, id, user),
            Action::Entry(_, Change::Update(ref settings)) => self.fetch_update(source, id, settings),
            Action::Read(_, marker) => self.fetch_marker(source, id, marker),
            Action::Delete(..) | Action::Entry(_, Change::Depart) => {
                self.absences(source, id);
                self.fetch_roster(source, id, self.trims_read(id));
            }
            _ => {}
        }
    }

    fn fetch_messages(&self, source: &mut Source<'_>, id: RoomId, action: &Action<'_>, finding: Finding) {
        if self.is_global(id) {
            self.fetch_named(source, id, action);
        }
        match (*action, action.carrier()) {
            (Action::Entry(entry, Change::React { emoji, .. }), _) => {
                self.fetch_reaction(source, id, &entry, emoji);
            }
            (Action::Entry(entry, Change::RemoveFile(removal)), _) => {
                self.fetch_uploads(source, action.subject(), removal.ids);
                self.is_remote_file(
                    source,
                    self.entry_at(id, Seq(entry.parent)),
                    &AttachmentId::all(removal.ids)[0],
                );
                self.fetch_announced(source, id, &entry);
                self.fetch_parent(source, id, &entry);
            }
            (Action::Entry(entry, Change::Update(_)), _) => {
                self.fetch_room_texts(source, id);
                self.fetch_parent(source, id, &entry);
            }
            (_, Command::Publish(entry)) => {
                self.fetch_parent(source, id, &entry);
                self.fetch_announced(source, id, &entry);
            }
            (_, Command::Erase(erase)) => {
                self.fetch_erase(source, id, &erase, finding);
                if matches!(finding, Finding::Entry { kind: KIND_ROOM, .. }) {
                    self.fetch_room_texts(source, id);
                }
            }
            _ => {}
        }
    }
}
